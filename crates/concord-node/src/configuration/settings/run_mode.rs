//! In whose name a node runs. No user sets this: it follows from how a process has come to its directory.

use concord_core::ids::Millis;

use super::role::Role;

/// How a node differs from that of the program.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunMode {
    /// `None` until a survey has added what the directory declares.
    pub(crate) role: Option<Role>,
    /// Whether the node runs in the place of a recorded program, or of an unknown one.
    pub(crate) stands_in: bool,
    /// Whether the node changes no file.
    pub(crate) only_reads: bool,
    /// Whether the node requires tokens only because the record of the directory says so.
    pub(crate) inherits_auth: bool,
    /// Whether the memory of this process leaves the limit of the store as it is.
    pub(crate) keeps_capacity: bool,
    /// Whether the time before this start counts against leases.
    pub(crate) counts_downtime: bool,
    /// How far the replicated clock was ahead of the wall clock before that time.
    pub(crate) clock_ahead: Millis,
    /// Whether the node keeps its log for an archive that it does not know.
    pub(crate) keeps_log: bool,
    /// Why this process cannot use the backups of the program.
    pub(crate) backups_gap: Option<String>,
    /// The id of the key with which the program encrypts its backups.
    pub(crate) key_id: Option<String>,
}
