//! I34: the backups and the audit log of a directory each come whole from one source. `concord-node` tests the rule itself.

use std::fs;
use std::path::Path;
use std::time::Duration;

use concord_kv::Concord;
use concord_kv::setup::Setup;
use serde_json::{Value, json};

use super::rules::declare;
use super::server::{Server, control, copy, files, health};
use super::{config, fails, limit, ok, stderr};
use crate::process::{concord, eventually};

const AUDIT: &str = "AUDIT_ENABLED=true";
const ARCHIVE: &str = "BACKUP_CONTINUOUS=true";
const DECLARED: &str = "DECLARED=true";
const SCHEDULE: &str = "BACKUP_INTERVAL=1h";

async fn open(dir: &Path, settings: &[&str]) -> Result<Concord, String> {
    let named = settings.iter().map(|setting| setting.split_once('=').unwrap());
    let variables = named
        .chain([("DATA_DIR", dir.to_str().unwrap())])
        .map(|(name, value)| (format!("CONCORD_{name}"), value));
    let opened = Setup::from_variables(variables).unwrap().start().await;
    opened.map_err(|error| error.to_string())
}

/// Runs an application with these variables, and returns its record.
async fn start(dir: &Path, settings: &[&str]) -> Value {
    let db = open(dir, settings).await.unwrap();
    db.increment("starts", 1).await.unwrap();
    eventually("the limit", async || db.statistics().unwrap().size.limit_bytes).await;
    db.shutdown().await.unwrap();
    let record: Value = serde_json::from_slice(&fs::read(dir.join("program.json")).unwrap()).unwrap();
    record.get("program").unwrap().clone()
}

/// Returns the safeguards of a start. `health` fails if the archive or the backups of the record lack its write.
async fn safeguards(dir: &Path, settings: &[&str]) -> String {
    let program = start(dir, settings).await;
    let (code, found) = health(dir, "archive");
    assert_eq!(code, 0, "{settings:?}: {found}");
    let field = |path| program.pointer(path).unwrap();
    let all = [
        ("audit", field("/audit").is_object()),
        ("archive", field("/backup/continuous") == true),
        ("schedule", field("/backup/interval_ms").is_u64()),
    ];
    let names: Vec<_> = all.iter().filter(|(_, is_on)| *is_on).map(|it| it.0).collect();
    names.join(" ")
}

fn load_file(dir: &Path, settings: &str) {
    declare(dir, settings);
    Server::start(dir);
    control(dir, "--stop");
}

fn new_key(file: &Path) -> String {
    let made = concord().args(["backup", "new-key"]).arg(file).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    format!("BACKUP_ENCRYPTION_KEY_FILE={}", file.display())
}

fn in_folder(folder: &Path) -> String {
    format!("BACKUP_DIR={}", folder.display())
}

/// Returns the variables that a refusal asks for.
fn missing(refusal: &str) -> Vec<&str> {
    let lines = refusal.lines().map(str::trim);
    lines.filter_map(|line| line.strip_prefix("CONCORD_")).collect()
}

fn change_record(dir: &Path, change: impl FnOnce(&mut serde_json::Map<String, Value>)) {
    let path = dir.join("program.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    change(record.get_mut("program").unwrap().as_object_mut().unwrap());
    fs::write(&path, record.to_string()).unwrap();
}

#[tokio::test]
async fn i34_a_start_continues_a_group_unless_it_states_all_of_it() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    for (settings, expected) in [
        (&[AUDIT, ARCHIVE][..], "audit archive"),
        (&[AUDIT], "audit archive"),
        (&[ARCHIVE, SCHEDULE], "audit archive schedule"),
        (&[ARCHIVE], "audit archive schedule"),
        (&["AUDIT_ENABLED=false"], "archive schedule"),
        (&["BACKUP_CONTINUOUS=false", SCHEDULE], "schedule"),
        (&[], "schedule"),
        (&[DECLARED], ""),
    ] {
        assert_eq!(safeguards(dir, settings).await, expected, "{settings:?}");
    }
    let lines = ok(dir, "audit export");
    assert_eq!(lines.lines().filter(|line| line.contains("starts")).count(), 4);
}

