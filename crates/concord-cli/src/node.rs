//! The commands that run a node. This crate reads their settings, and returns them to `concord-server`.

use concord_kv::interface::load::Values;

use crate::args::{ServeArgs, StartArgs};
use crate::config::{self, Loaded};
use crate::error::CliError;
use crate::etcd::EtcdCommand;

/// A command that the caller of [`main`](crate::main) must run.
#[derive(Debug)]
pub enum NodeCommand {
    /// `concord start`, with its settings.
    Start(Box<StartCommand>, Box<Loaded>),
    /// `concord serve`. Its settings are read later, by the process that has locked the directory.
    Serve(ServeArgs),
    /// `concord etcd`, or the program under the name `etcd`, with its settings.
    Etcd(Box<EtcdCommand>, Box<Loaded>),
}

/// What `concord start` needs besides its settings.
#[derive(Debug)]
pub struct StartCommand(pub(crate) StartArgs);

impl StartCommand {
    /// Reads the settings from the file, the environment and the flags.
    pub fn load(&self) -> Result<Loaded, CliError> {
        Ok(config::loader(&self.0).load()?)
    }

    /// Notes whether the settings come from `concord.toml` in the data directory.
    pub fn prepare(&self, values: &mut Values) {
        if let Some(own) = &self.0.config {
            config::note_own_file(values, own);
        }
    }
}
