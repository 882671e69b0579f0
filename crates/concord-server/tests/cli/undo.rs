//! `concord rollback`, `revert`, `changes`, and times in reads.

use serde_json::Value;

use super::backups::on_terminal;
use super::{fails, ok, run, stderr};
use crate::process::{Cluster, Node};

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Writes three keys at the revisions 2 to 4, and deletes them at revision 5.
fn make_the_mistake(node: &Node) {
    for name in ["cache", "db", "queue"] {
        ok(node, &["put", &format!("app/prod/{name}"), "good"]);
    }
    ok(node, &words("query --prefix app/prod/ --delete"));
}

#[tokio::test]
async fn the_commands_of_the_runbook_undo_a_mistake() {
    let mut cluster = Cluster::of(1);
    cluster.nodes[0].settings("[audit]\nenabled = true\nsync = \"strict\"\n");
    cluster.start_all();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    make_the_mistake(node);
    ok(node, &words("put app/prod/db repaired"));

    let runbook = include_str!("../../../../docs/operations/runbook.md");
    let section = runbook
        .split("\n## ")
        .find(|it| it.starts_with("Undo a mistake"))
        .unwrap();
    let commands = section
        .lines()
        .filter_map(|line| line.trim().strip_prefix("concord "));
    let printed: Vec<String> = commands
        .map(|line| words(&ok(node, &words(line))).join(" "))
        .collect();
    let expected = [
        "anonymous@127.0.0.1 deleted 3 app/prod/cache app/prod/db app/prod/queue",
        "create app/prod/cache create app/prod/queue skip app/prod/db: it has changed since would restore revision 4 (2",
        "revision 7: created 2, changed 0, deleted 0, skipped 1",
        "change app/prod/db would restore revision 4",
        "revision 8: created 0, changed 1, deleted 0, skipped 0",
        "Z anonymous@127.0.0.1 2 put good 6 2",
    ];
    assert_eq!(printed.len(), expected.len());
    for (printed, expected) in printed.iter().zip(expected) {
        assert!(printed.contains(expected), "{printed}");
    }
    assert_eq!(
        ok(node, &words("export")),
        ok(node, &words("export --revision 4"))
    );
}

#[tokio::test]
async fn a_person_confirms_an_undo_and_times_name_revisions() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    make_the_mistake(node);
    let listed = ok(node, &words("changes app/prod/ --before 5 --limit 1"));
    let time = words(listed.lines().nth(1).unwrap())[1];
    assert_eq!(ok(node, &["get", "app/prod/queue", "--at", time]), "good\n");
    assert_eq!(ok(node, &["export", "--at", time]).lines().count(), 3);
    assert_eq!(ok(node, &words("changes --deleted")).lines().count(), 4);
    assert!(
        ok(node, &words("history app/prod/db"))
            .trim_start()
            .starts_with("REVISION  VERSION")
    );
    for (line, exit, cause) in [
        ("rollback --prefix app/ --to-revision 4", 2, "--yes"),
        ("rollback --prefix= --to-revision 4 --yes", 2, "needs --all"),
        ("rollback --all --to 4 --yes", 2, "ambiguous"),
        ("rollback --all --to 1w --yes", 4, "the oldest time is"),
        ("scan --at 2026-11-22", 2, "2026-11-22T05:49:09Z"),
        (
            "revert 5 --confirm 0123456789abcdef",
            5,
            "changed since the dry run",
        ),
    ] {
        fails(node, &words(line), exit, cause);
    }

    let rollback = ["rollback", "--prefix", "app/", "--to", time];
    let (exit, seen) = on_terminal(node, &rollback, "no\n");
    assert!(
        exit == Some(2) && seen.contains("create 3") && seen.contains("nothing was changed"),
        "{seen}"
    );
    assert_eq!(ok(node, &words("export")), "");
    assert_eq!(on_terminal(node, &rollback, "yes\n").0, Some(0));
    assert_eq!(ok(node, &words("export")).lines().count(), 3);

    let preview: Value = serde_json::from_str(&ok(node, &words("revert 6 --dry-run -o json"))).unwrap();
    let done = ok(
        node,
        &["revert", "6", "--confirm", preview["plan"].as_str().unwrap()],
    );
    assert_eq!(done, "revision 7: created 0, changed 0, deleted 3, skipped 0\n");
}

#[tokio::test]
async fn a_history_says_where_compaction_has_ended_it() {
    let mut cluster = Cluster::of(1);
    cluster.start_all();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    let hint = |key| stderr(&run(node, &["history", key])).to_owned();
    make_the_mistake(node);
    ok(node, &words("put kept 1"));
    ok(node, &words("put kept 2"));
    assert_eq!(["absent", "kept", "app/prod/db"].map(hint), [""; 3]);

    ok(node, &words("cluster compact 7"));
    assert!(hint("kept").contains("before revision 7 are no longer kept"));
    assert!(hint("app/prod/db").contains("begins at revision 7"));
}

#[tokio::test]
async fn a_revert_in_batches_is_refused_before_its_first_batch() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    // Three such values do not fit into one revision of an undo.
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "x".repeat(11 << 20)).unwrap();
    let path = file.path().display();
    for key in ["a/1", "a/2", "a/3"] {
        ok(
            node,
            &words(&format!("put {key} --file {path} --compress false --timeout 60s")),
        );
    }
    ok(node, &words("put a/last old"));
    ok(node, &words("query --prefix a/ --delete"));
    ok(node, &words("put a/last repaired"));

    let revert = "revert 6 --yes --batches --timeout 60s";
    fails(node, &words(revert), 5, "a part with --partial");
    assert_eq!(ok(node, &words("scan --keys-only")), "a/last\n");

    let done = ok(node, &words(&format!("{revert} --partial")));
    assert!(
        done.contains("revision 8: ") && done.contains("revision 9: "),
        "{done}"
    );
    assert_eq!(ok(node, &words("scan --keys-only")), "a/1\na/2\na/3\na/last\n");
    assert_eq!(ok(node, &words("get a/last")), "repaired\n");
}
