//! Restores a backup: receives it in pieces, then replaces the current data with it.

pub(super) mod holders;
pub(super) mod import;
pub(super) mod sequences;

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::mem;

use bytes::Bytes;

use self::holders::Unknown;
use super::mutate::Mutation;
use super::{Store, UsageDelta, index_entries};
use crate::changelog::ChangeLog;
use crate::codec::StoreRestorer;
use crate::idempotency::Remembered;
use crate::ids::{LeaseId, Millis, Revision, Timestamp};
use crate::key::Key;
use crate::lease::lease_key;
use crate::limits::{
    IDEMPOTENCY_BYTES_MAX, IDEMPOTENCY_KEYS_MAX, REQUEST_BYTES_MAX, RESTORE_IDLE_MS, RESTORE_PIECE_BYTES_MAX,
    SNAPSHOT_CHUNK_BYTES,
};
use crate::machine::{Machine, Restorer};
use crate::mutants::mutant;
use crate::policy::{PROTECTED_KEY, TOKENS_REQUIRED_KEY};
use crate::record::RecordRef;
use crate::record::cell::Header;
use crate::reply::{InvalidRequestReason, Rejection, Reply};
use crate::restore::{Indexed, PastRestore, RestoreId, RestoreStep, Staged, unused_revision};
use crate::state::{State, VersionCell};
use crate::tree::Tree;
use crate::version::MachineVersion;
use crate::view::ChangeKind;

/// The machine that processes the staged data.
#[derive(Debug)]
pub(crate) enum Staging {
    /// Pieces are still arriving.
    Fed(Box<StoreRestorer>),
    /// All pieces have arrived.
    Whole(Box<Store>),
}

/// The rejection of an invalid piece, of a piece out of order, and of a commit before the last piece.
const BAD_PIECE: Rejection = Rejection::InvalidRequest {
    reason: InvalidRequestReason::BackupPiece,
};

impl Store {
    pub(super) fn restore(&mut self, restore: RestoreId, step: RestoreStep) -> Result<Reply, Rejection> {
        if let RestoreStep::Begin { keep_policy } = step {
            // The latest restore wins. The client of an earlier one may be gone; if not, its next request is
            // rejected.
            self.forget_restore();
            let staged = Staged::new(restore, keep_policy, self.state.now);
            self.state.staged = Some(Arc::new(staged));
            self.staging = Some(Staging::Fed(Box::new(StoreRestorer::nested())));
            return Ok(self.restoring());
        }
        if !matches!(&self.state.staged, Some(staged) if staged.restore == restore) {
            return Err(Rejection::RestoreNotFound);
        }
        match step {
            RestoreStep::Begin { .. } => Ok(self.restoring()),
            RestoreStep::Piece {
                number,
                ends_chunk,
                bytes,
            } => self.take_piece(number, ends_chunk, bytes),
            RestoreStep::Commit => self.commit_restore(),
            RestoreStep::Abort => {
                self.forget_restore();
                Ok(self.restoring())
            }
        }
    }

    fn restoring(&self) -> Reply {
        let staged = self.state.staged.as_ref();
        Reply::Restoring {
            revision: self.state.revision,
            pieces: staged.map_or(0, |staged| staged.pieces),
            is_complete: staged.is_some_and(|staged| staged.indexed.is_some()),
        }
    }

    /// Abandons the restore, because the pieces are not a valid backup.
    fn restore_failed(&mut self) -> Reply {
        self.forget_restore();
        Reply::RestoreFailed {
            revision: self.state.revision,
        }
    }

    pub(super) fn forget_restore(&mut self) {
        self.state.staged = None;
        self.staging = None;
    }

    /// Abandons a restore that has been idle for too long.
    pub(super) fn forget_idle_restore(&mut self) {
        if self.restore_ends_at().is_some_and(|end| end <= self.state.now) {
            self.forget_restore();
        }
    }

    /// Returns when the current restore is abandoned, unless another request for it arrives.
    pub(super) fn restore_ends_at(&self) -> Option<Timestamp> {
        let staged = self.state.staged.as_ref()?;
        Some(staged.touched_at.plus(Millis::new(RESTORE_IDLE_MS)))
    }

