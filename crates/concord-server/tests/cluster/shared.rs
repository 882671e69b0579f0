//! Eight processes on one directory, whose owner is killed, paused or stopped again and again.
//!
//! Each process is this test program, started again. All of them append what they do to one file, with the times of the
//! machine's monotonic clock.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use concord_checks::history::{Action, Operation, Outcome};
use concord_checks::linearizability;
use concord_kv::{Concord, Config, Error};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::time::{Interval, MissedTickBehavior};

use crate::process::eventually;

const NAME: &str = "cluster::shared::eight_processes_stay_linearizable_through_a_hundred_faults_of_the_owner";
const WORKER: &str = "SHARED_WORKER_DIR";
const TIMEOUT: Duration = Duration::from_secs(2);

fn now() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    u64::try_from(time.tv_sec * 1_000_000_000 + time.tv_nsec).unwrap()
}

/// Limits the load, so that the history stays short.
fn pace() -> Interval {
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}

struct Worker {
    db: Concord,
    id: u32,
    log: File,
}

impl Worker {
    fn note(&self, mut line: Value) {
        line["process"] = self.id.into();
        (&self.log).write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    /// Returns `None` for the errors that a fault of the owner explains.
    fn checked<T>(&self, result: Result<T, Error>) -> Option<T> {
        let passing = [
            "outcome_unknown",
            "no_quorum",
            "timeout",
            "not_ready",
            "shutting_down",
            "overloaded",
        ];
        let noted = result.inspect_err(|error| {
            assert!(passing.contains(&error.code()), "{error}");
            self.note(json!({ "failed": error.to_string() }));
        });
        noted.ok()
    }

    /// Reads and writes a number. The key changes every few seconds, which keeps the search for an order short.
    async fn register(&self) {
        let mut pace = pace();
        for count in 0..i64::MAX {
            pace.tick().await;
            let (called, value) = (now(), (i64::from(self.id) * 10_000 + count) * 10_000);
            let (key, kind) = (
                called >> 31,
                ["increment", "get", "put", "increment"][usize::try_from(count % 4).unwrap()],
            );
            self.note(json!({ "called": called, "key": key, "kind": kind, "value": value }));
            let key = format!("register:{key}");
            let result = match kind {
                "put" => self.db.put(&key, value).await.map(|it| (None, it.revision)),
                "increment" => self
                    .db
                    .increment(&key, 1)
                    .await
                    .map(|it| (Some(it.value), it.revision)),
                _ => self
                    .db
                    .get(&key)
                    .await
                    .map(|it| (it.data.as_ref().map(|it| it.to_doc().unwrap()), it.revision)),
            };
            let is_unknown = result.as_ref().is_err_and(Error::may_have_written);
            match self.checked(result) {
                Some((number, revision)) => {
                    self.note(json!({ "returned": now(), "number": number, "revision": revision }))
                }
                None if is_unknown => {}
                None => self.note(json!({ "returned": now(), "not_applied": true })),
            }
        }
    }

    /// Moves money, and counts its own transfers in the same transaction: each one applies once.
    async fn transfers(&self) {
        let (accounts, mut pace) = (self.db.table::<i64>("account:"), pace());
        let (own, mut done, mut unknown) = (format!("of-{}", self.id), 0, 0);
        loop {
            pace.tick().await;
            let transfer = self.db.transaction(async |tx| {
                let (from, to) = (tx.get(&accounts, "from").await?, tx.get(&accounts, "to").await?);
                let (from, to, count) = (
                    from.unwrap_or(0),
                    to.unwrap_or(0),
                    tx.get(&accounts, &own).await?.unwrap_or(0),
                );
                assert_eq!(from + to, 0);
                assert!(
                    (done..=done + unknown).contains(&count),
                    "{count} of {done} and {unknown}"
                );
                tx.put(&accounts, "from", &(from - 1))?;
                tx.put(&accounts, "to", &(to + 1))?;
                tx.put(&accounts, &own, &(count + 1))
            });
            let result = transfer.await;
            done += i64::from(result.is_ok());
            unknown += i64::from(result.as_ref().is_err_and(Error::may_have_written));
            if !result
                .as_ref()
                .is_err_and(|error| error.code() == "condition_failed")
            {
                self.checked(result);
            }
        }
    }

    async fn watch(&self) {
        let mut watcher = loop {
            if let Some(watcher) = self.checked(self.db.watch().key("account:to").await) {
                break watcher;
            }
        };
        let mut last = None;
        loop {
            for event in watcher.next().await.unwrap().unwrap().events {
                let version = event.record.unwrap().version;
                assert!(last.replace(version).is_none_or(|last| last + 1 == version));
                self.note(json!({ "watched": version }));
            }
        }
    }

    /// Notes the times between which this process was sure to hold the lock.
    async fn contend(&self) {
        let (lock, mut pace) = (self.db.lock("contended").ttl(Duration::from_secs(1)), pace());
        loop {
            pace.tick().await;
            // A process that was paused has lost its lease.
            let Ok(guard) = lock.acquire().await else { continue };
            let from = now();
            let is_written = guard.put("holder", i64::from(self.id)).await.is_ok();
            let upto = now();
            if is_written && guard.is_held() {
                self.note(json!({ "held": [from, upto, guard.token()] }));
            }
            drop(guard.release().await);
        }
    }

    async fn keep_own_lock(&self) {
        let lock = self
            .db
            .lock(format!("of-{}", self.id))
            .ttl(Duration::from_secs(300));
        loop {
            if let Some(guard) = self.checked(lock.acquire().await) {
                guard.lost().await;
                panic!("a living process has lost its lock");
            }
        }
    }
}

async fn work(root: &Path) {
    let mut stop = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()).unwrap();
    let mut config = Config::at(root.join("data")).shared().request_timeout(TIMEOUT);
    // A takeover then replays little, also without optimization.
    (
        config.log.segment_bytes,
        config.snapshot.after_entries,
        config.snapshot.log_entries_kept,
    ) = (1 << 20, 300, 0);
    let db = eventually("the directory opens", async || {
        Concord::open(config.clone()).await.ok()
    })
    .await;
    let log = File::options().append(true).open(root.join("history")).unwrap();
    let worker = Worker {
        db,
        id: std::process::id(),
        log,
    };
    let all = async {
        tokio::join!(
            worker.register(),
            worker.transfers(),
            worker.watch(),
            worker.contend(),
            worker.keep_own_lock()
        )
    };
    let parent = rustix::process::getppid();
    let orphaned = async {
        let mut pace = pace();
        while rustix::process::getppid() == parent {
            pace.tick().await;
        }
    };
    tokio::select! {
        biased;
        // The work has no end.
        _ = stop.recv() => {}
        () = orphaned => {}
        _ = all => {}
    }
    worker.db.shutdown().await.unwrap();
}

