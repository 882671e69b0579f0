//! The limit of the store's size, as part of the replicated state.
//!
//! Each voter reports its *capacity*: the size of a store that fits into its memory. The smallest capacity is the
//! limit, unless an operator has configured one. `store/size.rs` enforces the limit.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Disks;
use crate::codec::command::limit;
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::ids::NodeId;
use crate::limits::{CAPACITIES_MAX, STORE_BYTES_MIN};

/// A request that changes the limit of the store's size. It needs machine version 4, and creates no revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LimitChange {
    /// Sets the limit, in bytes. With `None`, the limit follows the capacities of the voters again.
    Configure(Option<u64>),
    /// Reports the capacity of a voter. Only nodes create this request; no interface accepts it.
    Capacity {
        /// The node.
        node: NodeId,
        /// The size of a store that fits into its memory. `None`: unknown, or the node is no longer a voter.
        bytes: Option<u64>,
    },
}

impl LimitChange {
    /// Encodes the request for the log.
    #[must_use]
    pub fn to_bytes(self) -> Bytes {
        limit::encode(self)
    }
}

/// The limit, and the values from which it follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreLimit {
    pub(crate) configured: Option<u64>,
    pub(crate) capacities: BTreeMap<NodeId, u64>,
    /// Derived: the limit in force.
    pub(crate) bytes: Option<u64>,
    pub(crate) before_fall: BeforeFall,
    pub(crate) disks: Disks,
}

/// What the store held when its default limit last fell. No operator has asked for that, so the history keeps this
/// room until compaction has passed the revision. Both numbers are 0 if the limit has not fallen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BeforeFall {
    pub(crate) revision: u64,
    /// The size of data and history, at most the former limit.
    pub(crate) bytes: u64,
}

impl BeforeFall {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        writer::number(self.revision, out);
        writer::number(self.bytes, out);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            revision: reader.number()?,
            bytes: reader.number()?,
        })
    }
}

impl StoreLimit {
    /// Returns the limit after a change, or `None` if the change is out of range.
    pub(crate) fn changed(mut self, change: LimitChange) -> Option<Self> {
        let (LimitChange::Configure(bytes) | LimitChange::Capacity { bytes, .. }) = change;
        match (change, bytes) {
            (LimitChange::Configure(_), _) => self.configured = bytes,
            (LimitChange::Capacity { node, .. }, Some(bytes)) => drop(self.capacities.insert(node, bytes)),
            (LimitChange::Capacity { node, .. }, None) => drop(self.capacities.remove(&node)),
        }
        self.bytes = self.configured.or(self.smallest().map(|(_, bytes)| bytes));
        let is_valid = bytes.is_none_or(|bytes| bytes >= STORE_BYTES_MIN);
        (is_valid && self.capacities.len() <= CAPACITIES_MAX).then_some(self)
    }

    /// Returns the voter with the smallest capacity.
    pub(crate) fn smallest(&self) -> Option<(NodeId, u64)> {
        let capacities = self.capacities.iter().map(|(node, bytes)| (*node, *bytes));
        capacities.min_by_key(|(_, bytes)| *bytes)
    }

    /// Returns the size that every voter can hold: by its own report, or because an operator says so.
    pub(crate) fn affordable(&self) -> Option<u64> {
        self.smallest()
            .map(|(_, bytes)| bytes)
            .map(|bytes| bytes.max(self.configured.unwrap_or(0)))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        writer::optional(self.configured, out);
        writer::count(self.capacities.len(), out);
        for (node, bytes) in &self.capacities {
            writer::number(node.get(), out);
            writer::number(*bytes, out);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut limit = Self::default().changed(LimitChange::Configure(reader.optional()?));
        let mut last = None;
        for _ in 0..reader.count(2)? {
            let (node, bytes) = (NodeId::new(reader.number()?), Some(reader.number()?));
            let is_in_order = last.replace(node) < Some(node);
            limit = limit.filter(|_| is_in_order);
            limit = limit.and_then(|limit| limit.changed(LimitChange::Capacity { node, bytes }));
        }
        limit.ok_or_else(|| reader.error("malformed limit of the store"))
    }
}
