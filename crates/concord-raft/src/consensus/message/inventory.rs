//! Parts of a profile: what a node has, and what it has recorded about other clusters.

use concord_core::clusters::Contents;
use concord_core::codec::DecodeError;
use concord_core::ids::{Revision, Timestamp};

use super::Body;
use super::wire::{Reader, Writer};
use crate::limits::CALLERS_MAX;
use crate::phase::next_start::Choice;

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

impl Body for Beginning {
    fn write(&self, out: &mut Writer) {
        out.u128(self.cluster_id);
        out.u64(self.revision.get());
        out.option(self.choice.as_ref(), |out, choice| choice.write(out));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster_id: reader.u128()?,
            revision: read_revision(reader)?,
            choice: reader.option(Choice::read)?,
        })
    }
}

impl Body for RecordedHold {
    fn write(&self, out: &mut Writer) {
        out.u128(self.other);
        out.u64(self.revision.get());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            other: reader.u128()?,
            revision: read_revision(reader)?,
        })
    }
}
