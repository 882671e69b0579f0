//! `concord mirror`: its file and its command, through failures of all kinds.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::time::{Duration, Instant};

use super::{Background, Setup};
use crate::process::eventually;

#[tokio::test]
async fn a_new_file_is_private_and_an_existing_one_keeps_its_mode_owner_and_link() {
    let setup = Setup::new().await;
    setup.ok("put app/db/host one");
    fs::create_dir(setup.path("real")).unwrap();
    symlink("real/target", setup.path("app.json")).unwrap();
    let line = "mirror app.json --prefix app/ --once -- echo ran";
    let target = setup.path("real/target");
    let facts = || fs::metadata(&target).unwrap();
    assert_eq!(setup.ok(line), "ran\n");
    assert_eq!(
        setup.read("real/target"),
        "{\n  \"db\": {\n    \"host\": \"one\"\n  }\n}\n"
    );
    assert_eq!(facts().mode() & 0o777, 0o600);

    fs::set_permissions(&target, Permissions::from_mode(0o664)).unwrap();
    if rustix::process::geteuid().is_root() {
        chown(&target, Some(65_534), Some(65_534)).unwrap();
    }
    let before = facts();
    assert_eq!(setup.ok(line), "ran\n", "the command runs at each start");
    assert_eq!(facts().ino(), before.ino());

    setup.write(
        "real/.target.AbCd1234.concord.tmp",
        "what a killed process has left",
    );
    setup.ok("put app/db/host two");
    setup.ok(line);
    assert!(setup.read("app.json").contains("two") && setup.path("app.json").is_symlink());
    assert_ne!(facts().ino(), before.ino());
    assert_eq!(
        (facts().mode(), facts().uid(), facts().gid()),
        (before.mode(), before.uid(), before.gid())
    );
    assert_eq!(fs::read_dir(setup.path("real")).unwrap().count(), 1);

    setup.fails(
        "mirror app.json --prefix app/ --once -- exit 42",
        42,
        "has failed",
    );
    setup.fails("mirror missing/app.json --prefix app/", 1, "cannot replace");
    fs::create_dir(setup.path("folder.json")).unwrap();
    setup.fails("mirror folder.json --prefix app/", 1, "not a regular file");
}

#[tokio::test]
async fn the_file_has_one_revision_of_all_prefixes() {
    const ROUNDS: usize = 20;
    let setup = Setup::new().await;
    let mut writes = Vec::new();
    for round in 0..=ROUNDS {
        let record = |key: &str| format!("{{\"key\":\"{key}\",\"value\":{round}}}\n");
        setup.write(
            &format!("{round}.json"),
            &[record("a/HOST"), record("b/PORT")].concat(),
        );
        writes.push(setup.command(&format!("put-many {round}.json")));
    }
    let mirror = setup.start("mirror app.env --prefix a/ --prefix b/");
    setup.wait_for("notes", "not_found").await;
    let writer = std::thread::spawn(move || {
        for mut write in writes {
            assert!(write.output().unwrap().status.success());
        }
    });
    eventually("the last round arrives", async || {
        let text = setup.read("app.env");
        let round = text.lines().next()?.strip_prefix("HOST=").unwrap();
        assert_eq!(text, format!("HOST={round}\nPORT={round}\n"));
        (round == ROUNDS.to_string()).then_some(())
    })
    .await;
    writer.join().unwrap();
    assert_eq!(mirror.terminate().await, Some(0));
}

#[tokio::test]
async fn the_file_outlasts_a_wrong_store_a_restore_and_an_outage() {
    let mut setup = Setup::new().await;
    setup.ok("put app/A first");
    setup.ok("backup create --to first.backup");
    let _mirror = setup.start("mirror app.env --prefix app/ --optional-prefix empty/");
    setup.wait_for("app.env", "A=first\n").await;

    setup.ok("put app/path hunter2");
    setup.wait_for("notes", "`app/path`").await;
    setup.ok("put app/A second");
    assert_eq!(setup.read("app.env"), "A=first\n");
    setup.ok("delete app/path");
    setup.wait_for("app.env", "A=second\n").await;

    setup.ok("backup restore first.backup");
    setup.wait_for("app.env", "A=first\n").await;

    setup.cluster.node(1).kill();
    setup.fails(
        "mirror app.env --prefix app/ --once --timeout 300ms -- echo ran",
        7,
        "unreachable",
    );
    assert_eq!(setup.read("app.env"), "A=first\n");

    // Another store, with lower revisions.
    setup.cluster.node(1).wipe();
    setup.cluster.start_all();
    setup.cluster.ready().await;
    setup.wait_for("notes", "no key has the prefix `app/`").await;
    assert_eq!(setup.read("app.env"), "A=first\n");
    setup.ok("put app/A third");
    setup.wait_for("app.env", "A=third\n").await;
    let notes = setup.read("notes");
    assert!(!notes.contains("hunter2"), "{notes}");

    setup.ok("delete app/A");
    eventually("the last key has gone", async || {
        setup.read("app.env").is_empty().then_some(())
    })
    .await;
}

