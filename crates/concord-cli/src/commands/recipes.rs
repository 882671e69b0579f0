//! Commands for leases, and for what a lease keeps: locks, leaderships and registrations.

pub(crate) mod election;
pub(crate) mod hold;
pub(crate) mod lease;
mod locks;
pub(crate) mod registry;
