//! What a script meets in its next line, and which of its files a command may change.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use concord_kv::Concord;
use rustix::process::{Pid, Signal, kill_process};

use super::rules::declare;
use super::server::{Server, control, copy, files, health};
use super::{Running, config, fails, json, ok, run, stderr, stdout};
use crate::process::{concord, eventually, succeeded};

/// Creates a store, and leaves it without a server.
fn create(dir: &Path, settings: &str) {
    declare(dir, settings);
    Server::start(dir);
    control(dir, "--stop");
}

/// Returns whether a process works in the directory or has one of its files open, either of which prevents `umount`.
fn is_busy(dir: &Path) -> bool {
    fs::read_dir("/proc").unwrap().flatten().any(|process| {
        let open = fs::read_dir(process.path().join("fd"))
            .into_iter()
            .flatten()
            .flatten();
        let mut links = open.map(|link| link.path()).chain([process.path().join("cwd")]);
        links.any(|link| fs::read_link(link).is_ok_and(|target| target.starts_with(dir)))
    })
}

#[test]
fn a_command_leaves_no_server_behind() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "");
    for line in ["put k v", "health", "backup create", "lock l -- true", "incr k"] {
        // The last one fails.
        assert_eq!(run(dir, line).status.success(), line != "incr k", "{line}");
        assert!(!is_busy(dir), "{line}");
        let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
        assert_eq!(
            names
                .filter(|name| name.to_str().unwrap().ends_with(".sock"))
                .count(),
            0,
            "{line}"
        );
    }
    declare(dir, "[backup]\ndir = '../elsewhere'");
    let made = json(dir, "backup create");
    assert!(
        root.path()
            .join("elsewhere")
            .join(made["name"].as_str().unwrap())
            .exists()
    );
}

#[test]
fn a_command_leaves_the_server_to_another_client_and_ends_none_that_it_has_not_started() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "");
    let go = root.path().join("go");
    let job = format!("echo held; until [ -e {go:?} ]; do sleep 0.05; done");
    let mut starter = Running::start_before(dir, &["lock", "l", "--", "sh", "-c", &job]);
    assert_eq!(starter.line(), "held\n");
    let mut server = Server::running(dir);
    fs::write(go, "").unwrap();
    assert!(starter.0.wait().unwrap().success());
    server.ask("POST kv/n/increment", "value");

    server.client = None;
    ok(dir, "put k v");
    assert_eq!(Server::running(dir).process, server.process);
}

#[test]
fn i37_a_command_that_ends_its_server_has_the_overdue_backup_made() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "");
    declare(dir, "[backup]\ninterval = '6h'");
    ok(dir, "put k v");
    assert!(!is_busy(dir));
    assert_eq!(files(&dir.join("backups")).len(), 1);
}

/// Stores documents whose index takes many steps to fill, and whose backup is larger than the buffers of a pipe.
fn import_documents(dir: &Path) {
    let line = |number: u128| {
        format!(
            r#"{{"key":"user:{number}","value":{{"age":{number},"id":"{:x}"}}}}"#,
            u128::pow(number + 999, 8)
        )
    };
    let lines: Vec<String> = (0..20_000).map(line).collect();
    let file = dir.with_file_name("users.jsonl");
    fs::write(&file, lines.join("\n")).unwrap();
    ok(dir, &format!("import {}", file.display()));
}

#[test]
fn a_command_that_ends_its_server_has_its_indexes_filled() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "");
    import_documents(dir);
    let program = concord().get_program().to_str().unwrap().to_owned();
    let within_lock = format!("{program} --dir {} index reindex age", dir.display());
    for line in ["index create age $.age --prefix user:", "index reindex age"] {
        ok(dir, line);
        assert!(!is_busy(dir), "{line}");
        assert!(ok(dir, "index lookup age 19999").contains("user:19999"), "{line}");
    }
    let mut lock = Running::start_before(dir, &["lock", "m", "--", "sh", "-c", &within_lock]);
    assert!(lock.0.wait().unwrap().success());
    assert!(!is_busy(dir));
    assert!(ok(dir, "index lookup age 19999").contains("user:19999"));
}

