//! The clients of a run. They send all kinds of requests for few keys, and record every outcome.

mod contender;
mod crowds;
pub(crate) mod data;
mod elections;
mod guarded;
mod locks;
mod queries;
pub(crate) mod restores;

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use concord_checks::history::{Action, Answer, EventualRead, History, Outcome};
use concord_checks::random::Random;
use concord_checks::register;
use concord_checks::watches::Watches;
use concord_core::ids::LeaseId;
use concord_core::machine::Machine;
use concord_core::{Command, Key, ReadView, Reply, ValueFormat};
use concord_raft::node::Node;
use concord_raft::read::ReadConsistency;
use tokio::time::sleep;

use crate::machines::featured;
use crate::trace::Trace;
use crate::workload::data::Data;

/// The machines that this workload can use.
pub(crate) trait StoreLike: Machine<Reply = Reply, View = ReadView> {}

impl<M: Machine<Reply = Reply, View = ReadView>> StoreLike for M {}

/// The settings of the clients of a run.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) keys: usize,
    /// The weight of each kind: put, delete, increment, strong get, leader get, eventual get,
    /// conditional put.
    pub(crate) weights: [u64; 7],
    /// Further requests, which concern several keys.
    pub(crate) data: Data,
    pub(crate) patience: Duration,
    /// The longest pause between two requests of a client.
    pub(crate) think_ms: u64,
    /// The number of concurrent requests of one client.
    pub(crate) burst: u64,
    /// Some writes are of a kind that the previous release does not support.
    pub(crate) featured: bool,
    /// The number of clients of each node that restore backups. If there are any, every write sets all keys to one value.
    pub(crate) restorers: usize,
    /// Each node has a candidate and an observer of one election.
    pub(crate) has_election: bool,
    /// How often hundreds of callers write at the same moment.
    pub(crate) crowds: u64,
}

impl Workload {
    /// Returns random settings, with at least some writes and some reads.
    pub(crate) fn draw(random: &mut Random) -> Self {
        let mut weights = [4, 2, 4, 3, 2, 2, 2];
        for weight in &mut weights {
            if random.chance(30) {
                *weight = 0;
            }
        }
        weights[2] = weights[2].max(u64::from(weights[0] == 0));
        weights[3] = weights[3].max(u64::from(weights[4] == 0));
        Self {
            keys: random.index(4) + 1,
            weights,
            data: Data::none(),
            patience: random.millis(300..3_000),
            think_ms: *random.pick(&[15, 50, 120]),
            burst: *random.pick(&[1, 1, 4]),
            featured: false,
            restorers: 0,
            has_election: false,
            crowds: 0,
        }
    }

    /// Restricts the workload to restores, and to requests for a store that acts as one register.
    pub(crate) fn restore(&mut self) {
        self.keys = 1;
        self.weights = [4, 0, 0, 3, 2, 2, 0];
        self.burst = 1;
        self.restorers = 1;
        (self.has_election, self.crowds) = (false, 0);
    }
}

/// The state that all clients of a run share.
#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) workload: Workload,
    pub(crate) history: History,
    pub(crate) trace: Trace,
    /// The next value. No two puts have the same one.
    pub(crate) next_value: Arc<AtomicI64>,
    pub(crate) stopped: Arc<AtomicBool>,
    pub(crate) crowds_sent: Arc<AtomicU64>,
    /// Some of the granted leases.
    pub(crate) leases: Arc<Mutex<Vec<LeaseId>>>,
    pub(crate) watches: Watches,
}

/// Returns the name of key number `key`.
pub(crate) fn key_bytes(key: usize) -> Bytes {
    Bytes::from(format!("sim:{key}"))
}

/// Returns the number of a key, if it exists.
pub(crate) fn number_in(view: &ReadView, key: usize) -> Option<i64> {
    let key = key_bytes(key);
    Some(register::number_of(
        &view.get(&key)?.to_record().expect("no value is damaged here"),
    ))
}

/// Returns the same if it is text. A condition needs the format, which the history does not contain.
fn text_number_in(view: &ReadView, key: usize) -> Option<i64> {
    let key = key_bytes(key);
    let record = view.get(&key)?;
    (record.format() == ValueFormat::Text)
        .then(|| register::number_of(&record.to_record().expect("no value is damaged here")))
}

impl Clients {
    fn are_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Starts the clients of a node in its runtime. They end with the node.
    pub(crate) fn start<M: StoreLike>(
        &self,
        node: &Node<M>,
        (at, incarnation): (usize, u64),
        plain: usize,
        mut random: Random,
    ) {
        for _ in 0..plain {
            tokio::spawn(self.clone().run(node.clone(), at, incarnation, random.fork()));
        }
        for _ in 0..self.workload.data.lockers {
            tokio::spawn(self.clone().run_locker(node.clone(), random.fork()));
        }
        for _ in 0..self.workload.data.guarded {
            tokio::spawn(self.clone().run_guarded(node.clone(), random.fork()));
        }
        for _ in 0..self.workload.restorers {
            tokio::spawn(self.clone().run_restorer(node.clone(), at, random.fork()));
        }
        if self.workload.has_election {
            tokio::spawn(self.clone().run_candidate(node.clone(), random.fork()));
            tokio::spawn(self.clone().run_observer(node.clone(), random.fork()));
        }
        if self.workload.crowds > 0 {
            tokio::spawn(self.clone().run_crowds(node.clone(), random.fork()));
        }
    }

