//! A guest's side: keeps answers with their stamps, and checks a stamp at each hit.
//!
//! A hit asks only the kernel. It does not depend on a task of this process, which may not have run for a while.

use std::collections::HashMap;
use std::fmt;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use concord_core::key::Key;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_node::authorizer::{Caller, later};
use concord_node::directory::STAMPS;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;
use parking_lot::RwLock;

use super::Found;
use super::credits::Credits;
use super::format::{FileIdentity, Grant, Head, Stamp};
use crate::answer::{Answer, Entry};
use crate::concord::read::Needs;
use crate::concord::remote::Remote;
use crate::concord::{Concord, Operation, call};
use crate::error::Error;
use crate::os;

/// The memory of a cache. A full one is emptied, because its answers would end within seconds anyway.
pub(super) const CACHE_BYTES_MAX: usize = 8 << 20;
/// The largest value that is kept.
pub(super) const VALUE_BYTES_MAX: usize = 256 << 10;
/// What an answer counts besides its key and its value.
const ANSWER_BYTES: usize = 512;
/// How far the clock in an answer of the owner can lag. That of a hit must not be ahead of it.
const CLOCK_LAG: Duration = Duration::from_millis(200);

/// The answers that all handles of one guest have got.
pub(in crate::concord) struct Cache {
    path: PathBuf,
    credits: Credits,
    contents: RwLock<Option<Contents>>,
}

/// The answers whose stamps are in one file.
struct Contents {
    file: Arc<OpenFile>,
    answers: HashMap<CacheKey, Arc<Cached>>,
    bytes: usize,
}

struct OpenFile {
    file: File,
    identity: FileIdentity,
}

/// An answer serves only the caller for whom the owner has authorized it.
#[derive(PartialEq, Eq, Hash)]
struct CacheKey {
    token_hash: Option<[u8; 32]>,
    key: Key,
}

/// An answer. Its times are the uptime of the machine, which includes sleep.
struct Cached {
    found: Found,
    file: Arc<OpenFile>,
    stamp: Stamp,
    received_at: Duration,
    deadline: Duration,
    bytes: usize,
}

impl Remote {
    /// Reads the current record of a key. A guest uses its cache, if the plan and the caller allow that.
    pub(in crate::concord) fn get_cached<'a>(
        &'a self,
        db: &'a Concord,
        plan: ReadPlan,
        key: Key,
        needs: Needs,
    ) -> Operation<'a, Result<Found, Error>> {
        let Some(guest) = &self.guest else {
            return call::get(db, plan, key, None);
        };
        if plan.consistency == ReadConsistency::Strong
            || plan.min_revision.is_some()
            || self.calls.is_closed()
        {
            return call::get(db, plan, key, None);
        }
        let token_hash = match &guest.caller {
            Caller::Embedder => None,
            Caller::Token(hash) => Some(*hash.as_bytes()),
            Caller::Public
            | Caller::Anonymous
            | Caller::Nobody
            | Caller::Certificate(_)
            | Caller::Login(_)
            | Caller::User(_) => return call::get(db, plan, key, None),
        };
        let cache = &guest.guest.progress.cache;
        let wanted = CacheKey { token_hash, key };
        if let Some(found) = cache.hit(&wanted, needs) {
            cache.credits.note_hit();
            self.calls.saw_commit(found.revision);
            return Operation::ready(Ok(found));
        }
        if !cache.credits.spend() {
            return call::get(db, plan, wanted.key, None);
        }
        Operation::waiting(async move {
            let sent_at = OsClock.uptime();
            let (found, grant) = super::call::send(self, plan, &wanted.key, needs).await?;
            if let Some((grant, sent_at)) = grant.zip(sent_at) {
                cache.keep(wanted, &found, &grant, sent_at);
            }
            Ok(found)
        })
    }
}

impl Cache {
    pub(in crate::concord) fn new(directory: &Path) -> Self {
        Self {
            path: directory.join(STAMPS),
            credits: Credits::new(),
            contents: RwLock::default(),
        }
    }

