//! The mistakes of an operator on one machine. After each one, `health` exits with 0 only if a client can write.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use super::control::start_service;
use super::rules::declare;
use super::server::{Server, concord_as, control, copy, files, health};
use super::{Running, fails, ok, run, stderr, stdout};
use crate::process::{PATIENCE, concord, succeeded};

const APPLICATION: u32 = 4_242;

/// The directory of an application, and the folder of its backups. If this test is root, they belong to another user.
struct Machine {
    root: tempfile::TempDir,
    dir: PathBuf,
    backups: PathBuf,
    settings: String,
}

impl Machine {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("data");
        let backups = root.path().join("backups");
        let settings =
            format!("[backup]\ndir = {backups:?}\ninterval = '6h'\nkeep_count = 3\ncontinuous = true\n");
        declare(&dir, &settings);
        fs::create_dir(&backups).unwrap();
        for path in [root.path(), &dir, &backups] {
            give_to_application(path);
        }
        let machine = Self {
            root,
            dir,
            backups,
            settings,
        };
        assert!(machine.client_writes());
        machine
    }

    /// Does what the Python package does, as the user of the application.
    fn client_writes(&self) -> bool {
        let mut starter = concord_as(APPLICATION).unwrap_or_else(concord);
        let started = starter.arg("serve").arg(&self.dir).output().unwrap();
        let write = || Server::running(&self.dir).ask_visibly("POST kv/n/increment?timeout=1m", "value");
        started.status.success() && write().is_u64()
    }

    /// Returns whether `health` exits with 0, and whether a client can write. It asks before and after the client.
    #[track_caller]
    fn verdicts(&self, case: &str) -> (bool, bool) {
        let before = run(&self.dir, "health");
        let writes = self.client_writes();
        let after = run(&self.dir, "health");
        assert_eq!(
            before.status.code(),
            after.status.code(),
            "{case}: {before:?} {after:?}"
        );
        assert!(writes || !after.status.success(), "{case}: {after:?}");
        (after.status.success(), writes)
    }

    #[track_caller]
    fn assert_works(&self, case: &str) {
        let verdicts = self.verdicts(case);
        assert_eq!(
            verdicts,
            (true, true),
            "{case}: {}",
            stdout(&run(&self.dir, "health"))
        );
    }

    fn restart(&self) -> Output {
        concord()
            .arg("serve")
            .arg(&self.dir)
            .arg("--restart")
            .output()
            .unwrap()
    }

    fn accept(&self) -> Output {
        concord().arg("accept-move").arg(&self.dir).output().unwrap()
    }

    /// Returns the names of the backups.
    fn backup_names(&self) -> Vec<String> {
        let names = fs::read_dir(&self.backups).unwrap().flatten();
        let names = names.map(|entry| entry.file_name().into_string().unwrap());
        names.filter(|name| name.ends_with(".backup")).collect()
    }
}

fn has_other_user() -> bool {
    concord_as(APPLICATION).is_some()
}

fn give_to_application(path: &Path) {
    if has_other_user() {
        chown(path, Some(APPLICATION), Some(APPLICATION)).unwrap();
    }
}

/// Makes a file unreadable for the server. Returns `false` if the server is root, which reads all files.
fn hide_from_server(path: &Path) -> bool {
    let mode = if has_other_user() { 0o600 } else { 0 };
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    has_other_user() || fs::read(path).is_err()
}

#[test]
fn health_fails_while_the_service_is_stopped() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let systemd = UnixDatagram::bind(root.path().join("notify")).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut service: Running = start_service(dir, &systemd);
    ok(dir, "put k v");
    assert_eq!(health(dir, "program").0, 0);

    control(dir, "--stop");
    assert!(service.0.wait().unwrap().success());
    let before = files(dir);
    let (code, found) = health(dir, "program");
    assert!(code == 7 && found.contains("does not run: start it"), "{found}");
    fails(dir, "put k lost", "does not run: start it");
    assert_eq!(ok(dir, "get k"), "v\n");
    assert!(files(dir) == before);
}

#[test]
fn i34_a_server_never_creates_the_folder_of_its_backups_again() {
    let machine = Machine::new();
    let (dir, backups) = (&machine.dir, &machine.backups);
    let away = machine.root.path().join("away");
    let assert_lost = |case: &str| {
        assert_eq!(machine.verdicts(case), (false, true), "{case}");
        let (code, found) = health(dir, "settings");
        assert!(
            code == 1 && found.contains("backup.dir") && found.contains("accept-move"),
            "{case}: {found}"
        );
        fails(dir, "backup create", "backup.dir");
    };
    ok(dir, "backup create");
    fs::rename(backups, &away).unwrap();
    assert_lost("under a running server");
    succeeded(machine.restart()).unwrap();
    assert_lost("after a restart");
    assert!(stderr(&machine.accept()).contains("is missing") && !backups.exists());

    // A mount point without its volume, or a container without that mount.
    control(dir, "--stop");
    fs::create_dir(backups).unwrap();
    give_to_application(backups);
    assert_lost("with an empty folder");
    control(dir, "--stop");
    assert!(files(backups).is_empty());
    fs::rename(&away, backups).unwrap();
    machine.assert_works("the disk is back");

    // The disk is lost for good, and the server runs.
    fs::rename(backups, &away).unwrap();
    fs::create_dir(backups).unwrap();
    give_to_application(backups);
    assert_lost("with a new disk");
    succeeded(machine.accept()).unwrap();
    ok(dir, "backup create");
    succeeded(machine.restart()).unwrap();
    machine.assert_works("the new disk is accepted");
}

