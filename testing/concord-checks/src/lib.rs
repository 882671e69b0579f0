//! Only for Concord's own tests: programs use the feature `testing` of `concord-kv`. Checks the histories of tests: do
//! the answers that clients received follow from one order of all requests?
//!
//! [`fuzz`] feeds generated input to parsers.
//!
//! A test records requests and answers in a [`history`], and changes in [`watches`]. The simulator `concord-sim` and
//! the fault tests of `concord-server` use the same checks. The messages name the violated invariants of
//! `docs/internals/invariants.md`. Not here: nodes, faults and clients. No product depends on this crate.

#![expect(
    clippy::indexing_slicing,
    reason = "a check that indexes out of bounds has found an inconsistent history"
)]

pub mod clock;
pub mod history;
pub mod random;
pub mod register;
pub mod watches;

pub mod answers;
pub mod elections;
pub mod guards;
pub mod indexes;
pub mod interfaces;
pub mod leases;
pub mod ledger;
pub mod linearizability;
pub mod locks;
pub mod model;
pub mod quotas;
pub mod revisions;
pub mod streams;

pub mod fuzz;
mod os;

#[cfg(test)]
mod tests;
