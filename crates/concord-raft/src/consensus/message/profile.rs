//! The answer to a survey: what the life cycle of another node must know about this one.

use concord_core::codec::DecodeError;

use super::Body;
use super::admin::{Acquaintance, Description, Seat, read_seat, write_seat};
use super::wire::{Reader, Writer};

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
        }
    }

    /// Returns whether the node has the id and the directory of a seat.
    pub(crate) fn is_of(&self, seat: &Seat) -> bool {
        let node = &self.description.node;
        (node.node_id, node.peer.store_id) == (seat.node_id, seat.peer.store_id)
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
        };
        // Later releases may add fields at the end.
        reader.skip_rest();
        Ok(profile)
    }
}
