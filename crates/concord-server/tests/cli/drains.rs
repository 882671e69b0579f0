//! `concord registry drain`, `undrain` and `list --states`.

use concord_remote::http::Request;
use serde_json::{Value, json};

use super::registrations::{ECHO, assert_runs, instances, listed, register, stop, wait_for_note};
use super::{fails, ok};
use crate::process::{Cluster, Node, retry};

const DRAIN: [&str; 4] = ["registry", "drain", "web", "one"];
const UNDRAIN: [&str; 4] = ["registry", "undrain", "web", "one"];

/// Returns the words of the only row of a table.
fn row(node: &Node, words: &[&str]) -> Vec<String> {
    let table = ok(node, words);
    assert_eq!(table.lines().count(), 2, "{table}");
    let row = table.lines().last().unwrap();
    row.split_whitespace().map(str::to_owned).collect()
}

#[tokio::test]
async fn a_drained_command_keeps_running_and_stays_out_after_a_restart() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    fails(node, &DRAIN, 3, "not_found");
    let mut command = register(node, &ECHO);
    assert_eq!(command.line(), "in");
    fails(node, &DRAIN, 5, "--allow-last");
    let reason = ["--allow-last", "--reason", "new\nkernel\u{1b}[2J"];
    assert_eq!(ok(node, &[&DRAIN[..], &reason].concat()), "one is drained\n");
    assert_eq!(instances(node).await, [] as [Value; 0]);
    wait_for_note(&mut command, "`one` is drained");
    assert_runs(&mut command);

    assert_eq!(row(node, &["registry", "list"]), ["web", "0", "0", "1", "0"]);
    let state = row(node, &["registry", "list", "web", "--states"]);
    assert_eq!([&state[0], &state[1], &state[3]], ["one", "drained", "a:1"]);
    assert!(
        state[4].contains("kernel") && !state[4].contains('\u{1b}'),
        "{state:?}"
    );
    assert!(!ok(node, &["registry", "list", "web"]).contains("one"));

    stop(command).await;
    assert_eq!(row(node, &["registry", "list"]), ["web", "0", "0", "0", "1"]);
    let mut command = register(node, &ECHO);
    assert_eq!(command.line(), "in");
    wait_for_note(&mut command, "`one` is drained");
    assert_eq!(instances(node).await, [] as [Value; 0]);
    assert_eq!(ok(node, &UNDRAIN), "one is no longer drained\n");
    listed(node).await;
    wait_for_note(&mut command, "`one` is listed now");
    assert_eq!(ok(node, &UNDRAIN), "one was not drained\n");
    stop(command).await;
}

/// Waits until the node has one watch, and two connections besides that of this request.
async fn until_two_connections(node: &Node) {
    let client = node.client();
    retry("the process has one watch and two connections", async || {
        let metrics = client.send(&Request::get("/metrics")).await.unwrap();
        let metrics = String::from_utf8_lossy(&metrics.body).into_owned();
        let value = |name: &str| {
            Some(
                metrics
                    .lines()
                    .find_map(|line| line.strip_prefix(name))?
                    .to_owned(),
            )
        };
        let found = ["concord_watches ", "concord_http_connections "].map(value);
        if found == ["1.0", "3.0"].map(|count| Some(count.to_owned())) {
            return Ok(());
        }
        Err(found)
    })
    .await;
}

/// The limit of connections decides how many instances a node holds.
#[tokio::test]
async fn a_registered_process_has_two_connections() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    // The second connection opens with the first renewal.
    let mut command = register(node, &[&["--ttl", "3s"], &ECHO[..]].concat());
    assert_eq!(command.line(), "in");
    until_two_connections(node).await;
    ok(node, &[&DRAIN[..], &["--allow-last"]].concat());
    until_two_connections(node).await;
    stop(command).await;
}

#[tokio::test]
async fn a_drain_that_nobody_applies_fails_and_says_that_its_mark_stays() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let instance = json!({"value": "a:1", "ttl": "1h", "state": "serving"});
    let request = Request::put("/api/v1/services/web/instances/one").json(&instance);
    node.client().send(&request).await.unwrap();
    let options = ["--allow-last", "--wait", "10ms", "--ttl", "1h"];
    fails(node, &[&DRAIN[..], &options].concat(), 7, "mark stays");
    let states = ok(node, &["registry", "list", "web", "--states", "--output", "json"]);
    let states: Value = states.parse().unwrap();
    assert_eq!(states["instances"][0]["state"], "draining");
    assert!(states["instances"][0]["mark"]["expires_at"].is_u64(), "{states}");
}
