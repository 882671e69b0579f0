//! The checks of what the data needs: `memory`, `store`, `disk`, `files`, `indexes` and `alarms`.

use std::collections::BTreeSet;

use concord_core::index::{IndexProgress, IndexStatus};
use concord_input::size;

use super::HealthLevel::{Degraded, Warning};
use super::checks::{Check, Cluster, length};
use crate::requests::disks::REMEDY;

/// The share of the memory, or of the limit of the store, above which a warning is due.
const WARNING_PERCENT: u64 = 80;
const MEMORY_DEGRADED_PERCENT: u64 = 90;
/// With less free space, a disk counts as full, also if the log has not needed its next segment yet.
const DISK_FREE_BYTES_MIN: u64 = 4 << 20;
/// How many failed indexes get a finding of their own.
const INDEXES_NAMED_MAX: usize = 16;
/// The advice for a unique index with old rules, which would accept duplicates during a reindex.
const REPLACE_INDEX: &str =
    "create the same index with another name, and drop the old one when that is ready";

impl Cluster {
    pub(super) fn memory(&self, check: &mut Check) {
        for (member, _) in self.answered().filter(|(_, vitals)| vitals.memory.is_none()) {
            let advice = "the store may have no limit: check or set it with `concord cluster limit`";
            check.add_of(member, Warning, "cannot measure its memory", advice);
        }
        let uses = self
            .answered()
            .filter_map(|(member, vitals)| Some((member, vitals.memory?)));
        for (member, used) in uses.clone().filter(|(_, used)| percent(*used) > WARNING_PERCENT) {
            let level = if percent(used) > MEMORY_DEGRADED_PERCENT {
                Degraded
            } else {
                Warning
            };
            let advice = "give it more memory, or delete data and compact the history";
            check.add_of(member, level, &format!("uses {}", share(used)), advice);
        }
        if let Some((member, used)) = uses.max_by_key(|(_, used)| percent(*used)) {
            check.or_ok(format!("node {} uses most: {}", member.node_id, share(used)));
        }
    }

    pub(super) fn store(&self, check: &mut Check) {
        if self.indexes.is_none() {
            return self.report_no_data(check);
        }
        let Some(used @ (bytes, limit)) = self.store else {
            return check.or_ok("the store has no limit".to_owned());
        };
        let advice = "delete data, or give the voters more memory: see `concord cluster settings --help`";
        if bytes >= limit {
            check.add(
                Degraded,
                format!("the store rejects new data: it has {}", share(used)),
                advice,
            );
        } else if percent(used) > WARNING_PERCENT {
            check.add(
                Warning,
                format!("the store is nearly full: it has {}", share(used)),
                advice,
            );
        }
        check.or_ok(format!("the store has {}", share(used)));
    }

    fn report_no_data(&self, check: &mut Check) {
        let message = format!("not checked: node {} loads a snapshot", self.own);
        check.add(Warning, message, "ask another node");
    }

    pub(super) fn disk(&self, check: &mut Check) {
        if let Some(cause) = &self.disk_shortage {
            check.add(
                Degraded,
                format!("the cluster rejects new data, because {cause}"),
                REMEDY,
            );
        }
        if let Some(age_ms) = self.compacted_ms_ago {
            let message = format!(
                "the history was shortened {} ago, because most voters had full disks",
                length(age_ms)
            );
            check.add(
                Warning,
                message,
                "enlarge the disks, or lower cluster.keep_history",
            );
        }
        let advice = "free space on the disk of its data directory, or enlarge it, or delete data and run `concord cluster \
                      compact REVISION`; never delete files of the node";
        for (member, vitals) in self.answered() {
            let used = vitals.snapshot_bytes.saturating_add(self.log_bytes);
            let needed = self.disk_needed_bytes.saturating_sub(used);
            if vitals.is_disk_full
                || vitals
                    .disk_free_bytes
                    .is_some_and(|free| free < DISK_FREE_BYTES_MIN)
            {
                check.add_of(member, Degraded, "has a full disk", advice);
            } else if let Some(free) = vitals.disk_free_bytes.filter(|free| *free < needed) {
                let message = format!(
                    "has {} free, and should have {}: if most voters are full, the history gives way",
                    size::text(free),
                    size::text(needed)
                );
                check.add_of(member, Warning, &message, advice);
            } else if vitals.disk_free_bytes.is_none() {
                let advice = "check that its data directory exists";
                check.add_of(
                    member,
                    Warning,
                    "cannot measure the free space of its disk",
                    advice,
                );
            }
        }
        let frees = self
            .answered()
            .filter_map(|(member, vitals)| Some((vitals.disk_free_bytes?, member.node_id)));
        if let Some((free, id)) = frees.min() {
            check.or_ok(format!("node {id} has least: {} free", size::text(free)));
        }
    }

