//! `concord backup`, `recover` and `doctor`: what they print, and the codes they exit with.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;

use super::top::terminal;
use super::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, concord, eventually, run};

/// Runs without any cluster to ask; gives the exit code, what was printed and what was said.
fn here(words: &[&str]) -> (i32, String, String) {
    let output = concord()
        .env("CONCORD_ENDPOINTS", "127.0.0.1:1")
        .args(words)
        .output()
        .unwrap();
    let code = output.status.code().unwrap();
    (code, stdout(&output).to_owned(), stderr(&output).to_owned())
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// D-OPS-3: making a backup needs a running cluster. Verifying and restoring one into an empty directory does not.
#[tokio::test]
async fn d_ops_3_a_backup_is_made_of_the_cluster_and_checked_and_restored_without_one() {
    let mut cluster = Cluster::start(1).await;
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("now.backup");
    let node = &cluster.nodes[0];
    ok(node, &["put", "k", "v"]);
    assert!(ok(node, &["backup", "create"]).contains("revision 2"));
    assert!(ok(node, &["backup", "list"]).contains("readable"));
    let made = ok(node, &["backup", "create", "--to", text(&file)]);
    assert!(made.contains("revision 2"), "{made}");
    assert_eq!(
        std::fs::read_dir(dir.path()).unwrap().count(),
        1,
        "no temporary file stays"
    );
    fails(node, &["backup", "cleanup"], 2, "--keep-count");
    assert!(ok(node, &["backup", "cleanup", "--keep-count", "5", "--dry-run"]).contains("kept"));
    ok(node, &["put", "k", "newer"]);
    let restored = ok(node, &["backup", "restore", text(&file)]);
    assert!(
        restored.contains("backup of revision 2 at revision 4"),
        "{restored}"
    );
    assert_eq!(ok(node, &["get", "k"]), "v\n");
    fails(
        node,
        &["backup", "restore", "none.backup", "--on-node"],
        3,
        "not_found",
    );
    fails(node, &["backup", "restore", "none.backup"], 3, "add --on-node");
    fails(
        node,
        &["backup", "restore", "none", "--node-id", "2"],
        2,
        "--data-dir",
    );
    let data_dir = node.data_dir().to_path_buf();
    let (exit, _, said) = here(&["recover", "--data-dir", text(&data_dir), "--force-new-cluster"]);
    assert!(exit == 10 && said.contains("in_use"), "{exit} {said}");
    cluster.node(1).kill();

    let (exit, printed, _) = here(&["backup", "verify", text(&file), "--output", "json"]);
    let described: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(
        (
            exit,
            described["revision"].as_u64(),
            described["counts"]["keys"].as_u64()
        ),
        (0, Some(2), Some(1))
    );
    let to = dir.path().join("restored");
    let (exit, printed, said) = here(&["backup", "restore", text(&file), "--data-dir", text(&to)]);
    assert!(
        exit == 0 && printed.contains("a new cluster of one"),
        "{printed}{said}"
    );
    let (exit, _, said) = here(&["backup", "restore", text(&file), "--data-dir", text(&to)]);
    assert!(exit == 5 && said.contains("is not empty"), "{exit} {said}");
    let (exit, printed, _) = here(&["doctor", text(&to)]);
    assert!(exit == 0 && printed.contains("no damage found"), "{printed}");

    let bytes = std::fs::read(&file).unwrap();
    std::fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    let (exit, _, said) = here(&["backup", "verify", text(&file)]);
    assert!(
        exit == 10 && said.contains("corrupt") && said.contains("at byte"),
        "{exit} {said}"
    );
    let (exit, _, said) = here(&["backup", "verify", text(&dir.path().join("none.backup"))]);
    assert!(exit == 3 && said.contains("not_found"), "{exit} {said}");
}

/// It says which release can restore the backup.
#[tokio::test]
async fn a_verified_backup_shows_the_machine_version_of_its_cluster() {
    let cluster = Cluster::start(1).await;
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("now.backup");
    let node = &cluster.nodes[0];
    let machine = eventually("the cluster has the newest machine version", async || {
        let status: Value = serde_json::from_str(&ok(node, &["status", "--output", "json"])).unwrap();
        let machine = &status["machine"];
        (machine["version"] == machine["known"]).then(|| machine.clone())
    })
    .await;
    ok(node, &["backup", "create", "--to", text(&file)]);
    let (_, printed, _) = here(&["backup", "verify", text(&file), "--output", "json"]);
    let described: Value = serde_json::from_str(&printed).unwrap();
    for part in ["version", "release"] {
        assert_eq!(described["machine"][part], machine[part], "{printed}");
    }
    let (_, printed, _) = here(&["backup", "verify", text(&file)]);
    let release = machine["release"].as_str().unwrap();
    let shown = format!("{}, needs concord {release} or newer", machine["version"]);
    assert!(printed.contains(&shown), "{printed}");
}

/// Runs a command on a terminal, and types a line. Returns the exit code and the text on the terminal.
pub(super) fn on_terminal(node: &Node, words: &[&str], typed: &str) -> (Option<i32>, String) {
    let (mut ours, theirs) = terminal();
    ours.write_all(typed.as_bytes()).unwrap();
    let reader = std::thread::spawn(move || {
        let (mut seen, mut piece) = (Vec::new(), [0; 1_024]);
        // The terminal ends with an error when its other end is closed.
        while let Ok(count @ 1..) = ours.read(&mut piece) {
            seen.extend_from_slice(piece.get(..count).unwrap());
        }
        String::from_utf8_lossy(&seen).into_owned()
    });
    let mut command = concord();
    command
        .env("CONCORD_ENDPOINTS", node.http.to_string())
        .args(words);
    command.stdin(theirs.try_clone().unwrap()).stdout(Stdio::null());
    command.stderr(theirs);
    let status = command.status().unwrap();
    drop(command);
    (status.code(), reader.join().unwrap())
}

#[tokio::test]
async fn a_person_confirms_a_restore_and_a_program_does_not() {
    let cluster = Cluster::start(1).await;
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("now.backup");
    let node = &cluster.nodes[0];
    ok(node, &["put", "k", "old"]);
    ok(node, &["token", "create", "--name", "thief", "--role", "admin"]);
    ok(node, &["backup", "create", "--to", text(&file)]);
    ok(node, &["token", "revoke", "thief"]);
    assert!(restore_archive(text(&file), &[]).contains("since (1): thief"));
    ok(node, &["put", "k", "new"]);
    let words = ["backup", "restore", text(&file), "--restore-policy"];
    let (exit, seen) = on_terminal(node, &words, "\n");
    assert!(exit == Some(2) && seen.contains("nothing was changed"), "{seen}");
    assert!(seen.contains("revision 2, 1 key, created at"), "{seen}");
    assert_eq!(ok(node, &["get", "k"]), "new\n");
    let (exit, seen) = on_terminal(node, &words, "yes\n");
    assert!(
        exit == Some(0) && seen.contains("valid again (1): thief"),
        "{seen}"
    );
    assert_eq!(ok(node, &["get", "k"]), "old\n");

    let (exit, seen) = on_terminal(node, &[&words[..], &["--yes"]].concat(), "");
    assert!(exit == Some(0) && !seen.contains("Type yes"), "{seen}");
    ok(node, &["token", "revoke", "thief"]);
    let output = run(node, &words);
    assert!(output.status.success(), "{}", stderr(&output));
    assert!(
        stderr(&output).contains("valid again (1): thief"),
        "{}",
        stderr(&output)
    );
}

#[tokio::test]
async fn a_backup_of_another_cluster_needs_the_option_that_the_refusal_names() {
    let (one, other) = (Cluster::start(1).await, Cluster::start(1).await);
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("one.backup");
    ok(&one.nodes[0], &["put", "k", "v"]);
    ok(&one.nodes[0], &["backup", "create", "--to", text(&file)]);
    let words = ["backup", "restore", text(&file)];
    fails(&other.nodes[0], &words, 4, "--other-cluster");
    ok(&other.nodes[0], &[&words[..], &["--other-cluster"]].concat());
    assert_eq!(ok(&other.nodes[0], &["get", "k"]), "v\n");
}

/// Nothing is changed before it was said twice; then the directory has a cluster of its own.
#[tokio::test]
async fn a_recovery_names_possible_losses_and_needs_confirmation() {
    let mut cluster = Cluster::start(1).await;
    ok(&cluster.nodes[0], &["put", "k", "v"]);
    let root = cluster.nodes[0].data_dir().to_path_buf();
    cluster.node(1).kill();
    let words = ["recover", "--data-dir", text(&root), "--force-new-cluster"];
    let (exit, _, said) = here(&words[..3]);
    assert!(exit == 2 && said.contains("--force-new-cluster"), "{exit} {said}");
    let before = std::fs::read(root.join("identity")).unwrap();
    let (exit, printed, said) = here(&words);
    assert!(
        exit == 2 && printed.contains("lost: ") && said.contains("--yes"),
        "{printed}{said}"
    );
    assert_eq!(std::fs::read(root.join("identity")).unwrap(), before);
    let (exit, printed, said) = here(&[&words[..], &["--yes"]].concat());
    assert!(
        exit == 0 && printed.contains("the previous data was moved to"),
        "{printed}{said}"
    );
    assert_ne!(std::fs::read(root.join("identity")).unwrap(), before);

    // A recovery that was killed before its last step.
    std::fs::rename(root.join("identity"), root.join("recovering/identity")).unwrap();
    for refused in [&words[..], &["doctor", text(&root)]] {
        let (exit, printed, said) = here(refused);
        let all = format!("{printed}{said}");
        assert!(exit != 0 && all.contains("--force-new-cluster --yes"), "{all}");
    }
    let (exit, printed, said) = here(&[&words[..], &["--yes"]].concat());
    assert!(exit == 0 && printed.contains("was completed"), "{printed}{said}");

    // The same, and only the second attempt skips revisions.
    std::fs::rename(root.join("identity"), root.join("recovering/identity")).unwrap();
    let (exit, printed, said) = here(&[&words[..], &["--yes", "--skip-revisions", "1000"]].concat());
    assert!(exit == 0 && printed.contains("was completed"), "{printed}{said}");
    let (_, facts, _) = here(&[&words[..], &["--output", "json"]].concat());
    let facts: serde_json::Value = serde_json::from_str(&facts).unwrap();
    assert!(facts["revision"].as_u64().unwrap() > 1000, "{facts}");
    let cluster_id = facts["old_cluster_id"].as_str().unwrap();
    assert!(printed.contains(cluster_id), "{printed}{facts}");
    cluster.node(1).start();
    cluster.ready().await;
    assert_eq!(ok(&cluster.nodes[0], &["get", "k"]), "v\n");
}

/// A single node has no other copy. It refuses to start, and the start and the doctor say what is lost.
#[tokio::test]
async fn damage_without_another_copy_is_listed_and_the_rest_can_be_recovered() {
    let mut cluster = Cluster::start(1).await;
    for key in ["kept", "damaged", "later"] {
        ok(&cluster.nodes[0], &["put", key, &format!("the {key} value")]);
    }
    let root = cluster.nodes[0].data_dir().to_path_buf();
    cluster.node(1).kill();
    let segment = root.join("log/0000000000000001.wal");
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes
        .windows(13)
        .position(|part| part == b"damaged value")
        .unwrap();
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).unwrap();

    let lost = "the writes after revision 2 (entry ";
    let (exit, _, said) = here(&["start", "--http", "127.0.0.1:0", "--data-dir", text(&root)]);
    let parts = [
        text(&segment),
        " at byte ",
        lost,
        "with 1 request",
        "--up-to-damage",
    ];
    assert!(
        exit == 10 && parts.iter().all(|part| said.contains(part)),
        "{exit} {said}"
    );
    let (exit, printed, _) = here(&["doctor", text(&root), "--output", "json"]);
    let loss = serde_json::from_str::<Value>(&printed).unwrap()["loss"].take();
    let first = loss["intact"]["entry"].as_u64().unwrap() + 1;
    assert_eq!((exit, &loss["intact"]["revision"]), (10, &2.into()), "{printed}");
    assert_eq!(
        loss["unreadable_entries"],
        serde_json::json!([{ "first": first, "last": first }])
    );

    let words = [
        "recover",
        "--data-dir",
        text(&root),
        "--force-new-cluster",
        "--yes",
    ];
    let (exit, _, said) = here(&words);
    assert!(exit == 10 && said.contains("add --up-to-damage"), "{exit} {said}");
    let (exit, printed, said) = here(&[&words[..], &["--up-to-damage", "--skip-revisions", "1000"]].concat());
    assert!(exit == 0 && printed.contains(lost), "{printed}{said}");
    cluster.node(1).start();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    assert_eq!(ok(node, &["get", "kept"]), "the kept value\n");
    fails(node, &["get", "later"], 3, "not_found");
    assert!(ok(node, &["put", "new", "v", "--output", "json"]).contains("1003"));
}

