//! A part of a profile: what a node has, and what it has recorded about other clusters.

use concord_core::clusters::Contents;
use concord_core::codec::DecodeError;
use concord_core::ids::{Revision, Timestamp};

use super::Body;
use super::wire::{Reader, Writer};
use crate::limits::{ADDRESS_BYTES_MAX, CALLERS_MAX};
use crate::phase::next_start::Choice;

/// What the rank of two clusters and the choice between them need from a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Inventory {
    pub(crate) contents: Contents,
    pub(crate) beginning: Option<Beginning>,
    pub(crate) hold: Option<RecordedHold>,
    /// The other clusters that it has found, each with an address.
    pub(crate) others: Vec<(u128, String)>,
    /// Whether it has set data aside, in `damaged`.
    pub(crate) has_damaged: bool,
}

/// The start of a cluster that was restored or recovered. Its first node records it, and the others copy it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Beginning {
    pub(crate) cluster_id: u128,
    /// Only later revisions are writes of its own clients.
    pub(crate) revision: Revision,
    /// The choice that it has carried out.
    pub(crate) choice: Option<Choice>,
}

/// A hold that only an operator ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordedHold {
    /// The cluster that has continued. 0: damage has destroyed the id.
    pub(crate) other: u128,
    /// The revision of that cluster then.
    pub(crate) revision: Revision,
}

fn read_revision(reader: &mut Reader<'_>) -> Result<Revision, DecodeError> {
    reader.u64().map(Revision::new)
}

impl Body for Choice {
    fn write(&self, out: &mut Writer) {
        out.u128(self.kept);
        out.list(&self.given_up, CALLERS_MAX, |out, id| out.u128(*id));
        out.u64(self.issued.get());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            kept: reader.u128()?,
            given_up: reader.list(CALLERS_MAX, Reader::u128)?,
            issued: read_revision(reader)?,
        })
    }
}

impl Body for Contents {
    fn write(&self, out: &mut Writer) {
        out.u64(self.written.get());
        out.option(self.written_at.as_ref(), |out, at| out.u64(at.get()));
        out.u64(self.keys);
        out.u64(self.bytes);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut contents = Self::upto(read_revision(reader)?);
        contents.written_at = reader.option(Reader::u64)?.map(Timestamp::new);
        contents.keys = reader.u64()?;
        contents.bytes = reader.u64()?;
        Ok(contents)
    }
}

impl Body for Inventory {
    fn write(&self, out: &mut Writer) {
        self.contents.write(out);
        out.option(self.beginning.as_ref(), |out, beginning| {
            out.u128(beginning.cluster_id);
            out.u64(beginning.revision.get());
            out.option(beginning.choice.as_ref(), |out, choice| choice.write(out));
        });
        out.option(self.hold.as_ref(), |out, hold| {
            out.u128(hold.other);
            out.u64(hold.revision.get());
        });
        out.list(&self.others, CALLERS_MAX, |out, (id, address)| {
            out.u128(*id);
            out.text(address);
        });
        out.bool(self.has_damaged);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            contents: Contents::read(reader)?,
            beginning: reader.option(|reader| {
                Ok(Beginning {
                    cluster_id: reader.u128()?,
                    revision: read_revision(reader)?,
                    choice: reader.option(Choice::read)?,
                })
            })?,
            hold: reader.option(|reader| {
                Ok(RecordedHold {
                    other: reader.u128()?,
                    revision: read_revision(reader)?,
                })
            })?,
            others: reader.list(CALLERS_MAX, |reader| {
                Ok((reader.u128()?, reader.text(ADDRESS_BYTES_MAX)?))
            })?,
            has_damaged: reader.bool()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{decode_answer, encode_answer};
    use super::*;

    #[test]
    fn the_committed_bytes_are_read() {
        let mut contents = Contents::upto(Revision::new(1));
        contents.written_at = Some(Timestamp::new(2));
        contents.keys = 3;
        contents.bytes = 4;
        let inventory = Inventory {
            contents,
            beginning: Some(Beginning {
                cluster_id: 5,
                revision: Revision::new(6),
                choice: Some(Choice {
                    kept: 7,
                    given_up: vec![8],
                    issued: Revision::new(9),
                }),
            }),
            hold: Some(RecordedHold {
                other: 10,
                revision: Revision::new(11),
            }),
            others: vec![(12, "a:1".to_owned())],
            has_damaged: true,
        };
        let number = |value: u64| value.to_le_bytes().to_vec();
        let id = |value: u128| value.to_le_bytes().to_vec();
        let committed = [
            [number(1), vec![1], number(2), number(3), number(4)].concat(),
            [vec![1], id(5), number(6)].concat(),
            [vec![1], id(7), vec![1, 0, 0, 0], id(8), number(9)].concat(),
            [vec![1], id(10), number(11)].concat(),
            [vec![1, 0, 0, 0], id(12), b"\x03\0\0\0a:1\x01".to_vec()].concat(),
        ];
        let bytes = encode_answer(&Ok(inventory.clone()));
        assert!(bytes.ends_with(&committed.concat()), "{bytes:x}");
        assert_eq!(decode_answer(&bytes), Ok(Ok(inventory)));
    }
}
