//! Encrypted backups as an operator meets them: a new key, the commands that need it, and `health`.

#![expect(clippy::indexing_slicing, reason = "tests fail by panicking")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use concord_kv::setup::Setup;
use concord_remote::http::Request;
use serde_json::Value;
use tempfile::TempDir;

use super::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, concord, eventually, ready, run};

const VARIABLE: &str = "CONCORD_BACKUP_ENCRYPTION_KEY_FILE";
const FLAG: &str = "--encryption-key-file";
const ROOT: &str = "sk_concord_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8";

/// Runs a command without a cluster. Returns its exit code and all its output.
fn here(key_file: &str, words: &[&str]) -> (i32, String) {
    let output = concord().env(VARIABLE, key_file).args(words).output().unwrap();
    let said = format!("{}{}", stdout(&output), stderr(&output));
    (output.status.code().unwrap(), said)
}

#[track_caller]
fn says(key_file: &str, words: &[&str], exit: i32, text: &str) {
    let (code, said) = here(key_file, words);
    assert!(code == exit && said.contains(text), "{words:?}: {code}: {said}");
}

fn within(dir: &TempDir, name: &str) -> String {
    dir.path().join(name).to_str().unwrap().to_owned()
}

/// Returns the file and the id of a new key.
fn new_key(dir: &TempDir, name: &str) -> (String, String) {
    let file = within(dir, name);
    let (_, said) = here("", &["backup", "new-key", &file, "-o", "json"]);
    let made: Value = serde_json::from_str(&said).unwrap();
    (file, made["key_id"].as_str().unwrap().to_owned())
}

fn settings(place: &str, key_file: Option<&str>) -> String {
    let key = key_file.map(|file| format!("encryption_key_file = {file:?}\n"));
    let key = key.unwrap_or_default();
    format!("[backup]\ndir = {place:?}\ncontinuous = true\narchive_interval = \"100ms\"\n{key}")
}

async fn restart(node: &mut Node, settings: &str) {
    node.terminate();
    node.exited().await;
    node.settings(settings);
    node.start();
    ready(node).await;
}

async fn health_says(node: &Node, text: &str) {
    let has_it = async || {
        stdout(&run(node, &["health", "-o", "json"]))
            .contains(text)
            .then_some(())
    };
    eventually(text, has_it).await;
}

fn create(node: &Node) -> String {
    let made: Value = serde_json::from_str(&ok(node, &["backup", "create", "-o", "json"])).unwrap();
    made["name"].as_str().unwrap().to_owned()
}

#[test]
fn a_new_key_is_private_and_replaces_no_file() {
    let dir = TempDir::new().unwrap();
    let (file, id) = new_key(&dir, "key");
    let key = fs::read_to_string(&file).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    says("", &["backup", "new-key", &file], 5, "already_exists");
    assert_eq!((fs::read_to_string(&file).unwrap(), key.len()), (key.clone(), 45));
    assert_ne!(new_key(&dir, "other").1, id);
    let (_, shown) = here(&file, &["config", "show"]);
    assert!(shown.contains(&file) && !shown.contains(key.trim()), "{shown}");

    fs::write(&file, format!("{key}{}\n", &key[..40])).unwrap();
    let data = within(&dir, "data");
    let start = ["start", "--data-dir", &data, "--http", "127.0.0.1:0"];
    for words in [&["config", "check"][..], &start] {
        let (code, said) = here(&file, words);
        assert!(
            code != 0 && said.contains("line 2") && !said.contains(&key[..40]),
            "{said}"
        );
    }
}

#[tokio::test]
async fn every_command_that_reads_a_backup_takes_the_key() {
    let (dir, mut cluster) = (TempDir::new().unwrap(), Cluster::of(1));
    let ((key, id), (wrong, _)) = (new_key(&dir, "key"), new_key(&dir, "wrong"));
    let node = cluster.node(1);
    let data = node.data_dir().to_str().unwrap().to_owned();
    let place = format!("{data}/backups");
    node.settings(&settings(&place, Some(&key)));
    node.start();
    ready(node).await;
    ok(node, &["put", "k", "v"]);
    let (name, download) = (create(node), within(&dir, "download.backup"));
    let (stored, config) = (format!("{place}/{name}"), format!("{data}.toml"));
    ok(node, &["backup", "create", "--to", &download, FLAG, &key]);
    // The console downloads with this request.
    let fetch = Request::get(format!("/api/v1/backups/{name}"));
    let fetched = node.client().send(&fetch).await.unwrap().body;
    assert_eq!(fetched, fs::read(&stored).unwrap());
    fails(node, &["backup", "create", FLAG, &key], 2, "--to");
    assert!(ok(node, &["backup", "list"]).contains("readable"));
    health_says(node, "a replay proved").await;
    health_says(node, "all files are encrypted").await;
    fails(node, &["backup", "restore", &stored], 10, &id);
    for words in [
        &["backup", "restore", &stored, FLAG, &key][..],
        &["backup", "restore", &download, FLAG, &key],
        &["backup", "restore", &name, "--on-node"],
    ] {
        ok(node, &["put", "k", "newer"]);
        ok(node, words);
        assert_eq!(ok(node, &["get", "k"]), "v\n");
    }
    node.terminate();
    node.exited().await;
    assert!(!node.log().contains(fs::read_to_string(&key).unwrap().trim()));

    for (number, from) in [&stored, &download, &place].into_iter().enumerate() {
        let to = within(&dir, &number.to_string());
        let restore = ["backup", "restore", from, "--data-dir", &to];
        for other in ["", &wrong] {
            says(other, &["backup", "verify", from], 10, &id);
            says(other, &restore, 10, &id);
        }
        assert!(!Path::new(&to).exists());
        says(
            "",
            &["backup", "verify", from, "--config", &config],
            0,
            "revision",
        );
        says(&wrong, &["backup", "verify", from, FLAG, &key], 0, "revision");
        says(&key, &restore, 0, "with 1 key");
    }
    says("", &["doctor", &data], 1, &id);
    says(&key, &["doctor", &data], 0, &name);
}

