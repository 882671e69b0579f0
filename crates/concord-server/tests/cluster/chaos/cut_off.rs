//! I38: a node that is cut off ends the requests that wait there, and keeps the place of a waiting lease.

use std::net::SocketAddr;

use concord_remote::http::Request;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::faults::Victims;
use crate::process::{PATIENCE, eventually, retry};

const LOCK: &str = "/api/v1/locks/quiet";

/// Sends a request once, and returns the whole response. The usual client would repeat it.
async fn send(node: SocketAddr, request: &str, body: &str) -> String {
    let length = body.len();
    let request = format!(
        "{request} HTTP/1.1\r\nhost: {node}\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    let (mut stream, mut response) = (TcpStream::connect(node).await.unwrap(), String::new());
    stream.write_all(request.as_bytes()).await.unwrap();
    let read = timeout(PATIENCE, stream.read_to_string(&mut response)).await;
    assert!(read.is_ok(), "I38: the node keeps a client waiting: {request}");
    response
}

/// Cuts the first node off while clients wait there. Heals the links when all of them have learned it.
pub(super) async fn check(victims: &Victims) {
    let (cluster, node) = (victims.cluster.client(), &victims.cluster.nodes[0]);
    let ask = async |request: Request| {
        let answer = async || cluster.send(&request).await?.data::<Value>();
        retry("the cluster answers", answer).await
    };
    let leases = [1_u64 << 50, (1 << 50) + 1, (1 << 50) + 2];
    let grant = |lease: u64| {
        let body = json!({"id": lease, "ttl": "10m"});
        Request::post("/api/v1/leases").json(&body).idempotent(None)
    };
    ask(grant(leases[0])).await;
    ask(grant(leases[1])).await;
    ask(Request::post(LOCK).json(&json!({"lease": leases[0]}))).await;

    let get = async |path: &str| send(node.http, &format!("GET /api/v1/{path}"), "").await;
    let waiting = json!({"lease": leases[1], "wait": "5m"}).to_string();
    let cut = async {
        let queue = async || ask(Request::get(LOCK)).await["waiting"][0]["token"].as_u64();
        let token = eventually("the client waits", queue).await;
        // The node must have the reply to the waiter's write, or its outcome is unknown. That of a later write follows it.
        let (own, later) = (node.client(), grant(leases[2]));
        retry("the node has its replies", async || own.send(&later).await).await;
        let others = victims.cluster.nodes.iter().skip(1);
        let links = others.flat_map(|other| [(node.id, other.id), (other.id, node.id)]);
        victims.links.cut(links);
        token
    };
    let (poll, leaders, instances, waiter, token) = tokio::join!(
        get("watch?prefix=quiet&wait=5m"),
        get("elections/quiet/observe"),
        get("services/quiet/observe"),
        send(node.http, "POST /api/v1/locks/quiet", &waiting),
        cut,
    );
    for answer in [poll, leaders, instances, get("watch?prefix=quiet&wait=1ms").await] {
        // On a machine with other work, a request may arrive only after the cut.
        let is_told = answer.starts_with("HTTP/1.1 503") || answer.contains("not_ready");
        assert!(is_told, "I38: {answer}");
    }
    assert!(waiter.contains(&format!(r#""queued":{token}"#)), "{waiter}");
    let eventual = get("watch?prefix=quiet&wait=1ms&consistency=eventual").await;
    assert!(eventual.starts_with("HTTP/1.1 200"), "{eventual}");

    victims.links.heal();
    let revoke = |lease: u64| Request::delete(format!("/api/v1/leases/{lease}")).idempotent(None);
    ask(revoke(leases[0])).await;
    let held = ask(Request::post(LOCK).json(&json!({"lease": leases[1]}))).await;
    assert_eq!(held["token"], token, "the client has kept its place");
    ask(revoke(leases[1])).await;
    ask(revoke(leases[2])).await;
}
