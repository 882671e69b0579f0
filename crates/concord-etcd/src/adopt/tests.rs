//! Adopts the directories in `testdata/directories`, which etcd has written.

mod layout;
mod releases;

use std::collections::BTreeMap;
use std::fs;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::time::Duration;

use concord_auth::{Name, Policy};
use concord_core::{KeyRange, LeaseId, Machine as _, PrincipalId, ReadView, Revision, invariants};
use concord_kv::backup::RestoreOptions;
use concord_kv::config::{PeerConfig, Secret};
use concord_kv::{Concord, Config};
use tempfile::TempDir;

use super::database::Data;
use super::directory::Directory;
use super::layout::{KEPT, MEMBER};
use super::{AdoptError, Adopted, Converted, Source, adopt, adopt_at};

const WAL: &str = "member/wal/0000000000000000-0000000000000000.wal";
const SNAP: &str = "member/snap/0000000000000002-000000000000001a.snap";
const DB: &str = "member/snap/db";
const PATIENCE: Duration = Duration::from_secs(60);

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("testdata/directories")
        .join(name)
}

/// Returns all files under a directory.
fn files(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(root).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        match entry.path().is_dir() {
            true => found.extend(
                files(&entry.path())
                    .into_iter()
                    .map(|(path, bytes)| (name.join(path), bytes)),
            ),
            false => drop(found.insert(name, fs::read(entry.path()).unwrap())),
        }
    }
    found
}

fn unpack(name: &str) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, packed) in files(&fixture(name)) {
        let path = root.path().join(MEMBER).join(path.with_extension(""));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, zstd::decode_all(packed.as_slice()).unwrap()).unwrap();
    }
    root
}

fn restarted() -> Cursor<Vec<u8>> {
    Cursor::new(zstd::decode_all(fs::File::open(fixture("one-restarted.db.zst")).unwrap()).unwrap())
}

const fn source(data_dir: &Path) -> Source<'_> {
    Source {
        data_dir,
        wal_dir: None,
        force_new_cluster: false,
    }
}

/// Adopts a directory without the addresses that etcd had.
fn adopted(root: &Path) -> Result<Option<Adopted>, AdoptError> {
    adopt_at(&source(root), |_| String::new())
}

fn change(root: &Path, file: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(root.join(file)).unwrap();
    change(&mut bytes);
    fs::write(root.join(file), bytes).unwrap();
}

/// Returns what a client of etcd can read: the keys at each revision, and the changes.
fn history(view: &ReadView) -> Vec<String> {
    let (first, all) = (view.compact_revision(), KeyRange::all());
    let mut lines = vec![format!("{first} to {}", view.revision())];
    lines.extend(
        view.leases(None)
            .map(|lease| format!("{} {} {}", lease.id, lease.ttl, lease.keys)),
    );
    for record in view.records(&all, concord_core::Direction::Ascending) {
        let then = view.get_at(record.key(), first.max(Revision::EMPTY)).unwrap();
        lines.push(format!(
            "{:?} {:?}",
            record.to_record(),
            then.map(|then| then.to_record())
        ));
    }
    let at_first = view.changes_at_compaction().into_iter().flatten();
    for change in at_first.chain(view.changes(first).unwrap()) {
        let record = change.record().map(|record| record.to_record());
        lines.push(format!("{} {:?} {record:?}", change.revision(), change.key()));
    }
    lines
}

#[test]
fn the_log_of_a_killed_member_gives_what_etcd_recovers() {
    let root = unpack("one-killed");
    let stored = Data::read(fs::File::open(root.path().join(DB)).unwrap()).unwrap();
    let Directory { data, cluster, .. } = Directory::read(&root.path().join(MEMBER), None).unwrap();
    let expected = Data::read(restarted()).unwrap();
    assert!(
        stored.revision + 60 < expected.revision,
        "the database lacks the writes"
    );
    assert_eq!(data.changes, expected.changes);
    assert_eq!((data.revision, data.compacted), (expected.revision, 6));
    assert_eq!((data.leases, data.alarms), (expected.leases, expected.alarms));
    let (access, expected) = (data.access, expected.access);
    assert_eq!((access.is_enabled, access.revision), (true, expected.revision));
    assert_eq!(
        access.users.keys().collect::<Vec<_>>(),
        ["ada", "bob", "by-certificate", "root"]
    );
    for (name, user) in &expected.users {
        let ours = &access.users[name];
        assert_eq!(
            (&ours.password, &ours.roles),
            (&user.password, &user.roles),
            "{name:?}"
        );
    }
    assert_eq!(access.roles, expected.roles);
    let [member] = &cluster.members[..] else {
        panic!("{:?}", cluster.members)
    };
    assert_eq!((member.name.as_str(), member.id), ("only", cluster.own_id));
    assert!(member.address().starts_with("127.0.0.1:") && member.client_urls.is_some());
}