    /// Runs one client until its node stops or all clients are stopped.
    async fn run<M: StoreLike>(self, node: Node<M>, at: usize, incarnation: u64, mut random: Random) {
        while !self.are_stopped() {
            sleep(random.millis(0..self.workload.think_ms)).await;
            let requests = random.within(1..self.workload.burst + 1);
            let requests = (0..requests).map(|_| {
                let random = random.fork();
                self.request(&node, at, incarnation, random)
            });
            // These requests are concurrent. The next ones begin after all of them.
            let ends = futures::future::join_all(requests).await;
            if ends.iter().any(ControlFlow::is_break) {
                return;
            }
        }
    }

    async fn request<M: StoreLike>(
        &self,
        node: &Node<M>,
        at: usize,
        incarnation: u64,
        mut random: Random,
    ) -> ControlFlow<()> {
        let key = random.index(self.workload.keys);
        let value = self.next_value.fetch_add(1_000, Ordering::Relaxed);
        if random.chance(self.workload.data.percent) {
            return self.request_data(node, random, value).await;
        }
        let total = self.workload.weights.iter().sum();
        let mut drawn = random.within(0..total);
        let kind = self
            .workload
            .weights
            .iter()
            .position(|weight| match drawn.checked_sub(*weight) {
                Some(rest) => {
                    drawn = rest;
                    false
                }
                None => true,
            });
        match kind {
            Some(0) => self.write(node, at, key, Action::Put { value }).await,
            Some(1) => self.write(node, at, key, Action::Delete).await,
            Some(2) => self.write(node, at, key, Action::Increment { delta: 1 }).await,
            Some(3) => self.get(node, at, key, ReadConsistency::Strong).await,
            Some(4) => self.get(node, at, key, ReadConsistency::Leader).await,
            Some(6) => {
                let expected = text_number_in(&node.published().view, key).filter(|_| random.chance(80));
                self.write(node, at, key, Action::PutIf { value, expected }).await
            }
            _ => self.get_eventually(node, at, incarnation, key).await,
        }
    }

    pub(crate) async fn write<M: StoreLike>(
        &self,
        node: &Node<M>,
        at: usize,
        key: usize,
        action: Action,
    ) -> ControlFlow<()> {
        let ticket = self.history.begin(at, key, action);
        let command = self.command_for(action, key);
        let number = self.next_value.fetch_add(1_000, Ordering::Relaxed) / 1_000;
        let bytes = match number % 4 {
            0 if self.workload.featured => featured(&command, false),
            1 if self.workload.featured => featured(&command, true),
            _ => command.to_bytes(),
        };
        let (answer, flow) = self.send_bytes(node, command, bytes).await;
        match answer {
            Answer::Reply(reply) => {
                let (outcome, revision) = register::outcome(&reply);
                self.history.end(ticket, outcome, revision);
            }
            // The operation never returns, because it may be applied at any later time.
            Answer::Unknown => {}
            Answer::Never | Answer::Records(..) => self.history.end(ticket, Outcome::Never, None),
        }
        flow
    }

    pub(crate) async fn get<M: StoreLike>(
        &self,
        node: &Node<M>,
        at: usize,
        key: usize,
        level: ReadConsistency,
    ) -> ControlFlow<()> {
        let ticket = self.history.begin(at, key, Action::Get);
        let keys = vec![Key::new(key_bytes(key)).expect("a short key")];
        let (published, flow) = self.read_all(node, level, keys).await;
        match published {
            Some(published) => {
                let value = number_in(&published.view, key);
                let revision = published.view.revision().get();
                self.history.end(ticket, Outcome::Value(value), Some(revision));
            }
            None => self.history.end(ticket, Outcome::Never, None),
        }
        flow
    }

    async fn get_eventually<M: StoreLike>(
        &self,
        node: &Node<M>,
        at: usize,
        incarnation: u64,
        key: usize,
    ) -> ControlFlow<()> {
        let published = node.published();
        self.trace.mark("eventual read");
        self.history.read_eventually(EventualRead {
            node: at,
            incarnation,
            key,
            value: number_in(&published.view, key),
            revision: published.view.revision().get(),
        });
        ControlFlow::Continue(())
    }
}

impl Clients {
    fn command_for(&self, action: Action, key: usize) -> Command {
        if let Action::Put { value } = action
            && self.workload.restorers > 0
        {
            return restores::write(value);
        }
        register::command(action, Key::new(key_bytes(key)).expect("a short key"))
    }

    /// Returns a write for the end of a run.
    pub(crate) fn last_write(&self) -> Action {
        if self.workload.restorers == 0 {
            return Action::Increment { delta: 1 };
        }
        let value = self.next_value.fetch_add(1_000, Ordering::Relaxed);
        Action::Put { value }
    }
}
