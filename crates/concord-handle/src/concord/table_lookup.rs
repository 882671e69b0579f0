//! Sends one page of a lookup that is restricted to the keys of a table, or that has a time among its values.
//!
//! The node applies the keys before the limit, so a page is full and its cursor names a row of the table. The owner of a shared
//! directory can still have the release before, which lacks that call. The handle then leaves out the other records itself.

use concord_core::options::ReadPlan;
use concord_core::record::Record;
use concord_core::view::{IndexRequest, LookupKeys, ViewError};
use concord_query::IndexCursor;
use tokio::time::Instant;

use super::text_times::check_type_for_index;
use super::{Concord, LookupPage, Operation, call};
use crate::error::{Error, ErrorKind};
use crate::shape::RowType;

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
                let checked = match (&self.row, index) {
                    (Some(row), Some(index)) => check_type_for_index(row, &index, self.times),
                    _ => Ok(()),
                };
                Operation::ready(checked.map(|()| page))
            }
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                Operation::waiting(self.send_to_older_node(concord, plan))
            }
            Err(error) => Operation::ready(Err(error)),
        })
    }

    /// Reads pages of all keys until one ends at a row of the table, so that its cursor names no other record.
    async fn send_to_older_node(mut self, concord: &Concord, plan: ReadPlan) -> Result<LookupPage, Error> {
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
                return Ok(page);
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
