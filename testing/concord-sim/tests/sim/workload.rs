//! The clients of a run. They use embedded and remote handles, send all kinds of requests for few keys, and record every
//! outcome.

mod crowds;
pub(crate) mod data;
mod guarded;
pub(crate) mod http;
pub(crate) mod jobs;
mod queries;
mod recipes;
mod requests;
pub(crate) mod restores;
pub(crate) mod transactions;
mod watchers;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_checks::clock::Clock;
use concord_checks::guards::Rights;
use concord_checks::history::{Action, History};
use concord_checks::interfaces::Experience;
use concord_checks::random::Random;
use concord_checks::register;
use concord_checks::streams::Stream;
use concord_checks::watches::Watches;
use concord_core::ids::LeaseId;
use concord_core::{ReadView, Store, ValueFormat};
use concord_kv::read::ReadConsistency;
use concord_kv::{Concord, ErrorKind};
use concord_raft::{Node, Published};
use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::link::SimLink;
use crate::surroundings::real_ms;
use crate::trace::Trace;
use crate::workload::data::Data;

/// How often a client that waits looks whether all clients are stopped.
const STOP_LOOK: Duration = Duration::from_millis(50);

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
    /// The chance in percent that a client has a remote handle.
    pub(crate) remote_percent: u64,
    /// Some requests are of a kind that the previous release does not support.
    pub(crate) featured: bool,
    /// The number of clients of each node that restore backups. If there are any, every write sets all keys to one value.
    pub(crate) restorers: usize,
    /// Each node has a candidate and an observer of one election.
    pub(crate) has_election: bool,
    /// Each node has a client of transactions as closures.
    pub(crate) has_transactions: bool,
    /// Each node has a producer and a worker of one queue.
    pub(crate) has_jobs: bool,
    /// Each node has clients of the HTTP routes.
    pub(crate) has_http: bool,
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
            remote_percent: 0,
            featured: false,
            restorers: 0,
            has_election: false,
            has_transactions: false,
            has_jobs: false,
            has_http: false,
            crowds: 0,
        }
    }

    /// Restricts the workload to restores, and to requests for a store that acts as one register.
    pub(crate) fn restore(&mut self) {
        self.keys = 1;
        self.weights = [4, 0, 0, 3, 2, 2, 0];
        self.burst = 1;
        self.restorers = 1;
        (self.has_transactions, self.has_jobs) = (false, false);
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
    /// What the watches of clients have received, by seat and kind.
    pub(crate) streams: Arc<Mutex<BTreeMap<(usize, &'static str), Stream>>>,
    pub(crate) rights: Arc<Mutex<Rights>>,
    pub(crate) transactions: Arc<Mutex<transactions::Outcomes>>,
    pub(crate) jobs: Arc<Mutex<jobs::Enqueued>>,
    pub(crate) experience: Arc<Mutex<Experience>>,
}

/// One client. It runs in the process of a node, and ends with it.
#[derive(Clone)]
pub(crate) struct Client {
    all: Clients,
    seat: usize,
    incarnation: u64,
    /// The handle of its own node.
    local: Concord,
    /// The handle that it uses: the same one, or a remote one.
    db: Concord,
}

impl Deref for Client {
    type Target = Clients;

    fn deref(&self) -> &Clients {
        &self.all
    }
}

/// Returns the replica of an embedded handle, which checks and faults use.
pub(crate) fn replica(db: &Concord) -> &Node<Store> {
    db.service().node()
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

/// Returns the kind on which a number falls, if each kind has as many numbers as its weight.
fn weighted<T>(kinds: impl Iterator<Item = (T, u64)> + Clone, random: &mut Random) -> T {
    let mut drawn = random.within(0..kinds.clone().map(|(_, weight)| weight).sum());
    for (kind, weight) in kinds {
        match drawn.checked_sub(weight) {
            Some(rest) => drawn = rest,
            None => return kind,
        }
    }
    unreachable!("less than all weights was drawn")
}

impl Clients {
    pub(crate) fn new(workload: Workload, trace: Trace) -> Self {
        Self {
            workload,
            history: History::new(Clock::new(real_ms)),
            trace,
            next_value: Arc::new(AtomicI64::new(1_000)),
            stopped: Arc::default(),
            crowds_sent: Arc::default(),
            leases: Arc::default(),
            watches: Watches::new(Clock::new(real_ms)),
            streams: Arc::default(),
            rights: Arc::default(),
            transactions: Arc::default(),
            jobs: Arc::default(),
            experience: Arc::default(),
        }
    }

    /// Returns a client with the handle of a node.
    pub(crate) fn on(&self, seat: usize, incarnation: u64, db: Concord) -> Client {
        Client {
            all: self.clone(),
            seat,
            incarnation,
            local: db.clone(),
            db,
        }
    }

    fn are_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Runs `work`, and drops it when all clients are stopped.
    async fn until_stopped(&self, work: impl Future<Output = ()>) {
        let stopped = async {
            while !self.are_stopped() {
                sleep(STOP_LOOK).await;
            }
        };
        tokio::select! {
            // Work that is complete need not be dropped.
            biased;
            () = work => {}
            () = stopped => {}
        }
    }

    fn new_value(&self) -> i64 {
        self.next_value.fetch_add(1_000, Ordering::Relaxed)
    }

    /// Returns a write for the end of a run.
    pub(crate) fn last_write(&self) -> Action {
        if self.workload.restorers == 0 {
            return Action::Increment { delta: 1 };
        }
        Action::Put {
            value: self.new_value(),
        }
    }
}

impl Client {
    /// Returns the newest view of its own node, by which it chooses its requests.
    fn published(&self) -> Arc<Published<ReadView>> {
        replica(&self.local).published()
    }

    /// Starts all clients of a node in its runtime.
    pub(crate) fn start(&self, link: &SimLink, plain: usize, mut random: Random) {
        let workload = &self.workload;
        let mut next = || {
            let mut client = self.clone();
            if random.chance(workload.remote_percent) {
                client.db = link.connect(workload.patience);
            }
            (client, random.fork())
        };
        let mut spawn = |count: usize, run: &dyn Fn(Self, Random) -> BoxFuture<'static, ()>| {
            for (client, random) in std::iter::repeat_with(&mut next).take(count) {
                tokio::spawn(run(client, random));
            }
        };
        let elections = usize::from(workload.has_election);
        spawn(plain, &|client, random| client.run(random).boxed());
        spawn(workload.data.lockers, &|client, random| {
            client.run_locker(random).boxed()
        });
        spawn(workload.data.guarded, &|client, random| {
            client.run_guarded(random).boxed()
        });
        spawn(workload.restorers, &|client, random| {
            client.run_restorer(random).boxed()
        });
        spawn(elections, &|client, random| client.run_candidate(random).boxed());
        spawn(elections, &|client, random| client.run_observer(random).boxed());
        spawn(usize::from(workload.crowds > 0), &|client, random| {
            client.run_crowds(random).boxed()
        });
        spawn(usize::from(workload.has_transactions), &|client, random| {
            client.run_transactions(random).boxed()
        });
        let queues = usize::from(workload.has_jobs);
        spawn(queues, &|client, random| client.run_producer(random).boxed());
        spawn(queues, &|client, random| client.run_worker(random).boxed());
        for kind in watchers::kinds(self.seat) {
            spawn(1, &|client, random| client.run_watcher(kind, random).boxed());
        }
        if workload.has_http {
            http::Http::start(self, link, random);
        }
    }

    /// Sends requests until all clients are stopped.
    async fn run(self, mut random: Random) {
        while !self.are_stopped() {
            sleep(random.millis(0..self.workload.think_ms)).await;
            let requests = random.within(1..self.workload.burst + 1);
            // These requests are concurrent. The next ones begin after all of them.
            futures::future::join_all((0..requests).map(|_| self.request(random.fork()))).await;
        }
    }

    async fn request(&self, mut random: Random) {
        let (key, value) = (random.index(self.workload.keys), self.new_value());
        if self.workload.featured && random.chance(2) {
            let set = self.db.set_store_limit(None);
            if let Ok(Err(error)) = tokio::time::timeout(self.workload.patience, set).await
                && error.kind() == ErrorKind::Unsupported
            {
                self.trace.mark("new command rejected by its node");
            }
        }
        if random.chance(self.workload.data.percent) {
            return self.request_data(random, value).await;
        }
        match weighted(self.workload.weights.into_iter().enumerate(), &mut random) {
            0 => self.write(key, Action::Put { value }).await,
            1 => self.write(key, Action::Delete).await,
            2 => self.write(key, Action::Increment { delta: 1 }).await,
            3 => self.get(key, ReadConsistency::Strong).await,
            4 => self.get(key, ReadConsistency::Leader).await,
            6 => {
                let expected = text_number_in(&self.published().view, key).filter(|_| random.chance(80));
                self.write(key, Action::PutIf { value, expected }).await;
            }
            _ => self.get_eventually(key).await,
        }
    }
}
