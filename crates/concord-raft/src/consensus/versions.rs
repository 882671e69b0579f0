//! Machine versions in a cluster whose members run different releases: when a node must stop, which version each
//! member supports, and when the cluster upgrades.
//!
//! ```text
//!   an entry or a snapshot needs a newer machine ──> the node stops before it shows any of it
//!   every node regularly asks every other member ──> the version that each member supports
//!   leader: all members support a newer version  ──> an upgrade, as a normal request (`node/rollout.rs`)
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::machine::{Machine, Restorer};
use concord_core::version::{ClusterVersion, MachineVersion};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::consensus::message::admin::VersionsKnown;
use crate::consensus::message::{self, Kind};
use crate::ports::{Lane, PeerAddress, Transport};
use crate::stats::{Histogram, HistogramCounts};
use crate::storage_error::StorageError;
use crate::types::Peer;

/// How long a node waits for another one to state its version.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the version of a machine if it is newer than `known`.
// I24: the caller must apply no further entries to such a machine: this replica would then differ from the others.
pub(crate) fn newer<M: Machine>(machine: &M, known: MachineVersion) -> Option<ClusterVersion> {
    let version = machine.version();
    (version.version > known).then_some(version)
}

/// Rejects a snapshot of a newer machine version, whether or not its format could be read.
pub(crate) fn check_restored<R: Restorer>(
    restorer: &R,
    file: &Path,
    known: MachineVersion,
) -> Result<(), StorageError> {
    let needs = restorer.version();
    if needs.version <= known {
        return Ok(());
    }
    Err(StorageError::NewerMachine {
        file: file.to_path_buf(),
        what: "the state".to_owned(),
        needs,
        known,
    })
}

/// Completes the machine of a file that was read up to `offset`, and tells damage from a refusal of intact bytes.
pub(crate) fn finish_restore<R: Restorer>(
    restorer: R,
    file: &Path,
    offset: u64,
) -> Result<R::Machine, StorageError> {
    restorer.finish().map_err(|error| match R::FAILS_BY_DAMAGE {
        true => StorageError::corrupt(file, offset, error.to_string()),
        false => StorageError::Unreadable {
            file: file.to_owned(),
            what: error.what,
        },
    })
}

/// The machine versions and releases of the members, from their latest answers.
#[derive(Debug)]
pub(crate) struct Versions {
    own: VersionsKnown,
    /// Where clients reach this node, once it has announced that.
    client_url: Mutex<String>,
    /// The times of the answers of each other member.
    round_trips: Mutex<BTreeMap<u64, Histogram>>,
    /// The number of requests that each other member has not answered.
    unanswered: Mutex<BTreeMap<u64, u64>>,
    /// The answer of each member that was asked. `None`: it did not answer.
    others: Mutex<BTreeMap<u64, Option<VersionsKnown>>>,
    /// Since when each of the members that did not answer has given no answer.
    silent_since: Mutex<BTreeMap<u64, Instant>>,
    /// The version of a cluster with data when this node first tried to raise it.
    pub(crate) raised_from: std::sync::OnceLock<MachineVersion>,
}

impl Versions {
    pub(crate) fn new(known: MachineVersion) -> Self {
        Self {
            own: VersionsKnown {
                machine: known,
                product: env!("CARGO_PKG_VERSION").to_owned(),
                client_url: String::new(),
                candidacy: None,
            },
            client_url: Mutex::default(),
            round_trips: Mutex::default(),
            unanswered: Mutex::default(),
            others: Mutex::default(),
            silent_since: Mutex::default(),
            raised_from: std::sync::OnceLock::new(),
        }
    }

    /// Returns the version and release of this node.
    pub(crate) const fn own(&self) -> &VersionsKnown {
        &self.own
    }

    /// Returns what this node states about itself when another one asks.
    pub(crate) fn stated(&self) -> VersionsKnown {
        VersionsKnown {
            client_url: self.client_url.lock().clone(),
            ..self.own.clone()
        }
    }

    /// Sets where clients reach this node.
    pub(crate) fn announce(&self, client_url: String) {
        *self.client_url.lock() = client_url;
    }

    /// Returns the version and release of another member, if it answered the last request.
    pub(crate) fn of(&self, node: u64) -> Option<VersionsKnown> {
        self.others.lock().get(&node).cloned().flatten()
    }

    /// Whether another member answered the last request. `None`: it was not asked yet.
    pub(crate) fn has_answered(&self, node: u64) -> Option<bool> {
        self.others.lock().get(&node).map(Option::is_some)
    }

    /// Returns whether another member has answered the last request. Before the first round of requests ends, an answer
    /// that has already arrived counts.
    pub(crate) fn is_answering(&self, node: u64) -> bool {
        self.has_answered(node)
            .unwrap_or_else(|| self.round_trips.lock().contains_key(&node))
    }

    /// Returns for how long another member has given no answer, if it did not answer the last request.
    pub(crate) fn unanswered_for(&self, node: u64) -> Option<Duration> {
        self.silent_since.lock().get(&node).map(Instant::elapsed)
    }

    /// Records how long a member has taken to answer.
    pub(crate) fn answered_after(&self, node: u64, time: Duration) {
        self.round_trips.lock().entry(node).or_default().record_time(time);
    }

    /// Returns the times of the answers of each other member.
    pub(crate) fn round_trips(&self) -> Vec<(NodeId, HistogramCounts)> {
        let all = self.round_trips.lock();
        all.iter()
            .map(|(id, times)| (NodeId::new(*id), times.counts()))
            .collect()
    }

