//! The messages between nodes and their encoding.
//!
//! Every message is `[version][kind][body]` with little-endian integers. The layout is in `docs/internals/log-format.md`,
//! section "Peer messages". Any input decodes to a message within its limits or to a [`DecodeError`]. Decoding never
//! panics, and never allocates more than the size of the message. openraft's serde formats are not used, because they
//! change between its releases.
//!
//! ```text
//!   lane      calls (request → answer)                     streams
//!   Control   append (heartbeat), vote, pre-vote, transfer
//!   Append                                                 append requests ⇄ append answers
//!   Snapshot                                               begin, chunks, end ⇄ answer
//!   Forward   describe, promise, join, invite, membership,         proposals (`proposer`)
//!             versions, term of an entry, return, survey, inquiry,
//!             notice, recovery, newer writes, and those of `proposer` and `read`
//! ```

pub(crate) mod admin;
pub(crate) mod choice;
pub(crate) mod inventory;
pub(crate) mod newer_writes;
pub(crate) mod profile;
pub(crate) mod raft;
pub(crate) mod recovery;
mod refusal;
pub(crate) mod wire;

use bytes::Bytes;
use concord_core::codec::DecodeError;

pub(crate) use refusal::{Cause, Refusal};
use wire::{Reader, Writer};

/// The version that this code writes. A reader rejects versions that it does not know.
pub(crate) const VERSION: u8 = 1;

/// The kind of a message, stored in its second byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// [`raft::AppendRequest`].
    Append,
    /// [`raft::VoteRequest`].
    Vote,
    /// A [`raft::VoteRequest`] that does not change the state of the receiver.
    PreVote,
    /// [`raft::TransferRequest`].
    Transfer,
    /// [`raft::SnapshotBegin`].
    SnapshotBegin,
    /// Bytes of a snapshot file.
    SnapshotChunk,
    /// The end of a snapshot file.
    SnapshotEnd,
    /// [`admin::Describe`].
    Describe,
    /// [`admin::PromiseRequest`].
    Promise,
    /// [`admin::Join`].
    Join,
    /// [`admin::MembershipChange`].
    Membership,
    /// [`admin::Joined`], sent to a node that did not ask to join.
    Invite,
    /// [`admin::VersionsKnown`] of the sender.
    Versions,
    /// [`TermOf`](crate::consensus::adapter::copy_detector::origin::TermOf).
    TermOf,
    /// [`Addressed`](crate::consensus::addressed::Addressed).
    Addressed,
    /// [`admin::Return`].
    Return,
    /// [`admin::Describe`], to be answered with a [`profile::Profile`].
    Survey,
    /// [`recovery::Notice`].
    Notice,
    /// [`recovery::RecoveryRequest`].
    Recovery,
    /// [`newer_writes::SurvivorLog`].
    NewerWrites,
    /// [`Inquiry`](crate::consensus::inquiry::Inquiry).
    Inquiry,
    /// A message of `proposer` or `read`, which define their own encoding.
    Client(u8),
}

impl Kind {
    /// The first kind reserved for `proposer` and `read`.
    pub(crate) const CLIENT_FIRST: u8 = 0x40;
    /// The last kind reserved for `proposer` and `read`.
    pub(crate) const CLIENT_LAST: u8 = 0x5f;

    const fn byte(self) -> u8 {
        match self {
            Self::Append => 1,
            Self::Vote => 2,
            Self::PreVote => 3,
            Self::Transfer => 4,
            Self::SnapshotBegin => 8,
            Self::SnapshotChunk => 9,
            Self::SnapshotEnd => 10,
            Self::Describe => 16,
            Self::Promise => 17,
            Self::Join => 18,
            Self::Membership => 19,
            Self::Invite => 20,
            Self::Versions => 21,
            Self::TermOf => 22,
            Self::Addressed => 24,
            Self::Return => 25,
            Self::Survey => 26,
            Self::Notice => 27,
            Self::Recovery => 28,
            Self::Inquiry => 30,
            Self::NewerWrites => 31,
            Self::Client(byte) => byte,
        }
    }

    const fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Append,
            2 => Self::Vote,
            3 => Self::PreVote,
            4 => Self::Transfer,
            8 => Self::SnapshotBegin,
            9 => Self::SnapshotChunk,
            10 => Self::SnapshotEnd,
            16 => Self::Describe,
            17 => Self::Promise,
            18 => Self::Join,
            19 => Self::Membership,
            20 => Self::Invite,
            21 => Self::Versions,
            22 => Self::TermOf,
            24 => Self::Addressed,
            25 => Self::Return,
            26 => Self::Survey,
            27 => Self::Notice,
            28 => Self::Recovery,
            30 => Self::Inquiry,
            31 => Self::NewerWrites,
            Self::CLIENT_FIRST..=Self::CLIENT_LAST => Self::Client(byte),
            _ => return None,
        })
    }
}

/// A message body with exactly one encoding in [`VERSION`].
pub(crate) trait Body: Sized {
    /// Appends the encoded body.
    fn write(&self, out: &mut Writer);
    /// Decodes the body.
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

/// Encodes a request.
pub(crate) fn encode(kind: Kind, body: &impl Body) -> Bytes {
    let mut out = Writer::default();
    out.u8(VERSION);
    out.u8(kind.byte());
    body.write(&mut out);
    out.finish()
}

/// Returns the kind of a message.
pub(crate) fn kind_of(message: &Bytes) -> Result<Kind, DecodeError> {
    let mut reader = Reader::new(message);
    version(&mut reader)?;
    kind(&mut reader)
}

/// Decodes a request whose kind is known.
pub(crate) fn decode<T: Body>(message: &Bytes) -> Result<T, DecodeError> {
    let mut reader = Reader::new(message);
    version(&mut reader)?;
    kind(&mut reader)?;
    let body = T::read(&mut reader)?;
    reader.end()?;
    Ok(body)
}

fn version(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    match reader.u8()? {
        VERSION => Ok(()),
        _ => Err(reader.error("unknown message version")),
    }
}

fn kind(reader: &mut Reader<'_>) -> Result<Kind, DecodeError> {
    let byte = reader.u8()?;
    Kind::from_byte(byte).ok_or_else(|| reader.error(Cause::UnknownKind.phrase()))
}

/// Encodes the answer to a call: a body, or the refusal.
pub(crate) fn encode_answer<T: Body>(answer: &Result<T, Refusal>) -> Bytes {
    let mut out = Writer::default();
    out.u8(VERSION);
    match answer {
        Ok(body) => {
            out.u8(0);
            body.write(&mut out);
        }
        Err(refusal) => {
            out.u8(1);
            refusal.write(&mut out);
        }
    }
    out.finish()
}

/// Decodes the answer to a call.
pub(crate) fn decode_answer<T: Body>(message: &Bytes) -> Result<Result<T, Refusal>, DecodeError> {
    let mut reader = Reader::new(message);
    version(&mut reader)?;
    let answer = match reader.u8()? {
        0 => Ok(T::read(&mut reader)?),
        1 => Err(Refusal::read(&mut reader)?),
        _ => return Err(reader.error("unknown answer tag")),
    };
    reader.end()?;
    Ok(answer)
}

/// A body without content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Empty;

impl Body for Empty {
    fn write(&self, _out: &mut Writer) {}

    fn read(_reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

#[cfg(test)]
mod tests;
