//! The ten methods of the handle that most programs need. Their builders are in the modules of their subjects.
//!
//! Rustdoc lists methods in the order of their modules, so this one is the first of the crate.

use crate::concord::{Concord, Delete, Get, IntoValue, Put, Scan, Watch, Write};
use crate::error::Error;
use crate::mirror::OpenMirror;
use crate::recipes::Lock;
use crate::setup::{Setup, SetupError};
use crate::table::{Table, Tx};

/// # Everyday methods
impl Concord {
    /// Returns the handle that the `CONCORD_*` variables of this process describe, once it is ready.
    ///
    /// | handle | variables, each with the prefix `CONCORD_` |
    /// | --- | --- |
    /// | remote servers | `ENDPOINTS`; optional: `TOKEN`, `TIMEOUT`, `CA_CERT`, `CLIENT_CERT`, `CLIENT_KEY` |
    /// | embedded node | `DATA_DIR`; optional: every other setting of a node, such as `BACKUP_INTERVAL` |
    /// | member of a cluster | also `PEERS_LISTEN`, `PEERS_SECRET` or `PEERS_SECRET_FILE`, and a way to find the others, such as `PEERS_SEEDS` |
    ///
    /// `docs/reference/config.md` lists the settings. Those of the listeners for clients and of the log belong to the
    /// program `concord`, and are rejected.
    ///
    /// There is no default: a process that has lost its variables must not start a store of its own. To add settings
    /// in code, use [`Setup`].
    ///
    /// # Errors
    ///
    /// Those of [`Setup::from_variables`] and [`Setup::start`].
    pub async fn from_env() -> Result<Self, SetupError> {
        Setup::from_env()?.start().await
    }

