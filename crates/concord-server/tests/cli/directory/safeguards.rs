//! I34: a start continues each safeguard of the last program that it does not name.

use std::fs;
use std::path::Path;

use concord_kv::Concord;
use concord_kv::setup::Setup;
use serde_json::{Value, json};

use super::rules::declare;
use super::server::{Server, control, copy, health};
use super::{config, limit, ok};
use crate::process::{concord, eventually};

const AUDIT: &str = "AUDIT_ENABLED=true";
const ARCHIVE: &str = "BACKUP_CONTINUOUS=true";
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

#[tokio::test]
async fn i34_a_start_continues_what_it_does_not_name_and_false_ends_only_its_own() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    for (settings, expected) in [
        (&[AUDIT, ARCHIVE][..], "audit archive"),
        (&[AUDIT], "audit archive"),
        (&[SCHEDULE], "audit archive schedule"),
        (&[ARCHIVE], "audit archive schedule"),
        (&["BACKUP_INTERVAL=false"], "audit archive"),
        (&["AUDIT_ENABLED=false", SCHEDULE], "archive schedule"),
        (&["BACKUP_CONTINUOUS=false"], "schedule"),
        (&[], "schedule"),
    ] {
        assert_eq!(safeguards(dir, settings).await, expected, "{settings:?}");
    }
    let lines = ok(dir, "audit export");
    assert_eq!(lines.lines().filter(|line| line.contains("starts")).count(), 5);
}

#[tokio::test]
async fn i34_the_archive_keeps_its_location_its_key_and_a_longer_retention() {
    let root = tempfile::tempdir().unwrap();
    let [dir, first, second, third] =
        &["data", "first", "second", "third"].map(|name| root.path().join(name));
    let [in_first, in_second, in_third] =
        &[first, second, third].map(|folder| format!("BACKUP_DIR={}", folder.display()));
    let key = &new_key(&root.path().join("key"));
    let backups = async |settings: &[&str]| {
        let backup = &start(dir, settings).await["backup"];
        let is_encrypted = backup["key_id"].is_string();
        let retention = backup["archive_keep_ms"]
            .as_u64()
            .zip(backup["archive_bytes_max"].as_u64());
        json!([backup["dir"]["path"], is_encrypted, retention])
    };
    let days = [90 * 86_400_000_u64, 1 << 30];
    let all = [
        in_first,
        key,
        ARCHIVE,
        "BACKUP_ARCHIVE_KEEP=90d",
        "BACKUP_ARCHIVE_BYTES_MAX=1GiB",
    ];
    assert_eq!(backups(&all).await, json!([first, true, days]));
    for settings in [&[ARCHIVE][..], &[in_first, ARCHIVE]] {
        assert_eq!(backups(settings).await, json!([first, true, days]));
    }
    assert_eq!(backups(&[in_second]).await, json!([second, true, days]));
    assert!(second.join("encrypted.marker").exists());
    for settings in [&["BACKUP_CONTINUOUS=false"], &[ARCHIVE]] {
        assert_eq!(backups(settings).await, json!([second, true, days]));
    }
    // This is how the manual turns encryption off.
    assert_eq!(backups(&[in_third, ARCHIVE]).await, json!([third, false, null]));
}

#[tokio::test]
async fn i34_a_recorded_retention_deletes_no_other_backups() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let elsewhere = &format!("BACKUP_DIR={}", root.path().join("elsewhere").display());
    for (settings, expected) in [
        (&[AUDIT][..], json!([1, null])),
        (&[SCHEDULE], json!([null, null])),
        (&["BACKUP_KEEP_DAYS=30"], json!([null, 30])),
        (&[elsewhere], json!([null, null])),
    ] {
        start(dir, &[SCHEDULE, "BACKUP_KEEP_COUNT=1"]).await;
        let backup = &start(dir, settings).await["backup"];
        assert_eq!(json!([backup["keep_count"], backup["keep_days"]]), expected);
    }
}

#[tokio::test]
async fn i34_only_a_start_that_names_the_location_shortens_its_retention() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let in_folder = &format!("BACKUP_DIR={}", root.path().join("backups").display());
    let (short, week) = (
        [SCHEDULE, "BACKUP_KEEP_COUNT=1", "BACKUP_ARCHIVE_KEEP=1h"],
        7 * 86_400_000,
    );
    start(dir, &[in_folder, ARCHIVE, "BACKUP_KEEP_COUNT=5"]).await;
    for (settings, expected) in [
        (short.to_vec(), json!([5, week])),
        (vec!["BACKUP_KEEP_COUNT=9"], json!([9, week])),
        ([&short[..], &[in_folder]].concat(), json!([1, 3_600_000])),
    ] {
        let backup = &start(dir, &settings).await["backup"];
        assert_eq!(json!([backup["keep_count"], backup["archive_keep_ms"]]), expected);
    }
}