struct Workers {
    root: PathBuf,
    running: BTreeMap<u64, Child>,
    history: BufReader<File>,
    partial: String,
    lines: Vec<Value>,
}

impl Drop for Workers {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            drop((child.kill(), child.wait()));
        }
    }
}

impl Workers {
    fn start_one(&mut self) {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", NAME, "--nocapture"])
            .env(WORKER, &self.root);
        let child = command.stdout(Stdio::null()).spawn().unwrap();
        self.running.insert(child.id().into(), child);
    }

    /// Waits for a further line of this kind. No worker may fail meanwhile.
    async fn wait_for(&mut self, what: &str, fits: impl Fn(&Value) -> bool) {
        let from = self.lines.len();
        eventually(what, async || {
            for child in self.running.values_mut() {
                assert_eq!(child.try_wait().unwrap(), None, "a worker has failed");
            }
            while self.history.read_line(&mut self.partial).unwrap() > 0 && self.partial.ends_with('\n') {
                self.lines
                    .push(serde_json::from_str(&std::mem::take(&mut self.partial)).unwrap());
            }
            self.lines[from..].iter().any(&fits).then_some(())
        })
        .await;
    }

    async fn fault(&mut self, count: u32) {
        let owner = eventually("a worker owns the directory", async || {
            let record: Value =
                serde_json::from_slice(&fs::read(self.root.join("data/owner.json")).ok()?).ok()?;
            let owner = record["process"]
                .as_u64()
                .filter(|_| record["is_starting"] == false);
            owner.filter(|owner| self.running.contains_key(owner))
        })
        .await;
        let signal =
            |signal| kill_process(Pid::from_raw(owner.try_into().unwrap()).unwrap(), signal).unwrap();
        if count % 3 == 2 {
            signal(Signal::STOP);
            let (since, named) = (now(), format!("(process {owner})"));
            // Some pauses outlast the timeout of the guests, and the others only the lease of the contended lock.
            let names_owner =
                |line: &Value| line["failed"].as_str().is_some_and(|text| text.contains(&named));
            match count % 30 == 2 {
                true => self.wait_for("a guest names its paused owner", names_owner).await,
                false => {
                    eventually("time passes", async || {
                        (now() > since + u64::from(count) * 12_000_000).then_some(())
                    })
                    .await
                }
            }
            signal(Signal::CONT);
        } else {
            signal(if count.is_multiple_of(3) {
                Signal::KILL
            } else {
                Signal::TERM
            });
            let child = self.running.get_mut(&owner).unwrap();
            let status = eventually("the owner ends", async || child.try_wait().unwrap()).await;
            assert_eq!(status.success(), count % 3 == 1, "{status}");
            self.running.remove(&owner);
            self.start_one();
        }
        let since = now();
        let is_answered = |line: &Value| line["revision"].is_u64() && line["returned"].as_u64() > Some(since);
        self.wait_for("the workers continue", is_answered).await;
    }
}

