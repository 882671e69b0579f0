//! The clients. They send all kinds of requests for few keys, and record every answer.
//!
//! Some clients use one node, the others all nodes. Some writes carry an idempotency key, with which the client repeats
//! them until it knows their outcome. A key is used only for a few seconds: short histories are checked quickly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use concord_checks::history::{Action, Answer, Call, EventualRead, History, Outcome};
use concord_checks::random::Random;
use concord_checks::register;
use concord_core::{
    Command, Compare, Key, KeyRange, Keys, LeaseId, Lifetime, Millis, Operation, Operator, PutItem, Record,
    Rejection, Reply, Test, Txn, Value,
};
use concord_remote::api::RecordBody;
use concord_remote::http::{Client as Http, ClientError, Request};
use parking_lot::Mutex;

use super::requests;
use super::tally::Tally;

/// The prefix of the keys that requests with several keys use.
pub(super) const DATA: &str = "data:";
const DATA_KEYS: usize = 5;
/// The number of keys that the clients use at the same time for requests with one key.
const REGISTERS: usize = 4;
/// How long they use them.
const REGISTERS_FOR: Duration = Duration::from_secs(4);
/// Errors with which a request has certainly changed nothing, and which are normal under faults.
const REFUSALS: [&str; 8] = [
    "unreachable",
    "timeout",
    "no_quorum",
    "not_ready",
    "overloaded",
    "shutting_down",
    "storage_failed",
    // The connection broke in the middle of the answer to a read.
    "garbled_answer",
];
/// The longest pause between two requests of a client.
const THINK_MS: u64 = 20;

/// What all clients of a run share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) history: History,
    pub(super) tally: Tally,
    pub(super) stopped: AtomicBool,
    /// For each node, how often its process has ended.
    pub(super) ends: Vec<AtomicU64>,
    /// The next value. No two writes have the same one.
    next_value: AtomicI64,
    started: Instant,
    /// When writes were acknowledged: the last time, and the longest time between two of them.
    writes: Mutex<(Option<Instant>, Duration)>,
}

impl Shared {
    pub(super) fn new(nodes: usize, history: History, tally: Tally) -> Arc<Self> {
        Arc::new(Self {
            history,
            tally,
            stopped: AtomicBool::new(false),
            ends: (0..nodes).map(|_| AtomicU64::new(0)).collect(),
            next_value: AtomicI64::new(1),
            started: Instant::now(),
            writes: Mutex::default(),
        })
    }

    fn note_write(&self) {
        let (last, longest) = &mut *self.writes.lock();
        let now = Instant::now();
        *longest = last.map_or(Duration::ZERO, |last| now - last).max(*longest);
        *last = Some(now);
    }

    /// Returns the longest time without an acknowledged write.
    pub(super) fn longest_silence(&self) -> Duration {
        self.writes.lock().1
    }

    fn value(&self) -> i64 {
        self.next_value.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the numbers of the registers in use.
    pub(super) fn registers(&self) -> std::ops::Range<usize> {
        let periods = self.started.elapsed().as_millis() / REGISTERS_FOR.as_millis();
        let first = usize::try_from(periods).unwrap() * REGISTERS;
        first..first + REGISTERS
    }
}

/// A client that sends one request after the other.
pub(super) struct Client {
    pub(super) shared: Arc<Shared>,
    pub(super) http: Http,
    /// The index of its node, if it uses only one.
    pub(super) node: Option<usize>,
    /// No two clients have the same number.
    pub(super) number: u64,
    pub(super) random: Random,
    /// The records that it has read or written, for conditions that probably hold.
    known: BTreeMap<Key, Record>,
    lease: Option<LeaseId>,
}

impl Client {
    pub(super) fn new(
        shared: &Arc<Shared>,
        http: Http,
        node: Option<usize>,
        number: u64,
        random: Random,
    ) -> Self {
        Self {
            shared: Arc::clone(shared),
            http,
            node,
            number,
            random,
            known: BTreeMap::new(),
            lease: None,
        }
    }

    /// Sends requests until all clients are stopped.
    pub(super) async fn run(mut self) {
        while !self.shared.stopped.load(Ordering::Relaxed) {
            // tidy-allow(sleep): the pause is the load that a run wants.
            tokio::time::sleep(self.random.millis(0..THINK_MS)).await;
            self.request().await;
        }
    }

    async fn request(&mut self) {
        let registers = self.shared.registers();
        let register = registers.start + self.random.index(registers.len());
        let value = self.shared.value();
        let write = match self.random.within(0..30) {
            0..=2 => Action::Put { value },
            3 => Action::Delete,
            4..=6 => Action::Increment { delta: 1 },
            7 | 8 => Action::PutIf {
                value,
                expected: self.known_number(register),
            },
            kind => return self.other_request(register, kind).await,
        };
        self.write(register, write).await;
    }

