//! Reads of one key, its history, and the settings of the cluster.

use std::future::IntoFuture;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::Key;
use concord_core::limits;
use concord_core::options::ReadConsistency;
use concord_core::record::RecordRef;
use concord_core::settings::Settings;
use concord_core::view::{Author, Direction, HistoryRequest, Version};
use concord_value::read_stored;
use serde::de::DeserializeOwned;

use super::operation::Operation;
use super::write::key_of;
use super::{Concord, by_backend, call, spans};
use crate::answer::{Answer, Entry, Remaining};
use crate::error::Error;
use concord_core::options::ReadPlan;

/// # More reads
impl Concord {
    /// Reads a key whose value is a document, as a `T`.
    ///
    /// Errors and consistency are those of [`Concord::get`], with `invalid_value` if the value is not a document or
    /// does not fit `T`. The error names the key and the field. [`Entry::parse`] also reads text.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct User {
    ///     name: String,
    ///     age: u8,
    /// }
    ///
    /// db.put_doc("user:1", &User { name: "Ada".to_owned(), age: 36 }).await?;
    /// let user = db.get_doc::<User>("user:1").await?.into_inner();
    /// assert_eq!(user.map(|user| user.age), Some(36));
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn get_doc<T>(&self, key: impl AsRef<[u8]>) -> GetDoc<'_, T> {
        GetDoc {
            get: self.get(Bytes::copy_from_slice(key.as_ref())),
            document: PhantomData,
        }
    }

    /// Returns whether a key exists. Errors and consistency are those of [`Concord::get`].
    pub fn exists<K: AsRef<[u8]>>(&self, key: K) -> Exists<'_, K> {
        Exists(self.get(key))
    }

    /// Returns the time until a key expires, or `None` if the key does not exist. Errors and consistency are those of
    /// [`Concord::get`].
    ///
    /// A key with a lease has no TTL of its own, but ends with its lease. [`Concord::get`] returns that lease.
    pub fn ttl<K: AsRef<[u8]>>(&self, key: K) -> GetTtl<'_, K> {
        GetTtl(self.get(key))
    }

    /// Returns the stored versions of a key, newest first. Errors and consistency are those of [`Concord::get`].
    pub fn history(&self, key: impl AsRef<[u8]>) -> History<'_> {
        History {
            concord: self,
            key: key_of(key),
            direction: Direction::Descending,
            limit: limits::HISTORY_PAGE_MAX,
            after: None,
            with_authors: false,
            plan: self.read_plan(),
        }
    }

    /// Returns the settings of the cluster. Errors and consistency are those of [`Concord::get`], with `forbidden` if
    /// the caller has no permission.
    pub fn settings(&self) -> GetSettings<'_> {
        GetSettings {
            concord: self,
            plan: self.read_plan(),
        }
    }

    pub(crate) fn read_plan(&self) -> ReadPlan {
        ReadPlan::new(ReadConsistency::Leader, self.request_timeout())
    }
}

macro_rules! read_options {
    ($($plan:tt)+) => {
        /// Requires a linearizable read, as `leader` does: a quorum confirms the leader for the read.
        pub fn strong(self) -> Self {
            self.consistency(ReadConsistency::Strong)
        }

        /// Reads the state that this node has applied. Does not wait or use the network, and works without a quorum.
        pub fn eventual(self) -> Self {
            self.consistency(ReadConsistency::Eventual)
        }

        /// Reads the state of this node like `eventual`, but only if it has every write that was acknowledged longer than
        /// `bound` ago. Otherwise the node asks the leader, and the read fails with `not_ready` after a second. For a
        /// watch, the bound applies to its start.
        pub fn max_staleness(mut self, bound: Duration) -> Self {
            self.$($plan)+.max_staleness = Some(bound);
            self.eventual()
        }

        /// Sets the consistency level.
        pub fn consistency(mut self, consistency: ReadConsistency) -> Self {
            self.$($plan)+.consistency = consistency;
            self
        }

        /// Waits until this node has applied this revision. With the revision of your last write, you read your own
        /// writes on any node.
        pub fn min_revision(mut self, revision: Revision) -> Self {
            self.$($plan)+.min_revision = Some(revision);
            self
        }

        /// Sets the timeout of this read, instead of the configured one: 10 minutes at most.
        pub fn timeout(mut self, timeout: Duration) -> Self {
            self.$($plan)+.timeout = timeout.min($crate::limits::REQUEST_TIMEOUT_MAX);
            self
        }
    };
}
pub(crate) use read_options;