#[tokio::test]
async fn i34_a_refused_start_changes_no_file_and_works_with_the_lines_of_its_error() {
    let root = tempfile::tempdir().unwrap();
    let [dir, folder, file] = &["data", "backups", "key"].map(|name| root.path().join(name));
    let first = start(
        dir,
        &[&in_folder(folder), &new_key(file), ARCHIVE, "BACKUP_KEEP_COUNT=5"],
    )
    .await;
    let before = files(root.path());
    let refused = open(dir, &["BACKUP_KEEP_COUNT=1"]).await.unwrap_err();
    assert_eq!(missing(&refused).len(), 3, "{refused}");

    let mut program = concord();
    program
        .args(["start", "--http", "127.0.0.1:0", "--data-dir"])
        .arg(dir);
    let printed = program.env("CONCORD_BACKUP_KEEP_COUNT", "1").output().unwrap();
    assert_eq!(missing(stderr(&printed)), missing(&refused), "{printed:?}");
    assert!(!printed.status.success() && files(root.path()) == before);

    let mut second = start(dir, &[missing(&refused), vec!["BACKUP_KEEP_COUNT=1"]].concat()).await;
    assert_eq!(second["backup"]["keep_count"].take(), 1);
    for field in ["/backup/dir/path", "/backup/key_id", "/backup/continuous"] {
        assert_eq!(second.pointer(field), first.pointer(field));
    }
}

#[tokio::test]
async fn i34_a_rolling_deploy_changes_a_setting_and_an_incomplete_guest_leaves_the_owner_alone() {
    let root = tempfile::tempdir().unwrap();
    let [dir, folder] = &["data", "backups"].map(|name| root.path().join(name));
    let version = |hours: u64, keep_count| {
        let mut config = config(dir);
        config.backup.dir = Some(folder.clone());
        config.backup.interval = Some(Duration::from_secs(hours * 3_600));
        config.backup.keep_count = keep_count;
        config
    };
    let recorded =
        || -> Value { serde_json::from_slice(&fs::read(dir.join("program.json")).unwrap()).unwrap() };
    let old = Concord::open(version(1, None)).await.unwrap();
    let mut incomplete = version(2, None);
    incomplete.backup.dir = None;
    let names = || Vec::from_iter(fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()));
    let before = names();
    let refused = Concord::open(incomplete).await.unwrap_err().to_string();
    assert!(
        refused.contains(&format!("config.backup.dir = Some({folder:?}.into());")),
        "{refused}"
    );
    assert!(
        names()
            .iter()
            .all(|name| before.contains(name) || name == "program.json.tmp")
    );
    old.put("k", 1).await.unwrap();
    let mut repeating = version(1, None);
    repeating.backup.dir = None;
    let repeating = Concord::open(repeating).await.unwrap();
    assert!(health(dir, "settings").1.starts_with("ok"));
    repeating.shutdown().await.unwrap();

    let new = Concord::open(version(2, Some(3))).await.unwrap();
    old.shutdown().await.unwrap();
    eventually("the takeover", async || (!new.is_guest()).then_some(())).await;
    assert_eq!(recorded()["program"]["backup"]["keep_count"], 3);
    // The way back would drop the retention.
    let refused = Concord::open(version(1, None)).await.unwrap_err().to_string();
    assert!(
        refused.contains("config.backup.keep_count = Some(3);"),
        "{refused}"
    );

    new.shutdown().await.unwrap();
}

