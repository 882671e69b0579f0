//! The formats: decoders against arbitrary and damaged bytes, and against the committed bytes of each version.

mod arbitrary_policy;
mod arbitrary_txn;
mod compat;
mod data_plane;
mod filters;
mod fuzz;
mod golden;
mod indexes;
mod packed;
mod policy;
mod properties;
mod requests;
mod restores;
mod subscriptions;
mod tenant_indexes;
mod versions;
