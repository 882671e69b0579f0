//! The full disks of the voters, as part of the replicated state.
//!
//! A voter reports its disk only while that is full. Apply only stores the reports: the nodes reject new data by them, and the
//! leader compacts.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::command::limit;
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::ids::{NodeId, Revision, Timestamp};
use crate::limits::CAPACITIES_MAX;

/// A report about disks. It needs machine version 10, and creates no revision. Only nodes create it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
#[non_exhaustive]
pub enum DiskReport {
    /// The disk of a voter has become full, or has space again.
    Voter {
        /// The node.
        node: NodeId,
        /// The counted size of data and history with which its disk would have space again. `None`: it has space, or the
        /// node is no longer a voter.
        room_bytes: Option<u64>,
    },
    /// The leader compacts the history up to this revision, because of full disks.
    Compaction(Revision),
}

impl DiskReport {
    /// Encodes the request for the log.
    #[must_use]
    pub fn to_bytes(self) -> Bytes {
        limit::encode_disk(self)
    }
}

/// The reports that are in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Disks {
    pub(crate) full: BTreeMap<NodeId, u64>,
    /// The last compaction because of full disks, and its time.
    pub(crate) compaction: Option<(Revision, Timestamp)>,
}

impl Disks {
    /// Records a report. Returns `false`, and changes nothing, if there would be too many.
    pub(crate) fn record(&mut self, report: DiskReport, now: Timestamp) -> bool {
        match report {
            DiskReport::Voter {
                node,
                room_bytes: Some(bytes),
            } => {
                if self.full.len() >= CAPACITIES_MAX && !self.full.contains_key(&node) {
                    return false;
                }
                self.full.insert(node, bytes);
            }
            DiskReport::Voter {
                node,
                room_bytes: None,
            } => drop(self.full.remove(&node)),
            DiskReport::Compaction(revision) => self.compaction = Some((revision, now)),
        }
        true
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        writer::count(self.full.len(), out);
        for (node, bytes) in &self.full {
            writer::number(node.get(), out);
            writer::number(*bytes, out);
        }
        writer::optional(self.compaction.map(|(revision, _)| revision.get()), out);
        if let Some((_, at)) = self.compaction {
            writer::number(at.get(), out);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut disks = Self::default();
        for _ in 0..reader.count(2)? {
            let node = NodeId::new(reader.number()?);
            let is_in_order = disks.full.last_key_value().is_none_or(|(last, _)| *last < node);
            if !is_in_order || disks.full.len() >= CAPACITIES_MAX {
                return Err(reader.error("malformed reports of disks"));
            }
            disks.full.insert(node, reader.number()?);
        }
        if let Some(revision) = reader.optional()? {
            disks.compaction = Some((Revision::new(revision), Timestamp::new(reader.number()?)));
        }
        Ok(disks)
    }
}
