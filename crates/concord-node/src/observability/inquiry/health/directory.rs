//! The checks of a data directory on this machine: `settings`, and its backups and archive if no process runs for long.
//!
//! They concern only the node that is asked, so no member is asked for them.

use std::time::Duration;

use concord_core::ids::Revision;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;

use super::HealthFinding;
use super::HealthLevel::{self, Degraded, Warning};
use super::checks::{Check, length};
use super::trials::Occasion;
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::directory_facts::StoppedFiles;

pub(super) const SETTINGS: &str = "settings";
const BACKUPS: &str = "backups";
const ARCHIVE: &str = "archive";
const ARCHIVE_SUFFICES: &str = "no backup is scheduled; the continuous archive is intact";

/// The last revision of the archive and the revision that it must have, or why the archive cannot be read.
pub(super) type ArchiveRead = Result<(u64, u64), String>;

/// Lets a server that a client has started finish its overdue work, and read its archive.
///
/// Such a server may have started for this check, after a long rest. It rarely runs for long enough to prove its archive.
/// `None`: it is another node, it has no archive, or the work takes over half of the caller's time and continues.
pub(super) async fn catch_up(node: &LocalNode, occasion: Occasion) -> Option<ArchiveRead> {
    if occasion == Occasion::Routine || node.service().node().only_reads() {
        return None;
    }
    let is_plain_server = node.running().is_plain_server.get().cloned()?;
    if !node.running().blocking(move || is_plain_server()).await.ok()? {
        return None;
    }
    let times = (Duration::ZERO, node.request_timeout() / 2);
    let read = node
        .running()
        .trials
        .overdue
        .run(times, finish_and_read(node.clone()));
    read.await?.transpose()
}

async fn finish_and_read(node: LocalNode) -> Result<Option<(u64, u64)>, String> {
    let revision = node.service().last_write();
    // A damaged backup counts until it was read. The trial of the backups reports an error.
    drop(node.find_newest_backup().await);
    node.finish_overdue().await;
    let Some(past) = node.past() else {
        return Ok(None);
    };
    let end = match past.read_newest().await {
        Ok(end) => end,
        // A merge may have replaced a file meanwhile.
        Err(_) => past.read_newest().await.map_err(|error| error.to_string())?,
    };
    Ok(Some((end.get(), revision.get())))
}

/// Returns the findings of a server that has read its archive.
fn check_served(node: &LocalNode, read: ArchiveRead) -> Vec<HealthFinding> {
    let mut backups = Check::new(BACKUPS);
    let mut archive = Check::new(ARCHIVE);
    match read {
        Ok((end, revision)) => check_archive(Ok(Revision::new(end)), Revision::new(revision), &mut archive),
        Err(error) => check_archive(Err(error), Revision::EMPTY, &mut archive),
    }
    let is_intact = archive.found.iter().all(|found| found.level == HealthLevel::Ok);
    if is_intact && node.service().backups().interval().is_none() {
        backups.or_ok(ARCHIVE_SUFFICES.to_owned());
    }
    [backups.found, archive.found].concat()
}

/// Returns the findings of a node that only reads. Its other checks assume that it writes the backups and the archive.
fn check_stopped(node: &LocalNode, files: &StoppedFiles) -> Vec<HealthFinding> {
    let (mut backups, mut archive) = (Check::new(BACKUPS), Check::new(ARCHIVE));
    let revision = node.service().last_write();
    // A lost folder looks like one that this process lacks. Neither shows that the store can be restored.
    if let Some(gap) = &files.gaps.archive {
        archive.add(Degraded, "this command cannot read the archive".to_owned(), gap);
    } else if let Some(read) = &files.archive {
        check_archive(
            read.as_ref().copied().map_err(ToString::to_string),
            revision,
            &mut archive,
        );
    }
    if let Some(gap) = &files.gaps.scheduled_backups {
        backups.add(
            Degraded,
            "this command cannot read the scheduled backups".to_owned(),
            gap,
        );
    } else if files.are_backups_read {
        match node.service().backups().interval() {
            Some(interval) => check_schedule(files, revision, interval, &mut backups),
            None if archive.found.iter().any(|found| found.level == HealthLevel::Ok) => {
                backups.or_ok(ARCHIVE_SUFFICES.to_owned());
            }
            None => {}
        }
    }
    [backups.found, archive.found].concat()
}

