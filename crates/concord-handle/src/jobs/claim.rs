//! Claims: how a worker takes jobs, and how the claims of lost workers and of cancelled jobs end.
//!
//! A worker has one key on a lease. The key of a claim names that lease, but is not attached to it: the job must outlast
//! its worker.

use std::collections::BTreeSet;
use std::pin::pin;

use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::limits::TXN_OPERATIONS_MAX;
use concord_core::record::Record;
use concord_query::queue::{JOB, PAUSED, RUNNING, STOPPED, WORKER};
use futures::TryStreamExt as _;
use futures::future::try_join_all;

use super::end::{End, Retries};
use super::stored::{Entry, FORMAT, Keys, State, succeeded, worker_key};
use super::suspects::Crash;
use crate::concord::Concord;
use crate::error::Error;
use crate::limits::{JOB_CONCURRENCY_MAX, SCAN_PAGE_DEFAULT};
use crate::txn::key;

/// The error of a suspect that no voter may start.
const WAITS_FOR_VOTER: &str =
    "worker lost: the job waits until the cluster would survive the loss of another voter";

/// The key and the revision of a claim.
pub(super) type ClaimId = (Key, Revision);

/// The result of a request for claims.
pub(super) struct Claimed {
    pub(super) revision: Revision,
    /// The claims. `None`: the key of the worker has changed, or the queue is paused.
    pub(super) entries: Option<Vec<Entry>>,
}

/// Claims jobs with one request, if the key of the worker was last written at `written`. Each job has a compare of its
/// own, so one that another worker has taken costs no other.
pub(super) async fn claim(
    db: &Concord,
    keys: &Keys,
    (lease, written): (LeaseId, Revision),
    mut jobs: Vec<Entry>,
) -> Result<Claimed, Error> {
    let is_alive = key(worker_key(keys, lease.get())).mod_revision().is(written);
    let is_open = key(keys.of(PAUSED, "")).is_absent();
    let mut txn = db.txn().when(is_alive).when(is_open).compress(false);
    for entry in &mut jobs {
        let to = keys.numbered(RUNNING, lease.get(), &entry.id);
        entry.state.attempts = entry.state.attempts.saturating_add(1);
        txn = txn.then(entry.moved(&to, &entry.state));
        entry.key = Key::new(to)?;
    }
    let done = txn.await?;
    let won = jobs
        .into_iter()
        .enumerate()
        .filter(|(at, _)| succeeded(&done, *at));
    let won = won.map(|(_, entry)| Entry {
        revision: done.revision,
        number: lease.get(),
        ..entry
    });
    Ok(Claimed {
        revision: done.revision,
        entries: done.succeeded.then(|| won.collect()),
    })
}

/// Returns the value of a waiting or claimed job, or the end of an attempt that cannot run.
pub(super) async fn read_value(
    db: &Concord,
    keys: &Keys,
    entry: &Entry,
) -> Result<Result<Record, End>, Error> {
    if entry.state.format != FORMAT {
        return Ok(Err(End::GivenUp(
            "the state of the job has an unknown format".to_owned(),
        )));
    }
    let job = Key::new(keys.of(JOB, &entry.id))?;
    let read = db.get(job.clone()).eventual().min_revision(entry.revision);
    let Some(value) = read.await?.data else {
        return Ok(Err(End::GivenUp("the value of the job was deleted".to_owned())));
    };
    if value.mod_revision() > entry.revision {
        // I31: if the job was cancelled, this is the value of a new job with its id, which may not be due.
        let stored = db.get(entry.key.clone()).await?.data;
        if stored.is_none_or(|stored| stored.mod_revision() != entry.revision) {
            return Ok(Err(End::Released));
        }
    }
    Ok(Ok(value.to_record(job)))
}

/// Tells operators why these suspects wait: in the log, and as their error.
pub(super) async fn report_wait_for_voter(db: &Concord, keys: &Keys, suspects: &[Entry]) {
    let Some(first) = suspects.first() else { return };
    tracing::warn!(
        queue = &*keys.name,
        id = first.id,
        jobs = suspects.len(),
        "jobs that were running during a crash wait, because another crash would end the quorum. Start or replace the \
         lost voter, or run a worker with `risk_quorum()` or on a remote handle"
    );
    let unmarked: Vec<_> = suspects
        .iter()
        .filter(|entry| entry.state.error != WAITS_FOR_VOTER)
        .collect();
    for entries in unmarked.chunks(TXN_OPERATIONS_MAX) {
        let marks = entries.iter().fold(db.txn().compress(false), |txn, entry| {
            let error = WAITS_FOR_VOTER.to_owned();
            txn.then(entry.rewritten(&State {
                error,
                ..entry.state.clone()
            }))
        });
        // The text is only a hint, so a full store or an outage must not stop the worker.
        drop(marks.await);
    }
}

