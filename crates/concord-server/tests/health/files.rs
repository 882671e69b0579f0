//! Sabotages of the files of a node, of its backups and of its archive.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use concord_remote::http::Request;

use super::scene::{Scene, put, unique, within};
use super::{Checked as _, FAILS_FOR, Line, Row, Verified};
use crate::process::{PATIENCE, concord, ready, succeeded};

/// Returns the paths in a directory that contain a text, sorted.
fn paths(directory: &str, text: &str) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    let all = entries.map(|entry| entry.unwrap().path().to_str().unwrap().to_owned());
    let mut found: Vec<String> = all.filter(|path| path.contains(text)).collect();
    found.sort();
    found
}

fn flip_last_block(path: &str) {
    let mut content = fs::read(path).unwrap();
    let at = content.len() - 80;
    content[at] ^= 1;
    fs::write(path, content).unwrap();
}

fn in_place(scene: &Scene, more: &str) -> String {
    format!("[backup]\ndir = {:?}\n{more}\n", scene.path("place"))
}

/// Moves a directory away. A file takes its name, so that the node cannot begin it again.
fn take_away(path: &str) {
    let away = format!("{path}-away");
    fs::rename(path, &away).unwrap();
    while fs::write(path, "").is_err() {
        drop(fs::remove_dir_all(path));
    }
}

fn put_back(path: &str) {
    fs::remove_file(path).unwrap();
    while fs::rename(format!("{path}-away"), path).is_err() {
        drop(fs::remove_dir_all(path));
    }
}

/// I12.
pub(super) async fn files(line: Line) -> Verified {
    let mut scene = Scene::of(1).start(|_, _| String::new()).await;
    let (data, away) = (scene.path("node-1"), scene.path("away"));
    let row = Row {
        sabotage: async |_: &mut Scene| fs::rename(&data, &away).unwrap(),
        finding: ("degraded", "has lost its log"),
        promise: async |scene: &mut Scene, time| {
            let key = unique();
            scene.accepts(1, &put(&key, 8), time).await && {
                scene.restart(1);
                scene
                    .accepts(1, &Request::get(format!("/api/v1/kv/{key}")), time)
                    .await
            }
        },
        repair: async |_: &mut Scene| fs::rename(&away, &data).unwrap(),
    };
    line.verify(&mut scene, row).await
}

/// I12: no health check is needed for the nodes to notice.
#[tokio::test]
async fn nodes_without_their_directories_acknowledge_nothing_and_let_an_operator_save_the_state() {
    let mut scene = Scene::of(2).start(|_, _| String::new()).await;
    assert!(scene.accepts(1, &put("kept", 8), PATIENCE).await);
    for node in &scene.cluster.nodes {
        fs::remove_dir_all(node.data_dir()).unwrap();
    }
    let have_noticed = async || {
        scene
            .cluster
            .nodes
            .iter()
            .all(|node| node.log().contains("acknowledges no more"))
    };
    assert!(within(PATIENCE, have_noticed).await);
    assert!(!scene.writes(1, FAILS_FOR).await);
    assert!(!scene.run(&["cluster", "snapshot"]).status.success());
    let health = scene.run(&["health"]);
    let advice = "--consistency eventual --to FILE`. Then stop all nodes, run `concord backup restore FILE --data-dir DIR`";
    assert!(
        health.status.code() == Some(7) && format!("{health:?}").contains(advice),
        "{health:?}"
    );
    let metrics = scene
        .node(1)
        .client()
        .send(&Request::get("/metrics"))
        .await
        .unwrap();
    assert!(String::from_utf8_lossy(&metrics.body).contains("concord_log_lost 1"));

    let blames_disk = |id| {
        scene
            .node(id)
            .log()
            .contains("disk of this node has not completed")
    };
    assert!(!blames_disk(1) && !blames_disk(2));

    let saved = scene.path("saved.backup");
    scene.ok(&["backup", "create", "--consistency", "eventual", "--to", &saved]);
    scene.node(1).terminate();
    scene.cluster.node(1).exited().await;
    let restore = ["backup", "restore", &saved, "--data-dir", &scene.path("restored")];
    assert!(
        succeeded(concord().args(restore).output().unwrap())
            .unwrap()
            .contains("with 1 key")
    );
}

