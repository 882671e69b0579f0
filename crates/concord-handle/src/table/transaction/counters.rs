//! Numbers that a transaction changes or learns without a read of the rows: adds and counts.

use concord_core::ids::Revision;
use concord_core::key::{Key, KeyRange};

use super::Tx;
use super::state::{Change, within};
use crate::concord::Operation;
use crate::error::{Error, ErrorKind};
use crate::table::{AnyTable, Counter, TakesId};

impl Tx {
    /// Adds to a number at the commit, without a read. So concurrent adds to one row are no conflict, unless a transaction
    /// also reads the row. A missing row counts as 0. The row keeps its deadline or lease.
    ///
    /// Until the cluster has machine version 6, the commit reads the row, and can have a conflict.
    ///
    /// # Errors
    ///
    /// `invalid_key`, `batch_too_large`. `invalid_value` if the row is no integer, or the sum does not fit into `i64`: here
    /// if the transaction has read or written the row, and otherwise from the commit.
    pub fn add<I, T: Counter>(
        &self,
        table: &impl TakesId<I, Row = T>,
        id: I,
        amount: T,
    ) -> Result<(), Error> {
        let key = self.key_in(table, id)?;
        let amount = amount.try_into().map_err(|_| overflow(&key))?;
        self.state.lock().add(key, amount)
    }

    /// Counts the rows of a table. The commit requires that their number is the same, so a change of a row is no conflict.
    /// For a part of the table, see [`TxList::count`](super::TxList::count).
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`](crate::Concord::scan). The commit needs `read` for the whole table, and fails with
    /// `unsupported` until the cluster has machine version 6.
    pub fn count(&self, table: &impl AnyTable) -> Operation<'_, Result<u64, Error>> {
        let range = KeyRange::prefix(table.prefix().to_owned());
        self.count_in(self.check_store(table.handle()).map(|()| range), u64::MAX)
    }

    pub(super) fn count_in(
        &self,
        range: Result<KeyRange, Error>,
        limit: u64,
    ) -> Operation<'_, Result<u64, Error>> {
        Operation::waiting(async move {
            let range = range?;
            if range.is_empty() {
                return Ok(0);
            }
            let read = |plan, revision: Option<Revision>| {
                let scan = self.concord.scan().within(range.clone()).count().plan(plan);
                revision
                    .into_iter()
                    .fold(scan, |scan, revision| scan.revision(revision))
                    .into_future()
            };
            let stored = self.at_revision(read, |page| page.revision).await?.count;
            // Whether a write changes the number depends on the stored row.
            self.read_written(&range, |change| !matches!(change, Change::OnlyLifetime))
                .await?;
            let (mut state, mut count) = (self.state.lock(), stored);
            for (key, _) in within(&state.writes, &range) {
                if let (Some(before), Some(after)) = (state.reads.get(key), state.visible(key)) {
                    count = (count + u64::from(after.is_some())).saturating_sub(u64::from(before.is_some()));
                }
            }
            state.add_count(range.clone(), stored);
            Ok(count.min(limit))
        })
    }
}

pub(super) fn overflow(key: &Key) -> Error {
    let message = format!("cannot add to {key}: the sum does not fit into i64; nothing was written");
    Error::new(ErrorKind::InvalidValue, message)
}
