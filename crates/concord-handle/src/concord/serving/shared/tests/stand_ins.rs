//! I30: guests, stand-ins and readers beside the record of a program.

use concord_core::ids::LeaseId;
use concord_node::directory::ProgramState;

use super::*;

const MIB: u64 = 1 << 20;
const READ: Opener = Opener::Read { accepts_old: false };

fn limit(db: &Concord) -> Option<u64> {
    db.statistics().unwrap().size.limit_bytes
}

fn audit_log(dir: &Path) -> String {
    let files = fs::read_dir(dir.join("audit")).unwrap();
    files
        .filter_map(|file| fs::read_to_string(file.unwrap().path()).ok())
        .collect()
}

fn change_record(dir: &Path, change: impl FnOnce(&mut serde_json::Value)) {
    let path = dir.join("program.json");
    let mut record = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    change(&mut record);
    fs::write(path, record.to_string()).unwrap();
}

/// Waits until a time has passed.
async fn pass(time: Duration) {
    let end = tokio::time::Instant::now() + time;
    until(async || tokio::time::Instant::now() > end).await;
}

#[tokio::test]
async fn a_guest_keeps_the_capacity_and_the_audit_log_and_a_start_changes_them() {
    let dir = tempfile::tempdir().unwrap();
    let program = config(dir.path())
        .memory_bytes(256 * MIB)
        .audit(AuditConfig::new());
    let mut owner = Concord::open(program).await.unwrap();
    until(async || limit(&owner).is_some()).await;
    let capacity = limit(&owner);
    for memory in [1_024 * MIB, 160 * MIB] {
        let guest = Concord::open(config(dir.path()).memory_bytes(memory))
            .await
            .unwrap();
        owner.shutdown().await.unwrap();
        until(async || !guest.is_guest()).await;
        guest.put(format!("by {memory}"), 1).await.unwrap();
        // A node compares the capacities once a second.
        pass(Duration::from_millis(1_200)).await;
        assert_eq!(limit(&guest), capacity);
        until(async || audit_log(dir.path()).contains(&format!("by {memory}"))).await;
        owner = guest;
    }
    owner.shutdown().await.unwrap();

    let program = Concord::open(config(dir.path()).memory_bytes(512 * MIB).declared())
        .await
        .unwrap();
    until(async || limit(&program) > capacity).await;
    program.shutdown().await.unwrap();
    let command = open_command(config(dir.path())).await.unwrap();
    command.put("unaudited", 1).await.unwrap();
    command.shutdown().await.unwrap();
    assert!(!audit_log(dir.path()).contains("unaudited"));
}