#[tokio::test]
async fn i34_a_takeover_continues_the_group_where_a_start_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let owner = Concord::open(config(dir)).await.unwrap();
    let mut own = config(dir);
    own.backup.keep_count = Some(1);
    let guest = Concord::open(own.clone()).await.unwrap();
    declare(dir, "backup.interval = '1h'");
    owner.shutdown().await.unwrap();
    eventually("the takeover", async || (!guest.is_guest()).then_some(())).await;
    for number in 0..2 {
        guest.put("k", number).await.unwrap();
        guest.backups().create().await.unwrap();
    }
    assert!(guest.backups().list().await.unwrap().len() >= 2);
    assert!(
        health(dir, "settings")
            .1
            .contains("ignores its own backup.keep_count")
    );
    assert!(Concord::open(own).await.is_err());
    guest.shutdown().await.unwrap();
}

#[tokio::test]
async fn i34_a_key_is_the_same_by_its_file_or_by_its_id() {
    let root = tempfile::tempdir().unwrap();
    let [dir, file, moved] = &["data", "key", "moved"].map(|name| root.path().join(name));
    let key = &new_key(file);
    let first = start(dir, &[key, SCHEDULE]).await;
    fs::rename(file, moved).unwrap();
    let by_id = start(dir, &[&key.replace("/key", "/moved")]).await;
    assert_eq!(by_id["backup"]["key_id"], first["backup"]["key_id"]);

    new_key(file);
    let both = fs::read_to_string(file).unwrap() + &fs::read_to_string(moved).unwrap();
    fs::write(moved, both).unwrap();
    let rotated = start(dir, &[&key.replace("/key", "/moved")]).await;
    assert_ne!(rotated["backup"]["key_id"], first["backup"]["key_id"]);
    assert!(rotated["backup"]["interval_ms"].is_u64());
}

#[tokio::test]
async fn i34_no_backup_is_plain_while_the_file_names_a_key() {
    let backups = "[backup]\ndir = '../backups'\ninterval = '1h'\ncontinuous = true\n";
    for (rest, own) in [
        ("encryption_key_file = '../missing'", &[][..]),
        ("encryption_key_file = '../key'\nunknown = 1", &[]),
        ("encryption_key_file = '../key'", &[DECLARED, SCHEDULE, ARCHIVE]),
    ] {
        let root = tempfile::tempdir().unwrap();
        let dir = &root.path().join("data");
        new_key(&root.path().join("key"));
        declare(dir, &format!("{backups}{rest}"));
        let db = open(dir, &[own, &["SHARED=true", "OWN_THREAD=true"]].concat())
            .await
            .unwrap();
        db.put("k", 1).await.unwrap();
        let (code, found) = health(dir, "settings");
        assert!(
            code == 1 && found.contains("runs without the backups"),
            "{rest}: {found}"
        );
        fails(dir, "backup create", "key");
        let download = root.path().join("download");
        fails(
            dir,
            &format!("backup create --to {}", download.display()),
            "--plain",
        );
        db.shutdown().await.unwrap();
        assert!(
            files(&root.path().join("backups")).is_empty() && files(&dir.join("backups")).is_empty(),
            "{rest}"
        );
    }
}

#[tokio::test]
async fn i34_an_audit_log_without_its_secret_stays_recorded_and_a_blocking_one_refuses() {
    let root = tempfile::tempdir().unwrap();
    let [dir, secret, away] = &["data", "secret", "away"].map(|name| root.path().join(name));
    fs::write(secret, "only for the tests of this file").unwrap();
    let sealed = &format!("AUDIT_SECRET_FILE={}", secret.display());
    let first = start(dir, &[AUDIT, sealed, "AUDIT_KEY_MODE=hash"]).await;
    fs::rename(secret, away).unwrap();
    let db = open(dir, &[AUDIT, "SHARED=true", "OWN_THREAD=true"])
        .await
        .unwrap();
    let (code, found) = health(dir, "settings");
    assert!(
        code == 1 && found.contains("CONCORD_AUDIT_SECRET_FILE"),
        "{found}"
    );
    db.shutdown().await.unwrap();
    fs::rename(away, secret).unwrap();
    assert_eq!(start(dir, &[]).await["audit"], first["audit"]);

    start(dir, &[DECLARED, AUDIT, sealed, "AUDIT_ON_FAILURE=block"]).await;
    fs::rename(secret, away).unwrap();
    let refused = open(dir, &[]).await.unwrap_err();
    assert!(refused.contains("CONCORD_AUDIT_SECRET_FILE"), "{refused}");
}

