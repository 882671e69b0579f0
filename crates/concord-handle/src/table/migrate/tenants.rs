//! Rewrites the rows of all tenants. It works like the migration of one table, but goes on after the error of a row.

use concord_core::key::KeyRange;
use concord_core::record::Record;
use concord_core::value::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{BATCH_BYTES, BATCH_ROWS_MAX, commit, of_row, scan, stopped, successor};
use crate::error::{Error, ErrorKind};
use crate::table::tenants::owner;
use crate::table::{Table, TenantTable};

/// The most errors that a migration keeps for one tenant, so that it leaves room for those of the others.
const ERRORS_OF_TENANT_MAX: usize = 100;
/// The most errors that a migration keeps.
const ERRORS_MAX: usize = 10_000;

/// The result of [`TenantTable::migrate`].
#[derive(Clone, Debug)]
#[non_exhaustive]
#[must_use = "some rows may not have been migrated: check `failed`"]
pub struct MigratedTenants {
    /// The number of rows that were read.
    pub read: u64,
    /// The number of those rows that were written.
    pub changed: u64,
    /// The number of those rows that do not fit the type, or whose write was rejected. They are unchanged.
    pub failed: u64,
    /// Their errors, with the details `tenant` and `row`: up to 100 for each tenant, and 10,000 in all.
    pub errors: Vec<Error>,
}

impl MigratedTenants {
    fn note_failure(&mut self, error: Error, record: &Record) {
        self.failed += 1;
        let tenant = String::from_utf8_lossy(record.key.namespace()).into_owned();
        // The errors of a tenant are close together, because the rows come in the order of their keys.
        let recent = self
            .errors
            .iter()
            .rev()
            .take(ERRORS_OF_TENANT_MAX + BATCH_ROWS_MAX);
        let of_tenant = recent.filter(|error| is_of_tenant(error, &tenant)).count();
        if of_tenant < ERRORS_OF_TENANT_MAX && self.errors.len() < ERRORS_MAX {
            self.errors.push(of_row(error, record).with("tenant", tenant));
        }
    }
}

fn is_of_tenant(error: &Error, tenant: &str) -> bool {
    error.text("tenant") == Some(tenant)
}

impl<T: Serialize + DeserializeOwned> TenantTable<T> {
    /// Does [`Table::migrate`] for all tenants. `change` gets the tenant, the id and the row.
    ///
    /// A row that does not fit `T` stays as it is, and the migration continues. So does a row whose write is rejected, for
    /// example by the quota of its tenant or by a unique index. [`MigratedTenants::errors`] names these rows.
    ///
    /// ```no_run
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Route { host: String }
    /// # async fn example(routes: concord_kv::TenantTable<Route>) -> Result<(), concord_kv::Error> {
    /// let done = routes.migrate(|_, _, route| route.host.make_ascii_lowercase()).await?;
    /// for error in &done.errors {
    ///     eprintln!("not migrated: {error}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Those of [`Table::migrate`] that no row causes, such as `no_quorum`.
    pub async fn migrate(&self, change: impl FnMut(&str, &str, &mut T)) -> Result<MigratedTenants, Error> {
        let mut done = MigratedTenants {
            read: 0,
            changed: 0,
            failed: 0,
            errors: Vec::new(),
        };
        match self.migrate_pages(change, &mut done).await {
            Ok(()) => Ok(done),
            Err(error) => Err(stopped(error, done.changed)),
        }
    }

    async fn migrate_pages(
        &self,
        mut change: impl FnMut(&str, &str, &mut T),
        done: &mut MigratedTenants,
    ) -> Result<(), Error> {
        let mut rest = KeyRange::all();
        let mut began = None;
        loop {
            let read = scan(&self.concord, &rest)
                .of_tenants(&self.rows)
                .limit(BATCH_ROWS_MAX);
            let mut page = read.clone().await?;
            while page.records.is_empty()
                && let Some(cursor) = page.cursor.take()
            {
                page = read.clone().cursor(cursor).await?;
            }
            let Some(last) = page.records.last() else {
                return Ok(());
            };
            rest = KeyRange::from(successor(last));
            // Newer rows are passed, so that writers that append cannot prolong the migration.
            let began = *began.get_or_insert(page.revision);
            page.records.retain(|record| record.create_revision <= began);
            done.read += page.records.len() as u64;
            let mut records = page.records.iter();
            while records.len() > 0 {
                let batch = self.next_batch(&mut records, &mut change, done);
                self.write_batch(&batch, &mut change, done).await?;
            }
            if page.cursor.is_none() {
                return Ok(());
            }
        }
    }

    /// Takes records until a batch is full. Returns those that need a write, with their new values.
    fn next_batch<'a>(
        &self,
        records: &mut std::slice::Iter<'a, Record>,
        mut change: impl FnMut(&str, &str, &mut T),
        done: &mut MigratedTenants,
    ) -> Vec<(&'a Record, Value)> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(record) = records.next()
        {
            let value = self.table_of(record).and_then(|(tenant, table)| {
                table.migrated(record, |id: &String, row| change(tenant, id, row))
            });
            match value {
                Ok(Some(value)) => {
                    bytes += value.bytes().len();
                    batch.push((record, value));
                }
                Ok(None) => {}
                Err(error) => done.note_failure(error, record),
            }
        }
        batch
    }

    async fn write_batch(
        &self,
        batch: &[(&Record, Value)],
        mut change: impl FnMut(&str, &str, &mut T),
        done: &mut MigratedTenants,
    ) -> Result<(), Error> {
        match commit(&self.concord, batch).await {
            Ok(true) => {
                done.changed += batch.len() as u64;
                return Ok(());
            }
            Ok(false) => {}
            Err(error) if self.is_caused_by_row(&error).await => {}
            Err(error) => return Err(error),
        }
        for (record, _) in batch {
            let (tenant, table) = self.table_of(record)?;
            let updated = table
                .update_record(record, |id: &String, row| change(tenant, id, row))
                .await;
            match updated {
                Ok(is_written) => done.changed += u64::from(is_written),
                Err(error) if self.is_caused_by_row(&error).await => done.note_failure(error, record),
                Err(error) => return Err(of_row(error, record)),
            }
        }
        Ok(())
    }

    /// Returns whether a write has certainly failed, and the rows of other tenants can still be written.
    async fn is_caused_by_row(&self, error: &Error) -> bool {
        if error.may_have_written() {
            return false;
        }
        // Other writers have kept changing the row.
        if error.kind() == ErrorKind::Timeout {
            return error.number("attempts").is_some();
        }
        // If the node answers reads, it is the tenant that is not ready: its keys are being deleted.
        if error.kind() == ErrorKind::NotReady {
            let read = scan(&self.concord, &KeyRange::all()).of_tenants(&self.rows);
            return read.limit(1).await.is_ok();
        }
        !error.kind().is_retryable()
    }

    fn table_of<'r>(&self, record: &'r Record) -> Result<(&'r str, Table<T>), Error> {
        let (tenant, prefix) = owner(&self.rows, record.key.as_bytes())?;
        Ok((tenant, Table::new(&self.concord, prefix)))
    }
}
