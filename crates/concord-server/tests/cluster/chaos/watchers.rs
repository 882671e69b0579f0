//! Watchers of all keys: one for each node, and one that uses all nodes.

use std::sync::Arc;
use std::time::Duration;

use concord_checks::watches::{Event, Watches};
use concord_core::Record;
use concord_core::view::ChangeKind;
use concord_remote::api::{ChangesBody, EventBody, RecordBody, RemovalBody};
use concord_remote::http::{Client, Request};

const PAUSE: Duration = Duration::from_millis(20);

/// Follows the changes of a cluster from its first one, until the task is aborted.
pub(super) async fn follow(client: Client, watches: Watches, name: String) {
    let request = Request::get("/api/v1/watch")
        .accept("text/event-stream")
        .query("from_revision", Some(2))
        .query("with_previous", Some(true));
    let mut stream = client.follow_closely(request);
    loop {
        // After a timeout without any node, the stream still continues behind the last event.
        let Ok(event) = stream.next().await else {
            // tidy-allow(sleep): the nodes are down, and asking in a tight loop would slow their restart.
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        if event.name == "changes" {
            let changes: ChangesBody<'_> = event.data().unwrap();
            let events = changes.events.into_iter().map(event_of).collect();
            let received = watches.receive(&name, changes.revision, events, changes.complete);
            received.unwrap_or_else(|violation| panic!("{violation}"));
        }
    }
}

fn event_of(event: EventBody<'_>) -> Event {
    let (kind, removal) = match event {
        EventBody::Put { record, previous, .. } => {
            let record = record_of(*record);
            return Event {
                kind: ChangeKind::Put,
                key: record.key.as_bytes().to_vec(),
                record: Some(record),
                previous: previous.map(|record| record_of(*record)),
            };
        }
        EventBody::Delete(removal) => (ChangeKind::Delete, removal),
        EventBody::Expire(removal) => (ChangeKind::Expire, removal),
    };
    let RemovalBody { key, previous, .. } = removal;
    Event {
        kind,
        key: key.read().unwrap().as_bytes().to_vec(),
        record: None,
        previous: previous.map(|record| record_of(*record)),
    }
}

fn record_of(record: RecordBody<'_>) -> Arc<Record> {
    Arc::new(record.read().unwrap())
}
