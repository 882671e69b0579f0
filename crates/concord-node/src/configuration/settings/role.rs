//! The role in which a process opens a data directory. It decides what the process may do.

/// The role of a process in a directory. It follows from its settings and its [`Opener`](super::opener::Opener).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// A Rust program or `concord start`.
    Application,
    /// `concord serve`.
    Server,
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
            Self::Server | Self::ServerStandIn => true,
            Self::Application | Self::StandIn | Self::Command => false,
        }
    }

    /// Returns whether the process hands the directory to any program that wants it.
    pub const fn stands_in(self) -> bool {
        match self {
            Self::ServerStandIn | Self::StandIn | Self::Command => true,
            Self::Application | Self::Server => false,
        }
    }
}
