//! The four rules of a directory (I34 to I37), each in the situations that break it most easily.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use concord_kv::config::AuditConfig;
use concord_kv::setup::Setup;
use concord_kv::{Concord, Config, PeerConfig, Secret};

use super::server::{
    Server, command, concord_as, connect, control, copy, files, health, hold_lock, pass, small_command,
};
use super::{config, fails, json, limit, ok, run, stderr};
use crate::process::{PATIENCE, concord, eventually, free_address};

const MIB: usize = 1 << 20;

pub(super) fn declare(dir: &Path, settings: &str) {
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join("concord.toml"), settings).unwrap();
}

fn backups_in(folder: &Path) -> usize {
    let names = fs::read_dir(folder).into_iter().flatten().flatten();
    names
        .filter(|it| it.path().extension().is_some_and(|end| end == "backup"))
        .count()
}

/// Puts a value that is not compressed, and returns the answer.
fn put_large(dir: &Path, key: &str, bytes: usize) -> String {
    let (mut stream, mut answer) = (connect(dir), String::new());
    let head = format!(
        "PUT /api/v1/kv/{key}?compress=false&timeout=1m HTTP/1.0\r\ncontent-type: application/octet-stream\r\n\
         content-length: {bytes}\r\n\r\n"
    );
    stream
        .write_all(&[head.as_bytes(), &vec![7; bytes]].concat())
        .unwrap();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[tokio::test]
async fn i34_no_takeover_and_no_start_with_defaults_ends_a_declaration() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let is_audited = |key: &str| ok(dir, "audit export").contains(key);
    declare(dir, "audit.enabled = true");
    Server::start(dir);
    let guest = Concord::open(config(dir)).await.unwrap();
    control(dir, "--stop");
    guest.put("takeover", 1).await.unwrap();
    guest.shutdown().await.unwrap();
    let write = async |config: Config, key: &str| {
        let db = Concord::open(config).await.unwrap();
        db.put(key, 1).await.unwrap();
        db.shutdown().await.unwrap();
    };
    write(Config::at(dir), "defaults").await;
    assert!(is_audited("takeover") && is_audited("defaults"));
    assert_eq!(health(dir, "program").0, 0);

    // The same holds for the declaration of a program, until that program changes it.
    fs::remove_file(dir.join("concord.toml")).unwrap();
    write(Config::at(dir), "deleted").await;
    write(Config::at(dir).audit(AuditConfig::new()), "own").await;
    write(Config::at(dir), "continued").await;
    write(Config::at(dir).declared(), "ended").await;
    assert_eq!(
        ["deleted", "own", "continued", "ended"].map(is_audited),
        [false, true, true, false]
    );
}

#[tokio::test]
async fn i34_a_start_with_only_a_capacity_uses_it_and_continues_the_safeguards() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let write = async |config: Config, key: &str, is_large: bool| {
        let db = Concord::open(config).await.unwrap();
        db.put(key, 1).await.unwrap();
        let limit = || db.statistics().unwrap().size.limit_bytes;
        let is_expected = |bytes: &u64| (*bytes > 128 << 20) == is_large;
        eventually(key, async || limit().filter(is_expected)).await;
        db.shutdown().await.unwrap();
    };
    let small = || Config::at(dir).memory_bytes(256 << 20);
    write(small().audit(AuditConfig::new()), "own", false).await;
    write(Config::at(dir).memory_bytes(512 << 20), "raised", true).await;
    write(Config::at(dir), "defaults", true).await;
    write(small(), "lowered", false).await;
    write(small().declared(), "ended", false).await;
    let lines = ok(dir, "audit export");
    assert_eq!(
        ["raised", "defaults", "lowered", "ended"].map(|key| lines.contains(key)),
        [true, true, true, false]
    );
}

#[tokio::test]
async fn i34_a_start_with_only_a_capacity_follows_each_edit_of_the_file() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    declare(dir, "audit.enabled = true");
    Server::start(dir);
    control(dir, "--stop");
    let write = async |key: &str| {
        let db = Concord::open(Config::at(dir).memory_bytes(256 << 20))
            .await
            .unwrap();
        db.put(key, 1).await.unwrap();
        db.shutdown().await.unwrap();
    };
    write("declared").await;
    declare(dir, "audit.enabled = false");
    write("edited").await;
    let lines = ok(dir, "audit export");
    assert_eq!(
        ["\"declared\"", "edited"].map(|key| lines.contains(key)),
        [true, false]
    );
}