    fn take_piece(&mut self, number: u64, ends_chunk: bool, bytes: Bytes) -> Result<Reply, Rejection> {
        let (now, machine) = (self.state.now, self.state.version.version);
        let (Some(staged), Some(staging)) = (self.state.staged_mut(), &mut self.staging) else {
            return Err(Rejection::RestoreNotFound);
        };
        if number < staged.pieces {
            return Ok(self.restoring());
        }
        let Staging::Fed(restorer) = staging else {
            return Err(BAD_PIECE);
        };
        if number > staged.pieces || bytes.len() > RESTORE_PIECE_BYTES_MAX {
            return Err(BAD_PIECE);
        }
        staged.touched_at = now;
        staged.pieces = staged.pieces.saturating_add(1);
        staged.pending.push(bytes);
        if !ends_chunk {
            let pending = staged.pending.iter().map(Bytes::len).sum::<usize>();
            // No valid chunk is this large.
            if pending > REQUEST_BYTES_MAX.saturating_add(SNAPSHOT_CHUNK_BYTES) {
                return Ok(self.restore_failed());
            }
            return Ok(self.restoring());
        }
        restorer.set_machine(machine);
        if restorer.feed(&staged.take_pending()).is_err() {
            return Ok(self.restore_failed());
        }
        restorer.note(staged);
        if restorer.is_done()
            && let Some(Staging::Fed(restorer)) = self.staging.take()
        {
            let mut whole = restorer.into_store();
            // The leases were not in use, so they keep their remaining time.
            whole.resume_at(now);
            if machine >= MachineVersion::THIRD {
                whole.turn_back(now);
            }
            staged.indexed = Some(Indexed::default());
            staged.state = whole.state.clone();
            self.staging = Some(Staging::Whole(Box::new(whole)));
            if mutant!("restore-needs-no-commit") {
                self.commit_restore()?;
            }
        }
        Ok(self.restoring())
    }

    fn commit_restore(&mut self) -> Result<Reply, Rejection> {
        let now = self.state.now;
        // The deletion of a namespace's keys belongs to the policy. If it outlived the restore, it would delete restored keys.
        let is_emptying =
            self.state.version.version >= MachineVersion::ELEVENTH && self.is_emptying_namespaces();
        let (Some(staged), Some(Staging::Whole(whole))) = (self.state.staged_mut(), &mut self.staging) else {
            return Err(BAD_PIECE);
        };
        let is_indexed = match &mut staged.indexed {
            Some(indexed) => index_entries(&mut whole.state, indexed),
            None => false,
        };
        if is_indexed {
            // I17: expired keys must not be visible, not even briefly.
            whole.advance_clock(now);
            whole.flush_usage();
        }
        let is_ready = is_indexed && whole.state.now >= now;
        staged.state = whole.state.clone();
        staged.touched_at = now;
        // I23: the staged data becomes visible completely or not at all.
        if !is_ready || (staged.keeps_policy && is_emptying) {
            return Ok(self.restoring());
        }
        let (restore, keeps_policy) = (staged.restore, staged.keeps_policy);
        self.state.staged = None;
        let is_import = restore.is_of_import() && self.state.version.version >= MachineVersion::FOURTH;
        match self.staging.take() {
            Some(_) if is_import && !self.view().is_vacant() => return Ok(self.restore_failed()),
            Some(Staging::Whole(whole)) if is_import => self.take_import(*whole, keeps_policy),
            Some(Staging::Whole(whole)) => {
                let (earlier, before, source) = (
                    Arc::clone(&self.state.restores),
                    self.state.revision,
                    whole.state.revision,
                );
                self.swap(*whole, restore, keeps_policy);
                if self.state.version.version >= MachineVersion::FIFTH {
                    let (revision, time) = (self.state.revision, self.state.now);
                    self.state.restores = Arc::new(
                        PastRestore {
                            revision,
                            time,
                            before,
                            source,
                        }
                        .after(&earlier),
                    );
                }
            }
            Some(Staging::Fed(_)) | None => {}
        }
        Ok(Reply::Restored {
            revision: self.state.revision,
        })
    }

    /// Replaces the current data with the restored data.
    fn swap(&mut self, restored: Self, restore: RestoreId, keeps_policy: bool) {
        self.flush_usage();
        let before = self.state.clone();
        let old = mem::replace(&mut self.state, restored.state);
        let state = &mut self.state;
        if mutant!("restore-keeps-old-keys") {
            for (key, cell) in old.live.iter() {
                if !state.live.contains_key(key) {
                    state.live.set(key, &cell);
                }
            }
        }
        state.applied = old.applied;
        // I24: the machine version stays that of the running replicas. A backup of a newer version is never
        // accepted.
        state.version = old.version;
        // I2: the clock of this cluster continues. The clock of the backup is not ahead of it, except before
        // machine version 3.
        state.now = old.now.max(state.now);
        // The new revision is later than both histories.
        if !mutant!("restore-turns-revision-back") {
            state.revision = old.revision.max(state.revision);
        }
        // This cluster never assigns an id twice.
        state.last_lease = old.last_lease.max(state.last_lease);
        // I7: the sessions belong to the running nodes, and one of them sent this request.
        state.sessions = old.sessions;
        // I21: write ids refer to the log of this cluster.
        state.write_ids = old.write_ids;
        // I22: requests that were authorized before must be authorized again.
        let policy_revision = old.policy_revision.max(state.policy_revision);
        if keeps_policy {
            state.policy = old.policy;
            state.policy_bytes = old.policy_bytes;
            state.namespaces = old.namespaces;
            state.emptying = old.emptying;
        } else if state.version.version >= MachineVersion::ELEVENTH {
            keep_need_for_tokens(&old.policy, state);
        }
        state.policy_revision = policy_revision.saturating_add(1);
        let names = mem::replace(&mut state.idempotency, old.idempotency);
        self.expiry = restored.expiry;
        self.usage_delta = UsageDelta::default();
        let (known, now) = (self.state.revision, self.state.now);
        if self.state.version.version < MachineVersion::FOURTH {
            self.forget_history(known.next());
        } else if restore.is_of_other_cluster() {
            // I26: this cluster knows neither which leases of the other one have ended, nor its last revision.
            let holders = self.holders(|lease| !before.leases.contains_key(&lease_key(lease)));
            self.keep_leases(&before, Unknown::Stay);
            self.keep_sequences(&before);
            self.skip_to(known, unused_revision(known, now), &holders);
        } else {
            self.keep_leases(&before, Unknown::End);
            self.keep_sequences(&before);
            self.forget_history(known.next());
        }
        self.remember_names(&names);
    }

