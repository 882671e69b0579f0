//! The writer of the log, as the log's thread shares it with a caller that syncs its own entry.
//!
//! ```text
//!   LogStore ──> queue ──> the log's thread ──┐
//!       │                                     ├──> Writer
//!       └──> reserved append ──> the caller ──┘
//! ```
//!
//! Requests reach the writer in the order in which they were sent. A caller locks the writer first, and gets an append
//! only if no earlier request is unfinished. Later requests go to the queue, and its thread waits for the lock.
//!
//! Whether a caller may block at all is decided in `node/lone_write.rs`.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::record::entry_bytes;
use super::writer::{Request, Writer};
use crate::limits;
use crate::ports::Disk;
use crate::storage_error::StorageError;

/// A writer and its callers. The task of the log owns it.
pub(super) struct SharedWriter {
    /// `None` after the end of the log, or after a panic in the writer.
    writer: Mutex<Option<Writer>>,
    router: Arc<Router>,
    disk: Arc<dyn Disk>,
}

/// Sends each request to the queue, or to a caller that waits for it.
#[derive(Default)]
pub(super) struct Router(Mutex<Routing>);

#[derive(Default)]
struct Routing {
    /// The requests that were sent to the queue and are not finished.
    queued: usize,
    /// Whether the log's thread will call [`SharedWriter::rest`] without a further request. A caller relies on that.
    is_awake: bool,
    /// Whether a caller has had the writer since the last such call.
    has_caller_written: bool,
    reservation: Reservation,
}

/// What a caller has of the next request.
#[derive(Default)]
enum Reservation {
    #[default]
    None,
    Waiting,
    Filled(Request),
}

impl fmt::Debug for Router {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Router").finish_non_exhaustive()
    }
}

impl Router {
    /// Sends a request to the writer.
    pub(super) async fn send(
        &self,
        queue: &mpsc::Sender<Request>,
        request: Request,
    ) -> Result<(), StorageError> {
        let permit = queue.reserve().await.map_err(|_| StorageError::Closed)?;
        let mut routing = self.0.lock();
        if matches!(routing.reservation, Reservation::Waiting) && routing.queued == 0 && is_small(&request) {
            routing.reservation = Reservation::Filled(request);
        } else {
            routing.queued += 1;
            permit.send(request);
        }
        Ok(())
    }
}

fn is_small(request: &Request) -> bool {
    matches!(request, Request::Append { entries, .. }
        if entries.iter().map(entry_bytes).sum::<usize>() <= limits::LONE_WRITE_BYTES_MAX)
}

impl SharedWriter {
    pub(super) fn new(writer: Writer, router: Arc<Router>, disk: Arc<dyn Disk>) -> Self {
        Self {
            writer: Mutex::new(Some(writer)),
            router,
            disk,
        }
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Stores and answers requests of the queue. `gather` adds those that arrived while a caller had the writer. Returns
    /// `false` if the writer has ended.
    pub(super) fn drain(&self, requests: &mut Vec<Request>, gather: impl FnOnce(&mut Vec<Request>)) -> bool {
        let mut locked = self.writer.try_lock().unwrap_or_else(|| {
            let locked = self.writer.lock();
            gather(requests);
            locked
        });
        let Some(writer) = locked.as_mut() else {
            return false;
        };
        let count = requests.len();
        writer.drain(requests);
        let mut routing = self.router.0.lock();
        routing.queued -= count;
        routing.is_awake = true;
        true
    }

    /// Lets the writer [rest](Writer::rest). Returns `false` instead if a caller has used it since the last call. The
    /// log's thread must then call again later.
    pub(super) fn rest(&self) -> bool {
        {
            let mut routing = self.router.0.lock();
            if std::mem::take(&mut routing.has_caller_written) {
                return false;
            }
            routing.is_awake = false;
        }
        if let Some(writer) = self.writer.lock().as_mut() {
            writer.rest();
        }
        true
    }

    /// See [`Writer::owes_answers`].
    pub(super) fn owes_answers(&self) -> bool {
        self.writer.lock().as_ref().is_some_and(Writer::owes_answers)
    }

    /// See [`Writer::has_space_for`].
    pub(super) fn has_space_for(&self, requests: &[Request]) -> bool {
        self.writer
            .lock()
            .as_ref()
            .is_none_or(|writer| writer.has_space_for(requests))
    }

    /// See [`Writer::retry_segment`].
    pub(super) fn retry_segment(&self) {
        if let Some(writer) = self.writer.lock().as_mut() {
            writer.retry_segment();
        }
    }

    /// Closes the log.
    pub(super) fn finish(&self) {
        let writer = self.writer.lock().take();
        if let Some(writer) = writer {
            writer.finish();
        }
    }

    /// Calls `append`. If that appends a small entry, writes and syncs it in the calling thread.
    ///
    /// Returns `false`, without a call, if the log has other work or the write may take long.
    pub(super) fn write_in_caller(&self, append: &mut dyn FnMut()) -> bool {
        let Some(mut locked) = self.writer.try_lock() else {
            return false;
        };
        if !locked.as_ref().is_some_and(Writer::expects_short_write) || self.disk.is_stalled() {
            return false;
        }
        {
            let mut routing = self.router.0.lock();
            if !routing.is_awake || routing.queued > 0 {
                return false;
            }
            routing.has_caller_written = true;
            routing.reservation = Reservation::Waiting;
        }
        // I12: a panic drops the writer, as it does on the log's thread. So nothing is acknowledged after a lost append.
        let mut writer = locked.take();
        append();
        let reservation = std::mem::take(&mut self.router.0.lock().reservation);
        if let (Reservation::Filled(request), Some(writer)) = (reservation, &mut writer) {
            writer.drain(&mut vec![request]);
        }
        *locked = writer;
        true
    }
}
