//! Selects the flags, variables and files from which a command reads the settings of a node.

use std::path::Path;

use concord_kv::config::S3Config;

use super::load::{Loader, Overrides};
use crate::args::StartArgs;
use crate::error::CliError;

/// Returns the loader of `concord start`. Flags override the environment, which overrides the file.
pub(crate) fn loader(args: &StartArgs) -> Loader {
    let mut flags = Overrides::new();
    flags.set("--profile", "profile", args.profile.as_deref());
    flags.set("--data-dir", "data_dir", args.data_dir.as_deref());
    flags.set("--node-id", "node_id", args.node_id.as_deref());
    flags.set("--http", "http.listen", args.http.as_deref());
    flags.set("--etcd", "etcd.listen", args.etcd.as_deref());
    flags.set("--peer", "peers.listen", args.peer.as_deref());
    flags.set("--advertise", "peers.advertise", args.advertise.as_deref());
    flags.set_list("--seeds", "peers.seeds", &args.seeds);
    flags.set("--join", "peers.join", args.join.as_deref());
    flags.set("--gossip", "peers.gossip.listen", args.gossip.as_deref());
    flags.set_list("--gossip-seeds", "peers.gossip.seeds", &args.gossip_seeds);
    flags.set("--expect", "peers.expect", args.expect.as_deref());
    flags.set("--discover", "peers.discover", args.discover.then_some("true"));
    flags.set("--replica", "peers.replica", args.replica.then_some("true"));
    flags.set(
        "--cluster-secret-file",
        "peers.secret_file",
        args.cluster_secret_file.as_deref(),
    );
    flags.set(
        "--compression",
        "compression.enabled",
        args.compression.as_deref(),
    );
    flags.set("--log-format", "logging.format", args.log_format.as_deref());
    flags.set("--log", "logging.filter", args.log.as_deref());
    let loader = Loader::new().environment(environment()).overrides(flags);
    match &args.config {
        Some(path) => loader.file(path),
        None => loader,
    }
}

/// Returns the variables that may be settings. A value that is not UTF-8 is kept, so that it is rejected instead of
/// ignored.
pub(crate) fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
}

/// Returns how to access a bucket, according to the settings of a node in the file `config` and in the environment.
pub(crate) fn bucket(url: &str, config: Option<&Path>) -> Result<Option<S3Config>, CliError> {
    let mut flags = Overrides::new();
    flags.set("FILE", "backup.s3.url", Some(url));
    let mut loader = Loader::new().environment(environment()).overrides(flags);
    if let Some(path) = config {
        loader = loader.file(path);
    }
    Ok(loader.bucket()?)
}
