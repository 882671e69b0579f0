//! What a node reports about its archive: lag, proof, damage and size.

use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::ids::{Revision, Timestamp};
use concord_raft::archive::{Archive, Mark};
use tokio::time::Instant;

use super::Past;

/// The lag from which the status of a node has a warning. The alert `ConcordArchiveLags` has the same.
const LAG_MAX: Duration = Duration::from_secs(60);
/// The same in ticks, if that is longer. A follower learns of a part up to ten ticks late.
const LAG_TICKS_MAX: u32 = 15;
/// How long the status of a node warns of a gap or of damage.
const INCIDENT_SHOWN_FOR: Duration = Duration::from_secs(3_600);
/// How many incidents a node remembers, to report each of them once.
const INCIDENTS_MAX: usize = 256;
/// The start of the risk of an archive that only lacks a replay. Members of other releases send the same text.
pub(crate) const UNREPLAYED: &str = "has read the archive, but could not replay it";

/// The state of a continuous archive, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveStatus {
    /// Its folder, in the directory or bucket of the backups.
    pub location: String,
    /// How long the oldest change that it may lack has waited.
    pub lag: Duration,
    /// Why this node cannot write it at present.
    pub error: Option<String>,
    /// The number of its files.
    pub files: usize,
    /// The oldest revision that it can restore, and its time.
    pub oldest: Option<(Revision, Timestamp)>,
    /// The newest revision that it can restore, and its time.
    pub newest: Option<(Revision, Timestamp)>,
    /// The changes that could not be archived, in words.
    pub gaps: Vec<String>,
    /// The parts that were written but are no longer there, in words.
    pub missing: Vec<String>,
    /// The last revision at which a replay gave the state of the live store, and its time.
    pub proven: Option<(Revision, Timestamp)>,
    /// How long ago that replay was, if this node made it.
    pub proven_age: Option<Duration>,
    /// Why a restore of the newest state fails, until a new base is written.
    pub damage: Option<String>,
    /// The size of the files of its history.
    pub bytes: u64,
    /// The limit of that size, from the settings or from the disk.
    pub bytes_max: Option<u64>,
    /// The history that this cluster writes.
    pub history: u64,
    /// The number of its histories.
    pub histories: usize,
}

impl Past {
    /// Returns how long the oldest change that the archive may lack has waited. A follower learns of the progress of
    /// the leader only every few seconds.
    pub fn lag(&self) -> Duration {
        let progress = self.0.progress.borrow();
        let applied = self.0.node.published().applied;
        match progress.end.map_or(0, |end| end.index.get()) >= applied.get() {
            true => Duration::ZERO,
            false => progress.complete_at.map_or(Duration::ZERO, |at| at.elapsed()),
        }
    }

    /// Returns the number of gaps, and of damaged or missing files, that this node has reported.
    pub fn gaps(&self) -> u64 {
        self.0.gaps.load(Ordering::Relaxed)
    }

    /// Returns what an operator must know about the archive, if anything.
    pub fn warning(&self) -> Option<String> {
        let lag = self.lag();
        if let Some(damage) = self.read(|progress| progress.damage.clone()) {
            let repair = self.error().map_or("A new base follows".to_owned(), |error| {
                format!("A new base fails: {error}")
            });
            return Some(format!(
                "the archive cannot restore the newest state: {damage}. {repair}"
            ));
        }
        if let Some(error) = self.error() {
            let failure =
                match self.read(|progress| (progress.write_error.is_some(), progress.proof.is_some())) {
                    (true, _) | (false, true) => "cannot be written",
                    (false, false) => "cannot be read back or completed",
                };
            return Some(format!(
                "the archive {failure}, and lags by {} s: {error}. Repair the directory or bucket",
                lag.as_secs()
            ));
        }
        if lag > self.lag_max() {
            return Some(format!(
                "the archive lags by {} s: check that its directory or bucket is fast enough for the writes",
                lag.as_secs()
            ));
        }
        let (incident, at) = self.0.progress.borrow().incident.clone()?;
        (at.elapsed() < INCIDENT_SHOWN_FOR).then(|| {
            format!(
                "the archive is incomplete: {incident}. `concord backup verify ARCHIVE` shows what it can restore"
            )
        })
    }

    /// Lists the archive, and returns its state. If it cannot be listed, the state has the reason and no files.
    pub async fn status(&self) -> ArchiveStatus {
        let past = self.clone();
        let list = move |archive: &Archive| {
            let catalog = past.own_catalog(archive)?;
            let bytes = archive.usage(catalog.history())?.bytes;
            Ok((catalog, bytes, past.limit(archive, bytes)))
        };
        let listed = self.work(list).await;
        let (catalog, bytes, bytes_max) = match &listed {
            Ok((catalog, bytes, limit)) => (Some(catalog), *bytes, *limit),
            Err(_) => (None, 0, self.0.plan.bytes_max),
        };
        let (proof, damage) = self.read(|progress| (progress.proof, progress.damage.clone()));
        let recorded = catalog.and_then(|catalog| catalog.witnesses().pop());
        let recorded = recorded.filter(|witness| witness.is_proven && damage.is_none());
        let position = |mark: Mark| (mark.revision, mark.at);
        let folder = self.archive().map(|archive| archive.location());
        ArchiveStatus {
            location: folder
                .as_deref()
                .unwrap_or(self.0.backups.location())
                .display()
                .to_string(),
            lag: self.lag(),
            proven: proof
                .map(|proof| proof.mark)
                .or(recorded.map(|witness| witness.mark))
                .map(position),
            proven_age: proof.map(|proof| proof.at.elapsed()),
            damage,
            bytes,
            bytes_max,
            history: catalog.map_or(1, |catalog| catalog.history()),
            histories: catalog.map_or(0, |catalog| catalog.tips().count()),
            error: listed
                .as_ref()
                .err()
                .map(ToString::to_string)
                .or_else(|| self.error()),
            files: catalog.map_or(0, |catalog| catalog.files()),
            oldest: catalog.and_then(|catalog| catalog.oldest()).map(position),
            newest: catalog.and_then(|catalog| catalog.newest()).map(position),
            gaps: catalog.map(|catalog| catalog.gaps()).unwrap_or_default(),
            missing: catalog.map(|catalog| catalog.missing()).unwrap_or_default(),
        }
    }