/// The workers of a queue at one revision. A worker that is missing then never returns.
pub(super) struct Workers {
    keys: Keys,
    found: BTreeSet<Key>,
    pub(super) revision: Revision,
    pub(super) is_paused: bool,
}

impl Workers {
    pub(super) async fn read(db: &Concord, keys: &Keys) -> Result<Self, Error> {
        let scan = db.scan().between(keys.of(WORKER, ""), keys.of(PAUSED, "\0"));
        let page = scan.keys_only().all().await?;
        let mut found: BTreeSet<Key> = page.records.into_iter().map(|record| record.key).collect();
        Ok(Self {
            is_paused: found.remove(keys.of(PAUSED, "").as_bytes()),
            keys: keys.clone(),
            found,
            revision: page.revision,
        })
    }

    pub(super) fn count(&self) -> usize {
        self.found.len()
    }

    pub(super) fn has(&self, lease: u64) -> bool {
        self.found.contains(worker_key(&self.keys, lease).as_bytes())
    }

    /// Counts a crash for each claim of a missing worker, and releases the other claims that are abandoned.
    pub(super) async fn end_lost_claims(
        &self,
        db: &Concord,
        retries: &Retries,
        is_abandoned: impl Fn(&Entry) -> bool,
    ) -> Result<(), Error> {
        let keys = &self.keys;
        let scan = db.scan().within(keys.range(RUNNING));
        let mut records = pin!(scan.revision(self.revision).records());
        // The claims of one worker follow each other.
        let mut ended: Vec<Entry> = Vec::new();
        while let Some(record) = records.try_next().await? {
            let entry = Entry::of(keys, RUNNING, &record);
            let is_other = ended.first().is_some_and(|first| first.number != entry.number);
            if is_other || ended.len() >= JOB_CONCURRENCY_MAX {
                self.end_claims(db, retries, &std::mem::take(&mut ended)).await?;
            }
            if !self.has(entry.number) || is_abandoned(&entry) {
                ended.push(entry);
            }
        }
        self.end_claims(db, retries, &ended).await
    }

    /// Ends claims of one worker.
    async fn end_claims(&self, db: &Concord, retries: &Retries, claims: &[Entry]) -> Result<(), Error> {
        let end = match claims.first() {
            Some(first) if !self.has(first.number) => End::Crashed(Crash::of(claims)),
            Some(_) | None => End::Released,
        };
        for claims in claims.chunks(SCAN_PAGE_DEFAULT) {
            try_join_all(
                claims
                    .iter()
                    .map(|entry| retries.end(db, &self.keys, entry, &end)),
            )
            .await?;
        }
        Ok(())
    }

    /// Passes each cancelled claim of a worker to `stop`, which returns whether its attempt still runs. Deletes the notices
    /// that no attempt needs, also those for missing workers.
    pub(super) async fn stop_cancelled(
        &self,
        db: &Concord,
        lease: LeaseId,
        stop: impl Fn(&ClaimId) -> bool,
    ) -> Result<(), Error> {
        let keys = &self.keys;
        let scan = db
            .scan()
            .within(keys.range(STOPPED))
            .keys_only()
            .revision(self.revision);
        let mut pages = pin!(scan.limit(TXN_OPERATIONS_MAX).pages());
        while let Some(page) = pages.try_next().await? {
            let is_needed = |notice: &Key| match keys.parse(STOPPED, notice.as_bytes()) {
                (holder, rest) if holder == lease.get() => {
                    claim_of(keys, holder, rest).is_some_and(|id| stop(&id))
                }
                (holder, _) => self.has(holder),
            };
            let notices = page.records.into_iter().map(|record| record.key);
            let unneeded: Vec<Key> = notices.filter(|notice| !is_needed(notice)).collect();
            if !unneeded.is_empty() {
                db.delete_many(unneeded).await?;
            }
        }
        Ok(())
    }
}

/// Returns the claim that the rest of a notice names.
pub(super) fn claim_of(keys: &Keys, lease: u64, rest: &str) -> Option<ClaimId> {
    let (revision, id) = rest.split_once('#')?;
    let revision = Revision::new(u64::from_str_radix(revision, 16).ok()?);
    Some((Key::new(keys.numbered(RUNNING, lease, id)).ok()?, revision))
}
