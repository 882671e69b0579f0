//! Hosted workers: clients of an interface that run jobs, while this process applies the rules for them (ADR 130).
//!
//! ```text
//!   client ── claim ──▶ waits in a pool ◀── offers due jobs ── dispatcher: watches, ticks, sweeps, time limits
//!          ── renew, complete, fail ──▶ the store
//! ```
//!
//! The store has all that lasts: the key of a worker has its options, and its claims are those of any worker. So every
//! node can serve it. A pool has only waiting requests and timers.

mod dispatcher;
mod memory;
mod poll;
mod pool;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::limits::TXN_OPERATIONS_MAX;
use concord_node::rates::uncounted;
use concord_query::queue::{JOB, RUNNING, STOPPED};
use concord_value::ToDoc as _;
use serde::{Deserialize, Serialize};

pub use self::poll::ClaimedJob;
use self::pool::{Member, Pool};
use super::claim::claim_of;
use super::end::{End, release};
use super::stored::{Entry, FORMAT, Keys, State, keys_of, millis, worker_key};
use super::worker::Options;
use crate::concord::Concord;
use crate::concord::background::detached;
use crate::concord::retried::has_write_id;
use crate::concord::write_id::with_write_id;
use crate::error::{Error, ErrorKind};
use crate::limits::JOB_ID_BYTES_MAX;
use crate::txn::{key, prefix};

/// The options of a hosted worker. `None` stands for the default of a Rust worker.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct HostedOptions {
    /// The TTL of its lease.
    pub ttl: Option<Duration>,
    /// The attempts after which a job is dead.
    pub attempts: Option<u32>,
    /// The first pause.
    pub backoff: Option<Duration>,
    /// The longest pause.
    pub backoff_max: Option<Duration>,
    /// The time limit of an attempt.
    pub time_limit: Option<Duration>,
}

/// The value of a worker's key.
#[derive(Serialize, Deserialize)]
struct StoredOptions {
    format: u32,
    attempts: u32,
    backoff_ms: (u64, u64),
    limit_ms: u64,
}

impl StoredOptions {
    fn new(given: HostedOptions) -> Self {
        let default = Options::DEFAULT;
        let (first, longest) = default.retries.backoff;
        let first = given
            .backoff
            .unwrap_or(first.min(given.backoff_max.unwrap_or(first)));
        Self {
            format: FORMAT,
            attempts: given.attempts.unwrap_or(default.retries.attempts),
            backoff_ms: (
                millis(first),
                millis(given.backoff_max.unwrap_or(longest.max(first))),
            ),
            limit_ms: millis(given.time_limit.unwrap_or(default.time_limit)),
        }
    }

    fn checked(&self) -> Result<Options, Error> {
        if self.format != FORMAT {
            return Err(Error::new(
                ErrorKind::Unsupported,
                "the worker has an unknown format",
            ));
        }
        let mut options = Options::DEFAULT;
        let (first, longest) = self.backoff_ms;
        options.retries.attempts = self.attempts;
        options.retries.backoff = (Duration::from_millis(first), Duration::from_millis(longest));
        options.time_limit = Duration::from_millis(self.limit_ms);
        options.check().map(|()| options)
    }
}

/// Names one attempt of a job to its worker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimToken {
    revision: Revision,
    id: String,
}

impl ClaimToken {
    fn of(entry: &Entry) -> Self {
        Self {
            revision: entry.revision,
            id: entry.id.clone(),
        }
    }

    /// Returns the id of the job.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub(crate) const fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) fn lost(&self) -> Error {
        let message = "this worker does not hold the claim: the attempt has ended, or the job was cancelled or has gone to \
                       another worker; nothing was written";
        Error::new(ErrorKind::ConditionFailed, message).with("claim", self.to_string())
    }
}

impl fmt::Display for ClaimToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.revision.get(), self.id)
    }
}

impl FromStr for ClaimToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text.split_once(':').map(|(revision, id)| (revision.parse(), id)) {
            // The revision 0 would match an absent claim.
            Some((Ok(revision @ 1..), id)) if id.len() <= JOB_ID_BYTES_MAX => Ok(Self {
                revision: Revision::new(revision),
                id: id.to_owned(),
            }),
            Some(_) | None => Err(Error::invalid_request(format!(
                "`{text:.40}` is no claim: send the field `claim` of a claimed job"
            ))),
        }
    }
}

