//! The owner's side: grants stamps, and clears them before a change becomes visible.
//!
//! One mutex orders each grant before or after each publication. A stamp is therefore in the file only while all keys of
//! its slot are as they were at its grant. If a write to the file fails, the owner unlocks it, which ends all stamps.

use std::collections::HashMap;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::ids::Revision;
use concord_core::options::ReadConsistency;
use concord_core::view::ReadView;
use concord_node::LocalNode;
use concord_node::directory::STAMPS;
use parking_lot::Mutex;

use super::format::{FileIdentity, Grant, HEAD_BYTES, Head, STAMP_BYTES, Stamp};
#[cfg(test)]
use super::planted::{self, Bug};
use crate::concord::background::Background;
use crate::concord::read::Needs;
use crate::os;

/// The number of slots. A write also ends the hits of the other keys in its slot.
const SLOTS: u64 = 1 << 14;
/// The most keys of one grant. Apply waits while it is made.
const GRANT_KEYS_MAX: usize = 64;
/// The most slots that one publication clears one by one. For more, it empties the file.
const CLEARED_SLOTS_MAX: usize = 512;
/// For how many publications after a grant the head is kept current. Writes pay for it only while a guest needs it.
const HEAD_UPDATES: u32 = 256;

/// The stamps of one node. It has a file only during [`Issuing`].
#[derive(Clone, Default)]
pub(in crate::concord) struct Issuer(Arc<Mutex<Option<StampFile>>>);

impl Issuer {
    pub(super) fn of(node: &LocalNode) -> &Self {
        &node.handle_state::<Background>().stamps
    }

    /// Returns the stamps for keys that the caller of `node` has read at `revision`. `None`: no key gets one.
    pub(super) fn grant(
        &self,
        node: &LocalNode,
        keys: &[&[u8]],
        revision: Revision,
        needs: Needs,
    ) -> Option<Grant> {
        if keys.len() > GRANT_KEYS_MAX {
            return None;
        }
        let mut current = self.0.lock();
        let file = current.as_mut()?;
        // Only a sole voter that leads has such a view without a wait.
        let latest = node.service().node().read_now(ReadConsistency::Leader)?;
        // I6: a publication since the read may have changed a key, and had no stamp to clear.
        let is_outdated = latest.view.revision() != revision;
        #[cfg(test)]
        let is_outdated = is_outdated && !planted::has(Bug::GrantWithoutComparison);
        if is_outdated {
            return None;
        }
        let granted = file.grant(node, keys, &latest.view, needs);
        close_on_error(&mut current, granted).flatten()
    }

    /// Runs `publish`, which replaces the view `previous` by `next`.
    fn publish(&self, previous: &ReadView, next: &ReadView, publish: &dyn Fn()) {
        #[cfg(test)]
        planted::before_clearing(publish);
        let mut current = self.0.lock();
        // I6: no client may have a hit after any other has seen the change.
        if let Some(cleared) = current.as_mut().map(|file| file.clear_changed(previous, next)) {
            close_on_error(&mut current, cleared);
        }
        publish();
        if let Some(written) = current.as_mut().map(|file| file.update_head(next)) {
            close_on_error(&mut current, written);
        }
    }
}

fn close_on_error<T>(file: &mut Option<StampFile>, outcome: io::Result<T>) -> Option<T> {
    if let Err(error) = &outcome {
        tracing::debug!(%error, "cannot write the file of stamps, so each read reaches this owner");
        *file = None;
    }
    outcome.ok()
}

/// The time in which an owner grants stamps. Dropping it ends all of them.
pub(in crate::concord) struct Issuing {
    issuer: Issuer,
    directory: PathBuf,
}

impl Issuing {
    /// Begins to grant stamps. The node must have no peers, so that only its own apply can change the store.
    pub(in crate::concord) fn start(node: &LocalNode, directory: &Path) -> Self {
        let issuer = Issuer::of(node).clone();
        let issuing = Self {
            issuer: issuer.clone(),
            directory: directory.to_owned(),
        };
        let views = node.service().node().views();
        views.wrap_publications(move |previous, next, publish| issuer.publish(previous, next, publish));
        issuing.repair();
        issuing
    }

    /// Replaces a file that has failed or is no longer in the directory, and follows the permissions of the directory.
    pub(in crate::concord) fn repair(&self) {
        let repaired = match self.has_current_file() {
            true => os::follow_permissions(&self.directory, STAMPS),
            false => StampFile::create(&self.directory).map(|file| *self.issuer.0.lock() = Some(file)),
        };
        if let Err(error) = repaired {
            tracing::debug!(%error, "cannot prepare the file of stamps");
        }
    }

    fn has_current_file(&self) -> bool {
        let Ok(found) = fs::symlink_metadata(self.directory.join(STAMPS)) else {
            return false;
        };
        let own = self.issuer.0.lock().as_ref().map(|file| file.identity);
        own.is_some_and(|own| (own.device, own.inode) == os::device_and_inode(&found))
    }
}

impl Drop for Issuing {
    fn drop(&mut self) {
        if self.has_current_file() {
            // The next node removes a file that stays.
            drop(fs::remove_file(self.directory.join(STAMPS)));
        }
        *self.issuer.0.lock() = None;
    }
}

