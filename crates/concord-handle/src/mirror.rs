//! Mirrors: typed local copies of a prefix that follow its changes. See [`Concord::mirror`].
//!
//! ```text
//!   scan ─▶ watch ─▶ Follower ─ each whole revision ─▶ ArcSwap ◀─ load ─ Mirror
//!     ▲                 │
//!     └─ after a failure┘
//! ```

mod follow;
mod keyed;
mod map;
#[cfg(test)]
mod tests;

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use concord_core::ids::Revision;
use concord_core::value::Value;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::keyed::{KeyedMirror, KeyedSnapshot, OpenKeyedMirror};
use self::map::Map;
use crate::concord::{Concord, Operation};
use crate::error::{Error, ErrorKind};
use crate::limits::{MIRROR_BYTES_DEFAULT, MIRROR_PROOF_AGE_MAX};
use crate::table::{Id, Row};

/// A mirror, which opens when awaited: see [`Concord::mirror`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct OpenMirror<T> {
    concord: Concord,
    prefix: String,
    bytes_max: usize,
    /// Whether the first state may be that of the node.
    starts_stale: bool,
    value: PhantomData<fn() -> T>,
}

impl<T> OpenMirror<T> {
    pub(crate) fn new(concord: &Concord, prefix: impl Into<String>) -> Self {
        Self {
            concord: concord.clone(),
            prefix: prefix.into(),
            bytes_max: MIRROR_BYTES_DEFAULT,
            starts_stale: false,
            value: PhantomData,
        }
    }

    /// Sets the largest size of the copy: 64 MiB by default. A record counts with its key, its stored value and 256
    /// bytes. Above the limit, reads fail with `quota_exceeded` until the prefix fits again. The mirror also holds each
    /// value as a `T`, which does not count. While it reads the prefix again, it holds two copies.
    pub fn bytes_max(mut self, bytes: usize) -> Self {
        self.bytes_max = bytes;
        self
    }

    /// Starts from the state that the node has, so that the mirror also opens without a quorum. Its status is
    /// [`Status::Stale`] until the leader has confirmed it, and [`Mirror::staleness`] tells its age.
    pub fn eventual(mut self) -> Self {
        self.starts_stale = true;
        self
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> IntoFuture for OpenMirror<T> {
    type Output = Result<Mirror<T>, Error>;
    type IntoFuture = Operation<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(follow::start(self))
    }
}

/// A local copy of a prefix: see [`Concord::mirror`]. Its reads take no lock and do not use the network.
///
/// It continues after an outage, compaction or a restore, and if another cluster answers at the endpoints. Clones share
/// the copy. It ends when the last clone is dropped. Until then the node keeps running, as with any other handle.
pub struct Mirror<T> {
    state: Arc<ArcSwap<State<T>>>,
    /// Signals a new state. The follower ends when no receiver is left.
    signal: watch::Receiver<()>,
    /// The [`Snapshot::changes`] that [`Mirror::changed`] has reported.
    seen: u64,
}

struct State<T> {
    snapshot: Snapshot<T>,
    status: Status,
    proof: Proof,
}

/// When the mirror was last known to have every write.
#[derive(Clone, Copy, Debug)]
struct Proof {
    /// When the mirror asked for a revision that it has reached since. The answer may have come much later.
    asked_at: Instant,
    /// The age that the answer had. Only the state of a node without its leader has one.
    age: Duration,
}

impl Proof {
    /// Returns the proof that a read from the leader gives, if it begins now.
    fn now() -> Self {
        Self {
            asked_at: Instant::now(),
            age: Duration::ZERO,
        }
    }

    fn staleness(self) -> Duration {
        self.age.saturating_add(self.asked_at.elapsed())
    }
}

impl<T> State<T> {
    /// Fails if waiting alone will not bring the mirror up to date.
    fn check(&self) -> Result<(), Error> {
        match &self.status {
            Status::Ended(reason) => Err(reason.clone()),
            Status::Stale(reason) if is_too_large(reason) => Err(reason.clone()),
            Status::Current | Status::Stale(_) => Ok(()),
        }
    }
}

fn is_too_large(error: &Error) -> bool {
    error.kind() == ErrorKind::QuotaExceeded
}

/// Whether a mirror follows the cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Status {
    /// The mirror has reached a revision that the leader reported within the last few seconds.
    Current,
    /// The mirror may lack changes, for this reason. It continues to try. It answers reads from its last state,
    /// unless it is above [its size limit](OpenMirror::bytes_max).
    Stale(Error),
    /// The mirror no longer follows changes, for this reason: `shutting_down`, `unauthorized`, `forbidden`,
    /// or a failure of its node. [`Mirror::get`] returns this error.
    Ended(Error),
}