    /// Frees the memory and the file of a handle that is no longer a guest.
    pub(in crate::concord) fn release(&self) {
        *self.contents.write() = None;
    }

    fn hit(&self, wanted: &CacheKey, needs: Needs) -> Option<Found> {
        let cached = Arc::clone(self.contents.read().as_ref()?.answers.get(wanted)?);
        cached.current(needs)
    }

    /// Returns `None` if the answer is not kept.
    fn keep(&self, wanted: CacheKey, found: &Found, grant: &Grant, sent_at: Duration) -> Option<()> {
        let stamp = (*grant.stamps.first()?)?;
        let value_bytes = found.data.as_ref().map_or(0, |entry| entry.bytes().len());
        if value_bytes > VALUE_BYTES_MAX {
            return None;
        }
        let mut contents = self.contents.write();
        if contents.as_ref().is_none_or(|it| it.file.identity != grant.file) {
            *contents = Contents::open(&self.path, grant.file);
        }
        let contents = contents.as_mut()?;
        let cached = Cached {
            found: found.clone(),
            file: Arc::clone(&contents.file),
            stamp,
            received_at: OsClock.uptime()?,
            deadline: sent_at.checked_add(Duration::from_millis(stamp.lifetime_ms))?,
            bytes: ANSWER_BYTES + wanted.key.as_bytes().len() + value_bytes,
        };
        contents.insert(wanted, cached);
        Some(())
    }

    #[cfg(test)]
    pub(super) fn answer_count(&self) -> usize {
        self.contents.read().as_ref().map_or(0, |it| it.answers.len())
    }
}

impl Contents {
    /// Returns `None` unless the path leads to the very file that the owner writes. A copy would keep its stamps.
    fn open(path: &Path, identity: FileIdentity) -> Option<Self> {
        let file = os::open_without_waiting(path).ok()?;
        if os::device_and_inode(&file.metadata().ok()?) != (identity.device, identity.inode) {
            return None;
        }
        Some(Self {
            file: Arc::new(OpenFile { file, identity }),
            answers: HashMap::new(),
            bytes: 0,
        })
    }

    fn insert(&mut self, key: CacheKey, cached: Cached) {
        if self.bytes + cached.bytes > CACHE_BYTES_MAX {
            self.answers.clear();
            self.bytes = 0;
        }
        self.bytes += cached.bytes;
        if let Some(replaced) = self.answers.insert(key, Arc::new(cached)) {
            self.bytes -= replaced.bytes;
        }
    }
}

impl Cached {
    /// Returns the answer that the owner would give now, if the file shows that.
    fn current(&self, needs: Needs) -> Option<Found> {
        let uptime = OsClock.uptime()?;
        if uptime >= self.deadline {
            return None;
        }
        let OpenFile { file, identity } = &*self.file;
        // I6: the head comes first. A stamp that is still there afterwards holds for the revision of that head.
        let head = match needs {
            Needs::WholeAnswer => Head::decode(&os::read_at(file, 0)?, identity.salt)?,
            Needs::Record => Head {
                revision: self.found.revision,
                now: self.found.now,
            },
        };
        if os::read_at(file, self.stamp.offset) != Some(self.stamp.value.to_be_bytes()) {
            return None;
        }
        if !has_owner(file) {
            return None;
        }
        let mut now = head.now.max(self.found.now);
        // Entries are rare while all deadlines are distant, but the remaining time of a key must not stand still.
        if self.found.data.as_ref().and_then(Entry::expires_at).is_some() {
            let age = uptime.saturating_sub(self.received_at + CLOCK_LAG);
            now = now.max(later(self.found.now, age));
        }
        Some(Answer::new(self.found.data.clone(), head.revision, now))
    }
}

/// Returns whether the owner still has its lock on the file. No later owner locks the same file.
fn has_owner(file: &File) -> bool {
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => true,
        Err(TryLockError::Error(_)) => false,
        Ok(()) => {
            drop(file.unlock());
            false
        }
    }
}

/// Does not show keys or values.
impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").finish_non_exhaustive()
    }
}