/// The file, under the exclusive lock that shows clients that its owner keeps it current.
struct StampFile {
    file: File,
    identity: FileIdentity,
    /// Has a random key, so that no client can choose keys that share a slot.
    hasher: RandomState,
    /// The stamps that clients may have, by their offsets: at most [`SLOTS`].
    granted: HashMap<u64, u64>,
    /// The number of stamps so far. Its hash is the next stamp, so a half written one resembles no earlier one.
    stamp_count: u64,
    /// 0 while the file has no head.
    head_updates_left: u32,
}

impl StampFile {
    fn create(directory: &Path) -> io::Result<Self> {
        let salt = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        // If a file stays, the next step reports that.
        drop(fs::remove_file(directory.join(STAMPS)));
        let file = os::create_for_writers(directory, STAMPS)?;
        file.try_lock()?;
        let (device, inode) = os::device_and_inode(&file.metadata()?);
        Ok(Self {
            file,
            identity: FileIdentity { device, inode, salt },
            hasher: RandomState::new(),
            granted: HashMap::new(),
            stamp_count: 0,
            head_updates_left: 0,
        })
    }

    fn offset_of(&self, key: &[u8]) -> u64 {
        HEAD_BYTES as u64 + self.hasher.hash_one(key) % SLOTS * STAMP_BYTES as u64
    }

    fn grant(
        &mut self,
        node: &LocalNode,
        keys: &[&[u8]],
        view: &ReadView,
        needs: Needs,
    ) -> io::Result<Option<Grant>> {
        let stamps = keys.iter().map(|key| self.stamp(node, key, view));
        let stamps = stamps.collect::<io::Result<Vec<_>>>()?;
        if stamps.iter().all(Option::is_none) {
            return Ok(None);
        }
        if needs == Needs::WholeAnswer {
            self.head_updates_left = HEAD_UPDATES;
            self.write_if_different(self.head_of(view), 0)?;
        }
        Ok(Some(Grant {
            file: self.identity,
            stamps,
        }))
    }

    fn stamp(&mut self, node: &LocalNode, key: &[u8], view: &ReadView) -> io::Result<Option<Stamp>> {
        let Some(lifetime) = node.service().cache_lifetime(node.caller(), key, view) else {
            return Ok(None);
        };
        let offset = self.offset_of(key);
        let value = *self.granted.entry(offset).or_insert_with(|| {
            self.stamp_count += 1;
            self.hasher
                .hash_one((self.identity.salt, self.stamp_count))
                .max(1)
        });
        self.write_if_different(value.to_be_bytes(), offset)?;
        Ok(Some(Stamp {
            offset,
            value,
            lifetime_ms: u64::try_from(lifetime.as_millis()).unwrap_or(0),
        }))
    }

    /// Repairs damage too. Reads of unchanged keys make no page dirty.
    fn write_if_different<const SIZE: usize>(&self, bytes: [u8; SIZE], offset: u64) -> io::Result<()> {
        if os::read_at(&self.file, offset) == Some(bytes) {
            return Ok(());
        }
        os::write_at(&self.file, &bytes, offset)
    }

    fn head_of(&self, view: &ReadView) -> [u8; HEAD_BYTES] {
        let head = Head {
            revision: view.revision(),
            now: view.now(),
        };
        head.encode(self.identity.salt)
    }

    /// Clears the head, and each stamp that does not hold for `next`.
    fn clear_changed(&mut self, previous: &ReadView, next: &ReadView) -> io::Result<()> {
        // I16: the file and the view cannot change in one step, so the file names no revision in between.
        if self.head_updates_left > 0 {
            os::write_at(&self.file, &[0; HEAD_BYTES], 0)?;
        }
        if self.granted.is_empty() {
            return Ok(());
        }
        if previous.policy_revision() != next.policy_revision() {
            return self.clear_all();
        }
        // An import into a new store brings its own history, which need not name each key.
        if previous.revision() == Revision::EMPTY && !next.is_empty() {
            return self.clear_all();
        }
        // After a restore or a compaction, the history does not show what has changed.
        let Ok(changes) = next.changes(previous.revision()) else {
            return self.clear_all();
        };
        let granted_before = self.granted.len();
        for change in changes {
            let offset = self.offset_of(change.key());
            if self.granted.remove(&offset).is_none() {
                continue;
            }
            if granted_before - self.granted.len() > CLEARED_SLOTS_MAX {
                return self.clear_all();
            }
            os::write_at(&self.file, &[0; STAMP_BYTES], offset)?;
        }
        Ok(())
    }

    fn clear_all(&mut self) -> io::Result<()> {
        self.granted.clear();
        self.file.set_len(0)
    }

    /// Writes the head for a view that was just published, if a guest may have a hit.
    fn update_head(&mut self, view: &ReadView) -> io::Result<()> {
        if self.granted.is_empty() || self.head_updates_left <= 1 {
            self.head_updates_left = 0;
            return Ok(());
        }
        self.head_updates_left -= 1;
        os::write_at(&self.file, &self.head_of(view), 0)
    }
}

impl Drop for StampFile {
    /// Either step ends all stamps. Closing the file would not, while a new child process has its descriptor.
    fn drop(&mut self) {
        drop(self.file.unlock());
        drop(self.file.set_len(0));
    }
}