#[tokio::test]
async fn earlier_interruptions_do_not_delay_the_file_after_a_restore() {
    let setup = Setup::new().await;
    setup.ok("put app/A first");
    setup.ok("backup create --to first.backup");
    let _mirror = setup.start("mirror app.env --prefix app/");
    let mut delays = Vec::new();
    for _ in 0..8 {
        setup.ok("put app/A second");
        setup.wait_for("app.env", "A=second\n").await;
        setup.ok("backup restore first.backup");
        let restored = Instant::now();
        setup.wait_for("app.env", "A=first\n").await;
        delays.push(restored.elapsed());
    }
    // A pause that only doubles has reached five seconds in the last two rounds.
    let shortest = delays.iter().skip(6).min().unwrap();
    assert!(*shortest < Duration::from_secs(4), "{delays:?}");
}

#[tokio::test]
async fn a_start_in_an_outage_waits_for_the_cluster() {
    let mut setup = Setup::new().await;
    setup.ok("put app/A new");
    setup.write("app.env", "A=old\n");
    setup.cluster.node(1).kill();
    let _mirror = setup.start("mirror app.env --prefix app/ --timeout 2s -- cat app.env >> runs");
    setup.wait_for("notes", "app.env stays as it is").await;
    assert_eq!(setup.read("app.env"), "A=old\n");
    setup.cluster.start_all();
    setup.wait_for("runs", "A=new\n").await;
    assert_eq!(setup.read("runs"), "A=new\n");
}

#[tokio::test]
async fn the_file_waits_through_lost_rights_and_a_revoked_token() {
    let setup = Setup::with_tokens().await;
    let use_new_token = |name: &str, role: &str| {
        setup.write(
            "token",
            &setup.ok(&format!("token create --name {name} --role {role}")),
        );
    };
    setup.ok("put app/A 1");
    setup.ok("put app/B 1");
    use_new_token("first", "viewer");
    let _mirror = setup.start("mirror app.env --prefix app/ --token-file token");
    setup.wait_for("app.env", "A=1\nB=1\n").await;

    setup.ok("acl set viewer app/A* read");
    setup.ok("put app/A 2");
    setup
        .wait_for("notes", "may not read every key with the prefix `app/`")
        .await;
    assert_eq!(setup.read("app.env"), "A=1\nB=1\n");
    use_new_token("second", "editor");
    setup.wait_for("app.env", "A=2\nB=1\n").await;

    setup.ok("token revoke second");
    setup.ok("put app/A 3");
    setup.wait_for("notes", "unauthorized").await;
    assert_eq!(setup.read("app.env"), "A=2\nB=1\n");
    use_new_token("third", "editor");
    setup.wait_for("app.env", "A=3\nB=1\n").await;
}

#[tokio::test]
async fn the_token_file_of_the_variable_can_appear_late_and_be_replaced() {
    let setup = Setup::with_tokens().await;
    setup.ok("put app/A 1");
    let mut command = setup.command("mirror app.env --prefix app/");
    command.env("CONCORD_TOKEN_FILE", "token");
    command.stderr(File::create(setup.path("notes")).unwrap());
    let _mirror = Background(command.spawn().unwrap());
    setup.wait_for("notes", "unauthorized").await;
    setup.write("token", &setup.ok("token create --role viewer"));
    setup.wait_for("app.env", "A=1\n").await;

    setup.ok("acl set viewer app/A* read");
    setup.ok("put app/A 2");
    setup.wait_for("notes", "forbidden").await;
    setup.write("token", &setup.ok("token create --role editor"));
    setup.wait_for("app.env", "A=2\n").await;
}

#[tokio::test]
async fn a_command_that_fails_is_repeated() {
    let setup = Setup::new().await;
    setup.ok("put app/A 1");
    let _mirror = setup.start("mirror app.env --prefix app/ -- test -e repaired && echo ok > done");
    setup.wait_for("notes", "sh has failed (exit status: 1)").await;
    setup.write("repaired", "");
    setup.wait_for("done", "ok").await;

    let mut missing = setup.command("mirror other.env --prefix app/");
    let missing = missing.args(["--", "./missing"]).output().unwrap();
    assert_eq!(missing.status.code(), Some(127), "{missing:?}");
}

#[tokio::test]
async fn a_command_that_hangs_is_reported_and_all_changes_meanwhile_run_one_more() {
    let setup = Setup::new().await;
    setup.ok("put app/A 0");
    setup.write("hold", "");
    let script = "cat app.env >> runs; while test -e hold; do sleep 0.1; done";
    let mirror = setup.start(&format!("mirror app.env --prefix app/ -- {script}"));
    setup.wait_for("runs", "A=0\n").await;
    for value in 1..=5 {
        setup.ok(&format!("put app/A {value}"));
        setup.wait_for("app.env", &format!("A={value}\n")).await;
    }
    setup.wait_for("notes", "sh has not ended after").await;
    assert_eq!(setup.read("runs"), "A=0\n");
    fs::remove_file(setup.path("hold")).unwrap();
    setup.wait_for("runs", "A=5\n").await;
    assert_eq!(mirror.terminate().await, Some(0));
    assert_eq!(setup.read("runs"), "A=0\nA=5\n");
}
