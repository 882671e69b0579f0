//! `concord backup list`: the backups and the archives of all endpoints.

use std::collections::BTreeMap;

use concord_core::ids::{Revision, Timestamp};
use concord_kv::backup::{ArchiveStatus, ListedBackup};
use concord_kv::interface::admin::{BackupsAnswer, ListBackups};
use serde::Serialize;

use super::time;
use crate::error::CliError;
use crate::output::{Out, or_empty};
use crate::session::Session;

/// The backups of all endpoints.
#[derive(Default, Serialize)]
struct Listing {
    backups: Vec<At<ListedBackup>>,
    archives: Vec<At<ArchiveStatus>>,
    failed: Vec<Failure>,
}

/// A part of the answer of one endpoint.
#[derive(Serialize)]
struct At<T> {
    #[serde(flatten)]
    item: T,
    endpoint: String,
}

#[derive(Serialize)]
struct Failure {
    endpoint: String,
    error: String,
}

/// Each node has its own backups, unless several nodes share a bucket. All given endpoints are therefore
/// asked.
pub(super) async fn list(Session { target, out, .. }: &mut Session) -> Result<(), CliError> {
    let nodes = target.each();
    let mut listing = Listing::default();
    let mut backups = BTreeMap::new();
    let mut failure = None;
    for (node, endpoint) in nodes.iter().zip(target.endpoints()) {
        let answer = match async { node.patient().await?.ask(ListBackups).await }.await {
            Ok(answer) => answer,
            Err(error) => {
                listing.failed.push(Failure {
                    endpoint: endpoint.clone(),
                    error: error.to_string(),
                });
                failure.get_or_insert(error);
                continue;
            }
        };
        if nodes.len() == 1 {
            return show_one(out, &answer);
        }
        listing.archives.extend(answer.archive.map(|item| At {
            item,
            endpoint: endpoint.clone(),
        }));
        for item in answer.backups {
            // The name of a backup contains its time and its node. If two nodes list the same name, they
            // share the backup.
            backups.entry(item.name.clone()).or_insert(At {
                item,
                endpoint: endpoint.clone(),
            });
        }
    }
    if let Some(failure) = failure
        && listing.failed.len() == nodes.len()
    {
        return Err(failure.into());
    }
    listing.backups = backups.into_values().collect();
    show_all(out, &listing)
}

const HEAD: [&str; 7] = [
    "NAME",
    "REVISION",
    "KEYS",
    "BYTES",
    "CREATED BY",
    "ENCRYPTION",
    "STATE",
];

fn show_one(out: &mut Out, answer: &BackupsAnswer) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(answer);
    }
    out.table(&HEAD, answer.backups.iter().map(row))?;
    answer
        .archive
        .iter()
        .try_for_each(|archive| show_archive(out, archive, ""))
}

fn show_all(out: &mut Out, listing: &Listing) -> Result<(), CliError> {
    if out.is_json() {
        return out.body(listing);
    }
    let head = Vec::from_iter(HEAD.into_iter().chain(["NODE AT"]));
    let rows = listing
        .backups
        .iter()
        .map(|at| [row(&at.item), vec![at.endpoint.clone()]].concat());
    out.table(&head, rows)?;
    for Failure { endpoint, error } in &listing.failed {
        out.line(format!("cannot list the backups of {endpoint}: {error}"))?;
    }
    let mut archives = listing.archives.iter();
    archives.try_for_each(|at| show_archive(out, &at.item, &format!(" at {}", at.endpoint)))
}

fn row(listed: &ListedBackup) -> Vec<String> {
    let backup = listed.backup.as_ref().ok();
    vec![
        listed.name.clone(),
        or_empty(backup.map(|backup| backup.revision)),
        or_empty(backup.and_then(|backup| backup.counts.get("keys"))),
        or_empty(backup.map(|backup| backup.file_bytes)),
        or_empty(backup.map(|backup| &backup.product)),
        or_empty(backup.map(|backup| backup.key_id.as_deref().unwrap_or("plain"))),
        listed
            .backup
            .as_ref()
            .err()
            .map_or("readable", String::as_str)
            .to_owned(),
    ]
}

fn show_archive(out: &mut Out, archive: &ArchiveStatus, at: &str) -> Result<(), CliError> {
    let state = |(revision, at): (Revision, Timestamp)| format!("revision {revision} ({})", time(at));
    let span = match archive.oldest.zip(archive.newest) {
        Some((oldest, newest)) => format!("{} to {}", state(oldest), state(newest)),
        None => "nothing yet".to_owned(),
    };
    out.line(format!("archive {}{at}: {span}", archive.location))?;
    if let Some(proven) = archive.proven {
        out.line(format!("  a replay proved {}", state(proven)))?;
    }
    let findings = archive.gaps.iter().chain(&archive.missing);
    let mut findings = findings.chain(&archive.damage).chain(&archive.error);
    findings.try_for_each(|finding| out.line(format!("  {finding}")))
}
