//! Owners and guests in one process: each handle opens the lock file itself, so they exclude each other as processes do.

#![cfg(unix)]

mod stand_ins;

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use concord_core::options::ReadPlan;
use concord_core::wire::Wire as _;
use concord_node::OpenErrorKind;
use concord_node::config::{AuditConfig, AuditSync, PeerConfig, Secret};
use concord_remote::socket::{SocketLink, Step, VERSION};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::directory::{RECORD, SOCKET};
use super::*;
use crate::error::ErrorKind;

const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn config(path: &Path) -> Config {
    let mut config = Config::at(path).shared().request_timeout(TIMEOUT);
    config.log.segment_bytes = 1 << 20;
    config
}

pub(super) async fn open(path: &Path) -> Concord {
    Concord::open(config(path)).await.unwrap()
}

async fn open_command(config: Config) -> Result<Concord, OpenError> {
    Ok(Concord::open_as(config, Opener::Command).await?.db)
}

pub(super) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    let polling = async {
        while !holds().await {
            ticks.tick().await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.unwrap();
}

pub(super) async fn number(db: &Concord, key: &str) -> i64 {
    db.get(key).await.unwrap().data.unwrap().to_doc().unwrap()
}

fn guests(owner: &Concord) -> usize {
    owner.running().connections("guests").unwrap().0
}

/// Returns a connection that the owner has greeted.
async fn raw(path: &Path) -> os::Stream {
    let mut stream = os::connect(path, SOCKET).await.unwrap();
    SocketLink::default()
        .greet(&mut stream, false)
        .await
        .unwrap()
        .unwrap();
    stream
}

#[tokio::test]
async fn a_guest_keeps_its_writes_watch_mirror_and_lock_through_two_handovers() {
    let dir = tempfile::tempdir().unwrap();
    let (first, second, third) = (
        open(dir.path()).await,
        open(dir.path()).await,
        open(dir.path()).await,
    );
    assert!(!first.is_guest() && second.is_guest() && third.is_guest());
    let mut watchers = [
        second.watch().key("n").await.unwrap(),
        third.watch().key("n").await.unwrap(),
    ];
    let mirror = second.mirror::<i64>("n").await.unwrap();
    let held = second.lock("l").ttl(TIMEOUT).acquire().await.unwrap();
    let other = third.lock("m").ttl(TIMEOUT).acquire().await.unwrap();
    let count = async |db: &Concord| {
        for _ in 0..20 {
            db.increment("n", 1).await.unwrap();
        }
    };
    let ((), (), stopped) = tokio::join!(count(&second), count(&third), first.shutdown());
    stopped.unwrap();
    assert_eq!(number(&third, "n").await, 40);
    assert!(second.is_guest() != third.is_guest() && held.is_held() && other.is_held());
    for watcher in &mut watchers {
        for version in 1..=40 {
            let batch = watcher.next().await.unwrap().unwrap();
            assert_eq!(batch.events[0].record.as_ref().unwrap().version, version);
        }
    }
    assert_eq!(
        mirror.reached(third.revision()).await.unwrap().get("").unwrap(),
        Some(&40)
    );

    // The guest that has taken over has the methods of a node, releases its lock, and hands over in turn.
    let (owner, last, name) = if third.is_guest() {
        (second, third, "l")
    } else {
        (third, second, "m")
    };
    assert!(owner.status().is_ok() && last.status().is_err());
    owner.shutdown().await.unwrap();
    assert_eq!(owner.stopped().await.unwrap(), StopReason::Shutdown);
    assert_eq!(owner.get("n").await.unwrap_err().kind(), ErrorKind::ShuttingDown);
    assert!(last.lock(name).try_acquire().await.unwrap().is_some());
    last.shutdown().await.unwrap();
    Concord::open(Config::at(dir.path()))
        .await
        .unwrap()
        .shutdown()
        .await
        .unwrap();
}

#[tokio::test]
async fn without_the_setting_a_second_process_is_told_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let alone = Concord::open(Config::at(dir.path())).await.unwrap();
    let refused = Concord::open(config(dir.path())).await.unwrap_err();
    assert_eq!(refused.kind(), OpenErrorKind::InUse);
    assert!(refused.to_string().contains("CONCORD_SHARED"), "{refused}");
    assert!(!dir.path().join(SOCKET).exists());
    alone.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_long_path_a_stale_socket_and_a_deleted_socket_work() {
    let dir = tempfile::tempdir().unwrap();
    let path = match cfg!(target_os = "linux") {
        true => dir.path().join("d".repeat(200)),
        false => dir.path().to_owned(),
    };
    fs::create_dir_all(&path).unwrap();
    drop(os::Listener::bind(&path, SOCKET).unwrap());
    let owner = open(&path).await;
    fs::remove_file(path.join(SOCKET)).unwrap();
    let guest = open(&path).await;
    guest.put("k", 1).await.unwrap();
    assert!(guest.is_guest() && number(&owner, "k").await == 1);
    drop(guest);
    until(async || guests(&owner) == 0).await;
    owner.shutdown().await.unwrap();
    assert!(!path.join(SOCKET).exists());
}

#[tokio::test]
async fn the_socket_admits_those_who_may_write_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let set = |mode| fs::set_permissions(dir.path(), fs::Permissions::from_mode(mode)).unwrap();
    let mode = || fs::metadata(dir.path().join(SOCKET)).unwrap().mode() & 0o777;
    set(0o755);
    let owner = open(dir.path()).await;
    assert_eq!(mode(), 0o600);
    set(0o775);
    until(async || mode() == 0o660).await;
    set(0o500);
    // Root may write every directory.
    if os::check_writable(dir.path()).is_err() {
        let refused = Concord::open(config(dir.path())).await.unwrap_err();
        assert!(refused.to_string().contains("cannot write it"), "{refused}");
    }
    set(0o700);
    owner.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_held_lock_without_an_answer_is_never_taken_and_its_holder_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let lock = Directory::create(dir.path()).unwrap().lock().unwrap().unwrap();
    let refusal = async || {
        let refused = Concord::open(config(dir.path())).await.unwrap_err();
        assert_eq!(refused.kind(), OpenErrorKind::InUse);
        refused.to_string()
    };
    lock.change_record(|record| record.boot_id = Some("elsewhere".to_owned()));
    assert!(refusal().await.contains("another machine"));
    let _paused = os::Listener::bind(dir.path(), SOCKET).unwrap();
    let said = refusal().await;
    assert!(
        said.contains(&format!("(process {}) has not answered", std::process::id())),
        "{said}"
    );
    assert!(dir.path().join(SOCKET).exists() && !dir.path().join("identity").exists());
}