/// For interfaces, whose callers choose all of these options.
macro_rules! takes_plan {
    () => {
        /// Sets all read options at once: for interfaces.
        #[doc(hidden)]
        pub fn plan(mut self, plan: concord_core::options::ReadPlan) -> Self {
            self.plan = plan;
            self
        }
    };
}
pub(crate) use takes_plan;

/// A read of one key, which runs when awaited: see [`Concord::get`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Get<'a, K> {
    concord: &'a Concord,
    key: K,
    revision: Option<Revision>,
    plan: ReadPlan,
    /// `None` if a guest must not use its cache.
    needs: Option<Needs>,
}

/// What the caller needs from an answer out of the cache of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// The revision and the clock may be those of an earlier read.
    Record,
    /// They are current too.
    WholeAnswer,
}

concord_core::wire_enums! {
    Needs { 0 Record, 1 WholeAnswer }
}

impl<'a, K> Get<'a, K> {
    #[inline]
    pub(crate) fn new(concord: &'a Concord, key: K) -> Self {
        Self {
            concord,
            key,
            revision: None,
            plan: concord.read_plan(),
            needs: Some(Needs::WholeAnswer),
        }
    }

    /// Bypasses the cache of a guest: for a key that is about to be written, or for the exact clock of the owner.
    pub(crate) fn uncached(mut self) -> Self {
        self.needs = None;
        self
    }

    /// Uses the cache of a guest for a caller that needs only `data` of the answer. A hit then saves one system call.
    pub(crate) fn only_record(mut self) -> Self {
        self.needs = Some(Needs::Record);
        self
    }
}

impl<'a, K: AsRef<[u8]> + Send + 'a> Get<'a, K> {
    read_options!(plan);

    /// Sets all read options at once: for interfaces and transactions. Their reads bypass the cache of a guest.
    #[doc(hidden)]
    pub fn plan(mut self, plan: ReadPlan) -> Self {
        self.plan = plan;
        self.uncached()
    }

    /// Reads the key as it was at this revision.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.revision = Some(revision);
        self
    }

    /// Starts the read. If a node in this process has a small record at once, it first lends that to `take`, which saves
    /// its copy. `None`: `take` has returned `true`, and the read is done.
    #[inline]
    #[cfg_attr(
        not(feature = "embedded"),
        expect(unused_variables, reason = "only a node lends records")
    )]
    pub(crate) fn unless_taken(
        self,
        take: impl FnOnce(RecordRef<'_>) -> bool,
    ) -> Option<<Self as IntoFuture>::IntoFuture> {
        if self.revision.is_some() || spans::is_on() {
            return Some(self.into_future());
        }
        let concord = self.concord;
        by_backend! { concord.answering(),
            local => local.get_unless_taken(self.plan, self.key, take),
            _ => Some(self.into_future()),
        }
    }
}

impl<'a, K: AsRef<[u8]> + Send + 'a> IntoFuture for Get<'a, K> {
    type Output = Result<Answer<Option<Entry>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Get {
            concord,
            key,
            revision,
            plan,
            needs,
        } = self;
        // The table of calls gives a read its span. Only the cache of a guest is not behind that table.
        if revision.is_some() || (spans::is_on() && !concord.answering().is_remote()) {
            return call::checked(key_of(key), |key| call::get(concord, plan, key, revision));
        }
        by_backend! { concord.answering(),
            local => local.get(plan, key, revision),
            remote => call::checked(key_of(key), |key| match needs {
                Some(needs) => spans::traced("get", move || remote.get_cached(concord, plan, key, needs)),
                None => call::get(concord, plan, key, None),
            }),
        }
    }
}

/// A read of a typed document, which runs when awaited: see [`Concord::get_doc`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct GetDoc<'a, T> {
    get: Get<'a, Bytes>,
    document: PhantomData<fn() -> T>,
}

impl<T> GetDoc<'_, T> {
    read_options!(get.plan);

    /// Reads the key as it was at this revision.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.get = self.get.revision(revision);
        self
    }
}

impl<'a, T: DeserializeOwned + Send + 'a> IntoFuture for GetDoc<'a, T> {
    type Output = Result<Answer<Option<T>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let (key, found) = (key_of(&self.get.key), self.get.into_future());
        Operation::waiting(async move {
            let (key, found) = (key?, found.await?);
            let read = |entry: &Entry| read_stored(entry.format(), entry.bytes());
            let document = found.data.as_ref().map(read).transpose();
            let document = document.map_err(|error| error.of_key(&key))?;
            Ok(Answer::new(document, found.revision, found.now))
        })
    }
}

