//! Files and values as people have them: pipes, links, other encodings, quotes, and the certificates of other tools.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::process::{Command, Output};

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;

use crate::cli::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, concord, eventually, ready, run, run_with_input};

/// Returns a text as Windows PowerShell saves it.
fn utf16(text: &str) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    marked.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[track_caller]
fn succeeded(output: Output) -> Output {
    assert!(output.status.success(), "{}", stderr(&output));
    output
}

#[track_caller]
fn failed_with(output: &Output, exit: i32, part: &str) {
    assert_eq!(output.status.code(), Some(exit), "{}", stderr(output));
    assert!(stderr(output).contains(part), "{}", stderr(output));
}

fn client_in(dir: &Path, node: &Node) -> Command {
    let mut command = concord();
    command
        .current_dir(dir)
        .env("CONCORD_ENDPOINTS", node.http.to_string());
    command
}

fn etcd_snapshot() -> Vec<u8> {
    zstd::decode_all(include_bytes!("../../../concord-etcd/testdata/etcd-3.5.db.zst").as_slice()).unwrap()
}

#[tokio::test]
async fn backups_go_through_pipes_and_links() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let dir = tempfile::tempdir().unwrap();
    let create = |to: &str| {
        succeeded(
            client_in(dir.path(), node)
                .args(["backup", "create", "--to", to])
                .output()
                .unwrap(),
        )
    };
    let verify = |bytes: &[u8]| run_with_input(node, &["backup", "verify", "-"], bytes);
    ok(node, &["put", "a", "old"]);
    let piped = create("-");
    assert!(stderr(&piped).starts_with("standard output: revision"));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    succeeded(verify(&create("/dev/stdout").stdout));
    failed_with(
        &verify(&piped.stdout[..piped.stdout.len() - 1]),
        10,
        "standard input",
    );
    ok(node, &["put", "a", "new"]);
    succeeded(run_with_input(
        node,
        &["backup", "restore", "-", "--yes"],
        &piped.stdout,
    ));
    assert_eq!(ok(node, &["get", "a"]), "old\n");

    symlink("target", dir.path().join("link")).unwrap();
    create("link");
    assert!(dir.path().join("link").is_symlink());
    succeeded(verify(&fs::read(dir.path().join("target")).unwrap()));

    let pipe = dir.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let reader = std::thread::spawn(move || fs::read(pipe).unwrap());
    create("pipe");
    assert!(dir.path().join("pipe").metadata().unwrap().file_type().is_fifo());
    succeeded(verify(&reader.join().unwrap()));

    // A reader that has gone has no backup.
    let (_, closed) = std::io::pipe().unwrap();
    let mut command = client_in(dir.path(), node);
    failed_with(
        &command
            .args(["backup", "create", "--to", "-"])
            .stdout(closed)
            .output()
            .unwrap(),
        1,
        "cannot write",
    );

    failed_with(
        &run_with_input(node, &["import", "-"], &piped.stdout),
        4,
        "concord backup restore",
    );
    failed_with(&verify(&etcd_snapshot()), 4, "--etcd-snapshot");
    let words = ["import", "--etcd-snapshot", "-"];
    failed_with(&run_with_input(node, &words, b"\x1f\x8b\x08\0"), 4, "gzip -dc");
    let imported = succeeded(run_with_input(node, &words, &etcd_snapshot()));
    assert_eq!(stdout(&imported), "wrote 55 keys and 2 leases\n");
}

#[tokio::test]
async fn quotes_and_the_home_directory_find_the_same_store() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    ok(node, &["put", "a", "kept"]);
    let home = node.data_dir().parent().unwrap().to_owned();
    let start = async |node: &mut Node, written: &str| {
        node.kill();
        let mut command = concord();
        command
            .args(["start", "--http", &node.http.to_string()])
            .current_dir(&home);
        command.env("HOME", &home).env("CONCORD_DATA_DIR", written);
        command
            .env("CONCORD_LOGGING_FILTER", "warning")
            .env("CONCORD_LOG_SEGMENT_BYTES", "1MiB");
        node.start_as(command);
        ready(node).await;
        let mut client = concord();
        client
            .env("CONCORD_ENDPOINTS", format!("\"{}\"\r", node.http))
            .env("CONCORD_TIMEOUT", "30s # long");
        assert_eq!(
            stdout(&succeeded(client.args(["get", "a"]).output().unwrap())),
            "kept\n"
        );
    };
    start(node, "\"~/node-1\" # state").await;
    assert!(!node.log().contains("as it is written"));

    // An earlier release has created the directory with the quotes in its name.
    fs::rename(node.data_dir(), home.join("'odd'")).unwrap();
    start(node, "'odd'").await;
    assert!(
        node.log()
            .contains("CONCORD_DATA_DIR: `data_dir` uses \"'odd'\" as it is written")
    );
}

