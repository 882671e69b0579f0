//! Sends one page of a lookup that is restricted to the keys of a table, or that has a time among its values.
//!
//! The node applies the keys before the limit, so a page is full and its cursor names a row of the table. The owner of a shared
//! directory can still have the release before, which lacks that call. The handle then leaves out the other records itself.

use concord_core::options::ReadPlan;
use concord_core::record::Record;
use concord_core::view::{IndexRequest, LookupKeys, ViewError};
use concord_query::IndexCursor;
use tokio::time::Instant;

use super::text_times::IndexTimes;
use super::{Concord, LookupPage, Operation, call};
use crate::error::{Error, ErrorKind};
use crate::shape::RowType;

/// A page, and the fields that its lookup compares with a time. The node tells them at least for a table's page that has a row.
pub(crate) type TimedPage = (LookupPage, Option<IndexTimes>);

/// The request for one page.
pub(super) struct PageRequest {
    pub(super) request: IndexRequest,
    /// One bit for each field of the bounds, from the lowest, that is set for a time.
    pub(super) times: u32,
    /// The type of the rows, if it is the lookup of a table.
    pub(super) row: Option<RowType>,
    pub(super) cursor: Option<IndexCursor>,
    pub(super) keys_only: bool,
}

impl PageRequest {
    pub(super) fn send(self, concord: &Concord, plan: ReadPlan) -> Operation<'_, Result<LookupPage, Error>> {
        if self.request.keys == LookupKeys::All && self.times == 0 {
            return call::lookup(concord, plan, self.request, self.cursor, self.keys_only);
        }
        let found = self.send_timed(concord, plan);
        found.and_then(|found| Operation::ready(found.map(|(page, _)| page)))
    }

    pub(super) fn send_timed(
        self,
        concord: &Concord,
        plan: ReadPlan,
    ) -> Operation<'_, Result<TimedPage, Error>> {
        let found = call::lookup_among(
            concord,
            plan,
            self.request.clone(),
            self.request.keys.clone(),
            self.times,
            self.cursor.clone(),
            self.keys_only,
        );
        found.and_then(move |found| match found {
            Ok((page, index)) => {
                let times = index.map(|index| IndexTimes {
                    index,
                    times: self.times,
                });
                let checked = match (&self.row, &times) {
                    (Some(row), Some(times)) => times.check_type(row),
                    _ => Ok(()),
                };
                Operation::ready(checked.map(|()| (page, times)))
            }
            // An older node has no index for all tenants, and could not tell that another index omits some.
            Err(error)
                if error.kind() == ErrorKind::Unsupported
                    && !matches!(self.request.keys, LookupKeys::Tenants(_)) =>
            {
                Operation::waiting(self.send_to_older_node(concord, plan))
            }
            Err(error) => Operation::ready(Err(error)),
        })
    }

    /// Reads pages of all keys until one ends at a row of the table, so that its cursor names no other record.
    async fn send_to_older_node(mut self, concord: &Concord, plan: ReadPlan) -> Result<TimedPage, Error> {
        let deadline = Instant::now() + plan.timeout;
        let keys = std::mem::replace(&mut self.request.keys, LookupKeys::All);
        let is_row = |record: &Record| keys.contains(record.key.as_bytes());
        let limit = self.request.limit;
        let mut rows = Vec::new();
        loop {
            let request = self.request.clone();
            let mut page = call::lookup(concord, plan, request, self.cursor.take(), self.keys_only).await?;
            let ends_at_row = page.records.last().is_some_and(is_row);
            rows.extend(page.records.drain(..).filter(is_row));
            if ends_at_row || page.cursor.is_none() {
                page.records = rows;
                return Ok((page, None));
            }
            if Instant::now() >= deadline {
                return Err(ViewError::TooManyOtherEntries.into());
            }
            self.request.limit = limit.saturating_sub(rows.len());
            self.request.revision = None;
            self.cursor = page.cursor;
        }
    }
}
