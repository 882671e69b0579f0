//! A data directory of the release before machine versions, and what that release said of it: `testdata/machine-1`,
//! whose README says how it was made. It is opened, goes on, and stays whole: I24. `releases` does the same with the
//! data of each release.

mod releases;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::batch::Batch;
use concord_core::ids::{LogIndex, Term};
use concord_core::machine::{Machine as _, Meta};
use concord_core::request::Request;
use concord_core::trace::TraceContext;
use concord_core::{MachineVersion, Store};
use concord_kv::backup::RestoreOptions;
use concord_kv::{Concord, Config, PeerConfig};
use concord_raft::DataDirectory;
use concord_raft::log::{self, LogOptions};
use concord_raft::offline::{Severity, examine};
use concord_raft::os::{OsDisk, OsEntropy};
use concord_raft::snapshot_store::SnapshotStore;
use concord_raft::types::{Entry, Payload};
use serde_json::Value as Json;
use tempfile::TempDir;

use crate::api_suite::cluster::{secret, with_http};
use crate::api_suite::patience::{PATIENCE, eventually};
use crate::api_suite::wire::send;

const OLD: MachineVersion = MachineVersion::BASE;
const NEW: MachineVersion = MachineVersion::NEWEST;
/// All kinds of requests that machine version 1 supports. This list never changes.
const KINDS: [u8; 29] = [
    1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 32, 33, 34, 36, 48, 49, 50, 51, 56, 57, 64, 65, 66, 67, 72,
];

/// What stands before a traced request: version, kind, and the ids of trace and span.
const TRACE_BYTES: usize = 2 + 16 + 8;

/// The files of the last commit without machine versions.
const FIRST: &str = "machine-1";

fn testdata(set: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/testdata")
        .join(set)
        .join(name)
}

/// A copy of the directory, which a test may use up.
fn directory(set: &str) -> TempDir {
    let dir = TempDir::new().unwrap();
    for part in ["", "log", "snapshots"] {
        fs::create_dir_all(dir.path().join(part)).unwrap();
        for file in fs::read_dir(testdata(set, "data").join(part)).unwrap() {
            let file = file.unwrap();
            if file.file_type().unwrap().is_file() {
                fs::copy(file.path(), dir.path().join(part).join(file.file_name())).unwrap();
            }
        }
    }
    dir
}

fn the_file_in(dir: &Path) -> PathBuf {
    fs::read_dir(dir).unwrap().next().unwrap().unwrap().path()
}

fn facts(set: &str) -> Json {
    serde_json::from_slice(&fs::read(testdata(set, "facts.json")).unwrap()).unwrap()
}

fn config(dir: &Path) -> Config {
    let mut config = Config::at(dir).with_auth();
    config.log.segment_bytes = 64 << 10;
    config
}

/// The address that it had is not free any more: it has moved.
async fn open(dir: &Path) -> Concord {
    let peers = PeerConfig::new("127.0.0.1:0", secret());
    let node = Concord::open(with_http(config(dir).peers(peers))).await.unwrap();
    node.wait_until_ready(PATIENCE).await.unwrap();
    node
}

/// Another node that becomes a member.
async fn join(node: &Concord, dir: &Path) -> Concord {
    let peers = PeerConfig::new("127.0.0.1:0", secret()).join(node.peer_address().unwrap());
    let joined = Concord::open(with_http(config(dir).peers(peers))).await.unwrap();
    joined.wait_until_ready(PATIENCE).await.unwrap();
    joined
}

/// Whether an answer says all that another one says; it may say more.
fn says(answer: &Json, expected: &Json) -> bool {
    match (answer, expected) {
        (Json::Object(answer), Json::Object(expected)) => expected
            .iter()
            .all(|(name, expected)| answer.get(name).is_some_and(|answer| says(answer, expected))),
        (Json::Array(answer), Json::Array(expected)) => {
            answer.len() == expected.len() && answer.iter().zip(expected).all(|(a, e)| says(a, e))
        }
        _ => answer == expected,
    }
}

