//! Why a process opens a data directory, and what a command reads there. Its `Role` decides about rights and settings.

/// Who opens a directory. All but the first two are commands: they stand in for the program, or only read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Opener {
    /// A program starts. Its own settings apply, and it records them.
    #[default]
    Program,
    /// A guest takes over. It continues the recorded settings where a start would be refused.
    Guest,
    /// A command that may write, or a stand-in. It runs the node until a program wants it.
    Command,
    /// A command that reads one state.
    Read {
        /// Whether that state may be stale.
        accepts_old: bool,
    },
    /// A command that reads the state at a revision or a time.
    ReadPast {
        /// Whether that state may be stale.
        accepts_old: bool,
    },
    /// A command that copies one state completely, which an audit log records.
    Backup {
        /// Whether that state may be stale.
        accepts_old: bool,
    },
    /// A command that reads changes until it is stopped.
    Follow,
    /// A command that describes the node, and reads no key.
    Inspect,
    /// The same, but it also reads the backups and the archive.
    Health,
    /// The console. It writes if it may, and otherwise follows.
    Browse,
}

impl Opener {
    /// Returns whether this is a command or a stand-in.
    pub const fn is_command(self) -> bool {
        !matches!(self, Self::Program | Self::Guest)
    }

    /// Returns whether its reader must give way to each later owner. Any other command shows one state.
    pub const fn follows(self) -> bool {
        matches!(self, Self::Follow | Self::Browse)
    }

    /// Returns whether the data of a stopped member is good enough.
    pub(crate) const fn accepts_old(self) -> bool {
        match self {
            Self::Read { accepts_old } | Self::ReadPast { accepts_old } | Self::Backup { accepts_old } => {
                accepts_old
            }
            Self::Inspect | Self::Health => true,
            Self::Program | Self::Guest | Self::Command | Self::Follow | Self::Browse => false,
        }
    }
}