#[tokio::test]
async fn a_node_replaces_a_lost_identity_snapshot_or_scheduled_backup() {
    let mut scene = Scene::of(1)
        .start(|scene, _| in_place(scene, "interval = \"24h\""))
        .await;
    assert!(scene.accepts(1, &put("kept", 8), PATIENCE).await);
    scene.ok(&["cluster", "snapshot"]);
    let (place, all) = (scene.path("place"), ["files", "backups"]);
    let is_ok = async |scene: &Scene| {
        let findings = scene.findings().await;
        all.iter().all(|check| {
            findings
                .iter()
                .any(|found| found["check"] == *check && found["level"] == "ok")
        })
    };
    assert!(within(PATIENCE, async || is_ok(&scene).await).await);

    flip_last_block(&paths(&place, ".backup")[0]);
    fs::remove_file(scene.path("node-1/identity")).unwrap();
    fs::remove_dir_all(scene.path("node-1/snapshots")).unwrap();
    assert!(within(PATIENCE, async || is_ok(&scene).await).await);
    assert!(scene.restores(&paths(&place, ".backup")[1]));
    assert_eq!(paths(&scene.path("node-1/snapshots"), ".snap").len(), 1);

    // A job that moves every backup away gets no further one in this interval.
    for backup in paths(&place, ".backup") {
        fs::remove_file(backup).unwrap();
    }
    let waits = async || !is_ok(&scene).await && scene.node(1).log().contains("only once in each interval");
    assert!(within(PATIENCE, waits).await);
    assert_eq!(paths(&place, ".backup"), [""; 0]);
    scene.restart(1);
    assert!(scene.accepts(1, &Request::get("/api/v1/kv/kept"), PATIENCE).await);
}

/// The data directory is a small file system in a mount namespace of the node.
pub(super) async fn disk(line: Line) -> Verified {
    let mut scene = Scene::of(1);
    let (data, node) = (scene.path("node-1"), scene.node(1).command());
    fs::create_dir(&data).unwrap();
    let mounted = |then: &str| {
        let script = format!("mount -t tmpfs -o size=490m,mode=700 none {data:?} && {then}");
        let mut unshare = concord_launch::isolated("unshare");
        unshare.args(["--map-root-user", "--mount", "sh", "-c", &script]);
        unshare
    };
    if !mounted("true").status().is_ok_and(|status| status.success()) {
        return line.skip("mount namespaces");
    }
    let mut command = mounted(r#"exec "$0" "$@""#);
    command.arg(node.get_program()).args(node.get_args());
    scene.cluster.node(1).start_as(command);
    ready(scene.node(1)).await;
    let filler = format!("/proc/{}/root{data}/filler", scene.node(1).pid().as_raw_nonzero());
    let large = put("large", 1_200_000);
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            let (file, space) = (
                File::create(&filler).unwrap(),
                rustix::fs::statvfs(&filler).unwrap(),
            );
            let bytes = space.f_bavail * space.f_frsize - 200_000;
            rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
            scene.accepts(1, &large, FAILS_FOR).await;
        },
        finding: ("degraded", "has a full disk"),
        promise: async |scene: &mut Scene, time| scene.accepts(1, &large, time).await,
        repair: async |_: &mut Scene| fs::remove_file(&filler).unwrap(),
    };
    line.verify(&mut scene, row).await
}

pub(super) async fn backups(line: Line) -> Verified {
    let mut scene = Scene::of(1).start(|scene, _| in_place(scene, "")).await;
    assert!(scene.writes(1, PATIENCE).await);
    let place = scene.path("place");
    let newest = || paths(&place, ".backup").pop().unwrap();
    scene.ok(&["backup", "create"]);
    let row = Row {
        sabotage: async |_: &mut Scene| flip_last_block(&newest()),
        finding: ("warning", "cannot restore its newest backup"),
        promise: async |scene: &mut Scene, _| scene.restores(&newest()),
        repair: async |scene: &mut Scene| drop(scene.ok(&["backup", "create"])),
    };
    line.verify(&mut scene, row).await
}

pub(super) async fn archive(line: Line) -> Verified {
    let settings = |scene: &Scene, _| in_place(scene, "continuous = true\narchive_interval = \"200ms\"");
    let mut scene = Scene::of(1).start(settings).await;
    let place = scene.path("place");
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            take_away(&place);
            // The first check already knows.
            assert_eq!(scene.run(&["health"]).status.code(), Some(1));
        },
        finding: ("degraded", "the archive cannot be"),
        promise: async |scene: &mut Scene, time| within(time, async || scene.restores(&place)).await,
        repair: async |_: &mut Scene| put_back(&place),
    };
    line.verify(&mut scene, row).await
}

/// The next instance has an empty disk, and must find the last write.
async fn is_succeeded(scene: &mut Scene, time: Duration) -> bool {
    let key = unique();
    assert!(scene.accepts(1, &put(&key, 8), PATIENCE).await);
    scene.node(1).terminate();
    if !scene.cluster.node(1).exited().await.success() {
        return false;
    }
    scene.node(1).wipe();
    scene.restart(1);
    scene
        .accepts(1, &Request::get(format!("/api/v1/kv/{key}")), time)
        .await
}