/// A list of tokens by their names. The old release gave a token another id with each rotation; now it keeps its first.
fn by_name(mut tokens: Json) -> Json {
    let list = tokens["tokens"].as_array_mut().unwrap();
    list.sort_by_key(|token| token["name"].to_string());
    for token in list.iter_mut().filter(|token| token["name"] == "rotated") {
        token.as_object_mut().unwrap().remove("id");
    }
    tokens
}

/// A lease may be extended up to its TTL: by a stall, or by the whole stop if the upgrade is the first entry after it.
fn unextended(lease: &Json, old: &Json) -> Json {
    let mut lease = lease.clone();
    let is_in_order = |low: &Json, high: &Json| low.as_u64().zip(high.as_u64()).is_some_and(|(a, b)| a <= b);
    if is_in_order(&old["expires_at"], &lease["expires_at"])
        && is_in_order(&lease["remaining_ms"], &old["ttl_ms"])
    {
        lease["expires_at"] = old["expires_at"].clone();
    }
    lease
}

/// Everything that the old release was asked is answered as it did.
async fn answers_as_before(set: &str, node: &Concord) {
    let url = format!("http://{}", node.http_address().unwrap());
    let tokens = &facts(set)["tokens"];
    let answers = fs::read_to_string(testdata(set, "answers.jsonl")).unwrap();
    for line in answers.lines() {
        let old: Json = serde_json::from_str(line).unwrap();
        let (token, path) = (
            tokens[old["as"].as_str().unwrap()].as_str().unwrap(),
            old["get"].as_str().unwrap(),
        );
        let header = format!("authorization: Bearer {token}");
        let answer = send(&url, "GET", &format!("/api/v1{path}"), &header, b"").await;
        let json = answer.json();
        assert_eq!(
            Some(u64::from(answer.status)),
            old["status"].as_u64(),
            "{path}: {json}"
        );
        let (name, part) = match old.get("data") {
            Some(_) => ("data", &json["data"]),
            None => ("code", &json["error"]["code"]),
        };
        let (part, expected) = match path {
            "/tokens" => (by_name(part.clone()), by_name(old[name].clone())),
            _ if path.starts_with("/leases/") => (unextended(part, &old[name]), old[name].clone()),
            _ => (part.clone(), old[name].clone()),
        };
        assert!(says(&part, &expected), "{path}: {part}\ninstead of {expected}");
    }
    assert!(answers.lines().count() > 30);
}

async fn is_raised(node: &Concord) {
    eventually("the machine is raised", async || {
        (node.status().unwrap().machine.version == NEW).then_some(())
    })
    .await;
}

async fn worst(dir: &Path) -> Option<Severity> {
    let dir = dir.to_path_buf();
    let found = tokio::task::spawn_blocking(move || examine(&dir, Arc::new(OsDisk)));
    found.await.unwrap().severity()
}

/// What is written now is there, beside what was there before.
async fn has_gone_on(node: &Concord) {
    for key in ["new/plain", "new/leased"] {
        let found = node.get(key).strong().await.unwrap();
        assert_eq!(
            found.as_ref().and_then(|entry| entry.text()),
            Some("new"),
            "{key}"
        );
    }
    let lock = node.get("text").strong().await.unwrap();
    assert_eq!(lock.as_ref().and_then(|entry| entry.text()), Some("newest"));
}

