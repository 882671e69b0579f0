//! The content of the cluster record, and its bytes. The format is in `docs/internals/archive-format.md`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits::TERMS_PER_EPOCH;
use crate::mutants::mutant;
use crate::types::LogPosition;

const MAGIC: &[u8; 8] = b"CNCRDrec";
const VERSION: u32 = 1;
/// The largest record.
pub(super) const BYTES_MAX: usize = 64 << 10;
/// The most addresses in a record.
pub(crate) const MEMBERS_MAX: usize = 8;
/// The highest epoch. Its terms are still exact in 64-bit floats.
const EPOCH_MAX: u64 = 9_000_000;

/// Returns the epoch in which the log with this entry began. 0: before the cluster had a record.
pub(crate) const fn log_epoch(last: LogPosition) -> u64 {
    last.term / TERMS_PER_EPOCH
}

/// Whether the cluster of a record may run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// It may run, and may have writes that the archive lacks.
    #[default]
    Open,
    /// It has stopped, and the archive has all of its writes.
    Closed,
    /// It counts as lost, by the word of an operator or by the time of a takeover.
    Abandoned,
}

/// One version of the cluster record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterRecord {
    /// Counts the versions from 1. 0 stands for a location without a record.
    pub(crate) number: u64,
    /// Random. By it, a writer recognises its record after a lost answer.
    pub(crate) write_id: u128,
    pub(crate) epoch: u64,
    pub(crate) state: State,
    /// The random id of the attempt of an instance to begin this epoch. The other fields still describe the former one.
    pub(crate) claim: Option<u128>,
    pub(crate) cluster_id: u128,
    /// The epoch in which the log of the cluster began. `None`: unknown.
    pub(crate) log_epoch: Option<u64>,
    /// The cluster has issued at least this revision.
    pub(crate) revision: u64,
    /// The last cluster whose archive is known to have had a base.
    pub(crate) archived: Option<u128>,
    /// Where the archive of a closed record ends.
    pub(crate) end: Option<End>,
    /// For how long the record must be unchanged before a takeover. `None`: the members would not stop for one.
    pub(crate) takeover_after: Option<Duration>,
    /// Peer addresses, those of voters first.
    pub(crate) members: Vec<String>,
    pub(crate) takeover: Option<Takeover>,
    /// The claim for which the log was made. Release 0.5.0 ignores this field and the next one, and omits them when it writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) log_claim: Option<u128>,
    /// The `cluster.name` of the deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// Release 0.6.0 treats this field in the same way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) damage: Option<Damage>,
}

/// Damage in an archive, whose loss an operator has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Damage {
    /// The cluster of the archive.
    pub(crate) cluster_id: u128,
    /// Its last entry. The word of the operator does not apply to an archive that has grown since.
    pub(crate) end: u64,
    /// The last entry that can be restored.
    pub(crate) intact: u64,
}

/// The last entry of a cluster that has stopped in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct End {
    pub(crate) history: u64,
    pub(crate) index: u64,
    /// The directory of the last node.
    pub(crate) store_id: u128,
    /// The term of the entry. Release 0.5.0 states none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) term: Option<u64>,
}

/// The last takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Takeover {
    /// The epoch that it has begun.
    pub(crate) epoch: u64,
    /// When it has happened, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    /// The cluster that it has replaced.
    pub(crate) former: u128,
    /// The last entry of that cluster that was kept, with the revision and the time of the state.
    pub(crate) index: u64,
    pub(crate) revision: u64,
    pub(crate) state_at_ms: u64,
    /// Whether that state is from the log of an instance. Otherwise it is from the archive.
    pub(crate) is_from_log: bool,
}

impl ClusterRecord {
    /// Returns whether its cluster may serve.
    pub(crate) fn is_open(&self) -> bool {
        self.state == State::Open && self.claim.is_none()
    }

    /// Returns whether a directory has the log that the record describes. Only its first node knows the claim of a log.
    pub(crate) fn names(
        &self,
        cluster_id: Option<u128>,
        last: Option<LogPosition>,
        claim: Option<u128>,
    ) -> bool {
        let epochs = last.map(log_epoch).zip(self.log_epoch);
        cluster_id == Some(self.cluster_id)
            && (epochs.is_none_or(|(own, named)| own == named)
                || mutant!("directory-of-an-earlier-epoch-serves"))
            && !self.names_other_claim(claim)
    }

