//! What `import`, `put` and `txn` make of files, and what `ttl` says about keys that expire.

use serde_json::Value;

use super::{fails, ok, stderr, stdout};
use crate::process::{Cluster, concord, free_address, run, run_with_input};

#[tokio::test]
async fn a_file_is_read_in_the_format_of_its_name() {
    let cluster = Cluster::start(1).await;
    let (node, desk) = (&cluster.nodes[0], tempfile::tempdir().unwrap());
    for (name, text, key, value) in [
        (".env.local", "NAME=\"My Shop\"\n", "NAME", "My Shop"),
        (
            "app.toml",
            "[db]\nhost = 'a'\n[cache]\nhost = 'b'\n",
            "db/host",
            "a",
        ),
        ("Keys.CSV", "key;value\nver;1.10\n", "ver", "1.10"),
        (
            "records.csv",
            r#"[{"key":"json","value":"still"}]"#,
            "json",
            "still",
        ),
    ] {
        let file = desk.path().join(name);
        std::fs::write(&file, text).unwrap();
        ok(node, &["import", file.to_str().unwrap()]);
        assert_eq!(ok(node, &["get", "--raw", key]), value);
        assert_eq!(ok(node, &["diff", file.to_str().unwrap(), "--prefix", key]), "");
    }
    let refused = run_with_input(node, &["import", "-"], b"PORT=80 # web\n");
    assert!(stderr(&refused).contains("--format env"), "{refused:?}");
    run_with_input(node, &["import", "-", "--format", "env"], b"PORT=80 # web\n");
    assert_eq!(ok(node, &["get", "PORT"]), "80\n");
    for (format, text) in [
        ("json", r#"{"key":"a","value":1}"#),
        ("csv", "key,value\na,1\n"),
        ("env", "a=1\n"),
    ] {
        let words = ["import", "-", "--format", format, "--from-line", "9"];
        let done = run_with_input(node, &words, text.as_bytes());
        assert!(
            done.status.success() && stderr(&done).contains("no record in line 9 or later"),
            "{done:?}"
        );
    }
}

#[tokio::test]
async fn a_message_names_the_line_and_the_option_that_reads_it() {
    let cluster = Cluster::start(1).await;
    let (node, desk) = (&cluster.nodes[0], tempfile::tempdir().unwrap());
    for (name, text, line, option, value) in [
        (
            "a.tsv",
            "key\tvalue\nk\ta\\nb\nl\t\\N\n",
            2,
            "--format tsv-escaped",
            "a\nb",
        ),
        (
            "b.tsv",
            "key\tvalue\nk\t\"dark\"\n",
            2,
            "--format tsv-plain",
            "\"dark\"",
        ),
        ("c.csv", "key, value\nk, \"a b\"\n", 2, "--trim", "a b"),
        ("d.csv", "key,value,note\nk,1,x\n", 1, "--skip-column note", "1"),
        ("e.env", "k=my\\ shop\n", 1, "--format env-shell", "my shop"),
        ("f.env", "k='it\\'s'\n", 1, "--format env-python", "it's"),
        ("g.env", "\nk=${PATH}\n", 2, "--keep-variables", "${PATH}"),
    ] {
        let file = desk.path().join(name);
        std::fs::write(&file, text).unwrap();
        let words = ["import", file.to_str().unwrap()];
        let first = run(node, &words);
        let message = stderr(&first);
        assert_eq!(first.status.code(), Some(4), "{message}");
        assert_eq!(message.lines().count(), 1, "{message}");
        assert!(message.contains(&format!("line {line}")), "{message}");
        assert!(message.contains(option.trim_end_matches(" note")), "{message}");
        ok(
            node,
            &words.into_iter().chain(option.split(' ')).collect::<Vec<_>>(),
        );
        assert_eq!(ok(node, &["get", "--raw", "k"]), value);
    }
}

#[tokio::test]
async fn an_ambiguous_or_invalid_file_writes_nothing() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let desk = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = desk.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    // More records than one batch has come before the last line.
    let rows: String = (0..600).map(|n| format!("k{n}\tv\t\n")).collect();
    let table = |name: &str, last: &str| file(name, &format!("key\tvalue\tttl\n{rows}{last}\n"));
    let invalid = table("invalid.tsv", "z\tv\tsoon");
    for path in [&table("a.tsv", "z\ta\\nb"), &invalid] {
        fails(node, &["import", path], 4, "line 602");
    }
    let mut redirected = concord();
    redirected.args([
        "import",
        "-",
        "--format",
        "csv",
        "--endpoints",
        &node.http.to_string(),
    ]);
    let mut import = |path: &str| {
        redirected
            .stdin(std::fs::File::open(path).unwrap())
            .output()
            .unwrap()
    };
    assert_eq!(import(&invalid).status.code(), Some(4));

    let env = file("a.env", "PW=p\\ w\n");
    let consul = file("a.json", r#"[{"key":"a","value":"aGVsbG8gd29ybGQ="}]"#);
    let java = file("a.properties", "url=jdbc\\:h2\n");
    for command in ["import", "put-many", "diff"] {
        fails(node, &[command, &env], 4, "--format env-shell");
        fails(node, &[command, &consul], 4, "--format json");
    }
    assert_eq!(ok(node, &["query", "--count"]), "0\n");

    ok(node, &["put-many", &env, "--format", "env-shell"]);
    assert_eq!(ok(node, &["diff", &env, "--format", "env-shell"]), "");
    let exported = file("a.jsonl", &ok(node, &["export"]));
    assert_eq!(ok(node, &["diff", &exported, &env, "--format", "env-shell"]), "");
    let named = ok(node, &["import", &env, "--format", "env", "-o", "json"]);
    assert_eq!(named.parse::<Value>().unwrap()["written"], 1);
    assert_eq!(ok(node, &["get", "PW"]), "p\\ w\n");
    let chosen = run(node, &["import", &java, "--format", "env"]);
    assert!(
        chosen.status.success() && !stderr(&chosen).contains("env-shell"),
        "{chosen:?}"
    );
    assert_eq!(
        stdout(&import(&table("valid.tsv", "z\tv"))),
        "wrote 601 records\n"
    );
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_file_that_exceeds_the_memory_is_refused_with_the_limit() {
    let cluster = Cluster::start(1).await;
    let (node, file) = (&cluster.nodes[0], tempfile::NamedTempFile::new().unwrap());
    let import = |format: &str, text: &str| {
        std::fs::write(file.path(), text).unwrap();
        let mut command = concord_launch::isolated("prlimit");
        command
            .arg("--data=268435456")
            .arg(crate::process::concord().get_program());
        command.args(["import", "--format", format]);
        command.args(["--endpoints", &node.http.to_string()]);
        command
            .arg(file.path())
            .env("CONCORD_CONTEXTS", "")
            .output()
            .unwrap()
    };
    let numbered = |count: usize, line: fn(usize) -> String| (0..count).map(line).collect::<String>();
    let record = "has more than 22369621 bytes, the limit with 256 MiB of memory";
    let whole = "the limit is 256 MiB";
    let check = |format: &str, text: String, limit: &str| {
        let refused = import(format, &text);
        assert_eq!(refused.status.code(), Some(4), "{format}: {}", stderr(&refused));
        assert!(stderr(&refused).contains(limit), "{format}: {}", stderr(&refused));
    };
    let unclosed = format!("key,value\na,\"1\n{}", "bbbb,2222\n".repeat(10_000_000));
    check(
        "csv",
        unclosed,
        &format!("line 2: the row {record}; a closing quote"),
    );
    check("csv", format!("key,value\na,{}", "x".repeat(60 << 20)), record);
    check(
        "csv",
        format!("key,value\na,{}", "\u{1}".repeat(15 << 20)),
        record,
    );
    check(
        "json",
        format!(r#"{{"key":"a","value":"{}"}}"#, "x".repeat(60 << 20)),
        record,
    );
    check("toml", numbered(700_000, |n| format!("k{n}=1\n")), whole);
    check(
        "toml",
        numbered(20_000, |n| format!("k{n}{}=1\n", ".a".repeat(40))),
        whole,
    );
    let settings = numbered(700_000, |n| format!("k{n}: 1\n"));
    check("yaml", settings.clone(), whole);
    check("properties", settings, whole);
    check("env", numbered(840_000, |n| format!("k{n}=1\n")), whole);
    let fields = format!("{{{}\"z\":1}}", numbered(700_000, |n| format!("\"{n}\":1,")));
    check("object", fields.clone(), whole);
    check("json-nested", fields, whole);
    check("toml", "x".repeat(9 << 20), "can have 8388608 bytes");
    assert_eq!(ok(node, &["query", "--count"]), "0\n");
    let fitting = import("toml", &numbered(1_000, |n| format!("k{n}=1\n")));
    assert_eq!(stdout(&fitting), "wrote 1000 records\n", "{fitting:?}");
    // Signs within a string need no memory of their own.
    let prose = format!("k = '{}'", "[a. b], c = d. ".repeat(200_000));
    let escaped = format!(r#"{{"key":"k","value":"{}"}}"#, r"\u00e4".repeat(3 << 20));
    for (format, text) in [("toml", prose), ("json", escaped)] {
        let fitting = import(format, &text);
        assert_eq!(stdout(&fitting), "wrote 1 record\n", "{}", stderr(&fitting));
    }
}

#[tokio::test]
async fn keys_that_expire_are_not_taken_for_permanent() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let records = br#"{"key":"old","value":"v","expires_at":1700000000000}
        {"key":"new","value":"v","expires_at":"2060-01-01T00:00:00Z"}"#;
    let done = run_with_input(node, &["import", "-"], records);
    assert_eq!(stdout(&done), "wrote 1 record\n", "{done:?}");
    assert!(stderr(&done).contains("left out 1 record"), "{done:?}");
    fails(node, &["get", "old"], 3, "not_found");
    let json = |words: &[&str]| {
        serde_json::from_str::<Value>(&ok(node, &[words, &["-o", "json"]].concat())).unwrap()
    };
    let deadline = json(&["ttl", "new"])["expires_at"].as_u64().unwrap();
    assert!(deadline.abs_diff(2_840_140_800_000) < 60_000, "{deadline}");

    let lease = json(&["lease", "grant", "1h"])["id"].to_string();
    ok(node, &["put", "svc", "v", "--lease", &lease]);
    let line = ok(node, &["ttl", "svc"]);
    assert!(
        line.ends_with(&format!(" unless lease {lease} is renewed\n")),
        "{line}"
    );
    let left = json(&["ttl", "svc"])["lease_ttl_ms"].as_u64().unwrap();
    assert!((3_000_000..3_700_000).contains(&left), "{left}");
}

#[tokio::test]
async fn an_input_that_no_request_can_hold_is_too_large() {
    let cluster = Cluster::start(1).await;
    let (node, file) = (&cluster.nodes[0], tempfile::NamedTempFile::new().unwrap());
    file.as_file().set_len(400 << 20).unwrap();
    for path in [file.path().to_str().unwrap(), "/dev/zero"] {
        fails(node, &["put", "k", "--file", path], 4, "value_too_large");
        fails(node, &["txn", "--file", path], 4, "value_too_large");
    }
}

#[tokio::test]
async fn a_second_import_writes_only_what_differs() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let import = |text: &str| {
        let done = run_with_input(node, &["import", "-", "--format", "env"], text.as_bytes());
        assert!(done.status.success(), "{done:?}");
    };
    let revisions = || {
        ["A", "B", "C"].map(|key| {
            let record: Value = serde_json::from_str(&ok(node, &["get", key, "--output", "json"])).unwrap();
            record["mod_revision"].as_u64().unwrap()
        })
    };
    ok(node, &["put", "C", "3", "--ttl", "1h"]);
    import("A=1\nB=2\nC=3\n");
    assert_eq!(revisions(), [3; 3], "a deadline is a difference");
    import("A=1\nB=2\nC=3\n");
    assert_eq!(revisions(), [3; 3]);
    for _ in 0..2 {
        import("A=1\nB=wrong\nC=3\n");
        assert_eq!(revisions(), [3, 4, 3]);
    }
    ok(node, &["revert", "4", "--yes"]);
    assert_eq!(ok(node, &["get", "B"]), "2\n");
}

/// The command must not copy such a value.
#[test]
fn a_value_that_no_store_accepts_is_too_large_also_with_little_memory() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(90 << 20).unwrap();
    let mut shell = concord_launch::isolated("sh");
    shell.args([
        "-c",
        r#"ulimit -d 262144 && exec "$0" put k --file "$1" --endpoints "$2""#,
    ]);
    shell.arg(concord().get_program()).arg(file.path());
    let output = shell.arg(free_address().to_string()).output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{}", stderr(&output));
    assert!(stderr(&output).contains("value_too_large"));
}
