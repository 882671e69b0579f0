//! The read-index request between nodes. Little-endian, with the common header of `message`.
//!
//! ```text
//!  request:  version, 0x42, wait_ms 4
//!  answer:   version, 0x43, outcome, index 8       outcome: 0 index, 1 not leader, 2 no quorum, 3 stopped
//!
//!  with the follower's state:
//!  request:  version, 0x44, wait_ms 4, term 8, store id 16, last entry: term 8, index 8
//!  answer:   version, 0x45, outcome, index 8
//! ```
//!
//! Every release answers a request that it does not know with 0x43 and "not leader". Up to 0.8.0, that includes 0x44.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use concord_core::ids::{LogIndex, Term};

use crate::consensus::interface::{FollowerState, ReadIndexError};
use crate::limits;
use crate::types::log_id;

const VERSION: u8 = 1;
const REQUEST: u8 = 0x42;
const ANSWER: u8 = 0x43;
const REQUEST_WITH_STATE: u8 = 0x44;
const ANSWER_TO_STATE: u8 = 0x45;
const REQUEST_BYTES: usize = 2 + 4;
const STATE_BYTES: usize = 8 + 16 + 8 + 8;
const ANSWER_BYTES: usize = 3 + 8;

/// A request for a read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// How long the sender waits for the answer.
    pub(super) wait: Duration,
    pub(super) state: Option<FollowerState>,
}

impl Request {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(REQUEST_BYTES + STATE_BYTES);
        let kind = if self.state.is_some() {
            REQUEST_WITH_STATE
        } else {
            REQUEST
        };
        out.put_slice(&[VERSION, kind]);
        out.put_u32_le(u32::try_from(self.wait.as_millis()).unwrap_or(u32::MAX));
        if let Some(FollowerState { term, store_id, last }) = self.state {
            out.put_u64_le(term.get());
            out.put_u128_le(store_id);
            out.put_u64_le(last.leader_id.term);
            out.put_u64_le(last.index);
        }
        out.freeze()
    }

    /// Returns `None` if the message is not such a request.
    pub(super) fn decode(mut message: &[u8]) -> Option<Self> {
        if message.len() < REQUEST_BYTES || message.get_u8() != VERSION {
            return None;
        }
        let kind = message.get_u8();
        let wait = Duration::from_millis(message.get_u32_le().into()).min(limits::READ_ROUND_MAX);
        let state = match (kind, message.len()) {
            (REQUEST, 0) => None,
            (REQUEST_WITH_STATE, STATE_BYTES) => Some(FollowerState {
                term: Term::new(message.get_u64_le()),
                store_id: message.get_u128_le(),
                last: log_id(message.get_u64_le(), message.get_u64_le()),
            }),
            _ => return None,
        };
        Some(Self { wait, state })
    }

    /// Encodes the answer to this request.
    pub(super) fn encode_answer(&self, answer: Result<LogIndex, ReadIndexError>) -> Bytes {
        let kind = if self.state.is_some() {
            ANSWER_TO_STATE
        } else {
            ANSWER
        };
        encode_answer(kind, answer)
    }

    /// Returns whether an answer shows that its sender knows only requests without a state.
    pub(super) fn is_unknown_to(&self, answer: &[u8]) -> bool {
        self.state.is_some() && answer.starts_with(&[VERSION, ANSWER])
    }
}

/// Returns the answer to a request that cannot be decoded.
pub(super) fn unknown_request() -> Bytes {
    encode_answer(ANSWER, Err(ReadIndexError::NotLeader))
}

fn encode_answer(kind: u8, answer: Result<LogIndex, ReadIndexError>) -> Bytes {
    let (outcome, index) = match answer {
        Ok(index) => (0, index.get()),
        Err(ReadIndexError::NotLeader) => (1, 0),
        Err(ReadIndexError::NoQuorum) => (2, 0),
        Err(ReadIndexError::Stopped) => (3, 0),
    };
    let mut out = BytesMut::with_capacity(ANSWER_BYTES);
    out.put_slice(&[VERSION, kind, outcome]);
    out.put_u64_le(index);
    out.freeze()
}

/// Decodes an answer. A malformed answer counts as "not the leader", so that the caller asks again.
pub(super) fn decode_answer(mut message: Bytes) -> Result<LogIndex, ReadIndexError> {
    if message.len() != ANSWER_BYTES
        || message.get_u8() != VERSION
        || !matches!(message.get_u8(), ANSWER | ANSWER_TO_STATE)
    {
        return Err(ReadIndexError::NotLeader);
    }
    match message.get_u8() {
        0 => Ok(LogIndex::new(message.get_u64_le())),
        2 => Err(ReadIndexError::NoQuorum),
        // The stop of that node is not a stop of this one: another leader will follow.
        _ => Err(ReadIndexError::NotLeader),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_requests_and_their_answers_keep_their_bytes() {
        let state = FollowerState {
            term: Term::new(5),
            store_id: 6,
            last: log_id(4, 9),
        };
        let state_bytes = [5_u64, 6, 0, 4, 9].map(u64::to_le_bytes).concat();
        for (state, kind, rest) in [(None, 0x42, Vec::new()), (Some(state), 0x44, state_bytes)] {
            let wait = Duration::from_secs(1);
            let request = Request { wait, state };
            let bytes = [vec![1, kind, 0xe8, 3, 0, 0], rest].concat();
            assert_eq!(request.encode(), bytes);
            assert_eq!(Request::decode(&bytes), Some(request));
            assert!((0..bytes.len()).all(|end| Request::decode(&bytes[..end]).is_none()));
            assert_eq!(Request::decode(&[bytes, vec![0]].concat()), None);

            let answer = request.encode_answer(Ok(LogIndex::new(7)));
            assert_eq!(answer[..], [1, kind + 1, 0, 7, 0, 0, 0, 0, 0, 0, 0]);
            assert!(!request.is_unknown_to(&answer));
            assert_eq!(decode_answer(answer), Ok(LogIndex::new(7)));
        }
    }
}
