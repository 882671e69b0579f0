//! Reads indexes from a view of the node.

use bytes::Bytes;
use concord_auth::Read;
use concord_core::index::{IndexName, IndexStatus};
use concord_core::options::ReadPlan;
use concord_core::view::{IndexPage, IndexRequest, ViewError};
use concord_node::not_found::Named;
use concord_node::room;
use concord_node::service::AuthorizedView;
use concord_query::IndexCursor;

use super::{Local, Reading};
use crate::concord::{LookupPage, Operation};
use crate::error::Error;
use crate::limits;

impl Local {
    /// Returns one index, or all.
    pub(in crate::concord) fn indexes(
        &self,
        plan: ReadPlan,
        name: Option<IndexName>,
    ) -> Reading<'_, Vec<IndexStatus>> {
        self.read(
            name,
            |_| Read::ListIndexes,
            plan,
            |name, seen| match name {
                Some(name) => Ok(vec![status(seen, &name)?]),
                None => Ok(statuses(seen).collect()),
            },
        )
    }

    pub(in crate::concord) fn lookup(
        &self,
        mut plan: ReadPlan,
        request: IndexRequest,
        cursor: Option<IndexCursor>,
        keys_only: bool,
    ) -> Operation<'_, Result<LookupPage, Error>> {
        if let Some(position) = cursor.as_ref().and_then(|cursor| cursor.position_in(&request)) {
            plan.continue_at(position.revision());
        }
        // Reads of the past and of many records may take long enough to delay other tasks of the runtime.
        let is_long =
            request.limit > limits::SCAN_PAGE_DEFAULT || request.revision.is_some() || cursor.is_some();
        if !is_long
            && !self.caller().is_restricted()
            && !room::is_scope()
            && let Some(seen) = self
                .service()
                .view_if_ready(self.caller(), &of_index(&request.name), &plan)
        {
            let short = seen.and_then(|seen| short_page(&seen, &request, keys_only).transpose());
            if let Some(page) = short.transpose() {
                return Operation::ready(page);
            }
        }
        Operation::waiting(async move {
            let deadline = tokio::time::Instant::now() + plan.timeout;
            let seen = self.view(&request.name, |name| of_index(name), &plan).await?;
            if !keys_only {
                room::enter(limits::PAGE_ROOM_BYTES).await?;
            }
            if !is_long && let Some(page) = short_page(&seen, &request, keys_only) {
                return page;
            }
            let request = continued(request, cursor, &seen)?;
            let search = seen.search(deadline);
            let is_over = move || tokio::time::Instant::now() >= deadline;
            let read = move || {
                let found = seen.view().lookup_until(&request, seen.filter(), is_over);
                page(&seen, &request, found, keys_only)
            };
            self.running().searching(search, read).await?
        })
    }
}

/// The right to list indexes includes no right to keys.
fn statuses(seen: &AuthorizedView) -> impl Iterator<Item = IndexStatus> {
    let shown = |status: IndexStatus| status.shown(|key| seen.sight().shows(key));
    seen.view().indexes().map(shown)
}

fn status(seen: &AuthorizedView, name: &IndexName) -> Result<IndexStatus, Error> {
    let found = statuses(seen).find(|status| status.definition.name() == name);
    found.ok_or_else(|| Named::index(name.as_str()).not_found())
}

/// Returns the request that continues behind a cursor.
pub(super) fn continued(
    mut request: IndexRequest,
    cursor: Option<IndexCursor>,
    seen: &AuthorizedView,
) -> Result<IndexRequest, Error> {
    let Some(cursor) = cursor else { return Ok(request) };
    if request.revision.is_some() {
        return Err(Error::invalid_request(
            "a cursor cannot be combined with a revision: it already contains one",
        ));
    }
    let cursor = match seen.seal() {
        Some(seal) => cursor.opened(&seal)?,
        None => cursor,
    };
    let position = cursor
        .position_in(&request)
        .ok_or_else(|| Error::invalid_request("cursor belongs to another lookup"))?;
    request.after = Some(position.clone());
    Ok(request)
}

fn of_index(name: &IndexName) -> Read<'_> {
    Read::Lookup(name.as_str())
}

/// Returns `None` if the lookup turns out to be costly.
fn short_page(
    seen: &AuthorizedView,
    request: &IndexRequest,
    keys_only: bool,
) -> Option<Result<LookupPage, Error>> {
    let found = seen
        .view()
        .lookup_short(request, seen.filter(), limits::PACK_INLINE_BYTES);
    Some(page(seen, request, found.transpose()?, keys_only))
}

pub(super) fn page(
    seen: &AuthorizedView,
    request: &IndexRequest,
    found: Result<IndexPage, ViewError>,
    keys_only: bool,
) -> Result<LookupPage, Error> {
    let page = found.map_err(|error| {
        if error == ViewError::IndexNotFound {
            Named::index(request.name.as_str()).not_found()
        } else {
            error.into()
        }
    })?;
    let mut records = page.records;
    if keys_only {
        for record in &mut records {
            record.value = concord_core::Value::binary(Bytes::new());
        }
    }
    let next = page.next.map(|position| IndexCursor::new(request, position));
    Ok(LookupPage {
        records,
        cursor: next.map(|cursor| match seen.seal() {
            Some(seal) => cursor.sealed(&seal),
            None => cursor,
        }),
        revision: page.revision,
        now: seen.view().now(),
    })
}