/// Fencing tokens are revisions. Those of the old cluster must stay below the new ones.
#[tokio::test]
async fn a_restore_without_a_cluster_can_skip_revisions() {
    let mut cluster = Cluster::start(1).await;
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("now.backup");
    ok(&cluster.nodes[0], &["put", "k", "v"]);
    ok(&cluster.nodes[0], &["backup", "create", "--to", text(&file)]);
    let root = cluster.nodes[0].data_dir().to_path_buf();
    cluster.node(1).kill();
    std::fs::remove_dir_all(&root).unwrap();
    let words = [
        "backup",
        "restore",
        text(&file),
        "--data-dir",
        text(&root),
        "--node-id",
        "1",
        "--skip-revisions",
    ];
    let (exit, _, said) = here(&[&words[..], &["18446744073709551615"]].concat());
    assert!(exit == 2 && said.contains("--skip-revisions"), "{exit} {said}");
    let (exit, printed, said) = here(&[&words[..], &["5000"]].concat());
    assert!(exit == 0 && printed.contains("5002"), "{printed}{said}");
    cluster.node(1).start();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    assert_eq!(ok(node, &["get", "k"]), "v\n");
    assert!(ok(node, &["put", "new", "v", "--output", "json"]).contains("5003"));
    let old = run(node, &["get", "k", "--revision", "3"]);
    assert!(stderr(&old).contains("compacted"), "{}", stderr(&old));
}

