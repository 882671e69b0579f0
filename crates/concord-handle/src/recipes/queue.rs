//! The wait in a queue of keys, in which the key that was created first has its turn.
//!
//! Not here: what the keys are called, and how the queue is read. The recipes and the services for clients of etcd
//! differ in these.

use std::collections::HashMap;

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::mutant;

use super::wait_queue::{ends, shared_end};
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};
use crate::watch::Watcher;

/// Where a key stands in its queue.
#[derive(Debug)]
pub enum Standing {
    /// It has its turn.
    First,
    /// It no longer exists.
    Lost,
    /// It waits for the end of this key. The end of a holder therefore wakes one client.
    Behind(Key),
    /// It waits until earlier keys have given back enough permits.
    Short {
        /// The prefix of the keys of the queue.
        prefix: String,
        /// The permits of each earlier key.
        held: HashMap<Key, u64>,
        /// The permits that must be given back.
        missing: u64,
    },
}

/// Waits until the key `own`, which was created at `token`, has its turn. Returns a revision at which it has, or `None`
/// if the key is gone.
///
/// `look` reads the queue at the given revision or a later one, and returns the revision that it has read. The given
/// revision contains every change that was seen before, also if another node has reported it.
///
/// # Errors
///
/// Those of `look` and of [`Concord::watch`].
pub async fn wait_for_turn<L>(
    concord: &Concord,
    own: &Key,
    token: Revision,
    mut look: impl FnMut(Revision) -> L,
) -> Result<Option<Revision>, Error>
where
    L: Future<Output = Result<(Standing, Revision), Error>>,
{
    let mut since = token;
    loop {
        let looked = look(since).await;
        // A wait or a write follows, during which other requests need the memory of the page.
        #[cfg(feature = "embedded")]
        concord_node::room::leave();
        let (standing, revision) = looked?;
        let (others, held, missing) = match standing {
            Standing::First => return Ok(Some(revision)),
            Standing::Lost => return Ok(None),
            Standing::Behind(key) => (concord.watch().key(&key).whole(), HashMap::from([(key, 1)]), 1),
            Standing::Short {
                prefix,
                held,
                missing,
            } => (concord.watch().prefix(prefix), held, missing),
        };
        let moved = async {
            let permit = concord.own_watch_permit();
            if let (None, 1, Some(other)) = (&permit, held.len(), held.keys().next()) {
                return tokio::select! {
                    biased;
                    // The loss of the place has priority over progress in the queue.
                    ended = shared_end(concord, own, revision) => ended,
                    ended = shared_end(concord, other, revision) => ended,
                };
            }
            let mut mine = ends(concord.watch().key(own).whole(), revision).await?;
            let mut others = ends(others, revision).await?;
            tokio::select! {
                biased;
                // The loss of the place has priority over progress in the queue.
                ended = freed(&mut mine, HashMap::from([(own.clone(), 1)]), 1) => ended,
                ended = freed(&mut others, held, missing) => ended,
            }
        };
        since = match moved.await {
            Ok(moved) if mutant!("waiter-does-not-look-again") => return Ok(Some(moved)),
            Ok(moved) => moved,
            Err(error) if error.kind() == ErrorKind::Compacted => {
                error.compact_revision().unwrap_or(revision)
            }
            Err(error) => return Err(error),
        };
        since = since.max(revision);
    }
}

/// Waits until the keys that have ended held `missing` permits. Returns the revision of the last end.
async fn freed(
    watcher: &mut Watcher,
    mut held: HashMap<Key, u64>,
    mut missing: u64,
) -> Result<Revision, Error> {
    while missing > 0
        && let Some(batch) = watcher.next().await
    {
        for event in batch?.events {
            missing = missing.saturating_sub(held.remove(&event.key).unwrap_or_default());
        }
    }
    Ok(watcher.position().revision())
}
