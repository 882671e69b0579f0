//! A node follows a new access key without a restart, and `health` notices a bucket that denies reads.

use std::fs;

use concord_launch::Signal;

use crate::process::{Cluster, Node, eventually, retry, run};
use crate::s3::URL;
use crate::s3::server::{Fault, KEY_ID, REGION, SECRET_KEY, Server};

async fn health(node: &Node, code: i32, text: &str) {
    retry(text, async || {
        let output = run(node, &["health"]);
        let is_found =
            output.status.code() == Some(code) && String::from_utf8_lossy(&output.stdout).contains(text);
        is_found.then_some(()).ok_or(output)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_reads_its_keys_again_and_a_denied_read_ends_its_proof() {
    let (server, mut cluster) = (Server::start().await, Cluster::of(1));
    let file = cluster.nodes[0].root.join("key");
    let settings = |id: &str| {
        format!(
            "[cluster]\nallow_new = true\n\
             [backup]\ncontinuous = true\narchive_interval = \"200ms\"\n[backup.s3]\nurl = \"{URL}\"\nendpoint = \"{}\"\n\
             region = \"{REGION}\"\nallow_http = true\naccess_key_id = \"{id}\"\nsecret_access_key_file = {file:?}\n",
            server.endpoint()
        )
    };
    fs::write(&file, "a-former-secret").unwrap();
    cluster.nodes[0].settings(&settings("AFORMERID"));
    cluster.start_all();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    health(node, 1, "InvalidAccessKeyId").await;

    node.settings(&settings(KEY_ID));
    node.signal(Signal::HUP);
    health(node, 1, "SignatureDoesNotMatch").await;
    eventually("the reload", async || node.log().find("reloaded the settings")).await;
    fs::write(&file, SECRET_KEY).unwrap();
    health(node, 0, "ok           archive").await;
    assert!(!node.log().contains("need a restart") && !node.log().contains(SECRET_KEY));

    server.fail(Fault::Deny("GET /backups/of/us/archive-"));
    let denied = run(node, &["health"]);
    assert!(
        denied.status.code() == Some(1) && format!("{denied:?}").contains("access denied"),
        "{denied:?}"
    );
    server.fail(None);
    health(node, 0, "ok           archive").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i34_a_start_continues_the_recorded_bucket_with_the_variables_of_aws() {
    let (dir, server) = (tempfile::tempdir().unwrap(), Server::start().await);
    let first = super::open(dir.path(), &server).await;
    first.put("k", 1).await.unwrap();
    first.backups().create().await.unwrap();
    first.shutdown().await.unwrap();
    let variables = [
        ("CONCORD_DATA_DIR", dir.path().to_str().unwrap()),
        ("CONCORD_AUDIT_ENABLED", "true"),
        ("AWS_ACCESS_KEY_ID", KEY_ID),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
    ];
    let setup = concord_kv::setup::Setup::from_variables(variables).unwrap();
    let db = setup.start().await.unwrap();
    db.put("k", 2).await.unwrap();
    db.backups().create().await.unwrap();
    assert_eq!(db.backups().list().await.unwrap().len(), 2);
    db.shutdown().await.unwrap();
}
