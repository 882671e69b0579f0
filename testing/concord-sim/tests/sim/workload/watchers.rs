//! Clients that watch. Their positions are kept when their process ends, so that they continue from there after its restart.

use std::sync::Arc;
use std::time::Duration;

use concord_checks::random::Random;
use concord_checks::streams::Stream;
use concord_checks::watches::{Event, Place};
use concord_kv::watch::{Position, WatchEvent};
use concord_kv::{Error, Revision};
use tokio::time::sleep;

use super::Client;
use crate::panics;

/// How often an idle watch reports its position.
const PROGRESS: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How a client watches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kind {
    name: &'static str,
    prefix: &'static str,
    /// The longest pause after a batch.
    pause_ms: u64,
    /// The chance in percent that it closes its watch in the middle of a revision. Only for a watch of all keys.
    interrupts_percent: u64,
}

const KINDS: [Kind; 3] = [
    Kind {
        name: "that stops within revisions",
        prefix: "",
        pause_ms: 0,
        interrupts_percent: 30,
    },
    // So slow that compaction overtakes it.
    Kind {
        name: "that is slow",
        prefix: "",
        pause_ms: 300,
        interrupts_percent: 0,
    },
    Kind {
        name: "of data keys",
        prefix: "data:",
        pause_ms: 10,
        interrupts_percent: 0,
    },
];

/// Returns the kinds of watchers of a seat.
pub(super) fn kinds(seat: usize) -> [Kind; 2] {
    [seat, seat + 1].map(|number| KINDS[number % KINDS.len()])
}

fn position_of((revision, order): Place) -> Position {
    match order {
        u32::MAX => Position::behind(Revision::new(revision)),
        order => Position::within(Revision::new(revision), order),
    }
}

fn event_of(event: WatchEvent) -> (u64, Event) {
    let change = Event {
        kind: event.kind,
        key: event.key.as_bytes().to_vec(),
        record: event.record.map(Arc::new),
        previous: event.previous.map(Arc::new),
    };
    (event.revision.get(), change)
}

impl Client {
    fn with_stream<T>(&self, kind: Kind, act: impl FnOnce(&mut Stream) -> T) -> T {
        let mut streams = self.streams.lock();
        act(streams
            .entry((self.seat, kind.name))
            .or_insert_with(|| Stream::new(kind.prefix)))
    }

    /// Watches until its process ends.
    pub(super) async fn run_watcher(self, kind: Kind, mut random: Random) {
        loop {
            let Err(error) = self.watch(kind, &mut random).await else {
                continue;
            };
            let Some(compacted) = error.compact_revision().map(Revision::get) else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            self.trace.mark("watch: behind compaction");
            self.with_stream(kind, |stream| {
                if stream.at >= (compacted, u32::MAX) {
                    panics::violated(format!("D-EVT-4: a watch at {:?} got {error:?}", stream.at));
                }
                // A watch that lacks only one revision must get the error, too.
                let upto = compacted - u64::from(stream.at.0 + 1 < compacted && random.chance(50));
                stream.jumps.push((stream.at, upto));
                stream.at = (upto, u32::MAX);
            });
        }
    }

    /// Opens a watch, and records its changes until it ends or the client closes it.
    async fn watch(&self, kind: Kind, random: &mut Random) -> Result<(), Error> {
        let mut at = self.with_stream(kind, |stream| stream.at);
        let watch = self
            .db
            .watch()
            .prefix(kind.prefix)
            .with_previous()
            .progress(PROGRESS);
        let mut watcher = watch.after(position_of(at)).await?;
        while let Some(batch) = watcher.next().await {
            let mut batch = batch?;
            let interrupts = batch.events.len() > 1 && random.chance(kind.interrupts_percent);
            at = if interrupts {
                let last = random.index(batch.events.len());
                batch.events.truncate(last + 1);
                let first = if at.0 == batch.revision.get() {
                    at.1.wrapping_add(1)
                } else {
                    0
                };
                (
                    batch.revision.get(),
                    first + u32::try_from(last).expect("few changes"),
                )
            } else {
                (
                    batch.position.revision().get(),
                    batch.position.order().unwrap_or(u32::MAX),
                )
            };
            self.trace.event("watched", &at.0.to_le_bytes());
            self.with_stream(kind, |stream| {
                stream.got.extend(batch.events.into_iter().map(event_of));
                stream.at = at;
            });
            if interrupts {
                self.trace.mark("watch: resumed within a revision");
                break;
            }
            if kind.pause_ms > 0 && !self.are_stopped() {
                sleep(random.millis(0..kind.pause_ms)).await;
            }
        }
        Ok(())
    }
}
