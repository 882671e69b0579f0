//! `concord etcd`, and the program under the name `etcd`: a node with the command line of etcd.
//!
//! ```text
//!   arguments, ETCD_*, YAML ── flags ── translate ──▶ settings ──▶ check, adopt the data of etcd ──▶ the ordinary start
//! ```
//!
//! `concord-server` starts the node. Every check of a flag comes before the first change of the data directory.

mod check;
mod file;
mod flag_table;
mod flags;
mod force;
mod obstacles;
mod self_signed;
mod stored_urls;
#[cfg(test)]
mod tests;
mod translate;
mod values;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use concord_kv::Config;
use concord_kv::config::{EtcdConfig, Founder};
use concord_kv::interface::load::Values;
use concord_raft::os::OsDisk;

use self::flags::{Flags, Request};
use crate::args::Output;
use crate::config::{self, Loaded, Loader, node_of};
use crate::error::CliError;
use crate::output::Out;

/// Returns the arguments for etcd, if the program has this name or this command.
pub(crate) fn arguments(mut arguments: impl Iterator<Item = OsString>) -> Option<Vec<OsString>> {
    let has_name = Path::new(&arguments.next()?)
        .file_name()
        .is_some_and(|name| name == "etcd" || name == "etcd.exe");
    (has_name || arguments.next()? == "etcd").then(|| arguments.collect())
}

/// Reads the command line of etcd. Returns the start that it asks for, or answers it here.
pub(crate) fn run(arguments: Vec<OsString>) -> Result<Option<(EtcdCommand, Loaded)>, CliError> {
    let arguments: Result<Vec<String>, _> = arguments.into_iter().map(OsString::into_string).collect();
    let mut arguments = arguments.map_err(|_| CliError::Usage("an argument is not UTF-8".to_owned()))?;
    let is_check = arguments
        .extract_if(.., |word| word == "--check" || word == "-check")
        .count()
        > 0;
    let variables: Vec<(String, String)> = config::environment().collect();
    let text = match flags::read(&arguments, &variables).map_err(CliError::Usage)? {
        Request::Start(flags) if is_check => return check::run(&flags, variables).map(|()| None),
        Request::Start(flags) => return EtcdCommand::new(flags, arguments, variables).map(Some),
        Request::Help => flag_table::help(),
        Request::Version => format!(
            "etcd Version: {}\nConcord Version: {}\n",
            EtcdConfig::new("").version,
            env!("CARGO_PKG_VERSION")
        ),
    };
    let mut out = Out::new(Output::Table);
    out.bytes(text.as_bytes())?;
    out.flush().map(|()| None)
}

/// The settings of a start.
#[derive(Debug)]
struct Plan {
    loaded: Loaded,
    /// The id of the node if it has no data yet, or why it cannot start then.
    first_id: Result<Option<u64>, String>,
    founder: Option<Founder>,
    notes: Vec<String>,
}

impl Plan {
    fn new(flags: &Flags, mut variables: Vec<(String, String)>) -> Result<Self, CliError> {
        let translation = translate::translate(flags).map_err(CliError::Usage)?;
        // The image sets these two. They would lead to an empty store beside the data of etcd, and to a port that the
        // flags of etcd do not open.
        let has_http = variables.iter().any(|(name, _)| name == "CONCORD_HTTP_ENABLED");
        variables
            .retain(|(name, _)| name != "CONCORD_DATA_DIR" && (has_http || name != "CONCORD_HTTP_LISTEN"));
        let mut loader = Loader::new().defaults(translation.defaults);
        loader.skips_certificates = self_signed::is_used(flags);
        loader.is_etcd = true;
        let is_file = |(name, path): &&(String, String)| name == "CONCORD_CONFIG" && !path.is_empty();
        if let Some((_, path)) = variables.iter().find(is_file) {
            loader = loader.file(path);
        }
        let mut loaded = loader
            .environment(variables)
            .overrides(translation.overrides)
            .load()?;
        let config = &mut loaded.values;
        // Any other node starts again behind its handle, where the stored URLs are not read.
        let is_restarted_here = config.node.peers.as_ref().is_some_and(|peers| peers.members_only);
        if let Some(etcd) = &mut config.etcd {
            etcd.follows_member_update = is_restarted_here;
            match flags.text("quota-backend-bytes") {
                Some(text) if text.starts_with('-') => etcd.quota_bytes = None,
                Some(_) | None => etcd.quota_bytes = translate::quota(flags).or(etcd.quota_bytes),
            }
        }
        Ok(Self {
            loaded,
            first_id: translation.first_id,
            founder: translation.founder,
            notes: translation.notes,
        })
    }
}