/// Release 0.11.0 keeps `requires_tokens` in the record of a directory whose application has since run open.
#[tokio::test]
async fn a_command_does_not_close_the_store_of_an_open_application() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let is_closed = async || {
        let db = Concord::open(Config::at(dir)).await.unwrap();
        db.put("by the application", 1).await.unwrap();
        let is_closed = db.service().requires_tokens();
        db.shutdown().await.unwrap();
        is_closed
    };
    assert!(!is_closed().await);
    let path = dir.join("program.json");
    let mut record: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    record["program"]["requires_tokens"] = true.into();
    record["program"]["is_declared"] = true.into();
    fs::write(&path, record.to_string()).unwrap();

    ok(dir, "put command 1");
    assert!(!is_closed().await);
}

#[tokio::test]
async fn i34_a_start_with_only_a_mode_continues_the_safeguards() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let write = async |variable: (&str, &str), key: &str| {
        let variables = [("CONCORD_DATA_DIR", dir.to_str().unwrap()), variable];
        let db = Setup::from_variables(variables).unwrap().start().await.unwrap();
        db.put(key, 1).await.unwrap();
        db.shutdown().await.unwrap();
    };
    write(("CONCORD_AUDIT_ENABLED", "true"), "own").await;
    write(("CONCORD_AUTH_MODE", "on"), "protected").await;
    write(("CONCORD_AUTH_MODE", "off"), "opened").await;
    write(("CONCORD_AUDIT_ENABLED", "false"), "ended").await;
    let lines = ok(dir, "audit export");
    assert_eq!(
        ["protected", "opened", "ended"].map(|key| lines.contains(key)),
        [true, true, false]
    );
}

#[tokio::test]
async fn i34_a_member_takes_an_unused_store_over_and_refuses_a_used_one() {
    let root = tempfile::tempdir().unwrap();
    let (address, secret) = (
        free_address().to_string(),
        Secret::new("only for the tests of this file"),
    );
    let first = config(&root.path().join("first")).peers(PeerConfig::new(&address, secret.clone()));
    let first = Concord::open(first).await.unwrap();
    first.put("k", "of the cluster").await.unwrap();
    let member =
        |dir: &Path| config(dir).peers(PeerConfig::new("127.0.0.1:0", secret.clone()).join(&address));

    let used = &root.path().join("used");
    let server = Server::start(used);
    server.ask("POST kv/n/increment", "value");
    for is_running in [true, false] {
        let refused = Concord::open(member(used)).await.unwrap_err().to_string();
        assert!(
            refused.contains("peers.join") && refused.contains("clients have written"),
            "{refused}"
        );
        assert_eq!(ok(used, "get n"), "1\n", "{is_running}");
        drop(Server::start(used));
        control(used, "--stop");
    }

    let plain = Concord::open(config(&root.path().join("plain"))).await.unwrap();
    let refused = Concord::open(member(&root.path().join("plain")))
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("outside any cluster"), "{refused}");
    plain.shutdown().await.unwrap();

    let unused = &root.path().join("unused");
    let _script = Server::start(unused);
    let joined = Concord::open(member(unused)).await.unwrap();
    joined.wait_until_ready(PATIENCE).await.unwrap();
    assert!(!joined.is_guest());
    assert_eq!(Server::start(unused).ask("GET kv/k", "value"), "of the cluster");
    control(unused, "--stop");
    joined.shutdown().await.unwrap();
    first.shutdown().await.unwrap();
}

#[tokio::test]
async fn i34_a_copy_is_refused_until_its_move_is_accepted() {
    let root = tempfile::tempdir().unwrap();
    let [dir, test, backups] = &["data", "test", "backups"].map(|name| root.path().join(name));
    declare(dir, &format!("backup.dir = {backups:?}\nbackup.interval = '1h'"));
    Server::start(dir);
    control(dir, "--stop");
    copy(dir, test);
    let before = files(root.path());
    let refused = command(test, "1s").output().unwrap();
    assert!(
        stderr(&refused).contains("backup.dir") && stderr(&refused).contains("accept-move"),
        "{refused:?}"
    );
    let mut own = Config::at(test);
    own.backup.dir = Some(backups.clone());
    assert!(
        Concord::open(own)
            .await
            .unwrap_err()
            .to_string()
            .contains("is a copy")
    );
    let accept = || concord().arg("accept-move").arg(test).output().unwrap();
    assert!(stderr(&accept()).contains("still exists"));
    assert_eq!(health(test, "settings").0, 1);
    assert!(files(root.path()) == before);

    fs::remove_dir_all(dir).unwrap();
    assert!(accept().status.success());
    Server::start(test).ask("POST backups", "name");
    assert_eq!(backups_in(backups), 2);
}

