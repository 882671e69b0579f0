//! In whose name a node runs. No user sets this: it follows from how a process has come to its directory.

/// Who runs a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// The program of the directory.
    #[default]
    Program,
    /// A guest that has taken over.
    Guest,
    /// A command or a stand-in.
    Command,
    /// A command that changes no file.
    Reader,
}

/// How a node differs from that of the program.
#[derive(Clone, Debug, Default)]
pub(crate) struct Standing {
    pub(crate) role: Role,
    /// Whether this process was a guest of the last owner, and so may hold leases.
    pub(crate) is_takeover: bool,
    /// Whether the time before this start counts against leases.
    pub(crate) counts_downtime: bool,
    /// Whether the node keeps its log for an archive that it does not know.
    pub(crate) keeps_log: bool,
    /// Why this process cannot use the backups of the program.
    pub(crate) backups_gap: Option<String>,
    /// The id of the key with which the program encrypts its backups.
    pub(crate) key_id: Option<String>,
}
