//! A network in memory. Tests can cut its links. Messages keep their order.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use concord_raft::Identity;
use concord_raft::ports::{Duplex, Inbound, Lane, PeerAddress, PeerIdentity, Transport, TransportError};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};

/// Waits in simulated time, which passes at once when all tasks wait.
pub(crate) async fn pass(time: Duration) {
    // tidy-allow(sleep): simulated time
    tokio::time::sleep(time).await;
}

/// A name that resolves to all running nodes.
pub(crate) const ALL_NODES: &str = "all:1";

/// The usual delay of a message.
const DELAY: Duration = Duration::from_millis(1);

#[derive(Default)]
struct State {
    /// The delay of a message, if it is not the usual one.
    delay: Option<Duration>,
    /// Additional delays of the messages from and to these addresses.
    far: BTreeMap<String, Duration>,
    /// The number of calls that were sent to each address.
    calls: BTreeMap<String, usize>,
    nodes: BTreeMap<String, Arc<dyn Inbound>>,
    cut: BTreeSet<(String, String)>,
    /// The addresses from which and to which no connection can be made.
    refused: BTreeSet<(String, String)>,
    /// The addresses of processes that have ended. They send nothing.
    ended: BTreeSet<String>,
    failed_attempts: usize,
    /// The answers that DNS gives to these addresses in place of the true one.
    cached: BTreeMap<String, Vec<String>>,
}

/// The connections between all nodes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Network {
    state: Arc<Mutex<State>>,
    changes: watch::Sender<u64>,
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Network")
    }
}

fn link(a: &str, b: &str) -> (String, String) {
    (a.min(b).to_owned(), a.max(b).to_owned())
}

impl Network {
    pub(crate) fn new() -> Self {
        Self {
            state: Arc::default(),
            changes: watch::Sender::new(0),
        }
    }

    pub(crate) fn listen(&self, address: &str, inbound: Arc<dyn Inbound>) {
        self.state
            .lock()
            .unwrap()
            .nodes
            .insert(address.to_owned(), inbound);
    }

    /// Returns the running nodes by their addresses.
    pub(crate) fn listeners(&self) -> BTreeMap<String, PeerIdentity> {
        let nodes = self.state.lock().unwrap().nodes.clone().into_iter();
        nodes.map(|(address, node)| (address, node.identity())).collect()
    }

    /// Ends the process at an address, as its peers see it.
    pub(crate) fn disconnect(&self, address: &str) {
        let mut state = self.state.lock().unwrap();
        state.nodes.remove(address);
        state.ended.insert(address.to_owned());
        drop(state);
        self.changes.send_modify(|n| *n += 1);
    }

    /// Changes the delay of every message.
    pub(crate) fn set_delay(&self, delay: Duration) {
        self.state.lock().unwrap().delay = Some(delay);
    }

    /// Adds a delay to every message from and to an address.
    pub(crate) fn move_away(&self, address: &str, delay: Duration) {
        self.state.lock().unwrap().far.insert(address.to_owned(), delay);
    }

    /// Returns the number of calls that were sent to an address.
    pub(crate) fn calls_to(&self, address: &str) -> usize {
        self.state
            .lock()
            .unwrap()
            .calls
            .get(address)
            .copied()
            .unwrap_or(0)
    }

    async fn travel(&self, a: &str, b: &str) {
        let delay = {
            let state = self.state.lock().unwrap();
            let far = [a, b].into_iter().filter_map(|end| state.far.get(end));
            state.delay.unwrap_or(DELAY) + far.sum::<Duration>()
        };
        pass(delay).await;
    }

    pub(crate) fn cut(&self, a: &str, b: &str) {
        self.state.lock().unwrap().cut.insert(link(a, b));
        self.changes.send_modify(|n| *n += 1);
    }

    /// Ends and refuses the connections that one node makes to another. Those in the other direction work.
    pub(crate) fn refuse(&self, from: &str, to: &str) {
        let way = (from.to_owned(), to.to_owned());
        self.state.lock().unwrap().refused.insert(way);
        self.changes.send_modify(|n| *n += 1);
    }

    pub(crate) fn isolate(&self, address: &str, others: &[String]) {
        for other in others.iter().filter(|other| *other != address) {
            self.cut(address, other);
        }
    }

    /// Returns the number of calls and streams that failed because of a cut link.
    pub(crate) fn failed_attempts(&self) -> usize {
        self.state.lock().unwrap().failed_attempts
    }

    pub(crate) fn heal(&self) {
        let mut state = self.state.lock().unwrap();
        state.cut.clear();
        state.refused.clear();
        state.cached.clear();
    }

    /// Makes DNS show these nodes only some addresses.
    pub(crate) fn cache_answer(&self, askers: &[String], answer: &[String]) {
        let cached = askers.iter().map(|asker| (asker.clone(), answer.to_vec()));
        self.state.lock().unwrap().cached.extend(cached);
    }

    pub(crate) fn transport(&self, address: &str, identity: Arc<Identity>) -> Arc<dyn Transport> {
        self.state.lock().unwrap().ended.remove(address);
        Arc::new(Wire {
            network: self.clone(),
            address: address.to_owned(),
            identity,
        })
    }

