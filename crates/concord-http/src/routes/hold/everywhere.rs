//! Shows a lock as clients of etcd name it.

use std::collections::BTreeMap;

use concord_core::key::KeyRange;
use concord_core::limits::SCAN_PAGE_RECORDS_MAX;
use concord_kv::interface::recipes::Kind;
use concord_kv::interface::report::{all_keys, name_of};
use concord_kv::recipes::Holder;

use super::{HolderBody, LineBody};
use crate::extract::app::{App, ReadParams};
use crate::respond::answer::ok;
use crate::respond::error::ApiResult;

/// Returns the holder of a lock of etcd and the first of its waiting clients, without their values.
pub(crate) async fn show_of_etcd(app: &App, name: String, common: &ReadParams) -> ApiResult {
    let ((seen, search), wanted) = (
        all_keys(app.concord.node()?, app.plan(common)?).await?,
        Some((name.clone(), true)),
    );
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