#[tokio::test]
async fn i35_a_small_server_keeps_the_limit_protects_itself_and_gives_way() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    Server::start_by(&mut small_command(dir, 1_024), dir).ask("POST kv/n/increment", "value");
    let created = eventually("the store has a limit", async || limit(dir).as_u64()).await;
    control(dir, "--stop");

    // This memory holds 30 MiB.
    let small = Server::start_by(&mut small_command(dir, 160), dir);
    let mut answers = (0..40).map(|number| put_large(dir, &format!("k{number}"), MIB));
    let refused = answers.find(|answer| !answer.contains(" 200 ")).unwrap();
    assert!(
        refused.contains("server_memory") && refused.contains("more memory"),
        "{refused}"
    );
    assert_eq!(limit(dir), created);
    let (code, found) = health(dir, "settings");
    assert!(code == 1 && found.contains("too little memory"), "{found}");

    let large = Server::start(dir);
    small.ended().await;
    assert!(put_large(dir, "more", MIB).contains(" 200 "));
    assert_eq!(
        Server::start_by(&mut small_command(dir, 160), dir).process,
        large.process
    );
    assert_eq!(limit(dir), created);

    ok(dir, "cluster limit 16MiB");
    let full = put_large(dir, "beyond", MIB);
    assert!(
        full.contains("limits.memory_bytes") && full.contains("cluster limit"),
        "{full}"
    );
}

#[test]
fn i35_a_server_leaves_no_file_that_the_owner_of_the_directory_cannot_use() {
    let (owner, colleague) = (4_242, 4_243);
    let Some((mut of_owner, mut of_colleague)) = concord_as(owner).zip(concord_as(colleague)) else {
        return println!("SKIPPED: other users need root, and a program that they can run");
    };
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    chown(dir, Some(owner), Some(colleague)).unwrap();
    fs::set_permissions(dir, fs::Permissions::from_mode(0o770)).unwrap();
    of_colleague.arg("serve").arg(dir);
    let mut is_refused = || stderr(&of_colleague.output().unwrap()).contains("another user (uid 4242)");
    assert!(is_refused() && files(dir).is_empty());

    Server::start(dir).ask("POST kv/n/increment", "value");
    control(dir, "--stop");
    assert!(
        files(dir)
            .iter()
            .all(|(path, _)| path.metadata().unwrap().uid() == owner)
    );
    let mut share = std::process::Command::new("chmod");
    assert!(share.args(["-R", "g+rwX"]).arg(dir).status().unwrap().success());
    assert!(is_refused());
    let server = Server::start_by(of_owner.arg("serve").arg(dir), dir);
    assert_eq!(server.ask("POST kv/n/increment", "value"), 2);
}

#[test]
fn i35_a_server_lifts_the_soft_limits_and_the_score_of_its_starter() {
    let root = tempfile::tempdir().unwrap();
    let script =
        r#"trap '' CHLD; ulimit -S -t 100 && echo 900 > /proc/self/oom_score_adj && exec "$0" serve "$1""#;
    let mut starter = std::process::Command::new("sh");
    starter
        .args(["-c", script])
        .arg(concord().get_program())
        .arg(root.path());
    let server = Server::start_by(&mut starter, root.path());
    let read = |name| fs::read_to_string(server.in_proc(name)).unwrap();
    assert!(
        !read("limits")
            .lines()
            .any(|line| line.contains("cpu time") && line.contains(" 100 "))
    );
    // A container can forbid a score below its own.
    let own: i32 = fs::read_to_string("/proc/self/oom_score_adj")
        .unwrap()
        .trim()
        .parse()
        .unwrap();
    assert!(own > 0 || read("oom_score_adj").trim() == "0");
}

