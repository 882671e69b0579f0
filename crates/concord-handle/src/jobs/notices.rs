//! Holds a waiting job back while a cancelled attempt with its id may still run (I31).
//!
//! The cancellation of a running job leaves a notice, until the attempt has ended or its worker is gone. That write deletes
//! the state of the job, so no notice is newer than a waiting job with its id. A worker therefore only needs the notices as
//! of the revision of that job, and its claim needs no further compare.
//!
//! A worker reads the notices once, and its watch reports the new ones. No watch reports that one is deleted, so it counts
//! them. A count that is out of date can only delay a job.

use std::collections::BTreeSet;
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::record::Record;
use concord_query::queue::{STOPPED, WAITING};
use tokio::time::Instant;

use super::stored::Keys;
use crate::concord::Concord;
use crate::error::Error;

/// How often a worker counts the notices while it holds a job back.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// What a worker knows of the notices of its queue. It only adds to this, until it forgets all of it.
#[derive(Default)]
pub(super) struct Notices {
    /// The notices that were read or reported. Some may have been deleted since.
    known: BTreeSet<Key>,
    /// The ids of their jobs.
    ids: BTreeSet<String>,
    /// A waiting job up to this revision has no other notice. `None`: the notices have not been read.
    known_upto: Option<Revision>,
    /// When to look again at the jobs that were held back.
    pub(super) next_look: Option<Instant>,
}

impl Notices {
    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Takes note of a notice. Before the first read that is not necessary.
    pub(super) fn note_notice(&mut self, keys: &Keys, notice: &Key) {
        if self.known_upto.is_none() {
            return;
        }
        let (_, rest) = keys.parse(STOPPED, notice.as_bytes());
        self.ids.extend(rest.split_once('#').map(|(_, id)| id.to_owned()));
        self.known.insert(notice.clone());
    }

    /// Takes note of a waiting job. The same watch has reported all notices of earlier revisions, and the batch of the
    /// job must have those of its own.
    pub(super) fn note_job(&mut self, job: &Record) {
        self.known_upto = self.known_upto.map(|upto| upto.max(job.mod_revision));
    }

    /// Returns whether it is time for a look, and then plans the next one.
    pub(super) fn take_look(&mut self, db: &Concord) -> bool {
        let is_due = self.next_look.is_some_and(|at| at <= db.instant());
        if is_due {
            self.next_look = Some(db.instant() + LOOK_INTERVAL);
        }
        is_due
    }

    /// Returns whether a known notice was deleted. A new notice hides that until the watch has reported it.
    pub(super) async fn has_lost_one(
        &self,
        db: &Concord,
        keys: &Keys,
        seen: Revision,
    ) -> Result<bool, Error> {
        if self.is_empty() {
            return Ok(false);
        }
        let since = self.known_upto.map_or(seen, |upto| upto.max(seen));
        let scan = db.scan().within(keys.range(STOPPED)).count();
        let stored = scan.eventual().min_revision(since).await?.count;
        Ok(stored < self.known.len() as u64)
    }

    /// Removes the waiting jobs that must not start yet. It usually reads nothing. `seen` is the newest revision that the
    /// watch has reported.
    ///
    /// While there are notices, a job that the watch has not reported yet waits for that report. To read all notices for
    /// it would cost more.
    pub(super) async fn hold_back(
        &mut self,
        db: &Concord,
        keys: &Keys,
        seen: Revision,
        jobs: &mut Vec<Record>,
    ) -> Result<(), Error> {
        let Some(newest) = jobs.iter().map(|job| job.mod_revision).max() else {
            return Ok(());
        };
        if self.is_empty() && self.known_upto < Some(newest) {
            self.read(db, keys, newest.max(seen)).await?;
        }
        let count = jobs.len();
        jobs.retain(|job| self.allows(keys, job));
        if jobs.len() < count && self.next_look.is_none() {
            self.next_look = Some(db.instant() + LOOK_INTERVAL);
        }
        Ok(())
    }

    fn allows(&self, keys: &Keys, job: &Record) -> bool {
        let (_, id) = keys.parse(WAITING, job.key.as_bytes());
        Some(job.mod_revision) <= self.known_upto && !self.ids.contains(id)
    }

    async fn read(&mut self, db: &Concord, keys: &Keys, since: Revision) -> Result<(), Error> {
        let scan = db.scan().within(keys.range(STOPPED)).keys_only();
        let page = scan.eventual().min_revision(since).all().await?;
        self.known_upto = Some(page.revision);
        for notice in &page.records {
            self.note_notice(keys, &notice.key);
        }
        Ok(())
    }
}
