//! The decisions of a node whose cluster has a record in the archive location (I27).
//!
//! The record says which log is the cluster. For nodes with that log, and for new nodes that find one of them, the other
//! rules apply. The rules that users meet are in `docs/reference/life-cycle.md`.

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::{
    Cause, Decision, Founding, Inputs, NextStart, Place, Restart, founder, joiner, member, reasons, survivor,
};
use crate::cluster_id::{self, Lineage};
use crate::consensus::message::profile::Profile;
use crate::lifecycle::bootstrap::epoch::record::{ClusterRecord, State, log_epoch};
use crate::mutants::mutant;
use crate::storage::identity::ANY_CLUSTER;

/// The time between two reads of the record by a leader, in longest election timeouts.
pub(crate) const LEADER_READS: u32 = 10;
/// How long a claim or the word of an operator must stand unchanged. A leader reads the record earlier, and a node that
/// loads the archive renews its claim.
const UNCHANGED: u32 = 15;
/// How long a new node waits for the members to read its version of the record before it says so.
const READ_BACK: u32 = 3;

/// What a node knows of the record.
#[derive(Clone, Debug)]
pub(crate) struct EpochInputs {
    pub(crate) seen: Seen,
    pub(crate) awaits: Option<Awaited>,
    /// The addresses in the last record that it has seen.
    pub(crate) members: Vec<String>,
    /// The last claim that this process has tried.
    pub(crate) claim: Option<u128>,
    /// The number of the first version that this process has seen.
    pub(crate) first_number: u64,
    /// Whether the directory was under a record at its last start. Otherwise it may have writes that no record knows of.
    pub(crate) has_followed_record: bool,
    /// The location, for messages.
    pub(crate) location: String,
    pub(crate) election_max: Duration,
}

/// The result of the last request to the location.
#[derive(Clone, Debug)]
pub(crate) enum Seen {
    /// The first request has just begun.
    Unread,
    Failed(String),
    /// The server ignores the conditions of writes.
    Refused(String),
    /// The location has neither a record nor an archive.
    Empty,
    Found {
        record: Box<ClusterRecord>,
        unchanged_for: Duration,
    },
}

/// Why a directory serves only when the record names it, even while the location does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// Its node has closed the record, or has tried to.
    Closed,
    /// It was made for this claim.
    Claim(u128),
    /// Its node has seen that its epoch is over.
    Fenced,
}

/// A step towards the next epoch. Each has the record that it follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EpochStep {
    /// Claims the next epoch, and loads its state. `None`: the location is empty.
    Claim(Option<Box<ClusterRecord>>),
    /// Loads the state for the claim that this node has.
    Load(Box<ClusterRecord>),
    /// Names the directory of this node in the record.
    Open(Box<ClusterRecord>),
    /// Writes the record again without a change, which members can only see if they use the same location.
    Touch(Box<ClusterRecord>),
}

fn is_named(record: &ClusterRecord, node: &Profile) -> bool {
    record.names(node.description.cluster_id, node.last, node.claim)
}

/// Returns the inputs without the answers of some members of clusters.
fn only(inputs: &Inputs, counts: impl Fn(&Profile) -> bool) -> Inputs {
    let mut kept = inputs.clone();
    kept.answers.retain(|answer| match &answer.profile {
        Ok(node) => node.description.cluster_id.is_none() || counts(node),
        Err(_) => !answer.had_cluster,
    });
    kept
}

/// Decides whether a new node claims an empty location.
fn form(inputs: &Inputs, location: &str) -> Decision {
    let explain = |reason: String| {
        format!(
            "{location} has no cluster record and no archive: check its name, and that it is mounted. So {reason}"
        )
    };
    match founder::check_all_new(inputs) {
        Ok(()) if inputs.seat().peer.is_replica() => {
            Decision::Wait(explain(reasons::REPLICA_JOINS.to_owned()))
        }
        Ok(()) => Decision::Epoch(EpochStep::Claim(None)),
        Err(Decision::Wait(reason)) if inputs.rules.forms_no_cluster => Decision::Wait(explain(reason)),
        Err(Decision::Refuse(reason)) if inputs.rules.forms_no_cluster => Decision::Refuse(explain(reason)),
        Err(decision) => decision,
    }
}

