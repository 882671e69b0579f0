//! Committed bytes of calls and their answers. Handles and servers of different releases exchange them.

use std::sync::Arc;

use bytes::Bytes;
use concord_core::Revision;
use concord_kv::Error;
use concord_remote::http::ClientError;
use concord_remote::{Attempt, Calls, Delivery, Link};
use concord_server::Concord;
use futures::stream::{self, BoxStream, StreamExt as _};

use super::input::answers;
use super::{next_key, text};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::PATIENCE;

/// Each call of [`use_a_key`] with its answers.
const EXCHANGES: [(&[u8], &[&[u8]]); 4] = [
    // The watch: its start, and one batch.
    (
        b"\x01\0\0\0\0\n\x01\x07\0\0\0\0\x03key\0\0\0\0\0",
        &[
            b"\x01\0",
            b"\x02\x01\0\x03key\x02\x01\x03key\x01\x05value\x02\x02\x01\0\0\0\x02\0",
        ],
    ),
    // The position for the id of the write.
    (b"\x12\0\0\0", &[b"\x01\x01"]),
    // The put.
    (
        b"\0\0\x1f\x04L\x01rrrrrrrrrrrrrrrr\x01\x01\x01\x03keyvalue",
        &[b"\x01\x01\x02\0"],
    ),
    // The get.
    (
        b"\x02\0\0\0\x03key\0",
        &[b"\x02\x83\x9c\xee\xb7\xab4\x01\x01\x05value\x02\x02\x01\0\0"],
    ),
];

/// A server that knows only the committed calls.
#[derive(Debug)]
struct Committed;

impl Link for Committed {
    fn send(&self, attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
        let known = EXCHANGES.iter().find(|(call, _)| attempt.call == call);
        let (_, answers) = known.unwrap_or_else(|| panic!("a call has changed: {:?}", attempt.call));
        let deliveries = answers.iter().map(|answer| Delivery {
            revision: Revision::EMPTY,
            answer: Ok(Bytes::from_static(answer)),
        });
        stream::iter(deliveries).map(Ok).boxed()
    }

    fn random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        bytes.fill(b'r');
        Ok(())
    }
}

async fn use_a_key(db: &Concord) {
    let mut watcher = db.watch().key("key").await.unwrap();
    db.put("key", "value").await.unwrap();
    assert_eq!(text(db, "key").await, "value");
    assert_eq!(next_key(&mut watcher).await, b"key");
}

#[tokio::test]
async fn handles_and_servers_understand_the_committed_bytes() {
    use_a_key(&Calls::over(Arc::new(Committed), vec![String::new()], PATIENCE).into()).await;
    let cluster = Cluster::start(1).await;
    for (call, _) in &EXCHANGES[1..] {
        answers(&cluster, &[call]).await.remove(0).unwrap();
    }
    assert_eq!(text(cluster.node(0), "key").await, "value");
    cluster.stop().await;
}
