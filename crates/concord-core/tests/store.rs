//! The store as its users see it: batches in, replies and views out.

mod clock;
mod compaction;
mod cost;
mod filters;
mod idempotency;
mod indexes;
mod leases;
mod model;
mod model_txn;
mod operations;
mod policy;
mod properties;
mod quotas;
mod requests;
mod restore;
mod sessions;
mod size;
mod snapshots;
mod subscriptions;
mod support;
mod traces;
mod traps;
mod txns;
mod undo;
mod versions;
mod writes;
