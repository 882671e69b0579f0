//! Commands that need the settings of a node. The surrounding program provides them.

use std::path::Path;
use std::sync::OnceLock;

use concord_kv::config::S3Config;
use concord_kv::interface::directory::SettingsFile;

use crate::args::{ConfigCommand, ServeArgs, StartArgs};
use crate::error::CliError;

/// The functions of the surrounding program.
#[derive(Clone, Copy, Debug)]
pub struct NodeCommands {
    /// `concord start`: runs a node until it is stopped.
    pub start: fn(&StartArgs) -> Result<(), CliError>,
    /// `concord config ...`
    pub config: fn(&ConfigCommand) -> Result<(), CliError>,
    /// Returns access to the bucket of this URL, by the settings in a file and in the environment.
    pub bucket: fn(url: &str, config: Option<&Path>) -> Result<Option<S3Config>, CliError>,
}

/// Shared by the whole process, which has one command line.
static COMMANDS: OnceLock<NodeCommands> = OnceLock::new();

pub(crate) fn provide(commands: NodeCommands) {
    // A second command line in the same process has the same surrounding program.
    let _ = COMMANDS.set(commands);
}

pub(crate) fn commands() -> Result<&'static NodeCommands, CliError> {
    COMMANDS.get().ok_or_else(missing)
}

type Serve = fn(&ServeArgs) -> Result<(), CliError>;

/// [`NodeCommands`] is released, and cannot grow.
static SERVE: OnceLock<Serve> = OnceLock::new();

/// Provides `concord serve`. Call it before [`main`](crate::main).
pub fn provide_serve(serve: Serve) {
    SERVE.get_or_init(|| serve);
}

pub(crate) fn has_serve() -> bool {
    SERVE.get().is_some()
}

pub(crate) fn serve(args: &ServeArgs) -> Result<(), CliError> {
    SERVE.get().ok_or_else(missing)?(args)
}

type ReadSettings = fn(&Path) -> Result<Option<SettingsFile>, CliError>;

static READ_SETTINGS: OnceLock<ReadSettings> = OnceLock::new();

/// Provides the reader of `concord.toml` in a data directory. Call it before [`main`](crate::main).
pub fn provide_settings_file(read: ReadSettings) {
    READ_SETTINGS.get_or_init(|| read);
}

pub(crate) fn settings_file(directory: &Path) -> Result<Option<SettingsFile>, CliError> {
    READ_SETTINGS.get().map_or(Ok(None), |read| read(directory))
}

fn missing() -> CliError {
    CliError::Usage("this program contains no server to run".to_owned())
}
