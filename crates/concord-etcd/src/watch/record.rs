//! Changes in the form of etcd.

use concord_core::Key;
use concord_core::ids::Revision;
use concord_kv::watch::WatchEvent;

use crate::node::signed;
use crate::pb::mvccpb::event::EventType;
use crate::pb::mvccpb::{Event, KeyValue};

/// Returns the event of a record that was written.
pub(super) fn put(record: KeyValue) -> Event {
    Event {
        r#type: EventType::Put.into(),
        kv: Some(record),
        prev_kv: None,
    }
}

/// Returns the event of a key that was deleted or has expired.
pub(super) fn removal(key: Key, revision: Revision) -> Event {
    Event {
        r#type: EventType::Delete.into(),
        kv: Some(KeyValue {
            key: key.into_bytes(),
            mod_revision: signed(revision.get()),
            ..KeyValue::default()
        }),
        prev_kv: None,
    }
}

/// Returns a change as a client of etcd sees it.
pub(super) fn event(change: WatchEvent) -> Event {
    let event = match change.record {
        Some(record) => put(record.into()),
        None => removal(change.key, change.revision),
    };
    Event {
        prev_kv: change.previous.map(KeyValue::from),
        ..event
    }
}
