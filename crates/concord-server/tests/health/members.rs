//! Sabotages of the members, and of the connections between them.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_checks::random::Random;
use concord_launch::{SECRET_FILE, Signal};
use concord_raft::os::OsDisk;
use concord_raft::snapshot_store::SnapshotStore;
use concord_remote::http::Request;
use serde_json::Value;

use super::scene::{Scene, put, unique, within};
use super::{Checked, FAILS_FOR, Line, Row, Verified};
use crate::links::Links;
use crate::process::{Cluster, PATIENCE, concord, free_address, ready, succeeded};

/// Starts nodes behind links. Returns them with the id of the leader, which is also the asked node.
async fn behind_links(count: usize) -> (Scene, Links, u64) {
    let peers: Vec<_> = (0..count).map(|_| free_address()).collect();
    let links = Links::open(&peers, &mut Random::new(1)).await;
    let seeds = links.addresses();
    let cluster = Cluster::with_seeds(&peers, &seeds);
    let settings = |_: &Scene, id| {
        let seed = seeds[usize::try_from(id).unwrap() - 1];
        // A pause of a busy machine must not cause an election.
        format!(
            "[peers]\nadvertise = \"{seed}\"\n[timing]\nelection_min = \"1500ms\"\nelection_max = \"2s\"\n"
        )
    };
    let mut scene = Scene { cluster, asked: 1 }.start(settings).await;
    let leader = scene.cluster.leader().await;
    scene.asked = leader;
    (scene, links, leader)
}

pub(super) async fn quorum(line: Line) -> Verified {
    let (mut scene, links, leader) = behind_links(2).await;
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            links.hold_large([1, 2]);
            assert!(!scene.accepts(leader, &put("large", 200_000), FAILS_FOR).await);
        },
        finding: ("unavailable", "completes no write"),
        promise: async |scene: &mut Scene, time| scene.writes(leader, time).await,
        repair: async |_: &mut Scene| links.hold_large([]),
    };
    line.verify(&mut scene, row).await
}

pub(super) async fn lag(line: Line) -> Verified {
    let (mut scene, links, leader) = behind_links(3).await;
    let follower = leader % 3 + 1;
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            links.hold_large([follower]);
            assert!(scene.accepts(leader, &put("large", 200_000), PATIENCE).await);
        },
        finding: ("degraded", "stores no new log entries"),
        promise: async |scene: &mut Scene, time| scene.replicates(leader, follower, time).await,
        repair: async |_: &mut Scene| links.hold_large([]),
    };
    line.verify(&mut scene, row).await
}

pub(super) async fn members(line: Line) -> Verified {
    let mut scene = Scene::of(2).start(|_, _| String::new()).await;
    let row = Row {
        sabotage: async |scene: &mut Scene| scene.cluster.node(2).kill(),
        finding: ("degraded", "node 2 does not answer"),
        promise: async |scene: &mut Scene, time| scene.writes(2, time).await,
        repair: async |scene: &mut Scene| scene.restart(2),
    };
    line.verify(&mut scene, row).await
}

/// Another cluster takes the addresses of a member.
pub(super) async fn clusters(line: Line) -> Verified {
    let mut stranger = Scene::of(1).start(|_, _| String::new()).await;
    assert!(stranger.writes(1, PATIENCE).await);
    stranger.cluster.node(1).kill();
    let mut scene = Scene::of(2).start(|_, _| String::new()).await;
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            let (mut other, node) = (concord(), scene.node(2));
            other.args([
                "start",
                "--data-dir",
                &stranger.path("node-1"),
                "--cluster-secret-file",
                &scene.path(SECRET_FILE),
            ]);
            other.args(["--http", &node.http.to_string(), "--peer", &node.peer.to_string()]);
            scene.cluster.node(2).kill();
            scene.cluster.node(2).start_as(other);
        },
        finding: ("degraded", "there are two clusters"),
        promise: async |scene: &mut Scene, time| scene.replicates(2, 1, time).await,
        repair: async |scene: &mut Scene| scene.restart(2),
    };
    line.verify(&mut scene, row).await
}

pub(super) async fn zones(line: Line) -> Verified {
    let zone = |name| format!("[cluster]\nzone = \"z{name}\"\n");
    let mut scene = Scene::of(3).start(|_, id| zone(id)).await;
    let in_zone_3 = std::cell::Cell::new(&[3][..]);
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            scene.restart_with(2, &zone(3)).await;
            in_zone_3.set(&[2, 3]);
        },
        finding: ("warning", "the zone z3 has 2 of 3 votes"),
        promise: async |scene: &mut Scene, time| {
            in_zone_3
                .get()
                .iter()
                .for_each(|id| scene.node(*id).signal(Signal::STOP));
            let writes = scene.writes(1, time).await;
            in_zone_3
                .get()
                .iter()
                .for_each(|id| scene.node(*id).signal(Signal::CONT));
            writes
        },
        repair: async |scene: &mut Scene| {
            scene.restart_with(2, &zone(2)).await;
            in_zone_3.set(&[3]);
        },
    };
    line.verify(&mut scene, row).await
}

