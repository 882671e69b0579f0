//! Answers a lookup of a transaction.

use concord_auth::Read;
use concord_core::expr::Arithmetic;
use concord_core::index::IndexName;
use concord_core::key::{Key, KeyRange};
use concord_core::options::ReadPlan;
use concord_core::txn::Keys;
use concord_core::txn::extension::IndexRules;
use concord_core::view::{IndexRequest, LookupKeys, ViewError};
use concord_node::room;
use concord_node::service::AuthorizedView;
use concord_query::IndexCursor;

use super::Local;
use super::index::{continued, page};
use crate::concord::LookupPage;
use crate::error::{Error, ErrorKind};
use crate::limits;

impl Local {
    /// Returns one page with only the records of these keys, and the rules of the index in the same view. The caller must
    /// be allowed to read all of the keys, as for the commit.
    pub(in crate::concord) async fn lookup_rows(
        &self,
        plan: ReadPlan,
        mut request: IndexRequest,
        keys: KeyRange,
        cursor: Option<IndexCursor>,
    ) -> Result<(IndexRules, LookupPage), Error> {
        let deadline = tokio::time::Instant::now() + plan.timeout;
        let whole = [keys_of(&keys)];
        let seen = self.view(whole, |whole| Read::Whole(whole), &plan).await?;
        let rules = rules(&seen, &request.name, &keys)?;
        room::enter(limits::PAGE_ROOM_BYTES).await?;
        request.keys = LookupKeys::Range(keys);
        let request = continued(request, cursor, &seen)?;
        // Other reads may take long enough to delay other tasks of the runtime.
        let is_short = request.limit <= limits::SCAN_PAGE_DEFAULT
            && request.after.is_none()
            && request
                .revision
                .is_none_or(|revision| revision == seen.view().revision())
            && seen.filter().is_none();
        if is_short {
            // This ends early among the entries of other tables. A transaction continues after a short page.
            let found = seen.view().lookup_entries(&request, None, || true);
            if found != Err(ViewError::TooManyOtherEntries) {
                return Ok((rules, page(&seen, &request, found, false)?));
            }
        }
        let search = seen.search(deadline);
        let is_over = move || tokio::time::Instant::now() >= deadline;
        let read = move || {
            let found = seen.view().lookup_entries(&request, seen.filter(), is_over);
            page(&seen, &request, found, false)
        };
        Ok((rules, self.running().searching(search, read).await??))
    }

    pub(in crate::concord) async fn index_mixes_numbers(
        &self,
        plan: ReadPlan,
        name: IndexName,
        keys: KeyRange,
    ) -> Result<bool, Error> {
        let whole = [Keys::Range(keys.clone())];
        let seen = self.view(whole, |whole| Read::Whole(whole), &plan).await?;
        Ok(rules(&seen, &name, &keys)?.arithmetic() == Arithmetic::Mixed)
    }
}

/// Returns a range with a single key as that key. A pattern such as `a*b` grants nothing over a range, but can match a key.
fn keys_of(range: &KeyRange) -> Keys {
    if range.end().and_then(|end| end.strip_suffix(b"\0")) == Some(range.start())
        && let Ok(key) = Key::long_copy_of(range.start())
    {
        return Keys::One(key);
    }
    Keys::Range(range.clone())
}

pub(super) fn rules(seen: &AuthorizedView, name: &IndexName, keys: &KeyRange) -> Result<IndexRules, Error> {
    let rules = seen.view().index_rules(name, keys);
    rules.ok_or_else(|| not_covering(name))
}

pub(super) fn not_covering(name: &IndexName) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("no index `{name}` covers this table"),
    )
}
