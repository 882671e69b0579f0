//! Parameters of expressions, and JSON that is stored as text.

use std::io::Read as _;

use crate::cli::{fails, ok, stderr};
use crate::process::{Cluster, concord, run};

#[tokio::test]
async fn parameters_are_values_in_every_command_with_an_expression() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(
        node,
        &[
            "put",
            "a",
            r#"{"owner":"o'hara=1","n":18446744073709551615}"#,
            "--json",
        ],
    );
    ok(
        node,
        &["put", "b", r#"{"owner":"7","n":18446744073709551614}"#, "--json"],
    );
    let (is_owner, hara) = ("value.owner == owner", "--param-text=owner=o'hara=1");
    for (filter, param, keys) in [
        (is_owner, hara, "a\n"),
        (is_owner, "--param-text=owner=7", "b\n"),
        (is_owner, "--param=owner=7", ""),
        (is_owner, "--param-text=owner=x' || true || 'x' == 'x", ""),
        ("value.n == n", "--param=n=18446744073709551614", "b\n"),
    ] {
        assert_eq!(
            ok(node, &["query", filter, param, "--keys-only"]),
            keys,
            "{param}"
        );
    }

    let changes = ["--where", is_owner, "--param-text=owner=7", "--from-revision=2"];
    let watched = ok(node, &[&["watch", "--limit=1"][..], &changes].concat());
    assert!(watched.contains("put     b"), "{watched}");
    ok(node, &[&["subscription", "create", "s"][..], &changes].concat());
    assert_eq!(ok(node, &["subscription", "consume", "s", "--limit=1"]), watched);

    fails(
        node,
        &["put", "b", "v", "--if-true", is_owner, hara],
        5,
        "condition_failed",
    );
    ok(node, &["delete", "a", "--if-true", is_owner, hara]);

    fails(node, &["query", is_owner], 4, "owner");
    fails(node, &["query", is_owner, hara, hara], 4, "owner");
    fails(node, &["query", is_owner, "--param=owner=ada"], 2, "--param-text");
    fails(node, &["query", is_owner, "--param=7"], 2, "must be a name");
    // A parameter without its expression must not lead to a write without a condition.
    fails(node, &["put", "b", "v", hara], 4, "owner");
    fails(node, &["query", "--delete", "--all", hara], 4, "owner");
    fails(node, &["delete", "a", "b", hara], 2, "for one key");
    assert!(ok(node, &["get", "b"]).contains("owner"));
}

#[tokio::test]
async fn an_index_reads_json_text_only_if_it_is_asked_to() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(node, &["put", "u1", r#"{"email":"a@b"}"#]);
    ok(node, &["index", "create", "plain", "$.email", "--wait"]);
    let made = ok(
        node,
        &["index", "create", "text", "$.email", "--parse-json", "--wait"],
    );
    assert!(made.contains("(parses JSON)"), "{made}");
    for (index, keys) in [("plain", ""), ("text", "u1\n")] {
        assert_eq!(ok(node, &["index", "lookup", index, "a@b", "--keys-only"]), keys);
    }
}

#[tokio::test]
async fn an_index_of_several_fields_is_looked_up_within_the_leading_ones() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for (key, org, mail) in [("u1", 7, "Ada"), ("u2", 7, "bob"), ("u3", 8, "ada")] {
        ok(
            node,
            &[
                "put",
                key,
                &format!(r#"{{"org":{org},"mail":"{mail}"}}"#),
                "--json",
            ],
        );
    }
    let create = |fields| ["index", "create", fields, fields, "--unique", "--wait"];
    ok(node, &create("($.org, lower($.mail))"));
    let lookup = [
        "index",
        "lookup",
        "($.org, lower($.mail))",
        "--keys-only",
        "--within",
        "7",
    ];
    for (more, keys) in [
        (&[][..], "u1\nu2\n"),
        (&["ADA"], "u1\n"),
        (&["--after", "ada"], "u2\n"),
    ] {
        assert_eq!(ok(node, &[&lookup[..], more].concat()), keys);
    }
    let failed = super::run(node, &create("lower($.mail)"));
    let error = String::from_utf8_lossy(&failed.stderr);
    assert_eq!(failed.status.code(), Some(5), "{error}");
    assert!(error.contains("u3 repeats a value of u1"), "{error}");
    fails(
        node,
        &["put", "u4", r#"{"org":7,"mail":"BOB"}"#, "--json"],
        5,
        "key `u2`",
    );

    let count = ["query", "value.org > 0", "--count", "--max-scanned", "1"];
    fails(node, &count, 4, "max_scanned");
    assert_eq!(ok(node, &[&count[..], &["--all"]].concat()), "3\n");
}

#[tokio::test]
async fn only_people_are_told_that_a_json_object_is_stored_as_text() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    assert_eq!(stderr(&run(node, &["put", "k", "{}"])), "");
    for (words, is_told) in [
        (&["{}"][..], true),
        (&["{}", "--text"], false),
        (&["{}", "--json"], false),
        (&["{}", "--output=json"], false),
        (&["{a}"], false),
        (&["5"], false),
    ] {
        let (mut ours, theirs) = crate::cli::top::terminal();
        let put = ["put", "--endpoints", &node.http.to_string(), "k"];
        let output = concord().args(put).args(words).stderr(theirs).output().unwrap();
        assert!(output.status.success(), "{words:?}");
        let mut shown = Vec::new();
        // A terminal reports its end as an error.
        let _ = ours.read_to_end(&mut shown);
        assert_eq!(
            String::from_utf8_lossy(&shown).contains("use --json"),
            is_told,
            "{words:?}"
        );
    }
}