#[test]
fn the_doctor_exits_with_1_for_no_directory_and_10_for_damage() {
    let dir = TempDir::new().unwrap();
    let (exit, printed, _) = here(&["doctor", text(dir.path()), "--output", "json"]);
    let found: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(
        (exit, found["findings"][0]["severity"].as_str()),
        (1, Some("warning"))
    );
    std::fs::write(dir.path().join("identity"), "not an identity").unwrap();
    let (exit, printed, _) = here(&["doctor", text(dir.path())]);
    assert!(
        exit == 10 && printed.contains("identity at byte 0"),
        "{exit} {printed}"
    );
    let none = dir.path().join("none");
    let (exit, printed, said) = here(&["doctor", text(&none)]);
    assert!(
        exit == 3 && printed.is_empty() && said.contains("not_found"),
        "{printed}{said}"
    );
    std::fs::write(&none, "").unwrap();
    let (exit, printed, said) = here(&["doctor", text(&none)]);
    assert!(
        exit == 10 && printed.is_empty() && said.contains("storage_failed"),
        "{printed}{said}"
    );
    let empty = tempfile::tempdir().unwrap();
    let (exit, printed, _) = here(&["doctor", text(empty.path())]);
    assert!(
        exit == 1 && printed.contains("no node of Concord was examined"),
        "{printed}"
    );
}