    /// Continues the data of a lost cluster at a later revision.
    pub(super) fn continue_at(&mut self, revision: Revision) {
        let holders = self.holders(|_| true);
        self.skip_to(self.state.revision, revision, &holders);
    }

    /// Skips the revisions after `known`, and as many lease ids. Clients of another cluster may know both.
    fn skip_to(&mut self, known: Revision, revision: Revision, holders: &[Key]) {
        let skipped = revision.get().saturating_sub(known.get());
        let last_lease = self.state.last_lease.get().saturating_add(skipped);
        self.state.last_lease = LeaseId::new(last_lease.max(revision.get()));
        let last_token = self.replace_tokens(holders, known, revision);
        self.forget_history(revision.max(last_token));
    }

    /// Gives a key a record with any revisions, or removes it. This leaves the revision and the history undefined until
    /// [`Self::forget_history`].
    fn transplant(&mut self, key: &[u8], record: Option<(Header, &[u8])>) {
        // Without a history, any revision can be the open one.
        self.state.compact_revision = Revision::new(u64::MAX);
        self.state.changes = ChangeLog::default();
        self.next_order = 0;
        let behind = self.current(key).map(|current| current.behind());
        let Some((header, value)) = record else {
            if behind.is_some() {
                self.remove_key(key, ChangeKind::Delete);
            }
            return;
        };
        // I20: both records must stay, so the index fails, as when it finds a duplicate while it is filled.
        while let Some((name, failure)) = self.obstacle([(key, header, value)].into_iter(), |_| false) {
            let indexes = Arc::make_mut(&mut self.state.indexes).iter_mut();
            for index in indexes.filter(|index| *index.definition.name() == name) {
                index.fail(failure.clone());
            }
        }
        self.state.revision = header.mod_revision;
        let behind = behind.as_ref();
        self.mutate(
            key,
            Mutation::Put {
                header,
                value,
                behind,
            },
        );
    }

    /// Continues at a revision, without the history before it. Watchers therefore receive `compacted`.
    fn forget_history(&mut self, revision: Revision) {
        self.flush_usage();
        let state = &mut self.state;
        state.revision = revision;
        state.compact_revision = revision;
        state.tombstones = Tree::new();
        state.changes = ChangeLog::default();
        state.replaced = Tree::new();
        state.history_bytes = 0;
        state.marks = Arc::default();
        self.next_order = 0;
    }

    /// I21: the replies remembered in the backup stay valid, in addition to those remembered since.
    fn remember_names(&mut self, names: &Tree) {
        for (name, cell) in names.iter() {
            let at = Remembered::stored(&cell).at;
            if self.is_too_old(at) || self.state.idempotency.contains_key(name) {
                continue;
            }
            let is_full = self.state.idempotency.len() >= IDEMPOTENCY_KEYS_MAX
                || self
                    .idempotency
                    .bytes()
                    .saturating_add(super::mutate::bytes(name.len().saturating_add(cell.len())))
                    > IDEMPOTENCY_BYTES_MAX;
            if is_full {
                break;
            }
            self.idempotency.insert(at, name, cell.as_bytes());
            self.state.idempotency.set(name, &cell);
        }
    }
}

/// Adds the records that require tokens to a restored policy, if the replaced one has them.
fn keep_need_for_tokens(replaced: &Tree, state: &mut State) {
    for key in [TOKENS_REQUIRED_KEY, PROTECTED_KEY] {
        if let Some(record) = replaced.get(key)
            && !state.policy.contains_key(key)
        {
            let size = super::mutate::bytes(key.len().saturating_add(record.len()));
            state.policy_bytes = state.policy_bytes.saturating_add(size);
            state.policy.set(key, &record);
        }
    }
}

/// Returns the live record of a key.
fn record_in<'a>(state: &'a State, key: &'a [u8]) -> Option<RecordRef<'a>> {
    RecordRef::new(key, VersionCell::alone(state.live.get(key)?))
}