#[tokio::test]
async fn i34_a_safeguard_that_a_start_cannot_reach_stays_declared() {
    let root = tempfile::tempdir().unwrap();
    let [dir, folder, away] = &["data", "backups", "away"].map(|name| root.path().join(name));
    start(dir, &[&in_folder(folder), ARCHIVE]).await;
    fs::rename(folder, away).unwrap();
    start(dir, &[AUDIT]).await;
    assert!(health(dir, "archive").0 == 1 && !folder.exists());
    fs::rename(away, folder).unwrap();
    assert_eq!(safeguards(dir, &[AUDIT]).await, "audit archive");
}

#[tokio::test]
async fn i34_a_replaced_disk_that_names_its_folder_is_no_copy() {
    let root = tempfile::tempdir().unwrap();
    let [old, new, folder] = &["old", "new", "backups"].map(|name| root.path().join(name));
    let in_folder = &format!("BACKUP_DIR={}", folder.display());
    start(old, &[in_folder, ARCHIVE]).await;
    copy(old, new);
    fs::remove_dir_all(old).unwrap();
    assert_eq!(safeguards(new, &[in_folder, ARCHIVE]).await, "archive");
    ok(new, "put k 1");
}

#[tokio::test]
async fn i34_each_edit_of_the_file_applies_to_an_application_and_health_fails_while_one_does_not() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    declare(dir, "audit.enabled = true");
    assert_eq!(safeguards(dir, &[ARCHIVE]).await, "audit archive");
    declare(dir, "audit.enabled = true\nbackup.interval = '1h'");
    assert!(start(dir, &[]).await["backup"]["interval_ms"].is_null());
    let (code, found) = health(dir, "settings");
    assert!(
        code == 1 && found.contains("the backups in concord.toml do not apply"),
        "{found}"
    );
    assert_eq!(safeguards(dir, &[DECLARED]).await, "audit schedule");

    // A mistake ends nothing.
    declare(dir, "audit.enabled = fals");
    let program = start(dir, &[]).await;
    assert!(program["audit"].is_object() && program["backup"]["interval_ms"].is_u64());
    let (code, found) = health(dir, "settings");
    assert!(code == 1 && found.contains("concord.toml:1"), "{found}");

    // A service that repeats a value of the file still restarts after an edit of that value.
    declare(dir, "backup.interval = '1h'");
    assert_eq!(safeguards(dir, &[SCHEDULE]).await, "schedule");
    declare(dir, "backup.interval = '2h'\nbackup.continuous = true");
    for _ in 0..2 {
        assert_eq!(start(dir, &[SCHEDULE]).await["backup"]["interval_ms"], 7_200_000);
    }
    fs::remove_file(dir.join("concord.toml")).unwrap();
    assert_eq!(safeguards(dir, &[]).await, "");
}

#[tokio::test]
async fn i34_the_server_continues_the_group_of_a_stopped_application() {
    let root = tempfile::tempdir().unwrap();
    let [dir, folder] = &["data", "backups"].map(|name| root.path().join(name));
    start(dir, &["SHARED=true", "OWN_THREAD=true", &in_folder(folder)]).await;
    declare(dir, "audit.enabled = true\nbackup.keep_count = 1");
    let server = Server::start(dir);
    for _ in 0..2 {
        server.ask("POST kv/n/increment", "value");
        server.ask("POST backups", "name");
    }
    control(dir, "--stop");
    assert_eq!(files(folder).len(), 2);
    assert!(ok(dir, "audit export").contains("increment"));
}

