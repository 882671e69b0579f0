//! Copies of a directory whose backups are outside it (I34).

use std::fs;
use std::os::unix::fs::symlink;

use concord_kv::{Concord, Config};

use super::rules::declare;
use super::server::{Server, control, copy, files, health};
use super::{fails, ok, stderr};
use crate::process::concord;

#[tokio::test]
async fn a_copy_stays_a_copy_after_its_original_has_moved() {
    let root = tempfile::tempdir().unwrap();
    let [dir, test, moved, backups] =
        &["data", "test", "moved", "backups"].map(|name| root.path().join(name));
    declare(dir, &format!("backup.dir = {backups:?}\nbackup.interval = '1h'"));
    Server::start(dir);
    control(dir, "--stop");
    copy(dir, test);
    copy(dir, moved);
    fs::remove_dir_all(dir).unwrap();
    symlink(moved, dir).unwrap();
    let accept = |dir| concord().arg("accept-move").arg(dir).output().unwrap();
    let refused = accept(test);
    assert!(stderr(&refused).contains("still exists"), "{refused:?}");
    assert!(accept(moved).status.success());

    let refused = accept(test);
    assert!(stderr(&refused).contains("still exists"), "{refused:?}");
    let mut own = Config::at(test);
    own.backup.dir = Some(backups.clone());
    let refused = Concord::open(own).await.unwrap_err().to_string();
    assert!(refused.contains("is a copy"), "{refused}");
    ok(dir, "put k v");
}

#[test]
fn health_names_the_history_of_a_clone() {
    let root = tempfile::tempdir().unwrap();
    let [dir, clone, aside, backups] =
        &["data", "clone", "aside", "backups"].map(|name| root.path().join(name));
    declare(
        dir,
        &format!("backup.dir = {backups:?}\nbackup.continuous = true"),
    );
    Server::start(dir);
    control(dir, "--stop");
    ok(dir, "put k common");
    let (_, before) = health(dir, "archive");
    assert!(before.starts_with("ok"), "{before}");

    // On another machine, a clone does not see its original.
    control(dir, "--stop");
    copy(dir, clone);
    fs::rename(dir, aside).unwrap();
    let accepted = concord().arg("accept-move").arg(clone).output().unwrap();
    assert!(accepted.status.success(), "{accepted:?}");
    fs::rename(aside, dir).unwrap();
    ok(clone, "put k clone");
    control(clone, "--stop");
    ok(dir, "put k original");
    for (dir, history) in [(clone, 1), (dir, 2)] {
        control(dir, "--stop");
        let (_, found) = health(dir, "archive");
        let warning = format!("writes history {history} of an archive that has several");
        assert!(found.contains(&warning), "{found}");
    }
}

#[test]
fn a_copy_without_its_settings_file_writes_without_the_backups_of_its_original() {
    let root = tempfile::tempdir().unwrap();
    let [dir, test, backups] = &["data", "test", "backups"].map(|name| root.path().join(name));
    declare(
        dir,
        &format!("backup.dir = {backups:?}\nbackup.continuous = true"),
    );
    Server::start(dir);
    control(dir, "--stop");
    copy(dir, test);
    let before = files(backups);
    fails(test, "put k v", "is a copy");

    fs::remove_file(test.join("concord.toml")).unwrap();
    ok(test, "put k v");
    control(test, "--stop");
    assert!(files(backups) == before);
}