/// Lets a node wait. `is_fenced`: the epoch of its directory is over.
fn wait(inputs: &Inputs, reason: String, is_fenced: bool) -> Decision {
    match inputs.own.description.cluster_id {
        Some(_) => Decision::AwaitRecord { reason, is_fenced },
        None => Decision::Wait(reason),
    }
}

pub(super) fn decide(inputs: &Inputs, epoch: &EpochInputs) -> Decision {
    let (is_member, location) = (inputs.own.description.cluster_id.is_some(), &epoch.location);
    match &epoch.seen {
        Seen::Refused(reason) => Decision::Stop(Cause::Unfenced(reason.clone())),
        Seen::Unread if is_member => wait(inputs, reasons::READS_RECORD.to_owned(), false),
        Seen::Unread => Decision::Listen,
        Seen::Failed(reason) => without_record(inputs, epoch, reason),
        Seen::Empty if is_member && epoch.awaits.is_some() => {
            let reason = format!(
                "{location} has no cluster record, but this directory serves only with one. Check the location. If the \
                 directory is the only copy, delete its file `awaits-record`, and start again"
            );
            wait(inputs, reason, false)
        }
        Seen::Empty if is_member => member::decide(inputs),
        Seen::Empty => joiner::decide(inputs).unwrap_or_else(|| match &inputs.founding {
            Founding::Never(_) => founder::decide(inputs),
            Founding::Listed(_) | Founding::Counted(_) => form(inputs, &epoch.location),
        }),
        Seen::Found {
            record,
            unchanged_for,
        } => {
            let mut logs = inputs.nodes_of(record.cluster_id);
            let found = Found {
                inputs,
                epoch,
                record,
                unchanged_for: *unchanged_for,
                has_continued: logs.any(|(_, node)| is_named(record, node) && record.ends_before(node.last)),
            };
            match found.other_deployment() {
                Some(reason) => wait(inputs, reason, false),
                None if is_member => found.as_member(),
                None => found.as_new_node(),
            }
        }
    }
}

/// A running cluster does not need the location. A new epoch does.
fn without_record(inputs: &Inputs, epoch: &EpochInputs, reason: &str) -> Decision {
    let reason = format!("this node cannot use the cluster record: {reason}");
    let serves = |node: &Profile| !node.is_held;
    let Some(own_id) = inputs.own.description.cluster_id else {
        return joiner::decide(&only(inputs, serves)).unwrap_or(Decision::Wait(reason));
    };
    let own_epoch = inputs.own.last.map(log_epoch);
    let order = |node: &Profile| {
        let epochs = node.last.map(log_epoch).zip(own_epoch);
        let epochs = epochs.filter(|_| node.description.cluster_id == Some(own_id));
        epochs.map_or(std::cmp::Ordering::Equal, |(theirs, own)| theirs.cmp(&own))
    };
    let has_successor = inputs
        .found()
        .any(|(_, node)| order(node).is_gt() && serves(node));
    if epoch.awaits.is_some() || has_successor {
        return wait(inputs, reason, has_successor);
    }
    member::decide(&only(inputs, |node| {
        order(node).is_eq() && (node.description.cluster_id == Some(own_id) || serves(node))
    }))
}

struct Found<'a> {
    inputs: &'a Inputs,
    epoch: &'a EpochInputs,
    record: &'a ClusterRecord,
    unchanged_for: Duration,
    /// Whether the record is closed, but a node has later entries.
    has_continued: bool,
}