#[tokio::test]
async fn a_rolling_restart_turns_encryption_on_and_health_names_what_is_left() {
    let (dir, mut cluster) = (TempDir::new().unwrap(), Cluster::of(3));
    let ((key, id), place) = (new_key(&dir, "key"), within(&dir, "place"));
    for node in &cluster.nodes {
        node.settings(&settings(&place, None));
    }
    cluster.start_all();
    cluster.ready().await;
    ok(cluster.node(1), &["put", "k", "plain"]);
    let plain = create(cluster.node(1));
    health_says(cluster.node(1), "a replay proved").await;

    restart(cluster.node(1), &settings(&place, Some(&key))).await;
    health_says(cluster.node(1), "finds ").await;
    create(cluster.node(1));
    fails(cluster.node(2), &["backup", "create"], 10, &id);
    health_says(cluster.node(1), "node 3 cannot write backups").await;
    ok(cluster.node(2), &["put", "k", "encrypted"]);
    for node in [2, 3] {
        restart(cluster.node(node), &settings(&place, Some(&key))).await;
    }
    health_says(
        cluster.node(3),
        &format!("without encryption, such as {place}/{plain}"),
    )
    .await;
    let written: Value =
        serde_json::from_str(&ok(cluster.node(3), &["put", "k", "last", "-o", "json"])).unwrap();
    let end = format!("to revision {} ", written["revision"]);
    eventually("the archive has all writes", async || {
        let (code, said) = here(&key, &["backup", "verify", &place, "--replay"]);
        (code == 0 && said.contains(&end) && !said.contains("gap") && !said.contains("history 2"))
            .then_some(())
    })
    .await;
    ok(cluster.node(2), &["backup", "restore", &plain, "--on-node"]);
    assert_eq!(ok(cluster.node(2), &["get", "k"]), "plain\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_safeguards_outlast_a_missing_key_and_a_start_with_only_the_key() {
    let dir = TempDir::new().unwrap();
    let ((key, id), data, moved) = (new_key(&dir, "key"), within(&dir, "data"), within(&dir, "moved"));
    let start = async |settings: &[(&str, &str)]| {
        let variables = [&[("CONCORD_DATA_DIR", data.as_str())], settings].concat();
        let db = Setup::from_variables(variables).unwrap().start().await.unwrap();
        db.put("k", 1).await.unwrap();
        let backup = db.backups().create().await;
        db.shutdown().await.unwrap();
        let record: Value = fs::read_to_string(format!("{data}/program.json"))
            .unwrap()
            .parse()
            .unwrap();
        let program = &record["program"];
        assert!(
            program["audit"].is_object() && program["backup"]["continuous"] == true,
            "{record}"
        );
        assert_eq!(program["backup"]["key_id"], id);
        backup
            .ok()
            .map(|backup| format!("{data}/backups/{}", backup.name))
    };
    let is_encrypted = |backup: Option<String>| says("", &["backup", "verify", &backup.unwrap()], 10, &id);
    let all = [
        ("CONCORD_AUDIT_ENABLED", "true"),
        ("CONCORD_BACKUP_CONTINUOUS", "true"),
        (VARIABLE, &key),
    ];
    is_encrypted(start(&all).await);
    fs::rename(&key, &moved).unwrap();
    assert_eq!(start(&[]).await, None);
    fs::rename(&moved, &key).unwrap();
    is_encrypted(start(&[]).await);
    fs::rename(&key, &moved).unwrap();
    is_encrypted(start(&[(VARIABLE, &moved)]).await);
    is_encrypted(start(&[]).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_embedded_node_takes_its_key_from_the_environment() {
    let dir = TempDir::new().unwrap();
    let ((key, id), data) = (new_key(&dir, "key"), within(&dir, "data"));
    let variables = [("CONCORD_DATA_DIR", &data), (VARIABLE, &key)];
    let db = Setup::from_variables(variables).unwrap().start().await.unwrap();
    let file = format!("{data}/backups/{}", db.backups().create().await.unwrap().name);
    says("", &["backup", "verify", &file], 10, &id);
    let options = concord_kv::backup::RestoreOptions::default();
    db.backups()
        .restore_file(Path::new(&file), options)
        .await
        .unwrap();
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn commands_say_what_is_plain_and_health_reads_the_key_file() {
    let (dir, mut cluster) = (TempDir::new().unwrap(), Cluster::of(1));
    let ((key, id), (other, _)) = (new_key(&dir, "key"), new_key(&dir, "other"));
    let (node, place, file) = (cluster.node(1), within(&dir, "place"), within(&dir, "a.backup"));
    node.settings(&settings(&place, Some(&key)));
    node.start();
    ready(node).await;
    let encrypted = format!("encrypted with the key {id}");
    assert!(ok(node, &["backup", "create"]).contains(&encrypted));
    assert!(ok(node, &["backup", "list"]).contains(&id));
    for (flags, words, is_plain) in [
        (&["--plain"][..], "plain", true),
        (&[FLAG, &key], &encrypted, false),
    ] {
        let made = run(node, &[&["backup", "create", "--to", &file], flags].concat());
        assert!(stdout(&made).contains(words), "{made:?}");
        says(&key, &["backup", "verify", &file], 0, words);
        let json: Value =
            serde_json::from_str(&here(&key, &["backup", "verify", &file, "-o", "json"]).1).unwrap();
        assert_eq!(json.get("key_id").map(Value::is_null), Some(is_plain));
    }

    let saved = format!("{place}/key");
    fs::rename(&key, &saved).unwrap();
    health_says(node, "would not start again").await;
    fs::rename(&other, &key).unwrap();
    health_says(
        node,
        &format!("uses the key {id}, which its key file no longer has"),
    )
    .await;
    assert_eq!(run(node, &["health"]).status.code(), Some(1));
    restart(node, &settings(&place, Some(&saved))).await;
    health_says(node, "has its key file among its backups").await;
}

#[tokio::test]
async fn a_cluster_with_a_key_gives_no_plain_file_unless_the_command_asks_for_one() {
    let (dir, mut cluster) = (TempDir::new().unwrap(), Cluster::of(1));
    let ((key, id), files) = (new_key(&dir, "key"), TempDir::new().unwrap());
    let (node, place, file) = (cluster.node(1), within(&dir, "place"), within(&files, "a.backup"));
    let (root, admin) = (within(&dir, "root"), within(&dir, "admin"));
    fs::write(&root, ROOT).unwrap();
    fs::set_permissions(&root, fs::Permissions::from_mode(0o600)).unwrap();
    let auth = format!("[auth]\nmode = \"on\"\nroot_token_file = {root:?}\n");
    node.settings(&(settings(&place, None) + &auth));
    node.start();
    ready(node).await;
    let as_root = |node: &Node, words: &[&str]| ok(node, &[&["--token-file", &root], words].concat());
    as_root(node, &["role", "create", "saver", "admin"]);
    let made = as_root(
        node,
        &[
            "token", "create", "--name", "saver", "--role", "saver", "-o", "json",
        ],
    );
    let made: Value = serde_json::from_str(&made).unwrap();
    fs::write(&admin, made["token"].as_str().unwrap()).unwrap();
    fails(node, &["--token-file", &admin, "status"], 6, "");
    assert!(ok(node, &["--token-file", &admin, "backup", "create", "--to", &file]).contains("plain"));
    fs::remove_file(&file).unwrap();

    restart(node, &(settings(&place, Some(&key)) + &auth)).await;
    for token in [&root, &admin] {
        let create = |words: &[&str]| {
            run(
                node,
                &[&["--token-file", token, "backup", "create"], words].concat(),
            )
        };
        for to in [&file, "-"] {
            let refused = create(&["--to", to]);
            assert_eq!(
                (refused.status.code(), stdout(&refused)),
                (Some(2), ""),
                "{refused:?}"
            );
            let said = stderr(&refused);
            assert!(
                [&id, FLAG, "--plain"].iter().all(|word| said.contains(word)),
                "{said}"
            );
            assert_eq!(fs::read_dir(&files).unwrap().count(), 0);
        }
        assert!(stdout(&create(&["--to", &file, "--plain"])).contains("plain"));
        assert!(stdout(&create(&["--to", &file, FLAG, &key])).contains(&id));
        assert_eq!(
            create(&["--to", &file, "--plain", FLAG, &key]).status.code(),
            Some(2)
        );
        assert_eq!(create(&["--plain"]).status.code(), Some(2));
        fs::remove_file(&file).unwrap();
    }
    // The variable of a script may name the key that is lost.
    let endpoint = node.http.to_string();
    let create = [
        "--endpoints",
        &endpoint,
        "--token-file",
        &admin,
        "backup",
        "create",
        "--plain",
        "--to",
        &file,
    ];
    says(&within(&dir, "lost"), &create, 0, "plain");
}
