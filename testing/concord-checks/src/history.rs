//! The requests of clients and their outcomes, in the order in which they happened.

use std::sync::{Arc, Mutex};

use concord_core::{Command, Expression, Key, Record, Reply};

use crate::clock::Clock;

/// A request for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A put of this number.
    Put {
        /// The number.
        value: i64,
    },
    /// A delete.
    Delete,
    /// An increment.
    Increment {
        /// The number to add.
        delta: i64,
    },
    /// A put under the condition that the key has this number, or does not exist if it is `None`.
    PutIf {
        /// The new number.
        value: i64,
        /// The number that the key must have.
        expected: Option<i64>,
    },
    /// A linearizable read.
    Get,
}

impl Action {
    /// Returns whether the request may change the key.
    pub fn is_write(self) -> bool {
        self != Self::Get
    }
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The put was applied.
    Stored,
    /// The key does not exist any more.
    Deleted {
        /// Whether it existed before.
        existed: bool,
    },
    /// The number after the increment.
    Number(i64),
    /// The increment was rejected, for example because of an overflow. Nothing changed.
    Refused,
    /// The key had this number, which did not meet the condition. Nothing changed.
    Unmet(Option<i64>),
    /// The number of the key.
    Value(Option<i64>),
    /// Unknown: the operation may have been applied at any time after its request, or may still be.
    Unknown,
    /// The node reported that nothing was written.
    Never,
}

/// A point in the history: later ones are larger.
pub type Moment = u64;

/// A request for one key with its outcome.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// The node that received the request.
    pub node: usize,
    /// The number of the key.
    pub key: usize,
    /// The request.
    pub action: Action,
    /// When the request was sent.
    pub called_at: Moment,
    /// `None` while there is no answer.
    pub returned_at: Option<Moment>,
    /// The outcome.
    pub outcome: Outcome,
    /// The revision that came with the answer.
    pub revision: Option<u64>,
}

/// An `eventual` read of one key.
#[derive(Clone, Copy, Debug)]
pub struct EventualRead {
    /// The node that answered.
    pub node: usize,
    /// The incarnation of the node. A handle does not outlive it.
    pub incarnation: u64,
    /// The number of the key.
    pub key: usize,
    /// The number that the key had.
    pub value: Option<i64>,
    /// The revision of the answer.
    pub revision: u64,
}

/// A request that may concern several keys. It is checked against the change log.
#[derive(Clone, Debug)]
pub enum Call {
    /// A command.
    Command(Command),
    /// A linearizable read of these keys in one view.
    Read(Vec<Key>),
    /// A query.
    Query(Query),
}

/// A query for all records whose keys begin with [`DATA`](crate::indexes::DATA), and for which a predicate is true. The
/// answer has them in order of their keys.
#[derive(Clone, Debug)]
pub struct Query {
    /// The predicate.
    pub predicate: Expression,
    /// Whether the query reads an older revision, which need not be the newest at any time of the request.
    pub is_past: bool,
}

/// The answer to such a request.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The reply to a command.
    Reply(Reply),
    /// The records of the keys, or those that a query found, at a revision.
    Records(u64, Vec<Option<Record>>),
    /// As [`Outcome::Unknown`].
    Unknown,
    /// As [`Outcome::Never`].
    Never,
}

/// A request to the store with its answer.
#[derive(Clone, Debug)]
pub struct Request {
    /// The request.
    pub call: Call,
    /// When it was sent.
    pub called_at: Moment,
    /// The same in milliseconds, by the clock of the run.
    pub called_ms: u64,
    /// `None` while there is no answer.
    pub returned_at: Option<Moment>,
    /// The answer.
    pub answer: Answer,
}

/// A holder of a lock, or the leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// The prefix of the keys of all contenders.
    pub lock: Vec<u8>,
    /// The key of the holder.
    pub key: Vec<u8>,
    /// The fencing token.
    pub token: u64,
}

/// An observer of an election has received a leader.
#[derive(Clone, Debug)]
pub struct Sighting {
    /// The number of the observer.
    pub observer: u64,
    /// The leader.
    pub leader: Acquired,
}

#[derive(Debug, Default)]
struct Inner {
    clock: Clock,
    now: Moment,
    requests: Vec<Request>,
    acquired: Vec<Acquired>,
    sightings: Vec<Sighting>,
    operations: Vec<Operation>,
    eventual: Vec<EventualRead>,
}

