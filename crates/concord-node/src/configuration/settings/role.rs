//! The kind of process that opens a data directory. Decisions match on it, and not on the fields from which it follows.

use super::opener::Opener;
use crate::configuration::config::Config;

/// The kind of process that opens a directory. [`Opener`] says what it does there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// A Rust program, or `concord start`.
    Application,
    /// `concord serve`. In the directory of an application, it keeps to the settings of that.
    Server,
    /// A Rust program with [`Config::stand_in()`].
    StandIn,
    /// A command with `--dir`.
    Command,
}

impl Role {
    /// Returns the role of a process that comes with these settings.
    pub const fn of(config: &Config, opener: Opener) -> Self {
        if config.is_on_demand {
            return Self::Server;
        }
        if config.stands_in {
            return Self::StandIn;
        }
        if opener.is_command() {
            return Self::Command;
        }
        Self::Application
    }
}

impl Config {
    /// Returns the role that the survey has found, or else the one that these settings ask for.
    pub(crate) fn role(&self) -> Role {
        self.standing
            .role
            .unwrap_or_else(|| Role::of(self, Opener::Program))
    }
}
