//! The answer to a survey: what the life cycle of another node must know about this one.

use std::time::Duration;

use concord_core::codec::DecodeError;
use concord_core::ids::NodeId;

use super::Body;
use super::admin::{Acquaintance, Description, Seat, read_seat, write_seat};
use super::choice::{ChoiceFacts, FinishedChoice};
use super::inventory::{Beginning, Inventory};
use super::wire::{Reader, Writer};
use crate::limits::{ADDRESS_BYTES_MAX, CLUSTER_NAME_BYTES_MAX, SEEDS_MAX, VOTER_SETS_MAX, VOTERS_MAX};
use crate::types::LogPosition;

/// The state of a node, and what it knows about the asking node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) description: Description,
    /// The member that has the address of the asking node, and another directory.
    pub(crate) at_address: Option<Seat>,
    /// Whether the member with the id of the asking node, or else with its address, is a voter.
    pub(crate) asker_votes: bool,
    /// Whether the settings of this node lead to the asking node.
    pub(crate) seeks_asker: bool,
    /// The number of members. 0: unknown.
    pub(crate) members: usize,
    pub(crate) has_leader: bool,
    /// The log index of the last applied entry.
    pub(crate) applied: u64,
    /// Whether the state may have writes of clients.
    pub(crate) has_writes: bool,
    /// Whether the node has accepted clients since its start.
    pub(crate) has_served: bool,
    /// Whether the node has lost its data, and returns to a cluster.
    pub(crate) is_returning: bool,
    /// How many of the nodes that its seeds resolve to form a cluster. 0: it forms none in this way.
    pub(crate) founders: usize,
    /// The cluster that it has promised to form.
    pub(crate) promised: Option<u128>,
    /// See [`StartRules::token`](crate::config::StartRules::token).
    pub(crate) token: Option<u64>,
    /// `None` from a release before 0.5.0.
    pub(crate) details: Option<Details>,
}

/// What a node needs in order to tell two clusters apart, and to recover one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details {
    /// The seeds in its settings.
    pub(crate) seeds: Vec<String>,
    /// See [`StartRules::cluster_name`](crate::config::StartRules::cluster_name).
    pub(crate) cluster_name: Option<String>,
    /// Whether it has no cluster, but has seen one under the name in its seeds.
    pub(crate) has_seen_cluster: bool,
    /// Whether it serves no client because of another cluster.
    pub(crate) is_held: bool,
    /// Whether it is turning its directory into that of a recovered cluster.
    pub(crate) is_recovering: bool,
    /// Whether its state lets only clients with a token in.
    pub(crate) requires_tokens: bool,
    /// The term in which it leads, with or without a quorum.
    pub(crate) leads_in: Option<u64>,
    pub(crate) term: u64,
    /// The last entry of its log.
    pub(crate) last: Option<LogPosition>,
    /// The log index of the last entry that it knows to be committed, whether or not it has that entry.
    pub(crate) committed: u64,
    pub(crate) revision: u64,
    /// The voters of its newest membership: two sets during a change.
    pub(crate) voters: Vec<Vec<Seat>>,
    /// For how long it has found no quorum.
    pub(crate) without_quorum: Duration,
    /// Only the node from whose log its cluster was recovered knows this.
    pub(crate) recovered_from: Option<RecoveredFrom>,
    /// For how long no other instance can take its cluster over. Zero if it has no lease.
    pub(crate) lease_left: Duration,
    /// `None` from release 0.5.0.
    pub(crate) findings: Option<Findings>,
    /// `None` from a release before 0.7.0.
    pub(crate) inventory: Option<Inventory>,
    /// `None` from a release before 0.8.0.
    pub(crate) choice: Option<ChoiceFacts>,
}

/// What a node has found out about other histories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// The cluster for which it has stopped serving, unless it has stopped for good.
    pub(crate) yields_to: Option<u128>,
    /// The newest log that has answered it since its cluster has lost the quorum, and the node with that log.
    pub(crate) newest_log: Option<(LogPosition, NodeId)>,
    /// The claim for which its directory was made.
    pub(crate) claim: Option<u128>,
    /// The `write_id` of the newest cluster record that it knows, unless its last request has failed.
    pub(crate) record: Option<u128>,
}

/// The log with which a recovered cluster began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecoveredFrom {
    pub(crate) cluster_id: u128,
    pub(crate) last: LogPosition,
}

impl Profile {
    /// Returns the profile of a node before release 0.4.0, which only describes itself. Its cluster counts as one that
    /// works and has data.
    pub(crate) fn assumed(description: Description, asker: &Seat) -> Self {
        let at_address = match &description.acquaintance {
            Acquaintance::Replaced(member) => Some(member.clone()),
            Acquaintance::Unknown | Acquaintance::Member | Acquaintance::Removed => None,
        };
        let is_member = description.cluster_id.is_some();
        Self {
            description,
            at_address: at_address.filter(|member| member.peer.address == asker.peer.address),
            asker_votes: false,
            seeks_asker: false,
            members: 0,
            has_leader: is_member,
            applied: u64::MAX,
            has_writes: is_member,
            has_served: is_member,
            is_returning: false,
            founders: 0,
            promised: None,
            token: None,
            details: None,
        }
    }

