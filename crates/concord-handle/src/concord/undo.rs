//! Rollback and revert.

use std::future::IntoFuture;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::{Key, KeyRange};
use concord_core::options::ReadPlan;
use concord_core::undo::{PlanId, Report};
use concord_query::when::When;

use super::operation::Operation;
use super::{Concord, call};
use crate::error::Error;
use crate::limits::REQUEST_TIMEOUT_MAX;

/// The default length of each list in a report.
const LISTED_DEFAULT: usize = 1_000;

/// A point in the history. A [`Revision`], a [`When`], a [`SystemTime`] and a [`Duration`] (ago) convert to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// This revision.
    Revision(Revision),
    /// The revision that was current at this time.
    Time(When),
}

impl From<Revision> for Point {
    fn from(revision: Revision) -> Self {
        Self::Revision(revision)
    }
}

macro_rules! times {
    ($($time:ty),+) => {$(
        impl From<$time> for Point {
            fn from(time: $time) -> Self {
                Self::Time(time.into())
            }
        }
    )+};
}
times!(When, Duration, SystemTime, Timestamp);

/// What a node needs for an undo.
#[derive(Clone, Debug)]
pub(super) struct UndoRequest {
    pub(super) point: Point,
    pub(super) reverts: bool,
    pub(super) range: KeyRange,
    pub(super) confirmed: Option<PlanId>,
    pub(super) is_batch: bool,
    pub(super) listed_max: usize,
    pub(super) idempotency_key: Option<Bytes>,
}

/// What a node does with the plan of an undo.
#[cfg(feature = "embedded")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UndoMode {
    /// It only reports it.
    Preview,
    /// It writes it, unless it skips a key that has changed since, and is not confirmed.
    Whole,
    /// It writes it, also if it skips such keys.
    Part,
}

/// # Undo
impl Concord {
    /// Returns the keys with a prefix to their state at a revision or a time, as one new revision.
    ///
    /// The writes are ordinary ones for watchers, indexes and quotas. Locks, ended leases and passed deadlines are not
    /// restored: the report lists such keys. The caller must be able to read all keys with the prefix, and to make the
    /// writes.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let good = db.put("app/mode", "fast").await?.revision;
    /// db.delete("app/mode").await?;
    /// let preview = db.rollback("app/", good).dry_run().await?;
    /// assert_eq!(preview.counts.created, 1);
    /// db.rollback("app/", good).confirm(preview.plan).await?;
    /// assert!(db.exists("app/mode").await?.into_inner());
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `invalid_request` for an empty prefix; `compacted` or `future_revision`; `batch_too_large` without
    /// [`Undo::batch`]; `condition_failed` with [`Undo::confirm`]; `corrupt` for a damaged archive; and those of any
    /// write. Only `outcome_unknown` may have written. A remote handle does not repeat the request then.
    pub fn rollback(&self, prefix: impl AsRef<[u8]>, to: impl Into<Point>) -> Undo<'_> {
        let mut undo = self.rollback_all(to).prefix(&prefix);
        if prefix.as_ref().is_empty() {
            let message = "an empty prefix means all keys: ask for a rollback of all keys explicitly";
            undo.invalid = Some(Error::invalid_request(message));
        }
        undo
    }

    /// Like [`Concord::rollback`], for one key.
    pub fn rollback_key(&self, key: impl AsRef<[u8]>, to: impl Into<Point>) -> Undo<'_> {
        let (key, mut undo) = (key.as_ref(), self.rollback_all(to));
        undo.invalid = Key::long_copy_of(key).err().map(Error::from);
        undo.within(&KeyRange::between(key.to_vec(), [key, &[0]].concat()))
    }

    /// Like [`Concord::rollback`], for all keys.
    pub fn rollback_all(&self, to: impl Into<Point>) -> Undo<'_> {
        Undo {
            concord: self,
            request: UndoRequest {
                point: to.into(),
                reverts: false,
                range: KeyRange::all(),
                confirmed: None,
                is_batch: false,
                listed_max: LISTED_DEFAULT,
                idempotency_key: None,
            },
            last: None,
            invalid: None,
            is_dry_run: false,
            allows_part: false,
            plan: self.read_plan(),
        }
    }

    /// Undoes the one request that made a revision.
    ///
    /// If one of its keys has changed since, and does not have its earlier content, the revert fails with
    /// `condition_failed` and the detail `changed_later`. With [`Undo::confirm`] or [`Undo::partial`], it skips such keys
    /// instead. All else is as for [`Concord::rollback`].
    pub fn revert(&self, revision: Revision) -> Undo<'_> {
        let mut undo = self.rollback_all(revision);
        undo.request.reverts = true;
        undo
    }

    /// Like [`Concord::revert`], for several revisions. Only a change after the last one counts as a later change.
    ///
    /// The caller must be able to read all keys, or all with the [`Undo::prefix`].
    pub fn revert_range(&self, revisions: RangeInclusive<Revision>) -> Undo<'_> {
        let (first, last) = revisions.into_inner();
        Undo {
            last: (last != first).then_some(last),
            ..self.revert(first)
        }
    }
}

