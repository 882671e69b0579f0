//! `concord backup restore` with tokens and tenants: its warnings, and the settings of the new node.

use std::process::Output;

use tempfile::TempDir;

use super::{stderr, stdout};
use crate::process::{Cluster, Node, concord, eventually, run, succeeded};

/// Restores by default, which changes no token. Then returns the output of a restore with the tokens of the backup.
fn restore_both_ways(node: &Node, words: &[&str]) -> Output {
    let kept = run(node, words);
    let said = stderr(&kept);
    assert!(
        kept.status.success() && said.contains("--restore-policy") && !said.contains("warning"),
        "{kept:?}"
    );
    run(node, &[words, &["--restore-policy"]].concat())
}

#[tokio::test]
async fn a_restore_from_the_archive_warns_first_and_opens_no_past() {
    let (mut cluster, dir) = (Cluster::of(1), TempDir::new().unwrap());
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (place, settings) = (path("backups"), path("my node.toml"));
    cluster
        .node(1)
        .settings(&format!("[backup]\ncontinuous = true\ndir = \"{place}\"\n"));
    let mut start = cluster.node(1).command();
    start.env("CONCORD_AUTH_MODE", "on");
    start.env("CONCORD_AUTH_ROOT_TOKEN_FILE", path("root"));
    cluster.node(1).start_as(start);
    let node = &cluster.nodes[0];
    let as_root = |words: &[&str]| succeeded(run(node, &[&["--token-file", &path("root")], words].concat()));
    let ok = |words: &[&str]| as_root(words).unwrap();
    eventually("the root token works", async || as_root(&["token", "list"]).ok()).await;
    let token = |name: &str, role: &str| {
        std::fs::write(
            path(name),
            ok(&["token", "create", "--name", name, "--role", role]),
        )
        .unwrap();
        path(name)
    };
    let archived = async |key, value, revision: u64| {
        ok(&["put", key, value]);
        let has_it = || ok(&["backup", "list"]).contains(&format!("to revision {revision} ("));
        eventually("the archive has the write", async || has_it().then_some(())).await;
    };
    token("leaked", "admin");
    token("intern", "viewer");
    archived("k", "v", 2).await;
    archived("k", "w", 3).await;
    ok(&["tenant", "create", "acme"]);
    archived("acme:card", "FORMER", 4).await;
    ok(&["token", "revoke", "intern"]);
    std::fs::write(path("leaked"), ok(&["token", "rotate", "leaked"])).unwrap();
    archived("k", "x", 5).await;
    let restore = ["backup", "restore", &place, "--to-revision", "2"];

    std::fs::write(&settings, "node_id = 7\n").unwrap();
    let options = ["--config", &settings, "--data-dir", &path("data")];
    let offline = concord().args(restore).args(options).output().unwrap();
    let start = format!("concord start --config '{settings}' --data-dir");
    let printed = stdout(&offline);
    assert!(
        printed.contains("for node 7,") && printed.contains(&start),
        "{offline:?}"
    );

    let online = restore_both_ways(node, &[&["--token-file", &path("leaked")], &restore[..]].concat());
    assert!(
        online.status.success() && stderr(&online).contains("you lose access"),
        "{online:?}"
    );
    for said in [stderr(&offline), stderr(&online)] {
        for warning in [
            "tokens valid again (1): intern",
            "secrets valid again (1): leaked",
        ] {
            assert_eq!(said.matches(warning).count(), 1, "{said}");
        }
    }

    ok(&["tenant", "create", "acme"]);
    let get = ["get", "acme:card", "--revision", "4"];
    assert_eq!(ok(&get), "FORMER\n");
    let denied = run(
        node,
        &[&["--token-file", &token("new", "tenant_acme")], &get[..]].concat(),
    );
    assert!(
        stderr(&denied).contains("history of this tenant begins"),
        "{denied:?}"
    );
}