#[tokio::test]
async fn a_process_that_cannot_hold_the_store_leaves_the_lock_and_says_why() {
    let dir = tempfile::tempdir().unwrap();
    let owner = Concord::open(config(dir.path()).memory_bytes(1_024 * MIB))
        .await
        .unwrap();
    let small = || config(dir.path()).memory_bytes(128 * MIB);
    let guest = Concord::open(small()).await.unwrap();
    // The capacity of 128 MiB is 24 MiB.
    for number in 0..26 {
        let value = vec![0_u8; 1_000_000];
        owner
            .put(format!("k{number}"), value)
            .compress(false)
            .await
            .unwrap();
    }
    owner.shutdown().await.unwrap();
    until(async || {
        let error = guest
            .put("n", 2)
            .timeout(Duration::from_millis(100))
            .await
            .unwrap_err();
        error.message().contains("too large for the 128 MiB")
    })
    .await;
    let refused = Concord::open(small().stand_in()).await.unwrap_err();
    assert!(refused.to_string().contains("limits.memory_bytes"), "{refused}");
    let owner = open(dir.path()).await;
    guest.put("n", 3).await.unwrap();
    assert!(!owner.is_guest());
    guest.shutdown().await.unwrap();
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_damaged_or_newer_record_leaves_a_command_reading_and_stops_no_program() {
    let dir = tempfile::tempdir().unwrap();
    for (record, named) in [("", "is damaged"), (r#"{"format":2}"#, "later release")] {
        let program = open(dir.path()).await;
        program.put("k", 1).await.unwrap();
        program.shutdown().await.unwrap();
        open_command(config(dir.path()))
            .await
            .unwrap()
            .shutdown()
            .await
            .unwrap();
        fs::write(dir.path().join("program.json"), record).unwrap();
        let refused = open_command(config(dir.path())).await.unwrap_err();
        assert!(refused.to_string().contains(named), "{refused}");
        let reader = Concord::open_as(config(dir.path()), READ).await.unwrap();
        assert_eq!(
            (number(&reader.db, "k").await, reader.program),
            (1, ProgramState::Unknown)
        );
        assert_eq!(
            reader.db.put("k", 2).await.unwrap_err().kind(),
            ErrorKind::Unsupported
        );
        reader.db.shutdown().await.unwrap();
    }
    open(dir.path()).await.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_folders_decide_in_the_directory_of_an_earlier_release() {
    let dir = tempfile::tempdir().unwrap();
    let forget = || fs::remove_file(dir.path().join("program.json")).unwrap();
    open(dir.path()).await.shutdown().await.unwrap();
    forget();
    let command = open_command(config(dir.path())).await.unwrap();
    command.put("k", 1).await.unwrap();
    command.shutdown().await.unwrap();
    let mut archiving = config(dir.path());
    archiving.backup.continuous = true;
    let audited = config(dir.path()).audit(AuditConfig::new());
    for (program, named) in [(archiving, "backup.continuous"), (audited, "audit.enabled")] {
        let program = Concord::open(program).await.unwrap();
        program.put("k", 2).await.unwrap();
        program.shutdown().await.unwrap();
        forget();
        let refused = open_command(config(dir.path())).await.unwrap_err();
        assert!(refused.to_string().contains(named), "{refused}");
    }
}

#[tokio::test]
async fn a_reader_that_follows_is_never_stale_and_invents_no_revision() {
    let dir = tempfile::tempdir().unwrap();
    let program = open(dir.path()).await;
    let stored = program
        .put("brief", 1)
        .ttl(Duration::from_secs(2))
        .await
        .unwrap()
        .revision;
    program.shutdown().await.unwrap();
    pass(Duration::from_millis(2_500)).await;
    let once = Concord::open_as(config(dir.path()), READ).await.unwrap().db;
    assert!(!once.exists("brief").await.unwrap().data);
    let follower = Concord::open_as(config(dir.path()), Opener::Follow)
        .await
        .unwrap()
        .db;
    let mut watcher = follower.watch().await.unwrap();
    assert!(follower.exists("brief").await.unwrap().revision <= stored.next());
    for count in 1..=2 {
        let command = open_command(config(dir.path())).await.unwrap();
        command.increment("n", 1).await.unwrap();
        command.shutdown().await.unwrap();
        assert_eq!(number(&follower, "n").await, count);
    }
    let mut versions = Vec::new();
    while versions.len() < 2 {
        let events = watcher.next().await.unwrap().unwrap().events;
        versions.extend(events.into_iter().filter_map(|event| Some(event.record?.version)));
    }
    assert_eq!(versions, [1, 2]);
    once.shutdown().await.unwrap();
    follower.shutdown().await.unwrap();
}

/// Leaves a lease of five seconds in a store, lets more than that pass, and returns whether the next start finds it.
async fn outlasts_a_stop(dir: &Path, before_start: impl FnOnce()) -> bool {
    let (program, ttl) = (open(dir).await, Duration::from_secs(5));
    let lease: LeaseId = program.lease_grant(ttl).await.unwrap().id;
    program.shutdown().await.unwrap();
    pass(ttl + ttl / 4).await;
    before_start();
    let program = open(dir).await;
    let is_there = program.lease_info(lease).await.is_ok();
    program.shutdown().await.unwrap();
    is_there
}

#[tokio::test]
async fn the_time_off_counts_only_if_no_holder_can_be_alive() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [plain, with_guest, with_listener] = dirs.each_ref().map(tempfile::TempDir::path);
    let mut guest = None;
    let outlasts = tokio::join!(
        outlasts_a_stop(plain, || ()),
        outlasts_a_stop(with_guest, || guest =
            concord_node::directory::GuestLock::take(with_guest)),
        outlasts_a_stop(with_listener, || change_record(
            with_listener,
            |it| it["has_remote_holders"] = true.into()
        )),
    );
    assert_eq!(outlasts, (false, true, true));
}

#[tokio::test]
async fn a_stand_in_hands_the_directory_to_the_program() {
    let dir = tempfile::tempdir().unwrap();
    let audited = || config(dir.path()).audit(AuditConfig::new());
    Concord::open(audited()).await.unwrap().shutdown().await.unwrap();
    let job = Concord::open(Config::at(dir.path()).stand_in()).await.unwrap();
    let lock = job.lock("report").ttl(TIMEOUT).acquire().await.unwrap();
    lock.put("before", 1).await.unwrap();
    let program = Concord::open(audited()).await.unwrap();
    lock.put("after", 1).await.unwrap();
    assert!(!program.is_guest());
    job.shutdown().await.unwrap();
    program.shutdown().await.unwrap();
    assert!(
        ["before", "after"]
            .iter()
            .all(|key| audit_log(dir.path()).contains(key))
    );
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_access_list_gives_the_socket_only_to_its_writers() {
    use rustix::fs::{XattrFlags, lgetxattr, setxattr};

    // The owner, the user 4242, the group, the mask and all others.
    let list = |permissions: [u8; 5]| {
        let entries =
            [0x01, 0x02, 0x04, 0x10, 0x20]
                .into_iter()
                .zip(permissions)
                .map(|(tag, permissions)| {
                    let id: u32 = if tag == 0x02 { 4_242 } else { u32::MAX };
                    [[tag, 0, permissions, 0], id.to_le_bytes()].concat()
                });
        [vec![2, 0, 0, 0]]
            .into_iter()
            .chain(entries)
            .collect::<Vec<_>>()
            .concat()
    };
    let (dir, name) = (tempfile::tempdir().unwrap(), "system.posix_acl_access");
    match setxattr(dir.path(), name, &list([7, 7, 5, 7, 0]), XattrFlags::empty()) {
        // This file system has no lists, so none can mislead an owner.
        Err(rustix::io::Errno::NOTSUP) => return,
        set => set.unwrap(),
    }
    let (owner, mut found) = (open(dir.path()).await, [0; 256]);
    let length = lgetxattr(dir.path().join(SOCKET), name, &mut found).unwrap();
    assert_eq!(found[..length], list([6, 6, 0, 6, 0]));
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_node_answers_another_view_and_stops_if_that_has_taken_over() {
    let dir = tempfile::tempdir().unwrap();
    let (owner, sign) = (open(dir.path()).await, dir.path().join("running.json"));
    owner.put("k", 1).await.unwrap();
    let question = dir.path().join("running.ask");
    fs::write(&question, "").unwrap();
    until(async || !question.exists()).await;

    let other = r#"{"start":1,"process":77,"is_command":false,"view":{"boot_id":"elsewhere","device":1}}"#;
    fs::write(&sign, other).unwrap();
    let reason = owner.stopped().await.unwrap();
    assert!(matches!(reason, StopReason::Storage { .. }), "{reason:?}");
    drop(owner.shutdown().await);
    assert_eq!(fs::read_to_string(&sign).unwrap(), other);

    // That process answers, as a node does.
    let answer = until(async || {
        drop(fs::remove_file(&question));
        false
    });
    let refusals = async {
        for refused in [
            Concord::open(Config::at(dir.path())).await.unwrap_err(),
            Concord::open(config(dir.path())).await.unwrap_err(),
            Concord::open_as(config(dir.path()), READ).await.unwrap_err(),
        ] {
            assert_eq!(refused.kind(), OpenErrorKind::InUse);
            assert!(
                refused
                    .to_string()
                    .contains("process 77 runs in it through another mount"),
                "{refused}"
            );
        }
    };
    tokio::select! {
        biased;
        // The answers have no end.
        () = answer => {}
        () = refusals => {}
    }
    let program = open(dir.path()).await;
    assert_eq!(number(&program, "k").await, 1);
    program.shutdown().await.unwrap();
}