/// The history of a run, shared by all clients.
#[derive(Clone, Debug, Default)]
pub struct History(Arc<Mutex<Inner>>);

/// A request without an answer yet.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(usize);

impl History {
    /// Creates an empty history with the clock of the run.
    pub fn new(clock: Clock) -> Self {
        let inner = Inner {
            clock,
            ..Inner::default()
        };
        Self(Arc::new(Mutex::new(inner)))
    }

    fn with<T>(&self, act: impl FnOnce(&mut Inner) -> T) -> T {
        act(&mut self
            .0
            .lock()
            .expect("no client panics while it holds the history"))
    }

    /// Records the request of a client. Its outcome is unknown until [`History::end`].
    pub fn begin(&self, node: usize, key: usize, action: Action) -> Ticket {
        self.with(|inner| {
            inner.now += 1;
            inner.operations.push(Operation {
                node,
                key,
                action,
                called_at: inner.now,
                returned_at: None,
                outcome: Outcome::Unknown,
                revision: None,
            });
            Ticket(inner.operations.len() - 1)
        })
    }

    /// Records the outcome.
    pub fn end(&self, ticket: Ticket, outcome: Outcome, revision: Option<u64>) {
        self.with(|inner| {
            inner.now += 1;
            let operation = &mut inner.operations[ticket.0];
            operation.returned_at = Some(inner.now);
            operation.outcome = outcome;
            operation.revision = revision;
        });
    }

    /// Records a request that may concern several keys. Its outcome is unknown until [`History::end_request`].
    pub fn begin_request(&self, call: Call) -> Ticket {
        self.with(|inner| {
            inner.now += 1;
            inner.requests.push(Request {
                call,
                called_at: inner.now,
                called_ms: inner.clock.now_ms(),
                returned_at: None,
                answer: Answer::Unknown,
            });
            Ticket(inner.requests.len() - 1)
        })
    }

    /// Records the answer.
    pub fn end_request(&self, ticket: Ticket, answer: Answer) {
        self.with(|inner| {
            inner.now += 1;
            let request = &mut inner.requests[ticket.0];
            request.returned_at = Some(inner.now);
            request.answer = answer;
        });
    }

    /// Records that a client is certain at this moment that it holds a lock.
    pub fn acquire(&self, acquired: Acquired) {
        self.with(|inner| inner.acquired.push(acquired));
    }

    /// Returns all requests that may concern several keys.
    pub fn requests(&self) -> Vec<Request> {
        self.with(|inner| inner.requests.clone())
    }

    /// Returns the number of requests, and of those with an answer.
    pub fn counted(&self) -> (usize, usize) {
        self.with(|inner| {
            let answered =
                |request: &&Request| matches!(request.answer, Answer::Reply(_) | Answer::Records(..));
            let all = inner.requests.iter();
            (inner.requests.len(), all.filter(answered).count())
        })
    }

    /// Returns the holders, in the order in which they were certain.
    pub fn acquired(&self) -> Vec<Acquired> {
        self.with(|inner| inner.acquired.clone())
    }

    /// Records what an observer of an election has seen.
    pub fn sight(&self, sighting: Sighting) {
        self.with(|inner| inner.sightings.push(sighting));
    }

    /// Returns what observers of an election saw, in order.
    pub fn sightings(&self) -> Vec<Sighting> {
        self.with(|inner| inner.sightings.clone())
    }

    /// Records an `eventual` read.
    pub fn read_eventually(&self, read: EventualRead) {
        self.with(|inner| inner.eventual.push(read));
    }

    /// Returns all requests for one key.
    pub fn operations(&self) -> Vec<Operation> {
        self.with(|inner| inner.operations.clone())
    }

    /// Returns all `eventual` reads, in the order of their answers.
    pub fn eventual_reads(&self) -> Vec<EventualRead> {
        self.with(|inner| inner.eventual.clone())
    }

    /// Returns the number of operations with a known outcome that is not [`Outcome::Never`].
    pub fn answered(&self) -> usize {
        self.with(|inner| {
            let known =
                |operation: &&Operation| !matches!(operation.outcome, Outcome::Unknown | Outcome::Never);
            inner.operations.iter().filter(known).count()
        })
    }
}