    fn reach(&self, from: &Wire, peer: &PeerAddress, lane: Lane) -> Result<Arc<dyn Inbound>, TransportError> {
        let address = peer.address.clone();
        let unreachable = |reason: &str| {
            Err(TransportError::Unreachable {
                address: address.clone(),
                reason: reason.to_owned(),
            })
        };
        let mut state = self.state.lock().unwrap();
        if state.ended.contains(&from.address) {
            return unreachable("this process has ended");
        }
        let Some(inbound) = state.nodes.get(&address).cloned() else {
            return unreachable("no node listens");
        };
        if state.cut.contains(&link(&from.address, &address)) {
            state.failed_attempts += 1;
            return unreachable("the link is cut");
        }
        if state.refused.contains(&(from.address.clone(), address.clone())) {
            return unreachable("connection refused");
        }
        drop(state);
        if peer.node_id.is_some_and(|id| id != inbound.identity().node_id) {
            return Err(TransportError::Refused {
                address,
                reason: "another node has this address".to_owned(),
            });
        }
        match inbound.admit(&from.identity.current(), lane) {
            Ok(()) => Ok(inbound),
            Err(reason) => Err(TransportError::Refused { address, reason }),
        }
    }

    fn is_open(&self, a: &str, b: &str, inbound: &Arc<dyn Inbound>) -> bool {
        let state = self.state.lock().unwrap();
        let same = |node: &Arc<dyn Inbound>| Arc::ptr_eq(node, inbound);
        let is_cut = state.cut.contains(&link(a, b)) || state.refused.contains(&(a.to_owned(), b.to_owned()));
        state.nodes.get(b).is_some_and(same) && !state.ended.contains(a) && !is_cut
    }
}

#[derive(Debug)]
struct Wire {
    network: Network,
    address: String,
    identity: Arc<Identity>,
}

impl Transport for Wire {
    fn call(
        &self,
        peer: &PeerAddress,
        lane: Lane,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let reached = self.network.reach(self, peer, lane);
        let (network, own, identity, address) = (
            self.network.clone(),
            self.address.clone(),
            self.identity.current(),
            peer.address.clone(),
        );
        *network
            .state
            .lock()
            .unwrap()
            .calls
            .entry(address.clone())
            .or_default() += 1;
        let timed_out = TransportError::Timeout {
            address: address.clone(),
            waited_ms: u64::try_from(timeout.as_millis()).unwrap(),
        };
        let exchange = async move {
            network.travel(&own, &address).await;
            let inbound = reached?;
            let interrupted = || TransportError::Interrupted {
                address: address.clone(),
            };
            if !network.is_open(&own, &address, &inbound) {
                return Err(interrupted());
            }
            let serving = tokio::spawn(Arc::clone(&inbound).call(identity, lane, request));
            let answer = serving.await.map_err(|_| interrupted())?;
            network.travel(&own, &address).await;
            if !network.is_open(&own, &address, &inbound) {
                return Err(interrupted());
            }
            Ok(answer)
        };
        async move {
            tokio::time::timeout(timeout, exchange)
                .await
                .unwrap_or(Err(timed_out))
        }
        .boxed()
    }

    fn open(&self, peer: &PeerAddress, lane: Lane) -> BoxFuture<'static, Result<Duplex, TransportError>> {
        let reached = self.network.reach(self, peer, lane);
        let (network, own, identity, address) = (
            self.network.clone(),
            self.address.clone(),
            self.identity.current(),
            peer.address.clone(),
        );
        async move {
            network.travel(&own, &address).await;
            let inbound = reached?;
            let (near, near_out) = pipe();
            let (far, far_out) = pipe();
            let (near_in, far_in) = (near_out.0, far_out.0);
            let wire = (network, own, address, Arc::clone(&inbound));
            tokio::spawn(pump(wire.clone(), near_out.1, far_in));
            tokio::spawn(pump(wire, far_out.1, near_in));
            tokio::spawn(inbound.stream(identity, lane, far));
            Ok(near)
        }
        .boxed()
    }

    fn resolve(&self, name: &str) -> BoxFuture<'static, std::io::Result<Vec<String>>> {
        let cached = self
            .network
            .state
            .lock()
            .unwrap()
            .cached
            .get(&self.address)
            .cloned();
        let addresses = cached
            .unwrap_or_else(|| self.network.listeners().into_keys().collect())
            .into_iter();
        let found = addresses.filter(|address| name == ALL_NODES || name == address);
        futures::future::ready(Ok(found.collect())).boxed()
    }

    fn is_gone(&self, peer: &PeerAddress) -> BoxFuture<'static, bool> {
        let (network, own, address) = (self.network.clone(), self.address.clone(), peer.address.clone());
        async move {
            network.travel(&own, &address).await;
            let state = network.state.lock().unwrap();
            !state.nodes.contains_key(&address) && !state.cut.contains(&link(&own, &address))
        }
        .boxed()
    }
}

/// Returns a duplex for one side, and the other ends of its two channels.
fn pipe() -> (Duplex, (mpsc::Sender<Bytes>, mpsc::Receiver<Bytes>)) {
    let (sender, sent) = mpsc::channel(16);
    let (deliver, receiver) = mpsc::channel(16);
    (Duplex { sender, receiver }, (deliver, sent))
}

async fn pump(
    (network, own, address, inbound): (Network, String, String, Arc<dyn Inbound>),
    mut from: mpsc::Receiver<Bytes>,
    to: mpsc::Sender<Bytes>,
) {
    let mut changes = network.changes.subscribe();
    loop {
        let message = tokio::select! {
            biased;
            _ = changes.changed() => None,
            () = to.closed() => return,
            message = from.recv() => match message {
                Some(message) => Some(message),
                None => return,
            },
        };
        if !network.is_open(&own, &address, &inbound) {
            return;
        }
        if let Some(message) = message {
            network.travel(&own, &address).await;
            if to.send(message).await.is_err() {
                return;
            }
        }
    }
}
