//! What `import`, `put-many` and `diff` make of YAML, nested JSON and .properties files.

use std::path::Path;

use super::{fails, ok, stderr};
use crate::process::{Cluster, run, run_with_input};

fn saved(folder: &Path, name: &str, text: &str) -> String {
    let path = folder.join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

#[tokio::test]
async fn every_format_of_settings_gives_the_same_keys() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let folder = tempfile::tempdir().unwrap();
    let nested = r#"{"db": {"tls": "no", "version": "1.10"}}"#;
    for (name, text, format) in [
        ("app.yaml", "db:\n  tls: 'no'\n  version: '1.10'\n", None),
        ("App.YML", "{db: {tls: 'no', version: '1.10'}}", None),
        ("json.yaml", nested, None),
        (
            "app.txt",
            "db: {tls: 'no', version: '1.10'}\n",
            Some("--format=yaml"),
        ),
        ("app.json", nested, Some("--format=json-nested")),
        ("app.properties", "db.tls=n\\u006f\ndb.version: 1.10\n", None),
        (
            "app.conf",
            "db.tls no\ndb.version 1.10\n",
            Some("--format=properties"),
        ),
    ] {
        let file = saved(folder.path(), name, text);
        let read = |words: &[&str]| ok(node, &[words, &[file.as_str()], format.as_slice()].concat());
        let prefix = format!("{name}/");
        read(&["import", "--to-prefix", &prefix]);
        assert_eq!(ok(node, &["get", &format!("{prefix}db/version")]), "1.10\n");
        assert_eq!(read(&["diff", "--to-prefix", &prefix]), "");
        assert_eq!(
            read(&["diff", "--prefix", "app.yaml/", "--to-prefix", "", "now"]),
            ""
        );
        read(&["put-many"]);
        assert_eq!(ok(node, &["get", "db/tls"]), "no\n");
        ok(node, &["delete", "db/tls"]);
    }
    let unnamed = saved(folder.path(), "other.json", nested);
    fails(node, &["import", &unnamed], 4, "--format json-nested");
    let records = saved(folder.path(), "export.yaml", r#"{"key":"a","value":"b"}"#);
    ok(node, &["import", &records]);
    assert_eq!(ok(node, &["get", "a"]), "b\n");
}

#[tokio::test]
async fn an_export_with_the_name_of_yaml_is_told_from_settings_with_its_fields() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let folder = tempfile::tempdir().unwrap();
    let first_write = |text: &str| {
        let file = saved(folder.path(), "one.yaml", text);
        let listed = ok(node, &["import", &file, "--to-prefix", "new/", "--dry-run"]);
        listed.lines().next().unwrap().to_owned()
    };
    let long = "é".repeat(2_000);
    for options in [
        &["1"][..],
        &["1", "--binary"],
        &["1", "--ttl", "1h"],
        &[r#"{"a":1}"#, "--json"],
        &[long.as_str()],
    ] {
        ok(node, &[&["put", "a"], options].concat());
        assert_eq!(first_write(&ok(node, &["export"])), "create new/a");
    }
    for settings in [
        r#"{"format": "text", "level": "info"}"#,
        r#"{"format": "pem", "key": "a", "value": "b"}"#,
        r#"{"format": "text", "key": "a"}"#,
        r#"{"format": "text", "key": "a", "value": "b", "level": 1}"#,
        r#"{"format": "text", "key": "a", value: b}"#,
    ] {
        assert_eq!(first_write(settings), "create new/format");
    }
}

#[tokio::test]
async fn an_import_has_one_note_on_keys_that_mirror_cannot_write_as_the_file_has_them() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let folder = tempfile::tempdir().unwrap();
    for (name, text, said) in [
        (
            "a.properties",
            "log.db=INFO\nlog.db-pool=INFO\nlog.db.SQL=DEBUG\nx=1\nx.y=2\n",
            Some("line 1: `log/db` has a value, and is also the folder of `log/db/SQL`"),
        ),
        ("b.properties", "log.db=INFO\nlog.dbs.SQL=DEBUG\n", None),
        ("a.toml", "[a]\n'k.io/v' = 1\n'k.io/w' = 2\n", None),
        ("a.yaml", "db:\n  host: h\n  k.io/v: 1\n", None),
    ] {
        let file = saved(folder.path(), name, text);
        let prefix = format!("{name}/");
        let import = ["import", file.as_str(), "--to-prefix", prefix.as_str()];
        for options in ["--dry-run", "--prune --dry-run", "", "--prune"] {
            let words: Vec<&str> = import.into_iter().chain(options.split_whitespace()).collect();
            let output = run(node, &words);
            assert!(output.status.success(), "{output:?}");
            let notes = stderr(&output);
            let count = notes.matches("`concord mirror`").count();
            assert_eq!(count, usize::from(said.is_some()), "{options}: {notes}");
            assert!(said.is_none_or(|said| notes.contains(said)), "{notes}");
        }
    }
}

#[tokio::test]
async fn an_invalid_empty_or_cut_file_of_settings_changes_nothing() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let folder = tempfile::tempdir().unwrap();
    ok(node, &["put", "app/kept", "1"]);
    for (format, text, reason) in [
        ("yaml", "a: 1\n---\nb: 2\n", "line 2"),
        ("yaml", "a: 1\nb: 'cut", "line 2"),
        ("yaml", "# nothing\n", "no record"),
        ("json-nested", "{}", "no record"),
        ("json-nested", "{\"a\": 1,\n\"b\": {\"c\": 2}", "line 2"),
        ("properties", "a=1\nb=2,\\\n", "line 2"),
    ] {
        let file = saved(folder.path(), "settings", text);
        let words = [
            "import",
            &file,
            "--format",
            format,
            "--to-prefix",
            "app/",
            "--prune",
        ];
        fails(node, &words, 4, reason);
    }
    for format in ["yaml", "properties"] {
        let words = [
            "import",
            "-",
            "--format",
            format,
            "--to-prefix",
            "app/",
            "--prune",
        ];
        let cut = run_with_input(node, &words, b"a: 1\nport: 54");
        assert_eq!(cut.status.code(), Some(4), "{cut:?}");
        assert!(stderr(&cut).contains("no line feed"), "{cut:?}");
    }
    assert_eq!(ok(node, &["query", "--count"]), "1\n");

    // Many editors save a file without the last line feed.
    let file = saved(folder.path(), "app.yaml", "port: 5432");
    ok(node, &["import", &file, "--to-prefix", "app/", "--prune"]);
    assert_eq!(ok(node, &["get", "app/port"]), "5432\n");
    assert_eq!(run(node, &["get", "app/kept"]).status.code(), Some(3));
}