/// An existence check, which runs when awaited: see [`Concord::exists`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Exists<'a, K>(Get<'a, K>);

impl<'a, K: AsRef<[u8]> + Send + 'a> Exists<'a, K> {
    read_options!(0.plan);

    pub(crate) fn plan(self, plan: ReadPlan) -> Self {
        Self(self.0.plan(plan))
    }

    /// Checks the key as it was at this revision.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.0 = self.0.revision(revision);
        self
    }
}

impl<'a, K: AsRef<[u8]> + Send + 'a> IntoFuture for Exists<'a, K> {
    type Output = Result<Answer<bool>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Get {
            concord,
            key,
            revision,
            plan,
            ..
        } = self.0;
        if revision.is_some() || spans::is_on() {
            return call::checked(key_of(key), |key| call::exists(concord, plan, key, revision));
        }
        by_backend! { concord.answering(),
            local => local.exists(plan, key, revision),
            _ => call::checked(key_of(key), |key| call::exists(concord, plan, key, revision)),
        }
    }
}

/// A read of the remaining time to live, which runs when awaited: see [`Concord::ttl`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct GetTtl<'a, K>(Get<'a, K>);

impl<'a, K: AsRef<[u8]> + Send + 'a> GetTtl<'a, K> {
    read_options!(0.plan);
}

impl<'a, K: AsRef<[u8]> + Send + 'a> IntoFuture for GetTtl<'a, K> {
    type Output = Result<Answer<Option<Remaining>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Get {
            concord,
            key,
            revision,
            plan,
            ..
        } = self.0;
        if spans::is_on() {
            return call::checked(key_of(key), |key| call::ttl(concord, plan, key, revision));
        }
        by_backend! { concord.answering(),
            local => local.ttl(plan, key, revision),
            _ => call::checked(key_of(key), |key| call::ttl(concord, plan, key, revision)),
        }
    }
}

/// A read of a key's versions, which runs when awaited: see [`Concord::history`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct History<'a> {
    concord: &'a Concord,
    key: Result<Key, Error>,
    direction: Direction,
    limit: usize,
    after: Option<Revision>,
    with_authors: bool,
    plan: ReadPlan,
}

/// One page of the versions of a key.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HistoryEntries {
    /// The versions, in the requested order.
    pub versions: Vec<Version>,
    /// For each version: when it was written, if the history, the archive or its author shows that.
    pub times: Vec<Option<Timestamp>>,
    /// For each version: who wrote it, if [`History::with_authors`] has asked for that and an audit log knows it.
    pub authors: Vec<Option<Author>>,
    /// The revision to continue from with [`History::after`], if there are more versions.
    pub next: Option<Revision>,
    /// The revision up to which history is compacted. Earlier versions are deleted, except the one that was current
    /// at this revision, and those in the archive.
    pub compact_revision: Revision,
}

impl History<'_> {
    read_options!(plan);
    takes_plan!();

    /// Returns the oldest version first.
    pub fn ascending(mut self) -> Self {
        self.direction = Direction::Ascending;
        self
    }

    /// Returns at most this many versions.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// Adds the authors of the first 1,000 versions, if the caller may read the audit logs of the cluster.
    pub fn with_authors(mut self) -> Self {
        self.with_authors = true;
        self
    }

    /// Continues after this revision, in the order of the request.
    pub fn after(mut self, revision: Revision) -> Self {
        self.after = Some(revision);
        self
    }
}

impl<'a> IntoFuture for History<'a> {
    type Output = Result<Answer<HistoryEntries>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::checked(self.key, |key| {
            let request = HistoryRequest {
                key,
                direction: self.direction,
                limit: self.limit,
                after: self.after,
            };
            call::history(self.concord, self.plan, request, self.with_authors)
        })
    }
}

/// A read of the cluster's settings, which runs when awaited: see [`Concord::settings`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct GetSettings<'a> {
    concord: &'a Concord,
    plan: ReadPlan,
}

impl GetSettings<'_> {
    read_options!(plan);
    takes_plan!();
}

impl<'a> IntoFuture for GetSettings<'a> {
    type Output = Result<Answer<Settings>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::settings(self.concord, self.plan)
    }
}

concord_core::wire_structs! {
    HistoryEntries { versions, times, authors, next, compact_revision }
}