/// I24: a data directory of an older release is whole, and is left as it is. How it was made: its README.
#[test]
fn the_doctor_finds_the_directory_of_an_older_release_whole() {
    let old = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata/machine-1/data");
    let dir = TempDir::new().unwrap();
    let files = |root: &Path| {
        let parts = ["", "log", "snapshots"].map(|part| std::fs::read_dir(root.join(part)).unwrap());
        let paths = parts.into_iter().flatten().map(|file| file.unwrap().path());
        let named = paths.filter(|path| path.is_file()).map(|path| {
            let name = path.strip_prefix(root).unwrap().to_path_buf();
            (name, std::fs::read(&path).unwrap())
        });
        named.collect::<std::collections::BTreeMap<_, _>>()
    };
    let before = files(&old);
    for (name, bytes) in &before {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
    let (exit, printed, said) = here(&["doctor", text(dir.path())]);
    assert!(
        exit == 0 && printed.contains("no damage found"),
        "{exit} {printed}{said}"
    );
    assert_eq!(files(dir.path()), before);
}

#[tokio::test]
async fn damage_is_reported_with_the_revisions_that_it_affects() {
    let (mut cluster, dir) = (Cluster::of(1), TempDir::new().unwrap());
    let place = text(dir.path());
    cluster
        .node(1)
        .settings(&format!("[backup]\ncontinuous = true\ndir = \"{place}\"\n"));
    cluster.start_all();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    let has_base = async || {
        ok(node, &["backup", "list"])
            .contains("to revision 1 (")
            .then_some(())
    };
    eventually("the archive has a base", has_base).await;
    ok(node, &["put", "k", "first"]);
    ok(node, &["put", "k", "second"]);
    let has_all = async || {
        ok(node, &["backup", "list"])
            .contains("to revision 3 (")
            .then_some(())
    };
    eventually("the archive has all writes", has_all).await;
    ok(node, &["cluster", "compact", "3"]);
    assert!(ok(node, &["revert", "1..3", "--dry-run"]).contains("delete"));
    cluster.node(1).terminate();
    cluster.node(1).exited().await;

    assert!(!here(&["backup", "verify", place]).1.contains("affects"));
    let folders = std::fs::read_dir(place)
        .unwrap()
        .filter_map(|entry| std::fs::read_dir(entry.unwrap().path()).ok());
    for path in folders.flatten().map(|entry| entry.unwrap().path()) {
        if path.extension().is_some_and(|it| it == "changes") {
            std::fs::write(path, "damaged").unwrap();
        }
    }
    let (exit, printed, _) = here(&["backup", "verify", "--replay", place]);
    assert!(
        exit == 10 && printed.contains("damage affects revisions 2..3"),
        "{printed}"
    );
}

#[tokio::test]
async fn an_archive_is_verified_and_restored_up_to_a_revision_or_a_time() {
    let (mut cluster, dir) = (Cluster::of(1), TempDir::new().unwrap());
    let backups = dir.path().join("backups");
    let place = text(&backups);
    cluster
        .node(1)
        .settings(&format!("[backup]\ncontinuous = true\ndir = \"{place}\"\n"));
    cluster.start_all();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    ok(node, &["token", "create", "--name", "thief", "--role", "admin"]);
    for value in ["first", "second", "third"] {
        ok(node, &["put", "k", value]);
    }
    let has_all = async || {
        ok(node, &["backup", "list"])
            .contains("to revision 4 (")
            .then_some(())
    };
    eventually("the archive has all writes", has_all).await;
    let is_proven = async || {
        let (_, printed, _) = here(&["backup", "verify", "--replay", place]);
        printed.contains("equals the live").then_some(())
    };
    eventually("the node has recorded its state", is_proven).await;
    assert!(ok(node, &["backup", "restore", place, "--to-revision", "3"]).contains("backup of revision 3"));
    assert_eq!(ok(node, &["get", "k"]), "second\n");
    ok(node, &["token", "revoke", "thief"]);
    cluster.node(1).terminate();
    cluster.node(1).exited().await;

    let (exit, printed, _) = here(&["backup", "verify", "--replay", place]);
    assert!(
        exit == 0 && printed.contains("history 1: revision 1 (") && printed.contains("equals the live"),
        "{printed}"
    );
    let restore = |options: &[&str]| restore_archive(place, options);
    for (options, expected) in [
        (&["--to", "3d"][..], "the oldest state in the archive"),
        (&["--to", "2026-11-22"], "is ambiguous"),
        (&["--to-revision", "99"], "it ends with revision 5"),
        (&["--history", "2"], "no history 2"),
        (&["--to-revision", "2"], "valid again (1): thief"),
        (&[], "Z, with 1 key"),
        (&["--to", "0s"], "the archive ends with revision 5"),
        // The restore into the cluster is in the archive too, and can be undone.
        (
            &["--to-revision", "4", "--skip-revisions", "0", "-o", "json"],
            "\"revision\":4",
        ),
    ] {
        let said = restore(options);
        assert!(
            said.replace("\": ", "\":").contains(expected),
            "{options:?}: {said}"
        );
    }
    let restored: Value = serde_json::from_str(&restore(&["-o", "json"])).unwrap();
    assert!(
        restored["revision"].as_u64().unwrap() > 1 << 50,
        "no token is issued twice"
    );

    assert_damage_to_the_last_part_is_named(&backups);
}

fn assert_damage_to_the_last_part_is_named(backups: &Path) {
    let mut folders = std::fs::read_dir(backups).unwrap();
    let folder = folders.next().unwrap().unwrap().path();
    let files = std::fs::read_dir(&folder)
        .unwrap()
        .map(|file| file.unwrap().path());
    let last = files
        .filter(|file| text(file).ends_with(".changes"))
        .max()
        .unwrap();
    std::fs::write(&last, "not a part of an archive").unwrap();
    let (exit, _, said) = here(&["backup", "verify", text(&folder)]);
    assert!(exit == 10 && said.contains(text(&last)), "{exit} {said}");
    assert!(restore_archive(text(backups), &[]).contains(text(&last)));
}

#[test]
fn a_restore_guesses_neither_a_history_nor_a_time() {
    use concord_core::ids::{LogIndex, NodeId, Term, Timestamp};
    use concord_core::{Machine as _, Store};
    use concord_raft::archive::{Archive, SeriesId};
    use concord_raft::backup::{BackupHeader, BackupRepository};

    let (dir, view) = (TempDir::new().unwrap(), Store::empty().view());
    let backups = BackupRepository::directory(dir.path(), std::sync::Arc::new(concord_raft::os::OsDisk));
    let header = BackupHeader {
        cluster_id: 9,
        node_id: NodeId::new(1),
        term: Term::new(1),
        applied: LogIndex::new(1),
        revision: view.revision(),
        created_at: Timestamp::new(4_102_444_800_000),
        product: String::new(),
        counts: Vec::new(),
    };
    for history in [1, 2] {
        let series = SeriesId {
            history,
            origin: header.applied,
        };
        Archive::of(&backups, 9)
            .write_base::<Store>(series, &header, &view)
            .unwrap();
    }
    for (options, expected) in [
        (&[][..], "history 2: revision 1 (2100-01-01T00:00:00"),
        (&["--history", "1", "--to", "4s"], "use --to-revision"),
        (&["--history", "1", "--to", "2100-01-01T00:00:00Z"], "with 0 keys"),
    ] {
        let said = restore_archive(text(dir.path()), options);
        assert!(said.contains(expected), "{options:?}: {said}");
    }
}

/// Restores to a new data directory, which must exist only after a success. Returns all output.
fn restore_archive(place: &str, options: &[&str]) -> String {
    let dir = TempDir::new().unwrap();
    let data_dir = dir.path().join("data");
    let command = ["backup", "restore", place, "--data-dir", text(&data_dir)];
    let (exit, printed, said) = here(&[&command[..], options].concat());
    assert_eq!(data_dir.exists(), exit == 0, "{said}");
    printed + &said
}
