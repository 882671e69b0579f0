//! Writes of one key, with optional conditions, and their answers.

use std::future::IntoFuture;
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::key::Key;
use concord_core::record::Record;
use concord_core::value::Value;
use concord_handle::write::{self as full, Conditional};
use concord_value::{Doc, IntoValue};
use futures::future::{BoxFuture, FutureExt as _};
use serde::Serialize;

use crate::concord::{Concord, key_of};
use crate::error::Error;

impl Concord {
    /// Stores a value.
    pub fn put(&self, key: impl AsRef<str>, value: impl IntoValue) -> Write<'_, Written> {
        let mut write = self.write(key.as_ref(), |db, key, mut options| {
            async move {
                let mut put = db.put(key, options.value.take().expect("a put has a value")?);
                if let Some(ttl) = options.ttl {
                    put = put.ttl(ttl);
                }
                if let Some(lease) = options.lease {
                    put = put.lease(lease);
                }
                if options.return_previous {
                    put = put.return_previous();
                }
                let full::Written {
                    revision, previous, ..
                } = options.named(options.only(put)).await?;
                Ok(Written { revision, previous })
            }
            .boxed()
        });
        write.options.value = Some(value.into_value().map_err(Error::from));
        write
    }

    /// Stores a value of the program's own type, as a document.
    pub fn put_doc<T: Serialize + ?Sized>(&self, key: impl AsRef<str>, document: &T) -> Write<'_, Written> {
        self.put(key, Doc(document))
    }

    /// Deletes a key. Also succeeds if the key does not exist.
    pub fn delete(&self, key: impl AsRef<str>) -> Write<'_, Deleted> {
        self.write(key.as_ref(), |db, key, options| {
            async move {
                let mut delete = db.delete(key);
                if options.return_previous {
                    delete = delete.return_previous();
                }
                let full::Deleted {
                    revision,
                    existed,
                    previous,
                    ..
                } = options.named(options.only(delete)).await?;
                Ok(Deleted {
                    revision,
                    existed,
                    previous,
                })
            }
            .boxed()
        })
    }

    /// Adds `delta` to an integer. A key that does not exist counts as 0.
    pub fn increment(&self, key: impl AsRef<str>, delta: i64) -> Write<'_, Incremented> {
        let mut write = self.write(key.as_ref(), |db, key, options| {
            async move {
                let full::Incremented { revision, value, .. } =
                    options.named(db.increment(key, options.delta)).await?;
                Ok(Incremented { revision, value })
            }
            .boxed()
        });
        write.options.delta = delta;
        write
    }

    /// Sets the TTL of a key.
    pub fn touch(&self, key: impl AsRef<str>, ttl: Duration) -> Write<'_, Touched> {
        let mut write = self.persist(key);
        write.options.ttl = Some(ttl);
        write
    }

    /// Removes the TTL of a key, so that it does not expire.
    pub fn persist(&self, key: impl AsRef<str>) -> Write<'_, Touched> {
        self.write(key.as_ref(), |db, key, options| {
            async move {
                let touch = options
                    .ttl
                    .map_or_else(|| db.persist(&key), |ttl| db.touch(&key, ttl));
                let full::Touched {
                    revision, expires_at, ..
                } = options.named(touch).await?;
                Ok(Touched { revision, expires_at })
            }
            .boxed()
        })
    }

    fn write<T>(&self, key: &str, send: Sender<T>) -> Write<'_, T> {
        Write {
            concord: self,
            key: key.to_owned(),
            options: Options::default(),
            send,
        }
    }
}

type Sender<T> = fn(&concord_handle::Concord, Key, Options) -> BoxFuture<'_, Result<T, Error>>;

/// A write. Await it to send it. The cluster applies it once, however often it is sent.
#[derive(Clone, Debug)]
#[must_use = "nothing is written until it is awaited"]
pub struct Write<'a, T> {
    concord: &'a Concord,
    key: String,
    options: Options,
    send: Sender<T>,
}

