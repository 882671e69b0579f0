//! I34, I35: each pair of openers leaves a directory alike in both orders, overlapping and one after the other.
//!
//! Each pair gets one kind of directory. With `CONCORD_TEST_ALL_PAIRS`, it gets all of them.
//!
//! A command has no row: it is a client of the server, or else keeps the rules of a stand-in. One writes after each pair.

#![expect(clippy::indexing_slicing, reason = "tests fail by panicking")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use concord_kv::config::AuditConfig;
use concord_kv::interface::admin::GetSize;
use concord_kv::interface::directory;
use concord_kv::{Concord, Config};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::server::{Server, command, concord_as, control, copy, files, small_command};
use super::{Running, config, run};
use crate::process::{concord, eventually, succeeded};

const STATED_BYTES: u64 = 512 << 20;
const NOBODY: u32 = 65_534;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Opener {
    Server,
    SmallServer,
    /// A server that is killed at the end of its script.
    Container,
    /// A server of a user who may not write the directory.
    OtherUser,
    StandIn,
    /// `concord start` with defaults.
    Start,
    /// A Rust program with backups, an archive, an audit log and a limit.
    Declared,
}

const OPENERS: [Opener; 7] = [
    Opener::Server,
    Opener::SmallServer,
    Opener::Container,
    Opener::OtherUser,
    Opener::StandIn,
    Opener::Start,
    Opener::Declared,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Empty,
    Restored,
    Copied,
    Moved,
}

/// A data directory, and the folder of its backups beside it.
struct Scene {
    root: tempfile::TempDir,
    dir: PathBuf,
}

/// An opener that has the directory open.
enum Open {
    Server(Command),
    Handle(Concord),
    Process(Running),
}

