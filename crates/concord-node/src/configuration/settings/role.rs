//! The kind of process that opens a data directory. Decisions match on it, and not on the fields from which it follows.

/// The kind of process that opens a directory. [`Opener`](super::opener::Opener) says what it does there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// A Rust program, or `concord start`.
    Application,
    /// `concord serve`. In the directory of an application, it keeps to the settings of that.
    Server,
    /// A Rust program with `Config::stand_in()`.
    StandIn,
    /// A command with `--dir`.
    Command,
}