/// The arguments of all kinds of writes. The builders of the handle cannot be cloned, so they are made at the end.
#[derive(Clone, Debug, Default)]
struct Options {
    value: Option<Result<Value, Error>>,
    delta: i64,
    ttl: Option<Duration>,
    lease: Option<LeaseId>,
    conditions: Vec<Condition>,
    return_previous: bool,
    idempotency_key: Option<String>,
}

#[derive(Clone, Debug)]
enum Condition {
    Absent,
    Present,
    ModRevision(Revision),
    True(String),
}

impl Options {
    fn named<'a, K>(&self, write: full::Write<'a, K>) -> full::Write<'a, K> {
        self.idempotency_key
            .iter()
            .fold(write, full::Write::idempotency_key)
    }

    fn only<'a, K: Conditional>(&self, write: full::Write<'a, K>) -> full::Write<'a, K> {
        self.conditions
            .iter()
            .fold(write, |write, condition| match condition {
                Condition::Absent => write.if_absent(),
                Condition::Present => write.if_present(),
                Condition::ModRevision(revision) => write.if_mod_revision(*revision),
                Condition::True(expression) => write.if_true(expression),
            })
    }
}

impl<T> Write<'_, T> {
    /// Sets the idempotency key, 1 to 255 bytes. The write is then applied once, even if another process sends it
    /// again.
    pub fn idempotency_key(mut self, name: impl AsRef<str>) -> Self {
        self.options.idempotency_key = Some(name.as_ref().to_owned());
        self
    }

    fn only(mut self, condition: Condition) -> Self {
        self.options.conditions.push(condition);
        self
    }
}

impl Write<'_, Written> {
    /// Sets the TTL of the key.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.ttl = Some(ttl);
        self
    }

    /// Attaches the key to a lease. When the lease expires or is revoked, the key is deleted.
    pub fn lease(mut self, lease: LeaseId) -> Self {
        self.options.lease = Some(lease);
        self
    }
}

/// Methods of writes that can have a condition and can replace or delete a record.
macro_rules! conditional {
    ($($answer:ty),*) => {$(
        impl Write<'_, $answer> {
            /// Writes only if the key does not exist.
            pub fn if_absent(self) -> Self {
                self.only(Condition::Absent)
            }

            /// Writes only if the key exists.
            pub fn if_present(self) -> Self {
                self.only(Condition::Present)
            }

            /// Writes only if the last write of the key was at this revision.
            pub fn if_mod_revision(self, revision: Revision) -> Self {
                self.only(Condition::ModRevision(revision))
            }

            /// Writes only if this expression is true for the stored record, such as `value.age >= 30`.
            pub fn if_true(self, expression: &str) -> Self {
                self.only(Condition::True(expression.to_owned()))
            }

            /// Returns the record that the write has replaced or deleted.
            pub fn return_previous(mut self) -> Self {
                self.options.return_previous = true;
                self
            }
        }
    )*};
}

conditional!(Written, Deleted);

impl<'a, T: Send + 'a> IntoFuture for Write<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move { (self.send)(self.concord.handle(), key_of(&self.key)?, self.options).await }.boxed()
    }
}

/// The answer to a write that stored a value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The revision of the write.
    pub revision: Revision,
    /// The replaced record, if the request asked for it and the key existed.
    pub previous: Option<Record>,
}

/// The answer to a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deleted {
    /// The revision of the delete, or the current one if the key did not exist.
    pub revision: Revision,
    /// Whether the key existed.
    pub existed: bool,
    /// The deleted record, if the request asked for it and the key existed.
    pub previous: Option<Record>,
}

/// The answer to an increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incremented {
    /// The revision of the write.
    pub revision: Revision,
    /// The number after the increment.
    pub value: i64,
}

/// The answer to a change of a key's TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Touched {
    /// The revision of the write.
    pub revision: Revision,
    /// When the key expires, by the replicated clock. `None`: the key does not expire.
    pub expires_at: Option<Timestamp>,
}
