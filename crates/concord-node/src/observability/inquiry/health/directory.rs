//! The checks of a data directory on this machine: `settings`, and its backups and archive while no program runs.
//!
//! They concern only the node that is asked, so no member is asked for them.

use std::time::Duration;

use concord_core::ids::Revision;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;

use super::HealthFinding;
use super::HealthLevel::{self, Degraded, Warning};
use super::checks::{Check, length};
use crate::error::Error;
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::directory_facts::StoppedFiles;

pub(super) const SETTINGS: &str = "settings";
const BACKUPS: &str = "backups";
const ARCHIVE: &str = "archive";

/// Returns the findings of a node that only reads. Its other checks assume that it writes the backups and the archive.
fn check_stopped(node: &LocalNode, files: &StoppedFiles) -> Vec<HealthFinding> {
    let (mut backups, mut archive) = (Check::new(BACKUPS), Check::new(ARCHIVE));
    let revision = node.service().last_write();
    // A lost folder looks like one that this process lacks. Neither shows that the store can be restored.
    if let Some(gap) = &files.gaps.archive {
        archive.add(Degraded, "this command cannot read the archive".to_owned(), gap);
    } else if let Some(read) = &files.archive {
        check_archive(read.as_ref().copied(), revision, &mut archive);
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
                backups.or_ok("no backup is scheduled; the continuous archive is intact".to_owned());
            }
            None => {}
        }
    }
    [backups.found, archive.found].concat()
}

fn check_archive(read: Result<Revision, &Error>, revision: Revision, check: &mut Check) {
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
pub(super) async fn complete(node: &LocalNode, mut findings: Vec<HealthFinding>) -> Vec<HealthFinding> {
    let stopped = node.running().stopped_files.get();
    for found in stopped.iter().flat_map(|files| check_stopped(node, files)) {
        replace(&mut findings, found);
    }
    let Some(compare) = node.running().problems.get().cloned() else {
        return findings;
    };
    let mut check = Check::new(SETTINGS);
    let Ok(Some(problems)) = node.running().blocking(move || compare()).await else {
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
    check.or_ok("all declared settings apply".to_owned());
    findings.extend(check.found);
    findings
}

/// Replaces the verdict of a check on the whole cluster. The problems of its member stay, and then nothing is `ok`.
fn replace(findings: &mut Vec<HealthFinding>, found: HealthFinding) {
    let at = findings.iter().position(|other| other.check == found.check);
    findings.retain(|other| other.check != found.check || other.node_id.is_some());
    if found.level != HealthLevel::Ok || findings.iter().all(|other| other.check != found.check) {
        findings.insert(at.unwrap_or(findings.len()), found);
    }
}
