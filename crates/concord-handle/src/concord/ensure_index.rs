//! An index that a program needs at its start: created if it is missing, compared if it exists, and awaited.

mod typed;

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use concord_core::command::Command;
use concord_core::index::{Extractor, IndexDefinition, IndexProgress, IndexStatus, UniqueAmong};
use concord_core::tenant_rows::TenantRows;
use tokio::time::Instant;

pub(super) use self::typed::path_of;
use super::index_guard::Guard;
use super::{Concord, CreateIndex, Operation, Write, WriteKind as _};
use crate::error::{Error, ErrorKind};
use crate::limits::{INDEX_POLL_INTERVAL, REQUEST_TIMEOUT_MAX};
use crate::shape::RowType;

/// # Indexes that a program requires
impl Concord {
    /// Creates an index unless it exists with the same definition, and waits until lookups can use it. Any number of
    /// processes can call this at the same time, and at every start. If the index has failed, each call builds it again
    /// once.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// db.ensure_index("user-by-mail", "$.email").prefix("user:").unique().await?;
    /// let found = db.lookup("user-by-mail").equal("ada@example.org").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// - `already_exists`, with both definitions, if the index has another one. The index does not change.
    /// - `unique_violation`, `batch_too_large` or `quota_exceeded` if the index cannot be built: see
    ///   [`IndexStatus::failure`].
    /// - `not_ready` after [`EnsureIndex::timeout`]. The cluster continues to build the index.
    /// - Otherwise those of [`Concord::index`] and [`Concord::create_index`].
    pub fn ensure_index(&self, name: impl AsRef<str>, extractor: &str) -> EnsureIndex<'_> {
        EnsureIndex {
            concord: self,
            name: name.as_ref().to_owned(),
            extractor: extractor.to_owned(),
            prefix: Bytes::new(),
            tenant_rows: None,
            unique: false,
            among: UniqueAmong::AllTenants,
            json: false,
            prefers_json: false,
            row_type: None,
            timeout: REQUEST_TIMEOUT_MAX,
        }
    }
}

/// A required index, which is ready when this was awaited: see [`Concord::ensure_index`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct EnsureIndex<'a> {
    concord: &'a Concord,
    name: String,
    extractor: String,
    prefix: Bytes,
    tenant_rows: Option<TenantRows>,
    unique: bool,
    among: UniqueAmong,
    json: bool,
    prefers_json: bool,
    row_type: Option<RowType>,
    timeout: Duration,
}