/// What a start with the command line of etcd needs besides its settings.
#[derive(Debug)]
pub struct EtcdCommand {
    flags: Flags,
    arguments: Vec<String>,
    variables: Vec<(String, String)>,
    data_dir: PathBuf,
    /// The id of the node if it has no data yet, or why it cannot start then.
    first_id: Result<Option<u64>, String>,
    founder: Option<Founder>,
    notes: Vec<String>,
}

impl EtcdCommand {
    fn new(
        flags: Flags,
        arguments: Vec<String>,
        variables: Vec<(String, String)>,
    ) -> Result<(Self, Loaded), CliError> {
        let Plan {
            loaded,
            first_id,
            founder,
            notes,
        } = Plan::new(&flags, variables.clone())?;
        let data_dir = loaded.values.node.data_dir.clone();
        if !has_identity(&data_dir) && !data_dir.join("member").exists() {
            first_id.clone().map_err(CliError::Usage)?;
        }
        let command = Self {
            flags,
            arguments,
            variables,
            data_dir,
            first_id,
            founder,
            notes,
        };
        Ok((command, loaded))
    }

    /// Reads the settings again, with the file that the arguments name.
    pub fn load(&self) -> Result<Loaded, CliError> {
        match flags::read(&self.arguments, &self.variables).map_err(CliError::Usage)? {
            Request::Start(flags) => Ok(Plan::new(&flags, self.variables.clone())?.loaded),
            Request::Help | Request::Version => Err(CliError::Usage("the settings start no node".to_owned())),
        }
    }

    /// Prepares the data directory and the settings for the first start of the node. The log must have started.
    pub fn prepare(&self, config: &mut Values) -> Result<(), CliError> {
        for note in &self.notes {
            tracing::warn!("{note}");
        }
        let is_adopted = prepare_directory(&self.flags, &node_of(config))?;
        self_signed::provide(&self.flags).map_err(refused)?;
        if has_identity(&self.data_dir) {
            stored_urls::apply(&self.flags, config, is_adopted);
        }
        if !is_adopted {
            obstacles::check_own_host(&self.flags, &config.node).map_err(CliError::Usage)?;
        }
        if !has_identity(&self.data_dir) && config.node.node_id.is_none() {
            self.first_id.clone().map_err(CliError::Usage)?;
        }
        if let Some(peers) = &mut config.node.peers {
            peers.founder.clone_from(&self.founder);
        }
        Ok(())
    }

    /// Prepares the settings for a further start of the node in this process.
    pub fn prepare_again(&self, config: &mut Values) {
        if has_identity(&self.data_dir) {
            stored_urls::apply(&self.flags, config, false);
        }
    }

    /// Removes what a failed start has left unused in the data directory.
    pub fn clean_up(&self) {
        concord_etcd::adopt::remove_unused_member_directory(&self.data_dir);
    }
}

/// Whether a node of Concord has started in this directory. Its id is then fixed.
fn has_identity(data_dir: &Path) -> bool {
    concord_raft::offline::node_files(data_dir, &OsDisk)
        .join("identity")
        .exists()
}

/// Does what the flags ask of the data directory. Returns whether it has adopted data of etcd.
fn prepare_directory(flags: &Flags, config: &Config) -> Result<bool, CliError> {
    let is_forced = flags.is_on("force-new-cluster");
    check::before_adoption(flags, config)?;
    let source = check::source(flags, &config.data_dir);
    let adopted = concord_etcd::adopt::adopt(&source).map_err(|error| refused(error.to_string()))?;
    concord_etcd::adopt::create_member_directory(&config.data_dir)
        .map_err(|error| refused(error.to_string()))?;
    if is_forced && adopted.is_none() && has_identity(&config.data_dir) {
        force::new_cluster(config).map_err(|error| refused(format!("--force-new-cluster: {error}")))?;
    }
    Ok(adopted.is_some())
}

fn refused(message: String) -> CliError {
    CliError::Request {
        code: "refused",
        message,
    }
}
