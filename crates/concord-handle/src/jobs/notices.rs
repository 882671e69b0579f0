//! Holds a waiting job back while a cancelled attempt with its id may still run (I31).
//!
//! The cancellation of a running job leaves a notice, until the attempt has ended or its worker is gone. That write deletes
//! the state of the job, so no notice is newer than a waiting job with its id. A worker therefore only needs the notices as
//! of the revision of that job, and its claim needs no further compare.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::record::Record;
use concord_query::queue::{STOPPED, WAITING};
use futures::TryStreamExt as _;
use tokio::time::Instant;

use super::stored::Keys;
use crate::concord::Concord;
use crate::error::Error;

/// How often a worker looks at a job that it holds back. No watch reports that a notice is deleted.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// What a worker knows of the notices of its queue.
#[derive(Default)]
pub(super) struct Notices {
    /// No waiting job up to this revision has a notice. `None`: that is not known of any job.
    absent_upto: Option<Revision>,
    /// When to look again at the jobs that were held back.
    pub(super) next_look: Option<Instant>,
}

impl Notices {
    /// Takes note of a notice that the watch has reported.
    pub(super) const fn note_notice(&mut self) {
        self.absent_upto = None;
    }

    /// Takes note of a waiting job. The same watch has reported all earlier notices.
    pub(super) fn note_job(&mut self, job: &Record) {
        self.absent_upto = self.absent_upto.map(|upto| upto.max(job.mod_revision));
    }

    /// Removes the waiting jobs that must not start yet. It usually reads nothing. `seen` is the newest revision that the
    /// watch has reported.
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
        if self.absent_upto.is_some_and(|upto| newest <= upto) {
            return Ok(());
        }
        let scan = db.scan().within(keys.range(STOPPED)).keys_only();
        let mut pages = pin!(scan.eventual().min_revision(newest.max(seen)).pages());
        let mut ids: BTreeSet<String> = BTreeSet::new();
        let mut revision = newest;
        while let Some(page) = pages.try_next().await? {
            revision = page.revision;
            for notice in &page.records {
                let (_, rest) = keys.parse(STOPPED, notice.key.as_bytes());
                ids.extend(rest.split_once('#').map(|(_, id)| id.to_owned()));
            }
        }
        self.absent_upto = ids.is_empty().then_some(revision);
        let count = jobs.len();
        jobs.retain(|job| !ids.contains(keys.parse(WAITING, job.key.as_bytes()).1));
        if jobs.len() < count && self.next_look.is_none() {
            self.next_look = Some(db.instant() + LOOK_INTERVAL);
        }
        Ok(())
    }
}
