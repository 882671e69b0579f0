//! One run: a cluster with clients and watchers, its faults, and the return to normal.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use concord_checks::clock::Clock;
use concord_checks::history::{Action, History};
use concord_checks::random::Random;
use concord_checks::watches::{State, Watches};
use concord_core::Revision;
use concord_remote::api::{RecordBody, ScanAnswer};
use concord_remote::http::{Client as Http, Request};
use serde_json::Value;
use tokio::task::JoinHandle;

use super::clients::{Client, Shared};
use super::contenders::Contenders;
use super::faults::Victims;
use super::observer::Leaders;
use super::plan::{Equipment, Plan};
use super::tally::Tally;
use super::{cut_off, verdict, watchers};
use crate::links::Links;
use crate::process::{Cluster, Node, PATIENCE, eventually, free_address};

/// Choices for the timeout of clients that use one node.
const TIMEOUTS_MS: [u64; 3] = [300, 1_000, 3_000];
/// The timeout of clients that use all nodes.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of requests that ask for the state of a node.
const LOOK_TIMEOUT: Duration = Duration::from_millis(300);
/// The number of clients that use all nodes.
const ROAMING: usize = 2;
/// How long the clients continue after the faults.
const CALM: Duration = Duration::from_secs(1);

/// A running cluster with its clients.
pub(super) struct Run {
    plan: Plan,
    victims: Victims,
    shared: Arc<Shared>,
    watches: Watches,
    leaders: Leaders,
    contenders: Arc<Contenders>,
    clients: Vec<JoinHandle<()>>,
    /// Watchers and observers.
    others: Vec<JoinHandle<()>>,
    random: Random,
}

impl Run {
    /// Forms the cluster of a plan, and starts the clients.
    pub(super) async fn start(plan: Plan, equipment: &Equipment) -> Self {
        let mut random = Random::new(plan.seed);
        let peers: Vec<SocketAddr> = (0..plan.nodes).map(|_| free_address()).collect();
        let links = Links::open(&peers, &mut random).await;
        let advertised = links.addresses();
        let cluster = Cluster::with_seeds(&peers, &advertised);
        for (node, address) in cluster.nodes.iter().zip(advertised) {
            let advertise = format!("[peers]\nadvertise = \"{address}\"\n");
            node.settings(&format!("{}{advertise}", plan.settings()));
        }
        let clock = Clock::new(now_ms);
        let shared = Shared::new(plan.nodes, History::new(clock), Tally::default());
        let leaders = Leaders::default();
        let contenders = Contenders::new(&shared, cluster.nodes.iter().map(|node| node.http).collect());
        let around = (Arc::clone(&shared), leaders.clone());
        let victims = Victims::new(cluster, links, around, equipment, random.fork());
        let mut run = Self {
            plan,
            victims,
            shared,
            watches: Watches::new(clock),
            leaders,
            contenders,
            clients: Vec::new(),
            others: Vec::new(),
            random,
        };
        run.victims.cluster.ready().await;
        run.start_clients();
        run
    }

    fn start_clients(&mut self) {
        let nodes: Vec<SocketAddr> = self.victims.cluster.nodes.iter().map(|node| node.http).collect();
        let mut number = 0;
        for (node, address) in nodes.iter().enumerate() {
            for _ in 0..self.plan.clients {
                let timeout = Duration::from_millis(*self.random.pick(&TIMEOUTS_MS));
                number += 1;
                self.start_client(http(&[*address], timeout), Some(node), number);
            }
            let leaders = self.leaders.clone();
            let observer = leaders.observe(http(&[*address], LOOK_TIMEOUT), node);
            self.others.push(tokio::spawn(observer));
            self.start_watcher(http(&[*address], PATIENCE), format!("of node {node}"));
        }
        for _ in 0..ROAMING {
            number += 1;
            self.start_client(http(&nodes, TIMEOUT), None, number);
        }
        self.start_watcher(http(&nodes, PATIENCE), "of all nodes".to_owned());
        self.clients.extend(self.contenders.start());
    }

    fn start_client(&mut self, http: Http, node: Option<usize>, number: u64) {
        let client = Client::new(&self.shared, http, node, number, self.random.fork());
        self.clients.push(tokio::spawn(client.run()));
    }

    fn start_watcher(&mut self, http: Http, name: String) {
        let watcher = watchers::follow(http, self.watches.clone(), name);
        self.others.push(tokio::spawn(watcher));
    }