/// D-OPS-4: from the snapshot and the log behind it, and from the log alone. It is asked again after the cluster has
/// gone on to the newest machine, after a restart from a snapshot of that one, and at a member that joined.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_data_directory_is_opened_goes_on_and_stays_whole() {
    for has_snapshot in [true, false] {
        let (dir, other) = (directory(FIRST), TempDir::new().unwrap());
        if !has_snapshot {
            fs::remove_file(the_file_in(&dir.path().join("snapshots"))).unwrap();
        }
        assert!(worst(dir.path()).await <= Some(Severity::Note));
        let node = open(dir.path()).await;
        let status = node.status().unwrap();
        let cluster = format!("{:032x}", status.cluster_id.unwrap());
        assert_eq!(Some(&*cluster), facts(FIRST)["cluster_id"].as_str());
        answers_as_before(FIRST, &node).await;
        is_raised(&node).await;
        node.put("new/plain", "new").await.unwrap();
        let lease = node.lease_grant(Duration::from_secs(3_600)).await.unwrap();
        node.put("new/leased", "new").lease(lease.id).await.unwrap();
        answers_as_before(FIRST, &node).await;
        node.snapshot().await.unwrap();
        node.shutdown().await.unwrap();
        assert!(worst(dir.path()).await <= Some(Severity::Note));

        let node = open(dir.path()).await;
        assert_eq!(node.status().unwrap().machine.version, NEW);
        answers_as_before(FIRST, &node).await;
        has_gone_on(&node).await;
        let joined = join(&node, other.path()).await;
        answers_as_before(FIRST, &joined).await;
        has_gone_on(&joined).await;
        joined.shutdown().await.unwrap();
        node.shutdown().await.unwrap();
    }
}

/// A backup of the old release is restored into a cluster of the newest machine, which stays that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_backup_is_restored_into_a_newer_cluster() {
    let (dir, backup) = (TempDir::new().unwrap(), testdata(FIRST, "behind.backup"));
    let node = open(dir.path()).await;
    is_raised(&node).await;
    let refused = node
        .backups()
        .restore_file(&backup, RestoreOptions::default())
        .await;
    assert!(refused.unwrap_err().to_string().contains("another cluster"));
    let options = RestoreOptions {
        other_cluster: true,
        ..RestoreOptions::default()
    };
    node.backups().restore_file(&backup, options).await.unwrap();
    assert_eq!(node.status().unwrap().machine.version, NEW);
    let found = node.get("text").strong().await.unwrap();
    assert_eq!(found.as_ref().and_then(|entry| entry.text()), Some("newest"));
    assert!(
        node.get("alone").strong().await.unwrap().is_none(),
        "written later"
    );
    node.shutdown().await.unwrap();
    let node = open(dir.path()).await;
    let counter = node.get("counter").strong().await.unwrap().into_inner().unwrap();
    assert_eq!(counter.version(), 3);
    node.shutdown().await.unwrap();
}

/// I18: the file and the place, and nothing is changed. Only a record that later ones replace, such as a vote, may be lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i18_a_flipped_byte_in_an_old_segment_is_refused_with_its_place_or_loses_nothing() {
    let mut refused = 0;
    for (segment, at) in [(1, 700), (1, 2_000), (2, 3_000), (3, 4_000), (4, 1_500), (5, 30)] {
        let dir = directory(FIRST);
        // Without the snapshot, the log is the only copy of its entries.
        fs::remove_file(the_file_in(&dir.path().join("snapshots"))).unwrap();
        let file = dir.path().join(format!("log/{segment:016x}.wal"));
        let mut damaged = fs::read(&file).unwrap();
        damaged[at] ^= 0x10;
        fs::write(&file, &damaged).unwrap();
        let error = match Concord::open(with_http(config(dir.path()))).await {
            Ok(node) => {
                node.wait_until_ready(PATIENCE).await.unwrap();
                answers_as_before(FIRST, &node).await;
                node.shutdown().await.unwrap();
                continue;
            }
            Err(error) => error,
        };
        refused += 1;
        let text = format!("{error}: {:?}", std::error::Error::source(&error));
        let name = file.file_name().unwrap().to_str().unwrap();
        let place = text
            .split_once(name)
            .and_then(|(_, behind)| behind.split_once("byte "))
            .and_then(|(_, place)| {
                place
                    .split(|c: char| !c.is_ascii_digit())
                    .next()?
                    .parse::<usize>()
                    .ok()
            });
        assert!(
            place.is_some_and(|place| place <= at && at - place < 1_024 + 4_096),
            "{at}: {text}"
        );
        assert!(worst(dir.path()).await == Some(Severity::Damage), "{name}");
        assert!(fs::read(&file).unwrap() == damaged, "{name}");
    }
    assert!(refused >= 3, "{refused}");
}

