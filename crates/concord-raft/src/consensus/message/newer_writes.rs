//! The question before a recovery: which client writes does a node know that the survivor lacks?

use concord_core::codec::DecodeError;
use concord_core::ids::Revision;

use super::Body;
use super::wire::{Reader, Writer, cut};
use crate::types::LogPosition;

/// The longest location, or reason of a failure.
const TEXT_BYTES_MAX: usize = 4_096;

/// What the survivor of a recovery has. The answer is [`NewerWrites`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SurvivorLog {
    pub(crate) cluster_id: u128,
    /// The log index of its last applied entry.
    pub(crate) applied: u64,
    pub(crate) last: LogPosition,
}

/// Where a node has found client writes that the survivor lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewerWrites {
    /// Whether its own log has some.
    pub(crate) is_in_log: bool,
    pub(crate) archive: ArchiveComparison,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ArchiveComparison {
    /// The node has no archive, or the survivor has all of its client writes.
    NotNewer,
    Newer {
        location: String,
        /// The log index and the revision with which it ends.
        index: u64,
        revision: Revision,
    },
    /// A sentence that names the archive and the cause.
    Unread(String),
}

impl Body for SurvivorLog {
    fn write(&self, out: &mut Writer) {
        out.u128(self.cluster_id);
        out.u64(self.applied);
        self.last.write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster_id: reader.u128()?,
            applied: reader.u64()?,
            last: LogPosition::read(reader)?,
        })
    }
}

impl Body for NewerWrites {
    fn write(&self, out: &mut Writer) {
        out.bool(self.is_in_log);
        match &self.archive {
            ArchiveComparison::NotNewer => out.u8(0),
            ArchiveComparison::Newer {
                location,
                index,
                revision,
            } => {
                out.u8(1);
                out.text(cut(location, TEXT_BYTES_MAX));
                out.u64(*index);
                out.u64(revision.get());
            }
            ArchiveComparison::Unread(reason) => {
                out.u8(2);
                out.text(cut(reason, TEXT_BYTES_MAX));
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            is_in_log: reader.bool()?,
            archive: match reader.u8()? {
                0 => ArchiveComparison::NotNewer,
                1 => ArchiveComparison::Newer {
                    location: reader.text(TEXT_BYTES_MAX)?,
                    index: reader.u64()?,
                    revision: Revision::new(reader.u64()?),
                },
                2 => ArchiveComparison::Unread(reader.text(TEXT_BYTES_MAX)?),
                _ => return Err(reader.error("unknown state of an archive")),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Kind, decode, decode_answer, encode, encode_answer};
    use super::*;

    #[test]
    fn the_committed_bytes_are_read_and_written() {
        let number = |number: u64| number.to_le_bytes();
        let question = SurvivorLog {
            cluster_id: 7,
            applied: 8,
            last: LogPosition { term: 2, index: 9 },
        };
        let bytes = encode(Kind::NewerWrites, &question);
        let expected = [
            &[1, 31][..],
            &number(7),
            &number(0),
            &number(8),
            &number(2),
            &number(9),
        ];
        assert_eq!(bytes, expected.concat());
        assert_eq!(decode(&bytes), Ok(question));

        let newer = ArchiveComparison::Newer {
            location: "a".to_owned(),
            index: 5,
            revision: Revision::new(6),
        };
        for (archive, expected) in [
            (ArchiveComparison::NotNewer, vec![0]),
            (newer, [&b"\x01\x01\0\0\0a"[..], &number(5), &number(6)].concat()),
            (
                ArchiveComparison::Unread("b".to_owned()),
                b"\x02\x01\0\0\0b".to_vec(),
            ),
        ] {
            let answer = Ok(NewerWrites {
                is_in_log: true,
                archive,
            });
            let bytes = encode_answer(&answer);
            assert_eq!(bytes, [&[1, 0, 1][..], &expected].concat());
            assert_eq!(decode_answer(&bytes), Ok(answer));
        }
    }
}