/// I36.
#[tokio::test]
async fn i36_every_owner_extends_leases_exactly_while_a_client_may_live() {
    let root = tempfile::tempdir().unwrap();
    let dirs = ["dead", "living", "plain"].map(|name| root.path().join(name));
    let mut living = None;
    for dir in &dirs {
        let (server, line) = (Server::start(dir), r#"POST locks/l {"ttl":8}"#);
        match dir.ends_with("plain") {
            true => server.ask(line, "lease"),
            false => server.ask_visibly(line, "lease"),
        };
        living = living.or_else(|| dir.ends_with("living").then(|| hold_lock(dir)));
        server.kill().await;
    }
    pass(9).await;
    let is_free = |dir: &Path| run(dir, "lock l --wait 0s -- true").status.success();
    assert_eq!(dirs.each_ref().map(|dir| is_free(dir)), [true, false, false]);
    assert_eq!(health(&dirs[0], "program").0, 0);
    drop(living);
}

/// Returns the files that the folder had. The folder itself stays the same.
fn replace_files(folder: &Path, new: Vec<(PathBuf, Vec<u8>)>) -> Vec<(PathBuf, Vec<u8>)> {
    let old = files(folder);
    for (path, _) in &old {
        fs::remove_file(path).unwrap();
    }
    for (path, bytes) in new {
        fs::write(path, bytes).unwrap();
    }
    old
}

#[tokio::test]
async fn i37_commands_finish_snapshots_and_scheduled_backups_and_health_checks_them() {
    let root = tempfile::tempdir().unwrap();
    let [dir, backups] = &["data", "backups"].map(|name| root.path().join(name));
    let mut program = Config::at(dir);
    (program.backup.dir, program.backup.continuous) = (Some(backups.clone()), true);
    program.backup.interval = Some(Duration::from_secs(1));
    program.snapshot.after_bytes = MIB as u64;
    let db = Concord::open(program).await.unwrap();
    db.put("large", vec![7_u8; 2 * MIB])
        .compress(false)
        .await
        .unwrap();
    db.shutdown().await.unwrap();
    assert!(
        files(&dir.join("snapshots"))
            .iter()
            .any(|(path, _)| path.extension().is_some_and(|it| it == "snap"))
    );
    let made = backups_in(backups);
    assert!(made > 0);

    pass(3).await;
    let revision = json(dir, "put k v").get("revision").cloned().unwrap();
    assert!(backups_in(backups) > made);
    let archive = health(dir, "archive").1;
    assert!(
        archive.starts_with("ok") && archive.contains(&revision.to_string()),
        "{archive}"
    );
    ok(dir, "backup create");
    pass(3).await;
    assert!(health(dir, "backups").1.contains("has the last revision"));

    // A server that is killed leaves its last writes out of the archive.
    let earlier = files(backups);
    ok(dir, "put k later");
    let complete = replace_files(backups, earlier);
    let (code, archive) = health(dir, "archive");
    assert!(code == 1 && archive.contains("lacks the writes"), "{archive}");
    replace_files(backups, complete);
    assert!(health(dir, "archive").1.starts_with("ok"));

    let unfinished = &root.path().join("unfinished");
    fs::create_dir(unfinished).unwrap();
    fs::write(unfinished.join("restoring"), "").unwrap();
    fails(unfinished, "get k", "a restore into it has not finished");

    for (path, mut bytes) in files(backups) {
        let middle = bytes.len() / 2;
        bytes.iter_mut().skip(middle).for_each(|byte| *byte = !*byte);
        fs::write(path, bytes).unwrap();
    }
    for check in ["backups", "archive"] {
        let (code, found) = health(dir, check);
        assert!(code == 1 && found.contains("degraded"), "{found}");
    }
    fails(dir, "health", "degraded");
}

#[tokio::test]
async fn i37_health_fails_while_a_declared_folder_is_lost_or_replaced() {
    let cases = [
        ("interval = '1h'", &["backups"][..]),
        ("continuous = true", &["archive"]),
        ("interval = '1h'\ncontinuous = true", &["backups", "archive"]),
    ];
    for (settings, checks) in cases {
        let root = tempfile::tempdir().unwrap();
        let [dir, backups, away] = &["data", "backups", "away"].map(|name| root.path().join(name));
        declare(dir, &format!("[backup]\ndir = '../backups'\n{settings}"));
        let server = Server::start(dir);
        server.ask_visibly("POST kv/n/increment", "value");
        server.end_with_container().await;
        let assert_degraded = || {
            for check in checks {
                let (code, found) = health(dir, check);
                assert!(code == 1 && found.contains("degraded"), "{settings}: {found}");
            }
        };
        assert_eq!(health(dir, "backups").0, 0, "{settings}");
        fs::rename(backups, away).unwrap();
        assert_degraded();
        // Like a mount point without its volume.
        fs::create_dir(backups).unwrap();
        assert_degraded();
        control(dir, "--stop");
        fs::rename(away, backups).unwrap();
        assert_eq!(health(dir, "backups").0, 0, "{settings}");
    }
}

#[tokio::test]
async fn i37_the_end_of_a_container_leaves_the_backup_and_the_archive_complete() {
    let root = tempfile::tempdir().unwrap();
    let [dir, backups] = &["data", "backups"].map(|name| root.path().join(name));
    declare(
        dir,
        "[backup]\ndir = '../backups'\ninterval = '1h'\ncontinuous = true",
    );
    let server = Server::start(dir);
    server.ask_visibly("POST kv/n/increment", "value");
    server.end_with_container().await;
    assert_eq!(backups_in(backups), 1);
    let (code, archive) = health(dir, "archive");
    assert!(code == 0 && archive.starts_with("ok"), "{archive}");

    // A client that does not wait leaves the work to the next start.
    Server::start(dir).kill().await;
    replace_files(backups, Vec::new());
    fs::remove_file(dir.join("http.sock")).unwrap();
    let server = Server::start(dir);
    eventually("the backup exists", async || {
        (backups_in(backups) == 1).then_some(())
    })
    .await;
    server.kill().await;
}
