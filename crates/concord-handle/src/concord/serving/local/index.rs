//! Reads indexes from a view of the node.

use std::sync::Arc;

use bytes::Bytes;
use concord_auth::Read;
use concord_core::expr::TextTime;
use concord_core::index::{IndexDefinition, IndexName, IndexStatus};
use concord_core::options::ReadPlan;
use concord_core::view::{IndexPage, IndexRequest, LookupKeys, ViewError};
use concord_node::not_found::Named;
use concord_node::room;
use concord_node::service::AuthorizedView;
use concord_query::IndexCursor;

use super::lookup_rows::{not_covering, rules};
use super::{Local, Reading};
use crate::concord::text_times::refusal_in;
use crate::concord::{LookupPage, Operation};
use crate::error::Error;
use crate::limits;

/// A page, and the definition of its index if a table compares it with a time and the caller may know it.
type Found = (LookupPage, Option<Arc<IndexDefinition>>);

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

    /// Like [`Local::indexes`], for clients that cannot decode the definition of an index of all tenants.
    pub(in crate::concord) fn indexes_by_prefix(
        &self,
        plan: ReadPlan,
        name: Option<IndexName>,
    ) -> Reading<'_, Vec<IndexStatus>> {
        self.indexes(plan, name).and_then(|mut found| {
            for status in found.iter_mut().flat_map(|found| &mut found.data) {
                status.definition = status.definition.with_pattern_as_prefix().into();
            }
            Operation::ready(found)
        })
    }

    pub(in crate::concord) fn lookup(
        &self,
        plan: ReadPlan,
        request: IndexRequest,
        cursor: Option<IndexCursor>,
        keys_only: bool,
    ) -> Operation<'_, Result<LookupPage, Error>> {
        let found = self.lookup_among(plan, request, 0, cursor, keys_only);
        found.and_then(|found| Operation::ready(found.map(|(page, _)| page)))
    }

    /// Returns one page with the keys of the request. `times` has a bit for each field that the request compares with a time.
    pub(in crate::concord) fn lookup_among(
        &self,
        mut plan: ReadPlan,
        request: IndexRequest,
        times: u32,
        cursor: Option<IndexCursor>,
        keys_only: bool,
    ) -> Operation<'_, Result<Found, Error>> {
        let asked = Asked { times, keys_only };
        if let Some(position) = cursor.as_ref().and_then(|cursor| cursor.position_in(&request)) {
            plan.continue_at(position.revision());
        }
        // Reads of the past and of many records may take long enough to delay other tasks of the runtime.
        let is_long = request.limit > limits::SCAN_PAGE_DEFAULT
            || request.revision.is_some()
            || cursor.is_some()
            || asked.returns_text_times(&request);
        if !is_long
            && !self.caller().is_restricted()
            && !room::is_scope()
            && let Some(seen) = self
                .service()
                .view_if_ready(self.caller(), &of_index(&request.name), &plan)
        {
            let short = seen.and_then(|seen| asked.short_page(&seen, &request).transpose());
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
            if !is_long && let Some(page) = asked.short_page(&seen, &request) {
                return page;
            }
            let request = continued(request, cursor, &seen)?;
            let search = seen.search(deadline);
            let is_over = move || tokio::time::Instant::now() >= deadline;
            let read = move || {
                if asked.returns_text_times(&request) {
                    let found = seen
                        .view()
                        .lookup_with_text_times(&request, times, seen.filter(), is_over);
                    return asked.answer(&seen, &request, found, Ok(None));
                }
                let found = seen.view().lookup_until(&request, seen.filter(), is_over);
                asked.answer(&seen, &request, found, asked.text_time(&seen, &request, is_over))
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
    // A page can end at a hidden key of any table, but at no visible key of another one.
    let is_of_another_table = |key: &[u8]| !request.keys.contains(key) && seen.sight().shows(key);
    if position.key().is_some_and(is_of_another_table) {
        return Err(Error::invalid_request("cursor belongs to another table"));
    }
    request.after = Some(position.clone());
    Ok(request)
}

fn of_index(name: &IndexName) -> Read<'_> {
    Read::Lookup(name.as_str())
}