impl<T> Mirror<T> {
    /// Returns a copy of a value. [`Mirror::snapshot`] gives references, and several values of one revision.
    ///
    /// # Errors
    ///
    /// `invalid_value`, with the key and the field, while the record does not fit `T`. The reason why the mirror has
    /// [ended](Status::Ended). `quota_exceeded` while the prefix is too large.
    pub fn get(&self, id: impl AsRef<str>) -> Result<Option<T>, Error>
    where
        T: Clone,
    {
        let state = self.state.load();
        state.check()?;
        Ok(state.snapshot.get(id)?.cloned())
    }

    /// Does the same for a number or another typed id: see [`Snapshot::get_by_id`].
    ///
    /// # Errors
    ///
    /// Those of [`Mirror::get`].
    pub fn get_by_id(&self, id: impl Id) -> Result<Option<T>, Error>
    where
        T: Clone,
    {
        let state = self.state.load();
        state.check()?;
        Ok(state.snapshot.get_by_id(id)?.cloned())
    }

    /// Returns the current state, which never changes. This copies no values. After the mirror has ended, this is its
    /// last state: see [`Mirror::status`].
    pub fn snapshot(&self) -> Snapshot<T> {
        self.state.load().snapshot.clone()
    }

    /// Returns whether the mirror follows the cluster. It notices a lost connection or quorum within about four seconds.
    pub fn status(&self) -> Status {
        let state = self.state.load();
        if matches!(state.status, Status::Current) && state.proof.staleness() > MIRROR_PROOF_AGE_MAX {
            let message = "the leader has not confirmed the mirror for some seconds: the cluster is slow, the runtime \
                           is blocked, or the process was paused";
            return Status::Stale(Error::new(ErrorKind::NotReady, message));
        }
        state.status.clone()
    }

    /// Returns how long ago the mirror was last known to have every write. It asks the leader every two seconds, so this
    /// is up to about three seconds in a working cluster, although changes arrive at once. After a start
    /// [from the state of the node](OpenMirror::eventual), this includes the age of that state.
    pub fn staleness(&self) -> Duration {
        self.state.load().proof.staleness()
    }

    /// Waits for a change since the mirror was opened or this method last returned, and returns the newest state. A
    /// slow caller skips states. After the mirror has read the prefix again, the values may be the same as before.
    /// Dropping the future loses no change.
    ///
    /// # Errors
    ///
    /// The reason why the mirror has [ended](Status::Ended). `quota_exceeded` while the prefix is too large.
    pub async fn changed(&mut self) -> Result<Snapshot<T>, Error> {
        let snapshot = self.until(|snapshot| snapshot.changes != self.seen).await?;
        self.seen = snapshot.changes;
        Ok(snapshot)
    }

    /// Waits until the mirror has reached a revision, such as that of your own write. If that revision has changed
    /// nothing under the prefix, this takes up to half a second. It has no timeout.
    ///
    /// # Errors
    ///
    /// The reason why the mirror has [ended](Status::Ended). `quota_exceeded` while the prefix is too large.
    pub async fn reached(&self, revision: Revision) -> Result<Snapshot<T>, Error> {
        self.until(|snapshot| snapshot.revision >= revision).await
    }

    async fn until(&self, is_met: impl Fn(&Snapshot<T>) -> bool) -> Result<Snapshot<T>, Error> {
        let mut signal = self.signal.clone();
        loop {
            let state = self.state.load_full();
            if is_met(&state.snapshot) {
                return Ok(state.snapshot.clone());
            }
            state.check()?;
            drop(state);
            // This fails only after the follower has published its end.
            _ = signal.changed().await;
        }
    }
}

/// The values of a mirror at one revision.
pub struct Snapshot<T> {
    prefix: Arc<str>,
    items: Map<Arc<Item<T>>>,
    revision: Revision,
    /// Grows whenever the items may have changed.
    changes: u64,
}

