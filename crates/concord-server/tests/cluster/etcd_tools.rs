//! What the tools of etcd do to members that run as `concord etcd`: `member update`, metrics and `snapshot save`.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::cluster::alone;
use crate::process::{Cluster, PATIENCE, concord, eventually, free_address, retry};

/// Starts a member with its first `--initial-*` flags, and a peer listener at `listen`. Returns its client URL.
fn start(cluster: &mut Cluster, id: u64, listen: SocketAddr, flags: &[&str]) -> String {
    let members = cluster
        .nodes
        .iter()
        .map(|node| format!("m{}=http://{}", node.id, node.peer));
    let members = members.collect::<Vec<_>>().join(",");
    let (node, mut command) = (cluster.node(id), concord());
    let client = format!("http://{}", node.http);
    command
        .args(["etcd", "--data-dir"])
        .arg(node.data_dir())
        .args(flags);
    command.args([
        format!("--name=m{id}"),
        format!("--initial-cluster={members}"),
        format!("--initial-advertise-peer-urls=http://{}", node.peer),
        format!("--listen-peer-urls=http://{listen}"),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
    ]);
    command.env("CONCORD_LOG_SEGMENT_BYTES", "1MiB");
    node.start_as(command);
    client
}

fn start_all(cluster: &mut Cluster, flags: &[&str]) -> Vec<String> {
    let seats: Vec<_> = cluster.nodes.iter().map(|node| (node.id, node.peer)).collect();
    seats
        .into_iter()
        .map(|(id, peer)| start(cluster, id, peer, flags))
        .collect()
}

/// Repeats a request until it succeeds. With a body, it is a call of the gateway.
async fn ask(url: &str, path: &str, body: Option<Value>) -> String {
    let client = reqwest::Client::builder().no_proxy().timeout(PATIENCE);
    let client = client.tls_backend_preconfigured(
        concord_net::tls::client_config(concord_net::tls::Trust::Authorities(Vec::new()), None).unwrap(),
    );
    let client = client.build().unwrap();
    retry(path, async || {
        let request = match &body {
            Some(body) => client.post(format!("{url}/v3/{path}")).body(body.to_string()),
            None => client.get(format!("{url}/{path}")),
        };
        request.send().await?.error_for_status()?.text().await
    })
    .await
}

async fn call(url: &str, method: &str, body: Value) -> Value {
    serde_json::from_str(&ask(url, method, Some(body)).await).unwrap()
}

async fn put(url: &str, value: impl AsRef<[u8]>) -> Value {
    let body = json!({ "key": STANDARD.encode("k"), "value": STANDARD.encode(value) });
    call(url, "kv/put", body).await
}

/// Returns a member as soon as it has stored its name.
async fn member(url: &str, name: &str) -> Value {
    eventually(name, async || {
        let list = call(url, "cluster/member/list", json!({})).await;
        list["members"]
            .as_array()?
            .iter()
            .find(|member| member["name"] == name)
            .cloned()
    })
    .await
}

#[tokio::test]
async fn a_member_follows_an_update_of_its_url_although_its_flags_are_outdated() {
    let _alone = alone().await;
    let mut cluster = Cluster::of(3);
    let urls = start_all(&mut cluster, &[]);
    // The first member is killed just after its update, and the second one before it.
    for (id, url, is_killed_first) in [(2, &urls[1], false), (3, &urls[2], true)] {
        let (name, moved) = (format!("m{id}"), free_address());
        let peer_urls = json!([format!("http://{moved}")]);
        let update = json!({ "ID": member(&urls[0], &name).await["ID"], "peerURLs": peer_urls });
        if is_killed_first {
            cluster.node(id).kill();
        }
        call(&urls[0], "cluster/member/update", update).await;
        if !is_killed_first {
            cluster.node(id).kill();
        }
        start(&mut cluster, id, moved, &[]);
        let announces = async || {
            cluster
                .node(id)
                .log()
                .contains("announced this node's new address")
                .then_some(())
        };
        eventually("the member announces its address", announces).await;
        put(url, "moved").await;
        assert_eq!(member(url, &name).await["peerURLs"], peer_urls);
    }
    cluster.node(1).kill();
    put(&urls[1], "by the two that have moved").await;
}

#[tokio::test]
async fn history_counts_against_the_quota_in_a_snapshot_and_not_in_the_metrics() {
    let _alone = alone().await;
    let mut cluster = Cluster::of(1);
    let url = &start_all(&mut cluster, &["--quota-backend-bytes=524288"])[0];
    // The store cannot compress this value.
    let value: Vec<u8> = (0..1_000_u32)
        .flat_map(|n| Sha256::digest(n.to_be_bytes()))
        .collect();
    let mut written = Value::Null;
    for _ in 0..20 {
        written = put(url, &value).await;
    }
    let metrics = ask(url, "metrics", None).await;
    let metric = |name: &str| -> u64 {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap().trim().parse().unwrap()
    };
    let size = metric("etcd_mvcc_db_total_size_in_bytes");
    assert!(
        size > 0 && size < metric("etcd_server_quota_backend_bytes") / 10,
        "{size}"
    );
    let status = call(url, "maintenance/status", json!({})).await;
    assert!(
        status["dbSize"].as_str().unwrap().parse::<u64>().unwrap() < 2 * size,
        "{status}"
    );

    let warnings = |cluster: &mut Cluster| cluster.node(1).log().matches("etcd's quota is 524288").count();
    ask(url, "maintenance/snapshot", Some(json!({}))).await;
    assert_eq!(warnings(&mut cluster), 1);
    call(
        url,
        "kv/compaction",
        json!({ "revision": written["header"]["revision"] }),
    )
    .await;
    ask(url, "maintenance/snapshot", Some(json!({}))).await;
    assert_eq!(warnings(&mut cluster), 1, "a compaction makes the snapshot fit");
}
