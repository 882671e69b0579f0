//! `concord backup continue`: declares that the instances of an open cluster record are lost.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_core::Store;
use concord_kv::config::S3Config;
use concord_raft::Continuation;
use concord_raft::backup::{BackupRepository, EncryptionKeys};
use concord_raft::os::{BackupDisk, OsEntropy};
use serde_json::json;

use crate::args::LocalArgs;
use crate::error::CliError;
use crate::escape::shown;
use crate::output::Out;

/// How long the address of a member may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn run(
    place: &Path,
    (is_confirmed, is_older_copy): (bool, bool),
    (config, keys): (Option<&Path>, EncryptionKeys),
    local: LocalArgs,
) -> Result<(), CliError> {
    let backups = match place.to_str().filter(|text| S3Config::is_url(text)) {
        Some(url) => super::place::bucket(url, config, &keys)?,
        None => BackupRepository::directory(place, Arc::new(BackupDisk::default())).with_keys(keys),
    };
    let found = Continuation::of(&backups)?.replayed::<Store>()?;
    let found = if is_older_copy {
        found.of_older_copy()
    } else {
        found
    };
    let listening = match found.is_awaited {
        true => listening(&found.members),
        false => Vec::new(),
    };
    let is_done = is_confirmed && found.is_awaited;
    if is_done {
        found.confirm(&OsEntropy)?;
    }
    let mut out = Out::new(local.output);
    if out.is_json() {
        out.json(&json!({
            "epoch": found.epoch,
            "cluster_id": format!("{:032x}", found.cluster_id),
            "members": found.members,
            "listening": listening,
            "revision": found.newest.map(|newest| newest.revision.get()),
            "state_at_ms": found.newest.map(|newest| newest.at.get()),
            "needed": found.is_awaited,
            "damage": found.damage,
            "done": is_done,
        }))?;
    } else {
        print(&mut out, &found, &listening, is_done)?;
    }
    out.flush()?;
    match found.is_awaited && !is_done {
        true => Err(CliError::Usage(
            "nothing was changed; to continue from the archive, add --yes".to_owned(),
        )),
        false => Ok(()),
    }
}

/// Returns the addresses that accept a connection. A new instance may have the address of a former one, and silence does
/// not prove that a member has ended. So the result only informs the operator.
fn listening(addresses: &[String]) -> Vec<&str> {
    let accepts = |address: &str| {
        let mut targets = address.to_socket_addrs().into_iter().flatten();
        targets.any(|target| TcpStream::connect_timeout(&target, CONNECT_TIMEOUT).is_ok())
    };
    std::thread::scope(|scope| {
        let attempts = addresses.iter().map(String::as_str);
        let attempts = attempts.map(|address| scope.spawn(move || accepts(address).then_some(address)));
        let attempts: Vec<_> = attempts.collect();
        attempts
            .into_iter()
            .filter_map(|attempt| attempt.join().ok()?)
            .collect()
    })
}

fn print(out: &mut Out, found: &Continuation, listening: &[&str], is_done: bool) -> Result<(), CliError> {
    out.facts([
        ("cluster", format!("{:032x}", found.cluster_id)),
        ("epoch", found.epoch.to_string()),
        (
            "archive up to",
            found
                .newest
                .map_or_else(|| "nothing".to_owned(), |newest| newest.to_string()),
        ),
    ])?;
    if let Some(damage) = &found.damage {
        out.line(shown(&format!("{:<18} {damage}", "damaged")))?;
    }
    if !found.is_awaited && found.is_given_up {
        return out.line("done already: the cluster was given up, and the next instance continues from this state with a higher revision");
    }
    if !found.is_awaited {
        return out.line("nothing to do: the next instance continues by itself. If this location is an older copy, add --older-copy");
    }
    for address in &found.members {
        let state = match listening.contains(&address.as_str()) {
            true => "accepts connections",
            false => "does not answer this machine",
        };
        out.line(format!("{:<18} {address} {state}", "last member"))?;
    }
    if !listening.is_empty() {
        out.line("warning: the cluster may still run. Check with `concord status` that these are new instances that wait")?;
    }
    out.line("lost: all later writes, unless an instance with its data directory still runs")?;
    out.line(match is_done {
        true => "done: an instance continues when this has stood for 15 s, or for cluster.takeover_after. A cluster that still works keeps running",
        false => "make sure that the former instances have ended: if they run without the bucket, they still serve clients",
    })
}
