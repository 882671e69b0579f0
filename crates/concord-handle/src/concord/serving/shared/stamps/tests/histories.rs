//! Four processes read and write one directory under faults. Each round has its own key and its own history.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use concord_checks::history::{Action, Operation, Outcome};
use concord_checks::linearizability::{self, Verdict};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::worker::{Reply, Request, Worker, serve_if_worker};
use crate::concord::shared::stamps::planted::{Behaviour, Bug};

const PROCESSES: usize = 4;
/// Only a failing test runs for this long.
const PATIENCE: Duration = Duration::from_secs(120);
/// The pause between the reads of a process, which keeps the history short.
const PACE: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Writes,
    Kill,
    Handover,
    Restore,
    Expiry,
    Revocation,
}

const FAULTS: [Fault; 6] = [
    Fault::Writes,
    Fault::Kill,
    Fault::Handover,
    Fault::Restore,
    Fault::Expiry,
    Fault::Revocation,
];

#[derive(Default)]
struct History {
    key: usize,
    clock: AtomicU64,
    hits: AtomicUsize,
    operations: Mutex<Vec<Operation>>,
}

impl History {
    fn record(&self, action: Action, perform: impl FnOnce() -> Reply) -> Reply {
        let called_at = self.clock.fetch_add(1, SeqCst);
        let reply = perform();
        let returned_at = Some(self.clock.fetch_add(1, SeqCst));
        self.hits.fetch_add(reply.is_hit.into(), SeqCst);
        let outcome = match action {
            Action::Get => Outcome::Value(reply.value),
            Action::Delete => Outcome::Deleted { existed: true },
            Action::Put { .. } | Action::PutIf { .. } | Action::Increment { .. } => Outcome::Stored,
        };
        let operation = Operation {
            node: 0,
            key: self.key,
            action,
            called_at,
            returned_at,
            outcome,
            revision: reply.revision,
        };
        self.operations.lock().push(operation);
        reply
    }

    fn get(&self, worker: &mut Worker) -> Reply {
        let request = Request::Get {
            key: self.key,
            token: None,
        };
        self.record(Action::Get, || worker.ask(&request))
    }

    fn get_record(&self, worker: &mut Worker) {
        self.record(Action::Get, || Reply {
            revision: None,
            ..worker.ask(&Request::GetRecord(self.key))
        });
    }

    fn put(&self, worker: &mut Worker, value: i64, ttl: Option<Duration>) {
        let request = Request::Put {
            key: self.key,
            value,
            ttl,
        };
        self.record(Action::Put { value }, || worker.ask(&request));
    }

    /// Lets `readers` read before, during and after `work`.
    fn read_during(&self, readers: &mut [Worker], work: impl FnOnce() + Send) {
        self.read_twice(readers);
        thread::scope(|outer| {
            let work = &outer.spawn(work);
            thread::scope(|inner| {
                for reader in readers.iter_mut() {
                    inner.spawn(move || {
                        repeat_until(|| {
                            self.get_record(reader);
                            self.get(reader);
                            work.is_finished()
                        });
                    });
                }
            });
        });
        self.read_twice(readers);
    }

    fn read_twice(&self, readers: &mut [Worker]) {
        for reader in readers {
            self.get(reader);
            self.get_record(reader);
        }
    }
}

fn repeat_until(mut is_done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < PATIENCE, "the condition has not become true");
        // tidy-allow(sleep): it only limits the load
        thread::sleep(PACE);
    }
}

struct Processes {
    /// Between two rounds, the last one is the owner.
    workers: Vec<Worker>,
    directory: TempDir,
    behaviour: Behaviour,
    rounds: usize,
}

