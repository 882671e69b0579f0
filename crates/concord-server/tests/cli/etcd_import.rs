//! `concord import --etcd-snapshot`, with a snapshot that etcd has made.

use serde_json::Value;

use crate::cli::{fails, ok, stderr};
use crate::process::{Cluster, run};

fn snapshot() -> Vec<u8> {
    let packed = include_bytes!("../../../concord-etcd/testdata/etcd-3.5.db.zst");
    zstd::decode_all(packed.as_slice()).unwrap()
}

#[tokio::test]
async fn an_etcd_snapshot_is_imported_as_often_as_necessary() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("snapshot.db");
    std::fs::write(&path, snapshot()).unwrap();
    let file = path.to_str().unwrap();

    let checked = ok(node, &["import", "--etcd-snapshot", file, "--dry-run"]);
    assert_eq!(checked, "found 55 keys and 2 leases\n");
    assert_eq!(ok(node, &["scan"]).lines().count(), 1, "nothing is written yet");
    // The empty cluster takes the revisions of etcd. The second import writes each key again.
    for version in [2, 3] {
        let imported = ok(node, &["import", "--etcd-snapshot", file]);
        assert_eq!(imported, "wrote 55 keys and 2 leases\n");
        let record: Value = serde_json::from_str(&ok(node, &["get", "key/001", "-o", "json"])).unwrap();
        assert_eq!(
            (&record["create_revision"], &record["version"]),
            (&2.into(), &version.into())
        );
    }
    assert_eq!(ok(node, &["get", "key/001"]), "value 1 of round 1\n");
    assert_eq!(run(node, &["get", "binary", "--raw"]).stdout, b"\xff\0binary");
    fails(node, &["get", "key/005"], 3, "not_found");
    let leased: Value = serde_json::from_str(&ok(node, &["get", "leased/a", "-o", "json"])).unwrap();
    let lease = leased["lease"].as_u64().unwrap().to_string();
    let lease: Value = serde_json::from_str(&ok(node, &["lease", "info", &lease, "-o", "json"])).unwrap();
    assert_eq!(lease["ttl_ms"], 600_000);
    assert_eq!(
        ok(node, &["lease", "list", "-o", "json"])
            .matches("ttl_ms")
            .count(),
        2
    );

    let some = ok(node, &["import", "--etcd-snapshot", file, "--prefix", "txn/"]);
    assert_eq!(some, "wrote 2 keys and 0 leases\n");
}

#[tokio::test]
async fn a_damaged_etcd_snapshot_writes_nothing() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("snapshot.db");
    let mut damaged = snapshot();
    damaged[20_000] ^= 1;
    std::fs::write(&path, damaged).unwrap();
    let words = ["import", "--etcd-snapshot", path.to_str().unwrap()];
    let output = run(node, &words);
    assert_eq!(output.status.code(), Some(10));
    assert!(stderr(&output).contains("damaged at byte"), "{}", stderr(&output));
    assert_eq!(ok(node, &["scan"]).lines().count(), 1);
    fails(node, &["import", "--etcd-snapshot", "/none/such"], 1, "io");
}

#[tokio::test]
async fn an_import_that_cannot_keep_revisions_says_so_or_fails() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("snapshot.db");
    std::fs::write(&path, snapshot()).unwrap();
    let words = [
        "import",
        "--etcd-snapshot",
        path.to_str().unwrap(),
        "--keep-revisions",
    ];
    let obstacles: [[&[&str]; 2]; 2] = [
        [&["put", "early", "1"], &["delete", "early"]],
        [&["lease", "grant", "10m", "--id", "7"], &["lease", "revoke", "7"]],
    ];
    for [create, remove] in obstacles {
        ok(node, create);
        fails(node, &words, 10, "refused");
        fails(node, &["get", "key/001"], 3, "not_found");
        ok(node, remove);
    }
    assert_eq!(ok(node, &words), "wrote 55 keys and 2 leases\n");
    let again = run(node, &[&words[..3], &["-o", "json"]].concat());
    let answer: serde_json::Value = serde_json::from_slice(&again.stdout).unwrap();
    assert_eq!(answer["keys"], 55);
    assert!(again.status.success() && stderr(&again).contains("cannot keep the revisions"));
}