/// Replaces a value in the newest snapshot by one of the same length. The file stays valid.
fn alter_snapshot(data_dir: &Path, old: &str, new: &str) {
    let store = SnapshotStore::open(&data_dir.join("snapshots"), Arc::new(OsDisk)).unwrap();
    let file = store.newest().unwrap().unwrap();
    let chunks: Vec<Vec<u8>> = file.read().unwrap().map(|chunk| chunk.unwrap().into()).collect();
    fs::remove_file(file.path()).unwrap();
    let mut altered = store.create(file.header().clone()).unwrap();
    for mut chunk in chunks {
        while let Some(at) = chunk.windows(old.len()).position(|part| part == old.as_bytes()) {
            chunk[at..at + new.len()].copy_from_slice(new.as_bytes());
        }
        altered.write(&chunk).unwrap();
    }
    altered.finish().unwrap();
}

/// With two members, no state has a majority, so neither repairs itself.
pub(super) async fn state(line: Line) -> Verified {
    let mut scene = Scene::of(2).start(|_, _| String::new()).await;
    scene.asked = 2;
    let day = Request::put("/api/v1/kv/day").body("text/plain", "monday".into());
    assert!(scene.accepts(2, &day, PATIENCE).await);
    scene.ok(&["cluster", "snapshot"]);
    let alter = |scene: &mut Scene, old, new| {
        scene.cluster.node(2).kill();
        alter_snapshot(scene.node(2).data_dir(), old, new);
        scene.restart(2);
    };
    let row = Row {
        sabotage: async |scene: &mut Scene| alter(scene, "monday", "friday"),
        finding: ("degraded", "had another state"),
        promise: async |scene: &mut Scene, time| {
            within(time, async || scene.run(&["get", "day"]).stdout == b"monday\n").await
        },
        repair: async |scene: &mut Scene| alter(scene, "friday", "monday"),
    };
    line.verify(&mut scene, row).await
}

/// Starts two nodes with certificates of the authority `old`. The authority `new` has also signed some.
async fn with_tls() -> Scene {
    let scene = Scene::of(2);
    for authority in ["old", "new"] {
        let (out, ca) = (scene.path(authority), scene.path(&format!("{authority}/ca.pem")));
        let cert = |words: &[&str]| {
            succeeded(
                concord()
                    .arg("cert")
                    .args(words)
                    .args(["--out", &out])
                    .output()
                    .unwrap(),
            )
        };
        cert(&["ca"]).unwrap();
        for id in ["1", "2"] {
            cert(&["node", "--ca", &ca, "--node-id", id]).unwrap();
        }
    }
    for id in [1, 2] {
        install(&scene, id, "old", "old");
    }
    let settings = |scene: &Scene, id| {
        let [certificate, key, ca] =
            ["certificate", "key", "ca"].map(|name| scene.path(&format!("{name}-{id}")));
        format!("[peers.tls]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {ca:?}\n")
    };
    scene.start(settings).await
}

/// Gives a node a certificate of one authority, and makes it trust another one.
fn install(scene: &Scene, id: u64, issuer: &str, trusted: &str) {
    for (from, to) in [
        (format!("{issuer}/node-{id}.pem"), "certificate"),
        (format!("{issuer}/node-{id}-key.pem"), "key"),
        (format!("{trusted}/ca.pem"), "ca"),
    ] {
        fs::copy(scene.path(&from), scene.path(&format!("{to}-{id}"))).unwrap();
    }
    if scene.node(id).is_running() {
        scene.node(id).signal(Signal::HUP);
    }
}

/// A write needs both nodes.
async fn survives_a_restart(scene: &mut Scene, time: Duration) -> bool {
    scene.restart(2);
    // The new process needs time to fail for the right reason.
    assert!(scene.accepts(2, &Request::get("/health"), PATIENCE).await);
    scene.writes(1, time.max(FAILS_FOR * 2)).await
}

/// One node gets a new authority and its certificate, and the other one is forgotten.
pub(super) async fn connections(line: Line) -> Verified {
    let row = Row {
        sabotage: async |scene: &mut Scene| install(scene, 1, "new", "new"),
        finding: ("degraded", "cannot open a new connection to node 2"),
        promise: survives_a_restart,
        repair: async |scene: &mut Scene| install(scene, 2, "new", "new"),
    };
    line.verify(&mut with_tls().await, row).await
}

/// A node gets the certificate of a new authority, but not the authority.
pub(super) async fn certificates(line: Line) -> Verified {
    let mut scene = with_tls().await;
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            install(scene, 2, "new", "old");
            assert!(
                within(PATIENCE, async || scene
                    .node(2)
                    .log()
                    .contains("the old ones stay in use"))
                .await
            );
        },
        finding: ("degraded", "own authorities or rules reject the certificate"),
        promise: survives_a_restart,
        repair: async |scene: &mut Scene| {
            let check = [
                "config",
                "check",
                "--config",
                &scene.path("node-2.toml"),
                "--peer",
                "127.0.0.1:1",
            ];
            let checked = concord()
                .args(check)
                .args(["--cluster-secret-file", &scene.path(SECRET_FILE)])
                .output();
            assert!(
                format!("{checked:?}").contains("rules of this node reject"),
                "{checked:?}"
            );
            install(scene, 2, "old", "old");
        },
    };
    line.verify(&mut scene, row).await
}

