//! I30: commands leave a directory as its program would have left it.

#![expect(clippy::indexing_slicing, reason = "tests fail by panicking")]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use concord_kv::{Concord, Config};
use rustix::process::{Pid, Signal, kill_process};

use super::{Running, fails, json, limit, ok, run, stderr, stdout};
use crate::process::{concord, eventually, free_address, retry, succeeded};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setting {
    Audit,
    Archive,
    Key,
    Memory,
    Member,
    WithoutDisks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running,
    Stopped,
    Killed,
}

/// `concord start` on the folder `data` of a root, which also has its backups and its secrets.
struct Program {
    root: tempfile::TempDir,
    variables: Vec<(&'static str, String)>,
    process: Option<Running>,
}

impl Program {
    fn with(setting: Setting) -> Self {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name).display().to_string();
        let on = || "true".to_owned();
        let mut variables = vec![
            ("DATA_DIR", path("data")),
            ("SHARED", on()),
            ("HTTP_LISTEN", free_address().to_string()),
            ("LOG_SEGMENT_BYTES", "64KiB".to_owned()),
            ("BACKUP_DIR", path("backups")),
        ];
        fs::write(path("secret"), "a secret for tests only").unwrap();
        succeeded(
            concord()
                .args(["backup", "new-key", &path("key")])
                .output()
                .unwrap(),
        )
        .unwrap();
        variables.extend(match setting {
            Setting::Audit => vec![
                ("AUDIT_ENABLED", on()),
                ("AUDIT_SECRET_FILE", path("secret")),
                ("AUDIT_SYNC", "strict".to_owned()),
            ],
            Setting::Archive => vec![
                ("BACKUP_CONTINUOUS", on()),
                ("BACKUP_ARCHIVE_INTERVAL", "100ms".to_owned()),
            ],
            Setting::Key => vec![("BACKUP_ENCRYPTION_KEY_FILE", path("key"))],
            Setting::Memory => vec![("LIMITS_MEMORY_BYTES", "256MiB".to_owned())],
            Setting::Member => vec![
                ("PEERS_LISTEN", free_address().to_string()),
                ("PEERS_SECRET_FILE", path("secret")),
            ],
            Setting::WithoutDisks => vec![("CLUSTER_FROM_ARCHIVE", on())],
        });
        Self {
            root,
            variables,
            process: None,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn command(&self) -> Command {
        let mut command = concord();
        for (name, value) in &self.variables {
            command.env(format!("CONCORD_{name}"), value);
        }
        command.arg("start").stdout(Stdio::piped());
        command
    }

    async fn start(&mut self) {
        let mut process = Running(self.command().stderr(Stdio::null()).spawn().unwrap());
        assert!(process.line().contains("runs as node"));
        self.process = Some(process);
        let endpoint = &self
            .variables
            .iter()
            .find(|(name, _)| *name == "HTTP_LISTEN")
            .unwrap()
            .1;
        let ready = ["ready", "--wait", "60s", "--endpoints", endpoint];
        succeeded(concord().args(ready).output().unwrap()).unwrap();
    }

    fn end(&mut self, signal: Signal) {
        let mut process = self.process.take().unwrap();
        kill_process(Pid::from_child(&process.0), signal).unwrap();
        assert_eq!(process.0.wait().unwrap().success(), signal == Signal::TERM);
    }

    /// Returns the permissions and the bytes of all files.
    fn files(&self) -> BTreeMap<PathBuf, (u32, Vec<u8>)> {
        let (mut files, mut folders) = (BTreeMap::new(), vec![self.root.path().to_owned()]);
        while let Some(folder) = folders.pop() {
            for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                let mode = fs::symlink_metadata(&path).unwrap().permissions().mode();
                folders.extend(path.is_dir().then(|| path.clone()));
                files.insert(path.clone(), (mode, fs::read(path).unwrap_or_default()));
            }
        }
        files
    }