/// What a worker learns when it renews.
#[derive(Debug)]
#[non_exhaustive]
pub struct Renewal {
    /// The TTL of its lease.
    pub ttl: Duration,
    /// Its claims whose jobs were cancelled.
    pub cancelled: Vec<ClaimToken>,
    /// Its other claims that have ended.
    pub lost: Vec<ClaimToken>,
    /// What the next renewal passes to [`HostedWorker::renew`].
    pub revision: Revision,
}

/// A hosted worker, on behalf of the caller of one request. Errors are those of reads and writes, and `lease_not_found` if
/// the worker has ended.
#[derive(Clone, Debug)]
pub struct HostedWorker {
    db: Concord,
    keys: Keys,
    lease: LeaseId,
}

impl HostedWorker {
    /// Adds a worker to a queue, and returns it with its TTL. From then on, this process makes the ticks of the queue.
    pub async fn start(db: &Concord, queue: &str, options: HostedOptions) -> Result<(Self, Duration), Error> {
        let keys = keys_of(queue)?;
        let stored = StoredOptions::new(options);
        let checked = stored.checked()?;
        let memory = memory::reserve(&keys)?;
        let lease = db.lease_grant(options.ttl.unwrap_or(checked.ttl)).await?;
        let own = worker_key(&keys, lease.id.get());
        // The other branch never runs. It makes a caller without all rights of a worker fail now.
        let txn = db.txn().then(key(&own).put_doc(&stored).lease(lease.id));
        let txn = txn.otherwise(prefix(keys.prefix()).get_first(1));
        let written = match txn.otherwise(key(&own).delete()).await {
            Ok(done) => done.revision,
            // The key may exist, no revocation would arrive, or a retry needs the lease.
            Err(error)
                if error.may_have_written()
                    || db.is_outage(&error)
                    || (db.is_passing(&error) && has_write_id()) =>
            {
                return Err(error.after_write());
            }
            Err(error) => {
                with_write_id(None, db.abandon_lease(lease.id)).await;
                return Err(error);
            }
        };
        let worker = Self {
            db: db.clone(),
            keys,
            lease: lease.id,
        };
        let ttl = lease.ttl;
        Pool::join(&worker, Member::new(Options { ttl, ..checked }, written, memory));
        Ok((worker, ttl))
    }

    /// Names a worker by its id. Does not check that it exists.
    pub fn named(db: &Concord, queue: &str, id: &str) -> Result<Self, Error> {
        let lease = u64::from_str_radix(id, 16).map_err(|_| {
            Error::invalid_request(format!(
                "the id of a worker has 16 hexadecimal digits, not `{id:.40}`"
            ))
        })?;
        Ok(Self {
            db: db.clone(),
            keys: keys_of(queue)?,
            lease: LeaseId::new(lease),
        })
    }

    /// Returns its id.
    pub fn id(&self) -> String {
        format!("{:016x}", self.lease.get())
    }

    /// Renews the lease, and compares the claims that the client holds with those of the store. `listed_after` is the last
    /// [`Renewal::revision`] that the client had received when it listed them.
    pub async fn renew(
        &self,
        held: BTreeSet<ClaimToken>,
        listed_after: Option<Revision>,
    ) -> Result<Renewal, Error> {
        let renewal = async {
            let pool = self.pool().await?;
            let ttl = self.db.lease_keep_alive(self.lease).await?.ttl;
            let mut stored = pool.read_claims(self).await.map_err(Error::after_write)?;
            let existing: BTreeSet<ClaimToken> = stored.iter().map(ClaimToken::of).collect();
            let (abandoned, revision) = pool.compare_list(self.lease, &held, listed_after);
            stored.retain(|entry| abandoned.contains(&ClaimToken::of(entry)));
            self.release(&stored).await.map_err(Error::after_write)?;
            let notices = self
                .update_notices(&pool, &held)
                .await
                .map_err(Error::after_write)?;
            let ended = held.difference(&existing).cloned();
            let (cancelled, lost) = ended.partition(|claim| notices.contains(claim));
            Ok(Renewal {
                ttl,
                cancelled,
                lost,
                revision,
            })
        };
        // Each repetition has to renew, and to answer for its own time. Its write counts against the rate of a tenant.
        with_write_id(None, uncounted(renewal)).await
    }

