//! Derives the role of a process from its settings.

use super::Config;
use crate::configuration::settings::opener::Opener;
use crate::configuration::settings::role::Role;

impl Role {
    /// Returns the role of a process that comes with these settings.
    pub const fn of(config: &Config, opener: Opener) -> Self {
        if config.is_on_demand && opener.is_command() {
            return Self::ServerStandIn;
        }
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
        self.run_mode
            .role
            .unwrap_or_else(|| Role::of(self, Opener::Program))
    }
}