/// A rollback or a revert, which runs when awaited: see [`Concord::rollback`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Undo<'a> {
    concord: &'a Concord,
    request: UndoRequest,
    /// The last revision, for a revert of several.
    last: Option<Revision>,
    invalid: Option<Error>,
    is_dry_run: bool,
    allows_part: bool,
    plan: ReadPlan,
}

impl Undo<'_> {
    /// Only reports what would change. This needs no right to write.
    pub fn dry_run(mut self) -> Self {
        self.is_dry_run = true;
        self
    }

    /// Makes exactly the writes of the dry run that reported this plan, or fails with `condition_failed`.
    pub fn confirm(mut self, plan: PlanId) -> Self {
        self.request.confirmed = Some(plan);
        self
    }

    /// Lets a revert skip the keys that have changed since, and write the others. This can undo half of a transaction.
    pub fn partial(mut self) -> Self {
        self.allows_part = true;
        self
    }

    /// Leaves out all keys without this prefix.
    pub fn prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        self.within(&KeyRange::prefix(Bytes::copy_from_slice(prefix.as_ref())))
    }

    /// Writes as many keys as one revision can have. The first batch has no `from`. Each further one has the
    /// [`Report::next`] of the batch before it, and must name a revision instead of a time ago.
    pub fn batch(mut self, from: Option<Key>) -> Self {
        self.request.is_batch = true;
        self.within(&KeyRange::from(from.map(Key::into_bytes).unwrap_or_default()))
    }

    /// Sets how many written keys, and how many skipped ones, the report lists: 1,000 by default.
    pub fn limit(mut self, listed: usize) -> Self {
        self.request.listed_max = listed;
        self
    }

    /// Writes at most once under this key. A repetition has nothing to write, or fails with `idempotency_conflict`.
    pub fn idempotency_key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.request.idempotency_key = Some(Bytes::copy_from_slice(key.as_ref()));
        self
    }

    /// Sets the timeout, instead of the configured one: 10 minutes at most.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.plan.timeout = timeout.min(REQUEST_TIMEOUT_MAX);
        self
    }

    fn within(mut self, range: &KeyRange) -> Self {
        self.request.range = self.request.range.intersection(range);
        self
    }
}

impl<'a> IntoFuture for Undo<'a> {
    type Output = Result<Report, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let is_part = self.allows_part && self.request.reverts && self.request.confirmed.is_none();
        if is_part && !self.is_dry_run && self.invalid.is_none() {
            return call::revert_part(self.concord, self.plan, self.request, self.last);
        }
        match (self.invalid, self.is_dry_run, self.last) {
            (Some(invalid), ..) => Operation::ready(Err(invalid)),
            (None, true, Some(last)) => {
                call::preview_revert_range(self.concord, self.plan, self.request, last)
            }
            (None, false, Some(last)) => call::revert_range(self.concord, self.plan, self.request, last),
            (None, true, None) => call::preview_undo(self.concord, self.plan, self.request),
            (None, false, None) => call::undo(self.concord, self.plan, self.request),
        }
    }
}

concord_core::wire_enums! {
    Point { 0 Revision(revision), 1 Time(when) }
}

concord_core::wire_structs! {
    UndoRequest { point, reverts, range, confirmed, is_batch, listed_max, idempotency_key }
}
