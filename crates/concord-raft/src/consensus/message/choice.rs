//! The last part of a profile: the part of a node in the choice between clusters (ADR 126).

use concord_core::codec::DecodeError;

use super::Body;
use super::wire::{Reader, Writer};
use crate::limits::{ADDRESS_BYTES_MAX, CALLERS_MAX};
use crate::phase::next_start::ChoiceAttempt;
use crate::types::LogPosition;

/// The most addresses of members without a vote that a node states.
pub(crate) const LEARNERS_STATED_MAX: usize = 64;

/// What a choice needs from a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChoiceFacts {
    /// The attempt for which it is frozen.
    pub(crate) begun: Option<ChoiceAttempt>,
    pub(crate) finished: Option<FinishedChoice>,
    /// Whether its settings let it set its files aside, and join another cluster.
    pub(crate) may_join: bool,
    /// Whether it asks for no vote, because its former cluster was given up.
    pub(crate) was_given_up: bool,
    /// The other clusters that have answered it during its hold, also those that are silent now.
    pub(crate) seen: Vec<u128>,
    /// The addresses of the members without a vote. Empty in the answer to a member.
    pub(crate) learners: Vec<String>,
    /// `Machine::definitions_of` its state.
    pub(crate) definitions: u64,
}

/// The attempt that has made a cluster. Its first node records it, and the others copy it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FinishedChoice {
    pub(crate) cluster_id: u128,
    /// The cluster has the log of the chosen one up to here.
    pub(crate) last: LogPosition,
    /// `Machine::definitions_of` the state with which it has begun.
    pub(crate) definitions: u64,
    pub(crate) attempt: ChoiceAttempt,
}

fn write_ids(out: &mut Writer, ids: &[u128], limit: usize) {
    out.list(ids, limit, |out, id| out.u128(*id));
}

fn read_addresses(reader: &mut Reader<'_>, limit: usize) -> Result<Vec<String>, DecodeError> {
    reader.list(limit, |reader| reader.text(ADDRESS_BYTES_MAX))
}

impl Body for ChoiceAttempt {
    fn write(&self, out: &mut Writer) {
        out.u128(self.id);
        out.bool(self.has_majority);
        write_ids(out, &self.clusters, CALLERS_MAX + 1);
        write_ids(out, &self.earlier, CALLERS_MAX);
        out.list(&self.addresses, CALLERS_MAX, |out, address| out.text(address));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            id: reader.u128()?,
            has_majority: reader.bool()?,
            clusters: reader.list(CALLERS_MAX + 1, Reader::u128)?,
            earlier: reader.list(CALLERS_MAX, Reader::u128)?,
            addresses: read_addresses(reader, CALLERS_MAX)?,
        })
    }
}

impl Body for ChoiceFacts {
    fn write(&self, out: &mut Writer) {
        out.option(self.begun.as_ref(), |out, attempt| attempt.write(out));
        out.option(self.finished.as_ref(), |out, finished| {
            out.u128(finished.cluster_id);
            finished.last.write(out);
            out.u64(finished.definitions);
            finished.attempt.write(out);
        });
        out.bool(self.may_join);
        out.bool(self.was_given_up);
        write_ids(out, &self.seen, CALLERS_MAX);
        out.list(&self.learners, LEARNERS_STATED_MAX, |out, address| {
            out.text(address)
        });
        out.u64(self.definitions);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            begun: reader.option(ChoiceAttempt::read)?,
            finished: reader.option(|reader| {
                Ok(FinishedChoice {
                    cluster_id: reader.u128()?,
                    last: LogPosition::read(reader)?,
                    definitions: reader.u64()?,
                    attempt: ChoiceAttempt::read(reader)?,
                })
            })?,
            may_join: reader.bool()?,
            was_given_up: reader.bool()?,
            seen: reader.list(CALLERS_MAX, Reader::u128)?,
            learners: read_addresses(reader, LEARNERS_STATED_MAX)?,
            definitions: reader.u64()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::recovery::{RecoveryRequest, RecoveryStep};
    use super::super::{Kind, decode, decode_answer, encode, encode_answer};
    use super::*;

    #[test]
    fn the_committed_bytes_are_read() {
        let attempt = ChoiceAttempt {
            id: 1,
            has_majority: true,
            clusters: vec![2],
            earlier: vec![3],
            addresses: vec!["a:1".to_owned()],
        };
        let facts = ChoiceFacts {
            begun: Some(attempt.clone()),
            finished: Some(FinishedChoice {
                cluster_id: 4,
                last: LogPosition { term: 5, index: 6 },
                definitions: 8,
                attempt: attempt.clone(),
            }),
            may_join: true,
            was_given_up: false,
            seen: vec![7],
            learners: vec!["a:1".to_owned()],
            definitions: 9,
        };
        let number = |value: u64| value.to_le_bytes().to_vec();
        let id = |value: u128| value.to_le_bytes().to_vec();
        let one = |item: Vec<u8>| [vec![1, 0, 0, 0], item].concat();
        let address = || one(b"\x03\0\0\0a:1".to_vec());
        let of_attempt = || [id(1), vec![1], one(id(2)), one(id(3)), address()].concat();
        let committed = [
            [vec![1], of_attempt()].concat(),
            [vec![1], id(4), number(5), number(6), number(8), of_attempt()].concat(),
            [vec![1, 0], one(id(7)), address(), number(9)].concat(),
        ];
        let bytes = encode_answer(&Ok(facts.clone()));
        assert!(bytes.ends_with(&committed.concat()), "{bytes:x}");
        assert_eq!(decode_answer(&bytes), Ok(Ok(facts)));

        let request = RecoveryRequest {
            cluster_id: 2,
            attempt: 1,
            step: RecoveryStep::RecordChoice(attempt),
        };
        let bytes = encode(Kind::Recovery, &request);
        assert_eq!(bytes.slice(34..), [vec![5], of_attempt()].concat());
        assert_eq!(decode(&bytes), Ok(request));
    }
}