    /// Reads a key.
    ///
    /// # Errors
    ///
    /// `invalid_key`; `compacted` or `future_revision` with [`Get::revision`]; `no_quorum`, `not_ready`, `timeout`,
    /// `overloaded`. A read never writes.
    ///
    /// # Consistency
    ///
    /// Linearizable by default (`leader`). The answer contains the revision that it shows.
    pub fn get<K: AsRef<[u8]>>(&self, key: K) -> Get<'_, K> {
        Get::new(self, key)
    }

    /// Stores a value. Without [`Write::ttl`] or [`Write::keep_ttl`] the key does not expire, even if it had a TTL
    /// before.
    ///
    /// # Errors
    ///
    /// `invalid_key`, `invalid_ttl`, `invalid_value`, `value_too_large`; `timeout`, `no_quorum`, `overloaded` if
    /// nothing was written; `outcome_unknown` if the write may have been applied.
    ///
    /// # Consistency
    ///
    /// When this returns, the write is durable on a majority, and every later `leader` or `strong` read on any node
    /// sees it. Concord applies the write at most once, even if it sends the request several times.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl IntoValue) -> Write<'_, Put> {
        Put::draft(self, key, value)
    }

    /// Deletes a key. If the key does not exist, the request succeeds and changes nothing.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::put`].
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Write<'_, Delete> {
        Delete::draft(self, key)
    }

    /// Reads a range of keys in ascending order: all keys, unless options limit the range.
    ///
    /// An awaited scan returns **one page**, with up to 1,000 records unless [`Scan::limit`] sets another number.
    /// [`Scan::all`] and [`Scan::records`] read the whole range.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// for record in db.scan().prefix("user:").all().await?.records {
    ///     println!("{}", record.key);
    /// }
    ///
    /// // One page in memory at a time.
    /// use futures::TryStreamExt;
    /// let mut records = std::pin::pin!(db.scan().prefix("user:").records());
    /// while let Some(record) = records.try_next().await? {
    ///     println!("{}", record.key);
    /// }
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Those of [`Concord::get`]; `invalid_request` if the limit is out of range or the cursor belongs to another
    /// scan.
    ///
    /// # Consistency
    ///
    /// The first page is as consistent as [`Concord::get`]. Every further page shows the revision of the first one,
    /// so a scan of any length is a consistent snapshot. If that revision is compacted in the meantime, the scan
    /// fails.
    pub fn scan(&self) -> Scan<'_> {
        Scan::new(self)
    }

    /// Watches keys for changes: all keys from now on, unless options set other keys or another start.
    ///
    /// A watcher receives every committed change of these keys exactly once and in the order of revisions: puts,
    /// deletes and expiries, regardless of the node and the client that caused them. All changes of one revision
    /// arrive in one [`WatchBatch`](crate::watch::WatchBatch), unless they do not fit on a page.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let mut watcher = db.watch().prefix("config:").with_previous().await?;
    /// db.put("config:colour", "red").await?;
    /// while let Some(batch) = watcher.next().await {
    ///     for event in batch?.events {
    ///         println!("{} {} at {}", event.kind.name(), event.key, event.revision);
    ///     }
    ///     # break;
    /// }
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A watcher holds at most one page of events in memory, even if its reader is slow. Later events remain in the
    /// history of the store. If compaction removes events that the watcher has not read, it fails with `compacted`.
    /// Dropping the watcher ends the watch.
    ///
    /// # Errors
    ///
    /// - `invalid_key` and `invalid_request` for invalid options.
    /// - `compacted`, with the `restart_revision` to watch from after reading the current state.
    /// - `future_revision`, with the [`current_revision`](Error::current_revision), for a position that this cluster
    ///   has not reached: it was restored from a backup, or is another cluster.
    /// - `overloaded` if the node has too many watches.
    /// - Those of [`Concord::get`], if the current revision is needed as the start.
    ///
    /// Later, the watcher can fail with `compacted`, or with the reason why the node stopped. The watcher of a remote
    /// handle fails with `future_revision` if another cluster begins to answer at its endpoints.
    ///
    /// # Consistency
    ///
    /// By default, a watch receives every change that is acknowledged after this call began. With `eventual`, it
    /// starts at the state that this node has applied. While a node has no connection to its cluster, its watches
    /// receive nothing. After that they receive all changes.
    pub fn watch(&self) -> Watch<'_> {
        Watch::new(self)
    }

    /// Returns the records with this prefix as a table of `T`. The key of a row is the prefix, followed by its id.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Job {
    ///     state: String,
    ///     tries: u32,
    /// }
    ///
    /// let jobs = db.table::<Job>("job:");
    /// jobs.ensure_typed_index("job-by-state", "$.state").await?;
    /// jobs.insert(7, &Job { state: "queued".to_owned(), tries: 0 }).await?;
    /// for job in jobs.lookup("job-by-state").equal("queued").limit(10).await? {
    ///     jobs.update(&job.id, |job| job.tries += 1).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn table<T>(&self, prefix: impl AsRef<str>) -> Table<T> {
        Table::new(self, prefix)
    }

    /// Runs a closure that reads and writes tables, and commits its writes atomically. Returns the closure's result.
    ///
    /// If another client changes what the closure has read, the closure runs again. So it must have no other effects,
    /// and it cannot borrow a variable mutably: return what you need. If it fails, panics or is cancelled, nothing is
    /// written.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), Box<dyn std::error::Error>> {
    /// let balances = db.table::<u64>("balance:");
    /// let left = db.transaction(async |tx| {
    ///     let ada = tx.get(&balances, "ada").await?.ok_or("no account")?;
    ///     let bob = tx.get(&balances, "bob").await?.unwrap_or(0);
    ///     let left = ada.checked_sub(30).ok_or("balance too low")?;
    ///     tx.put(&balances, "ada", &left)?;
    ///     tx.put(&balances, "bob", &(bob + 30))?;
    ///     Ok::<_, Box<dyn std::error::Error>>(left)
    /// }).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The error of the closure, or one of these, converted to its type:
    ///
    /// - `timeout` if the conflicts continue for [`Concord::request_timeout`].
    /// - `rate_limited` if the reads have waited that long for the rate of a tenant. Each read counts against it.
    /// - `condition_failed` if the id of a [`Tx::insert`] exists.
    /// - `batch_too_large` above [`TRANSACTION_PARTS_MAX`](crate::limits::TRANSACTION_PARTS_MAX).
    /// - `unsupported` if a row has to keep a deadline or a lease, until the cluster has machine version 5, and
    ///   after a lookup or a count, until it has version 6.
    /// - Those of [`Concord::put`]. Only after `outcome_unknown` may the writes have been applied, together and once.
    ///
    /// # Consistency
    ///
    /// Strictly serializable, also for absent rows, lists, counts and lookups.
    pub async fn transaction<R, E: From<Error>>(
        &self,
        body: impl AsyncFnOnce(&Tx) -> Result<R, E> + Clone,
    ) -> Result<R, E> {
        self.transaction_within(self.request_timeout(), body).await
    }

    /// Copies the records with this prefix into memory as values of `T`, and keeps the copy up to date. Values are read
    /// as [`ToDoc::parse`](crate::ToDoc::parse) does. The id of a value is its key without the prefix.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// let mut limits = db.mirror::<u32>("limit:").await?;
    /// println!("{} uploads", limits.get("uploads")?.unwrap_or(10));
    /// loop {
    ///     let now = limits.changed().await?;
    ///     println!("{} limits at revision {}", now.iter().count(), now.revision());
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `forbidden` unless the caller may read all keys with the prefix; `quota_exceeded` above
    /// [`OpenMirror::bytes_max`]; otherwise those of [`Concord::scan`] and [`Concord::watch`].
    ///
    /// # Consistency
    ///
    /// The first state is as current as [`Concord::get`]. Later states follow with a delay. Each of them is the
    /// prefix at one revision, so the writes of a transaction appear together.
    pub fn mirror<T>(&self, prefix: impl Into<String>) -> OpenMirror<T> {
        OpenMirror::new(self, prefix)
    }

    /// Returns a lock with this name. This does not acquire it yet.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use concord_kv::{Concord, Config, Error};
    /// # async fn example(db: &Concord) -> Result<(), Error> {
    /// let lock = db.lock("reports").ttl(Duration::from_secs(5));
    /// let guard = lock.acquire().await?;
    /// assert!(guard.is_held());
    /// assert!(lock.try_acquire().await?.is_none(), "another client holds it");
    /// // Happens only if the lock is still held when it is applied:
    /// guard.put("report", "finished").await?;
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// # let directory = std::env::temp_dir().join(format!("concord-doc-lock-{}", std::process::id()));
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// #     let db = Concord::open(Config::at(&directory)).await.unwrap();
    /// #     example(&db).await.unwrap();
    /// #     db.shutdown().await.unwrap();
    /// # });
    /// # std::fs::remove_dir_all(directory).unwrap();
    /// ```
    ///
    /// Each waiting client watches only the key before its own, so the end of a holder wakes one client and not all
    /// of them.
    pub fn lock(&self, name: impl Into<String>) -> Lock {
        Lock::new(self, name)
    }
}
