//! The events of a watch as JSON.

use concord_core::view::ChangeKind;
use concord_query::watch::WatchEvent;
use concord_remote::api::{EventBody, KeyBody, RecordBody, RemovalBody};
use serde::Serialize;
use utoipa::ToSchema;

/// The data of a `progress` event.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ProgressBody {
    /// All changes up to this revision have been delivered.
    pub(super) revision: u64,
}

/// Returns an event as JSON.
pub fn event_body(event: &WatchEvent) -> EventBody<'_> {
    let previous = event
        .previous
        .as_ref()
        .map(|record| Box::new(RecordBody::new(record)));
    let removal = |previous| RemovalBody {
        key: KeyBody::new(event.key.as_bytes()),
        mod_revision: event.revision.get(),
        previous,
    };
    match (event.kind, &event.record) {
        (ChangeKind::Put, Some(record)) => EventBody::Put {
            record: Box::new(RecordBody::new(record)),
            expires_at: record.expires_at.map(concord_core::Timestamp::get),
            previous,
        },
        (ChangeKind::Expire, _) => EventBody::Expire(removal(previous)),
        (ChangeKind::Put | ChangeKind::Delete, _) => EventBody::Delete(removal(previous)),
    }
}