impl Processes {
    fn start(behaviour: Behaviour) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let workers = vec![Worker::start(directory.path(), behaviour)];
        let mut processes = Self {
            workers,
            directory,
            behaviour,
            rounds: 0,
        };
        processes.fill_up();
        processes
    }

    fn fill_up(&mut self) {
        repeat_until(|| {
            self.workers.rotate_left(1);
            self.workers.last_mut().unwrap().ask(&Request::IsOwner).is_owner
        });
        while self.workers.len() < PROCESSES {
            self.workers
                .insert(0, Worker::start(self.directory.path(), self.behaviour));
        }
    }

    /// Returns the number of hits.
    fn round(&mut self, fault: Fault) -> Result<usize, Verdict> {
        self.rounds += 1;
        let history = History {
            key: self.rounds,
            ..History::default()
        };
        history.read_twice(&mut self.workers);
        history.put(&mut self.workers[0], 0, None);
        history.read_twice(&mut self.workers);
        match fault {
            Fault::Writes => self.write(&history),
            Fault::Kill => self.change_owner(&history, drop),
            Fault::Handover => self.change_owner(&history, |mut owner| drop(owner.ask(&Request::Stop))),
            Fault::Restore => self.restore(&history),
            Fault::Expiry => self.expire(&history),
            Fault::Revocation => self.revoke(&history),
        }
        linearizability::check(&history.operations.into_inner())?;
        Ok(history.hits.into_inner())
    }

    fn write(&mut self, history: &History) {
        let (writer, readers) = self.workers.split_first_mut().unwrap();
        history.read_during(readers, || {
            for value in 1..=20 {
                history.put(writer, value, None);
                // Without a pause, no reader would get a stamp.
                if value % 2 == 0 {
                    history.get(writer);
                }
            }
        });
    }

    /// One guest reads all the time. Another one is idle, and so still has its stamp afterwards.
    fn change_owner(&mut self, history: &History, end: fn(Worker)) {
        let owner = self.workers.pop().unwrap();
        let (writer, readers) = self.workers.split_first_mut().unwrap();
        history.read_during(&mut readers[..1], || {
            end(owner);
            history.put(writer, 1, None);
        });
        history.read_twice(&mut self.workers);
        self.fill_up();
    }

    fn restore(&mut self, history: &History) {
        let (owner, readers) = self.workers.split_last_mut().unwrap();
        let restore = Request::Restore(owner.ask(&Request::Backup).text);
        history.put(owner, 1, None);
        history.read_during(readers, || {
            history.record(Action::Put { value: 0 }, || owner.ask(&restore));
        });
    }

    fn expire(&mut self, history: &History) {
        let (owner, readers) = self.workers.split_last_mut().unwrap();
        history.read_during(readers, || {
            history.record(Action::Delete, || {
                history.put(owner, 1, Some(Duration::from_millis(200)));
                repeat_until(|| history.get(owner).value.is_none());
                Reply::default()
            });
        });
    }

    fn revoke(&mut self, history: &History) {
        let (owner, readers) = self.workers.split_last_mut().unwrap();
        let token = owner.ask(&Request::CreateToken).text;
        let get = Request::Get {
            key: history.key,
            token: Some(token.clone()),
        };
        for reader in readers.iter_mut() {
            repeat_until(|| history.record(Action::Get, || reader.ask(&get)).is_hit);
        }
        history.read_during(readers, || drop(owner.ask(&Request::Revoke(token))));
        assert!(readers.iter_mut().all(|reader| reader.ask(&get).is_refused));
    }
}

#[test]
fn i6_histories_with_hits_are_linearizable_under_all_faults() {
    if serve_if_worker() {
        return;
    }
    let mut processes = Processes::start(Behaviour::Correct);
    for fault in FAULTS.repeat(3) {
        let hits = processes.round(fault);
        assert!(matches!(hits, Ok(1..)), "{fault:?}: {hits:?}");
    }
}

#[test]
fn each_planted_bug_gives_a_history_that_is_not_linearizable() {
    for (bug, fault) in [
        (Bug::ClearAfterPublishing, Fault::Writes),
        (Bug::GrantWithoutComparison, Fault::Writes),
        (Bug::KeepStampsAtTakeover, Fault::Kill),
    ] {
        let mut processes = Processes::start(Behaviour::Faulty(bug));
        repeat_until(|| matches!(processes.round(fault), Err(Verdict::NotLinearizable { .. })));
        eprintln!("{bug:?} was found in round {}", processes.rounds);
    }
}