#[tokio::test]
async fn an_idle_server_ends_only_when_no_index_fills() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "");
    import_documents(dir);
    let server = Server::start(dir);
    ok(dir, "index create age $.age --prefix user:");
    server.kill().await;
    succeeded(super::server::command(dir, "1ms").output().unwrap()).unwrap();
    eventually("the server ends", async || (!is_busy(dir)).then_some(())).await;
    assert!(!ok(dir, "index list").contains("filling"));
}

#[test]
fn the_starter_of_a_server_leaves_it_to_a_backup_and_to_concord_serve() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "");
    import_documents(dir);
    let go = root.path().join("go");
    let job = format!("echo held; until [ -e {go:?} ]; do sleep 0.05; done; rm {go:?}");
    let beside_starter = |begin: &mut dyn FnMut()| {
        let mut starter = Running::start_before(dir, &["lock", "l", "--", "sh", "-c", &job]);
        assert_eq!(starter.line(), "held\n");
        begin();
        fs::write(&go, "").unwrap();
        assert!(starter.0.wait().unwrap().success());
    };

    let mut backup = concord();
    backup
        .arg("--dir")
        .arg(dir)
        .args(["backup", "create", "--to", "-"]);
    let mut streaming = None;
    beside_starter(&mut || {
        let mut child = backup.stdout(Stdio::piped()).spawn().unwrap();
        std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        streaming = Some(child);
    });
    assert!(dir.join("http.sock").exists());
    assert!(streaming.unwrap().wait_with_output().unwrap().status.success());
    control(dir, "--stop");

    beside_starter(&mut || drop(succeeded(super::server::command(dir, "1m").output().unwrap()).unwrap()));
    Server::running(dir).ask("POST kv/n/increment", "value");
    control(dir, "--stop");
}

#[test]
fn an_idempotency_key_may_have_any_letters() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "");
    for _ in 0..2 {
        assert_eq!(
            json(dir, "incr n --idempotency-key rechnung-müller-7")["value"],
            1
        );
    }
    fails(dir, "incr n --idempotency-key a\u{7}b", "control characters");
}

#[test]
fn a_new_backup_names_those_that_it_displaces() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "[backup]\nkeep_count = 1");
    let first = json(dir, "backup create");
    assert!(first.get("removed").is_none());
    let second = run(dir, "backup create");
    assert_eq!(
        stderr(&second),
        format!("{}  removed\n", first["name"].as_str().unwrap())
    );
    let (name, _) = stdout(&second).split_once(':').unwrap();
    assert_eq!(json(dir, "backup create")["removed"], serde_json::json!([name]));
}

#[test]
fn a_backup_replaces_only_a_backup_or_an_empty_file_and_a_key_is_never_ignored() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "");
    let [key, link, backup] = ["key", "link", "backup"].map(|name| root.path().join(name));
    succeeded(concord().args(["backup", "new-key"]).arg(&key).output().unwrap()).unwrap();
    std::os::unix::fs::symlink(&key, &link).unwrap();
    let before = files(root.path());
    for to in [&key, &link, &dir.join("identity")] {
        fails(
            dir,
            &format!("backup create --to {}", to.display()),
            "is no backup",
        );
    }
    assert!(files(root.path()) == before);

    let with_key = |words: &[&str]| {
        let mut command = concord();
        command
            .env("CONCORD_BACKUP_ENCRYPTION_KEY_FILE", &key)
            .arg("--dir")
            .arg(dir);
        command
            .args(["--timeout", "60s", "backup", "create"])
            .args(words)
            .output()
            .unwrap()
    };
    fs::write(&backup, "").unwrap();
    let to = backup.to_str().unwrap();
    ok(dir, &format!("backup create --to {to}"));
    succeeded(with_key(&["--to", to])).unwrap();
    ok(dir, &format!("backup create --to {to}"));

    let refused = with_key(&[]);
    assert!(
        !refused.status.success() && stderr(&refused).contains("concord.toml"),
        "{refused:?}"
    );
    assert!(files(&dir.join("backups")).is_empty());
    declare(dir, "[backup]\nencryption_key_file = '../key'");
    succeeded(with_key(&[])).unwrap();
}