    #[track_caller]
    fn assert_unchanged(&self, before: &BTreeMap<PathBuf, (u32, Vec<u8>)>) {
        let now = self.files();
        let changed: Vec<_> = before
            .keys()
            .chain(now.keys())
            .filter(|it| before.get(*it) != now.get(*it))
            .collect();
        assert!(changed.is_empty(), "{changed:?}");
    }
}

/// Without a program, the directory of a member gives only old data, and accepts no change.
fn check_stopped_member(program: &Program) {
    let (dir, before) = (&program.path("data"), program.files());
    for line in ["get k", "put k lost", "backup create", "watch k"] {
        fails(dir, line, "a command never runs: start its program");
    }
    let read = run(dir, "get k --consistency eventual");
    assert!(
        stdout(&read) == "first\n" && stderr(&read).contains("may be old"),
        "{read:?}"
    );
    let copy = tempfile::tempdir().unwrap();
    ok(
        dir,
        &format!(
            "backup create --consistency eventual --to {}/copy",
            copy.path().display()
        ),
    );
    fails(dir, "ready", "no program runs");
    let output = run(dir, "health");
    let health = stdout(&output);
    assert!(
        health.contains("has not checked the cluster") && !health.contains("recover"),
        "{health}"
    );
    program.assert_unchanged(&before);
}

/// Reads, and checks that no byte changes.
fn check_reads(program: &Program, state: State, revision: u64) {
    let (dir, before) = (&program.path("data"), program.files());
    assert_eq!(ok(dir, "get k"), "first\n");
    assert_eq!(ok(dir, &format!("get k --revision {revision}")), "first\n");
    for line in ["backup list", "lease list", "lock list", "queue list"] {
        ok(dir, line);
    }
    let mut watch = Running::start(dir, &["watch", "k", "--from-revision", &revision.to_string()]);
    assert!(watch.line().contains("first"));
    let (health, ready) = (run(dir, "health"), run(dir, "ready"));
    assert!(stdout(&health).contains("no program runs"), "{health:?}");
    assert!(stderr(&ready).contains("no program runs"), "{ready:?}");
    let codes = [health, ready].map(|output| output.status.code().unwrap());
    assert_eq!(codes, [if state == State::Killed { 7 } else { 0 }; 2]);
    program.assert_unchanged(&before);
}

/// Writes beside a watch, and makes a backup. Returns the revision of the write.
fn check_writes(program: &Program, setting: Setting, revision: u64) -> u64 {
    let dir = &program.path("data");
    let mut watch = Running::start(dir, &["watch", "k", "--from-revision", &revision.to_string()]);
    assert!(watch.line().contains("first"));
    let written = json(dir, "put k second")["revision"].as_u64().unwrap();
    assert!(watch.line().contains("second"));
    let backup = json(dir, "backup create");
    assert!(
        program
            .path("backups")
            .join(backup["name"].as_str().unwrap())
            .is_file()
    );
    assert_eq!(backup["key_id"].is_string(), setting == Setting::Key);
    assert!(!dir.join("backups").exists());
    written
}

async fn check_case(setting: Setting, state: State) {
    let mut program = Program::with(setting);
    let dir = &program.path("data");
    program.start().await;
    let revision = json(dir, "put k first")["revision"].as_u64().unwrap();
    let capacity = eventually("the store has a limit", async || limit(dir).as_u64()).await;
    match state {
        State::Running => {}
        State::Stopped => program.end(Signal::TERM),
        State::Killed => program.end(Signal::KILL),
    }
    let is_member = matches!(setting, Setting::Member | Setting::WithoutDisks);
    let mut written = None;
    if is_member && state != State::Running {
        check_stopped_member(&program);
    } else {
        if state != State::Running {
            check_reads(&program, state, revision);
        }
        written = Some(check_writes(&program, setting, revision));
        assert_eq!(limit(dir), capacity);
    }
    if state == State::Running {
        program.end(Signal::TERM);
    }
    check_records(&program, setting, written);
    program.start().await;
    assert_eq!(
        ok(dir, "get k"),
        if written.is_some() { "second\n" } else { "first\n" }
    );
    assert_eq!(limit(dir), capacity);
    assert!(!stdout(&run(dir, "health")).contains("no program runs"));
}

/// The audit chain and the archive have the write of the command, before the program starts again.
fn check_records(program: &Program, setting: Setting, written: Option<u64>) {
    let dir = &program.path("data");
    if setting == Setting::Audit {
        ok(
            dir,
            &format!("audit verify --secret-file {}", program.path("secret").display()),
        );
        let report = json(dir, "audit verify");
        assert!(
            report["intact"] == true && report["lost"] == 0 && report["keyed"] == true,
            "{report}"
        );
        let lines = json(dir, "audit query --key k --operation put");
        assert_eq!(lines["lines"][0]["revision"].as_u64(), written);
        assert_eq!(
            lines["lines"][0]["guest"]["user"],
            rustix::process::geteuid().as_raw()
        );
        assert_eq!(
            json(dir, "audit query --operation backup")["lines"]
                .as_array()
                .unwrap()
                .len(),
            1
        );
    }
    if setting == Setting::Audit {
        assert!(
            ok(dir, "changes").contains("embedder@uid:") && ok(dir, "audit query").contains("embedder@uid:")
        );
    }
    if setting == Setting::Archive {
        let archive = &json(dir, "backup list")["archive"];
        assert_eq!(archive["newest"]["revision"].as_u64(), written, "{archive}");
        assert!(
            archive["gaps"] == serde_json::json!([]) && archive["histories"] == 1,
            "{archive}"
        );
    }
}

macro_rules! table {
    ($($name:ident: $setting:ident,)*) => {$(
        #[tokio::test]
        async fn $name() {
            for state in [State::Running, State::Stopped, State::Killed] {
                eprintln!("the program is {state:?}");
                check_case(Setting::$setting, state).await;
            }
        }
    )*};
}

table! {
    commands_continue_the_audit_log: Audit,
    commands_continue_the_archive: Archive,
    commands_encrypt_with_the_key_of_the_program: Key,
    commands_keep_the_capacity: Memory,
    commands_never_run_a_member: Member,
    commands_keep_the_fence_of_an_instance_without_disks: WithoutDisks,
}

#[tokio::test]
async fn i30_a_command_that_lacks_a_secret_or_the_archive_refuses_and_changes_nothing() {
    for (setting, moved, line, named) in [
        (
            Setting::Audit,
            "secret",
            "put k lost",
            "CONCORD_AUDIT_SECRET_FILE",
        ),
        (
            Setting::Key,
            "key",
            "backup create",
            "CONCORD_BACKUP_ENCRYPTION_KEY_FILE",
        ),
        (Setting::Archive, "backups", "put k lost", "backup.dir"),
    ] {
        let mut program = Program::with(setting);
        let dir = &program.path("data");
        program.start().await;
        ok(dir, "put k first");
        program.end(Signal::TERM);
        fs::rename(program.path(moved), program.path("moved")).unwrap();
        let before = program.files();
        assert_eq!(ok(dir, "get k"), "first\n");
        fails(dir, line, named);
        if setting == Setting::Key {
            // Only the backup needs the key.
            assert!(!dir.join("backups").exists() && !program.path("backups").exists());
        } else {
            program.assert_unchanged(&before);
        }
        if named.starts_with("CONCORD_") {
            let mut command = concord();
            command.env(named, program.path("moved")).arg("--dir").arg(dir);
            succeeded(command.args(line.split(' ')).output().unwrap()).unwrap();
        }
    }
}

#[tokio::test]
async fn a_record_does_not_hide_what_a_program_of_an_earlier_release_has_turned_on() {
    for (file, setting) in [
        ("audit/lines.jsonl", "audit.enabled"),
        ("backups/archive-1/part", "backup.continuous"),
    ] {
        let root = tempfile::tempdir().unwrap();
        let (dir, file) = (root.path(), root.path().join(file));
        let run_program = async || {
            Concord::open(Config::at(dir))
                .await
                .unwrap()
                .shutdown()
                .await
                .unwrap()
        };
        run_program().await;
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, "written since").unwrap();
        fails(dir, "put k v", setting);
        // This program has turned the setting off on purpose.
        run_program().await;
        ok(dir, "put k v");
    }
}

