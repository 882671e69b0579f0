//! Messages for forming, joining and changing a cluster: describe, promise, join, and membership changes forwarded to
//! the leader.

use concord_core::codec::DecodeError;
use concord_core::ids::NodeId;
use concord_core::version::MachineVersion;

use super::Body;
use super::raft::{read_peer, write_peer};
use super::wire::{Reader, Writer};
use crate::error::MembershipError;
use crate::limits;
use crate::types::Peer;

/// The identity of a node: its id, address and data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seat {
    /// The node id; never 0.
    pub(crate) node_id: NodeId,
    /// Its address and store id.
    pub(crate) peer: Peer,
}

/// Asks a node for its identity, and for what it knows about the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Describe {
    /// The sender.
    pub(crate) asker: Seat,
}

/// The answer to [`Describe`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Description {
    /// The answering node.
    pub(crate) node: Seat,
    /// Its cluster, if it belongs to one.
    pub(crate) cluster_id: Option<u128>,
    /// What the cluster knows about the sender of the question.
    pub(crate) acquaintance: Acquaintance,
}

/// What a cluster knows about a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Acquaintance {
    /// The cluster knows neither its id nor its address.
    Unknown,
    /// The node is a member, with the same data directory.
    Member,
    /// A member with this id or address has another data directory. Either the disk of the asking node was wiped, or
    /// another node used the address before.
    Replaced(Seat),
    /// The node id was removed from the cluster. Ids are never used again.
    Removed,
}

/// Asks a node to promise that only the sender will initialise it, with these members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PromiseRequest {
    /// The node that will initialise the cluster. It is one of the members.
    pub(crate) initiator: NodeId,
    /// A later round of the same initiator replaces an earlier one.
    pub(crate) round: u64,
    /// The id of the future cluster.
    pub(crate) cluster_id: u128,
    /// All initial members of the cluster.
    pub(crate) members: Vec<Seat>,
}

/// Asks to be added as a learner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Join {
    /// The joining node.
    pub(crate) joiner: Seat,
}

/// Asks to take the place of the member that has the same node id and has lost its data. The answer is [`Joined`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Return {
    /// The node, with a store id of a later generation.
    pub(crate) seat: Seat,
    /// Whether the node has itself set the directory of that member aside.
    pub(crate) has_predecessor: bool,
    /// Whether the node knows that the member was removed, and asks to be added again. It then displaces no directory.
    pub(crate) was_removed: bool,
}

/// The answer to [`Join`]: the node is now a member. Also sent as an invitation by a leader that was asked to add the
/// node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Joined {
    /// The id of the cluster.
    pub(crate) cluster_id: u128,
    /// The node ids that were removed from the cluster.
    pub(crate) removed: Vec<u64>,
}

/// The versions that a node's binary supports. The question contains the sender's versions, the answer those of the
/// answering node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VersionsKnown {
    /// The newest supported machine version.
    pub(crate) machine: MachineVersion,
    /// The release, such as `0.10.0`.
    pub(crate) product: String,
    /// Where clients reach the node: see [`crate::Node::announce`]. Empty if the node has not announced it.
    pub(crate) client_url: String,
    /// `None` in a question.
    pub(crate) candidacy: Option<Candidacy>,
}

/// What a member states so that the leader can decide about its vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidacy {
    /// The directory that answers.
    pub(crate) store_id: u128,
    /// Whether it was started in order to vote.
    pub(crate) wants_vote: bool,
    /// Whether its settings leave its vote to an operator.
    pub(crate) stays_learner: bool,
    pub(crate) is_stopping: bool,
    /// Whether it has caught up, has space on its disk, and lacks no key of the archive.
    pub(crate) is_ready: bool,
    /// The size of a state that fits into its memory, if it knows that.
    pub(crate) capacity_bytes: Option<u64>,
    /// The number of voters in its settings.
    pub(crate) voters: Option<u8>,
    /// Empty if it names none.
    pub(crate) zone: String,
    /// The leader that it hears, but cannot connect to.
    pub(crate) unreachable_leader: Option<NodeId>,
    /// See [`StartRules::takeover_after`](crate::config::StartRules::takeover_after).
    pub(crate) takeover_after: Option<std::time::Duration>,
}

