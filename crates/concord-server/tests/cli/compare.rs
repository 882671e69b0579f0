//! `concord diff`, and the options of `concord import`.

use std::path::Path;

use serde_json::{Value, json};

use crate::cli::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, run, run_with_input};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns the exit code and the output of a diff.
fn diff(node: &Node, line: &str) -> (i32, String) {
    let output = run(node, &[&["diff"], &words(line)[..]].concat());
    (output.status.code().unwrap(), stdout(&output).to_owned())
}

fn file(directory: &Path, name: &str, text: &str) -> String {
    let path = directory.join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Records of every kind, in no order.
const RECORDS: &str = r#"{"key":"a/ttl","value":"x","ttl":"1h"}
{"key_base64":"YS//","value":"AAE=","format":"binary"}
{"key":"a/doc","value":{"n":18446744073709551615,"f":1.0,"items":[]}}
{"key":"a/\u001b[2J\n+ forged","value":"one\n+ two"}
{"key":"a/string","value":"1","format":"document"}
{"key":"b","value":1}
"#;

#[tokio::test]
async fn an_export_equals_its_source_and_its_copy_until_one_changes() {
    let (first, second) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let (node, other) = (&first.nodes[0], &second.nodes[0]);
    let directory = tempfile::tempdir().unwrap();
    let given = file(directory.path(), "given", RECORDS);
    assert_eq!(ok(node, &["import", &given]), "wrote 6 records\n");
    let exported = file(directory.path(), "exported", &ok(node, &["export"]));
    ok(
        other,
        &words(&format!("import {exported} --prefix a/ --to-prefix c/")),
    );
    let copy = format!("now http://{} --prefix a/ --to-prefix c/", other.http);
    for line in [&given, &exported, &format!("{given} {exported}"), &copy] {
        assert_eq!(diff(node, line), (0, String::new()), "{line}");
    }

    let status: Value = serde_json::from_str(&ok(node, &words("status -o json"))).unwrap();
    ok(node, &words("put a/string 1"));
    ok(node, &words("put a/ttl x"));
    ok(node, &words("put a/new 2 --json"));
    ok(node, &words("put b 2"));
    ok(node, &["delete", "a/\u{1b}[2J\n+ forged"]);
    let expected = "- a/\\u{1b}[2J\\n+ forged\t\"one\\n+ two\"\ttext\n+ a/new\t2\tdocument\n\
                    - a/string\t\"1\"\tdocument\n+ a/string\t\"1\"\ttext\n\
                    - a/ttl\t\"x\"\ttext, expires\n+ a/ttl\t\"x\"\ttext\n";
    for old in [exported, status["revision"].to_string()] {
        assert_eq!(
            diff(node, &format!("{old} --prefix a/")),
            (1, expected.to_owned())
        );
    }
    let (_, line) = diff(node, &format!("{given} --prefix a/n -o json"));
    let new = json!({"value": 2, "format": "document", "expires": false});
    let line: Value = serde_json::from_str(&line).unwrap();
    assert_eq!(line, json!({"change": "added", "key": "a/new", "new": new}));
    assert_eq!(
        diff(node, &format!("{given} --prefix b --keys-only")),
        (1, "~ b\n".to_owned())
    );

    // No error looks like a difference.
    fails(node, &["diff", directory.path().to_str().unwrap()], 2, "io");
    fails(node, &["diff", "a/"], 2, "--prefix");
    fails(node, &["diff", "999999"], 4, "future_revision");
    let broken = file(
        directory.path(),
        "broken",
        "\n{\"key\":\"a\",\"value\":1,\"ttl\":0}",
    );
    fails(node, &["diff", &broken], 4, "line 2");
}

#[tokio::test]
async fn an_import_does_what_its_dry_run_lists() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let directory = tempfile::tempdir().unwrap();
    let lines = |name: &str| -> String {
        let line = |number| {
            format!(
                "{}\n",
                json!({"key": format!("a/{name}{number}"), "value": "file"})
            )
        };
        (0..300).map(line).collect()
    };
    let path = file(directory.path(), "wanted", &lines("k"));
    assert!(
        run_with_input(node, &["import", "-"], lines("surplus").as_bytes())
            .status
            .success()
    );
    for line in [
        "lease grant 1h --id 7",
        "put a/held x --lease 7",
        "put a/k7 repaired",
        "put a/k8 file",
        "put b outside",
    ] {
        ok(node, &words(line));
    }
    let import = |options: &str| ok(node, &words(&format!("import {path} {options}")));
    let count = || ok(node, &words("query --count"));

    let plan = import("--prefix a/ --prune --dry-run");
    assert!(plan.contains("change a/k7\ncreate a/k70\n") && plan.contains("delete a/surplus0\n"));
    assert!(plan.contains("would create 298, change 1 and delete 300 keys; 1 stays as it is\n"));
    assert!(
        import("--if-absent --dry-run")
            .contains("create 298, change 0 and delete 0 keys; 2 stay as they are\n")
    );
    fails(node, &["import", &path, "--prune"], 2, "--all");
    fails(node, &["import", &path, "--prune", "--prefix", ""], 2, "--all");
    fails(node, &words("import - --prune --prefix a/"), 4, "no record");
    let cut = run_with_input(
        node,
        &words("import - --prune --all"),
        b"{\"key\":\"b\",\"value\":1}\n{\"key\"",
    );
    assert!(stderr(&cut).contains("line 2"), "{}", stderr(&cut));
    assert_eq!(count(), "304\n");

    assert_eq!(import("--if-absent"), "wrote 298 records, skipped 2 that exist\n");
    assert_eq!(ok(node, &words("get a/k7")), "repaired\n");
    assert_eq!(
        import("--prefix a/ --prune"),
        "wrote 300 records, deleted 300 keys\n"
    );
    assert_eq!(
        diff(node, &format!("{path} --keys-only --with-leases")),
        (1, "+ a/held\n+ b\n".to_owned())
    );
}

#[tokio::test]
async fn a_wrong_prefix_neither_prunes_a_neighbour_nor_passes_a_review() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let directory = tempfile::tempdir().unwrap();
    let path = file(directory.path(), "web.toml", "a = 'new'\n");
    ok(node, &words("put x/web-admin/a 1"));
    for option in ["--to-prefix x/web", "--prefix x/web", "--to-prefix x/ü --dry-run"] {
        let line = format!("import {path} --prune {option}");
        fails(node, &words(&line), 2, "--open-prefix");
    }
    let line = format!("diff now {path} --prefix x/web/");
    fails(node, &words(&line), 2, "--to-prefix ''");
    assert_eq!(
        diff(
            node,
            &format!("now {path} --prefix x/web/ --to-prefix= --keys-only")
        ),
        (1, "+ a\n".to_owned())
    );
    ok(node, &words(&format!("import {path} --prune --to-prefix x/web/")));
    assert_eq!(ok(node, &words("scan --keys-only")), "x/web-admin/a\nx/web/a\n");
    ok(
        node,
        &words(&format!("import {path} --prune --to-prefix x/web --open-prefix")),
    );
    assert_eq!(ok(node, &words("scan --keys-only")), "x/weba\n");
}
