//! Reads a scan, or one page of it, from a view of the node.

use concord_auth::Read;
use concord_core::ids::Revision;
use concord_core::key::KeyRange;
use concord_core::options::ReadPlan;
use concord_core::record::RecordRef;
use concord_core::view::{Direction, ScanOutput, ScanPage, ScanPosition, ScanRequest, pieces};
use concord_node::archive::{Purpose, Scope};
use concord_node::service::AuthorizedView;
use concord_node::{LocalNode, room};
use concord_query::Cursor;
use tokio::time::Instant;

use super::{Local, key_pages};
use crate::concord::Page;
use crate::concord::scan::ScanKind;
use crate::error::Error;
use crate::limits;

/// After this many bytes, a conversion of records lets other tasks run. That is about a millisecond of work.
pub(super) const BYTES_IN_A_TURN: usize = 256 << 10;
/// What a record counts besides its value.
pub(super) const RECORD_BYTES: usize = 128;

impl Local {
    pub(in crate::concord) async fn scan(
        &self,
        plan: ReadPlan,
        request: ScanRequest,
        cursor: Option<Cursor>,
        kind: ScanKind,
    ) -> Result<Page, Error> {
        if request.output != ScanOutput::Keys || !room::is_scope() {
            return self.read_page(plan, request, cursor, kind).await;
        }
        let read = || self.read_page(plan, request.clone(), cursor.clone(), kind);
        let bytes_of = |page: &Page| key_pages::bytes_of(page.records.iter().map(|record| &record.key));
        Box::pin(key_pages::reserved(read, bytes_of)).await
    }

    async fn read_page(
        &self,
        mut plan: ReadPlan,
        mut request: ScanRequest,
        cursor: Option<Cursor>,
        kind: ScanKind,
    ) -> Result<Page, Error> {
        if let Some(cursor) = &cursor {
            if request.output == ScanOutput::Count || request.revision.is_some() {
                return Err(Error::invalid_request(
                    "a cursor cannot be combined with a revision or a count",
                ));
            }
            if let Some(position) = cursor.position_in(&request.range, request.direction) {
                plan.continue_at(position.revision());
            }
            // A caller that reads page after page must let other tasks run.
            tokio::task::yield_now().await;
        }
        let deadline = Instant::now() + plan.timeout;
        let seen = match kind {
            ScanKind::Listing => listing_view(self, &request.range, &plan).await?,
            ScanKind::Plain => {
                self.view(&request.range, |range| Read::Scan(range), &plan)
                    .await?
            }
        };
        if request.output == ScanOutput::Records {
            room::enter(limits::PAGE_ROOM_BYTES).await?;
        }
        if let Some(cursor) = cursor {
            let cursor = match seen.seal() {
                Some(seal) => cursor.opened(&seal)?,
                None => cursor,
            };
            let position = cursor
                .position_in(&request.range, request.direction)
                .ok_or_else(|| Error::invalid_request("cursor belongs to another scan"))?;
            request.after = Some(position.clone());
        }
        let past = request
            .after
            .as_ref()
            .map(ScanPosition::revision)
            .or(request.revision);
        if let Some(revision) =
            past.filter(|past| *past < seen.view().compact_revision() && self.past().is_some())
        {
            let scope = Scope::Ranges(pieces(&request.range, seen.filter(), Direction::Ascending));
            let then = self
                .view_of(&seen, (scope, revision), Purpose::Read, deadline)
                .await?;
            let search = seen.search(deadline);
            let read = move || Ok(page(&seen, &request, then.scan_shown(&request, seen.filter())?));
            return self.running().searching(search, read).await?;
        }
        if is_short(&seen, &request, past)
            && let Some(found) = seen.view().scan_short(&request, limits::PACK_INLINE_BYTES)?
        {
            return Ok(page(&seen, &request, found));
        }
        let search = seen.search(deadline);
        let read = move || {
            Ok(page(
                &seen,
                &request,
                seen.view().scan_shown(&request, seen.filter())?,
            ))
        };
        self.running().searching(search, read).await?
    }

    /// Converts up to `limit` current records of a range. It reads one view, and copies no record.
    pub(in crate::concord) async fn convert_records<T>(
        &self,
        plan: ReadPlan,
        (range, direction): (&KeyRange, Direction),
        limit: usize,
        convert: impl Fn(RecordRef<'_>) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let seen = self.view(range, |range| Read::Scan(range), &plan).await?;
        let view = seen.view();
        let filter = seen.filter_in(range);
        // The capacity must not reveal the number of hidden keys.
        let count = view
            .count_quickly(range, view.revision(), 0)
            .filter(|_| filter.is_none());
        let (mut converted, mut bytes) = (Vec::with_capacity(count.unwrap_or(0).min(limit)), 0);
        for piece in pieces(range, filter, direction) {
            let filter = seen.filter_in(&piece);
            for record in view.records(&piece, direction) {
                if converted.len() >= limit {
                    return Ok(converted);
                }
                if filter.is_none_or(|filter| filter.shows(record.key())) {
                    converted.push(convert(record)?);
                }
                bytes += RECORD_BYTES + record.value_len();
                if bytes >= BYTES_IN_A_TURN {
                    bytes = 0;
                    tokio::task::yield_now().await;
                }
            }
        }
        Ok(converted)
    }
}

/// Returns the view for a listing. Unlike a scan, a listing is empty if the caller may read no key of its range.
pub(in crate::concord) async fn listing_view(
    node: &LocalNode,
    range: &KeyRange,
    plan: &ReadPlan,
) -> Result<AuthorizedView, Error> {
    if node.caller().is_restricted() && !node.service().permits(node.caller(), &Read::Scan(range)) {
        return node.view(KeyRange::all(), |all| Read::Scan(all), plan).await;
    }
    node.view(range, |range| Read::Scan(range), plan).await
}

/// Returns whether a scan needs no filter, and visits so few keys that it delays no other task of the runtime. `past` is the
/// revision that it asks for. A count of the present visits no key.
fn is_short(seen: &AuthorizedView, request: &ScanRequest, past: Option<Revision>) -> bool {
    request.limit <= limits::SCAN_PAGE_DEFAULT
        && past.is_none_or(|past| past == seen.view().revision())
        && seen.filter_in(&request.range).is_none()
}

fn page(seen: &AuthorizedView, request: &ScanRequest, page: ScanPage) -> Page {
    // Sealing takes ten times as long as a short scan. A key of the page needs none, unless the lack of a seal would show that
    // the page has met no hidden key.
    let is_plain = page.next.as_ref().is_none_or(|next| {
        page.records.last().is_some_and(|last| last.key == *next.key())
            && seen.filter_in(&request.range).is_none()
    });
    let next = page
        .next
        .map(|position| Cursor::new(&request.range, request.direction, position));
    Page {
        records: page.records,
        count: page.count,
        cursor: next.map(|cursor| match seen.seal() {
            Some(seal) if !is_plain => cursor.sealed(&seal),
            Some(_) | None => cursor,
        }),
        revision: page.revision,
        now: seen.view().now(),
    }
}