#[test]
fn a_conversion_keeps_revisions_history_leases_users_and_roles() {
    let converted = Converted::of_directory(unpack("one-stopped").path()).unwrap();
    invariants::check(&converted.store).unwrap();
    let view = converted.view();
    assert_eq!((view.compact_revision().get(), view.revision().get()), (6, 16));
    let facts = |key: &[u8], revision| {
        let record = view.get_at(key, Revision::new(revision)).unwrap()?;
        let value = String::from_utf8_lossy(&record.value().unwrap()).into_owned();
        Some((
            record.create_revision().get(),
            record.mod_revision().get(),
            record.version(),
            value,
        ))
    };
    assert_eq!(facts(b"app/a", 16), Some((2, 8, 3, "a2".to_owned())));
    assert_eq!(facts(b"app/c", 6), Some((4, 4, 1, "c0".to_owned())));
    assert_eq!(facts(b"app/c", 16), None);
    assert_eq!(view.get(b"bin/\xff\0").unwrap().value().unwrap(), &b"\xfe\0"[..]);
    assert!(view.contains_key(format!("long/{}", "k".repeat(1_000)).as_bytes()));
    assert_eq!(view.changes(Revision::new(6)).unwrap().count(), 10);
    assert_eq!(view.changes_at_compaction().unwrap().count(), 1);

    let (policy, name) = (Policy::of(&view), |name| Name::new(name).unwrap());
    assert!(policy.requires_tokens() && policy.has_administrator(view.now()).unwrap());
    let (_, hash) = policy.password(&name("ada"), view.now()).unwrap().unwrap();
    assert!(hash.verify("ada-password") && !hash.verify("ada-passwor") && !hash.verify(""));
    assert!(
        policy
            .password(&name("by-certificate"), view.now())
            .unwrap()
            .is_none()
    );
    let ada = policy.token_named(&name("ada")).unwrap();
    assert_eq!(
        ada.roles,
        [name("app"), name("etcd@admin")],
        "not the built-in role"
    );
    assert_eq!(policy.role(&name("app")).unwrap().acls.len(), 1);
    assert!(converted.warnings().len() == 1 && converted.left_out().is_empty());
    let lease = |id| {
        view.lease(LeaseId::new(id))
            .map(|lease| (lease.ttl.get(), lease.keys, lease.owner))
    };
    assert_eq!(lease(7), Some((600_000, 1, ada.principal)));
    assert_eq!(lease(8), Some((1_200_000, 0, PrincipalId::SHARED)));
}

#[test]
fn a_snapshot_for_etcd_keeps_revisions_history_leases_users_and_roles() {
    let converted = Converted::of_snapshot(restarted(), Path::new("s.db")).unwrap();
    let mut file = Vec::new();
    converted.write_snapshot(&mut file).unwrap();
    let (back, original) = (
        Data::read(Cursor::new(file)).unwrap(),
        Data::read(restarted()).unwrap(),
    );
    assert_eq!(back.changes, original.changes);
    assert_eq!(
        (back.revision, back.compacted, back.leases),
        (original.revision, 6, original.leases)
    );
    let (back, original) = (back.access, original.access);
    assert!(back.is_enabled && back.users.keys().eq(original.users.keys()));
    for (user, expected) in back.users.values().zip(original.users.values()) {
        assert_eq!(
            (&user.password, &user.roles),
            (&expected.password, &expected.roles)
        );
    }
    for (name, permissions) in original.roles.iter().filter(|(name, _)| *name != "root") {
        assert_eq!(&back.roles[name], permissions, "{name:?}");
    }
}