    async fn other_request(&mut self, register: usize, kind: u64) {
        match kind {
            9..=13 => {
                let consistency = *self.random.pick(&["strong", "leader"]);
                self.get(register, consistency).await;
            }
            14..=16 => self.get_eventually(register).await,
            17..=19 => self.read_all().await,
            _ => {
                if let Some(command) = self.command(kind) {
                    self.send(command).await;
                }
            }
        }
    }

    /// Returns a command that may concern several keys. `None`: it needs a lease, and the client has none.
    fn command(&mut self, kind: u64) -> Option<Command> {
        Some(match kind {
            20 => Command::PutMany {
                items: (0..self.random.within(1..4)).map(|_| self.item()).collect(),
            },
            21 => {
                let (one, two) = (self.random.index(DATA_KEYS), self.random.index(DATA_KEYS));
                let mut keys = vec![data_key(one), data_key(two)];
                keys.dedup();
                Command::DeleteMany { keys }
            }
            22..=25 => Command::Txn(self.txn()),
            26 => Command::LeaseGrant {
                lease: LeaseId::default(),
                ttl: Millis::new(self.random.within(1_000..4_000)),
            },
            27 => Command::LeaseKeepAlive { lease: self.lease? },
            28 => {
                let PutItem { key, value, .. } = self.item();
                Command::Put {
                    key,
                    value,
                    lifetime: Lifetime::Lease(self.lease?),
                    condition: None,
                    return_previous: false,
                }
            }
            _ => Command::LeaseRevoke {
                lease: self.lease.filter(|_| self.random.chance(30))?,
            },
        })
    }

    fn item(&mut self) -> PutItem {
        PutItem {
            key: data_key(self.random.index(DATA_KEYS)),
            value: Value::text(self.shared.value().to_string()).into(),
            lifetime: Lifetime::Forever,
        }
    }

    fn txn(&mut self) -> Txn {
        let compare = |client: &mut Self| {
            let key = data_key(client.random.index(DATA_KEYS));
            let test = match (client.known.get(&key), client.random.within(0..3)) {
                (Some(record), 0) => Test::Value(Operator::Equal, record.value.clone()),
                (Some(record), 1) => Test::ModRevision(Operator::Equal, record.mod_revision),
                (known, _) => Test::Exists(known.is_some()),
            };
            Compare {
                keys: Keys::One(key),
                test,
            }
        };
        let compares = (0..self.random.within(0..3)).map(|_| compare(self)).collect();
        let all = || Keys::Range(KeyRange::prefix(DATA));
        let step = |client: &mut Self| match client.random.within(0..6) {
            0 => Operation::Get {
                keys: all(),
                limit: None,
            },
            1 => Operation::Delete {
                keys: Keys::One(data_key(client.random.index(DATA_KEYS))),
                return_previous: false,
            },
            _ => Operation::Put {
                item: client.item(),
                return_previous: false,
            },
        };
        let success = (0..self.random.within(1..4)).map(|_| step(self)).collect();
        let failure = vec![Operation::Get {
            keys: all(),
            limit: None,
        }];
        Txn {
            compares,
            success,
            failure,
            extension: None,
        }
    }

    /// Writes to one register. Returns whether the write was answered.
    pub(super) async fn write(&mut self, register: usize, action: Action) -> bool {
        let ticket = self
            .shared
            .history
            .begin(self.node.unwrap_or(usize::MAX), register, action);
        let answer = self.send(register::command(action, register_key(register))).await;
        match answer {
            Answer::Reply(reply) => {
                let (outcome, revision) = register::outcome(&reply);
                self.shared.history.end(ticket, outcome, revision);
                true
            }
            Answer::Never => {
                self.shared.history.end(ticket, Outcome::Never, None);
                false
            }
            // It may still be applied, so the operation never ends.
            Answer::Unknown => false,
            Answer::Records(..) => unreachable!("the answer belongs to a read"),
        }
    }

    async fn send(&mut self, command: Command) -> Answer {
        let ticket = self.shared.history.begin_request(Call::Command(command.clone()));
        let mut request = requests::request(&command);
        if self.random.chance(60) {
            request = request.idempotent(None);
        }
        let answer = match self.http.send(&request).await {
            Ok(answer) => Answer::Reply(requests::reply(&command, &answer).unwrap()),
            Err(error) if error.may_have_happened() => Answer::Unknown,
            Err(error) => match requests::rejection(&command, &error) {
                Some(rejection) => Answer::Reply(Reply::Rejected(rejection)),
                None => {
                    self.expect_refusal(&error);
                    Answer::Never
                }
            },
        };
        self.shared.tally.count(match answer {
            Answer::Reply(_) | Answer::Records(..) => "write answered",
            Answer::Unknown => "write with an unknown outcome",
            Answer::Never => "write refused",
        });
        if let Answer::Reply(reply) = &answer {
            self.learn(&command, reply);
        }
        if !matches!(answer, Answer::Unknown) {
            self.shared.history.end_request(ticket, answer.clone());
        }
        answer
    }