/// A change of the membership or of the leader, forwarded to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipChange {
    /// Add the node at this address as a learner.
    AddLearner(String),
    /// Make a learner a voter once it has caught up.
    Promote(NodeId),
    /// Remove a member.
    Remove(NodeId),
    /// Remove `old` and make the learner `new` a voter, in one step.
    Replace {
        /// The member to remove.
        old: NodeId,
        /// The learner that replaces it.
        new: NodeId,
    },
    /// Transfer leadership to this voter or, with `None`, to any other voter.
    Transfer(Option<NodeId>),
    /// Change the address of a member whose data directory is now at another address.
    Move(Seat),
    /// Add a joining node as a learner.
    Admit(Seat),
    /// Make a member a learner with another data directory.
    TakeBack(Return),
    /// Take all steps that are due before this member stops. Needs machine version 5.
    HandOver(NodeId),
    /// Set the number of voters. Needs machine version 5.
    SetVoters(Option<u8>),
}

/// The leader's answer to a [`MembershipChange`].
pub(crate) type MembershipAnswer = Result<(), MembershipError>;

impl VersionsKnown {
    /// Returns whether the node runs a release before 0.8.0.
    pub(crate) fn is_old_peer(&self) -> bool {
        let mut numbers = self.product.split('.').map(str::parse::<u16>);
        matches!((numbers.next(), numbers.next()), (Some(Ok(0)), Some(Ok(0..8))))
    }
}

impl Body for VersionsKnown {
    fn write(&self, out: &mut Writer) {
        out.u8(self.machine.get());
        out.text(super::wire::cut(&self.product, limits::PRODUCT_BYTES_MAX));
        out.text(&self.client_url);
        if let Some(candidacy) = &self.candidacy {
            candidacy.write(out);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let machine = MachineVersion::new(reader.u8()?);
        let product = reader.text(limits::PRODUCT_BYTES_MAX)?;
        let client_url = if reader.end().is_ok() {
            // The first two fields suffice, so that every release can be recognized.
            String::new()
        } else {
            reader.text(limits::CLIENT_URL_BYTES_MAX)?
        };
        let candidacy = reader
            .end()
            .is_err()
            .then(|| Candidacy::read(reader).ok())
            .flatten();
        // Later releases may add fields at the end: the two nodes can have different releases.
        reader.skip_rest();
        Ok(Self {
            machine,
            product,
            client_url,
            candidacy,
        })
    }
}

impl Body for Candidacy {
    fn write(&self, out: &mut Writer) {
        out.u128(self.store_id);
        for flag in [
            self.wants_vote,
            self.stays_learner,
            self.is_stopping,
            self.is_ready,
        ] {
            out.bool(flag);
        }
        out.option(self.capacity_bytes.as_ref(), |out, bytes| out.u64(*bytes));
        out.option(self.voters.as_ref(), |out, count| out.u8(*count));
        out.text(&self.zone);
        out.option(self.unreachable_leader.as_ref(), |out, id| out.u64(id.get()));
        out.option(self.takeover_after.as_ref(), |out, after| {
            out.u32(u32::try_from(after.as_millis()).unwrap_or(u32::MAX));
        });
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            store_id: reader.u128()?,
            wants_vote: reader.bool()?,
            stays_learner: reader.bool()?,
            is_stopping: reader.bool()?,
            is_ready: reader.bool()?,
            capacity_bytes: reader.option(Reader::u64)?,
            voters: reader.option(Reader::u8)?,
            zone: reader.text(limits::ZONE_BYTES_MAX)?,
            unreachable_leader: reader.option(read_node)?,
            takeover_after: reader
                .option(Reader::u32)?
                .map(|ms| std::time::Duration::from_millis(ms.into())),
        })
    }
}