    /// Injects the faults, ends them, and checks the history. Returns what happened, and the longest time without an
    /// acknowledged write.
    pub(super) async fn finish(mut self) -> (Tally, Duration) {
        let tasks = self.clients.iter().chain(&self.others);
        let tasks: Vec<_> = tasks.map(JoinHandle::abort_handle).collect();
        let has_failed = || tasks.iter().any(tokio::task::AbortHandle::is_finished);
        self.victims.suffer(&self.plan, has_failed).await;
        self.victims.heal().await;
        let silence = self.shared.longest_silence();
        // tidy-allow(sleep): the clients use the cluster for a while without faults.
        tokio::time::sleep(CALM).await;
        self.contenders.wait_for_all().await;
        self.shared.stopped.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            client.await.unwrap();
        }
        cut_off::check(&self.victims).await;
        self.victims.heal().await;
        self.use_all_nodes().await;
        let state = self.settle().await;
        // A node that has failed late has no excuse.
        self.victims.look();
        for task in self.others.drain(..) {
            assert!(!task.is_finished(), "a watcher has failed: see above");
            task.abort();
        }
        let tally = &self.shared.tally;
        tally.add("terms with a leader", self.leaders.terms());
        let verdict = verdict::check(
            &self.shared.history,
            &self.watches,
            &self.contenders,
            &state,
            tally,
        );
        verdict.unwrap_or_else(|violation| panic!("{violation}"));
        (tally.clone(), silence)
    }

    /// Writes and reads every register through every node. All requests must be answered. On a machine with other work,
    /// some need more than one attempt.
    async fn use_all_nodes(&mut self) {
        for (node, number) in (0..self.plan.nodes).zip(1_000..) {
            let http = http(&[self.victims.cluster.nodes[node].http], TIMEOUT);
            let mut client = Client::new(&self.shared, http, Some(node), number, self.random.fork());
            for register in self.shared.registers() {
                let deadline = Instant::now() + PATIENCE;
                while !(client.write(register, Action::Increment { delta: 1 }).await
                    && client.get(register, "strong").await
                    && client.get(register, "leader").await)
                {
                    assert!(
                        Instant::now() < deadline,
                        "liveness: node {} does not answer after all faults",
                        node + 1
                    );
                }
            }
        }
    }

    /// Waits until all nodes have the same state, and all watchers have seen it. Returns the state with its revision.
    async fn settle(&self) -> (u64, State) {
        let clients: Vec<Http> = self.victims.cluster.nodes.iter().map(Node::client).collect();
        let leases = Request::get("/api/v1/leases").query("consistency", Some("strong"));
        eventually("all leases have expired", async || {
            let listed: Value = clients[0].send(&leases).await.ok()?.data().ok()?;
            listed["leases"].as_array()?.is_empty().then_some(())
        })
        .await;
        let found = eventually("all nodes have applied the same", async || {
            let mut states = Vec::new();
            for client in &clients {
                states.push(state_of(client).await?);
            }
            // A write without an answer may still have been applied meanwhile.
            let is_same = states.windows(2).all(|pair| pair[0].0 == pair[1].0);
            is_same.then_some(states)
        })
        .await;
        for (node, state) in found.iter().enumerate() {
            assert_eq!(found[0].1, state.1, "I9: nodes 1 and {} differ", node + 1);
        }
        let (revision, state) = found.into_iter().next().unwrap();
        eventually("all watchers have seen everything", async || {
            let has_seen = |node| self.watches.have_reached(node, Revision::new(revision));
            (0..clients.len()).all(has_seen).then_some(())
        })
        .await;
        (revision, state)
    }
}

/// Returns the state that a node has applied, at the newest revision of the cluster or a later one.
async fn state_of(node: &Http) -> Option<(u64, State)> {
    let strong = Request::get("/api/v1/kv").query("consistency", Some("strong"));
    let newest = node.send(&strong).await.ok()?.revision();
    let applied = Request::get("/api/v1/kv")
        .query("consistency", Some("eventual"))
        .query("min_revision", Some(newest))
        .query("limit", Some(10_000));
    let answer = node.send(&applied).await.ok()?;
    let scan: ScanAnswer<'_> = answer.data().unwrap();
    let record = |record: RecordBody<'_>| {
        let record = record.read().unwrap();
        (record.key.as_bytes().to_vec(), Arc::new(record))
    };
    let state = scan.items.unwrap().into_iter().map(record).collect();
    Some((answer.revision().get(), state))
}

/// Keeps the files of a run that has failed.
impl Drop for Run {
    fn drop(&mut self) {
        for task in self.clients.iter().chain(&self.others) {
            task.abort();
        }
        if !std::thread::panicking() {
            return;
        }
        let directory = self.victims.cluster.keep_files().to_owned();
        println!("{}", self.shared.tally);
        println!(
            "seed {} has failed: {:?}\nits files are in {}\nthe test program itself did not run for up to {:?}",
            self.plan.seed,
            self.plan,
            directory.display(),
            self.victims.stalled_for(),
        );
        let written = std::fs::File::create(directory.join("history.txt")).and_then(|file| {
            let mut file = std::io::BufWriter::new(file);
            for operation in self.shared.history.operations() {
                writeln!(file, "{operation:?}")?;
            }
            for request in self.shared.history.requests() {
                writeln!(file, "{request:?}")?;
            }
            file.flush()
        });
        if let Err(error) = written {
            println!("cannot write the history: {error}");
        }
    }
}

fn http(nodes: &[SocketAddr], timeout: Duration) -> Http {
    Http::new(nodes.iter().map(ToString::to_string), timeout).unwrap()
}

/// Returns the milliseconds since the first call.
fn now_ms() -> u64 {
    static START: OnceLock<Instant> = OnceLock::new();
    u64::try_from(START.get_or_init(Instant::now).elapsed().as_millis()).unwrap()
}
