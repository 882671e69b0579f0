//! The requests that change the limit of the store's size.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{CONFIGURE_LIMIT, REPORT_CAPACITY};
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::ids::NodeId;
use crate::settings::LimitChange;
use crate::version::MachineVersion;

const NEEDS: u8 = MachineVersion::FOURTH.get();

pub(crate) fn encode(change: LimitChange) -> Bytes {
    let mut out = Vec::with_capacity(24);
    match change {
        LimitChange::Configure(bytes) => {
            out.extend_from_slice(&[NEEDS, CONFIGURE_LIMIT]);
            writer::optional(bytes, &mut out);
        }
        LimitChange::Capacity { node, bytes } => {
            out.extend_from_slice(&[NEEDS, REPORT_CAPACITY]);
            writer::number(node.get(), &mut out);
            writer::optional(bytes, &mut out);
        }
    }
    Bytes::from(out)
}

/// Decodes a request, if it is one of these.
pub(crate) fn decode(request: &[u8]) -> Result<Option<LimitChange>, DecodeError> {
    let mut reader = Reader::new(request);
    let change = match reader.array() {
        Ok([NEEDS, CONFIGURE_LIMIT]) => LimitChange::Configure(reader.optional()?),
        Ok([NEEDS, REPORT_CAPACITY]) => LimitChange::Capacity {
            node: NodeId::new(reader.number()?),
            bytes: reader.optional()?,
        },
        Ok(_) | Err(_) => return Ok(None),
    };
    reader.end()?;
    Ok(Some(change))
}