impl Scene {
    async fn new(origin: Origin, has_file: bool) -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
        let [dir, original] = ["data", "original"].map(|name| root.path().join(name));
        let declare = |dir: &Path| {
            fs::create_dir_all(dir).unwrap();
            let settings = "audit.enabled = true\nlimits.memory_bytes = '512MiB'\n\
                            [backup]\ndir = '../backups'\ninterval = '1h'\ncontinuous = true";
            if has_file {
                fs::write(dir.join("concord.toml"), settings).unwrap();
            }
        };
        match origin {
            Origin::Empty => declare(&dir),
            Origin::Restored => {
                let db = Concord::open(Config::at(&original).memory_bytes(384 << 20))
                    .await
                    .unwrap();
                db.put("old", 1).await.unwrap();
                eventually("the store has a limit", async || {
                    db.statistics().unwrap().size.limit_bytes
                })
                .await;
                let saved = original
                    .join("backups")
                    .join(db.backups().create().await.unwrap().name);
                db.shutdown().await.unwrap();
                declare(&dir);
                let mut restore = concord();
                restore
                    .args(["backup", "restore"])
                    .arg(saved)
                    .arg("--data-dir")
                    .arg(&dir);
                succeeded(restore.output().unwrap()).unwrap();
            }
            Origin::Copied | Origin::Moved => {
                declare(&original);
                Server::start(&original).ask_visibly("POST kv/old/increment", "value");
                control(&original, "--stop");
                copy(&original, &dir);
            }
        }
        if origin == Origin::Moved {
            fs::remove_dir_all(original).unwrap();
            succeeded(concord().arg("accept-move").arg(&dir).output().unwrap()).unwrap();
        }
        Self { root, dir }
    }

    fn backups(&self) -> PathBuf {
        self.root.path().join("backups")
    }

    /// `None` if it is refused.
    async fn open(&self, opener: Opener) -> Option<Open> {
        let dir = &self.dir;
        match opener {
            Opener::Server | Opener::Container => Some(Open::Server(command(dir, "1m"))),
            Opener::SmallServer => Some(Open::Server(small_command(dir, 256))),
            Opener::OtherUser => {
                let refused = concord_as(NOBODY)?.arg("serve").arg(dir).output().unwrap();
                assert!(!refused.status.success(), "{refused:?}");
                None
            }
            Opener::StandIn => Concord::open(config(dir).stand_in()).await.ok().map(Open::Handle),
            Opener::Declared => Concord::open(self.declared()).await.ok().map(Open::Handle),
            Opener::Start => self.start().await.map(Open::Process),
        }
    }

    fn declared(&self) -> Config {
        let mut config = config(&self.dir)
            .audit(AuditConfig::new())
            .memory_bytes(STATED_BYTES);
        (config.backup.dir, config.backup.continuous) = (Some(self.backups()), true);
        config.backup.interval = Some(Duration::from_secs(3_600));
        config
    }

    async fn start(&self) -> Option<Running> {
        let (mut start, path) = (concord(), self.root.path().join("start.log"));
        let log = fs::File::create(&path).unwrap();
        start.args(["start", "--data-dir"]).arg(&self.dir);
        start
            .env("CONCORD_SHARED", "true")
            .env("CONCORD_HTTP_ENABLED", "false");
        let start = start
            .stdin(Stdio::null())
            .stderr(log.try_clone().unwrap())
            .stdout(log);
        let mut process = Running(start.spawn().unwrap());
        let has_started = async || {
            let said = fs::read_to_string(&path).unwrap();
            let runs = said.contains("runs as node") || said.contains("another process owns");
            (runs || process.0.try_wait().unwrap().is_some()).then_some(runs)
        };
        eventually("the program starts", has_started)
            .await
            .then_some(process)
    }

    /// Returns whether the write was accepted.
    async fn write(&self, open: &mut Option<Open>, opener: Opener) -> bool {
        match open {
            None => false,
            Some(Open::Server(starter)) => {
                let is_served = starter.output().unwrap().status.success();
                let line = format!(r#"PUT kv/{opener:?}?timeout=1m {{"value":1}}"#);
                is_served && Server::running(&self.dir).ask_visibly(&line, "revision").is_u64()
            }
            Some(Open::Process(_)) => {
                let opened = Concord::open_as(config(&self.dir), directory::Opener::Command).await;
                let guest = opened.unwrap().db;
                guest.put("Start", 1).await.is_ok() && guest.shutdown().await.is_ok()
            }
            Some(Open::Handle(db)) => db.put(format!("{opener:?}"), 1).await.is_ok(),
        }
    }

    async fn close(&self, open: Option<Open>, opener: Opener) {
        match open {
            None => {}
            Some(Open::Server(mut starter)) if opener == Opener::Container => {
                let has_started = starter.output().unwrap().status.success();
                if has_started {
                    Server::running(&self.dir).end_with_container().await;
                }
            }
            Some(Open::Server(_)) => control(&self.dir, "--stop"),
            Some(Open::Handle(db)) => db.shutdown().await.unwrap(),
            Some(Open::Process(mut process)) => {
                kill_process(Pid::from_child(&process.0), Signal::TERM).unwrap();
                assert!(process.0.wait().unwrap().success());
            }
        }
    }

    /// Lets an opener write alone. A refusal changes no file.
    async fn alone(&self, opener: Opener) {
        let before = files(&self.dir);
        let mut open = self.open(opener).await;
        let has_written = self.write(&mut open, opener).await;
        self.close(open, opener).await;
        assert!(
            has_written || opener == Opener::Start || files(&self.dir) == before,
            "{opener:?}"
        );
    }

    async fn run(&self, [first, second]: [Opener; 2], overlaps: bool) {
        if !overlaps {
            self.alone(first).await;
            self.alone(second).await;
            return;
        }
        let mut earlier = self.open(first).await;
        self.write(&mut earlier, first).await;
        let mut later = self.open(second).await;
        self.write(&mut later, second).await;
        self.close(earlier, first).await;
        self.write(&mut later, second).await;
        self.close(later, second).await;
    }

    /// Returns the store, its limit and its safeguards after one further write. `None` without a store.
    async fn outcome(&self) -> Option<Outcome> {
        let dir = &self.dir;
        dir.join("identity").exists().then_some(())?;
        let is_writable = run(dir, "put last 1").status.success();
        control(dir, "--stop");
        let opened = Concord::open_as(config(dir), directory::Opener::Health).await;
        let (db, mut keys) = (opened.unwrap().db, Vec::new());
        let names = OPENERS.map(|opener| format!("{opener:?}"));
        for key in names.into_iter().chain(["old", "last"].map(str::to_owned)) {
            keys.extend(db.exists(&key).await.unwrap().data.then_some(key));
        }
        let size: Value = serde_json::to_value(db.administer(GetSize).await.unwrap()).unwrap();
        let health = serde_json::to_value(db.health().await.unwrap()).unwrap();
        db.shutdown().await.unwrap();
        let mut findings = health["findings"].as_array().unwrap().iter();
        let has_archive = findings.any(|found| found["check"] == "archive" && found["level"] == "ok");
        let is_backup = |path: &PathBuf| {
            path.parent() == Some(&self.backups()) && path.extension().is_some_and(|end| end == "backup")
        };
        let audit = files(&dir.join("audit"));
        let has_line = audit
            .iter()
            .any(|(_, text)| String::from_utf8_lossy(text).contains(r#""last""#));
        Some(Outcome {
            keys,
            limit: size["limit_bytes"].as_u64(),
            has_backup: files(&self.backups()).iter().any(|(path, _)| is_backup(path)),
            has_archive: is_writable && has_archive,
            has_audit_chain: has_line && run(dir, "audit verify").status.success(),
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    keys: Vec<String>,
    limit: Option<u64>,
    has_backup: bool,
    has_archive: bool,
    has_audit_chain: bool,
}

async fn check_pair(pair: [Opener; 2], origin: Origin, has_file: bool) {
    // In such a copy, only a program with defaults can be the owner. Any other opener writes only as its guest.
    if origin == Origin::Copied && has_file && pair.contains(&Opener::Start) {
        return;
    }
    let is_program = |opener: &Opener| matches!(opener, Opener::Start | Opener::Declared);
    // Without a setting or a program, whoever creates a store gives it its limit.
    let creator_decides = origin == Origin::Empty
        && !has_file
        && pair.contains(&Opener::SmallServer)
        && !pair.iter().any(is_program);
    let mut outcomes = Vec::new();
    for (order, overlaps) in [pair, [pair[1], pair[0]]]
        .into_iter()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let case = format!("{order:?}, overlapping: {overlaps}, in {origin:?}, with settings: {has_file}");
        eprintln!("{case}");
        let scene = Scene::new(origin, has_file).await;
        let of_original = files(&scene.backups());
        scene.run(order, overlaps).await;
        let mut outcome = scene.outcome().await;
        if origin == Origin::Copied && has_file {
            assert!(files(&scene.backups()) == of_original, "{case}");
        } else if let Some(outcome) = &outcome {
            let safeguards = [outcome.has_backup, outcome.has_archive, outcome.has_audit_chain];
            assert_eq!(
                safeguards,
                [has_file || pair.contains(&Opener::Declared); 3],
                "{case}"
            );
        }
        if let Some(outcome) = outcome.as_mut().filter(|_| creator_decides) {
            outcome.limit = None;
        }
        outcomes.push((case, outcome));
    }
    assert!(
        outcomes.is_sorted_by(|one, next| one.1 == next.1),
        "{outcomes:#?}"
    );
}

/// Checks the pairs that belong to the kind of directory with this number.
async fn check_kind(kind: usize, origin: Origin, has_file: bool) {
    let pairs = (0..)
        .zip(OPENERS)
        .flat_map(|(at, one)| OPENERS.into_iter().skip(at + 1).map(move |other| [one, other]));
    for (number, pair) in pairs.enumerate() {
        if number % 8 == kind || std::env::var_os("CONCORD_TEST_ALL_PAIRS").is_some() {
            check_pair(pair, origin, has_file).await;
        }
    }
}

macro_rules! table {
    ($($kind:literal $name:ident: $origin:ident, $has_file:literal;)*) => {$(
        #[tokio::test]
        async fn $name() {
            check_kind($kind, Origin::$origin, $has_file).await;
        }
    )*};
}

table! {
    0 both_orders_end_alike_in_a_restored_directory: Restored, false;
    1 both_orders_end_alike_in_a_restored_directory_with_settings: Restored, true;
    2 both_orders_end_alike_in_a_moved_directory_with_settings: Moved, true;
    3 both_orders_end_alike_in_a_copy_with_settings: Copied, true;
    4 both_orders_end_alike_in_an_empty_directory_with_settings: Empty, true;
    5 both_orders_end_alike_in_a_copy: Copied, false;
    6 both_orders_end_alike_in_an_empty_directory: Empty, false;
    7 both_orders_end_alike_in_a_moved_directory: Moved, false;
}
