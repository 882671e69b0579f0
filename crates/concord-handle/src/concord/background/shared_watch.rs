//! Lets many holders and waiting clients of a remote handle share one watch, and so one connection.
//!
//! The first ones watch their own keys, so that the end of a lock wakes no other process. All further ones share a
//! watch of the deletions under a prefix such as `lock:`, or of all changes under the prefix of drain marks.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Weak};

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::view::ChangeKind;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::answer::Entry;
use crate::concord::{Concord, by_backend, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::{REMOTE_OWN_WATCHES_MAX, SHARED_WATCH_CHECK_INTERVAL};

/// The watches of a handle's recipes.
pub(super) struct Watches {
    own: Semaphore,
    shared: Mutex<Vec<Weak<SharedWatch>>>,
}

impl Default for Watches {
    fn default() -> Self {
        Self {
            own: Semaphore::new(REMOTE_OWN_WATCHES_MAX),
            shared: Mutex::default(),
        }
    }
}

/// The end of a key: a revision that shows it, and its kind if that is known.
type End = (Revision, Option<ChangeKind>);

/// The last end of each key that has a subscriber.
type Keys = Mutex<BTreeMap<Key, watch::Sender<End>>>;

const ENDS: &[ChangeKind] = &[ChangeKind::Delete, ChangeKind::Expire];
const CHANGES: &[ChangeKind] = &[ChangeKind::Put, ChangeKind::Delete, ChangeKind::Expire];

/// Whether the watch is open, or why it has failed.
type State = Result<bool, Error>;

/// One watch. Its task ends when the last subscriber is gone.
struct SharedWatch {
    concord: Concord,
    runtime: Id,
    prefix: Vec<u8>,
    kinds: &'static [ChangeKind],
    keys: Arc<Keys>,
    state: watch::Receiver<State>,
}

struct Subscriber<'a> {
    shared: Arc<SharedWatch>,
    key: &'a Key,
    end: watch::Receiver<End>,
}

impl Drop for Subscriber<'_> {
    fn drop(&mut self) {
        let mut keys = self.shared.keys.lock();
        // The receiver goes under the lock, so that one of two concurrent subscribers sees itself as the last.
        self.end = watch::channel(End::default()).1;
        if keys.get(self.key).is_some_and(watch::Sender::is_closed) {
            keys.remove(self.key);
        }
    }
}

impl Concord {
    /// Returns the permission for a recipe to open watches of its own. An embedded handle always has it.
    pub(crate) fn own_watch_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.background()
            .watches
            .own
            .try_acquire_many(self.is_remote().into())
            .ok()
    }

    /// Waits on the shared watch of `prefix` for the end of a key that existed at the revision `since`. A record that
    /// `is_same` rejects counts as ended too, but only a read notices that.
    pub(crate) async fn shared_end_of(
        &self,
        prefix: &[u8],
        key: &Key,
        since: Revision,
        is_same: impl Fn(&Entry) -> bool,
    ) -> Result<End, Error> {
        let is_unchanged = |found: Option<&Entry>| {
            found.is_some_and(|entry| entry.create_revision() <= since && is_same(entry))
        };
        self.shared_event_of(self.shared_watch(prefix, ENDS), key, since, is_unchanged)
            .await
    }

    /// Waits on the shared watch of `prefix` for any change of a key after the revision `since`, at which it `existed` or not.
    pub(crate) async fn shared_change_of(
        &self,
        prefix: &[u8],
        key: &Key,
        since: Revision,
        existed: bool,
    ) -> Result<(), Error> {
        let is_unchanged =
            |found: Option<&Entry>| found.map_or(!existed, |entry| entry.mod_revision() <= since);
        let event = self.shared_event_of(self.shared_watch(prefix, CHANGES), key, since, is_unchanged);
        event.await.map(drop)
    }

    async fn shared_event_of(
        &self,
        shared: Arc<SharedWatch>,
        key: &Key,
        since: Revision,
        is_unchanged: impl Fn(Option<&Entry>) -> bool,
    ) -> Result<End, Error> {
        let mut state = shared.state.clone();
        let end = shared.keys.lock().entry(key.clone()).or_default().subscribe();
        let mut subscriber = Subscriber { shared, key, end };
        let read = async {
            loop {
                // The first read covers the time before the subscription. Later ones notice a lost permission, for
                // which the watch would only omit the key.
                if state.borrow_and_update().clone()? {
                    let found = self.get(key).await?;
                    if !is_unchanged(found.data.as_ref()) {
                        return Ok((found.revision, None));
                    }
                }
                if let Ok(Err(_)) = tokio::time::timeout(SHARED_WATCH_CHECK_INTERVAL, state.changed()).await {
                    return Err(stopped());
                }
            }
        };
        tokio::select! {
            biased;
            // An event also tells the kind of the end.
            end = subscriber.end.wait_for(|(revision, _)| *revision > since) => end.map(|end| *end).map_err(|_| stopped()),
            end = read => end,
        }
    }

    fn shared_watch(&self, prefix: &[u8], kinds: &'static [ChangeKind]) -> Arc<SharedWatch> {
        let (runtime, mut all) = (Handle::current().id(), self.background().watches.shared.lock());
        let fits = |shared: &Arc<SharedWatch>| {
            let is_same_caller = by_backend! { self,
                _ => false,
                one => by_backend!(shared.concord, _ => false, other => one.calls.is_same_caller(&other.calls)),
            };
            is_same_caller
                && shared.runtime == runtime
                && shared.prefix == prefix
                && shared.kinds == kinds
                && shared.state.borrow().is_ok()
        };
        if let Some(shared) = all.iter().filter_map(Weak::upgrade).find(fits) {
            return shared;
        }
        let (sender, state) = watch::channel(Ok(false));
        let shared = Arc::new(SharedWatch {
            concord: self.clone(),
            runtime,
            prefix: prefix.to_vec(),
            kinds,
            keys: Arc::default(),
            state,
        });
        let (concord, prefix, keys) = (shared.concord.clone(), prefix.to_vec(), Arc::clone(&shared.keys));
        tokio::spawn(spans::untraced(async move {
            tokio::select! {
                biased;
                // Without subscribers, no event is of interest.
                () = sender.closed() => {}
                Err(error) = follow(&concord, &prefix, kinds, &keys, &sender) => drop(sender.send_replace(Err(error))),
            }
        }));
        all.retain(|shared| shared.strong_count() > 0);
        all.push(Arc::downgrade(&shared));
        shared
    }
}

async fn follow(
    concord: &Concord,
    prefix: &[u8],
    kinds: &[ChangeKind],
    keys: &Keys,
    state: &watch::Sender<State>,
) -> Result<Infallible, Error> {
    let watch = concord.watch().prefix(prefix);
    let mut watcher = watch.kinds(kinds).await?;
    drop(state.send_replace(Ok(true)));
    loop {
        for event in watcher.next().await.ok_or_else(stopped)??.events {
            if let Some(subscribers) = keys.lock().get(&event.key) {
                subscribers.send_replace((event.revision, Some(event.kind)));
            }
        }
    }
}

fn stopped() -> Error {
    Error::new(ErrorKind::ShuttingDown, "the task of a shared watch has stopped")
}
