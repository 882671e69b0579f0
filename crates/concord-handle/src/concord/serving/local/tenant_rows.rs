//! Reads the rows of a table of all tenants from a view of the node.

use concord_auth::Read;
use concord_core::key::KeyRange;
use concord_core::options::ReadPlan;
use concord_core::record::RecordRef;
use concord_core::tenant_rows::TenantRows;
use concord_core::view::{Direction, ScanOutput, ScanRequest, pieces};
use concord_node::room;
use concord_node::service::AuthorizedView;
use concord_query::Cursor;
use tokio::time::Instant;

use super::Local;
use super::scan::{BYTES_IN_A_TURN, RECORD_BYTES};
use crate::concord::Page;
use crate::error::{Error, ErrorKind};
use crate::limits;

impl Local {
    /// Returns one page of the rows within the range of a request.
    pub(in crate::concord) async fn scan_tenant_rows(
        &self,
        mut plan: ReadPlan,
        mut request: ScanRequest,
        rows: TenantRows,
        cursor: Option<Cursor>,
    ) -> Result<Page, Error> {
        if request.direction != Direction::Ascending || request.output != ScanOutput::Records {
            return Err(Error::invalid_request(
                "a table of all tenants is listed with its values, in ascending order",
            ));
        }
        if let Some(cursor) = &cursor {
            if let Some(position) = cursor.position_in(&named(&rows), Direction::Ascending) {
                plan.continue_at(position.revision());
            }
            // A caller that reads page after page must let other tasks run.
            tokio::task::yield_now().await;
        }
        let deadline = Instant::now() + plan.timeout;
        let seen = self
            .view(&request.range, |range| Read::Scan(range), &plan)
            .await?;
        room::enter(limits::PAGE_ROOM_BYTES).await?;
        if let Some(cursor) = cursor {
            let cursor = match seen.seal() {
                Some(seal) => cursor.opened(&seal)?,
                None => cursor,
            };
            let position = cursor.position_in(&named(&rows), Direction::Ascending);
            request.after = Some(position.ok_or_else(|| foreign_cursor(&rows))?.clone());
        }
        let search = seen.search(deadline);
        let read = move || page(&seen, &request, &rows, deadline);
        self.running().searching(search, read).await?
    }

    /// Converts up to `limit` current rows. It reads one view, and copies no record.
    pub(in crate::concord) async fn convert_tenant_rows<T>(
        &self,
        plan: ReadPlan,
        rows: &TenantRows,
        limit: usize,
        mut convert: impl FnMut(RecordRef<'_>) -> T,
    ) -> Result<Vec<T>, Error> {
        let all = KeyRange::all();
        let seen = self.view(&all, |range| Read::Scan(range), &plan).await?;
        let mut converted = Vec::new();
        let mut bytes = 0;
        for piece in pieces(&all, seen.filter(), Direction::Ascending) {
            let filter = seen.filter_in(&piece);
            for found in seen.view().tenant_records(rows, &piece) {
                if converted.len() >= limit {
                    return Ok(converted);
                }
                bytes += RECORD_BYTES;
                if let Some(record) = found
                    && filter.is_none_or(|filter| filter.shows(record.key()))
                {
                    bytes += record.value_len();
                    converted.push(convert(record));
                }
                if bytes >= BYTES_IN_A_TURN {
                    bytes = 0;
                    tokio::task::yield_now().await;
                }
            }
        }
        Ok(converted)
    }
}

/// Returns the range that stands for a table in its cursors. It only tells them from those of other reads.
fn named(rows: &TenantRows) -> KeyRange {
    KeyRange::prefix(rows.pattern())
}

fn foreign_cursor(rows: &TenantRows) -> Error {
    Error::invalid_request(format!(
        "cursor belongs to another read than the list of the table `{rows}`"
    ))
}

fn page(
    seen: &AuthorizedView,
    request: &ScanRequest,
    rows: &TenantRows,
    deadline: Instant,
) -> Result<Page, Error> {
    let is_over = || Instant::now() >= deadline;
    let Some(found) = seen
        .view()
        .scan_tenant_rows(request, rows, seen.filter(), is_over)?
    else {
        let message = format!("the time has run out among keys that are no rows of the table `{rows}`");
        return Err(Error::new(ErrorKind::Timeout, message));
    };
    let next = found
        .next
        .map(|position| Cursor::new(&named(rows), Direction::Ascending, position));
    Ok(Page {
        records: found.records,
        count: found.count,
        cursor: next.map(|cursor| match seen.seal() {
            Some(seal) => cursor.sealed(&seal),
            None => cursor,
        }),
        revision: found.revision,
        now: seen.view().now(),
    })
}