fn operations(lines: &[Value]) -> Vec<Operation> {
    let (mut all, mut open) = (Vec::<Operation>::new(), BTreeMap::new());
    for line in lines {
        let number = |name: &str| usize::try_from(line[name].as_u64().unwrap()).unwrap();
        if let Some(called_at) = line["called"].as_u64() {
            let action = match line["kind"].as_str().unwrap() {
                "put" => Action::Put {
                    value: line["value"].as_i64().unwrap(),
                },
                "increment" => Action::Increment { delta: 1 },
                _ => Action::Get,
            };
            open.insert(number("process"), all.len());
            all.push(Operation {
                node: number("process"),
                key: number("key"),
                action,
                called_at,
                returned_at: None,
                outcome: Outcome::Unknown,
                revision: None,
            });
        } else if line["returned"].is_u64() {
            let operation = &mut all[open[&number("process")]];
            (operation.returned_at, operation.revision) =
                (line["returned"].as_u64(), line["revision"].as_u64());
            operation.outcome = match (operation.action, line["number"].as_i64()) {
                _ if line["not_applied"] == true => Outcome::Never,
                (Action::Get, found) => Outcome::Value(found),
                (_, Some(sum)) => Outcome::Number(sum),
                (_, None) => Outcome::Stored,
            };
        }
    }
    all
}

#[tokio::test]
async fn eight_processes_stay_linearizable_through_a_hundred_faults_of_the_owner() {
    if let Some(root) = std::env::var_os(WORKER) {
        return work(Path::new(&root)).await;
    }
    let root = tempfile::tempdir().unwrap();
    fs::write(root.path().join("history"), "").unwrap();
    let mut workers = Workers {
        root: root.path().to_owned(),
        running: BTreeMap::new(),
        history: BufReader::new(File::open(root.path().join("history")).unwrap()),
        partial: String::new(),
        lines: Vec::new(),
    };
    (0..8).for_each(|_| workers.start_one());
    for count in 0..100 {
        workers.fault(count).await;
        for _ in (0..8).filter(|_| count % 5 == 4) {
            workers
                .wait_for("the lock is held again", |line| line["held"].is_array())
                .await;
            workers
                .wait_for("the watches continue", |line| line["watched"].is_u64())
                .await;
        }
    }
    let operations = operations(&workers.lines);
    linearizability::check(&operations).unwrap();
    let held = workers
        .lines
        .iter()
        .filter_map(|line| serde_json::from_value(line["held"].clone()).ok());
    let mut held: Vec<[u64; 3]> = held.collect();
    held.sort_unstable();
    for pair in held.windows(2) {
        assert!(
            pair[0][1] < pair[1][0] && pair[0][2] < pair[1][2],
            "two holders: {pair:?}"
        );
    }
    let watched = workers
        .lines
        .iter()
        .filter(|line| line["watched"].is_u64())
        .count();
    eprintln!(
        "{} operations, {} holders, {watched} events",
        operations.len(),
        held.len()
    );
}