#[tokio::test]
async fn i34_manual_backups_keep_their_key_beside_a_file_without_one() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let in_folder = &format!("BACKUP_DIR={}", root.path().join("backups").display());
    load_file(dir, "backup.keep_count = 1");
    start(dir, &[in_folder, &new_key(&root.path().join("key"))]).await;
    for _ in 0..2 {
        assert!(start(dir, &[AUDIT]).await["backup"]["key_id"].is_string());
    }
}

#[tokio::test]
async fn i34_a_start_without_the_lost_key_does_not_bind_a_new_location_to_it() {
    let root = tempfile::tempdir().unwrap();
    let [dir, file, folder] = &["data", "key", "new"].map(|name| root.path().join(name));
    let in_folder = &format!("BACKUP_DIR={}", folder.display());
    start(dir, &[&new_key(file), ARCHIVE, SCHEDULE]).await;
    fs::remove_file(file).unwrap();
    start(dir, &[in_folder, ARCHIVE]).await;
    assert!(health(dir, "archive").0 == 1 && !folder.exists());
    assert_eq!(
        safeguards(dir, &[in_folder, ARCHIVE, SCHEDULE]).await,
        "archive schedule"
    );
}

#[tokio::test]
async fn i34_the_audit_log_keeps_its_folder_its_secret_and_a_longer_retention() {
    let root = tempfile::tempdir().unwrap();
    let [dir, secret, folder] = &["data", "secret", "audit"].map(|name| root.path().join(name));
    fs::write(secret, "only for the tests of this file").unwrap();
    let sealed = &format!("AUDIT_SECRET_FILE={}", secret.display());
    let in_folder = &format!("AUDIT_DIR={}", folder.display());
    let audit = async |settings: &[&str]| {
        let audit = &start(dir, settings).await["audit"];
        let fields = ["secret_file", "hashes_keys", "retention_days", "blocks"].map(|name| &audit[name]);
        json!([audit["dir"]["path"], fields])
    };
    let details = [
        "AUDIT_KEY_MODE=hash",
        "AUDIT_RETENTION_DAYS=0",
        "AUDIT_ON_FAILURE=block",
    ];
    start(dir, &[&[AUDIT, sealed, in_folder][..], &details].concat()).await;
    assert_eq!(audit(&[AUDIT]).await, json!([folder, [secret, true, 0, false]]));

    let away = secret.with_extension("away");
    fs::rename(secret, &away).unwrap();
    start(dir, &[AUDIT]).await;
    let refused = open(dir, &[AUDIT, "AUDIT_ON_FAILURE=block"]).await.unwrap_err();
    assert!(refused.contains("CONCORD_AUDIT_SECRET_FILE"), "{refused}");
    fs::rename(&away, secret).unwrap();
    assert!(!ok(dir, "audit export").contains("starts"));
    assert_eq!(
        audit(&[AUDIT, "AUDIT_KEY_MODE=plain", "AUDIT_RETENTION_DAYS=90"]).await,
        json!([folder, [secret, false, 90, false]])
    );
    let inside = &format!("AUDIT_DIR={}", dir.join("new").display());
    assert_eq!(
        audit(&[AUDIT, inside]).await,
        json!(["new", [null, false, 90, false]])
    );
}

#[tokio::test]
async fn i34_a_safeguard_that_a_start_cannot_reach_stays_declared() {
    let root = tempfile::tempdir().unwrap();
    let [dir, folder, away] = &["data", "backups", "away"].map(|name| root.path().join(name));
    let in_folder = &format!("BACKUP_DIR={}", folder.display());
    start(dir, &[in_folder, ARCHIVE]).await;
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
async fn i34_beside_a_file_a_start_continues_its_own_safeguards_and_follows_each_edit() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let memory = "LIMITS_MEMORY_BYTES=256MiB";
    load_file(dir, "audit.enabled = true");
    assert_eq!(safeguards(dir, &[ARCHIVE]).await, "audit archive");
    assert_eq!(safeguards(dir, &[memory]).await, "audit archive");
    load_file(dir, "audit.enabled = false");
    assert_eq!(safeguards(dir, &[memory]).await, "archive");
    load_file(dir, "backup.interval = '1h'");
    for _ in 0..2 {
        assert_eq!(safeguards(dir, &[memory]).await, "archive schedule");
    }
    assert_eq!(safeguards(dir, &["BACKUP_CONTINUOUS=false"]).await, "schedule");
    fs::remove_file(dir.join("concord.toml")).unwrap();
    assert_eq!(safeguards(dir, &[memory]).await, "");
}