/// One node takes two steps of a change of the secret, and the other one none.
pub(super) async fn secret(line: Line) -> Verified {
    const NEW: &str = "the next secret for tests";
    let settings = |scene: &Scene, id| {
        format!(
            "[peers]\nsecond_secret_file = {:?}\n",
            scene.path(&format!("second-{id}"))
        )
    };
    let mut scene = Scene::of(2).start(settings).await;
    let old = fs::read_to_string(scene.path(SECRET_FILE)).unwrap();
    // The nodes share the file with the first secret. It keeps the old one for node 2.
    let reload = async |scene: &Scene, first: &str, second: &str| {
        let reloads = || scene.node(1).log().matches("reloaded the settings").count();
        let before = reloads();
        concord_launch::write_private(Path::new(&scene.path("next")), second.as_bytes()).unwrap();
        fs::rename(scene.path("next"), scene.path("second-1")).unwrap();
        fs::write(scene.path(SECRET_FILE), first).unwrap();
        scene.node(1).signal(Signal::HUP);
        assert!(within(PATIENCE, async || reloads() > before).await);
        fs::write(scene.path(SECRET_FILE), &old).unwrap();
    };
    let row = Row {
        sabotage: async |scene: &mut Scene| {
            reload(scene, &old, NEW).await;
            reload(scene, NEW, &old).await;
        },
        finding: ("degraded", "node 2 does not accept the cluster secret"),
        promise: async |scene: &mut Scene, time: Duration| {
            scene.restart(2);
            // Only node 1 has the wrong secret, so a connection fails in only one direction.
            let transfer = async || {
                scene
                    .run(&["cluster", "transfer", "1", "--timeout", "2s"])
                    .status
                    .success()
            };
            within(time, transfer).await && scene.replicates(1, 2, time).await
        },
        repair: async |scene: &mut Scene| {
            reload(scene, &old, NEW).await;
            reload(scene, &old, "").await;
        },
    };
    line.verify(&mut scene, row).await
}

/// The list of endpoints of a client.
struct Endpoints([String; 2]);

impl Checked for Endpoints {
    async fn findings(&self) -> Vec<Value> {
        let output = concord()
            .args(["health", "-o", "json", "--endpoints", &self.0.join(",")])
            .output();
        let health: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
        health["findings"].as_array().unwrap().clone()
    }
}

pub(super) async fn endpoints(line: Line) -> Verified {
    let (own, mut other) = (Cluster::start(1).await, Cluster::of(1));
    other.start_all();
    ready(&other.nodes[0]).await;
    let first = own.nodes[0].http;
    let alias = format!("localhost:{}", first.port());
    let row = Row {
        sabotage: async |endpoints: &mut Endpoints| endpoints.0[1] = other.nodes[0].http.to_string(),
        finding: ("degraded", "belongs to another cluster"),
        promise: async |endpoints: &mut Endpoints, _| {
            let run = |at: &str, words: &[&str]| {
                succeeded(concord().args(words).args(["--endpoints", at]).output().unwrap())
            };
            let key = unique();
            run(&endpoints.0[0], &["put", &key, "v"]).is_ok() && run(&endpoints.0[1], &["get", &key]).is_ok()
        },
        repair: async |endpoints: &mut Endpoints| endpoints.0[1].clone_from(&alias),
    };
    line.verify(&mut Endpoints([first.to_string(), alias.clone()]), row)
        .await
}

#[tokio::test]
async fn the_command_prints_the_cause_first_and_once() {
    let mut scene = Scene::of(3).start(|_, _| String::new()).await;
    for (killed, cause) in [(3, "degraded     members"), (2, "unavailable  quorum")] {
        scene.cluster.node(killed).kill();
        let print = || String::from_utf8(scene.run(&["health"]).stdout).unwrap();
        let is_short = async || {
            let text = print();
            text.starts_with(cause)
                && text.matches("node 3").count() == 1
                && text.matches("could not run").count() == 1
                && !text.contains("not checked")
                && !text.contains("release")
        };
        assert!(within(PATIENCE, is_short).await, "{}", print());
        let json: Value = serde_json::from_slice(&scene.run(&["health", "-o", "json"]).stdout).unwrap();
        let mut findings = json["findings"].as_array().unwrap().iter();
        assert!(findings.any(|found| found["check"] == "disk" && found["secondary"] == true));
        let mut findings = json["findings"].as_array().unwrap().iter();
        assert!(findings.any(|found| found["node_id"] == 3 && found["silent_member"] == true));
    }
}
