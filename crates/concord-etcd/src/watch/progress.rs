//! Notifications of progress: responses without events, which say that the client has all events up to a revision.
//!
//! A client gets them in intervals for a watch, or on request for all watches of its stream.

use std::collections::{HashMap, VecDeque};
use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use concord_core::ids::Revision;
use futures::future::{BoxFuture, FutureExt as _};
use tokio::time::{Instant, Sleep};

use super::responses::NO_WATCH;
use super::watching::Watching;

/// The progress that a stream has to report.
pub(super) struct Progress {
    interval: Duration,
    timer: Option<(Pin<Box<Sleep>>, Waker)>,
    /// The watches whose interval has passed without an event.
    due: VecDeque<i64>,
    /// The client asked for the progress of all watches. The answer must have this revision or a later one.
    asked: Option<Revision>,
    /// Resolves when the node knows which watches have events up to the needed revision.
    routing: Option<BoxFuture<'static, ()>>,
    /// Wakes the stream after `routing`.
    waker: Waker,
}

impl Progress {
    pub(super) const fn new(interval: Duration, waker: Waker) -> Self {
        Self {
            interval,
            timer: None,
            due: VecDeque::new(),
            asked: None,
            routing: None,
            waker,
        }
    }

    /// Starts the timer, if it does not run yet. `waker` returns the one to call at its end.
    pub(super) fn start(&mut self, waker: impl FnOnce() -> Waker) {
        if self.timer.is_none() {
            self.timer = Some((Box::pin(tokio::time::sleep(self.interval)), waker()));
        }
    }

    /// Collects the watches without events since the last interval, if another one has passed.
    pub(super) fn poll_timer(&mut self, watches: &mut HashMap<i64, Watching>) {
        let Some((timer, waker)) = &mut self.timer else {
            return;
        };
        if timer.as_mut().poll(&mut Context::from_waker(waker)).is_pending() {
            return;
        }
        timer.as_mut().reset(Instant::now() + self.interval);
        waker.wake_by_ref();
        let quiet = watches.iter_mut().filter_map(|(id, watching)| {
            let was_quiet = std::mem::replace(watching.is_quiet.as_mut()?, true);
            was_quiet.then_some(*id)
        });
        self.due = quiet.collect();
    }

    /// Reports the progress of all watches as soon as they have no pending events up to `current`.
    pub(super) fn ask(&mut self, current: Revision) {
        self.asked = Some(current);
    }

    /// Returns the next notification: the id of a watch, and a revision that is not less than `sent`. A watch with
    /// pending events needs none, and an answer to the client waits for all events before it. As in etcd, nothing is
    /// reported while this node is behind the start of a watch.
    pub(super) fn next(
        &mut self,
        watches: &HashMap<i64, Watching>,
        sent: Revision,
    ) -> Option<(i64, Revision)> {
        let Some(any) = watches.values().next() else {
            self.due.clear();
            self.routing = None;
            return Some((NO_WATCH, self.asked.take()?.max(sent)));
        };
        if let Some(needed) = self.asked.map(|asked| asked.max(sent))
            && watches.values().any(|watching| watching.is_ahead_of(needed))
        {
            self.asked = None;
        }
        loop {
            let (id, complete) = match (self.asked, self.due.front()) {
                // `None` is less than every revision.
                (Some(_), _) => (NO_WATCH, watches.values().map(Watching::complete).min().flatten()),
                (None, Some(id)) => (*id, watches.get(id).and_then(Watching::complete)),
                (None, None) => return None,
            };
            let needed = self.asked.unwrap_or(sent).max(sent);
            match complete {
                Some(revision) if revision < needed => {
                    let routing = self
                        .routing
                        .get_or_insert_with(|| any.watcher.routed(needed).boxed());
                    if routing
                        .as_mut()
                        .poll(&mut Context::from_waker(&self.waker))
                        .is_pending()
                    {
                        return None;
                    }
                    self.routing = None;
                }
                None if id == NO_WATCH => return None,
                complete => {
                    if self.asked.take().is_none() {
                        self.due.pop_front();
                    }
                    let is_ahead = |revision| watches.get(&id).is_some_and(|one| one.is_ahead_of(revision));
                    if let Some(revision) = complete.filter(|revision| !is_ahead(*revision)) {
                        return Some((id, revision));
                    }
                }
            }
        }
    }
}
