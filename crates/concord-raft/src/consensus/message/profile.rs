//! The answer to a survey: what the life cycle of another node must know about this one.
//!
//! The fields of [`Profile`] are ordered by subject. On the wire, each release has added its fields at the end.

#[cfg(test)]
mod tests;

use std::time::Duration;

use concord_core::clusters::Contents;
use concord_core::codec::DecodeError;
use concord_core::ids::NodeId;

use super::Body;
use super::admin::{Description, Seat, read_seat, write_seat};
use super::choice::{ChoiceFacts, FinishedChoice};
use super::inventory::{Beginning, RecordedHold};
use super::wire::{Reader, Writer};
use crate::limits::{
    ADDRESS_BYTES_MAX, CALLERS_MAX, CLUSTER_NAME_BYTES_MAX, SEEDS_MAX, VOTER_SETS_MAX, VOTERS_MAX,
};
use crate::types::LogPosition;

/// The state of a node, and what it knows about the asking node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) description: Description,

    // The asking node.
    /// The member that has the address of the asking node, and another directory.
    pub(crate) at_address: Option<Seat>,
    /// Whether the member with the id of the asking node, or else with its address, is a voter.
    pub(crate) asker_votes: bool,
    /// Whether the settings of this node lead to the asking node.
    pub(crate) seeks_asker: bool,

    // The settings.
    pub(crate) seeds: Vec<String>,
    /// See [`StartRules::cluster_name`](crate::config::StartRules::cluster_name).
    pub(crate) cluster_name: Option<String>,
    /// How many of the nodes that its seeds resolve to form a cluster. 0: it forms none in this way.
    pub(crate) founders: usize,
    /// See [`StartRules::token`](crate::config::StartRules::token).
    pub(crate) token: Option<u64>,

    // The way into a cluster.
    /// The cluster that it has promised to form.
    pub(crate) promised: Option<u128>,
    /// Whether it has no cluster, but has seen one under the name in its seeds.
    pub(crate) has_seen_cluster: bool,
    /// Whether the node has lost its data, and returns to a cluster.
    pub(crate) is_returning: bool,
    /// Whether it has set data aside, in `damaged`.
    pub(crate) has_damaged: bool,
    /// Whether the node has accepted clients since its start.
    pub(crate) has_served: bool,

    // The members and the leader.
    /// The number of members. 0: it has no membership yet.
    pub(crate) members: usize,
    /// The voters of its newest membership: two sets during a change.
    pub(crate) voters: Vec<Vec<Seat>>,
    pub(crate) term: u64,
    pub(crate) has_leader: bool,
    /// The term in which it leads, with or without a quorum.
    pub(crate) leads_in: Option<u64>,
    /// For how long it has found no quorum.
    pub(crate) without_quorum: Duration,

    // The log and the state.
    /// The last entry of its log.
    pub(crate) last: Option<LogPosition>,
    /// The log index of the last entry that it knows to be committed, whether or not it has that entry.
    pub(crate) committed: u64,
    /// The log index of the last applied entry.
    pub(crate) applied: u64,
    pub(crate) revision: u64,
    /// Whether the state may have writes of clients.
    pub(crate) has_writes: bool,
    pub(crate) contents: Contents,
    /// Whether its state lets only clients with a token in.
    pub(crate) requires_tokens: bool,

    // Other clusters.
    /// The other clusters that it has found, each with an address.
    pub(crate) others: Vec<(u128, String)>,
    /// Whether it serves no client because of another cluster, or because of the cluster record.
    pub(crate) is_held: bool,
    /// The cluster for which it has stopped serving, unless it has stopped for good.
    pub(crate) yields_to: Option<u128>,
    pub(crate) hold: Option<RecordedHold>,
    pub(crate) choice: ChoiceFacts,

    // Recovery.
    /// Whether it is turning its directory into that of a recovered cluster.
    pub(crate) is_recovering: bool,
    /// The newest log that has answered it since its cluster has lost the quorum, and the node with that log.
    pub(crate) newest_log: Option<(LogPosition, NodeId)>,
    /// Only the node from whose log its cluster was recovered knows this.
    pub(crate) recovered_from: Option<RecoveredFrom>,
    /// It may be that of another cluster: see [`Profile::beginning`].
    pub(crate) recorded_beginning: Option<Beginning>,

    // The cluster record.
    /// The claim for which its directory was made.
    pub(crate) claim: Option<u128>,
    /// The `write_id` of the newest cluster record that it knows, unless its last request has failed.
    pub(crate) record: Option<u128>,
    /// For how long no other instance can take its cluster over. Zero if it has no lease.
    pub(crate) lease_left: Duration,
}