/// The snapshot and the first segment have the same entries, so the damage of one of them loses nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_directory_with_damage_that_loses_nothing_is_rewritten() {
    for (part, at) in [("log", 700), ("snapshots", 1_000)] {
        let dir = directory(FIRST);
        let files = fs::read_dir(dir.path().join(part)).unwrap();
        let file = files.map(|file| file.unwrap().path()).min().unwrap();
        let mut bytes = fs::read(&file).unwrap();
        bytes[at] ^= 0x10;
        fs::write(&file, &bytes).unwrap();
        assert!(worst(dir.path()).await == Some(Severity::Damage), "{part}");
        let node = open(dir.path()).await;
        answers_as_before(FIRST, &node).await;
        node.shutdown().await.unwrap();
        assert!(worst(dir.path()).await <= Some(Severity::Note), "{part}");
    }
}

/// All entries of the log, which begins with the first.
async fn entries(dir: &Path) -> Vec<Entry> {
    let directory = DataDirectory::open(dir, None, Arc::new(OsDisk), &OsEntropy).unwrap();
    let options = LogOptions::new(directory.identity().current().store_id, 64 << 10);
    let (store, mut handle) = log::open(&directory.log(), options, Arc::new(OsDisk)).unwrap();
    let entries = store.reader().entries(..).await.unwrap();
    drop(store);
    handle.closed().await;
    entries
}

/// The kinds of a request and of those in it.
fn note_kinds(request: &Bytes, kinds: &mut BTreeSet<u8>) {
    kinds.insert(request[1]);
    if TraceContext::of(request).is_some() {
        return note_kinds(&request.slice(TRACE_BYTES..), kinds);
    }
    // The request that raises the machine version is no command.
    if let Ok(mut inner) = Request::decode(request)
        && (inner.guard.take().is_some() || inner.idempotency.take().is_some())
    {
        note_kinds(&inner.to_bytes(), kinds);
    }
}

/// Applies an old log, and compares the state with the old snapshot. Returns the machine version and the kinds of requests.
async fn replays_to_the_byte(set: &str) -> (MachineVersion, Vec<u8>) {
    let dir = directory(set);
    let snapshots = SnapshotStore::open(&dir.path().join("snapshots"), Arc::new(OsDisk)).unwrap();
    let old = snapshots.newest().unwrap().unwrap();
    let covered = old.header().last_log_id.unwrap().index;
    let expected: Vec<_> = old.read().unwrap().map(Result::unwrap).collect();
    let (mut store, mut found, mut compared, mut last) = (Store::empty(), BTreeSet::new(), false, None);
    for entry in entries(dir.path()).await {
        let Payload::Normal(batch) = &entry.payload else {
            continue;
        };
        let batch = Batch::decode(batch.bytes()).unwrap();
        for request in batch.groups.iter().flat_map(|group| &group.requests) {
            note_kinds(request, &mut found);
        }
        let index = LogIndex::new(entry.log_id.index);
        if entry.log_id.index > covered && !compared {
            compared = Store::snapshot(&store.view()).eq(expected.iter().cloned());
            assert!(compared, "another state at {covered}");
        }
        let term = Term::new(entry.log_id.leader_id.term);
        let replies = store.apply(Meta { index, term }, &batch);
        if batch.groups.iter().any(|group| !group.requests.is_empty()) {
            last = Some((batch, replies));
        }
    }
    assert!(compared);

    let (batch, replies) = last.unwrap();
    let before = store.view();
    assert_eq!(Some(before.revision().get()), facts(set)["revision"].as_u64());
    let again = Meta {
        index: LogIndex::new(1_000_000),
        term: Term::new(9),
    };
    assert_eq!(store.apply(again, &batch), replies);
    assert_eq!(store.view().revision(), before.revision());
    (store.version().version, found.into_iter().collect())
}

/// I9, I24: what the old release applied, this one applies to the same bytes; and what comes again changes nothing (I7).
#[tokio::test]
async fn i24_an_old_log_makes_the_old_snapshot_to_the_byte() {
    assert_eq!(replays_to_the_byte(FIRST).await, (OLD, KINDS.to_vec()));
}