#[tokio::test]
async fn a_reader_hides_an_expired_key_and_names_only_a_stored_revision() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    Concord::open(Config::at(dir))
        .await
        .unwrap()
        .shutdown()
        .await
        .unwrap();
    ok(dir, "put lasting v");
    let stored = json(dir, "put brief v --ttl 4s")["revision"].clone();
    eventually("the key expires", async || {
        (!ok(dir, "scan").contains("brief")).then_some(())
    })
    .await;
    assert_eq!(json(dir, "scan")["revision"], stored);
    assert_eq!(ok(dir, &format!("get brief --revision {stored}")), "v\n");
    assert!(!ok(dir, "changes").contains("expired"));
    assert!(!ok(dir, "history brief").contains("expire"));
    assert_eq!(json(dir, "status")["revision"], stored);
    ok(dir, "put later v");
    assert!(ok(dir, "changes").contains("expired"));
}

#[tokio::test]
async fn a_copy_does_not_write_the_archive_of_its_original() {
    let mut program = Program::with(Setting::Archive);
    program.start().await;
    ok(&program.path("data"), "put k first");
    program.end(Signal::TERM);
    let copy = &program.path("copy");
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&program.path("data"), copy])
            .status()
            .unwrap()
            .success()
    );
    assert_eq!(ok(copy, "get k"), "first\n");
    fails(copy, "put k second", "belongs to the original");
}

#[tokio::test]
async fn a_reader_gets_old_revisions_from_the_archive() {
    let mut program = Program::with(Setting::Archive);
    let dir = &program.path("data");
    program.start().await;
    let first = json(dir, "put k first")["revision"].as_u64().unwrap();
    let has_base = async || {
        json(dir, "backup list")["archive"]["oldest"]
            .is_object()
            .then_some(())
    };
    eventually("the archive has a base", has_base).await;
    ok(dir, "put k second");
    let last = json(dir, "put k third")["revision"].as_u64().unwrap();
    ok(dir, &format!("cluster compact {last}"));
    program.end(Signal::TERM);
    let before = program.files();
    assert_eq!(ok(dir, &format!("get k --revision {first}")), "first\n");
    assert!(ok(dir, "history k").contains("second"));
    program.assert_unchanged(&before);
}