pub(super) fn write_seat(out: &mut Writer, seat: &Seat) {
    out.u64(seat.node_id.get());
    write_peer(out, &seat.peer);
}

pub(super) fn read_seat(reader: &mut Reader<'_>) -> Result<Seat, DecodeError> {
    Ok(Seat {
        node_id: read_node(reader)?,
        peer: read_peer(reader)?,
    })
}

fn read_node(reader: &mut Reader<'_>) -> Result<NodeId, DecodeError> {
    match reader.u64()? {
        0 => Err(reader.error("node id is 0")),
        id => Ok(NodeId::new(id)),
    }
}

impl Body for Describe {
    fn write(&self, out: &mut Writer) {
        write_seat(out, &self.asker);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            asker: read_seat(reader)?,
        })
    }
}

impl Body for Description {
    fn write(&self, out: &mut Writer) {
        write_seat(out, &self.node);
        out.option(self.cluster_id.as_ref(), |out, id| out.u128(*id));
        match &self.acquaintance {
            Acquaintance::Unknown => out.u8(0),
            Acquaintance::Member => out.u8(1),
            Acquaintance::Replaced(seat) => {
                out.u8(2);
                write_seat(out, seat);
            }
            Acquaintance::Removed => out.u8(3),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            node: read_seat(reader)?,
            cluster_id: reader.option(Reader::u128)?,
            acquaintance: match reader.u8()? {
                0 => Acquaintance::Unknown,
                1 => Acquaintance::Member,
                2 => Acquaintance::Replaced(read_seat(reader)?),
                3 => Acquaintance::Removed,
                _ => return Err(reader.error("unknown acquaintance")),
            },
        })
    }
}

impl Body for PromiseRequest {
    fn write(&self, out: &mut Writer) {
        out.u64(self.initiator.get());
        out.u64(self.round);
        out.u128(self.cluster_id);
        out.count(self.members.len());
        for member in &self.members {
            write_seat(out, member);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let initiator = read_node(reader)?;
        let (round, cluster_id) = (reader.u64()?, reader.u128()?);
        let count = reader.count(limits::MEMBERS_MAX, 28)?;
        let mut members = Vec::with_capacity(count);
        for _ in 0..count {
            members.push(read_seat(reader)?);
        }
        Ok(Self {
            initiator,
            round,
            cluster_id,
            members,
        })
    }
}

impl Body for Join {
    fn write(&self, out: &mut Writer) {
        write_seat(out, &self.joiner);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            joiner: read_seat(reader)?,
        })
    }
}

impl Body for Return {
    fn write(&self, out: &mut Writer) {
        write_seat(out, &self.seat);
        out.u8(if self.was_removed {
            2
        } else {
            u8::from(self.has_predecessor)
        });
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (seat, cause) = (read_seat(reader)?, reader.u8()?);
        if cause > 2 {
            return Err(reader.error("unknown cause of a return"));
        }
        Ok(Self {
            seat,
            has_predecessor: cause == 1,
            was_removed: cause == 2,
        })
    }
}