fn check_archive(read: Result<Revision, String>, revision: Revision, check: &mut Check) {
    match read {
        Ok(end) if end >= revision => {
            check.or_ok(format!(
                "the files of the archive are intact, and have revision {end}"
            ));
        }
        Ok(end) => check.add(
            Degraded,
            format!("the archive ends with revision {end}, and lacks the writes up to revision {revision}"),
            "run `concord backup create`. Any other process that writes the directory also completes the archive",
        ),
        Err(error) => check.add(
            Degraded,
            format!("the archive cannot restore the newest state: {error}"),
            "run `concord backup create`, which also writes a new base, and check the directory or bucket",
        ),
    }
}

/// A backup of any age is good enough if it has the last revision.
fn check_schedule(files: &StoppedFiles, revision: Revision, interval: Duration, check: &mut Check) {
    let advice =
        "run `concord backup create`. Scheduled backups are only made while a process runs the store";
    let interval = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
    let due = format!("one is due every {}", length(interval));
    let Some((created_at, saved)) = files.newest_backup else {
        return check.add(Degraded, format!("there is no intact backup; {due}"), advice);
    };
    let age = OsClock.now().since(created_at).get();
    let message = format!("the newest backup is {} old", length(age));
    if saved >= revision {
        check.or_ok(format!("{message}, and has the last revision"));
    } else if age > interval.saturating_mul(2) {
        check.add(
            Degraded,
            format!("{message}, and lacks later writes; {due}"),
            advice,
        );
    } else {
        check.or_ok(format!("{message}; {due}"));
    }
}

/// Adds the findings about the directory to those about the cluster.
pub(super) async fn complete(
    node: &LocalNode,
    mut findings: Vec<HealthFinding>,
    archive: Option<ArchiveRead>,
) -> Vec<HealthFinding> {
    let stopped = node.running().stopped_files.get();
    for found in stopped.iter().flat_map(|files| check_stopped(node, files)) {
        replace(&mut findings, found);
    }
    for found in archive.into_iter().flat_map(|read| check_served(node, read)) {
        replace(&mut findings, found);
    }
    let Some(compare) = node.running().problems.get().cloned() else {
        return findings;
    };
    let mut check = Check::new(SETTINGS);
    let version = node.service().node().status().machine.version;
    let Ok(Some(problems)) = node.running().blocking(move || compare(version)).await else {
        return findings;
    };
    for problem in problems {
        let level = if problem.lacks_safeguard {
            Degraded
        } else {
            Warning
        };
        check.add(level, problem.message, &problem.advice);
    }
    check_memory(node, &mut check);
    check.or_ok("all declared settings apply".to_owned());
    findings.extend(check.found);
    findings
}

/// I35: a server with too little memory rejects new data below the limit of the store, so the check `store` passes.
fn check_memory(node: &LocalNode, check: &mut Check) {
    let Some(capacity) = node.service().budget().guarded_capacity() else {
        return;
    };
    let size = node.service().node().published().view.size();
    if size.limit_bytes <= Some(capacity) || size.data_bytes < capacity {
        return;
    }
    check.add(
        Degraded,
        "the server rejects new data, because it has too little memory for the limit of the store".to_owned(),
        "delete data, or run `concord serve` with more memory, which replaces this server",
    );
}

/// Replaces the verdict of a check on the whole cluster. The problems of its member stay, and then nothing is `ok`.
fn replace(findings: &mut Vec<HealthFinding>, found: HealthFinding) {
    let at = findings.iter().position(|other| other.check == found.check);
    findings.retain(|other| other.check != found.check || other.node_id.is_some());
    if found.level != HealthLevel::Ok || findings.iter().all(|other| other.check != found.check) {
        findings.insert(at.unwrap_or(findings.len()), found);
    }
}
