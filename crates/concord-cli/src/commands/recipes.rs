//! Commands for leases, and for what a lease keeps: locks, leaderships, registrations and jobs.

pub(crate) mod election;
pub(crate) mod hold;
pub(crate) mod lease;
mod locks;
pub(crate) mod queue;
pub(crate) mod registry;
mod supervisor;