/// The options of a lookup besides its request.
#[derive(Clone, Copy)]
struct Asked {
    times: u32,
    keys_only: bool,
}

impl Asked {
    /// Returns whether the page has the rows with a time in text, for which the handle gives errors. The row of one tenant must
    /// not fail a lookup across all of them.
    const fn returns_text_times(self, request: &IndexRequest) -> bool {
        self.times != 0 && matches!(request.keys, LookupKeys::Tenants(_))
    }

    /// Returns `None` if the lookup turns out to be costly.
    fn short_page(self, seen: &AuthorizedView, request: &IndexRequest) -> Option<Result<Found, Error>> {
        let found = seen
            .view()
            .lookup_short(request, seen.filter(), limits::PACK_INLINE_BYTES);
        let found = found.transpose()?;
        let text_time = self.text_time(seen, request, || true);
        if text_time == Err(ViewError::TooManyOtherEntries) {
            return None;
        }
        Some(self.answer(seen, request, found, text_time))
    }

    fn text_time(
        self,
        seen: &AuthorizedView,
        request: &IndexRequest,
        is_over: impl FnMut() -> bool,
    ) -> Result<Option<TextTime>, ViewError> {
        // The first page has checked the revision of all pages.
        if self.times == 0 || request.after.is_some() {
            return Ok(None);
        }
        seen.view()
            .text_time_of_lookup(request, self.times, seen.filter(), is_over)
    }

    fn answer(
        self,
        seen: &AuthorizedView,
        request: &IndexRequest,
        found: Result<IndexPage, ViewError>,
        text_time: Result<Option<TextTime>, ViewError>,
    ) -> Result<Found, Error> {
        let index = match &found {
            Ok(page) => self.index_of_table(seen, request, !page.records.is_empty())?,
            Err(ViewError::TooManyOtherEntries) => self.index_of_table(seen, request, false)?,
            Err(_) => None,
        };
        let page = page(seen, request, found, self.keys_only)?;
        if let Some(field) = text_time? {
            return Err(refusal_in(request.name.as_str(), &field.to_string()));
        }
        Ok((page, index))
    }

    /// Returns the definition if the handle needs it to check the type of its table. Fails for the index of another table,
    /// which would find no row in silence. Only a caller that has got a row, or may read them all, learns either.
    fn index_of_table(
        self,
        seen: &AuthorizedView,
        request: &IndexRequest,
        has_rows: bool,
    ) -> Result<Option<Arc<IndexDefinition>>, Error> {
        // An index of only some of these rows would omit the others in silence. No key decides this, so any caller learns it.
        if let LookupKeys::Tenants(rows) = &request.keys
            && !rules(seen, &request.name, &request.keys.range())?
                .definition()
                .contains_all(rows)
        {
            return Err(not_covering(&request.name));
        }
        if request.keys == LookupKeys::All || has_rows && self.times == 0 {
            return Ok(None);
        }
        let keys = request.keys.range();
        if !has_rows && seen.filter_in(&keys).is_some() {
            return Ok(None);
        }
        let rules = rules(seen, &request.name, &keys)?;
        Ok((self.times != 0).then(|| Arc::new(rules.definition().clone())))
    }
}

pub(super) fn page(
    seen: &AuthorizedView,
    request: &IndexRequest,
    found: Result<IndexPage, ViewError>,
    keys_only: bool,
) -> Result<LookupPage, Error> {
    let page = found.map_err(|error| {
        if error == ViewError::IndexNotFound {
            return Named::index(request.name.as_str()).not_found();
        }
        if error == ViewError::IndexOfOtherKeys {
            return not_covering(&request.name);
        }
        error.into()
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