#[tokio::test]
async fn i34_the_retention_of_the_file_applies_only_to_its_location() {
    for (of_file, expected) in [
        ("dir = '../first'\nkeep_count = 9", ("first", 9)),
        ("interval = '2h'\nkeep_count = 1", ("first", 5)),
        ("keep_count = 1", ("first", 5)),
    ] {
        let root = tempfile::tempdir().unwrap();
        let dir = &root.path().join("data");
        let in_first = &format!("BACKUP_DIR={}", root.path().join("first").display());
        start(dir, &[in_first, SCHEDULE, "BACKUP_KEEP_COUNT=5"]).await;
        load_file(dir, &format!("[backup]\n{of_file}"));
        let backup = &start(dir, &[AUDIT]).await["backup"];
        assert!(
            backup["dir"]["path"].as_str().unwrap().ends_with(expected.0),
            "{backup}"
        );
        assert!(
            backup["keep_count"] == expected.1 && backup["interval_ms"].is_u64(),
            "{backup}"
        );
    }
}

#[tokio::test]
async fn i34_the_folder_of_the_file_does_not_become_that_of_the_application() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    load_file(dir, "backup.dir = '../manual'");
    assert!(start(dir, &[AUDIT]).await["backup"]["dir"].is_object());
    assert!(start(dir, &[SCHEDULE, "BACKUP_KEEP_COUNT=1"]).await["backup"]["dir"].is_null());
}

#[tokio::test]
async fn i34_a_continued_archive_does_not_move_to_the_folder_of_the_file() {
    for schedule in ["", "interval = '6h'"] {
        let root = tempfile::tempdir().unwrap();
        let dir = &root.path().join("data");
        load_file(dir, &format!("[backup]\ndir = '../manual'\n{schedule}"));
        for settings in [&[ARCHIVE][..], &[], &[AUDIT], &[SCHEDULE, "BACKUP_KEEP_COUNT=1"]] {
            let backup = &start(dir, settings).await["backup"];
            assert!(
                backup["dir"].is_null() && backup["continuous"] == true,
                "{backup}"
            );
        }
    }
}

#[tokio::test]
async fn i34_an_application_after_the_server_keeps_its_longer_retentions() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    load_file(
        dir,
        "[audit]\nenabled = true\nretention_days = 365\n[backup]\ncontinuous = true\narchive_keep = '30d'",
    );
    for _ in 0..2 {
        let program = start(dir, &[AUDIT, ARCHIVE]).await;
        assert_eq!(program["audit"]["retention_days"], 365);
        assert_eq!(program["backup"]["archive_keep_ms"], 30 * 86_400_000_u64);
    }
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
async fn i34_a_record_of_release_0_11_keeps_its_archive_and_follows_an_edit_of_the_file() {
    let root = tempfile::tempdir().unwrap();
    let (dir, memory) = (root.path(), "LIMITS_MEMORY_BYTES=256MiB");
    load_file(dir, "[audit]\nenabled = true\nretention_days = 1");
    start(dir, &[ARCHIVE]).await;
    let path = dir.join("program.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    record["program"]
        .as_object_mut()
        .unwrap()
        .remove("from_file")
        .unwrap();
    fs::write(&path, record.to_string()).unwrap();
    load_file(dir, "[audit]\nenabled = true\nretention_days = 365");
    let program = start(dir, &[memory]).await;
    assert_eq!(program["audit"]["retention_days"], 365);
    assert_eq!(program["backup"]["continuous"], true);
}

#[tokio::test]
async fn i34_a_takeover_brings_no_retention_to_another_location() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let open = async |folder: &str, keep_count| {
        let mut config = config(dir);
        config.backup.dir = Some(root.path().join(folder));
        config.backup.keep_count = keep_count;
        Concord::open(config).await.unwrap()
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