/// Two volumes can give a directory and its copy the same inode number.
#[test]
fn i34_a_copy_with_the_inode_of_its_original_is_a_copy() {
    let machine = Machine::new();
    control(&machine.dir, "--stop");
    let test = &machine.root.path().join("test");
    copy(&machine.dir, test);
    let inode = |dir: &Path| format!(r#""inode":{},"#, dir.metadata().unwrap().ino());
    let path = test.join("program.json");
    let record = fs::read_to_string(&path).unwrap();
    if !record.contains("created_ns") {
        return println!("SKIPPED: this file system does not record the creation of files");
    }
    assert!(record.contains(&inode(&machine.dir)));
    fs::write(path, record.replace(&inode(&machine.dir), &inode(test))).unwrap();
    let before = files(machine.root.path());
    fails(test, "put k v", "is a copy");
    assert_eq!(health(test, "settings").0, 1);
    assert!(files(machine.root.path()) == before);
    machine.assert_works("the original");
}

#[test]
fn a_restart_with_a_mistake_leaves_the_server_alone_and_health_follows_the_clients() {
    let machine = Machine::new();
    let (dir, file) = (&machine.dir, &machine.dir.join("concord.toml"));
    let key = machine.root.path().join("key");
    succeeded(concord().args(["backup", "new-key"]).arg(&key).output().unwrap()).unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let mistakes = [
        (
            format!("encryption_key_file = {key:?}"),
            Some(&key),
            "encryption_key_file",
        ),
        (String::new(), Some(file), "concord.toml"),
        (
            format!("[metrics]\nlisten = '{}'", taken.local_addr().unwrap()),
            None,
            "metrics.listen",
        ),
        (
            format!("[audit]\nenabled = true\ndir = '{}/audit'", key.display()),
            None,
            "audit.dir",
        ),
    ];
    for (line, hidden, named) in mistakes {
        let server = Server::running(dir);
        fs::write(file, format!("{}{line}", machine.settings)).unwrap();
        if hidden.is_some_and(|path| !hide_from_server(path)) {
            println!("SKIPPED: {named}, because the server is root");
        } else {
            let refused = machine.restart();
            assert!(
                !refused.status.success() && stderr(&refused).contains(named),
                "{refused:?}"
            );
            assert!(machine.verdicts(named).1, "{named}");
            assert_eq!(Server::running(dir).process, server.process, "{named}");
            control(dir, "--stop");
            assert_eq!(machine.verdicts(named), (false, false), "{named}");
        }
        fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
        fs::write(file, &machine.settings).unwrap();
        machine.assert_works(named);
    }
}

#[test]
fn a_restore_by_root_leaves_the_files_to_the_owner_of_the_directory_or_its_parent() {
    if !has_other_user() {
        return println!("SKIPPED: other users need root, and a program that they can run");
    }
    let machine = Machine::new();
    let (dir, saved) = (&machine.dir, machine.root.path().join("saved"));
    ok(dir, &format!("backup create --to {}", saved.display()));
    for owns_parent in [true, false] {
        control(dir, "--stop");
        fs::remove_dir_all(dir).unwrap();
        if !owns_parent {
            chown(machine.root.path(), Some(0), Some(0)).unwrap();
            fs::set_permissions(&machine.root, fs::Permissions::from_mode(0o755)).unwrap();
            fs::create_dir(dir).unwrap();
            give_to_application(dir);
        }
        let mut restore: Command = concord();
        restore
            .args(["backup", "restore"])
            .arg(&saved)
            .arg("--data-dir")
            .arg(dir);
        succeeded(restore.output().unwrap()).unwrap();
        declare(dir, &machine.settings);
        machine.assert_works("a restore by root");
        control(dir, "--stop");
        let written = files(dir).into_iter().chain(files(&machine.backups));
        let of_root = written.filter(|(path, _)| path.metadata().unwrap().uid() != APPLICATION);
        assert_eq!(
            Vec::from_iter(of_root.map(|(path, _)| path)),
            [dir.join("concord.toml")]
        );
    }
}

#[test]
fn backups_from_cron_keep_to_the_retention_and_a_named_one_stays() {
    let machine = Machine::new();
    let named = machine.backups.join("before-the-upgrade.backup");
    ok(&machine.dir, &format!("backup create --to {}", named.display()));
    give_to_application(&named);
    for _ in 0..5 {
        ok(&machine.dir, "backup create");
    }
    assert!(
        machine.backup_names().len() == 4 && named.exists(),
        "{:?}",
        machine.backup_names()
    );
    ok(&machine.dir, "backup cleanup --keep-count 1");
    assert!(
        machine.backup_names().len() == 2 && named.exists(),
        "{:?}",
        machine.backup_names()
    );
    machine.assert_works("backups from cron");
}
