//! In whose name a node runs. No user sets this: it follows from how a process has come to its directory.

use concord_core::ids::Millis;
use serde::{Deserialize, Serialize};

use super::role::Role;

/// How a node differs from that of the program.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunMode {
    /// `None` until a survey has added what the directory declares.
    pub(crate) role: Option<Role>,
    pub(crate) record: RecordUse,
    /// Whether the node changes no file.
    pub(crate) only_reads: bool,
    /// Whether the node requires tokens only because the record of the directory says so.
    pub(crate) inherits_auth: bool,
    /// The id of the content of `concord.toml` that the settings take into account.
    pub(crate) settings_id: Option<String>,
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
    /// Whether this start should continue the audit log of the last program, and cannot.
    pub(crate) lacks_audit: bool,
    pub(crate) from_file: FromFile,
}

/// What a program leaves to `concord.toml`. Its next start takes that from the file and not from the record, so each edit applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct FromFile {
    pub(crate) audit: bool,
    pub(crate) schedule: bool,
    pub(crate) archive: bool,
    /// The location or the key of the backups.
    pub(crate) location: bool,
    pub(crate) memory: bool,
}

impl FromFile {
    pub(crate) const fn has_backups(self) -> bool {
        self.schedule || self.archive
    }
}

/// What a node does with the record of the program's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RecordUse {
    /// The process is the program, and records its own settings.
    #[default]
    Replaces,
    /// The process is the program, with its own settings. It continues each recorded safeguard that they do not name.
    KeepsSafeguards,
    /// The process is a program that continues the recorded declaration.
    Continues,
    /// The process stands in, and leaves the record of the program as it is.
    Keeps,
}