pub(super) async fn epoch(line: Line) -> Verified {
    let settings = |scene: &Scene, _| {
        in_place(
            scene,
            "archive_interval = \"200ms\"\n[cluster]\nfrom_archive = true\nclose_timeout = \"14s\"",
        )
    };
    let mut scene = Scene::of(1).start(settings).await;
    let (place, away) = (scene.path("place"), scene.path("away"));
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            Line("archive").becomes(scene, ("ok", "")).await;
            fs::rename(&place, &away).unwrap();
            // The first check already knows.
            let findings = scene.findings().await;
            for check in ["archive", "epoch"] {
                let has_noticed =
                    |found: &serde_json::Value| found["check"] == check && found["level"] != "ok";
                assert!(findings.iter().any(has_noticed), "{findings:#?}");
            }
        },
        finding: ("degraded", "cannot use the cluster record"),
        promise: is_succeeded,
        repair: async |scene: &mut Scene| {
            drop(fs::remove_dir_all(&place));
            fs::rename(&away, &place).unwrap();
            scene.restart(1);
        },
    };
    line.verify(&mut scene, row).await
}

#[tokio::test]
async fn the_preview_of_a_continuation_says_whether_members_still_run() {
    let mut scene = Scene::of(2)
        .start(|scene, _| in_place(scene, "[cluster]\nfrom_archive = true"))
        .await;
    let place = scene.path("place");
    let preview = || {
        let output = concord().args(["backup", "continue", &place]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let runs = format!("{} accepts connections", scene.node(1).peer);
    assert!(
        within(PATIENCE, async || preview().contains(&runs)).await,
        "{}",
        preview()
    );
    assert!(preview().contains("the cluster may still run"));
    scene.cluster.node(1).kill();
    scene.cluster.node(2).kill();
    let shown = preview();
    assert!(
        shown.contains("does not answer") && !shown.contains("may still run"),
        "{shown}"
    );
}

pub(super) async fn audit(line: Line) -> Verified {
    let mut scene = Scene::of(1)
        .start(|_, _| "[audit]\nenabled = true\n".to_owned())
        .await;
    assert!(scene.accepts(1, &put("audited", 8), PATIENCE).await);
    let (file, away) = (
        paths(&scene.path("node-1/audit"), ".jsonl").remove(0),
        scene.path("away"),
    );
    let row = Row {
        sabotage: async |_: &mut Scene| fs::rename(&file, &away).unwrap(),
        finding: ("warning", "has an incomplete audit log"),
        promise: async |scene: &mut Scene, time| {
            let search = || scene.run(&["audit", "query", "--key", "audited"]).stdout;
            within(time, async || {
                String::from_utf8_lossy(&search()).contains("audited")
            })
            .await
        },
        repair: async |_: &mut Scene| fs::rename(&away, &file).unwrap(),
    };
    line.verify(&mut scene, row).await
}

/// The key file is replaced by another one.
pub(super) async fn encryption(line: Line) -> Verified {
    let scene = Scene::of(1);
    let with_key = |scene: &Scene, name: &str| {
        let file = scene.path(name);
        if !Path::new(&file).exists() {
            succeeded(concord().args(["backup", "new-key", &file]).output().unwrap()).unwrap();
        }
        in_place(scene, &format!("encryption_key_file = {file:?}"))
    };
    let mut scene = scene.start(|scene, _| with_key(scene, "key")).await;
    let row = Row {
        sabotage: async |scene: &mut Scene| scene.restart_with(1, &with_key(scene, "other-key")).await,
        finding: ("degraded", "cannot write backups"),
        promise: async |scene: &mut Scene, time| {
            scene.accepts(1, &Request::post("/api/v1/backups"), time).await
        },
        repair: async |scene: &mut Scene| scene.restart_with(1, &with_key(scene, "key")).await,
    };
    line.verify(&mut scene, row).await
}

#[tokio::test]
async fn a_renamed_working_directory_loses_no_file() {
    let mut scene = Scene::of(1);
    let (before, after) = (scene.path("before"), scene.path("after"));
    fs::create_dir(&before).unwrap();
    let (usual, mut command) = (scene.node(1).command(), concord());
    // The first three are `start --data-dir DIR`.
    command.args(["start", "--data-dir", "data"]);
    command.args(usual.get_args().skip(3)).current_dir(&before);
    scene.cluster.node(1).start_as(command);
    ready(scene.node(1)).await;
    fs::rename(&before, &after).unwrap();
    Line("files").becomes(&scene, ("ok", "")).await;
    fs::rename(format!("{after}/data"), format!("{after}/moved")).unwrap();
    Line("files")
        .becomes(&scene, ("degraded", "has lost its log"))
        .await;
}