#[test]
fn an_entry_without_a_key_only_raises_the_revision() {
    let mut file = restarted().into_inner();
    file.truncate(file.len() - 32);
    // Field 15 is unknown, so the last write has no key then.
    let places: Vec<usize> = (0..file.len())
        .filter(|at| file[*at..].starts_with(b"\x0a\x04last"))
        .collect();
    places.into_iter().for_each(|at| file[at] = 0x7a);
    let whole = Converted::of_snapshot(restarted(), Path::new("")).unwrap().view();
    let view = Converted::of_snapshot(Cursor::new(&file), Path::new(""))
        .unwrap()
        .view();
    assert_eq!((view.revision(), view.len() + 1), (whole.revision(), whole.len()));
    let mut snapshot = crate::snapshot::SnapshotFile::open(Cursor::new(&file)).unwrap();
    assert_eq!(snapshot.live_keys().unwrap().count(), view.len());
}

#[tokio::test]
async fn a_node_opens_the_directory_only_after_its_adoption() {
    let root = unpack("one-killed");
    let (root, before) = (root.path(), files(root.path()));
    let refused = Concord::open(Config::at(root)).await.unwrap_err().to_string();
    assert!(
        refused.contains("has the data of etcd") && refused.contains("concord etcd"),
        "{refused}"
    );
    let found = concord_raft::offline::examine(root, std::sync::Arc::new(concord_raft::os::OsDisk));
    assert_eq!(found.severity(), Some(concord_raft::offline::Severity::Warning));
    assert!(found.findings.iter().any(|it| it.what.contains("concord etcd")));
    assert_eq!(files(root), before);

    let member = adopted(root).unwrap().unwrap();
    assert_eq!((member.name.as_str(), member.voters), ("only", 1));
    assert!(root.join("member/concord/identity").is_file());
    assert!(files(&root.join(KEPT)).values().eq(before.values()));
    assert_eq!(adopt(&source(root)).unwrap(), None);
    let imported = Converted::of_directory(root).unwrap_err().to_string();
    assert!(imported.contains("has adopted this directory"), "{imported}");

    let db = Concord::open(Config::at(root)).await.unwrap();
    assert_eq!(value(&db, "last").await.as_deref(), Some("acknowledged"));
    let expected = Converted::of_snapshot(restarted(), root).unwrap().view();
    assert_eq!(
        history(&db.backups().view("test").await.unwrap()),
        history(&expected)
    );
    db.put("next", "1").await.unwrap();
    assert_eq!(db.revision(), member.revision.next());
    db.shutdown().await.unwrap();
}

fn replace(bytes: &mut [u8], old: &[u8], new: &[u8]) {
    let places: Vec<usize> = (0..bytes.len())
        .filter(|at| bytes[*at..].starts_with(old))
        .collect();
    places
        .into_iter()
        .for_each(|at| bytes[at..at + new.len()].copy_from_slice(new));
}

#[test]
fn a_directory_that_cannot_be_trusted_is_refused_and_stays_unchanged() {
    type Damage = fn(&mut Vec<u8>);
    let cases: [(&str, Damage, &str); 8] = [
        (WAL, |log| log[3_000] ^= 1, "the checksum of a record is wrong"),
        (
            WAL,
            |log| log[4_096..4_608].fill(0),
            "the checksum of a record is wrong",
        ),
        (WAL, |log| log.truncate(9_000), "the file is cut off"),
        (WAL, |log| log[1_024..].fill(0), "a part is missing"),
        (SNAP, |snap| snap[200] ^= 1, "its checksum is wrong"),
        (DB, |db| db.truncate(8_192), "the file is cut off"),
        (DB, |db| db[..8_192].fill(7), "not a database of etcd"),
        (DB, |db| replace(db, b"3.5.0", b"3.8.0"), "it is from etcd 3.8.0"),
    ];
    let refusal = |root: &Path| {
        let before = files(root);
        let message = adopted(root).unwrap_err().to_string();
        assert_eq!(files(root), before, "{message}");
        message
    };
    for (file, damage, reason) in cases {
        let root = unpack("one-stopped");
        change(root.path(), file, damage);
        let message = refusal(root.path());
        assert!(message.contains(file) && message.contains(reason), "{message}");
    }
    for file in [DB, WAL] {
        let root = unpack("one-stopped");
        fs::remove_file(root.path().join(file)).unwrap();
        assert!(refusal(root.path()).contains("incomplete"), "{file}");
    }
    let root = unpack("one-stopped");
    let running = fs::File::open(root.path().join(DB)).unwrap();
    running.lock().unwrap();
    assert!(refusal(root.path()).contains("stop etcd first"));
    drop(running);
    change(root.path(), DB, |db| replace(db, b"$2a$04$", b"$2a$17$"));
    assert!(refusal(root.path()).contains("no bcrypt hash with a cost of at most 16"));
}