#[tokio::test]
async fn a_guest_that_cannot_run_the_node_leaves_the_lock_alone_and_says_why() {
    let dir = tempfile::tempdir().unwrap();
    let peers = PeerConfig::new("127.0.0.1:0", Secret::new("only for the tests of this file"));
    let member = config(dir.path()).peers(peers);
    let (owner, guest) = (
        Concord::open(member.clone()).await.unwrap(),
        open(dir.path()).await,
    );
    let node_id = owner.node_id();
    guest.put("n", 1).await.unwrap();
    owner.shutdown().await.unwrap();
    until(async || {
        let error = guest
            .put("n", 2)
            .timeout(Duration::from_millis(100))
            .await
            .unwrap_err();
        !error.may_have_written() && error.message().contains("settings for peers")
    })
    .await;
    let refused = open_command(Config::at(dir.path())).await.unwrap_err();
    assert!(refused.to_string().contains("a command never runs"), "{refused}");
    let owner = Concord::open(member).await.unwrap();
    assert_eq!((owner.node_id(), number(&guest, "n").await), (node_id, 1));
    owner.shutdown().await.unwrap();
    guest.shutdown().await.unwrap();

    fs::write(
        dir.path().join(RECORD),
        r#"{"machine_version":255,"of_a_later_release":1}"#,
    )
    .unwrap();
    let refused = Concord::open(config(dir.path())).await.unwrap_err();
    assert_eq!(refused.kind(), OpenErrorKind::NewerVersion);
}

