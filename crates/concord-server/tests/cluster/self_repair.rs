//! Members of the shipped deployments repair their data directories, with the same id and the same certificate (I13).

mod shipped;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use concord_raft::os::OsDisk;
use concord_raft::snapshot_store::SnapshotStore;

use self::shipped::{Shipped, Source};
use crate::cluster::alone;
use crate::process::{Cluster, concord, eventually, free_address, ready, retry, run, succeeded};

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Returns the first segment of the log that has a value, its content, and the place of the value.
fn find(data_dir: &Path, value: &str) -> Option<(PathBuf, Vec<u8>, usize)> {
    files(&data_dir.join("log")).into_iter().find_map(|segment| {
        let content = fs::read(&segment).ok()?;
        let place = content
            .windows(value.len())
            .position(|part| part == value.as_bytes())?;
        Some((segment, content, place))
    })
}

/// Flips one bit of a value in the log.
fn flip(data_dir: &Path, value: &str) {
    let (segment, mut content, place) = find(data_dir, value).unwrap();
    content[place] ^= 1;
    fs::write(segment, content).unwrap();
}

impl Shipped {
    /// Writes a value as the key of the same name, and then another one. All nodes have applied both afterwards, and have
    /// them in separate frames of their logs: damage in the last frame would look like an unfinished write.
    async fn write(&self, value: &str) {
        for value in [value, &value.to_uppercase()] {
            self.ask(1, &["put", value, value]).await;
            for node in &self.cluster.nodes {
                assert_eq!(self.ask(node.id, &["get", value]).await.trim(), value);
                eventually("the value is in the log", async || find(node.data_dir(), value)).await;
            }
        }
    }

    fn data_dir(&mut self, id: u64) -> PathBuf {
        self.cluster.node(id).data_dir().to_owned()
    }

    async fn leader(&self) -> u64 {
        eventually("a leader", async || {
            self.json(1, "status").await["leader"].as_u64()
        })
        .await
    }

    /// Waits until a node is a voter among the same three, lets it lead, and reads a value that was written before.
    async fn is_back(&self, id: u64, value: &str) {
        self.ask(id, &["ready"]).await;
        self.ask(id, &["cluster", "transfer", &id.to_string()]).await;
        let members = self.json(id, "members").await;
        let members = members["members"].as_array().unwrap().iter();
        let voters = members.map(|member| (member["node_id"].as_u64().unwrap(), member["voter"] == true));
        assert_eq!(voters.collect::<Vec<_>>(), [(1, true), (2, true), (3, true)]);
        assert_eq!(self.ask(id, &["get", value]).await.trim(), value);
    }
}

#[tokio::test]
async fn two_members_rewrite_damage_that_their_snapshots_cover() {
    let _alone = alone().await;
    let mut shipped = Shipped::start(Source::Tutorial).await;
    shipped.write("covered-value").await;
    for id in [2, 3] {
        shipped.ask(id, &["cluster", "snapshot"]).await;
    }
    shipped.write("logged-value").await;
    for id in [2, 3] {
        shipped.cluster.node(id).kill();
        flip(&shipped.data_dir(id), "covered-value");
    }
    for id in [2, 3] {
        shipped.start_node(id);
    }
    for (id, value) in [(2, "covered-value"), (3, "logged-value")] {
        shipped.is_back(id, value).await;
        assert!(!shipped.data_dir(id).join("damaged").exists());
    }
}

/// Changes a value in the newest snapshot. The file stays valid, as after a restore from another backup.
fn alter_snapshot(data_dir: &Path, value: &str) {
    let store = SnapshotStore::open(&data_dir.join("snapshots"), std::sync::Arc::new(OsDisk)).unwrap();
    let old = store.newest().unwrap().unwrap();
    let mut chunks: Vec<Vec<u8>> = old.read().unwrap().map(|chunk| chunk.unwrap().into()).collect();
    let place = chunks[0]
        .windows(value.len())
        .position(|part| part == value.as_bytes());
    chunks[0][place.unwrap()] ^= 1;
    fs::remove_file(old.path()).unwrap();
    let mut new = store.create(old.header().clone()).unwrap();
    for chunk in chunks {
        new.write(&chunk).unwrap();
    }
    new.finish().unwrap();
}

/// I9: no command starts the comparison or the repair.
#[tokio::test]
async fn a_member_with_another_state_keeps_its_files_and_returns() {
    let _alone = alone().await;
    let mut shipped = Shipped::start(Source::Tutorial).await;
    shipped.ask(1, &["put", "day", "tuesday"]).await;
    shipped.write("the-value").await;
    shipped.ask(3, &["cluster", "snapshot"]).await;
    shipped.cluster.node(3).kill();
    alter_snapshot(&shipped.data_dir(3), "tuesday");
    shipped.start_node(3);
    let kept = shipped.data_dir(3).join("damaged/snapshots");
    eventually("the files are set aside", async || kept.exists().then_some(())).await;
    assert!(
        shipped
            .cluster
            .node(3)
            .log()
            .contains("differs from that of most voters")
    );
    shipped.is_back(3, "the-value").await;
    assert_eq!(shipped.ask(3, &["get", "day"]).await.trim(), "tuesday");
    let is_equal = async || {
        shipped
            .ask(1, &["health"])
            .await
            .find("3 of 3 members were compared")
    };
    eventually("all members are equal", is_equal).await;
    assert!(!shipped.data_dir(1).join("damaged").exists() && !shipped.data_dir(2).join("damaged").exists());
}

