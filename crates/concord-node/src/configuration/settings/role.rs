//! The role in which a process opens a data directory. It alone decides what the process may do, and with which settings.

/// The role of a process in a directory. It follows from its settings and its [`Opener`](super::opener::Opener).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// A Rust program or `concord start`, at its start.
    Application,
    /// The same, when it takes the directory over after it was a guest.
    Guest,
    /// `concord serve`, at its start.
    Server,
    /// `concord serve`, when it takes the directory over after it was a guest.
    ServerGuest,
    /// `concord serve` in the directory of an application. It runs the node until that application wants it.
    ServerStandIn,
    /// A Rust program with `Config::stand_in()`.
    StandIn,
    /// A command with `--dir`.
    Command,
}

impl Role {
    /// Returns whether the process is `concord serve`.
    pub const fn is_server(self) -> bool {
        match self {
            Self::Server | Self::ServerGuest | Self::ServerStandIn => true,
            Self::Application | Self::Guest | Self::StandIn | Self::Command => false,
        }
    }

    /// Returns whether the process hands the directory to any program that wants it.
    pub const fn stands_in(self) -> bool {
        match self {
            Self::ServerStandIn | Self::StandIn | Self::Command => true,
            Self::Application | Self::Guest | Self::Server | Self::ServerGuest => false,
        }
    }

    /// Returns whether a program starts. It may differ from the last one, for example in its peers or its audit log.
    pub(crate) const fn starts_program(self) -> bool {
        match self {
            Self::Application | Self::Server => true,
            Self::Guest | Self::ServerGuest | Self::ServerStandIn | Self::StandIn | Self::Command => false,
        }
    }
}
