//! Leases: keys that expire together.

pub use crate::concord::{
    GetLease, HeldLease, LeaseGrant, LeaseInfo, LeaseKeepAlive, LeaseRevoke, Leased, ListLeases, Revoked,
};
pub use concord_core::ids::LeaseId;
