//! Reads that show what has happened: the revision at a time, recent revisions, and removed keys.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::Revision;
use concord_core::key::{Key, KeyRange};
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::restore::PastRestore;
use concord_core::view::{RemovedPage, RevisionsPage};
use concord_query::when::When;

use super::operation::Operation;
use super::read::{read_options, takes_plan};
use super::{Concord, Point, call};
use crate::answer::Answer;
use crate::error::Error;

/// The default number of items on a page.
const PAGE_DEFAULT: usize = 100;

/// # Recent changes
impl Concord {
    /// Returns the revision that was current at a time, for the `revision` of any read. A [`Duration`] means that long
    /// ago.
    ///
    /// # Errors
    ///
    /// `compacted`, which names the oldest time that is kept; `invalid_request` for a time in the future; and those of
    /// [`Concord::get`].
    pub fn revision_at(&self, when: impl Into<When>) -> RevisionAt<'_> {
        RevisionAt {
            concord: self,
            when: when.into(),
            plan: self.read_plan(),
        }
    }

    /// Lists the revisions that changed keys with a prefix, newest first. Keys that the caller may not read are not
    /// counted. Errors and consistency are those of [`Concord::get`].
    pub fn changes(&self, prefix: impl AsRef<[u8]>) -> Changes<'_> {
        Changes {
            concord: self,
            range: range_of(prefix),
            upto: None,
            limit: PAGE_DEFAULT,
            with_authors: false,
            plan: self.read_plan(),
        }
    }

    /// Returns the latest 32 restores of backups into the running cluster, oldest first. The read is `eventual`.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::get`].
    pub async fn restores(&self) -> Result<Answer<Vec<PastRestore>>, Error> {
        let mut plan = self.read_plan();
        plan.consistency = ReadConsistency::Eventual;
        call::restores(self, plan).await
    }

    /// Lists the absent keys with a prefix whose removal is not compacted, in order. Errors and consistency are those
    /// of [`Concord::get`].
    pub fn removed(&self, prefix: impl AsRef<[u8]>) -> Removed<'_> {
        Removed {
            concord: self,
            range: range_of(prefix),
            after: None,
            limit: PAGE_DEFAULT,
            plan: self.read_plan(),
        }
    }
}

fn range_of(prefix: impl AsRef<[u8]>) -> KeyRange {
    KeyRange::prefix(Bytes::copy_from_slice(prefix.as_ref()))
}

/// A read of the revision at a time, which runs when awaited: see [`Concord::revision_at`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct RevisionAt<'a> {
    concord: &'a Concord,
    when: When,
    plan: ReadPlan,
}

impl RevisionAt<'_> {
    read_options!(plan);
    takes_plan!();
}

impl<'a> IntoFuture for RevisionAt<'a> {
    type Output = Result<Revision, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::revision_at(self.concord, self.plan, self.when)
    }
}

/// A read of recent revisions, which runs when awaited: see [`Concord::changes`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Changes<'a> {
    concord: &'a Concord,
    range: KeyRange,
    upto: Option<Point>,
    limit: usize,
    with_authors: bool,
    plan: ReadPlan,
}

impl Changes<'_> {
    read_options!(plan);
    takes_plan!();

    /// Lists only revisions before this one, such as the `next` of a page.
    pub fn before(mut self, revision: Revision) -> Self {
        self.upto = Some(Revision::new(revision.get().saturating_sub(1)).into());
        self
    }

    /// Lists only revisions up to this time.
    pub fn at(mut self, when: impl Into<When>) -> Self {
        self.upto = Some(when.into().into());
        self
    }

    /// Returns at most this many revisions: 1 to 1,000, and 100 by default.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }

    /// Adds the authors that the audit logs of the cluster know, if the caller may read these logs.
    pub fn with_authors(mut self) -> Self {
        self.with_authors = true;
        self
    }
}

impl<'a> IntoFuture for Changes<'a> {
    type Output = Result<Answer<RevisionsPage>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::changes(
            self.concord,
            self.plan,
            self.range,
            self.upto,
            self.limit,
            self.with_authors,
        )
    }
}

/// A read of removed keys, which runs when awaited: see [`Concord::removed`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Removed<'a> {
    concord: &'a Concord,
    range: KeyRange,
    after: Option<Key>,
    limit: usize,
    plan: ReadPlan,
}

impl Removed<'_> {
    read_options!(plan);
    takes_plan!();

    /// Lists only keys after this one, such as the `next` of a page.
    pub fn after(mut self, key: Key) -> Self {
        self.after = Some(key);
        self
    }

    /// Returns at most this many keys: 1 to 1,000, and 100 by default.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }
}

impl<'a> IntoFuture for Removed<'a> {
    type Output = Result<Answer<RemovedPage>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::removed(self.concord, self.plan, self.range, self.after, self.limit)
    }
}