#[test]
fn a_write_that_a_crash_has_torn_is_left_out() {
    let root = unpack("one-killed");
    let whole = Converted::of_directory(root.path()).unwrap().view().revision();
    change(root.path(), WAL, |log| {
        let sector = (log.len() - 3_000) / 512 * 512;
        log[sector..].fill(0);
    });
    let torn = Converted::of_directory(root.path()).unwrap().view().revision();
    assert!(
        (whole.get() - 5..whole.get()).contains(&torn.get()),
        "{torn} of {whole}"
    );
}

/// Adopts a member and starts it. It finds the others by its seeds.
async fn start(nodes: &mut Vec<(Concord, TempDir)>, name: &str, member: &str) {
    let root = unpack(&format!("{name}/{member}"));
    assert_eq!(adopted(root.path()).unwrap().unwrap().voters, 3);
    let seeds: Vec<String> = nodes.iter().filter_map(|(node, _)| node.peer_address()).collect();
    let peers = PeerConfig::new("127.0.0.1:0", Secret::new("a secret of tests in one process"));
    let peers = if seeds.is_empty() {
        peers
    } else {
        peers.seeds(seeds)
    };
    let mut config = Config::at(root.path()).peers(peers);
    config.timing.heartbeat = Duration::from_millis(50);
    config.timing.election_min = Duration::from_millis(250);
    config.timing.election_max = Duration::from_millis(500);
    nodes.push((Concord::open(config).await.unwrap(), root));
}

/// Starts three members in this order.
async fn start_three(name: &str, order: [&str; 3]) -> Vec<(Concord, TempDir)> {
    let mut nodes: Vec<(Concord, TempDir)> = Vec::new();
    for member in order {
        if let [(first, _), _] = &nodes[..] {
            let early = tokio::time::timeout(Duration::from_secs(1), first.get("key")).await;
            assert!(!matches!(early, Ok(Ok(_))), "two of three must not serve");
            let reason = first.readiness().reason().unwrap();
            assert!(
                reason.contains("needs every voter") && reason.contains("no answer from member"),
                "{reason}"
            );
        }
        start(&mut nodes, name, member).await;
    }
    nodes
}

/// Each member was restored from another snapshot, in which `key` has its name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_restored_members_serve_and_the_third_takes_their_data() {
    // The third member has the highest position once, and the lowest once.
    for order in [
        ["alpha", "beta", "gamma"],
        ["beta", "gamma", "alpha"],
        ["gamma", "alpha", "beta"],
    ] {
        let mut nodes = Vec::new();
        for member in &order[..2] {
            start(&mut nodes, "three-restored", member).await;
        }
        nodes[0].0.wait_until_ready(PATIENCE).await.unwrap();
        nodes[0].0.put("next", "acknowledged").await.unwrap();
        let selected = value(&nodes[0].0, "key").await;
        start(&mut nodes, "three-restored", order[2]).await;
        assert_eq!(value(&nodes[2].0, "key").await, selected);
        nodes.remove(0).0.shutdown().await.unwrap();
        assert_eq!(value(&nodes[1].0, "next").await.as_deref(), Some("acknowledged"));
        for (node, _root) in nodes {
            node.shutdown().await.unwrap();
        }
    }
}

