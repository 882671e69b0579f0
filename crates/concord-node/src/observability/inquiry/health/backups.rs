//! The checks `backups` and `archive`.

use super::HealthLevel::{self, Degraded, Warning};
use super::checks::{Check, Cluster, length};
use crate::backups::archive::UNREPLAYED;

const ARCHIVE_LAG_MS_MAX: u64 = 60_000;
/// The age at which the newest backup is too old, if there is no schedule.
const UNSCHEDULED_AGE_MS_MAX: u64 = 7 * 24 * 3_600_000;

impl Cluster {
    pub(super) fn backups(&self, check: &mut Check) {
        let all = || self.answered().map(|(_, vitals)| vitals);
        let interval = all().filter_map(|vitals| vitals.backup_interval_ms).max();
        for (member, reason) in &self.skipped_backups {
            let advice = "set backup.dir to another disk, or keep fewer backups with backup.keep_count";
            check.add_of(
                member,
                Degraded,
                &format!("skips its scheduled backups: {reason}"),
                advice,
            );
        }
        if !self.backup_places(check, interval.is_some()) {
            return;
        }
        let age = all().filter_map(|vitals| vitals.backup_age_ms).min();
        let newest = match age {
            Some(age) => format!("the newest backup is {} old", length(age)),
            None => "the members that answer have no intact backup".to_owned(),
        };
        let Some(interval) = interval else {
            if self.proven().is_some() {
                return check.or_ok(match age {
                    Some(_) => format!("{newest}; the continuous archive is proven"),
                    None => "the continuous archive is proven; no other intact backup was found".to_owned(),
                });
            }
            if age.is_none_or(|age| age > UNSCHEDULED_AGE_MS_MAX) {
                check.add(
                    Warning,
                    newest.clone(),
                    match self.lacks_quorum() {
                        true => "set backup.interval",
                        false => "set backup.interval, or run `concord backup create` regularly",
                    },
                );
            }
            return check.or_ok(newest);
        };
        let message = format!("{newest}; one is due every {}", length(interval));
        let has_failed = all().any(|vitals| vitals.backups_failed > 0);
        if age.map_or(has_failed, |age| age > interval.saturating_mul(2)) {
            let advice = "run `concord backup create` to see the error, or read the log of the leader";
            check.add(Degraded, message.clone(), advice);
        } else if age.is_none() {
            check.add(
                Warning,
                message.clone(),
                "ask again, or run `concord backup create`: the leader replaces a lost backup only once in each \
                 interval. A job that takes backups away should copy them instead",
            );
        }
        check.or_ok(message);
    }

    /// Checks the directory or bucket of each member. Returns whether all trials have ended.
    fn backup_places(&self, check: &mut Check, has_schedule: bool) -> bool {
        for (member, trials) in self.tried() {
            match check.finished(member, trials.backups.as_ref()) {
                Some(Err(error)) => {
                    let level = if has_schedule { Degraded } else { Warning };
                    let advice = "repair the directory or bucket of the backups, or its credentials";
                    check.add_of(
                        member,
                        level,
                        &format!("cannot read its backups: {error}"),
                        advice,
                    );
                }
                Some(Ok(Some(damage))) => {
                    let advice = match trials.encryption.is_refused() {
                        true => "see the check encryption",
                        false => "create a new backup, and check the disk or bucket",
                    };
                    check.add_of(
                        member,
                        Warning,
                        &format!("cannot restore its newest backup: {damage}"),
                        advice,
                    );
                }
                Some(Ok(None)) | None => {}
            }
            if has_schedule && trials.has_backups_inside {
                let message = "has its backups inside its data directory, and would lose both together";
                check.add_of(
                    member,
                    Warning,
                    message,
                    "set backup.dir to another disk, or use a bucket",
                );
            }
        }
        // A member that cannot read its place knows of no backup.
        self.tried().all(|(_, trials)| trials.backups.is_some())
    }

    pub(super) fn archive(&self, check: &mut Check) {
        for (member, vitals) in self.answered() {
            if let Some(warning) = &vitals.archive_warning {
                let is_late = vitals.archive_lag_ms.is_some_and(|lag| lag > ARCHIVE_LAG_MS_MAX);
                let recovery = self
                    .recoveries
                    .iter()
                    .find(|(one, _)| one.node_id == member.node_id);
                let is_failing = recovery.map_or(is_late, |(_, recovery)| recovery.is_failing);
                let has_error = self
                    .trials_of(member.node_id)
                    .is_some_and(|trials| trials.has_archive_error);
                let is_failing = is_failing || (has_error && self.proven().is_none());
                let level = if is_failing { Degraded } else { Warning };
                let advice =
                    "check the directory or bucket of the backups, and run `concord backup verify` on it";
                check.add_of(member, level, &format!("reports: {warning}"), advice);
            }
        }
        for (member, recovery) in &self.recoveries {
            for (risk, advice) in &recovery.risks {
                check.add_of(member, Warning, risk, advice);
            }
        }
        // A follower learns of the progress later than the leader.
        let Some(lag) = self
            .answered()
            .filter_map(|(_, vitals)| vitals.archive_lag_ms)
            .min()
        else {
            return;
        };
        let mut is_confirmed = true;
        for (member, trials) in self.tried() {
            is_confirmed &= check.finished(member, trials.archive.as_ref()).is_some();
        }
        match self.proven() {
            Some(_) if !is_confirmed => {}
            Some((revision, age)) => {
                let message = format!(
                    "the archive lags by {lag} ms; a replay proved revision {revision}, {} ago",
                    length(age)
                );
                check.add(HealthLevel::Ok, message, "");
            }
            // The finding of that member has the reason, and waiting does not help.
            None if self.lacks_only_replay() => {}
            None => check.add(
                Warning,
                "no recent replay has proven that the archive can be restored".to_owned(),
                "wait for the leader's check, or run `concord backup verify --replay ARCHIVE`",
            ),
        }
    }

    fn lacks_only_replay(&self) -> bool {
        let mut risks = self.recoveries.iter().flat_map(|(_, recovery)| &recovery.risks);
        risks.any(|(risk, _)| risk.starts_with(UNREPLAYED))
    }

    /// Returns the newest proof of the archive, unless a voter knows that a restore fails.
    fn proven(&self) -> Option<(u64, u64)> {
        let fails = self
            .recoveries
            .iter()
            .any(|(member, recovery)| member.voter && recovery.is_failing);
        let proofs = self.recoveries.iter().filter_map(|(_, recovery)| recovery.proven);
        proofs.min_by_key(|(_, age)| *age).filter(|_| !fails)
    }
}
