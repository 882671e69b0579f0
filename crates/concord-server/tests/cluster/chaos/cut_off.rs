//! I38: a node that is cut off ends the requests that wait there, and keeps the place of a waiting lease.

use concord_server::client::Request;
use serde_json::{Value, json};

use super::faults::Victims;
use crate::api_suite::wire::send;
use crate::process::{eventually, retry};

const LOCK: &str = "/api/v1/locks/quiet";
const JSON: &str = "content-type: application/json";

/// Cuts the first node off while clients wait there. Heals the links when all of them have learned it.
pub(super) async fn check(victims: &Victims) {
    let (cluster, node) = (victims.cluster.client(), &victims.cluster.nodes[0]);
    let ask = async |request: Request| {
        let answer = async || cluster.send(&request).await?.data::<Value>();
        retry("the cluster answers", answer).await
    };
    let leases = [1_u64 << 50, (1 << 50) + 1];
    for lease in leases {
        let grant = Request::post("/api/v1/leases").json(&json!({"id": lease, "ttl": "10m"}));
        ask(grant.idempotent(None)).await;
    }
    ask(Request::post(LOCK).json(&json!({"lease": leases[0]}))).await;

    let url = format!("http://{}", node.http);
    let get = async |path: &str| send(&url, "GET", &format!("/api/v1/{path}"), "", b"").await;
    let waiting = json!({"lease": leases[1], "wait": "5m"}).to_string();
    let cut = async {
        let queue = async || ask(Request::get(LOCK)).await["waiting"][0]["token"].as_u64();
        let token = eventually("the client waits", queue).await;
        let others = victims.cluster.nodes.iter().skip(1);
        let links = others.flat_map(|other| [(node.id, other.id), (other.id, node.id)]);
        victims.links.cut(links);
        token
    };
    let (poll, leaders, instances, waiter, token) = tokio::join!(
        get("watch?prefix=quiet&wait=5m"),
        get("elections/quiet/observe"),
        get("services/quiet/observe"),
        send(&url, "POST", LOCK, JSON, waiting.as_bytes()),
        cut,
    );
    for answer in [poll, leaders, instances, get("watch?prefix=quiet&wait=1ms").await] {
        // On a machine with other work, a request may arrive only after the cut.
        let body = String::from_utf8_lossy(&answer.body);
        assert!(answer.status == 503 || body.contains("not_ready"), "I38: {body}");
    }
    assert_eq!(waiter.json()["error"]["details"]["queued"], token);
    let eventual = get("watch?prefix=quiet&wait=1ms&consistency=eventual").await;
    assert_eq!(eventual.status, 200);

    victims.links.heal();
    let revoke = |lease: u64| Request::delete(format!("/api/v1/leases/{lease}")).idempotent(None);
    ask(revoke(leases[0])).await;
    let held = ask(Request::post(LOCK).json(&json!({"lease": leases[1]}))).await;
    assert_eq!(held["token"], token, "the client has kept its place");
    ask(revoke(leases[1])).await;
}