    fn learn(&mut self, command: &Command, reply: &Reply) {
        if let Reply::LeaseGranted { lease, .. } = reply {
            self.lease = Some(*lease);
        }
        if let Reply::LeaseRevoked { .. } | Reply::Rejected(Rejection::LeaseNotFound { .. }) = reply {
            self.lease = None;
        }
        let is_lease = matches!(
            command,
            Command::LeaseGrant { .. } | Command::LeaseKeepAlive { .. }
        );
        if !is_lease && !matches!(reply, Reply::Rejected(_)) {
            self.shared.note_write();
        }
    }

    /// Reads one register. The answer must be current. Returns whether there was one.
    pub(super) async fn get(&mut self, register: usize, consistency: &'static str) -> bool {
        let node = self.node.unwrap_or(usize::MAX);
        let ticket = self.shared.history.begin(node, register, Action::Get);
        let (outcome, revision) = match self.read(register, consistency).await {
            Some((value, revision)) => (Outcome::Value(value), Some(revision)),
            None => (Outcome::Never, None),
        };
        self.shared.history.end(ticket, outcome, revision);
        revision.is_some()
    }

    /// Reads the state that a node has applied. It must not go back while the process runs.
    async fn get_eventually(&mut self, register: usize) {
        let Some(node) = self.node else {
            self.get(register, "strong").await;
            return;
        };
        let ends = |shared: &Shared| shared.ends[node].load(Ordering::Acquire);
        let before = ends(&self.shared);
        let read = self.read(register, "eventual").await;
        // Otherwise it is not known which process has answered.
        if let Some((value, revision)) = read
            && ends(&self.shared) == before
        {
            self.shared.history.read_eventually(EventualRead {
                node,
                // The answers of one client are in order, those of different clients are not.
                incarnation: self.number << 32 | before,
                key: register,
                value,
                revision,
            });
        }
    }

    async fn read(&mut self, register: usize, consistency: &'static str) -> Option<(Option<i64>, u64)> {
        let key = register_key(register);
        let request = Request::get(requests::path(&key)).query("consistency", Some(consistency));
        let answer = self.http.send(&request.or_absent().timed()).await;
        let answer = self.answered(answer)?;
        let record = match answer.status {
            404 => None,
            _ => Some(answer.data::<RecordBody<'_>>().unwrap().read().unwrap()),
        };
        let number = record.as_ref().map(register::number_of);
        self.remember(key, record);
        Some((number, answer.revision().get()))
    }

    /// Reads all keys of requests with several keys in one view.
    async fn read_all(&mut self) {
        let keys: Vec<Key> = (0..DATA_KEYS).map(data_key).collect();
        let ticket = self.shared.history.begin_request(Call::Read(keys.clone()));
        let answer = self.http.send(&requests::read(&keys).timed()).await;
        let answer = match self.answered(answer) {
            Some(answer) => {
                let (revision, records) = requests::records(&keys, &answer).unwrap();
                for (key, record) in keys.into_iter().zip(&records) {
                    self.remember(key, record.clone());
                }
                Answer::Records(revision, records)
            }
            None => Answer::Never,
        };
        self.shared.history.end_request(ticket, answer);
    }

    fn answered<T>(&self, answer: Result<T, ClientError>) -> Option<T> {
        let (answer, mark) = match answer {
            Ok(answer) => (Some(answer), "read answered"),
            Err(error) => {
                self.expect_refusal(&error);
                (None, "read refused")
            }
        };
        self.shared.tally.count(mark);
        answer
    }

    /// Accepts only errors that faults explain. The requests are valid, so any other error is a fault of the product.
    fn expect_refusal(&self, error: &ClientError) {
        assert!(
            REFUSALS.contains(&error.code()),
            "unexpected error {}: {error}",
            error.code()
        );
    }

    fn remember(&mut self, key: Key, record: Option<Record>) {
        match record {
            Some(record) => self.known.insert(key, record),
            None => self.known.remove(&key),
        };
    }

    /// Returns the number that a register had, if it was text. A condition needs the format, which the history does not
    /// contain.
    fn known_number(&self, register: usize) -> Option<i64> {
        let record = self.known.get(&register_key(register))?;
        record.text()?.parse().ok()
    }
}

fn data_key(number: usize) -> Key {
    Key::new(format!("{DATA}{number}")).unwrap()
}

fn register_key(number: usize) -> Key {
    Key::new(format!("register:{number}")).unwrap()
}
