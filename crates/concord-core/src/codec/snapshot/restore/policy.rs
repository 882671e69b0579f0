//! Reads only the policy of a snapshot, so that a caller can judge a backup without memory for its keys.

use alloc::sync::Arc;

use bytes::Bytes;

use super::super::{END, HEAD, Section, VERSION, VERSION_1};
use super::{StoreRestorer, head, malformed};
use crate::codec::DecodeError;
use crate::codec::reader::Reader;
use crate::view::ReadView;

impl StoreRestorer {
    /// Returns a view that has the revision, the settings and the policy of a snapshot, and no other data. The skipped
    /// items are not checked.
    ///
    /// # Errors
    ///
    /// If the snapshot is malformed or incomplete, or `fits` rejects a size that the policy reaches.
    #[doc(hidden)]
    pub fn policy_while(
        chunks: impl Iterator<Item = Bytes>,
        mut fits: impl FnMut(u64) -> bool,
    ) -> Result<ReadView, DecodeError> {
        let mut restorer = Self::new();
        for chunk in chunks {
            let mut reader = Reader::new(&chunk);
            let version = reader.u8()?;
            if !(VERSION_1..=VERSION).contains(&version) {
                return Err(malformed("unknown snapshot version"));
            }
            reader.number()?;
            if restorer.version == 0 {
                if reader.u8()? != HEAD {
                    return Err(malformed("snapshot item out of order"));
                }
                head(&mut restorer.state, (version, restorer.machine), &mut reader)?;
                restorer.version = version;
            }
            while reader.left() > 0 {
                let section = match reader.u8()? {
                    END => return Ok(ReadView::new(Arc::new(restorer.state))),
                    tag => Section::from_tag(tag).ok_or(malformed("unknown snapshot item"))?,
                };
                let (key, cell) = (reader.bytes()?, reader.bytes()?);
                if section == Section::Policy {
                    restorer.policy(key, cell)?;
                    if !fits(restorer.state.policy_bytes) {
                        return Err(malformed("the policy is too large"));
                    }
                }
            }
        }
        Err(malformed("snapshot is incomplete"))
    }
}
