//! Mirrors of tables. A mirror with typed ids converts each id, and uses the mirror with text ids.

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::sync::Arc;

use concord_core::ids::Revision;
use serde::de::DeserializeOwned;

use super::{Mirror, OpenMirror, Snapshot, Status};
use crate::concord::Operation;
use crate::error::Error;
use crate::table::{AnyTable as _, AsId, Id, KeyedTable, Table, parse_id};

impl<T> Table<T> {
    /// Copies the rows into memory, and keeps the copy up to date: see [`Concord::mirror`](crate::Concord::mirror), also
    /// for the errors. The read level of the table has no effect on it.
    pub fn mirror(&self) -> OpenMirror<T> {
        OpenMirror::new(self.concord(), self.prefix())
    }
}

impl<K: Id, T> KeyedTable<K, T> {
    /// Copies the rows into memory, and keeps the copy up to date: see [`Table::mirror`].
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// let limits = db.table::<u32>("limit:").keyed::<u64>().mirror().await?;
    /// println!("customer 7 may upload {} files", limits.get(7)?.unwrap_or(10));
    /// # Ok(())
    /// # }
    /// ```
    pub fn mirror(&self) -> OpenKeyedMirror<K, T> {
        OpenKeyedMirror(self.with_text_ids().mirror(), PhantomData)
    }
}

/// A mirror with typed ids, which opens when awaited: see [`KeyedTable::mirror`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct OpenKeyedMirror<K, T>(OpenMirror<T>, PhantomData<fn() -> K>);

impl<K, T> OpenKeyedMirror<K, T> {
    /// Sets the largest size of the copy: see [`OpenMirror::bytes_max`].
    pub fn bytes_max(self, bytes: usize) -> Self {
        Self(self.0.bytes_max(bytes), PhantomData)
    }

    /// Starts from the state that the node has: see [`OpenMirror::eventual`].
    pub fn eventual(self) -> Self {
        Self(self.0.eventual(), PhantomData)
    }
}

impl<K: 'static, T: DeserializeOwned + Send + Sync + 'static> IntoFuture for OpenKeyedMirror<K, T> {
    type Output = Result<KeyedMirror<K, T>, Error>;
    type IntoFuture = Operation<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(async move {
            let ids = Ids {
                prefix: self.0.prefix.as_str().into(),
                id: PhantomData,
            };
            Ok(KeyedMirror(self.0.await?, ids))
        })
    }
}

/// The type of the ids, and the prefix for the error of a key that is not one.
struct Ids<K> {
    prefix: Arc<str>,
    id: PhantomData<fn() -> K>,
}

/// A local copy of a [`KeyedTable`]. It behaves like a [`Mirror`].
pub struct KeyedMirror<K, T>(Mirror<T>, Ids<K>);

impl<K: Id, T> KeyedMirror<K, T> {
    /// Returns a copy of a value.
    ///
    /// # Errors
    ///
    /// Those of [`Mirror::get`].
    pub fn get<M>(&self, id: impl AsId<K, M>) -> Result<Option<T>, Error>
    where
        T: Clone,
    {
        self.0.get(id.id_text())
    }

    /// Returns the current state: see [`Mirror::snapshot`].
    pub fn snapshot(&self) -> KeyedSnapshot<K, T> {
        KeyedSnapshot(self.0.snapshot(), self.1.clone())
    }

    /// Returns whether the mirror follows the cluster: see [`Mirror::status`].
    pub fn status(&self) -> Status {
        self.0.status()
    }

    /// Returns about how long ago the mirror was last current: see [`Mirror::staleness`].
    pub fn staleness(&self) -> std::time::Duration {
        self.0.staleness()
    }

    /// Waits for a change, and returns the newest state.
    ///
    /// # Errors
    ///
    /// Those of [`Mirror::changed`].
    pub async fn changed(&mut self) -> Result<KeyedSnapshot<K, T>, Error> {
        Ok(KeyedSnapshot(self.0.changed().await?, self.1.clone()))
    }

    /// Waits until the mirror has reached a revision.
    ///
    /// # Errors
    ///
    /// Those of [`Mirror::reached`].
    pub async fn reached(&self, revision: Revision) -> Result<KeyedSnapshot<K, T>, Error> {
        Ok(KeyedSnapshot(self.0.reached(revision).await?, self.1.clone()))
    }
}

/// The rows of a [`KeyedMirror`] at one revision.
pub struct KeyedSnapshot<K, T>(Snapshot<T>, Ids<K>);

impl<K: Id, T> KeyedSnapshot<K, T> {
    /// Returns the revision of the store that this state shows.
    pub fn revision(&self) -> Revision {
        self.0.revision()
    }

    /// Returns a value.
    ///
    /// # Errors
    ///
    /// Those of [`Snapshot::get`].
    pub fn get<M>(&self, id: impl AsId<K, M>) -> Result<Option<&T>, Error> {
        self.0.get(id.id_text())
    }

    /// Returns the ids and values in the order of the ids, without the records of [`KeyedSnapshot::errors`].
    pub fn iter(&self) -> impl Iterator<Item = (K, &T)> {
        let rows = self.0.iter();
        rows.filter_map(|row| Some((K::from_key_text(&row.id)?, &row.value)))
    }

    /// Returns the error of each record whose value does not fit `T`, or whose key is not an id.
    pub fn errors(&self) -> impl Iterator<Item = Error> {
        let ids = self.0.iter().map(|row| parse_id::<K>(&self.1.prefix, &row.id));
        self.0.errors().cloned().chain(ids.filter_map(Result::err))
    }
}

impl<K> Clone for Ids<K> {
    fn clone(&self) -> Self {
        Self {
            prefix: self.prefix.clone(),
            id: PhantomData,
        }
    }
}

impl<K, T> Clone for KeyedMirror<K, T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), self.1.clone())
    }
}

impl<K, T> Clone for KeyedSnapshot<K, T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), self.1.clone())
    }
}

impl<K, T> fmt::Debug for KeyedMirror<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<K, T> fmt::Debug for KeyedSnapshot<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