impl Body for Joined {
    fn write(&self, out: &mut Writer) {
        out.u128(self.cluster_id);
        let removed = self.removed.get(..limits::REMOVED_MAX).unwrap_or(&self.removed);
        out.count(removed.len());
        for id in removed {
            out.u64(*id);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let cluster_id = reader.u128()?;
        let count = reader.count(limits::REMOVED_MAX, 8)?;
        let removed = (0..count).map(|_| reader.u64()).collect::<Result<_, _>>()?;
        Ok(Self { cluster_id, removed })
    }
}

impl Body for MembershipChange {
    fn write(&self, out: &mut Writer) {
        match self {
            Self::AddLearner(address) => {
                out.u8(0);
                out.text(address);
            }
            Self::Promote(node) => {
                out.u8(1);
                out.u64(node.get());
            }
            Self::Remove(node) => {
                out.u8(2);
                out.u64(node.get());
            }
            Self::Replace { old, new } => {
                out.u8(3);
                out.u64(old.get());
                out.u64(new.get());
            }
            Self::Transfer(to) => {
                out.u8(4);
                out.option(to.as_ref(), |out, node| out.u64(node.get()));
            }
            Self::Move(seat) => {
                out.u8(5);
                write_seat(out, seat);
            }
            Self::Admit(seat) => {
                out.u8(6);
                write_seat(out, seat);
            }
            Self::TakeBack(request) => {
                out.u8(7);
                request.write(out);
            }
            Self::HandOver(node) => {
                out.u8(8);
                out.u64(node.get());
            }
            Self::SetVoters(count) => {
                out.u8(9);
                out.option(count.as_ref(), |out, count| out.u8(*count));
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            0 => Self::AddLearner(reader.text(limits::ADDRESS_BYTES_MAX)?),
            1 => Self::Promote(read_node(reader)?),
            2 => Self::Remove(read_node(reader)?),
            3 => Self::Replace {
                old: read_node(reader)?,
                new: read_node(reader)?,
            },
            4 => Self::Transfer(reader.option(read_node)?),
            5 => Self::Move(read_seat(reader)?),
            6 => Self::Admit(read_seat(reader)?),
            7 => Self::TakeBack(Return::read(reader)?),
            8 => Self::HandOver(read_node(reader)?),
            9 => Self::SetVoters(reader.option(Reader::u8)?),
            _ => return Err(reader.error("unknown membership change")),
        })
    }
}

fn write_reason(out: &mut Writer, reason: &str) {
    out.text(super::wire::cut(reason, limits::REASON_BYTES_MAX));
}

impl Body for MembershipAnswer {
    fn write(&self, out: &mut Writer) {
        let error = match self {
            Ok(()) => return out.u8(0),
            Err(error) => error,
        };
        match error {
            MembershipError::NoCluster => out.u8(1),
            MembershipError::NoLeader => out.u8(2),
            MembershipError::Invalid { reason } => {
                out.u8(3);
                write_reason(out, reason);
            }
            MembershipError::UnknownNode { node } => {
                out.u8(4);
                out.u64(node.get());
            }
            MembershipError::Conflict { reason } => {
                out.u8(5);
                write_reason(out, reason);
            }
            MembershipError::NotCaughtUp {
                node,
                lag_entries,
                limit_entries,
            } => {
                out.u8(6);
                out.u64(node.get());
                out.u64(*lag_entries);
                out.u64(*limit_entries);
            }
            MembershipError::InProgress => out.u8(7),
            MembershipError::OutcomeUnknown { waited_ms } => {
                out.u8(8);
                out.u64(*waited_ms);
            }
            MembershipError::Silent { node } => {
                out.u8(9);
                out.u64(node.get());
            }
            // The other node has stopped, not the one that asked. That one may look for a new leader.
            MembershipError::Stopped(_) => out.u8(2),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let error = match reader.u8()? {
            0 => return Ok(Ok(())),
            1 => MembershipError::NoCluster,
            2 => MembershipError::NoLeader,
            3 => MembershipError::Invalid {
                reason: reader.text(limits::REASON_BYTES_MAX)?,
            },
            4 => MembershipError::UnknownNode {
                node: read_node(reader)?,
            },
            5 => MembershipError::Conflict {
                reason: reader.text(limits::REASON_BYTES_MAX)?,
            },
            6 => MembershipError::NotCaughtUp {
                node: read_node(reader)?,
                lag_entries: reader.u64()?,
                limit_entries: reader.u64()?,
            },
            7 => MembershipError::InProgress,
            8 => MembershipError::OutcomeUnknown {
                waited_ms: reader.u64()?,
            },
            9 => MembershipError::Silent {
                node: read_node(reader)?,
            },
            _ => return Err(reader.error("unknown membership error")),
        };
        Ok(Err(error))
    }
}