/// The second time the member is the leader, and its earlier damaged data is still there.
#[tokio::test]
async fn a_member_under_systemd_returns_after_each_flipped_bit() {
    let _alone = alone().await;
    let mut shipped = Shipped::start(Source::Systemd).await;
    for value in ["first-value", "second-value"] {
        shipped.write(value).await;
        shipped.cluster.node(2).kill();
        flip(&shipped.data_dir(2), value);
        shipped.start_node(2);
        shipped.is_back(2, value).await;
        assert!(shipped.data_dir(2).join("damaged/log").exists());
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_member_under_compose_returns_after_an_unreadable_file() {
    let _alone = alone().await;
    let mut shipped = Shipped::start(Source::Compose).await;
    shipped.write("the-value").await;
    shipped.ask(3, &["cluster", "snapshot"]).await;
    shipped.cluster.node(3).kill();
    let snapshot = files(&shipped.data_dir(3).join("snapshots")).remove(0);
    fs::remove_file(&snapshot).unwrap();
    // A process has nothing at address 0, so the first read of this file fails as at a bad sector.
    std::os::unix::fs::symlink("/proc/self/mem", snapshot).unwrap();
    shipped.start_node(3);
    shipped.is_back(3, "the-value").await;
    assert!(shipped.cluster.node(3).log().contains("the disk cannot read"));
}

/// I14: two empty nodes have a majority of the seeds, and still form no cluster.
#[tokio::test]
async fn a_pod_returns_with_an_empty_volume_and_two_wait() {
    let _alone = alone().await;
    let mut shipped = Shipped::start(Source::Kubernetes).await;
    shipped.write("the-value").await;
    shipped.cluster.node(1).kill();
    shipped.cluster.node(1).wipe();
    shipped.start_node(1);
    shipped.is_back(1, "the-value").await;

    for id in [1, 2] {
        shipped.cluster.node(id).kill();
        shipped.cluster.node(id).wipe();
    }
    for id in [1, 2] {
        shipped.start_node(id);
    }
    for id in [1, 2] {
        let node = shipped.cluster.node(id);
        let has_asked = async || node.log().contains("a majority of all voters").then_some(());
        eventually("an empty node says why it waits", has_asked).await;
        assert!(!shipped.run(id, &["ready"]).status.success());
    }
}

/// No supervisor starts the process again. Afterwards a second process with the same id finds the place taken.
#[tokio::test]
async fn an_older_copy_returns_and_a_second_process_does_not() {
    let _alone = alone().await;
    let mut shipped = Shipped::start(Source::Tutorial).await;
    let id = shipped.leader().await % 3 + 1;
    let (data_dir, other) = (shipped.data_dir(id), id % 3 + 1);
    let (copy, twin) = (data_dir.with_extension("copy"), data_dir.with_extension("twin"));
    shipped.cluster.node(id).signal(rustix::process::Signal::STOP);
    for target in [&copy, &twin] {
        // A file may have been renamed meanwhile, which is as harmless as in any copy of a running node.
        Command::new("cp")
            .arg("-a")
            .args([&data_dir, target])
            .status()
            .unwrap();
    }
    shipped.cluster.node(id).signal(rustix::process::Signal::CONT);
    shipped.write("the-value").await;
    shipped.cluster.node(id).kill();
    shipped.cluster.node(id).wipe();
    fs::rename(copy, &data_dir).unwrap();
    shipped.start_node(id);
    shipped.is_back(id, "the-value").await;

    let (member, secret) = (
        shipped.cluster.node(other).peer,
        data_dir.with_file_name("etc/secret"),
    );
    let mut command = concord();
    command.args([
        "start",
        "--node-id",
        &id.to_string(),
        "--join",
        &member.to_string(),
    ]);
    command.args([
        "--http",
        &free_address().to_string(),
        "--peer",
        &free_address().to_string(),
    ]);
    command
        .arg("--data-dir")
        .arg(twin)
        .arg("--cluster-secret-file")
        .arg(secret);
    shipped.cluster.add_joining(4).start_as(command);
    let has_asked = async || {
        shipped
            .cluster
            .node(4)
            .log()
            .contains("has just answered")
            .then_some(())
    };
    eventually("the second process says why it waits", has_asked).await;
    shipped.is_back(id, "the-value").await;
}

#[tokio::test]
async fn the_only_member_keeps_its_data_in_place() {
    let _alone = alone().await;
    let mut cluster = Cluster::start(2).await;
    let node = cluster.node(2);
    let ask = async |words: &[&str]| retry(words[0], async || succeeded(run(node, words))).await;
    ask(&["cluster", "remove", "1"]).await;
    ready(node).await;
    for value in ["the-value", "later"] {
        ask(&["put", "key", value]).await;
    }
    node.kill();
    flip(node.data_dir(), "the-value");
    node.start();
    assert_eq!(node.exited().await.code(), Some(10));
    assert!(node.log().contains("--up-to-damage"), "{}", node.log());
    assert!(!node.data_dir().join("damaged").exists());
}