impl Found<'_> {
    fn step(&self, step: impl FnOnce(Box<ClusterRecord>) -> EpochStep) -> Decision {
        Decision::Epoch(step(Box::new(self.record.clone())))
    }

    /// Returns the inputs with only those members that have the log of the record.
    fn named(&self) -> Inputs {
        only(self.inputs, |node| is_named(self.record, node))
    }

    /// Returns whether the cluster of the record may still serve.
    fn may_run(&self) -> bool {
        (self.record.claim.is_none() && self.record.state != State::Closed) || self.has_continued
    }

    /// Returns why this node must not use the location, if the record has another name. Members may change their name.
    fn other_deployment(&self) -> Option<String> {
        let (theirs, own) = self.record.name.as_deref().zip(self.inputs.cluster_name())?;
        (theirs != own && !is_named(self.record, &self.inputs.own)).then(|| {
            format!(
                "{} belongs to the cluster.name {theirs:?}, but this node has {own:?}. Give each deployment an archive \
                 location of its own",
                self.epoch.location
            )
        })
    }

    /// Returns for how long the record must be unchanged before a claim. `None`: only an operator allows one.
    fn claim_after(&self) -> Option<Duration> {
        let (record, pause) = (self.record, self.epoch.election_max * UNCHANGED);
        match record.state {
            _ if self.has_continued => None,
            _ if record.claim.is_some() => Some(pause),
            State::Closed => Some(Duration::ZERO),
            State::Abandoned => Some(pause.max(record.takeover_after.unwrap_or_default())),
            State::Open if mutant!("open-record-counts-as-closed") => Some(Duration::ZERO),
            State::Open => Some(record.takeover_after?.max(self.inputs.rules.takeover_after?)),
        }
    }

    fn is_over(&self, named: &Inputs) -> bool {
        let has_quorum = self.may_run()
            && named.nodes_of(self.record.cluster_id).next().is_some()
            && named.has_quorum(self.record.cluster_id);
        !has_quorum
            && self
                .claim_after()
                .is_some_and(|after| self.unchanged_for >= after)
    }

    fn as_new_node(&self) -> Decision {
        // A cluster that has no record yet is found through the seeds.
        let named = self.named();
        let joins = match self.record.number {
            0 => joiner::decide(self.inputs),
            _ => joiner::decide(&named),
        };
        let has_members = self.record.number == 0 || named.nodes_of(self.record.cluster_id).next().is_some();
        joins
            .filter(|_| has_members && self.may_run() && !self.is_over(&named))
            .map_or_else(
                || self.contend(&named),
                |joins| self.compare_locations(&named).unwrap_or(joins),
            )
    }

    /// A copy of the location also has the addresses of the members. So a new node joins them only when one of them states a
    /// version that was written after its own start. `None`: it may join.
    fn compare_locations(&self, named: &Inputs) -> Option<Decision> {
        let (record, epoch) = (self.record, self.epoch);
        let mut stated = named
            .nodes_of(record.cluster_id)
            .filter_map(|(address, node)| Some((address, node.record?)));
        let (address, _) = stated.clone().min()?;
        if record.number == 0 || self.has_continued || !named.has_quorum(record.cluster_id) {
            return None;
        }
        if record.number == epoch.first_number {
            return Some(self.step(EpochStep::Touch));
        }
        if stated.any(|(_, write_id)| write_id == record.write_id) {
            return None;
        }
        Some(match self.unchanged_for < epoch.election_max * READ_BACK {
            true => Decision::Listen,
            false => Decision::Wait(format!(
                "{address} is a member in the cluster record, but does not read that record from {}. One of the two archive \
                 locations may be a copy: give this node the location of the members, or run it where it cannot reach them",
                epoch.location
            )),
        })
    }

    fn as_member(&self) -> Decision {
        let (inputs, record) = (self.inputs, self.record);
        // The last voter may have opened the record again, with the same log.
        let is_reopened = record.number > 0 && record.is_open() && is_named(record, &inputs.own);
        let awaits = self
            .epoch
            .awaits
            .filter(|awaits| *awaits != Awaited::Fenced || !is_reopened);
        if record.claim.is_some() && awaits == record.claim.map(Awaited::Claim) {
            return self.step(EpochStep::Open);
        }
        if record.number == 0 && awaits.is_none() {
            // The keeper writes the first record as soon as the cluster has a leader.
            return member::decide(inputs);
        }
        let named = self.named();
        if !is_named(record, &inputs.own) {
            return self.with_other_log(&named);
        }
        let has_closed = record
            .end
            .is_some_and(|end| end.store_id == inputs.seat().peer.store_id);
        // I28: a claim has not served yet, so a newer log also takes the record back from it.
        if record.ends_before(inputs.own.last)
            || (record.claim.is_none() && (has_closed || (record.state == State::Open && awaits.is_some())))
        {
            // This write also keeps a delayed one from closing the record.
            return self.step(EpochStep::Open);
        }
        if self.may_run() && awaits.is_none() && (inputs.frozen_for.is_some() || !self.is_over(&named)) {
            return member::decide(&named);
        }
        self.contend(&named)
    }

    /// I28: returns why this directory, which the record does not name, may have writes that nobody has given up.
    fn unknown_writes(&self, own_id: u128) -> Option<String> {
        let (record, epoch) = (self.record, self.epoch);
        let epochs = self.inputs.own.last.map(log_epoch).zip(record.log_epoch);
        let has_served = !matches!(epoch.awaits, Some(Awaited::Claim(_)));
        let cause = if own_id != record.cluster_id
            && !Lineage::of(own_id).is_related_to(Lineage::of(record.cluster_id))
        {
            "Give each cluster an archive location of its own"
        } else if has_served && epochs.is_some_and(|(own, named)| own > named) {
            "The directory is from a later epoch, so the location may be an older copy"
        } else if !epoch.has_followed_record
            && !cluster_id::replaces(own_id, record.cluster_id)
            && !mutant!("archive-replaces-a-newer-log")
        {
            "The directory has run without cluster.from_archive, and another instance has continued from the archive since"
        } else {
            return None;
        };
        Some(format!(
            "{} has cluster {:032x} (epoch {}, at least revision {}), which may lack writes of this node, in cluster {}. {cause}. This node keeps its \
             files. See \"Two histories\" in docs/operations/without-disks.md",
            epoch.location,
            record.cluster_id,
            record.epoch,
            record.revision,
            reasons::own_cluster(self.inputs),
        ))
    }

    fn with_other_log(&self, named: &Inputs) -> Decision {
        let (inputs, record) = (self.inputs, self.record);
        let (own_id, last) = (
            inputs.own.description.cluster_id.unwrap_or_default(),
            inputs.own.last,
        );
        if let Some(reason) = self.unknown_writes(own_id).filter(|_| inputs.own.has_writes) {
            return wait(inputs, reason, false);
        }
        let members = named.clusters(|_, node| is_named(record, node)).pop();
        let has_quorum = members.is_some() && named.has_quorum(record.cluster_id);
        let is_recovered = cluster_id::replaces(own_id, record.cluster_id)
            && self.epoch.awaits.is_none()
            && last
                .map(log_epoch)
                .zip(record.log_epoch)
                .is_none_or(|(own, named)| own == named);
        if is_recovered && self.may_run() {
            // An operator has recovered the cluster from this log. The former members must have stopped.
            return match !has_quorum
                && record
                    .takeover_after
                    .is_none_or(|after| self.unchanged_for >= after)
            {
                true => self.step(EpochStep::Open),
                false => wait(
                    inputs,
                    "this node waits until the cluster that it replaces has stopped".to_owned(),
                    false,
                ),
            };
        }
        let Some(members) =
            members.filter(|members| self.may_run() && members.profile.has_leader && inputs.may_return)
        else {
            return self.contend(named);
        };
        let kept = record
            .takeover
            .filter(|takeover| takeover.former == own_id)
            .map(|takeover| takeover.index);
        // Only two races in the storage let the log of a lost claim serve.
        let has_served_beside =
            !matches!(self.epoch.awaits, Some(Awaited::Claim(_))) && record.names(Some(own_id), last, None);
        let has_more = inputs.own.has_writes
            && (has_served_beside || (own_id != record.cluster_id && last.map(|last| last.index) > kept));
        Decision::Restart(Restart {
            reason: format!(
                "the directory of this node is from before epoch {}, and joins it",
                record.epoch
            ),
            next: NextStart::Follow {
                place: Place {
                    cluster_id: ANY_CLUSTER,
                    generation: 1,
                    was_voter: false,
                    is_given_up: false,
                    through: members.through,
                },
                has_more,
            },
        })
    }

    /// Decides for a node that has no cluster to serve in, or to join.
    fn contend(&self, named: &Inputs) -> Decision {
        let (inputs, record) = (self.inputs, self.record);
        let is_fenced = !self.may_run() || !is_named(record, &inputs.own);
        if record.claim.is_some() && record.claim == self.epoch.claim && !self.has_continued {
            return self.step(EpochStep::Load);
        }
        if inputs.seat().peer.is_replica() || !self.is_over(named) {
            return wait(inputs, self.blocker(named), is_fenced);
        }
        let newest = survivor::newest(
            named
                .nodes_of(record.cluster_id)
                .filter(|(_, node)| is_named(record, node)),
        );
        // That node may lack the setting, or access to the location.
        let has_precedence = self.unchanged_for
            < self.claim_after().unwrap_or_default() + self.epoch.election_max * UNCHANGED * 2;
        match newest
            .filter(|(_, node)| record.state != State::Closed && has_precedence && !node.is_of(inputs.seat()))
        {
            Some((address, _)) => wait(
                inputs,
                format!("{address} has the newest log, and takes the cluster over"),
                is_fenced,
            ),
            None => self.step(|record| EpochStep::Claim(Some(record))),
        }
    }

    fn blocker(&self, named: &Inputs) -> String {
        let (record, location) = (self.record, &self.epoch.location);
        let epoch = record.epoch;
        if self.has_continued {
            return format!(
                "the cluster in {location} has run since its record was closed. This node waits until a node with those \
                 writes opens the record again"
            );
        }
        if record.claim.is_some() {
            return format!("another instance begins epoch {epoch} of the cluster in {location}");
        }
        if record.state == State::Closed {
            return format!("the cluster in {location} has stopped, and a read replica does not continue it");
        }
        let mut others = named.found().filter(|(_, node)| is_named(record, node));
        if let Some((answer, _)) = others.next() {
            return format!(
                "this directory is from before epoch {epoch}. It joins {} when that has a leader, if \
                 cluster.replace_damaged is on",
                answer.address
            );
        }
        let silence = match (record.number, record.members.as_slice()) {
            (0, _) => format!(
                "{location} has the archive of cluster {:032x}, which may still run",
                record.cluster_id
            ),
            (_, []) => format!("the cluster record in {location} is open, so another instance may still run"),
            (_, members) => format!(
                "the cluster record in {location} is open, but no member answers at {} ({})",
                members.join(", "),
                match reasons::silent_seeds(self.inputs) {
                    causes if causes.is_empty() => "other nodes have these addresses".to_owned(),
                    causes => causes,
                }
            ),
        };
        match self.claim_after() {
            Some(after) => format!(
                "{silence}. An instance takes over when the record has not changed for {} s",
                after.as_secs()
            ),
            None => format!(
                "{silence}. If all of its instances have ended, run `concord backup continue {location} --yes`. That loses \
                 the writes that the archive lacks, and the command shows where it ends"
            ),
        }
    }
}
