//! What the commands of `concord` ask about a directory, and record in it, without opening it.

use std::path::Path;

use concord_node::OpenError;
use concord_node::config::Config;
use concord_node::directory::{self, Opener, ProgramState, Role, Survey};

use super::directory::{Directory, RECORD};
use crate::concord::Concord;

/// A directory that a command has opened.
#[derive(Debug)]
#[non_exhaustive]
pub struct Opened {
    /// The handle.
    pub db: Concord,
    /// The state of the program at that moment.
    pub program: ProgramState,
    /// Whether the command has loaded the store only to read it.
    pub is_reader: bool,
    /// Whether it has reached `concord serve`, or why not. `None` if it has not tried.
    pub server: Option<Result<(), String>>,
    /// What its user must know about the answers.
    pub notes: Vec<String>,
}

/// Looks at the directory of `config` for a command, and changes nothing.
pub fn survey(config: &Config) -> Survey {
    Directory::at(&config.data_dir).survey(config, Opener::Command)
}

/// Returns whether a process with these settings stands in for the program of its directory.
pub fn stands_in(config: &Config) -> bool {
    let role = Role::of(config, Opener::Program);
    if role == Role::Application {
        return false;
    }
    let found = survey(config);
    if !found.has_store() {
        return false;
    }
    if role == Role::StandIn || found.member_by().is_some() {
        return true;
    }
    if let Some(recorded) = found.recorded_role() {
        return recorded != Role::Server;
    }
    // No program is recorded after a restore, an earlier release or a killed first start. The server is then the program
    // only if `concord.toml` or the last owner says so.
    !config.is_of_file() && !Directory::at(&config.data_dir).record().is_on_demand
}

/// Checks that `concord serve` with these settings could own its directory, and changes nothing.
///
/// # Errors
///
/// Why it could not.
pub fn check_server(config: &Config) -> Result<(), OpenError> {
    let directory = Directory::at(&config.data_dir);
    let opener = if stands_in(config) {
        Opener::Command
    } else {
        Opener::Program
    };
    let survey = directory.survey(config, opener);
    survey
        .to_own()
        .map(drop)
        .map_err(|refusal| directory.refusal(refusal, true))
}

/// Records that a restore has created a directory, so that the server need not stand in for an unknown program.
pub fn note_restore(data_dir: &Path) {
    Directory::at(data_dir).change_record(|record| record.is_on_demand = true);
}

/// Records that an operator has made a stopped directory a cluster of one node, so that commands may own it.
///
/// # Errors
///
/// The error of the disk.
pub fn forget_cluster(data_dir: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(data_dir.join(RECORD)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => directory::forget_cluster(data_dir),
    }
}