struct Item<T> {
    row: Result<Row<T>, Error>,
    /// For [`Snapshot::parse`], because a `T` no longer tells text from a document.
    stored: Value,
    size_bytes: usize,
}

impl<T> Snapshot<T> {
    /// Returns the revision of the store that this state shows.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns a value.
    ///
    /// # Errors
    ///
    /// `invalid_value`, with the key and the field, if the record does not fit `T`.
    pub fn get(&self, id: impl AsRef<str>) -> Result<Option<&T>, Error> {
        let item = self.items.get(id.as_ref().as_bytes());
        let row = item.map(|item| item.row.as_ref().map_err(Error::clone));
        Ok(row.transpose()?.map(|row| &row.value))
    }

    /// Returns the row with this id in a [`KeyedTable`](crate::table::KeyedTable). If there is none, a number finds the
    /// key with its decimal digits, as a [`Table`](crate::Table) writes it.
    ///
    /// # Errors
    ///
    /// Those of [`Snapshot::get`].
    pub fn get_by_id<I: Id>(&self, id: I) -> Result<Option<&T>, Error> {
        let text = id.to_key_text();
        if let Some(value) = self.get(&text)? {
            return Ok(Some(value));
        }
        let unsigned = u64::from_key_text(&text)
            .map(u128::from)
            .or_else(|| u128::from_key_text(&text));
        let signed = || i64::from_key_text(&text).map(|number| number.to_string());
        match unsigned.map(|number| number.to_string()).or_else(signed) {
            // For a type such as `String`, the shorter text is another id.
            Some(decimal) if I::from_key_text(&decimal).is_none() => self.get(decimal),
            Some(_) | None => Ok(None),
        }
    }

    /// Returns the records that fit `T`, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = &Row<T>> {
        self.items.values().filter_map(|item| item.row.as_ref().ok())
    }

    /// Returns the error of each record that does not fit `T`. The mirror also logs each one as a warning.
    pub fn errors(&self) -> impl Iterator<Item = &Error> {
        self.items.values().filter_map(|item| item.row.as_ref().err())
    }

    /// Reads all records into one value, such as a struct of settings. A `/` in a key nests.
    ///
    /// ```no_run
    /// #[derive(serde::Deserialize)]
    /// struct Settings {
    ///     workers: u32,
    ///     db: Database,
    /// }
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Database {
    ///     password: String,
    /// }
    ///
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// // The keys are `billing/workers` and `billing/db/password`.
    /// let mirror = db.mirror::<serde::de::IgnoredAny>("billing/").await?;
    /// let settings: Settings = mirror.snapshot().parse()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It reads the stored values, so `T` has no effect. With `IgnoredAny`, `T` needs no memory. The type of each field
    /// decides how its value is read, also within a document:
    ///
    /// - A string gets text unchanged, and the text of a number or a bool.
    /// - A number, a bool, a list, a map or a struct reads text as JSON. A folder also fills a map or a struct.
    /// - An enum takes the name of a variant, or an object or a folder with one variant.
    /// - An `Option` is `None` without its key, and for the document `null`.
    /// - A type that accepts any value gets text as a string. So do the fields of a flattened struct or an untagged enum.
    ///
    /// # Errors
    ///
    /// `invalid_value` if a key is missing, does not fit its field, or is also a folder. The error names the key, and
    /// never its value. So it also omits a message that the field's type has written itself.
    pub fn parse<S: DeserializeOwned>(&self) -> Result<S, Error> {
        let entries = self.items.entries().map(|(id, item)| (id, &item.stored));
        concord_value::read_tree(&self.prefix, entries).map_err(Error::from)
    }
}

impl<T> Clone for Snapshot<T> {
    fn clone(&self) -> Self {
        Self {
            prefix: Arc::clone(&self.prefix),
            items: self.items.clone(),
            ..*self
        }
    }
}

impl<T> Clone for Mirror<T> {
    fn clone(&self) -> Self {
        Self {
            state: Arc::clone(&self.state),
            signal: self.signal.clone(),
            seen: self.seen,
        }
    }
}

/// Omits the values, which may be secret or large.
impl<T> fmt::Debug for Snapshot<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

impl<T> fmt::Debug for Mirror<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.load();
        f.debug_struct("Mirror")
            .field("revision", &state.snapshot.revision)
            .field("status", &state.status)
            .finish_non_exhaustive()
    }
}