#[tokio::test]
async fn a_reader_lets_a_program_without_shared_start_and_a_writer_is_named() {
    let mut program = Program::with(Setting::Memory);
    program.variables.retain(|(name, _)| *name != "SHARED");
    let dir = &program.path("data");
    program.start().await;
    let before = fs::read_dir(dir).unwrap().count();
    fails(dir, "put k lost", "in_use");
    fails(dir, "get k", "in_use");
    assert_eq!(fs::read_dir(dir).unwrap().count(), before);
    program.end(Signal::TERM);

    let revision = json(dir, "put k first")["revision"].to_string();
    let mut watch = Running::start(dir, &["watch", "k", "--from-revision", &revision]);
    assert!(watch.line().contains("first"));
    program.start().await;
    // It cannot follow that program, and says so.
    assert_eq!(watch.0.wait().unwrap().code(), Some(7));
    program.end(Signal::TERM);

    let mut holder = Running::start_before(dir, &["lock", "l", "--", "sh", "-c", "echo held; sleep 600"]);
    assert_eq!(holder.line(), "held\n");
    let refused: Output = program.command().output().unwrap();
    assert!(
        stderr(&refused).contains(&format!("process {} has it open", holder.0.id())),
        "{refused:?}"
    );
}

const JOB: &str =
    "cli::directory::stand_in::the_cron_job_of_the_guide_is_killed_and_runs_again_after_the_ttl";
const JOB_DIR: &str = "CRON_JOB_DIR";
const TTL: Duration = Duration::from_secs(5);

/// The job of `docs/guide/processes.md`, with a short TTL. With `hangs`, it never ends under its lock.
#[expect(clippy::print_stdout, reason = "the test reads this line")]
async fn job(config: Config, hangs: bool) -> bool {
    let db = Concord::open(config).await.unwrap();
    let lock = db.lock("report").ttl(TTL).try_acquire().await.unwrap();
    if let Some(lock) = &lock {
        let number = db.increment("runs", 1).await.unwrap().value;
        lock.put("report:daily", format!("report {number}"))
            .await
            .unwrap();
        if hangs {
            println!("\nholds the lock");
            std::future::pending::<()>().await;
        }
    }
    let has_run = lock.is_some();
    drop(lock);
    db.shutdown().await.unwrap();
    has_run
}

fn job_config(kind: &str, dir: &Path) -> Config {
    match kind {
        "stand-in" => Config::at(dir).stand_in(),
        "shared" => Config::at(dir).shared(),
        _ => Config::at(dir),
    }
}

#[tokio::test]
async fn the_cron_job_of_the_guide_is_killed_and_runs_again_after_the_ttl() {
    if let Some(dir) = std::env::var_os(JOB_DIR).map(PathBuf::from) {
        job(job_config(dir.file_name().unwrap().to_str().unwrap(), &dir), true).await;
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let kinds = ["stand-in", "shared", "alone", "command"];
    for kind in kinds {
        let dir = &root.path().join(kind);
        assert!(job(job_config(kind, dir), false).await);
        let mut killed = match kind {
            "command" => {
                let words = [
                    "lock",
                    "report",
                    "--ttl",
                    "5s",
                    "--",
                    "sh",
                    "-c",
                    "echo holds the lock; sleep 600",
                ];
                Running::start_before(dir, &words)
            }
            _ => {
                let mut command = Command::new(std::env::current_exe().unwrap());
                command.args(["--exact", JOB, "--nocapture"]).env(JOB_DIR, dir);
                Running(command.stdout(Stdio::piped()).spawn().unwrap())
            }
        };
        let mut lines = std::iter::repeat_with(|| killed.line()).take_while(|line| !line.is_empty());
        assert!(lines.any(|line| line == "holds the lock\n"));
    }
    let expired = Instant::now() + TTL + TTL / 4;
    retry("the TTL passes", async || {
        (Instant::now() > expired).then_some(()).ok_or(())
    })
    .await;
    for kind in kinds {
        let dir = &root.path().join(kind);
        assert!(!ok(dir, "lock list").contains("report"), "{kind}");
        match kind {
            "command" => drop(ok(dir, "lock report --wait 0s -- true")),
            _ => assert!(job(job_config(kind, dir), false).await, "{kind}"),
        }
    }
}
