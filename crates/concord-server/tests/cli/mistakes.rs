//! Commands that destroy or bring back many keys: what they refuse, and what they report.

use serde_json::{Value, json};

use crate::cli::{fails, ok, stderr};
use crate::process::{Cluster, Node, run_with_input};

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs commands that are separated by `;`. Returns the output of the last one, with single spaces.
#[track_caller]
fn all(node: &Node, lines: &str) -> String {
    let outputs: Vec<_> = lines.split(';').map(|line| ok(node, &words(line))).collect();
    words(outputs.last().unwrap()).join(" ")
}

/// Imports standard input. Returns whether that succeeds, and the standard error.
fn import(node: &Node, options: &str, input: &str) -> (bool, String) {
    let output = run_with_input(node, &words(&format!("import - {options}")), input.as_bytes());
    (output.status.success(), stderr(&output).to_owned())
}

#[tokio::test]
async fn an_incomplete_input_deletes_and_empties_nothing() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let before = all(node, "put a/1 x; put a/2 x; put a/3 x; put b/1 x; export");
    let [page, other, whole] =
        ["a/ --limit 2", "b/", "a/ --limit 1 --all"].map(|it| all(node, &format!("scan -o json {it}")));
    for input in [
        &page,
        &format!("{page}\n{other}"),
        r#"{"more":true,"kvs":[{"key":"YS8x","value":"eA=="}]}"#,
        r#"{"kvs":[{"key":"YS8x","value":"eA=="}],"count":"3"}"#,
    ] {
        for (options, succeeds) in [("--prune", false), ("--prune --dry-run", false), ("", true)] {
            let (is_ok, said) = import(node, &format!("--prefix a/ {options}"), input);
            assert!(
                is_ok == succeeds && said.contains("is incomplete"),
                "{input} {options}: {said}"
            );
        }
    }
    let nothing = "changed 0 keys; the store had 3 records already\n";
    assert_eq!(
        import(node, "--prefix a/ --prune", &whole),
        (true, nothing.to_owned())
    );

    // More records than one batch has.
    let mut records = vec![json!({ "key": "YS8x" }); 600];
    let keys_only = json!({ "kvs": records }).to_string();
    for options in ["", "--dry-run"] {
        assert!(import(node, options, &keys_only).1.contains("would empty `a/1`"));
    }
    let leased = r#"{"kvs":[{"key":"YS8x","value":"eQ==","lease":7}]}"#;
    assert!(import(node, "", leased).1.contains("--skip-leased"));
    assert!(import(node, "--skip-leased", leased).0);
    assert_eq!(all(node, "export"), before);
    assert!(import(node, "--empty-values", &keys_only).0);
    assert_eq!(all(node, "get a/1"), "");
    records.push(json!({ "key": "YS8x", "value": "eQ==" }));
    assert!(import(node, "", &json!({ "kvs": records }).to_string()).0);
    assert_eq!(all(node, "get a/1"), "y");
}

async fn archiving() -> Cluster {
    let mut cluster = Cluster::of(1);
    cluster
        .nodes
        .first_mut()
        .unwrap()
        .settings("[backup]\ncontinuous = true\n");
    cluster.start_all();
    cluster.ready().await;
    cluster
}

#[tokio::test]
async fn a_prefix_without_a_separator_destroys_nothing_unasked() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    all(node, "put other 1");
    for line in [
        "delete --prefix web",
        "query --prefix web --delete",
        "rollback --prefix web --to-revision 2 --yes",
    ] {
        all(node, "put web/a 1; put web-admin/a 1");
        fails(node, &words(line), 2, "--open-prefix");
        assert_eq!(all(node, "query --prefix web --count"), "2");
        assert_eq!(
            all(node, &format!("{line} --open-prefix; scan --keys-only")),
            "other"
        );
    }
    for line in [
        "delete --prefix web --dry-run",
        "rollback web --to-revision 2 --dry-run",
    ] {
        fails(node, &words(line), 2, "`web/`");
    }
}

#[tokio::test]
async fn a_glob_as_the_prefix_gives_no_empty_export_and_no_equal_sides() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    all(node, "put app/a 1; put app/a 2");
    let export = run_with_input(node, &words("export app/*"), b"");
    assert_eq!(export.status.code(), Some(2));
    assert!(stderr(&export).contains("use `app/`"), "{export:?}");
    fails(node, &words("diff 2 --prefix app/*"), 2, "use `app/`");
    assert_eq!(all(node, "diff 2 --prefix none/"), "");
    assert!(all(node, "put app/*b 1; export app/*").contains("app/*b"));
    assert_eq!(all(node, "diff now --prefix app/*"), "");
}