    /// Returns the revision up to which this node has last replayed the archive with the right result, and how long ago
    /// that was. `None` if another node checks the archive, or if the proof no longer holds.
    pub fn proven(&self) -> Option<(Revision, Duration)> {
        let proof = self
            .read(|progress| progress.proof)
            .filter(|proof| proof.at.elapsed() < proof.lasts)?;
        Some((proof.mark.revision, proof.at.elapsed()))
    }

    /// Returns why this node has no proof, if its last check found all files intact and lacked only memory for a replay.
    pub(crate) fn unreplayed(&self) -> Option<String> {
        let (reason, at, lasts) = self.read(|progress| progress.unreplayed.clone())?;
        (at.elapsed() < lasts && self.proven().is_none() && !self.is_failing()).then_some(reason)
    }

    /// Returns whether this node knows that a restore of the newest state fails.
    pub(crate) fn is_damaged(&self) -> bool {
        self.read(|progress| progress.damage.is_some())
    }

    /// Returns the size of the archive when this node last measured it.
    pub(crate) fn bytes(&self) -> u64 {
        self.read(|progress| progress.usage.bytes)
    }

    pub(crate) fn is_failing(&self) -> bool {
        let is_unread = self.read(|progress| progress.upkeep_error.is_some()) && self.proven().is_none();
        self.is_damaged() || is_unread || self.lag() > self.lag_max()
    }

    /// Returns what can make a restore fail or surprise, each with its advice.
    pub(crate) fn risks(&self) -> Vec<(String, String)> {
        let (mut risks, unreplayed) = (Vec::new(), self.unreplayed());
        let mut add = |risk: &str, advice: &str| risks.push((risk.to_owned(), advice.to_owned()));
        if self.0.plan.is_inside {
            let advice = "set backup.dir to another disk, or use a bucket";
            add(
                "has its archive inside its data directory, and would lose both together",
                advice,
            );
        }
        let progress = self.0.progress.borrow();
        if let Some(own) = progress.history.filter(|_| progress.histories > 1) {
            add(
                &format!("writes history {own} of an archive that has several"),
                &format!(
                    "restore with `--history {own}`. Stop any copy, and delete the histories that you do not need"
                ),
            );
        }
        if let Some(reason) = unreplayed {
            let advice = "its files are intact. For a proof, give the node more memory, or run \
                          `concord backup verify --replay ARCHIVE` on another machine";
            add(&format!("{UNREPLAYED}: {reason}"), advice);
        }
        if progress
            .shortened_at
            .is_some_and(|at| at.elapsed() < INCIDENT_SHOWN_FOR)
        {
            let advice = "give the archive a larger disk, or set backup.archive_bytes_max";
            add(
                "has removed old states of the archive early, for lack of disk space",
                advice,
            );
        }
        drop(progress);
        risks.extend(self.predecessor_risk());
        risks
    }

    /// Describes the archive of a cluster that may have lost its disks, with its advice.
    pub(super) fn predecessor_risk(&self) -> Option<(String, String)> {
        let (folder, newest) = self.read(|progress| progress.predecessor.clone())?;
        let folder = folder.display();
        Some((
            format!(
                "belongs to a cluster that began empty beside the archive of another one, which ends with {newest}"
            ),
            format!(
                "if that is your data, run `concord backup restore {folder} --other-cluster`, and set cluster.from_archive. \
                 Then move that folder away, or delete it"
            ),
        ))
    }

    fn lag_max(&self) -> Duration {
        LAG_MAX.max(self.0.plan.tick * LAG_TICKS_MAX)
    }

    /// Reports a gap or damage. Returns `false` if it was reported before.
    pub(super) fn report(&self, incident: String) -> bool {
        self.0.progress.send_if_modified(|progress| {
            if progress.reported.len() >= INCIDENTS_MAX {
                progress.reported.clear();
            }
            let is_new = progress.reported.insert(incident.clone());
            if is_new {
                tracing::error!("the archive is incomplete: {incident}");
                self.0.gaps.fetch_add(1, Ordering::Relaxed);
                progress.incident = Some((incident, Instant::now()));
            }
            is_new
        })
    }

    /// Reports damage, and starts a check of whether it concerns the newest state.
    pub(super) fn suspect(&self, damage: &str) {
        if self.report(damage.to_owned()) {
            self.update(|progress| progress.is_suspect = true);
        }
    }

    /// Reports that a restore of the newest state fails. The upkeep then writes a base.
    pub(super) fn found_damage(&self, damage: &str) {
        self.report(damage.to_owned());
        self.update(|progress| (progress.damage, progress.proof) = (Some(damage.to_owned()), None));
    }
}