    /// Returns the number of requests that each other member has not answered.
    pub(crate) fn unanswered(&self) -> Vec<(NodeId, u64)> {
        let all = self.unanswered.lock();
        all.iter().map(|(id, count)| (NodeId::new(*id), *count)).collect()
    }

    /// Records the answers of all members that were asked.
    pub(crate) fn heard(&self, asked: BTreeSet<u64>, mut answers: BTreeMap<u64, VersionsKnown>) {
        self.round_trips.lock().retain(|id, _| asked.contains(id));
        let mut unanswered = self.unanswered.lock();
        unanswered.retain(|id, _| asked.contains(id));
        for id in &asked {
            *unanswered.entry(*id).or_default() += u64::from(!answers.contains_key(id));
        }
        drop(unanswered);
        let before = self.silent_since.lock().clone();
        let since = |id: &u64| (*id, before.get(id).copied().unwrap_or_else(Instant::now));
        let silent = asked.iter().filter(|id| !answers.contains_key(id));
        *self.silent_since.lock() = silent.map(since).collect();
        let others = asked.into_iter().map(|id| (id, answers.remove(&id)));
        *self.others.lock() = others.collect();
    }

    /// Returns the members that block the upgrade to this node's version: they support only an older one, or do not
    /// answer.
    pub(crate) fn held_back_by(
        &self,
        members: impl Iterator<Item = u64>,
        own: NodeId,
        cluster: MachineVersion,
    ) -> Vec<NodeId> {
        if self.own.machine <= cluster {
            return Vec::new();
        }
        let others = self.others.lock();
        let knows = |id: &u64| {
            let known = others.get(id).and_then(Option::as_ref);
            known.is_some_and(|known| known.machine >= self.own.machine)
        };
        members
            .filter(|id| *id != own.get() && !knows(id))
            .map(NodeId::new)
            .collect()
    }
}

/// Returns the newest machine version that all members support. `None`: a member has not answered.
pub(crate) fn known_by_all(
    own: MachineVersion,
    others: &BTreeSet<u64>,
    answers: &BTreeMap<u64, VersionsKnown>,
) -> Option<MachineVersion> {
    others.iter().try_fold(own, |least, id| {
        answers.get(id).map(|known| known.machine.min(least))
    })
}

/// Asks a node for its version and release. `None`: it did not answer, or its answer does not state them.
pub(crate) async fn ask(
    transport: &dyn Transport,
    node_id: NodeId,
    peer: &Peer,
    own: &VersionsKnown,
) -> Option<VersionsKnown> {
    let address = PeerAddress {
        node_id: Some(node_id),
        address: peer.address.clone(),
    };
    let request = message::encode(Kind::Versions, own);
    let answer = transport
        .call(&address, Lane::Forward, request, ASK_TIMEOUT)
        .await;
    known_by(&answer.ok()?)
}

/// Returns the version and release that an answer states, if any.
fn known_by(answer: &Bytes) -> Option<VersionsKnown> {
    message::decode_answer(answer).ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn knows(machine: u8) -> VersionsKnown {
        VersionsKnown {
            machine: MachineVersion::new(machine),
            product: "1.2.3".to_owned(),
            client_url: "http://10.0.0.7:2379".to_owned(),
            candidacy: None,
        }
    }

    /// I24: a member that does not answer may support only an older version.
    #[test]
    fn one_that_is_silent_holds_all_back() {
        let own = MachineVersion::new(3);
        let others = BTreeSet::from([2, 3]);
        let mut answers = BTreeMap::from([(2, knows(3))]);
        assert_eq!(known_by_all(own, &others, &answers), None);
        answers.insert(3, knows(2));
        assert_eq!(known_by_all(own, &others, &answers), Some(MachineVersion::new(2)));
        answers.insert(3, knows(9));
        assert_eq!(known_by_all(own, &others, &answers), Some(own));
        assert_eq!(known_by_all(own, &BTreeSet::new(), &answers), Some(own));
    }

    #[test]
    fn a_node_that_refuses_the_question_has_not_stated_its_version() {
        let refusal = message::Refusal::for_good("two nodes have the id 1; give each its own");
        let refused = message::encode_answer::<VersionsKnown>(&Err(refusal));
        assert_eq!(known_by(&refused), None);
        let known = message::encode_answer(&Ok(knows(3)));
        assert_eq!(known_by(&known), Some(knows(3)));
    }

    #[test]
    fn the_release_and_not_the_machine_version_makes_an_old_peer() {
        for (product, is_old) in [
            ("0.7.0", true),
            ("0.8.0", false),
            ("0.10.0", false),
            ("1.2.3", false),
        ] {
            let known = VersionsKnown {
                product: product.to_owned(),
                ..knows(7)
            };
            assert_eq!(known.is_old_peer(), is_old, "{product}");
        }
    }

    #[test]
    fn who_holds_back_is_named() {
        let versions = Versions::new(MachineVersion::new(3));
        let held = |cluster| {
            let found = versions.held_back_by(
                [1, 2, 3, 4].into_iter(),
                NodeId::new(1),
                MachineVersion::new(cluster),
            );
            found.into_iter().map(NodeId::get).collect::<Vec<_>>()
        };
        assert_eq!(held(2), [2, 3, 4]);
        let asked = BTreeSet::from([2, 3, 4]);
        versions.heard(asked, BTreeMap::from([(2, knows(3)), (3, knows(2))]));
        assert_eq!(held(2), [3, 4]);
        let answered = [2, 4, 5].map(|id| versions.has_answered(id));
        assert_eq!(answered, [Some(true), Some(false), None]);
        assert_eq!(held(3), [0; 0], "nothing is held back");
    }
}
