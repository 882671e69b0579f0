//! Reads a page of a scan from a view of the node.

use concord_auth::Read;
use concord_core::options::ReadPlan;
use concord_core::view::{Direction, ReadView, ScanOutput, ScanPosition, ScanRequest, pieces};
use concord_node::archive::{Purpose, Scope};
use concord_node::room;
use concord_node::service::AuthorizedView;
use concord_query::Cursor;
use tokio::time::Instant;

use super::Local;
use crate::concord::Page;
use crate::error::Error;
use crate::limits;

impl Local {
    pub(in crate::concord) async fn scan(
        &self,
        mut plan: ReadPlan,
        mut request: ScanRequest,
        cursor: Option<Cursor>,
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
        let seen = self
            .view(&request.range, |range| Read::Scan(range), &plan)
            .await?;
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
            return self
                .running()
                .searching(seen.search(deadline), move || page(&seen, &then, &request))
                .await?;
        }
        // These scans may take long enough to delay other tasks of the runtime.
        let is_long = request.output == ScanOutput::Count
            || request.limit > limits::SCAN_PAGE_DEFAULT
            || past.is_some_and(|past| past != seen.view().revision());
        let unpacks = request.output == ScanOutput::Records && seen.view().statistics().packed.values > 0;
        if !is_long && !unpacks && seen.filter().is_none() {
            return page(&seen, seen.view(), &request);
        }
        self.running()
            .searching(seen.search(deadline), move || page(&seen, seen.view(), &request))
            .await?
    }
}

fn page(seen: &AuthorizedView, view: &ReadView, request: &ScanRequest) -> Result<Page, Error> {
    let page = view.scan_shown(request, seen.filter())?;
    let next = page
        .next
        .map(|position| Cursor::new(&request.range, request.direction, position));
    Ok(Page {
        records: page.records,
        count: page.count,
        cursor: next.map(|cursor| match seen.seal() {
            Some(seal) => cursor.sealed(&seal),
            None => cursor,
        }),
        revision: page.revision,
        now: seen.view().now(),
    })
}
