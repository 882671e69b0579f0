//! Limits a connection until one of its requests is authenticated: its memory, and its claim to stay open.

use std::future::pending;
use std::time::Duration;

use concord_kv::interface::room::Stranger;
use tokio::sync::Semaphore;

use crate::connection::progress::Progress;

/// The bytes of request bodies that an HTTP/2 client may send before the node has read them.
pub(crate) const WINDOW_BYTES: u32 = 1 << 20;

/// The interval between two checks whether new connections wait.
const LOOK: Duration = Duration::from_secs(1);

/// Counts the memory of a connection while it is not trusted.
#[derive(Debug)]
pub(crate) struct Scale {
    progress: Progress,
    stranger: Option<Stranger>,
    /// The bytes that have arrived since the connection last had no open request. Any of them may be in memory.
    bytes: usize,
}

impl Scale {
    /// Also returns a future that completes when the connection must be closed, because others need its memory.
    pub(crate) fn new(progress: Progress) -> (Self, impl Future<Output = ()> + Send) {
        let stranger = Stranger::default();
        let displaced = stranger.displaced();
        let scale = Self {
            progress,
            stranger: Some(stranger),
            bytes: 0,
        };
        (scale, displaced)
    }

    /// Counts the open requests of HTTP/2. A connection of HTTP/1 has one request, and buffers of a fixed size.
    pub(crate) fn weigh(&mut self) {
        let Some(stranger) = &mut self.stranger else {
            return;
        };
        if self.progress.is_trusted() {
            self.stranger = None;
            return;
        }
        let (requests, bytes) = (self.progress.open(), self.progress.take_unweighed());
        self.bytes = if requests == 0 {
            0
        } else {
            self.bytes.saturating_add(bytes)
        };
        // The share of a request includes the message that it has read. Unread bytes come on top.
        stranger.weigh(requests, self.bytes.min(WINDOW_BYTES as usize));
    }
}

/// Completes when all connections are in use, and this one has had no authenticated request for `patience`.
pub(crate) async fn outstayed(progress: &Progress, permits: &Semaphore, patience: Duration) {
    tokio::time::sleep(patience).await;
    while !progress.is_trusted() {
        if permits.available_permits() == 0 {
            return;
        }
        // No event reports that the last permit was taken.
        tokio::time::sleep(LOOK).await;
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_stranger_gives_way_and_only_at_the_limit() {
        let patience = Duration::from_secs(10);
        for (is_trusted, permits, gives_way) in [(false, 0, true), (false, 1, false), (true, 0, false)] {
            let (progress, permits) = (Progress::default(), Semaphore::new(permits));
            if is_trusted {
                progress.trust();
            }
            let ended = tokio::time::timeout(2 * patience, outstayed(&progress, &permits, patience)).await;
            assert_eq!(ended.is_ok(), gives_way, "{is_trusted}, {permits:?}");
        }
    }
}
