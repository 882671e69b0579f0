//! `concord etcd`, and the program under the name `etcd`: a node with the command line of etcd.
//!
//! ```text
//!   arguments, ETCD_*, YAML ── given ── translate ──▶ settings ──▶ check, adopt the data of etcd ──▶ the ordinary start
//! ```
//!
//! This module only translates. Every check of a flag comes before the first change of the data directory.

mod check;
mod file;
mod flags;
mod force;
mod given;
mod obstacles;
mod self_signed;
mod stored_urls;
#[cfg(test)]
mod tests;
mod translate;
mod values;

use std::ffi::OsString;
use std::path::Path;

use crate::args::Output;
use crate::error::CliError;
use crate::output::Out;
use concord_kv::config::Founder;
use concord_raft::os::OsDisk;

use self::given::{Given, Request};
use super::{config, start};
use crate::{Config, EtcdConfig, Loaded, Loader};

/// Runs the command line of etcd with these arguments.
pub(super) fn run(arguments: Vec<OsString>) -> Result<(), CliError> {
    let arguments: Result<Vec<String>, _> = arguments.into_iter().map(OsString::into_string).collect();
    let mut arguments = arguments.map_err(|_| CliError::Usage("an argument is not UTF-8".to_owned()))?;
    let is_check = arguments
        .extract_if(.., |word| word == "--check" || word == "-check")
        .count()
        > 0;
    let variables: Vec<(String, String)> = config::environment().collect();
    let text = match given::read(&arguments, &variables).map_err(CliError::Usage)? {
        Request::Start(given) if is_check => return check::run(&given, variables),
        Request::Start(given) => return serve(&given, arguments, variables),
        Request::Help => flags::help(),
        Request::Version => format!(
            "etcd Version: {}\nConcord Version: {}\n",
            EtcdConfig::new("").version,
            env!("CARGO_PKG_VERSION")
        ),
    };
    let mut out = Out::new(Output::Table);
    out.bytes(text.as_bytes())?;
    out.flush()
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
    fn new(given: &Given, mut variables: Vec<(String, String)>) -> Result<Self, CliError> {
        let translation = translate::translate(given).map_err(CliError::Usage)?;
        // The image sets these two. They would lead to an empty store beside the data of etcd, and to a port that the
        // flags of etcd do not open.
        let has_http = variables.iter().any(|(name, _)| name == "CONCORD_HTTP_ENABLED");
        variables
            .retain(|(name, _)| name != "CONCORD_DATA_DIR" && (has_http || name != "CONCORD_HTTP_LISTEN"));
        let mut loader = Loader::new().defaults(translation.defaults);
        loader.skips_certificates = self_signed::is_used(given);
        loader.is_etcd = true;
        let is_file = |(name, path): &&(String, String)| name == "CONCORD_CONFIG" && !path.is_empty();
        if let Some((_, path)) = variables.iter().find(is_file) {
            loader = loader.file(path);
        }
        let mut loaded = loader
            .environment(variables)
            .overrides(translation.flags)
            .load()?;
        let config = &mut loaded.config;
        // Any other node starts again behind its handle, where the stored URLs are not read.
        let is_restarted_here = config.peers.as_ref().is_some_and(|peers| peers.members_only);
        if let Some(etcd) = &mut config.etcd {
            etcd.follows_member_update = is_restarted_here;
            match given.text("quota-backend-bytes") {
                Some(text) if text.starts_with('-') => etcd.quota_bytes = None,
                Some(_) | None => etcd.quota_bytes = translate::quota(given).or(etcd.quota_bytes),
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

/// Reads the settings again, with the file that the arguments name.
fn reload(arguments: &[String], variables: &[(String, String)]) -> Result<Loaded, CliError> {
    match given::read(arguments, variables).map_err(CliError::Usage)? {
        Request::Start(given) => Ok(Plan::new(&given, variables.to_vec())?.loaded),
        Request::Help | Request::Version => Err(CliError::Usage("the settings start no node".to_owned())),
    }
}

fn serve(given: &Given, arguments: Vec<String>, variables: Vec<(String, String)>) -> Result<(), CliError> {
    let plan = Plan::new(given, variables.clone())?;
    let load = Box::new(move || reload(&arguments, &variables));
    let data_dir = &plan.loaded.config.data_dir.clone();
    if !has_identity(data_dir) && !data_dir.join("member").exists() {
        plan.first_id.clone().map_err(CliError::Usage)?;
    }
    let prepare_again = |config: &mut Config| {
        if has_identity(&config.data_dir) {
            stored_urls::apply(given, config, false);
        }
    };
    let prepare_first = |config: &mut Config| {
        for note in &plan.notes {
            tracing::warn!("{note}");
        }
        let is_adopted = prepare(given, config)?;
        self_signed::provide(given).map_err(refused)?;
        if has_identity(&config.data_dir) {
            stored_urls::apply(given, config, is_adopted);
        }
        if !is_adopted {
            obstacles::check_own_host(given, config).map_err(CliError::Usage)?;
        }
        if !has_identity(&config.data_dir) && config.node_id.is_none() {
            plan.first_id.map_err(CliError::Usage)?;
        }
        if let Some(peers) = &mut config.peers {
            peers.founder = plan.founder;
        }
        Ok(())
    };
    start::run_with(plan.loaded, load, prepare_first, &prepare_again)
        .inspect_err(|_| concord_etcd::adopt::remove_unused_member_directory(data_dir))
}

/// Whether a node of Concord has started in this directory. Its id is then fixed.
fn has_identity(data_dir: &Path) -> bool {
    concord_raft::offline::node_files(data_dir, &OsDisk)
        .join("identity")
        .exists()
}

/// Does what the flags ask of the data directory. Returns whether it has adopted data of etcd.
fn prepare(given: &Given, config: &Config) -> Result<bool, CliError> {
    let is_forced = given.is_on("force-new-cluster");
    check::before_adoption(given, config)?;
    let source = check::source(given, &config.data_dir);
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