#[tokio::test]
async fn i34_a_copy_keeps_its_own_location_beside_one_of_its_original() {
    let root = tempfile::tempdir().unwrap();
    let [old, new, theirs, own] = &["old", "new", "theirs", "own"].map(|name| root.path().join(name));
    let audit = format!("AUDIT_DIR={}", root.path().join("audit").display());
    start(old, &[&in_folder(theirs), SCHEDULE, AUDIT, &audit]).await;
    copy(old, new);
    // As on another machine.
    fs::remove_dir_all(old).unwrap();
    let before = (files(theirs), files(&root.path().join("audit")));
    start(new, &[&in_folder(own)]).await;
    let db = open(new, &[]).await.unwrap();
    db.backups().create().await.unwrap();
    db.shutdown().await.unwrap();
    assert!(files(own).len() == 1 && before == (files(theirs), files(&root.path().join("audit"))));
    assert!(health(new, "settings").1.contains("is a copy"));
}

#[tokio::test]
async fn i34_a_copy_without_backups_leaves_the_folder_of_its_original() {
    let root = tempfile::tempdir().unwrap();
    let [old, new, folder] = &["old", "new", "backups"].map(|name| root.path().join(name));
    start(old, &[&format!("BACKUP_DIR={}", folder.display()), ARCHIVE]).await;
    copy(old, new);
    // As on another machine.
    fs::remove_dir_all(old).unwrap();
    assert_eq!(safeguards(new, &["BACKUP_CONTINUOUS=false"]).await, "");
    ok(new, "backup create");
}

#[tokio::test]
async fn i34_in_a_record_of_release_0_12_only_a_whole_group_of_the_file_follows_its_edits() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    start(dir, &[AUDIT, ARCHIVE, SCHEDULE]).await;
    // The archive has come from a start, and the rest from the file.
    change_record(dir, |program| {
        program.remove("sources").unwrap();
        program.insert("from_file".to_owned(), json!({ "audit": true, "schedule": true }));
    });
    fs::write(dir.join("declared.json"), "{}").unwrap();
    declare(
        dir,
        "backup.interval = '2h'\n[audit]\nenabled = true\nretention_days = 365",
    );
    let program = start(dir, &[ARCHIVE]).await;
    assert_eq!(program["audit"]["retention_days"], 365);
    assert_eq!(
        json!([program["backup"]["continuous"], program["backup"]["interval_ms"]]),
        json!([true, 3_600_000])
    );
    assert!(!dir.join("declared.json").exists());
}

#[tokio::test]
async fn i34_a_takeover_brings_no_retention_to_another_location() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let open = async |folder: &str, keep_count| {
        let mut config = config(dir);
        config.backup.dir = Some(root.path().join(folder));
        config.backup.keep_count = keep_count;
        Concord::open(config.declared()).await.unwrap()
    };
    let (owner, guest) = (open("first", Some(1)).await, open("second", None).await);
    owner.shutdown().await.unwrap();
    eventually("the takeover", async || (!guest.is_guest()).then_some(())).await;
    for number in 0..2 {
        guest.put("k", number).await.unwrap();
        guest.backups().create().await.unwrap();
    }
    assert_eq!(guest.backups().list().await.unwrap().len(), 2);
    guest.shutdown().await.unwrap();
}

#[tokio::test]
async fn i34_a_start_with_only_the_key_of_the_file_continues_its_backups() {
    let root = tempfile::tempdir().unwrap();
    let (dir, file) = (&root.path().join("data"), root.path().join("key"));
    let key = new_key(&file);
    load_file(
        dir,
        &format!("[backup]\ncontinuous = true\nencryption_key_file = {file:?}"),
    );
    assert_eq!(safeguards(dir, &[&key]).await, "archive");
}

#[tokio::test]
async fn i35_an_application_with_only_a_mode_keeps_the_memory_of_the_file() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    start(dir, &["AUTH_MODE=off"]).await;
    for mebibytes in [256, 384] {
        load_file(dir, &format!("limits.memory_bytes = '{mebibytes}MiB'"));
        for mode in ["AUTH_MODE=off", "AUTH_MODE=on"] {
            let program = start(dir, &[mode]).await;
            assert_eq!(program["memory_bytes"], mebibytes << 20);
            assert!(limit(dir).as_u64().unwrap() < (mebibytes << 19));
        }
    }
}
