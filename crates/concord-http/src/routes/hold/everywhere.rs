//! Finds locks and elections wherever their keys are: in the namespaces of tenants, and as clients of etcd name them.
//!
//! Every such key has a lease, so a request visits the keys of the leases and no others.

use std::collections::BTreeMap;

use concord_auth::Read;
use concord_core::key::KeyRange;
use concord_core::record::Record;
use concord_kv::interface::recipes::{Kind, Place};
use concord_kv::interface::{AuthorizedView, Search, room};
use concord_kv::lease::LeaseId;
use concord_kv::limits::PAGE_ROOM_BYTES;
use concord_kv::recipes::Holder;

use super::{HolderBody, LineBody, NameBody, NamesAnswer, NamesParams};
use crate::extract::app::{App, ReadParams};
use crate::respond::answer::ok;
use crate::respond::error::ApiResult;
use concord_core::limits::{KEY_BYTES_MAX, SCAN_PAGE_RECORDS_MAX};

/// Returns the name that a key with this lease holds or waits for, and whether it has the form of etcd.
pub(crate) fn name_of(kind: Kind, key: &[u8], lease: LeaseId) -> Option<(String, bool)> {
    let key = str::from_utf8(key)
        .ok()
        .filter(|key| key.len() <= KEY_BYTES_MAX)?;
    if let Some(name) = key.strip_suffix(&format!("/{:x}", lease.get())) {
        return (kind == Kind::Lock && !name.is_empty()).then(|| (name.to_owned(), true));
    }
    let (stem, _) = key.rsplit_once('#')?;
    let name = if let Some(name) = stem.strip_prefix(kind.root()) {
        name.to_owned()
    } else {
        let (tenant, rest) = stem.split_once(':')?;
        format!("{tenant}#{}", rest.strip_prefix(kind.root())?)
    };
    (Place::new(kind, name.as_str()).ok()?.key("", lease) == key).then_some((name, false))
}

/// Calls `visit` for each client that the caller may see, with the result of [`name_of`].
fn each_client(seen: &AuthorizedView, kind: Kind, visit: &mut dyn FnMut(String, bool, Record)) {
    let view = seen.view();
    for lease in view.leases(None) {
        for key in view
            .lease_keys(lease.id, None)
            .filter(|key| seen.sight().shows(key))
        {
            if let Some((name, is_etcd)) = name_of(kind, key, lease.id)
                && let Some(record) = view.get(key)
            {
                visit(name, is_etcd, record.to_record_without_value());
            }
        }
    }
}

async fn view(app: &App, common: &ReadParams) -> ApiResult<(AuthorizedView, Search)> {
    let plan = app.plan(common)?;
    let deadline = tokio::time::Instant::now() + plan.timeout;
    let seen = app
        .concord
        .view(KeyRange::all(), |all| Read::Scan(all), &plan)
        .await?;
    room::enter(PAGE_ROOM_BYTES).await?;
    let search = seen.search(deadline);
    Ok((seen, search))
}

/// Lists the names of a kind that are held. A lock of etcd follows a lock of the same name on the same page.
pub(super) async fn names(
    app: &App,
    kind: Kind,
    params: NamesParams,
    limit: usize,
    common: &ReadParams,
) -> ApiResult {
    let (seen, search) = view(app, common).await?;
    let revision = seen.view().revision();
    let list = move || {
        let (mut found, mut has_more) = (BTreeMap::<String, [Option<NameBody>; 2]>::new(), false);
        each_client(&seen, kind, &mut |name, etcd, record| {
            if !name.starts_with(&params.prefix) || params.after.as_ref().is_some_and(|after| name <= *after)
            {
                return;
            }
            let holder = Holder::new(record);
            let [own, of_etcd] = found.entry(name.clone()).or_default();
            let slot = if etcd { of_etcd } else { own };
            match slot {
                Some(body) => body.join(&holder),
                None => {
                    *slot = Some(NameBody {
                        etcd,
                        ..NameBody::new(&name, &holder)
                    })
                }
            }
            has_more |= found.len() > limit && found.pop_last().is_some();
        });
        NamesAnswer {
            next: found.keys().next_back().filter(|_| has_more).cloned(),
            names: found.into_values().flatten().flatten().collect(),
        }
    };
    ok(app.concord.running().searching(search, list).await?, revision)
}

/// Returns the holder of a lock of etcd and the first of its waiting clients, without their values.
pub(crate) async fn show_of_etcd(app: &App, name: String, common: &ReadParams) -> ApiResult {
    let ((seen, search), wanted) = (view(app, common).await?, Some((name.clone(), true)));
    let (revision, range) = (
        seen.view().revision(),
        KeyRange::prefix(format!("{name}/").into_bytes()),
    );
    let queue = move || {
        let mut queue = BTreeMap::new();
        for record in seen
            .view()
            .records(&range, concord_core::view::Direction::Ascending)
        {
            let held = record
                .lease()
                .and_then(|lease| name_of(Kind::Lock, record.key(), lease));
            if held == wanted && seen.sight().shows(record.key()) {
                let holder = Holder::new(record.to_record_without_value());
                queue.insert((holder.token, holder.lease), holder);
            }
            if queue.len() > SCAN_PAGE_RECORDS_MAX {
                queue.pop_last();
            }
        }
        queue
    };
    let queue = app.concord.running().searching(search, queue).await?;
    let mut line = queue.values().map(HolderBody::new);
    ok(
        LineBody {
            name,
            holder: line.next(),
            waiting: line.collect(),
        },
        revision,
    )
}