#[tokio::test]
async fn a_range_of_revisions_is_reverted_from_memory_and_from_the_archive() {
    let cluster = archiving().await;
    let node = &cluster.nodes[0];
    all(
        node,
        "put a/1 good; put a/2 good; put b good; put b bad; put b worse",
    );
    fails(node, &words("delete --prefix="), 2, "is empty");
    assert_eq!(all(node, "delete --prefix a/ --dry-run"), "would delete 2 keys");
    assert_eq!(all(node, "delete --prefix a/"), "revision 7, 2 deleted");
    assert_eq!(all(node, "delete --prefix a/"), "nothing to delete");
    let preview = all(node, "put c bad; put a/2 repaired; revert 5..8 --dry-run");
    assert!(
        preview.starts_with("create a/1 change b delete c skip a/2:"),
        "{preview}"
    );
    assert_eq!(all(node, "cluster compact 9; revert 5..8 --dry-run"), preview);
    fails(node, &words("revert 8..5 --yes"), 4, "write 5..8");
    fails(node, &words("revert 5..99 --yes"), 4, "future_revision");
    fails(node, &words("revert 5.. --yes"), 2, "FIRST..LAST");
    fails(node, &words("revert 5..8 --yes"), 5, "such as `a/2`");
    fails(
        node,
        &words("revert 5..8 --yes --batches"),
        5,
        "a part with --partial",
    );
    assert_eq!(all(node, "revert 5..8 --yes --partial; get b"), "good");
    for command in [
        "export",
        "changes",
        "rollback --to-revision 4 --dry-run",
        "revert 10 --dry-run",
    ] {
        assert_eq!(
            all(node, &format!("{command} a/")),
            all(node, &format!("{command} --prefix a/"))
        );
    }
}

#[tokio::test]
async fn a_restore_shows_in_the_history_and_can_be_reverted() {
    let (cluster, directory) = (archiving().await, tempfile::tempdir().unwrap());
    let (node, file) = (&cluster.nodes[0], directory.path().join("first.backup"));
    let file = file.to_str().unwrap();
    all(node, "put a 1; put same 1");
    ok(node, &["backup", "create", "--to", file]);
    all(node, "put a 2; put new 2");
    ok(node, &["backup", "restore", file]);
    for (line, expected) in [
        ("history a", "6 1 restore 1 4 2 put 2 2 1 put 1"),
        ("history a --limit 1", "6 1 restore 1"),
        ("history a --limit 1 --before 6", "4 2 put 2"),
        ("history new", "6 restore (absent) 5 1 put 2"),
        ("history same", "3 1 put 1"),
    ] {
        assert_eq!(
            all(node, line),
            format!("REVISION VERSION CHANGE VALUE {expected}"),
            "{line}"
        );
    }
    let page: Value = serde_json::from_str(&all(node, "put later 3; changes -o json")).unwrap();
    let revisions: Vec<_> = page["changes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["revision"].as_u64().unwrap())
        .collect();
    assert_eq!(revisions, [7, 6, 5, 4, 3, 2]);
    assert_eq!(page["changes"][1]["restore"], true);
    assert_eq!(
        all(node, &format!("get a --at {}", page["changes"][1]["time"])),
        "1"
    );
    assert_eq!(
        all(node, "revert 6 --yes"),
        "revision 8: created 1, changed 1, deleted 0, skipped 0"
    );
    assert_eq!(all(node, "get a"), "2");
}

#[tokio::test]
async fn the_list_of_locks_has_those_of_tenants_and_of_etcd() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    all(
        node,
        "lease grant 1h --id 171; lease grant 1h --id 250; put jobs/fa x --lease 250; put jobs/ab x --lease 171",
    );
    assert_eq!(
        all(
            node,
            "put acme:lock:deploy#00000000000000ab ci --lease 171; put jobs/other x --lease 171; lock list"
        ),
        "LOCK STATE TOKEN LEASE OWNER acme#deploy holds 4 171 ci jobs holds 2 250 (a client of etcd) \
         jobs waits 3 171 (a client of etcd)"
    );
}

#[tokio::test]
async fn a_lookup_of_digits_says_that_they_are_stored_as_text() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(node, &["put", "k", "--json", r#"{"org":7,"zip":"10115"}"#]);
    ok(node, &["index", "create", "zip", "$.zip", "--wait"]);
    ok(node, &["index", "create", "both", "($.org, $.zip)", "--wait"]);
    for (words, has_note) in [
        (&["zip", "10115"][..], true),
        (&["both", "--within", "7", "10115"], true),
        (&["zip", "10116"], false),
        (&["zip", "10115", "--text"], false),
    ] {
        let output = crate::process::run(node, &[&["index", "lookup"], words].concat());
        assert!(output.status.success(), "{output:?}");
        assert_eq!(stderr(&output).contains("--text"), has_note, "{words:?}");
    }
}