    /// Ends an attempt as failed.
    pub async fn fail(&self, claim: &ClaimToken, error: String) -> Result<(), Error> {
        self.end(claim, End::Failed(error)).await
    }

    /// Makes a job dead at once.
    pub async fn give_up(&self, claim: &ClaimToken, error: String) -> Result<(), Error> {
        self.end(claim, End::GivenUp(error)).await
    }

    /// Makes a job due again after a pause. The attempt does not count.
    pub async fn snooze(&self, claim: &ClaimToken, pause: Duration) -> Result<(), Error> {
        self.end(claim, End::Snoozed(pause)).await
    }

    /// Ends the worker, unless it has ended. Its jobs are due again, and their attempts do not count.
    pub async fn stop(&self) -> Result<(), Error> {
        let db = &self.db;
        let stopped = with_write_id(None, async {
            // No claim is applied after this write, because each compares the key.
            db.put(self.key(), "").lease(self.lease).if_present().await?;
            self.clean_up().await.map_err(Error::after_write)
        });
        let has_no_worker = |error: &Error| {
            matches!(
                error.kind(),
                ErrorKind::LeaseNotFound | ErrorKind::ConditionFailed
            )
        };
        match stopped.await {
            Err(error) if has_no_worker(&error) && error.may_have_written() => {
                self.check_ended().await.map_err(Error::after_write)
            }
            Err(error) if has_no_worker(&error) => self.check_ended().await,
            stopped => stopped,
        }
    }

    /// Releases the claims of a worker that stops, deletes its notices, and revokes its lease.
    async fn clean_up(&self) -> Result<(), Error> {
        self.release(&self.stored_claims().await?.0).await?;
        let notices = self.read_notices().await?;
        self.delete_notices(notices.into_values().collect()).await?;
        self.db.lease_revoke(self.lease).await.map(drop)
    }