impl<'a> EnsureIndex<'a> {
    /// Indexes only keys with this prefix.
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.prefix = Bytes::copy_from_slice(prefix.as_ref());
        self
    }

    /// Rejects writes that would give two records the same indexed value, with `unique_violation`.
    pub fn unique(mut self) -> Self {
        self.unique = true;
        self
    }

    /// Also indexes text that is JSON, as clients of etcd write it.
    pub fn json(mut self) -> Self {
        self.json = true;
        self
    }

    /// Indexes the rows of a table of all tenants, in place of a prefix.
    pub(crate) fn of_tenants(mut self, rows: TenantRows) -> Self {
        self.tenant_rows = Some(rows);
        self
    }

    /// Makes such an index unique.
    pub(crate) fn unique_among(mut self, among: UniqueAmong) -> Self {
        self.among = among;
        self.unique()
    }

    /// Lets a new index read JSON text, but accepts an existing one that does not.
    pub(crate) fn preferring_json(mut self) -> Self {
        self.prefers_json = true;
        self
    }

    /// Checks the paths of the index against the type of the rows.
    pub(crate) fn of_type(mut self, row_type: RowType) -> Self {
        self.row_type = Some(row_type);
        self
    }

    /// Skips the checks of a table, for example for a field that only another program writes.
    pub fn unchecked(mut self) -> Self {
        self.row_type = None;
        self
    }

    /// Sets how long to wait while the index is being built: 10 minutes by default.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    fn create(&self, json: bool) -> Write<'a, CreateIndex> {
        let create = self.concord.create_index(&self.name, &self.extractor);
        let mut create = create.prefix(&self.prefix);
        create.kind.tenants = self.tenant_rows.clone().map(|rows| (rows, self.among));
        let create = if json { create.json() } else { create };
        if self.unique { create.unique() } else { create }
    }

    async fn run(self) -> Result<IndexStatus, Error> {
        let mut has_built = false;
        let ensured = self.ensure(&mut has_built).await;
        ensured.map_err(|error| if has_built { error.after_write() } else { error })
    }

    /// Sets `has_built` when it has created the index, or has begun to build it again.
    async fn ensure(self, has_built: &mut bool) -> Result<IndexStatus, Error> {
        let Command::CreateIndex { definition, .. } = self.create(self.json).kind.command()? else {
            unreachable!("the builder of an index creates an index");
        };
        let guard = match &self.row_type {
            Some(row_type) => Some(typed::check(self.concord, &definition, row_type).await?),
            // The `unchecked` of a table also ends earlier checks.
            None => self.prefers_json.then(Guard::default),
        };
        // An expression of the whole `value` reads plain text, which `json` would hide.
        let reads_text = definition
            .extractors()
            .any(|extractor| matches!(extractor, Extractor::Expression(found) if found.reads_whole_value()));
        let with_json = (!reads_text).then(|| IndexDefinition::clone(&definition).reading_json());
        let mut adds_json = self.prefers_json && with_json.as_ref().is_some_and(|json| *json != *definition);
        let began = Instant::now();
        loop {
            // The read comes first, so that an existing index costs no write. After a build has begun, an eventual read
            // could still show the failure of the previous one.
            let read = self.concord.index(&self.name);
            let found = match if *has_built { read.strong() } else { read }.await {
                Ok(found) => found.data,
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Err(_) => {
                    match self.create(self.json || adds_json).await {
                        Ok(_) => *has_built = true,
                        // The cluster does not have machine version 4 yet.
                        Err(error)
                            if adds_json
                                && self.tenant_rows.is_none()
                                && error.kind() == ErrorKind::Unsupported =>
                        {
                            adds_json = false
                        }
                        // Another process was faster. The next read compares its definition.
                        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                        Err(error) => return Err(error),
                    }
                    continue;
                }
            };
            check(&found, &definition, with_json.as_ref())?;
            match found.failure() {
                // The records may have been corrected since.
                Some(_) if !*has_built => {
                    self.concord.reindex(&self.name).await?;
                    *has_built = true;
                }
                Some(failure) => return Err(failure),
                None if found.progress == IndexProgress::Ready => {
                    self.warn_of_omissions(&found, adds_json);
                    if let Some(guard) = guard {
                        self.concord.guard_index(&self.name, guard);
                    }
                    return Ok(found);
                }
                None if began.elapsed() >= self.timeout => {
                    let message = format!("index {} is still being built", self.name);
                    return Err(Error::new(ErrorKind::NotReady, message));
                }
                None => tokio::time::sleep(INDEX_POLL_INTERVAL).await,
            }
        }
    }

    fn warn_of_omissions(&self, found: &IndexStatus, wants_json: bool) {
        if wants_json && !found.definition.reads_json() {
            tracing::warn!(
                index = self.name,
                "the index omits rows that are JSON text, and so do its lookups and the queries of a large table; \
                 ensure an index with a new name, then drop this one"
            );
        }
        if let records @ 1.. = found.incomplete_records {
            tracing::warn!(
                index = self.name,
                records,
                "lookups in the index omit values of large records; reindex it, or if it is unique, ensure an index \
                 with a new name, then drop this one"
            );
        }
    }
}

/// Checks that an index is the wanted one, and will contain all records. `with_json` covers more records, and is
/// accepted too.
fn check(
    found: &IndexStatus,
    wanted: &IndexDefinition,
    with_json: Option<&IndexDefinition>,
) -> Result<(), Error> {
    let trouble = if *found.definition != *wanted && Some(&*found.definition) != with_json {
        let (found, wanted) = (describe(&found.definition), describe(wanted));
        format!("is {found}, not {wanted}: drop it, or use another name")
    } else if let IndexProgress::WritesSince(revision) = found.progress {
        format!("lacks the records written up to revision {revision}: reindex it")
    } else {
        return Ok(());
    };
    Err(Error::new(
        ErrorKind::AlreadyExists,
        format!("index {} {trouble}", wanted.name()),
    ))
}

fn describe(index: &IndexDefinition) -> String {
    let unique = match (index.is_unique(), index.is_unique_per_tenant()) {
        (true, true) => "unique per tenant ",
        (true, false) => "unique ",
        (false, _) => "",
    };
    let index = index.with_pattern_as_prefix();
    let json = if index.reads_json() { " with JSON text" } else { "" };
    let (extractor, prefix) = (index.extractor_text(), index.prefix().escape_ascii());
    format!("{unique}on `{extractor}` of the keys `{prefix}*`{json}")
}

impl<'a> IntoFuture for EnsureIndex<'a> {
    type Output = Result<IndexStatus, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(self.run())
    }
}