/// Repeats a read until the cluster answers it.
async fn value(node: &Concord, key: &str) -> Option<String> {
    let read = async {
        loop {
            match node.get(key).await {
                Ok(found) => return found.as_ref().map(|found| found.text().unwrap().to_owned()),
                Err(_) => tokio::task::yield_now().await,
            }
        }
    };
    tokio::time::timeout(PATIENCE, read).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_continue_with_the_latest_acknowledged_write() {
    for (name, order, expected) in [
        ("three-stopped", ["gamma", "alpha", "beta"], "without gamma"),
        // `beta` has the longest log, with writes that a later leader has replaced.
        ("three-killed", ["beta", "gamma", "alpha"], "acknowledged"),
    ] {
        let mut nodes = start_three(name, order).await;
        nodes[0].0.wait_until_ready(PATIENCE).await.unwrap();
        assert!(!nodes[0].0.service().node().status().changing_members);
        let mut histories = Vec::new();
        for (node, _) in &nodes {
            assert_eq!(value(node, "key").await.as_deref(), Some(expected), "{name}");
            assert_eq!(value(node, "lost").await, None);
            histories.push(history(&node.service().node().published().view));
        }
        let node = nodes[0].0.service().node();
        let cluster_id = node.status().cluster_id.unwrap().try_into().unwrap();
        let records = crate::members::read(&node.published().view, cluster_id);
        let mut names: Vec<&str> = records.iter().map(|record| record.name.as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, ["alpha", "beta", "gamma"]);
        assert!(histories.iter().all(|history| *history == histories[0]));
        // As soon as one node is ready, a majority suffices.
        nodes.pop().unwrap().0.shutdown().await.unwrap();
        assert_eq!(value(&nodes[0].0, "key").await.as_deref(), Some(expected));
        for (node, _root) in nodes {
            node.shutdown().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_learner_a_long_key_and_a_log_in_its_own_directory_are_adopted() {
    for (name, is_voter) in [("voter", true), ("learner", false)] {
        let (root, elsewhere) = (
            unpack(&format!("with-learner/{name}")),
            tempfile::tempdir().unwrap(),
        );
        let (root, wal_dir) = (root.path(), elsewhere.path().join("wal"));
        fs::rename(root.join("member/wal"), &wal_dir).unwrap();
        assert!(adopted(root).is_err());
        let wal_dir = Some(wal_dir.as_path());
        let member = adopt_at(
            &Source {
                wal_dir,
                ..source(root)
            },
            |_| String::new(),
        );
        let member = member.unwrap().unwrap();
        assert_eq!((member.name.as_str(), member.voters), (name, 1));

        let peers = PeerConfig::new("127.0.0.1:0", Secret::new("a secret of tests in one process"));
        let db = Concord::open(Config::at(root).peers(peers)).await.unwrap();
        let node = db.service().node();
        let members = node.status().members;
        let own = members.iter().find(|found| found.node_id == member.node_id);
        assert_eq!((members.len(), own.unwrap().voter), (2, is_voter));
        let long = format!("long/{}", "k".repeat(2_000));
        assert!(node.published().view.contains_key(long.as_bytes()));
        db.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn one_of_three_members_continues_alone_if_it_is_forced_to() {
    let root = unpack("three-killed/gamma");
    let forced = Source {
        force_new_cluster: true,
        ..source(root.path())
    };
    assert_eq!(adopt_at(&forced, |_| String::new()).unwrap().unwrap().voters, 1);
    let db = Concord::open(Config::at(root.path())).await.unwrap();
    assert_eq!(value(&db, "key").await.as_deref(), Some("acknowledged"));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn only_an_empty_cluster_takes_the_revisions_of_a_snapshot() {
    let converted = Converted::of_snapshot(restarted(), Path::new("")).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("import");
    fs::write(&path, converted.to_backup().unwrap()).unwrap();
    let import = async |db: &Concord| db.backups().restore_file(&path, RestoreOptions::default()).await;

    let db = Concord::open(Config::temporary()).await.unwrap();
    assert_eq!(import(&db).await.unwrap().revision, converted.view().revision());
    let view = db.backups().view("test").await.unwrap();
    assert_eq!(history(&view), history(&converted.view()));
    assert!(Policy::of(&view).requires_tokens() && Policy::of(&view).names().unwrap().len() == 4);
    db.shutdown().await.unwrap();

    let db = Concord::open(Config::temporary()).await.unwrap();
    for _ in 0..8 {
        db.put("own", "1").await.unwrap();
    }
    assert!(import(&db).await.unwrap_err().message().contains("without keys"));
    db.delete("own").await.unwrap();
    let used = db.revision();
    import(&db).await.unwrap();
    let view = db.backups().view("test").await.unwrap();
    assert_eq!(
        (view.compact_revision(), view.revision()),
        (used.next(), converted.store.view().revision())
    );
    db.shutdown().await.unwrap();
}