    /// Returns whether the node has the id and the directory of a seat.
    pub(crate) fn is_of(&self, seat: &Seat) -> bool {
        let node = &self.description.node;
        (node.node_id, node.peer.store_id) == (seat.node_id, seat.peer.store_id)
    }

    /// Returns whether the node has a release with [`Details`], and they meet a condition.
    pub(crate) fn states(&self, condition: impl FnOnce(&Details) -> bool) -> bool {
        self.details.as_ref().is_some_and(condition)
    }

    /// Returns the findings of the node, if its release states them.
    pub(crate) fn findings(&self) -> Option<Findings> {
        self.details.as_ref()?.findings
    }

    /// Returns the inventory of the node, if its release states one.
    pub(crate) fn inventory(&self) -> Option<&Inventory> {
        self.details.as_ref()?.inventory.as_ref()
    }

    /// Returns how the cluster of the node began, if the node knows that.
    pub(crate) fn beginning(&self) -> Option<&Beginning> {
        let beginning = self.inventory()?.beginning.as_ref();
        beginning.filter(|beginning| Some(beginning.cluster_id) == self.description.cluster_id)
    }

    /// Returns the part of the node in choices, if its release records them.
    pub(crate) fn choice_facts(&self) -> Option<&ChoiceFacts> {
        self.details.as_ref()?.choice.as_ref()
    }

    /// Returns the attempt that has made the cluster of the node, if the node knows one.
    pub(crate) fn finished_choice(&self) -> Option<&FinishedChoice> {
        let finished = self.choice_facts()?.finished.as_ref();
        finished.filter(|finished| Some(finished.cluster_id) == self.description.cluster_id)
    }

    /// Returns whether an operator has put the cluster of the node in the place of this one.
    pub(crate) fn is_chosen_over(&self, cluster_id: u128) -> bool {
        let choice = self.beginning().and_then(|beginning| beginning.choice.as_ref());
        choice.is_some_and(|choice| choice.ends(cluster_id))
    }

    /// Returns whether the node serves no client because of another cluster, or because of the cluster record.
    pub(crate) fn is_held(&self) -> bool {
        self.states(|details| details.is_held)
    }

    /// Returns the last entry of its log.
    pub(crate) fn last(&self) -> Option<LogPosition> {
        self.details.as_ref()?.last
    }

    /// Returns whether the node is the only member of a cluster without writes of clients.
    pub(crate) const fn is_unused(&self) -> bool {
        self.members == 1 && !self.has_writes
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
        if let Some(details) = &self.details {
            details.write(out);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let profile = Self {
            description: Description::read(reader)?,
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
            details: reader.end().is_err().then(|| Details::read(reader)).transpose()?,
        };
        // Later releases may add fields at the end.
        reader.skip_rest();
        Ok(profile)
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

impl Body for Details {
    fn write(&self, out: &mut Writer) {
        out.list(&self.seeds, SEEDS_MAX, |out, seed| out.text(seed));
        out.option(self.cluster_name.as_ref(), |out, name| out.text(name));
        for flag in [
            self.has_seen_cluster,
            self.is_held,
            self.is_recovering,
            self.requires_tokens,
        ] {
            out.bool(flag);
        }
        out.option(self.leads_in.as_ref(), |out, term| out.u64(*term));
        out.u64(self.term);
        out.option(self.last.as_ref(), |out, last| last.write(out));
        out.u64(self.committed);
        out.u64(self.revision);
        out.list(&self.voters, VOTER_SETS_MAX, |out, voters| {
            out.list(voters, VOTERS_MAX, write_seat);
        });
        out.u32(u32::try_from(self.without_quorum.as_secs()).unwrap_or(u32::MAX));
        out.option(self.recovered_from.as_ref(), |out, from| {
            out.u128(from.cluster_id);
            from.last.write(out);
        });
        out.u32(u32::try_from(self.lease_left.as_millis()).unwrap_or(u32::MAX));
        if let Some(findings) = &self.findings {
            findings.write(out);
            if let Some(inventory) = &self.inventory {
                inventory.write(out);
                if let Some(choice) = &self.choice {
                    choice.write(out);
                }
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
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
            recovered_from: reader.option(|reader| {
                Ok(RecoveredFrom {
                    cluster_id: reader.u128()?,
                    last: LogPosition::read(reader)?,
                })
            })?,
            lease_left: Duration::from_millis(reader.u32()?.into()),
            findings: reader
                .end()
                .is_err()
                .then(|| Findings::read(reader))
                .transpose()?,
            inventory: reader
                .end()
                .is_err()
                .then(|| Inventory::read(reader))
                .transpose()?,
            choice: reader
                .end()
                .is_err()
                .then(|| ChoiceFacts::read(reader))
                .transpose()?,
        })
    }
}

impl Body for Findings {
    fn write(&self, out: &mut Writer) {
        for id in [self.yields_to, self.claim, self.record] {
            out.option(id.as_ref(), |out, id| out.u128(*id));
        }
        out.option(self.newest_log.as_ref(), |out, (last, node)| {
            last.write(out);
            out.u64(node.get());
        });
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            yields_to: reader.option(Reader::u128)?,
            claim: reader.option(Reader::u128)?,
            record: reader.option(Reader::u128)?,
            newest_log: reader
                .option(|reader| Ok((LogPosition::read(reader)?, NodeId::new(reader.u64()?))))?,
        })
    }
}
