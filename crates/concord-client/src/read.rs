//! Reads of one key.

use std::future::IntoFuture;
use std::ops::Deref;

use concord_core::ids::Revision;
use concord_core::record::Record;
use futures::future::{BoxFuture, FutureExt as _};

use crate::concord::{Concord, key_of};
use crate::error::Error;

impl Concord {
    /// Reads a key.
    pub fn get(&self, key: impl AsRef<str>) -> Get<'_> {
        Get {
            concord: self,
            key: key.as_ref().to_owned(),
            is_eventual: false,
            revision: None,
            min_revision: None,
        }
    }
}

/// A read of one key. Await it to send it.
#[derive(Clone, Debug)]
#[must_use = "nothing is read until it is awaited"]
pub struct Get<'a> {
    concord: &'a Concord,
    key: String,
    is_eventual: bool,
    revision: Option<Revision>,
    min_revision: Option<Revision>,
}

impl Get<'_> {
    /// Reads the state that the node has applied, which may be stale. By default, the read is linearizable.
    pub fn eventual(mut self) -> Self {
        self.is_eventual = true;
        self
    }

    /// Reads the key as it was at this revision.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.revision = Some(revision);
        self
    }

    /// Waits until the node has applied at least this revision.
    pub fn min_revision(mut self, revision: Revision) -> Self {
        self.min_revision = Some(revision);
        self
    }
}

impl<'a> IntoFuture for Get<'a> {
    type Output = Result<Answer<Option<Record>>, Error>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move {
            let key = key_of(&self.key)?;
            let mut get = self.concord.handle().get(&key);
            if self.is_eventual {
                get = get.eventual();
            }
            if let Some(revision) = self.revision {
                get = get.revision(revision);
            }
            if let Some(revision) = self.min_revision {
                get = get.min_revision(revision);
            }
            let found = get.await?;
            Ok(Answer {
                data: found.as_ref().map(|entry| entry.to_record(key)),
                revision: found.revision,
            })
        }
        .boxed()
    }
}

/// The answer to a read, with the revision at which it was read. Derefs to the data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer<T> {
    /// The data.
    pub data: T,
    /// The revision at which the data was read.
    pub revision: Revision,
}

impl<T> Answer<T> {
    /// Returns the data without the revision.
    pub fn into_inner(self) -> T {
        self.data
    }
}

impl<T> Deref for Answer<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.data
    }
}
