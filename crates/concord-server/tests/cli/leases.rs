//! `concord lease`.

use crate::cli::recipes::Running;
use crate::cli::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, run};

#[tokio::test]
async fn leases_carry_keys_until_they_are_revoked() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let lease = ok(node, &["lease", "grant", "1h"]).trim().to_owned();
    ok(node, &["put", "k", "v", "--lease", &lease]);
    let info = ok(node, &["lease", "info", &lease]);
    assert!(
        info.contains("1h") && info.lines().any(|line| line == "k"),
        "{info}"
    );
    assert!(ok(node, &["lease", "keep-alive", &lease]).contains(&lease));
    assert!(ok(node, &["lease", "list"]).contains(&lease));
    assert!(ok(node, &["lease", "revoke", &lease]).contains("1 key deleted"));
    fails(node, &["get", "k"], 3, "not_found");
    for words in [
        &["lease", "info", &lease][..],
        &["lease", "keep-alive", &lease, "--forever"],
        &["put", "k", "v", "--lease", &lease],
    ] {
        fails(node, words, 3, "lease_not_found");
    }
    fails(node, &["lease", "grant", "0"], 4, "invalid_ttl");
    ok(node, &["lease", "grant", "1m", "--id", "9"]);
    fails(node, &["lease", "grant", "1m", "--id", "9"], 5, "already_exists");
}

#[tokio::test]
async fn a_lease_exists_as_long_as_it_is_renewed() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(node, &["lease", "grant", "3s", "--id", "7"]);
    ok(node, &["put", "service", "up", "--lease", "7"]);
    let mut keeper = Running::start(node, &["lease", "keep-alive", "7", "--forever"]);
    // One a second.
    for _ in 0..5 {
        assert_eq!(keeper.line(), "renewed lease 7 for 3s");
    }
    assert_eq!(ok(node, &["get", "service"]), "up\n");
    ok(node, &["lease", "revoke", "7"]);
    assert_eq!(keeper.exit_code().await, Some(3));
}

/// A page, and the hint to the next one, which is no part of the output.
fn page(node: &Node, words: &[&str]) -> (String, String) {
    let output = run(node, words);
    (stdout(&output).to_owned(), stderr(&output).trim_end().to_owned())
}

#[tokio::test]
async fn long_leases_and_lists_of_them_come_page_by_page() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for lease in ["11", "12", "13"] {
        ok(node, &["lease", "grant", "1h", "--id", lease]);
    }
    for key in ["a", "b", "c"] {
        ok(node, &["put", key, "v", "--lease", "12"]);
    }
    let ids = |table: &str| -> Vec<String> {
        let words = table
            .split_whitespace()
            .filter(|word| ["11", "12", "13"].contains(word));
        words.map(str::to_owned).collect()
    };
    let (table, more) = page(node, &["lease", "list", "--limit", "2"]);
    assert_eq!(ids(&table), ["11", "12"]);
    assert_eq!(more, "more: --after 12");
    assert_eq!(ids(&ok(node, &["lease", "list", "--after", "12"])), ["13"]);
    assert_eq!(
        ids(&ok(node, &["lease", "list", "--limit", "1", "--all"])),
        ["11", "12", "13"]
    );
    let (keys, more) = page(node, &["lease", "info", "12", "--limit", "2"]);
    assert!(keys.ends_with("\na\nb\n"), "{keys}");
    let cursor = more.strip_prefix("more: --cursor ").unwrap();
    let rest = ok(node, &["lease", "info", "12", "--cursor", cursor]);
    assert!(rest.ends_with("\nc\n") && !rest.contains("\nb\n"), "{rest}");
    let all = ok(node, &["lease", "info", "12", "--limit", "1", "--all"]);
    assert!(all.ends_with("\na\nb\nc\n"), "{all}");
    assert_eq!(all.matches("time to live").count(), 1, "{all}");
    for [flag, wrong] in [["--cursor", "!"], ["--limit", "0"]] {
        let words = ["lease", "info", "12", flag, wrong];
        fails(node, &words, 4, "invalid_request");
    }
}