#[tokio::test]
async fn many_keys_are_imported_and_deleted_in_steps() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let lines: String = (0..10_001)
        .map(|n| format!("{{\"key\":\"n{n}\",\"value\":1}}\n"))
        .collect();
    let latin = [lines.as_bytes(), b"{\"key\":\"z\",\"value\":\"Gr\xfcn\"}\n"].concat();
    let output = run_with_input(node, &["import", "-"], &latin);
    failed_with(&output, 4, "line 10002: column 23");
    failed_with(&output, 4, "wrote 10000 records; continue with --from-line 10001");
    succeeded(run_with_input(
        node,
        &["put-many", "-"],
        &utf16("[{\"key\":\"n\",\"value\":1}]"),
    ));
    let txn = utf16(r#"{"success":[{"put":{"key":"other","value":1}}]}"#);
    succeeded(run_with_input(node, &["txn", "--file", "-"], &txn));

    let delete = [
        "query",
        "--prefix",
        "n",
        "--open-prefix",
        "--delete",
        "--timeout",
        "60s",
    ];
    fails(node, &delete, 4, "--repeat");
    assert!(ok(node, &[&delete[..], &["--repeat"]].concat()).ends_with(", 10001 keys deleted\n"));
    assert_eq!(ok(node, &["scan", "--keys-only"]), "other\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_passes_the_size_limit_of_a_gateway() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let client = node.client();
    let forward = async move |body: Bytes| {
        if body.len() > 10_000 {
            return (StatusCode::PAYLOAD_TOO_LARGE, "<html>too large</html>").into_response();
        }
        let request = concord_remote::http::Request::post("/api/v1/kv/bulk").body("application/json", body);
        let answer = client.send(&request.idempotent(None)).await.unwrap();
        (
            [("x-concord-revision", "1"), ("content-type", "application/json")],
            answer.body,
        )
            .into_response()
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gateway = listener.local_addr().unwrap().to_string();
    let routes = axum::Router::new().fallback(move |body: Bytes| {
        let forward = forward.clone();
        async move { forward(body).await }
    });
    tokio::spawn(axum::serve(listener, routes).into_future());

    let line = |n: usize, bytes: usize| format!("{{\"key\":\"k{n}\",\"value\":\"{}\"}}\n", "x".repeat(bytes));
    let lines: String = (0..40)
        .map(|n| line(n, 1_000))
        .chain([line(40, 20_000)])
        .collect();
    let output = run_with_input(node, &["import", "-", "--endpoints", &gateway], lines.as_bytes());
    failed_with(&output, 4, "limits the size of requests");
    failed_with(&output, 4, "wrote 40 records; continue with --from-line 41");
    assert_eq!(ok(node, &["query", "--count"]), "40\n");
    failed_with(
        &run(node, &["put", "k", &"x".repeat(20_000), "--endpoints", &gateway]),
        4,
        "a gateway",
    );
}

#[test]
fn context_use_changes_only_the_name_and_writes_utf_8() {
    let dir = tempfile::tempdir().unwrap();
    let (link, target) = (dir.path().join("contexts.toml"), dir.path().join("kept.toml"));
    symlink(&target, &link).unwrap();
    let rest = "[contexts.dev]\r\nendpoints = ['a']\r\n[contexts.prod]\r\nendpoints = ['b']\r\ntoken_file = '~/token'";
    let concord = |words: &[&str]| {
        concord()
            .env("CONCORD_CONTEXTS", &link)
            .env("HOME", "/none")
            .args(words)
            .output()
            .unwrap()
    };
    for (before, after) in [
        ("current='dev'  # mine\r\n", "current=\"prod\"  # mine\r\n"),
        ("", "current = \"prod\"\r\n"),
    ] {
        let text = format!("{before}{rest}");
        for saved in [format!("\u{feff}{text}").into_bytes(), utf16(&text)] {
            fs::write(&target, saved).unwrap();
            succeeded(concord(&["context", "use", "prod"]));
            assert_eq!(fs::read_to_string(&target).unwrap(), format!("{after}{rest}"));
            assert!(link.is_symlink());
        }
    }
    failed_with(&concord(&["status"]), 1, "cannot read /none/token");
}

#[tokio::test]
async fn no_value_controls_the_terminal() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let value = "a\u{9b}2Jb\u{202e}c";
    ok(node, &["put", "t", value]);
    for (words, expected) in [
        (&["export"][..], "a\\u009b2Jb\\u202ec"),
        (&["get", "t", "-o", "json"], "a\\u009b2Jb\\u202ec"),
        (&["scan", "t"], "a\\u{9b}2Jb\\u{202e}c"),
    ] {
        let (mut ours, theirs): (File, File) = crate::cli::top::terminal();
        succeeded(
            client_in(Path::new("/"), node)
                .args(words)
                .stdout(theirs)
                .output()
                .unwrap(),
        );
        let mut shown = Vec::new();
        // A terminal reports its end as an error.
        let _ = ours.read_to_end(&mut shown);
        let shown = String::from_utf8(shown).unwrap();
        assert!(shown.contains(expected), "{shown}");
    }
    assert!(
        ok(node, &["export"]).contains(value),
        "programs get the text unchanged"
    );
}

#[tokio::test]
async fn one_command_makes_a_certificate_for_https() {
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().to_str().unwrap();
    let cert = || {
        concord()
            .args(["cert", "--out", at, "--host", "myhost.local", "--days", "730"])
            .output()
            .unwrap()
    };
    let made = succeeded(cert());
    failed_with(&cert(), 2, "--force");
    let certificate = format!("{at}/selfsigned.pem");
    let shown = succeeded(concord().args(["cert", "show", &certificate]).output().unwrap());
    assert!(stdout(&shown).contains("myhost.local, *.myhost.local, localhost, 127.0.0.1"));
    assert!(stdout(&shown).contains("729") || stdout(&shown).contains("730"));

    let mut cluster = Cluster::of(1);
    let node = &mut cluster.nodes[0];
    let settings = stdout(&made).lines().filter(|line| line.starts_with("  "));
    node.settings(&settings.collect::<Vec<_>>().join("\n"));
    node.start();
    let put = ["put", "k", "v", "--ca-cert", &certificate];
    eventually("the node serves HTTPS", async || {
        run(node, &put).status.success().then_some(())
    })
    .await;
}

#[test]
fn an_authority_of_openssl_signs_with_a_key_in_pkcs_1_or_sec_1() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../concord-connect/testdata");
    for kind in ["rsa", "ec"] {
        let dir = tempfile::tempdir().unwrap();
        fs::copy(data.join(format!("{kind}.pem")), dir.path().join("ca.pem")).unwrap();
        let key = dir.path().join("ca-key.pem");
        fs::copy(data.join(format!("{kind}-key.pem")), &key).unwrap();
        fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
        // The command verifies each certificate against the authority before it writes it.
        for words in [&["node", "--node-id", "1"][..], &["client", "alice"]] {
            succeeded(
                concord()
                    .arg("cert")
                    .args(words)
                    .arg("--out")
                    .arg(dir.path())
                    .output()
                    .unwrap(),
            );
        }
        assert!(dir.path().join("node-1.pem").exists() && dir.path().join("client-alice.pem").exists());
    }
}

#[tokio::test]
async fn audit_verify_takes_a_copy_of_the_secret_from_an_editor() {
    let mut cluster = Cluster::of(1);
    let node = &mut cluster.nodes[0];
    let file = tempfile::NamedTempFile::new().unwrap();
    let (path, dir) = (file.path().to_str().unwrap(), node.data_dir().join("audit"));
    fs::write(path, "0123456789abcdef\n").unwrap();
    node.settings(&format!(
        "[audit]\nenabled = true\nsync = 'strict'\nsecret_file = '{path}'\n"
    ));
    node.start();
    ready(node).await;
    ok(node, &["put", "k", "v"]);
    node.terminate();
    node.exited().await;
    let words = ["audit", "verify", dir.to_str().unwrap(), "--secret-file", path];
    fs::write(path, "\u{feff}0123456789abcdef \r\n").unwrap();
    ok(node, &words);
    fs::write(path, "fedcba9876543210").unwrap();
    fails(node, &words, 2, "another secret");
}
