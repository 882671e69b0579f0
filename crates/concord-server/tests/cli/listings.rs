//! A listing has every page, unless an option asks for one.

use serde_json::{Value, json};

use super::{ok, stderr, stdout};
use crate::process::{Cluster, Node, run, run_with_input};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn import(node: &Node, records: impl Iterator<Item = Value>) {
    let lines: String = records.map(|record| format!("{record}\n")).collect();
    let imported = run_with_input(node, &["import", "-"], lines.as_bytes());
    assert!(imported.status.success(), "{imported:?}");
}

#[tokio::test]
async fn scans_queries_and_lookups_print_every_page() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(node, &words("index create n $.n"));
    let record = |n: usize| json!({ "key": format!("k{n:04}"), "value": { "n": n, "m": n % 7 } });
    import(node, (0..2_100).map(record));
    for listing in [
        "scan",
        "query value.n>=0",
        "query --order-by $.m",
        "index lookup n",
    ] {
        let with = |options: &str| run(node, &words(format!("{listing} {options}").trim_end()));
        let keys = with("--keys-only");
        assert_eq!(
            (stdout(&keys).lines().count(), stderr(&keys)),
            (2_100, ""),
            "{listing}"
        );
        assert_eq!(stdout(&with("")).lines().count(), 2_101, "{listing}");
        let pages = with("-o json");
        let page = |line: &str| line.parse::<Value>().unwrap()["items"].as_array().unwrap().len();
        assert_eq!(
            stdout(&pages).lines().map(page).sum::<usize>(),
            2_100,
            "{listing}"
        );

        let first = with("--keys-only --limit 5");
        assert_eq!(stdout(&first).lines().count(), 5, "{listing}");
        let cursor = stderr(&first).trim_end().strip_prefix("more: ").unwrap();
        let second = with(&format!("--keys-only {cursor}"));
        // The later pages of a sorted query grow.
        let rows = if listing.contains("--order-by") {
            2_095
        } else {
            1_000
        };
        assert_eq!(stdout(&second).lines().count(), rows, "{listing}");
    }
    let rest = ok(node, &words("query --keys-only --offset 50"));
    assert_eq!(rest.lines().count(), 2_050);
    let bounded = run(node, &words("query --keys-only --max-scanned 10"));
    assert!(stderr(&bounded).starts_with("more: --cursor "), "{bounded:?}");
}

#[tokio::test]
async fn all_queues_are_listed() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(node, &words("queue add q 1"));
    let job: Value = ok(node, &["export", "@queue:q#waiting#"]).parse().unwrap();
    let copy = |number: usize| {
        let mut copy = job.clone();
        let key = job["key"].as_str().unwrap();
        copy["key"] = json!(key.replacen(":q#", &format!(":q{number}#"), 1));
        copy
    };
    import(node, (0..1_005).map(copy));
    assert_eq!(ok(node, &words("queue list")).lines().count(), 1 + 1_006);
}