#[tokio::test]
async fn a_command_creates_no_store_and_gives_the_directory_to_a_program() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("missing");
    let unfinished = tempfile::tempdir().unwrap();
    let mut failing = config(unfinished.path());
    failing.allow_new_cluster = Some(false);
    Concord::open(failing).await.unwrap_err();
    for path in [dir.path(), &missing, unfinished.path()] {
        let refused = open_command(config(path)).await.unwrap_err();
        assert!(refused.to_string().contains("has no store"), "{refused}");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    open(dir.path()).await.shutdown().await.unwrap();

    let command = open_command(config(dir.path())).await.unwrap();
    let mut watcher = command.watch().await.unwrap();
    let program = open(dir.path()).await;
    until(async || !program.is_guest()).await;
    let written = program.put("k", 1).await.unwrap();
    assert_eq!(watcher.next().await.unwrap().unwrap().revision, written.revision);
    program.shutdown().await.unwrap();
    assert_eq!(number(&command, "k").await, 1);
    command.shutdown().await.unwrap();
}

#[tokio::test]
async fn tokens_apply_before_and_after_a_takeover_and_the_audit_log_names_the_guest() {
    let dir = tempfile::tempdir().unwrap();
    let mut audit = AuditConfig::default();
    audit.sync = AuditSync::Strict;
    let config = config(dir.path()).with_auth().audit(audit);
    let owner = Concord::open(config.clone()).await.unwrap();
    let guest = Concord::open(config).await.unwrap();
    let token = guest.create_token().role("viewer").await.unwrap();
    let (viewer, nobody) = (guest.as_principal(token.secret.expose()), guest.as_principal(""));
    let check = async || {
        guest.put("k", 1).await.unwrap();
        assert_eq!(number(&viewer, "k").await, 1);
        assert_eq!(viewer.put("k", 2).await.unwrap_err().kind(), ErrorKind::Forbidden);
        let backup = viewer.backups().list().await;
        assert_eq!(backup.unwrap_err().kind(), ErrorKind::Forbidden);
        assert_eq!(nobody.get("k").await.unwrap_err().kind(), ErrorKind::Unauthorized);
        assert_eq!(viewer.shutdown().await.unwrap_err().kind(), ErrorKind::Forbidden);
    };
    check().await;
    owner.shutdown().await.unwrap();
    until(async || !guest.is_guest()).await;
    check().await;
    guest.shutdown().await.unwrap();

    let files = fs::read_dir(dir.path().join("audit")).unwrap();
    let log: String = files
        .filter_map(|file| fs::read_to_string(file.unwrap().path()).ok())
        .collect();
    let user = fs::metadata(dir.path()).unwrap().uid();
    let named = format!(r#""guest":{{"user":{user},"process":{}}}"#, std::process::id());
    let puts: Vec<bool> = (log.lines().filter(|line| line.contains(r#""operation":"put""#)))
        .map(|line| line.contains(&named))
        .collect();
    assert_eq!(puts, [true, true, false, false], "{log}");
}

#[tokio::test]
async fn garbage_and_a_guest_that_stops_reading_end_only_their_own_connections() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = (open(dir.path()).await, open(dir.path()).await);
    let value: Vec<u8> = (0..1 << 20).map(|at: u32| at.to_le_bytes()[1]).collect();
    guest.put("large", value.clone()).await.unwrap();

    let mut later = os::connect(dir.path(), SOCKET).await.unwrap();
    later.write_all(&[VERSION + 1, 0]).await.unwrap();
    let mut said = Vec::new();
    later.read_to_end(&mut said).await.unwrap();
    assert!(String::from_utf8_lossy(&said).contains("not of version 2"));

    // No step, an unknown step, a token beyond the end, and a length of 4 GiB without its bytes.
    let head = |length: u32| [[0, 0, 0, 1], [0, 0, 1, 0], length.to_be_bytes()].concat();
    let mut streams = Vec::new();
    for (length, body) in [
        (0, &b""[..]),
        (3, b"\x09\0\0"),
        (4, b"\0\xff\xffx"),
        (u32::MAX, b"x"),
    ] {
        let mut stream = raw(dir.path()).await;
        stream.write_all(&[&head(length), body].concat()).await.unwrap();
        streams.push(stream);
    }
    let (mut deaf, mut calls) = (raw(dir.path()).await, Vec::new());
    let plan = ReadPlan::new(concord_core::options::ReadConsistency::Leader, TIMEOUT);
    let plan = (plan.consistency, (plan.min_revision, plan.max_staleness));
    let get = (
        2_u64,
        (plan, (crate::Key::new("large").unwrap(), None::<crate::Revision>)),
    )
        .to_wire();
    (1..200).for_each(|id| Step::Call.write(id, TIMEOUT, None, &get, &mut calls));
    deaf.write_all(&calls).await.unwrap();

    assert_eq!(
        guest.get("large").await.unwrap().data.unwrap().bytes()[..],
        value[..]
    );
    until(async || guests(&owner) == 1).await;
    assert_eq!(guest.increment("n", 1).await.unwrap().value, 1);
    guest.shutdown().await.unwrap();
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_memory_of_the_node_limits_its_guests() {
    let dir = tempfile::tempdir().unwrap();
    let owner = Concord::open(config(dir.path()).memory_bytes(128 << 20))
        .await
        .unwrap();
    assert_eq!(owner.running().connections("guests"), Some((0, 32)));
    let mut streams = Vec::new();
    for _ in 0..32 {
        streams.push(raw(dir.path()).await);
    }
    let refused = Concord::open(config(dir.path())).await.unwrap_err();
    assert!(refused.to_string().contains("has 32 guests"), "{refused}");
    streams.pop();
    until(async || guests(&owner) == 31).await;
    let guest = open(dir.path()).await;
    // These are more calls than one guest may have in flight.
    let calls = (0..1_000).map(|_| guest.increment("n", 1).into_future());
    futures::future::try_join_all(calls).await.unwrap();
    assert_eq!(number(&owner, "n").await, 1_000);
    guest.shutdown().await.unwrap();
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_dropped_watch_ends_at_the_owner() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, guest) = (open(dir.path()).await, open(dir.path()).await);
    let (idle, mut waiting) = (guest.watch().await.unwrap(), guest.watch().await.unwrap());
    assert!(waiting.next().now_or_never().is_none());
    assert_eq!(owner.watchers().unwrap().len(), 2);
    drop((idle, waiting));
    until(async || owner.watchers().unwrap().is_empty()).await;
    guest.shutdown().await.unwrap();
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_watch_ends_with_an_error_if_the_next_owner_has_another_store() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let link = dir.path().join("data");
    let (old, new) = (open(&dir.path().join("old")).await, open(other.path()).await);
    std::os::unix::fs::symlink(dir.path().join("old"), &link).unwrap();
    let guest = open(&link).await;
    let mut watcher = guest.watch().await.unwrap();
    new.put("k", 1).await.unwrap();
    fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink(other.path(), &link).unwrap();
    old.shutdown().await.unwrap();
    assert_eq!(
        watcher.next().await.unwrap().unwrap_err().kind(),
        ErrorKind::FutureRevision
    );
    guest.shutdown().await.unwrap();
    new.shutdown().await.unwrap();
}

/// A guest of release 0.6.0 sends and expects these bytes, and its owner writes this record.
#[tokio::test]
async fn the_greeting_and_the_record_of_the_first_release_stay() {
    let dir = tempfile::tempdir().unwrap();
    let owner = open(dir.path()).await;
    let (mut stream, mut frame) = (os::connect(dir.path(), SOCKET).await.unwrap(), [0; 33]);
    stream.write_all(&[1, 1]).await.unwrap();
    stream.read_exact(&mut frame).await.unwrap();
    let cluster_id = owner.status().unwrap().cluster_id.unwrap();
    assert_eq!(
        frame[..],
        [
            &b"\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\x10"[..],
            &cluster_id.to_be_bytes()
        ]
        .concat()
    );
    owner.shutdown().await.unwrap();

    let released =
        r#"{"process":7,"boot_id":"b","is_starting":false,"node_id":3,"machine_version":7,"is_member":true}"#;
    fs::write(dir.path().join(RECORD), released).unwrap();
    assert_eq!(
        serde_json::to_string(&Directory::at(dir.path()).record()).unwrap(),
        released
    );
}
