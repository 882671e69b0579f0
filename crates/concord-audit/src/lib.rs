//! Internal to Concord: use `concord-kv` instead. Keeps the audit log of a node, which records each request with its
//! principal, time and result, in a form that reveals later changes.
//!
//! ```text
//!   service ─▶ Recorder ─▶ Queue ─▶ Writer (a thread) ─▶ audit-0000000001.jsonl, audit-0000000002.jsonl, ...
//!              begin, finish  bounded   chain, rotation, retention        │
//!                                                     LogFiles ◀──────────┘ query, export, verify
//! ```
//!
//! Every node records the requests that it received itself, through all interfaces. For the format and its
//! use see `docs/operations/audit.md`. For the threats it protects against see
//! `docs/adr/0019-audit-hash-chain.md`. Authorization is in `concord-auth`, and each interface
//! presents the log in its own way.

mod backward;
mod body;
mod chain;
mod config;
mod conversions;
mod coverage;
mod disk;
mod doubts;
mod event;
mod files;
mod filter;
mod gaps;
pub mod limits;
mod line;
mod open_watch;
mod operation;
mod origin;
mod os;
mod outcome;
mod period;
mod presence;
mod queue;
mod read;
mod read_scope;
mod reader;
mod recorder;
mod recover;
mod refusals;
mod reply;
mod retention;
mod selection;
mod status;
#[cfg(test)]
mod tests;
mod verify;
mod watches;
mod writer;

use concord_core::calendar as time;

pub use self::config::{AuditConfig, AuditFailure, AuditKeyMode, AuditSync};
pub use self::coverage::{is_read_warning, late_log_warning};
pub use self::doubts::is_key_warning;
pub use self::event::{AdminRequest, Audited, Facts, PolicyRequest, revision_of};
pub use self::filter::Filter;
pub use self::gaps::is_gap_warning;
pub use self::open_watch::OpenWatch;
pub use self::origin::{Origin, StreamOrigin, carried, scope};
pub use self::outcome::{RequestError, Unrecorded};
pub use self::read::{Lines, Place};
pub use self::reader::LogFiles;
pub use self::reader::authors::Authors;
pub use self::recorder::{AuditOpenError, LateRefusals, Line, LogIdentity, Recorder};
pub use self::reply::with_branch;
pub use self::status::AuditStatus;
pub use self::time::{Moment, date_of};
pub use self::verify::{AuditFinding, AuditHead, AuditReport, UNKNOWN_SECRET};