    pub(super) fn files(&self, check: &mut Check) {
        for (member, trials) in self.tried() {
            let Some(Err(reason)) = check.finished(member, trials.files.as_ref()) else {
                continue;
            };
            let (message, advice) = match (trials.has_lost_log, self.lacks_logs()) {
                (true, true) => (
                    "has lost its log, and acknowledges no writes",
                    "do not stop it yet: its memory may have the only copy. Move the files back. If they are gone, run \
                     `concord backup create --consistency eventual --to FILE`. Then stop all nodes, run \
                     `concord backup restore FILE --data-dir DIR` with an empty directory, and start one node on it",
                ),
                (true, false) => (
                    "has lost its log, and acknowledges no writes",
                    "move the files back, or stop it and start it with an empty data directory: the other voters have the data",
                ),
                (false, _) => ("may fail at its next start", "if this lasts, read its log"),
            };
            check.add_of(member, Degraded, &format!("{message}: {reason}"), advice);
        }
        check.or_ok(
            "the log, the snapshot and the identity of each member that answers are in place".to_owned(),
        );
    }

    /// Never names the record at which an index has failed: the caller may have no right to its key.
    pub(super) fn indexes(&self, check: &mut Check) {
        let Some(indexes) = &self.indexes else {
            return self.report_no_data(check);
        };
        let has_failed = |index: &&IndexStatus| matches!(index.progress, IndexProgress::Failed { .. });
        let mut failed = indexes.iter().filter(has_failed);
        for index in failed
            .by_ref()
            .take(if self.names_indexes { INDEXES_NAMED_MAX } else { 0 })
        {
            let name = index.definition.name();
            let (cause, repair) = match index.lacks_room {
                true => ("the store is full", "make room".to_owned()),
                false => (
                    match index.has_large_record {
                        true => "a record has too many values or is too large",
                        false => "two records have one value",
                    },
                    format!("correct the record that `concord index show {name}` names"),
                ),
            };
            let message = format!(
                "the index {name} has failed, because {cause}: it finds nothing, and rejects no duplicate"
            );
            check.add(
                Degraded,
                message,
                &format!("{repair}, and run `concord index reindex {name}`; or drop the index"),
            );
        }
        if let unnamed @ 1.. = failed.count() {
            let advice = "run `concord index list` as an administrator";
            check.add(
                Degraded,
                format!("failed indexes that are not named here: {unnamed}"),
                advice,
            );
        }
        let incomplete = indexes.iter().filter(|index| index.incomplete_records > 0);
        if let count @ 1.. = incomplete.count() {
            let message = format!("indexes whose lookups omit values of large records: {count}");
            check.add(
                Warning,
                message,
                &format!(
                    "find them with `concord index list`, and run `concord index reindex`; for a unique one, {REPLACE_INDEX}"
                ),
            );
        }
        self.old_arithmetic(check);
        check.or_ok("no index has failed".to_owned());
    }

    fn old_arithmetic(&self, check: &mut Check) {
        let mut outdated = self.outdated_indexes.iter();
        for name in outdated
            .by_ref()
            .take(if self.names_indexes { INDEXES_NAMED_MAX } else { 0 })
        {
            let message = format!(
                "the index {name} omits records whose arithmetic mixes integers and fractions, so queries do not use it"
            );
            let mut indexes = self.indexes.iter().flatten();
            let advice = match indexes.any(|it| it.definition.name() == name && it.definition.is_unique()) {
                true => REPLACE_INDEX.to_owned(),
                false => format!("run `concord index reindex {name}`"),
            };
            check.add(Warning, message, &advice);
        }
        if let unnamed @ 1.. = outdated.count() {
            let message = format!("indexes with old arithmetic that are not named here: {unnamed}");
            check.add(
                Warning,
                message,
                "run `concord health` as an administrator, and follow its advice for each",
            );
        }
    }

    pub(super) fn alarms(&self, check: &mut Check) {
        let ports: Vec<&Vec<String>> = self
            .tried()
            .filter_map(|(_, trials)| trials.alarms.as_ref())
            .collect();
        for alarm in ports.iter().copied().flatten().collect::<BTreeSet<_>>() {
            let message = format!("the etcd port rejects writes, because of the alarm {alarm}");
            check.add(
                Degraded,
                message,
                "remove the cause, and run `etcdctl alarm disarm`",
            );
        }
        if !ports.is_empty() {
            check.or_ok("no alarm of etcd is raised".to_owned());
        }
    }
}

fn percent((used, limit): (u64, u64)) -> u64 {
    used.saturating_mul(100) / limit.max(1)
}

fn share(used: (u64, u64)) -> String {
    format!(
        "{} of {} ({} %)",
        size::text(used.0),
        size::text(used.1),
        percent(used)
    )
}
