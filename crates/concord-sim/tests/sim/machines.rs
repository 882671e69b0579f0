//! The store under test. It also has commands that the previous release does not support, and it checks its invariants.

use std::cell::Cell;

use bytes::Bytes;
use concord_checks::leases;
use concord_core::batch::Batch;
use concord_core::codec::DecodeError;
use concord_core::ids::{Revision, Timestamp};
use concord_core::machine::{Machine, Meta, Restorer};
use concord_core::version::{ClusterVersion, MachineVersion};
use concord_core::{Command, ReadView, Reply, Store, invariants};

use crate::panics;
use crate::planted::mutant;

thread_local! {
    /// Whether the current node has the previous release. A simulation uses one thread.
    static IS_OLD: Cell<bool> = const { Cell::new(false) };
}

/// Sets whether the current node has the previous release.
pub(crate) fn run_as(is_old: bool) {
    IS_OLD.set(is_old);
}

/// The machine version that introduced the commands below, in the simulation.
const FEATURE: u8 = MachineVersion::NEWEST.get();
/// A command of a kind that the previous release does not support.
const NEW_COMMAND: u8 = 200;
/// The same, but the proposer does not see which version it needs. Only apply rejects it.
const HIDES_VERSION: u8 = 201;

/// Encodes a command as a kind that only the newest machine version supports.
pub(crate) fn featured(command: &Command, hides_version: bool) -> Bytes {
    let kind = if hides_version { HIDES_VERSION } else { NEW_COMMAND };
    Bytes::from([&[FEATURE, kind], command.to_bytes().as_ref()].concat())
}

fn is_featured(request: &[u8]) -> bool {
    matches!(request, [FEATURE, NEW_COMMAND | HIDES_VERSION, ..])
}

/// Returns the batch as the newest machine version applies it: each new command is replaced by its content.
fn with_features(batch: &Batch) -> Batch {
    let mut batch = batch.clone();
    for request in batch.groups.iter_mut().flat_map(|group| &mut group.requests) {
        if is_featured(request) {
            *request = request.slice(2..);
        }
    }
    batch
}

/// How many entries a store applies between two checks of its invariants.
const CHECKED_EVERY: u64 = 64;

/// The store, with commands of a new release.
pub(crate) struct TestStore(Store);

impl TestStore {
    fn apply_batch(&mut self, meta: Meta, batch: &Batch) -> Vec<Reply> {
        let mut requests = batch.groups.iter().flat_map(|group| &group.requests);
        let by_own_release = mutant!("replica-applies-by-its-own-release") && !IS_OLD.get();
        let knows = self.0.version().version >= MachineVersion::NEWEST || by_own_release;
        if knows && requests.any(|request| is_featured(request)) {
            return self.0.apply(meta, &with_features(batch));
        }
        self.0.apply(meta, batch)
    }
}

impl Machine for TestStore {
    type Reply = Reply;
    type View = ReadView;
    type SnapshotChunks = <Store as Machine>::SnapshotChunks;
    type Restorer = TestRestorer;
    const NEWEST: MachineVersion = Store::NEWEST;

    fn empty() -> Self {
        Self(Store::empty())
    }

    fn apply(&mut self, meta: Meta, batch: &Batch) -> Vec<Reply> {
        let is_due = self
            .0
            .next_deadline()
            .is_some_and(|deadline| deadline <= batch.proposed_at);
        let before = is_due.then(|| self.0.view().revision());
        let replies = self.apply_batch(meta, batch);
        if let Some(Err(violation)) = before.map(|before| leases::look_at_batch(&self.0.view(), before)) {
            panics::violated(format!("{violation}, in entry {}", meta.index));
        }
        if meta.index.get().is_multiple_of(CHECKED_EVERY)
            && let Err(violation) = invariants::check(&self.0)
        {
            panics::violated(format!("{violation}, after entry {}", meta.index));
        }
        replies
    }

    fn version(&self) -> ClusterVersion {
        self.0.version()
    }

    fn version_of(view: &ReadView) -> ClusterVersion {
        Store::version_of(view)
    }

    fn needs(request: &Bytes) -> MachineVersion {
        match request.get(..2) {
            Some([FEATURE, HIDES_VERSION]) => MachineVersion::BASE,
            _ => Store::needs(request),
        }
    }

    fn raise(to: MachineVersion) -> Option<Bytes> {
        Store::raise(to)
    }

    fn view(&self) -> ReadView {
        self.0.view()
    }

    fn next_deadline(&self) -> Option<Timestamp> {
        self.0.next_deadline()
    }

    fn next_upkeep(view: &ReadView) -> Option<Timestamp> {
        Store::next_upkeep(view)
    }

    fn has_urgent_work(view: &ReadView) -> bool {
        Store::has_urgent_work(view)
    }

    fn clock_of(view: &ReadView) -> Timestamp {
        Store::clock_of(view)
    }

    fn resume_at(&mut self, now: Timestamp) {
        self.0.resume_at(now);
    }

    fn turn_back(&mut self, to: Timestamp) {
        self.0.turn_back(to);
    }

    fn keeps_leases(view: &ReadView) -> bool {
        Store::keeps_leases(view)
    }

    fn revision_of(view: &ReadView) -> Revision {
        Store::revision_of(view)
    }

    fn snapshot(view: &ReadView) -> Self::SnapshotChunks {
        Store::snapshot(view)
    }

    fn restorer() -> Self::Restorer {
        TestRestorer(Store::restorer())
    }

    fn is_session_expired(reply: &Reply) -> bool {
        Store::is_session_expired(reply)
    }

    fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
        Store::encode_reply(reply, out);
    }

    fn decode_reply(bytes: &Bytes) -> Result<Reply, DecodeError> {
        Store::decode_reply(bytes)
    }
}

/// Restores the store.
pub(crate) struct TestRestorer(<Store as Machine>::Restorer);

impl Restorer for TestRestorer {
    type Machine = TestStore;

    fn version(&self) -> ClusterVersion {
        self.0.version()
    }

    fn feed(&mut self, chunk: &Bytes) -> Result<(), DecodeError> {
        self.0.feed(chunk)
    }

    fn finish(self) -> Result<TestStore, DecodeError> {
        self.0.finish().map(TestStore)
    }
}
