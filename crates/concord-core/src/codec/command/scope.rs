//! The byte form of the scope of a change of settings.
//!
//! ```text
//! scope:  flags  [keep_ms  keep_revisions  keep_bytes]
//! ```

use alloc::vec::Vec;

use super::{CommandError, SCOPED, TENTH, decode_flags};
use crate::codec::reader::Reader;
use crate::settings::{Compaction, Scope};

const HAS_CONDITION: u8 = 0x10;

impl Scope {
    /// Appends the scope with its version byte and its kind.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let condition = self.if_compaction.map_or(0, |_| HAS_CONDITION);
        out.extend_from_slice(&[TENTH, SCOPED, self.fields | condition]);
        if let Some(bounds) = self.if_compaction {
            bounds.encode(out);
        }
    }

    /// Decodes what follows the version byte and the kind.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CommandError> {
        let flags = decode_flags(reader, Self::ALL | HAS_CONDITION)?;
        let if_compaction = (flags & HAS_CONDITION != 0).then(|| Compaction::decode(reader));
        Ok(Self {
            fields: flags & Self::ALL,
            if_compaction: if_compaction.transpose()?,
        })
    }
}