/// The log with which a recovered cluster began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecoveredFrom {
    pub(crate) cluster_id: u128,
    pub(crate) last: LogPosition,
}

/// What a peer of any release has answered to a survey.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Surveyed {
    Current(Box<Profile>),
    /// A release before 0.8.0 ends its profile early.
    Old(Box<Description>),
}

impl Profile {
    /// Returns whether the node has the id and the directory of a seat.
    pub(crate) fn is_of(&self, seat: &Seat) -> bool {
        let node = &self.description.node;
        (node.node_id, node.peer.store_id) == (seat.node_id, seat.peer.store_id)
    }

    /// Returns how the cluster of the node began, if the node knows that.
    pub(crate) fn beginning(&self) -> Option<&Beginning> {
        let beginning = self.recorded_beginning.as_ref();
        beginning.filter(|beginning| Some(beginning.cluster_id) == self.description.cluster_id)
    }

    /// Returns the attempt that has made the cluster of the node, if the node knows one.
    pub(crate) fn finished_choice(&self) -> Option<&FinishedChoice> {
        let finished = self.choice.finished.as_ref();
        finished.filter(|finished| Some(finished.cluster_id) == self.description.cluster_id)
    }

    /// Returns whether an operator has put the cluster of the node in the place of this one.
    pub(crate) fn is_chosen_over(&self, cluster_id: u128) -> bool {
        let choice = self.beginning().and_then(|beginning| beginning.choice.as_ref());
        choice.is_some_and(|choice| choice.ends(cluster_id))
    }

    /// Returns whether the node is the only member of a cluster without writes of clients.
    pub(crate) const fn is_unused(&self) -> bool {
        self.members == 1 && !self.has_writes
    }

    /// Reads what follows the description. The order of the fields here is their order on the wire.
    fn read_after(description: Description, reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let profile = Self {
            description,
            at_address: reader.option(read_seat)?,
            asker_votes: reader.bool()?,
            seeks_asker: reader.bool()?,
            members: reader.u32()? as usize,
            has_leader: reader.bool()?,
            applied: reader.u64()?,
            has_writes: reader.bool()?,
            has_served: reader.bool()?,
            is_returning: reader.bool()?,
            founders: reader.u32()? as usize,
            promised: reader.option(Reader::u128)?,
            token: reader.option(Reader::u64)?,
            seeds: reader.list(SEEDS_MAX, |reader| reader.text(ADDRESS_BYTES_MAX))?,
            cluster_name: reader.option(|reader| reader.text(CLUSTER_NAME_BYTES_MAX))?,
            has_seen_cluster: reader.bool()?,
            is_held: reader.bool()?,
            is_recovering: reader.bool()?,
            requires_tokens: reader.bool()?,
            leads_in: reader.option(Reader::u64)?,
            term: reader.u64()?,
            last: reader.option(LogPosition::read)?,
            committed: reader.u64()?,
            revision: reader.u64()?,
            voters: reader.list(VOTER_SETS_MAX, |reader| reader.list(VOTERS_MAX, read_seat))?,
            without_quorum: Duration::from_secs(reader.u32()?.into()),
            recovered_from: reader.option(RecoveredFrom::read)?,
            lease_left: Duration::from_millis(reader.u32()?.into()),
            yields_to: reader.option(Reader::u128)?,
            claim: reader.option(Reader::u128)?,
            record: reader.option(Reader::u128)?,
            newest_log: reader
                .option(|reader| Ok((LogPosition::read(reader)?, NodeId::new(reader.u64()?))))?,
            contents: Contents::read(reader)?,
            recorded_beginning: reader.option(Beginning::read)?,
            hold: reader.option(RecordedHold::read)?,
            others: reader.list(CALLERS_MAX, |reader| {
                Ok((reader.u128()?, reader.text(ADDRESS_BYTES_MAX)?))
            })?,
            has_damaged: reader.bool()?,
            choice: ChoiceFacts::read(reader)?,
        };
        // Later releases may add fields at the end.
        reader.skip_rest();
        Ok(profile)
    }
}

