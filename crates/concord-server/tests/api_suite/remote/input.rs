//! Requests to the route of calls that no handle would send.

use std::time::Duration;

use bytes::Bytes;
use concord_checks::fuzz::Fuzz;
use concord_core::wire::{Input, Wire as _};
use concord_kv::interface::answer_call;
use concord_kv::txn::key;
use concord_kv::{Error, ErrorKind};
use concord_remote::api::calls::{
    BATCH_CALLS_MAX, Call, FRAME_HEAD_BYTES, FrameHead, MEDIA_TYPE, PATH, VERSION,
};
use concord_server::Concord;

use super::gateway::Gateway;
use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::PATIENCE;

fn batch(calls: &[&[u8]]) -> Vec<u8> {
    let mut body = vec![VERSION];
    for (id, bytes) in (0..).zip(calls) {
        Call {
            id,
            timeout: PATIENCE,
            bytes,
        }
        .write(&mut body);
    }
    body
}

fn post(cluster: &Cluster, body: Vec<u8>) -> reqwest::RequestBuilder {
    let request = crate::api_suite::http_client().post(format!("{}{PATH}", cluster.url(0)));
    request.header("content-type", MEDIA_TYPE).body(body)
}

/// Returns the answers in the order of their calls.
pub(super) async fn answers(cluster: &Cluster, calls: &[&[u8]]) -> Vec<Result<Bytes, ErrorKind>> {
    let response = post(cluster, batch(calls)).send().await.unwrap();
    let (mut rest, mut answers) = (response.bytes().await.unwrap(), Vec::new());
    while let Some(head) = rest.first_chunk() {
        let head = FrameHead::read(head).unwrap();
        let bytes = rest
            .split_to(FRAME_HEAD_BYTES + head.length)
            .split_off(FRAME_HEAD_BYTES);
        let error = head.is_error.then(|| Error::from_wire(&bytes).unwrap().kind());
        answers.push((head.id, error.map_or(Ok(bytes), Err)));
    }
    answers.sort_by_key(|(id, _)| *id);
    answers.into_iter().map(|(_, answer)| answer).collect()
}

/// Returns the calls that a handle sends for `work`.
async fn recorded(cluster: &Cluster, work: impl AsyncFnOnce(&Concord)) -> Vec<Bytes> {
    let gateway = Gateway::to(cluster.url(0)).await;
    work(&super::connect([&gateway.url])).await;
    gateway.notes.lock().batches.concat()
}

#[tokio::test]
async fn a_bad_batch_is_refused_as_a_whole_and_a_bad_call_alone() {
    let cluster = Cluster::start(1).await;
    let calls = recorded(&cluster, async |db| {
        db.watch().await.unwrap();
        db.get("k").await.unwrap();
    })
    .await;
    let (watch, get) = (&calls[0], &calls[1]);
    let foreign = post(&cluster, batch(&[get])).header("origin", "https://elsewhere.example");
    for (request, code) in [
        (post(&cluster, b"{}".to_vec()), "unsupported"),
        (post(&cluster, vec![VERSION, 0, 0]), "invalid_request"),
        (
            post(&cluster, batch(&[&get[..]; BATCH_CALLS_MAX + 1])),
            "batch_too_large",
        ),
        (foreign, "forbidden"),
    ] {
        let answer: serde_json::Value = request.send().await.unwrap().json().await.unwrap();
        assert_eq!(answer["error"]["code"], code);
    }
    let answers = answers(&cluster, &[&get[..2], b"\x7f", watch, get]).await;
    let kinds: Vec<_> = answers.into_iter().map(Result::err).collect();
    let (invalid, unsupported) = (Some(ErrorKind::InvalidRequest), Some(ErrorKind::Unsupported));
    assert_eq!(kinds, [invalid, unsupported, invalid, None]);
    cluster.stop().await;
}

async fn use_many_calls(db: &Concord) {
    let lease = db.lease(Duration::from_secs(600)).await.unwrap();
    db.put("a", r#"{"n":1}"#).lease(lease.id()).await.unwrap();
    db.increment("n", 2).ttl(Duration::from_secs(600)).await.unwrap();
    db.put_many([("b", "1"), ("c", "2")]).await.unwrap();
    db.txn()
        .when(key("b").exists())
        .then(key("d").put("1"))
        .await
        .unwrap();
    db.get("a").strong().await.unwrap();
    db.get_many(["a", "b"]).await.unwrap();
    db.history("b").limit(2).await.unwrap();
    db.scan().prefix("a").limit(5).await.unwrap();
    db.watch().glob("a*").only_if("value.n > 1").await.unwrap();
    db.delete("c").await.unwrap();
}

/// Returns whether a call administers the cluster. It would connect to generated addresses.
const fn is_administration(number: u64) -> bool {
    matches!(number, 60..80 | 140..)
}

/// After so many batches, a new node begins. Otherwise its data would grow without a limit.
const BATCHES_OF_A_NODE: u64 = 20_000;

#[test]
fn any_batch_of_calls_is_answered_or_refused() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let mut cluster = runtime.block_on(Cluster::start(1));
    let calls = runtime.block_on(recorded(&cluster, use_many_calls));
    let mut sent = 0_u64;
    Fuzz::new("batches of calls", calls.iter().map(|call| batch(&[call]))).run(|input| {
        sent += 1;
        if sent.is_multiple_of(BATCHES_OF_A_NODE) {
            let old = std::mem::replace(&mut cluster, runtime.block_on(Cluster::start(1)));
            runtime.block_on(old.stop());
        }
        let Ok(calls) = Call::read_all(input) else {
            return false;
        };
        calls.iter().all(|call| {
            let call = Bytes::copy_from_slice(call.bytes);
            if u64::read(&mut Input::new(&call, 0)).is_ok_and(is_administration) {
                return false;
            }
            let node = cluster.node(0).node().unwrap().clone();
            let answer = answer_call(node.with_timeout(Duration::from_millis(50)), call);
            let kind = runtime.block_on(answer).err().map(|error| error.kind());
            assert!(
                !matches!(kind, Some(ErrorKind::Corrupt | ErrorKind::StorageFailed)),
                "a fault of the node"
            );
            !matches!(kind, Some(ErrorKind::InvalidRequest | ErrorKind::Unsupported))
        })
    });
    runtime.block_on(cluster.stop());
}
