//! The requests that change the limit of the store's size, and the reports about disks.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{CONFIGURE_LIMIT, REPORT_CAPACITY, REPORT_COMPACTION, REPORT_DISK};
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::ids::{NodeId, Revision};
use crate::settings::{DiskReport, LimitChange};
use crate::version::MachineVersion;

const NEEDS: u8 = MachineVersion::FOURTH.get();
const DISK_NEEDS: u8 = MachineVersion::TENTH.get();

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

pub(crate) fn encode_disk(report: DiskReport) -> Bytes {
    let mut out = Vec::with_capacity(24);
    match report {
        DiskReport::Voter { node, room_bytes } => {
            out.extend_from_slice(&[DISK_NEEDS, REPORT_DISK]);
            writer::number(node.get(), &mut out);
            writer::optional(room_bytes, &mut out);
        }
        DiskReport::Compaction(revision) => {
            out.extend_from_slice(&[DISK_NEEDS, REPORT_COMPACTION]);
            writer::number(revision.get(), &mut out);
        }
    }
    Bytes::from(out)
}

/// Decodes a request, if it is a report about disks.
pub(crate) fn decode_disk(request: &[u8]) -> Result<Option<DiskReport>, DecodeError> {
    let mut reader = Reader::new(request);
    let report = match reader.array() {
        Ok([DISK_NEEDS, REPORT_DISK]) => DiskReport::Voter {
            node: NodeId::new(reader.number()?),
            room_bytes: reader.optional()?,
        },
        Ok([DISK_NEEDS, REPORT_COMPACTION]) => DiskReport::Compaction(Revision::new(reader.number()?)),
        Ok(_) | Err(_) => return Ok(None),
    };
    reader.end()?;
    Ok(Some(report))
}