    /// Fails if a worker that the caller could not stop still lives.
    async fn check_ended(&self) -> Result<(), Error> {
        if self.db.exists(self.key()).await?.data {
            return Err(Error::new(
                ErrorKind::Forbidden,
                "another token has started this worker",
            ));
        }
        match self.db.lease_info(self.lease).await {
            Ok(_) => Err(Error::new(
                ErrorKind::NotFound,
                format!("this is no worker of the queue {}", self.keys.name),
            )),
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the key of a claim, and that of its job's value.
    pub(crate) fn keys_of(&self, claim: &ClaimToken) -> Result<(Key, Key), Error> {
        let state = self.keys.numbered(RUNNING, self.lease.get(), &claim.id);
        Ok((Key::new(state)?, Key::new(self.keys.of(JOB, &claim.id))?))
    }

    /// Returns the length of the start that all keys of its queue share.
    pub(crate) fn prefix_bytes(&self) -> usize {
        self.keys.prefix().len()
    }

    /// Stops the timer of a claim that has ended.
    pub(crate) fn forget(&self, claim: &ClaimToken) {
        if let Some(pool) = Pool::of(self) {
            pool.forget(self.lease, claim);
        }
    }

    async fn end(&self, claim: &ClaimToken, end: End) -> Result<(), Error> {
        let (state, _) = self.keys_of(claim)?;
        let stored = self.db.get(state.clone()).await?.data;
        let stored = stored.filter(|stored| stored.mod_revision() == claim.revision);
        let entry = stored.map(|stored| Entry::of(&self.keys, RUNNING, &stored.to_record(state.clone())));
        let (entry, options) = match (entry, self.read_options().await?) {
            (Some(entry), Some((options, _))) => (entry, options),
            // I21: this write cannot succeed, but a retry gets the reply of its first attempt for it.
            _ => {
                let entry = Entry {
                    key: state,
                    revision: Revision::new(u64::MAX),
                    number: self.lease.get(),
                    id: claim.id.clone(),
                    state: State::default(),
                };
                (entry, Options::DEFAULT)
            }
        };
        let has_ended = options.retries.end(&self.db, &self.keys, &entry, &end).await?;
        self.forget(claim);
        has_ended.then_some(()).ok_or_else(|| claim.lost())
    }

    async fn release(&self, claims: &[Entry]) -> Result<(), Error> {
        for claims in claims.chunks(TXN_OPERATIONS_MAX) {
            let txn = self.db.txn().compress(false);
            claims
                .iter()
                .fold(txn, |txn, entry| txn.then(release(&self.keys, entry)))
                .await?;
            claims
                .iter()
                .for_each(|entry| self.forget(&ClaimToken::of(entry)));
        }
        Ok(())
    }

    /// Returns the pool of this worker. A worker that comes from another node joins one.
    async fn pool(&self) -> Result<Arc<Pool>, Error> {
        if let Some(pool) = Pool::of(self) {
            return Ok(pool);
        }
        let (options, written) = self.read_options().await?.ok_or_else(worker_ended)?;
        // Only a caller that may renew the lease acts as this worker.
        let ttl = self.db.lease_keep_alive(self.lease).await?.ttl;
        let memory = memory::reserve(&self.keys)?;
        Ok(Pool::join(
            self,
            Member::new(Options { ttl, ..options }, written, memory),
        ))
    }

    fn key(&self) -> String {
        worker_key(&self.keys, self.lease.get())
    }

    /// Returns the options, and the revision of the key. The key of a Rust worker, or of one that stops, has none.
    async fn read_options(&self) -> Result<Option<(Options, Revision)>, Error> {
        let found = self.db.get(self.key()).await?.data;
        let Some(found) = found.filter(|found| found.text() != Some("")) else {
            return Ok(None);
        };
        let stored: StoredOptions = found.to_value().parse()?;
        Ok(Some((stored.checked()?, found.mod_revision())))
    }

    async fn stored_claims(&self) -> Result<(Vec<Entry>, Revision), Error> {
        let own = self.keys.numbered(RUNNING, self.lease.get(), "");
        // In the task of a request, a scan waits for the memory of large answers. Slow clients must not delay a renewal.
        let db = self.db.clone();
        let page = detached(uncounted(async move { db.scan().prefix(own).all().await })).await??;
        let entries = page
            .records
            .iter()
            .map(|record| Entry::of(&self.keys, RUNNING, record));
        Ok((entries.collect(), page.revision))
    }

    /// Returns the claims that were cancelled, and deletes the notices of those whose attempts have ended.
    async fn update_notices(
        &self,
        pool: &Pool,
        held: &BTreeSet<ClaimToken>,
    ) -> Result<BTreeSet<ClaimToken>, Error> {
        let mut notices = self.read_notices().await?;
        let cancelled: BTreeSet<ClaimToken> = notices.keys().cloned().collect();
        // I31: one list can lack a claim that is still on its way to the client. So a notice outlasts its first renewal.
        let known = pool.note_cancelled(self.lease, cancelled.clone());
        notices.retain(|claim, _| known.contains(claim) && !held.contains(claim));
        self.delete_notices(notices.into_values().collect()).await?;
        Ok(cancelled)
    }

    /// Returns its cancelled claims, with the keys of their notices.
    async fn read_notices(&self) -> Result<BTreeMap<ClaimToken, Key>, Error> {
        let (keys, lease) = (&self.keys, self.lease.get());
        let scan = self.db.scan().prefix(keys.numbered(STOPPED, lease, ""));
        let mut notices = BTreeMap::new();
        for notice in scan.keys_only().all().await?.records {
            let claim = claim_of(keys, lease, keys.parse(STOPPED, notice.key.as_bytes()).1);
            if let Some((state, revision)) = claim {
                let id = keys.parse(RUNNING, state.as_bytes()).1.to_owned();
                notices.insert(ClaimToken { revision, id }, notice.key);
            }
        }
        Ok(notices)
    }

    async fn delete_notices(&self, notices: Vec<Key>) -> Result<(), Error> {
        for notices in notices.chunks(TXN_OPERATIONS_MAX) {
            self.db.delete_many(notices).await?;
        }
        Ok(())
    }
}

fn worker_ended() -> Error {
    let message = "the queue has no such worker: it was stopped, or its lease has expired. Start a new one";
    Error::new(ErrorKind::LeaseNotFound, message)
}