impl Body for Profile {
    fn write(&self, out: &mut Writer) {
        self.description.write(out);
        out.option(self.at_address.as_ref(), write_seat);
        out.bool(self.asker_votes);
        out.bool(self.seeks_asker);
        out.count(self.members);
        out.bool(self.has_leader);
        out.u64(self.applied);
        out.bool(self.has_writes);
        out.bool(self.has_served);
        out.bool(self.is_returning);
        out.count(self.founders);
        out.option(self.promised.as_ref(), |out, id| out.u128(*id));
        out.option(self.token.as_ref(), |out, token| out.u64(*token));
        out.list(&self.seeds, SEEDS_MAX, |out, seed| out.text(seed));
        out.option(self.cluster_name.as_ref(), |out, name| out.text(name));
        out.bool(self.has_seen_cluster);
        out.bool(self.is_held);
        out.bool(self.is_recovering);
        out.bool(self.requires_tokens);
        out.option(self.leads_in.as_ref(), |out, term| out.u64(*term));
        out.u64(self.term);
        out.option(self.last.as_ref(), |out, last| last.write(out));
        out.u64(self.committed);
        out.u64(self.revision);
        out.list(&self.voters, VOTER_SETS_MAX, |out, voters| {
            out.list(voters, VOTERS_MAX, write_seat);
        });
        out.u32(u32::try_from(self.without_quorum.as_secs()).unwrap_or(u32::MAX));
        out.option(self.recovered_from.as_ref(), |out, from| from.write(out));
        out.u32(u32::try_from(self.lease_left.as_millis()).unwrap_or(u32::MAX));
        out.option(self.yields_to.as_ref(), |out, id| out.u128(*id));
        out.option(self.claim.as_ref(), |out, id| out.u128(*id));
        out.option(self.record.as_ref(), |out, id| out.u128(*id));
        out.option(self.newest_log.as_ref(), |out, (last, node)| {
            last.write(out);
            out.u64(node.get());
        });
        self.contents.write(out);
        out.option(self.recorded_beginning.as_ref(), |out, beginning| {
            beginning.write(out)
        });
        out.option(self.hold.as_ref(), |out, hold| hold.write(out));
        out.list(&self.others, CALLERS_MAX, |out, (id, address)| {
            out.u128(*id);
            out.text(address);
        });
        out.bool(self.has_damaged);
        self.choice.write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let description = Description::read(reader)?;
        Self::read_after(description, reader)
    }
}

impl Body for Surveyed {
    fn write(&self, out: &mut Writer) {
        match self {
            Self::Current(profile) => profile.write(out),
            Self::Old(description) => description.write(out),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let description = Description::read(reader)?;
        match Profile::read_after(description.clone(), reader) {
            Ok(profile) => Ok(Self::Current(Box::new(profile))),
            // The answer ends where a field should begin.
            Err(_) if reader.end().is_ok() => Ok(Self::Old(Box::new(description))),
            Err(error) => Err(error),
        }
    }
}

impl Body for LogPosition {
    fn write(&self, out: &mut Writer) {
        out.u64(self.term);
        out.u64(self.index);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            term: reader.u64()?,
            index: reader.u64()?,
        })
    }
}

impl Body for RecoveredFrom {
    fn write(&self, out: &mut Writer) {
        out.u128(self.cluster_id);
        self.last.write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster_id: reader.u128()?,
            last: LogPosition::read(reader)?,
        })
    }
}