    /// I27: two claims can have the same epoch, if the storage has let both writes win.
    pub(crate) fn names_other_claim(&self, claim: Option<u128>) -> bool {
        claim.zip(self.log_claim).is_some_and(|(own, named)| own != named)
            && !mutant!("log-of-a-lost-claim-serves")
    }

    /// I28: returns whether the log that it names has grown since the record was closed, as without `cluster.from_archive`.
    pub(crate) fn ends_before(&self, last: Option<LogPosition>) -> bool {
        // Entries of an earlier term were never committed.
        let is_later =
            |(end, last): (End, LogPosition)| last.index > end.index && Some(last.term) >= end.term;
        self.state == State::Closed
            && self.end.zip(last).is_some_and(is_later)
            && !mutant!("archive-replaces-a-newer-log")
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = [&MAGIC[..], &VERSION.to_le_bytes()].concat();
        rmp_serde::encode::write_named(&mut bytes, self).expect("a vector accepts all bytes");
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Reads a record, or says why the bytes are none.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let (checked, checksum) = bytes.split_last_chunk::<4>().ok_or("it is too short")?;
        let (version, body) = checked
            .strip_prefix(MAGIC)
            .and_then(<[u8]>::split_first_chunk::<4>)
            .ok_or("it is no cluster record")?;
        if crc32c::crc32c(checked).to_le_bytes() != *checksum {
            return Err("its checksum is wrong".to_owned());
        }
        let version = u32::from_le_bytes(*version);
        if version != VERSION {
            return Err(format!(
                "it has version {version}, and this release reads {VERSION}: use a newer one"
            ));
        }
        let mut reader = rmp_serde::Deserializer::from_read_ref(body);
        reader.set_max_depth(8);
        let record = Self::deserialize(&mut reader).map_err(|error| error.to_string())?;
        let index = record.end.map_or(0, |end| end.index);
        let is_within = record.members.len() <= MEMBERS_MAX
            && record.epoch <= EPOCH_MAX
            && record.number.max(record.revision).max(index) <= crate::limits::NUMBER_MAX;
        is_within
            .then_some(record)
            .ok_or_else(|| "one of its numbers is too large".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> ClusterRecord {
        ClusterRecord {
            number: 7,
            write_id: 1,
            epoch: 3,
            state: State::Closed,
            claim: Some(2),
            cluster_id: 255,
            log_epoch: Some(2),
            revision: 41,
            archived: Some(255),
            end: Some(End {
                history: 1,
                index: 50,
                store_id: 9,
                term: None,
            }),
            takeover_after: Some(Duration::from_secs(30)),
            members: vec!["a:1".to_owned()],
            takeover: Some(Takeover {
                epoch: 2,
                at_ms: 6,
                former: 254,
                index: 20,
                revision: 17,
                state_at_ms: 5,
                is_from_log: true,
            }),
            log_claim: None,
            name: None,
            damage: None,
        }
    }

    #[test]
    fn the_committed_bytes_of_version_1_are_read_and_written() {
        let committed = include_bytes!("../../../../testdata/cluster-record-1.record");
        assert_eq!(ClusterRecord::decode(committed), Ok(sample()));
        assert_eq!(sample().encode(), committed);
    }

    #[test]
    fn the_later_fields_have_committed_names_and_unknown_ones_are_ignored() {
        let mut record = ClusterRecord {
            log_claim: Some(3),
            name: Some("billing".to_owned()),
            damage: Some(Damage {
                cluster_id: 5,
                end: 6,
                intact: 7,
            }),
            ..sample()
        };
        record.end.as_mut().unwrap().term = Some(4);
        let mut bytes = record.encode();
        assert_eq!(ClusterRecord::decode(&bytes), Ok(record));
        // Release 0.5.0 has the same reader, and knows none of these names.
        for name in [
            &b"\xa9log_claim\xc4\x10"[..],
            b"\xa4name\xa7billing",
            b"\xa4term\x04",
            b"\xa3end\x06\xa6intact\x07",
            b"\xa6damage",
        ] {
            let at = bytes.windows(name.len()).position(|found| found == name).unwrap();
            bytes[at + 1] = b'x';
        }
        bytes.truncate(bytes.len() - 4);
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        assert_eq!(ClusterRecord::decode(&bytes), Ok(sample()));
    }

    #[test]
    fn each_changed_or_missing_byte_is_noticed() {
        let bytes = sample().encode();
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(ClusterRecord::decode(&changed).is_err(), "{at}");
            assert!(ClusterRecord::decode(&bytes[..at]).is_err(), "{at}");
        }
    }
}
