//! Feeds: streams of whole states that a node makes once, for any number of readers.
//!
//! A feed keeps its last few states. A reader that is further behind gets only the newest one. Not here: what a reader may
//! see.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use concord_core::ids::Revision;
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::concord::{Concord, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::{FEED_KEPT_BYTES, OBSERVER_BURST};

/// The feeds of a node, by their names.
pub(super) type Feeds = Arc<Mutex<BTreeMap<String, Weak<Feed>>>>;

/// A feed, which ends with its last reader.
pub(super) struct Feed {
    name: String,
    all: Feeds,
    recent: watch::Receiver<Recent>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Recent {
    /// The last states with their revisions, oldest first.
    states: VecDeque<(Revision, Bytes)>,
    /// The revision of the newest state that is no longer kept.
    dropped: Revision,
    /// How often the revisions have begun anew, because the node has joined another cluster.
    histories: u64,
    /// The reason why the feed has ended.
    end: Option<Error>,
}

impl Recent {
    fn push(&mut self, revision: Revision, state: Bytes) {
        if self.states.back().is_some_and(|(newest, _)| revision <= *newest) {
            self.states.clear();
            self.dropped = Revision::EMPTY;
            self.histories += 1;
        }
        let bytes =
            |states: &VecDeque<(Revision, Bytes)>| states.iter().map(|(_, state)| state.len()).sum::<usize>();
        while (self.states.len() >= OBSERVER_BURST as usize || bytes(&self.states) > FEED_KEPT_BYTES)
            && let Some((oldest, _)) = self.states.pop_front()
        {
            self.dropped = oldest;
        }
        self.states.push_back((revision, state));
    }

    /// Returns the state for a reader that has seen this revision.
    fn after(&self, seen: Revision) -> Option<&(Revision, Bytes)> {
        if seen < self.dropped {
            return self.states.back();
        }
        self.states.iter().find(|(revision, _)| *revision > seen)
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
        let mut all = self.all.lock();
        // Another feed may have the name by now.
        if all.get(&self.name).is_some_and(|feed| feed.strong_count() == 0) {
            all.remove(&self.name);
        }
    }
}

/// One reader of a feed.
pub(crate) struct FeedReader {
    _feed: Arc<Feed>,
    recent: watch::Receiver<Recent>,
    seen: Revision,
    histories: u64,
}

impl FeedReader {
    /// Waits for a later state. Dropping the future loses none.
    pub(crate) async fn next(&mut self) -> Result<Bytes, Error> {
        loop {
            if let Some(found) = self.take() {
                return found;
            }
            let gone = |_| Error::new(ErrorKind::ShuttingDown, "the runtime is shutting down");
            self.recent.changed().await.map_err(gone)?;
        }
    }

    fn take(&mut self) -> Option<Result<Bytes, Error>> {
        let recent = self.recent.borrow_and_update();
        if recent.histories != self.histories {
            self.histories = recent.histories;
            self.seen = Revision::EMPTY;
        }
        let Some((revision, state)) = recent.after(self.seen) else {
            return recent.end.clone().map(Err);
        };
        self.seen = *revision;
        Some(Ok(state.clone()))
    }
}

impl Concord {
    /// Returns a reader of the states after the revision `seen`. If no feed has this name, `states` becomes that feed.
    pub(crate) fn read_feed(
        &self,
        name: String,
        seen: Revision,
        states: impl Stream<Item = Result<(Revision, Bytes), Error>> + Send + Unpin + 'static,
    ) -> FeedReader {
        let feeds = &self.background().feeds;
        let mut all = feeds.lock();
        let known = all.get(&name).and_then(Weak::upgrade);
        let feed = match &known {
            Some(feed) if feed.recent.borrow().end.is_none() => Arc::clone(feed),
            Some(_) | None => {
                let (sender, recent) = watch::channel(Recent::default());
                let feed = Arc::new(Feed {
                    name: name.clone(),
                    all: Arc::clone(feeds),
                    recent,
                    task: tokio::spawn(spans::untraced(publish(states, sender))),
                });
                all.insert(name, Arc::downgrade(&feed));
                feed
            }
        };
        // Before `known`, because the end of a feed takes this lock.
        drop(all);
        let recent = feed.recent.clone();
        let histories = recent.borrow().histories;
        FeedReader {
            _feed: feed,
            recent,
            seen,
            histories,
        }
    }
}

async fn publish(
    mut states: impl Stream<Item = Result<(Revision, Bytes), Error>> + Unpin,
    recent: watch::Sender<Recent>,
) {
    while let Some(next) = states.next().await {
        recent.send_modify(|recent| match next {
            Ok((revision, state)) => recent.push(revision, state),
            Err(error) => recent.end = Some(error),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(recent: &Recent, seen: u64) -> Option<u64> {
        recent
            .after(Revision::new(seen))
            .map(|(revision, _)| revision.get())
    }

    #[test]
    fn a_reader_gets_each_of_a_few_states_and_else_the_newest() {
        let mut recent = Recent::default();
        for revision in 1..=20 {
            recent.push(Revision::new(revision), Bytes::from_static(b"small"));
        }
        assert_eq!(
            [3, 17, 20].map(|seen| after(&recent, seen)),
            [Some(20), Some(18), None]
        );
        for revision in 21..=23 {
            recent.push(Revision::new(revision), vec![0; FEED_KEPT_BYTES + 1].into());
        }
        assert_eq!((recent.states.len(), after(&recent, 21)), (1, Some(23)));
        recent.push(Revision::new(2), Bytes::new());
        assert_eq!((recent.histories, after(&recent, 0)), (1, Some(2)));
    }
}