/// An overlay that copies a folder up, and a mount of exFAT, give it another inode or time of creation, as this does.
fn renumber(folder: &Path) {
    let former = folder.with_extension("former");
    fs::rename(folder, &former).unwrap();
    copy(&former, folder);
    fs::remove_dir_all(former).unwrap();
}

#[test]
fn i34_backups_continue_in_a_folder_with_the_same_content() {
    let root = tempfile::tempdir().unwrap();
    let [dir, backups] = ["data", "backups"].map(|name| root.path().join(name));
    fs::create_dir(&backups).unwrap();
    create(&dir, "[backup]\ndir = '../backups'\nkeep_count = 1");
    for _ in 0..2 {
        renumber(&backups);
        let _server = Server::start(&dir);
        ok(&dir, "backup create");
        control(&dir, "--stop");
    }
    let _server = Server::start(&dir);
    renumber(&backups);
    ok(&dir, "backup create");
    assert_eq!(health(&dir, "settings").0, 0);

    // A script takes the backups elsewhere.
    for (path, _) in files(&backups) {
        fs::remove_file(path).unwrap();
    }
    ok(&dir, "backup create");
}

#[test]
fn i34_an_old_backup_under_a_mount_point_does_not_make_it_the_folder_of_the_backups() {
    let root = tempfile::tempdir().unwrap();
    let [dir, backups, away] = ["data", "backups", "away"].map(|name| root.path().join(name));
    create(&dir, "[backup]\ndir = '../backups'");
    ok(&dir, "backup create");
    copy(&backups, &away);
    ok(&dir, "backup create");
    control(&dir, "--stop");
    fs::rename(&backups, root.path().join("unmounted")).unwrap();
    fs::rename(&away, &backups).unwrap();
    fails(&dir, "backup create", "another folder than before");
}

#[test]
fn an_empty_token_file_gives_no_permission() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    create(dir, "");
    let token = root.path().join("token");
    fs::write(&token, "\n").unwrap();
    for line in ["put k v", "scan", "audit query"] {
        fails(
            dir,
            &format!("--token-file {} {line}", token.display()),
            "has no token",
        );
    }
    fails(dir, "get k", "not_found");
}

#[tokio::test]
async fn a_command_under_a_lock_outlives_the_rotation_of_its_token() {
    let root = tempfile::tempdir().unwrap();
    let http = concord_http::Http::at("127.0.0.1:0");
    let config = config(&root.path().join("data")).with_auth().interface(http);
    let db = Concord::open(config).await.unwrap();
    db.root_token().await;
    let file = root.path().join("token");
    let token = db.create_token().name("app").role("editor").await.unwrap();
    fs::write(&file, token.secret.expose()).unwrap();
    let mut command = concord();
    command
        .args([
            "--endpoints",
            &db.http_address().unwrap().to_string(),
            "--token-file",
        ])
        .arg(&file);
    command.args([
        "--timeout",
        "60s",
        "lock",
        "l",
        "--",
        "sh",
        "-c",
        "echo held; read line; true",
    ]);
    let mut holder = Running(
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap(),
    );
    assert_eq!(holder.line(), "held\n");

    // The command must not meet the refusal before the file has the new secret.
    let process = Pid::from_child(&holder.0);
    kill_process(process, Signal::STOP).unwrap();
    let rotated = db.rotate_token("app", Duration::ZERO).await.unwrap();
    fs::write(&file, rotated.secret.expose()).unwrap();
    kill_process(process, Signal::CONT).unwrap();
    drop(holder.0.stdin.take());
    assert!(holder.0.wait().unwrap().success());
    assert!(db.scan().prefix("lock:").await.unwrap().records.is_empty());
    db.shutdown().await.unwrap();
}
