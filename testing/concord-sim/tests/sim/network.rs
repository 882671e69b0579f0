//! The simulated network: calls and streams with delays, lost connections, and links that drop all messages in one
//! direction or both. Messages move only in [`Network::step`].
//!
//! A stream keeps its order, as TCP does. Different streams and calls can overtake each other. A *blocked* link loses calls,
//! and its streams wait until the link works again or the connection times out. A *held* link also loses calls, but
//! delivers all messages of its streams when it is released, however late.
//!
//! Each link has a [`Bandwidth`] in each direction, which its streams share equally.

mod misdirected;
mod names;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use concord_checks::random::Random;
use concord_core::ids::NodeId;
use concord_raft::ports::{Duplex, Inbound, Lane, PeerAddress, PeerIdentity, Transport, TransportError};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use self::names::Names;
use self::names::node_at;
pub(crate) use self::names::{ALL_NODES, NameServer, address_of};
use crate::trace::Trace;

/// The number of messages that one end of a stream accepts before the other end has to wait.
const STREAM_WINDOW: usize = 64;
/// The time after which a lost call fails, if it has no shorter timeout.
const LOST_CALL_MS: u64 = 30_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The share of connection attempts on blocked links that a firewall refuses.
const FIREWALL_REFUSES_PERCENT: u64 = 30;

/// The capacity of one direction of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bandwidth {
    pub(crate) bytes_per_ms: u64,
    /// The length of the queue in front of the link. Calls wait in it behind the bytes of streams.
    pub(crate) queue_ms: u64,
}

impl Bandwidth {
    /// 1 Gbit/s.
    pub(crate) const FAST: Self = Self {
        bytes_per_ms: 125_000,
        queue_ms: 0,
    };
}

/// The streams that could not send everything on a link in one step.
#[derive(Clone, Copy, Default)]
struct Load {
    streams: u64,
    /// The rest of the messages that they are sending.
    bytes: u64,
}

type CallAnswer = oneshot::Sender<Result<Bytes, TransportError>>;

/// A running node on the network.
#[derive(Clone)]
struct Attached {
    inbound: Arc<dyn Inbound>,
    handle: Handle,
}

enum Delivery {
    Request {
        from: usize,
        to: usize,
        peer: PeerAddress,
        identity: PeerIdentity,
        lane: Lane,
        request: Bytes,
        answer: CallAnswer,
    },
    Answer {
        outcome: Result<Bytes, TransportError>,
        answer: CallAnswer,
    },
    Connect {
        from: usize,
        to: usize,
        peer: PeerAddress,
        identity: PeerIdentity,
        lane: Lane,
        opened: oneshot::Sender<Result<Duplex, TransportError>>,
    },
    Refused {
        error: TransportError,
        opened: oneshot::Sender<Result<Duplex, TransportError>>,
    },
}

/// One direction of a stream.
struct Pipe {
    from: usize,
    to: usize,
    /// The messages, each with its earliest arrival time.
    messages: VecDeque<(u64, Option<Bytes>)>,
    /// When the first message began to arrive, and how many of its bytes have.
    arriving: Option<(u64, u64)>,
    inbox: Option<mpsc::Sender<Bytes>>,
}

struct Connection {
    lane: Lane,
    pipes: [Pipe; 2],
    closed: watch::Sender<bool>,
    /// When a stalled connection times out.
    stalled_until: Option<u64>,
}

struct Net {
    now_ms: u64,
    random: Random,
    trace: Trace,
    nodes: Vec<Option<Attached>>,
    names: Names,
    blocked: Vec<Vec<bool>>,
    /// The held links, from one node to another.
    held: BTreeSet<(usize, usize)>,
    /// The node that gets all requests for a read index.
    reads_go_to: Option<usize>,
    bandwidths: Vec<Vec<Bandwidth>>,
    /// The links that were full in the last step.
    loads: BTreeMap<(usize, usize), Load>,
    /// The incomplete messages of this step: the node that accepted the stream, the lane, and the time of the first byte.
    incomplete: Vec<(usize, Lane, u64)>,
    latency_ms: Range<u64>,
    /// The share of messages and calls that are delayed for long or lost, per mille.
    disturbed_per_mille: u64,
    due: BTreeMap<(u64, u64), Delivery>,
    connections: BTreeMap<u64, Connection>,
    /// The calls that each node is answering. Its tasks do not own them, because a runtime drops its tasks in an order that
    /// does not come from the seed.
    open_calls: BTreeMap<(usize, u64), CallAnswer>,
    next_number: u64,
}

/// The network of one run.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<Net>>);

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Network")
    }
}

impl Network {
    pub(crate) fn new(nodes: usize, random: Random, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(Net {
            now_ms: 0,
            random,
            trace,
            nodes: (0..nodes).map(|_| None).collect(),
            names: Names::default(),
            blocked: vec![vec![false; nodes]; nodes],
            held: BTreeSet::new(),
            reads_go_to: None,
            bandwidths: vec![vec![Bandwidth::FAST; nodes]; nodes],
            loads: BTreeMap::new(),
            incomplete: Vec::new(),
            latency_ms: 1..4,
            disturbed_per_mille: 0,
            due: BTreeMap::new(),
            connections: BTreeMap::new(),
            open_calls: BTreeMap::new(),
            next_number: 0,
        })))
    }

    fn with<T>(&self, act: impl FnOnce(&mut Net) -> T) -> T {
        act(&mut self.0.lock().expect("no task panics while it holds the network"))
    }

    /// Connects a running node. Must be called inside its runtime.
    pub(crate) fn attach(&self, node: usize, inbound: Arc<dyn Inbound>) {
        self.with(|net| {
            net.nodes[node] = Some(Attached {
                inbound,
                handle: Handle::current(),
            })
        });
    }

    /// Disconnects a node, which ends its connections.
    pub(crate) fn detach(&self, node: usize) {
        let gone = self.with(|net| {
            let touching =
                |connection: &Connection| connection.pipes[0].from == node || connection.pipes[0].to == node;
            let numbers: Vec<_> = net
                .connections
                .iter()
                .filter(|(_, connection)| touching(connection))
                .map(|(number, _)| *number)
                .collect();
            for number in numbers {
                net.close(number);
            }
            net.open_calls.retain(|(answering, _), _| *answering != node);
            net.nodes[node].take()
        });
        // Outside the lock, because the dropped parts may use the network.
        drop(gone);
    }

    pub(crate) fn set_latency(&self, latency_ms: Range<u64>, disturbed_per_mille: u64) {
        self.with(|net| {
            net.latency_ms = latency_ms;
            net.disturbed_per_mille = disturbed_per_mille;
        });
    }

    /// Sets the bandwidth of all links.
    pub(crate) fn set_bandwidth(&self, bandwidth: Bandwidth) {
        self.with(|net| net.bandwidths.iter_mut().for_each(|row| row.fill(bandwidth)));
    }

    /// Sets the bandwidth of the link from one node to another.
    pub(crate) fn set_link_bandwidth(&self, from: usize, to: usize, bandwidth: Bandwidth) {
        self.with(|net| net.bandwidths[from][to] = bandwidth);
    }

    /// Blocks or unblocks the link from one node to another.
    pub(crate) fn block(&self, from: usize, to: usize, blocked: bool) {
        self.with(|net| net.blocked[from][to] = blocked);
    }

    /// Holds or releases the link from one node to another.
    pub(crate) fn hold(&self, from: usize, to: usize, held: bool) {
        self.with(|net| {
            if held {
                net.held.insert((from, to));
            } else {
                net.held.remove(&(from, to));
            }
        });
    }

    /// Returns whether any link is held.
    pub(crate) fn is_holding(&self) -> bool {
        self.with(|net| !net.held.is_empty())
    }

    /// Removes all blocks and disturbances.
    pub(crate) fn heal(&self) {
        self.set_bandwidth(Bandwidth::FAST);
        self.with(|net| {
            net.held.clear();
            net.reads_go_to = None;
            for row in &mut net.blocked {
                row.fill(false);
            }
            net.latency_ms = 1..4;
            net.disturbed_per_mille = 0;
        });
    }

    /// Resets a random part of the connections.
    pub(crate) fn reset_some(&self, percent: u64) {
        self.with(|net| {
            let numbers: Vec<_> = net.connections.keys().copied().collect();
            for number in numbers {
                if net.random.chance(percent) {
                    net.trace.mark("connection reset");
                    net.close(number);
                }
            }
        });
    }

    /// Delivers all messages that are due at `now_ms`.
    pub(crate) fn step(&self, now_ms: u64) {
        self.with(|net| net.now_ms = now_ms);
        while let Some(delivery) = self.with(Net::take_due) {
            self.deliver(delivery);
        }
        for (to, lane, since_ms) in self.with(Net::move_streams) {
            if let Some(Attached { inbound, handle }) = self.attached(to) {
                let _clock = handle.enter();
                inbound.receiving(lane, Instant::now() - Duration::from_millis(now_ms - since_ms));
            }
        }
    }

    fn attached(&self, node: usize) -> Option<Attached> {
        self.with(|net| net.nodes[node].clone())
    }

    fn deliver(&self, delivery: Delivery) {
        match delivery {
            Delivery::Answer { outcome, answer } => {
                // The send fails if the caller has stopped waiting.
                let _ = answer.send(outcome);
            }
            Delivery::Refused { error, opened } => {
                let _ = opened.send(Err(error));
            }
            Delivery::Request {
                from,
                to,
                peer,
                identity,
                lane,
                request,
                answer,
            } => match self.admitted(to, &peer, &identity, lane) {
                Ok(Attached { inbound, handle }) => {
                    let network = self.clone();
                    let call = self.with(|net| {
                        net.next_number += 1;
                        net.open_calls.insert((to, net.next_number), answer);
                        (to, net.next_number)
                    });
                    handle.spawn(async move {
                        let outcome = inbound.call(identity, lane, request).await;
                        network.with(|net| {
                            if let Some(answer) = net.open_calls.remove(&call) {
                                net.send_answer(to, from, Ok(outcome), answer);
                            }
                        });
                    });
                }
                Err(error) => self.with(|net| net.send_answer(to, from, Err(error), answer)),
            },
            Delivery::Connect {
                from,
                to,
                peer,
                identity,
                lane,
                opened,
            } => match self.admitted(to, &peer, &identity, lane) {
                Ok(attached) => self.connect(from, to, identity, lane, attached, opened),
                Err(error) => self.with(|net| {
                    let at = net.arrival();
                    net.schedule(at, Delivery::Refused { error, opened });
                }),
            },
        }
    }

    fn admitted(
        &self,
        to: usize,
        peer: &PeerAddress,
        identity: &PeerIdentity,
        lane: Lane,
    ) -> Result<Attached, TransportError> {
        let address = peer.address.clone();
        let Some(attached) = self.attached(to) else {
            return Err(TransportError::Unreachable {
                address,
                reason: "the node is down".to_owned(),
            });
        };
        let found: NodeId = attached.inbound.identity().node_id;
        if peer.node_id.is_some_and(|expected| expected != found) {
            return Err(TransportError::Refused {
                address,
                reason: format!("node {found} has this address"),
            });
        }
        match attached.inbound.admit(identity, lane) {
            Ok(()) => Ok(attached),
            Err(reason) => Err(TransportError::Refused { address, reason }),
        }
    }

    fn connect(
        &self,
        from: usize,
        to: usize,
        identity: PeerIdentity,
        lane: Lane,
        far: Attached,
        opened: oneshot::Sender<Result<Duplex, TransportError>>,
    ) {
        let closed = watch::Sender::new(false);
        let (number, near_handle) = self.with(|net| {
            net.next_number += 1;
            (
                net.next_number,
                net.nodes[from].as_ref().map(|near| near.handle.clone()),
            )
        });
        // The caller may have stopped meanwhile.
        let Some(near_handle) = near_handle else { return };
        let (near_inbox, near_duplex) = self.end(number, 0, &near_handle, &closed);
        let (far_inbox, far_duplex) = self.end(number, 1, &far.handle, &closed);
        let pipe = |from, to, inbox| Pipe {
            from,
            to,
            messages: VecDeque::new(),
            arriving: None,
            inbox: Some(inbox),
        };
        let connection = Connection {
            lane,
            pipes: [pipe(from, to, far_inbox), pipe(to, from, near_inbox)],
            closed,
            stalled_until: None,
        };
        self.with(|net| {
            net.trace.mark("stream opened");
            net.connections.insert(number, connection);
        });
        far.handle.spawn(far.inbound.stream(identity, lane, far_duplex));
        // If the caller has stopped waiting, its end is dropped, which ends the stream.
        let _ = opened.send(Ok(near_duplex));
    }

    /// Creates one end of a stream. Its messages go into pipe `direction` of the connection.
    fn end(
        &self,
        number: u64,
        direction: usize,
        handle: &Handle,
        closed: &watch::Sender<bool>,
    ) -> (mpsc::Sender<Bytes>, Duplex) {
        let (inbox, receiver) = mpsc::channel(STREAM_WINDOW);
        let (sender, mut outbox) = mpsc::channel::<Bytes>(STREAM_WINDOW);
        let mut closed = closed.subscribe();
        let network = self.clone();
        handle.spawn(async move {
            loop {
                let message = tokio::select! {
                    biased;
                    _ = closed.wait_for(|closed| *closed) => return,
                    message = outbox.recv() => message,
                };
                let ended = message.is_none();
                network.with(|net| net.send_on(number, direction, message));
                if ended {
                    return;
                }
            }
        });
        (inbox, Duplex { sender, receiver })
    }

    /// Returns how long a message of a remote handle, or one to it, travels. `None`: it is lost.
    pub(crate) fn travel(&self, from: usize, to: usize, message: &[u8]) -> Option<Duration> {
        self.with(|net| {
            net.trace.event("remote", message);
            let arrival = (!net.is_lost(from, to)).then(|| net.call_arrival(from, to, message.len()))?;
            Some(Duration::from_millis(arrival - net.now_ms))
        })
    }

    /// Returns the transport of one node.
    pub(crate) fn transport(&self, node: usize) -> Arc<dyn Transport> {
        Arc::new(SimTransport {
            network: self.clone(),
            node,
        })
    }
}

impl Net {
    fn schedule(&mut self, at_ms: u64, delivery: Delivery) {
        self.next_number += 1;
        self.due.insert((at_ms, self.next_number), delivery);
    }

    fn take_due(&mut self) -> Option<Delivery> {
        let entry = self.due.first_entry()?;
        (entry.key().0 <= self.now_ms).then(|| entry.remove())
    }

    /// Returns when a message that is sent now arrives.
    fn arrival(&mut self) -> u64 {
        let mut delay = self.random.within(self.latency_ms.clone());
        if self.random.within(0..1_000) < self.disturbed_per_mille {
            self.trace.mark("message delayed");
            delay += self.random.within(20..800);
        }
        self.now_ms + delay.max(1)
    }

    /// Returns when a call or an answer that is sent now arrives.
    fn call_arrival(&mut self, from: usize, to: usize, size_bytes: usize) -> u64 {
        let Bandwidth {
            bytes_per_ms,
            queue_ms,
        } = self.bandwidths[from][to];
        let ahead_bytes = self.loads.get(&(from, to)).map_or(0, |load| load.bytes);
        self.arrival() + queue_ms.min(ahead_bytes / bytes_per_ms) + size_bytes as u64 / bytes_per_ms
    }

    /// Returns whether a call or an answer is lost on this link.
    fn is_lost(&mut self, from: usize, to: usize) -> bool {
        if self.blocked[from][to] || self.held.contains(&(from, to)) {
            self.trace.mark("call dropped");
            return true;
        }
        let lost = self.random.within(0..1_000) < self.disturbed_per_mille;
        if lost {
            self.trace.mark("call lost");
        }
        lost
    }

    /// Returns whether a connection is refused. On a blocked link, a firewall may refuse it although the node runs.
    fn refuses(&mut self, from: usize, to: usize) -> bool {
        if self.held.contains(&(from, to)) || self.held.contains(&(to, from)) {
            return false;
        }
        if !self.blocked[from][to] && !self.blocked[to][from] {
            return self.nodes[to].is_none();
        }
        let refuses = self.random.chance(FIREWALL_REFUSES_PERCENT);
        if refuses {
            self.trace.mark("connection refused by a firewall");
        }
        refuses
    }

    fn send_answer(
        &mut self,
        from: usize,
        to: usize,
        outcome: Result<Bytes, TransportError>,
        answer: CallAnswer,
    ) {
        self.trace
            .event("answer", outcome.as_ref().map_or(&[], |bytes| bytes));
        let (at, outcome) = if self.is_lost(from, to) {
            (
                self.now_ms + LOST_CALL_MS,
                Err(TransportError::Interrupted {
                    address: address_of(from),
                }),
            )
        } else {
            (
                self.call_arrival(from, to, outcome.as_ref().map_or(0, Bytes::len)),
                outcome,
            )
        };
        self.schedule(at, Delivery::Answer { outcome, answer });
    }

    fn send_on(&mut self, number: u64, direction: usize, message: Option<Bytes>) {
        let at = self.arrival();
        let Some(connection) = self.connections.get_mut(&number) else {
            return;
        };
        self.trace
            .event("message", message.as_deref().unwrap_or_default());
        let pipe = &mut connection.pipes[direction];
        // Messages keep their order.
        let at = pipe.messages.back().map_or(at, |(before, _)| at.max(*before));
        pipe.messages.push_back((at, message));
    }

    /// Moves the bytes of one millisecond. Returns the messages that are incomplete.
    fn move_streams(&mut self) -> Vec<(usize, Lane, u64)> {
        let loads = std::mem::take(&mut self.loads);
        let numbers: Vec<_> = self.connections.keys().copied().collect();
        for number in numbers {
            if !self.move_stream(number, &loads) {
                self.close(number);
            }
        }
        std::mem::take(&mut self.incomplete)
    }

    /// Delivers the messages of a stream that can arrive. Returns `false` when the connection has ended.
    fn move_stream(&mut self, number: u64, loads: &BTreeMap<(usize, usize), Load>) -> bool {
        let Some(connection) = self.connections.get_mut(&number) else {
            return true;
        };
        let mut stalled = false;
        for (direction, pipe) in connection.pipes.iter_mut().enumerate() {
            if pipe.messages.is_empty() {
                continue;
            }
            let streams = loads.get(&(pipe.from, pipe.to)).map_or(1, |load| load.streams);
            let mut share = self.bandwidths[pipe.from][pipe.to].bytes_per_ms.div_ceil(streams);
            while let Some((at, message)) = pipe.messages.front() {
                if *at > self.now_ms || self.held.contains(&(pipe.from, pipe.to)) {
                    break;
                }
                if self.blocked[pipe.from][pipe.to] {
                    stalled = true;
                    break;
                }
                let Some(inbox) = &pipe.inbox else { return false };
                let Some(message) = message.clone() else {
                    // The sender has closed its end, which the receiver now sees.
                    pipe.inbox = None;
                    pipe.messages.clear();
                    break;
                };
                let (since_ms, arrived) = pipe.arriving.get_or_insert((self.now_ms, 0));
                let moved = share.min(message.len() as u64 - *arrived);
                (*arrived, share) = (*arrived + moved, share - moved);
                if let rest @ 1.. = message.len() as u64 - *arrived {
                    let load = self.loads.entry((pipe.from, pipe.to)).or_default();
                    (load.streams, load.bytes) = (load.streams + 1, load.bytes + rest);
                    self.incomplete
                        .extend((direction == 0).then_some((pipe.to, connection.lane, *since_ms)));
                    break;
                }
                match inbox.try_send(message) {
                    Ok(()) => {
                        pipe.messages.pop_front();
                        pipe.arriving = None;
                    }
                    Err(TrySendError::Full(_)) => break,
                    Err(TrySendError::Closed(_)) => return false,
                }
            }
        }
        match (stalled, connection.stalled_until) {
            (false, _) => connection.stalled_until = None,
            (true, None) => {
                self.trace.mark("stream stalled");
                let patience = self.random.within(300..4_000);
                connection.stalled_until = Some(self.now_ms + patience);
            }
            (true, Some(until)) if self.now_ms >= until => {
                self.trace.mark("stream timed out");
                return false;
            }
            (true, Some(_)) => {}
        }
        connection.pipes.iter().any(|pipe| pipe.inbox.is_some())
    }

    fn close(&mut self, number: u64) {
        if let Some(connection) = self.connections.remove(&number) {
            self.trace.event("closed", &[connection.lane as u8]);
            connection.closed.send_replace(true);
        }
    }
}

/// The transport of a node.
#[derive(Debug)]
struct SimTransport {
    network: Network,
    node: usize,
}

impl SimTransport {
    /// Returns the receiver of a call, and the identity of the caller.
    fn ends(&self, net: &Net, peer: &PeerAddress) -> Result<(usize, PeerIdentity), TransportError> {
        let unreachable = |reason: &str| TransportError::Unreachable {
            address: peer.address.clone(),
            reason: reason.to_owned(),
        };
        let to = node_at(&peer.address)
            .filter(|to| *to < net.nodes.len())
            .ok_or_else(|| unreachable("no such host"))?;
        let own = net.nodes[self.node]
            .as_ref()
            .ok_or_else(|| unreachable("this node is not on the network yet"))?;
        Ok((to, own.inbound.identity()))
    }
}

impl Transport for SimTransport {
    fn resolve(&self, name: &str) -> BoxFuture<'static, std::io::Result<Vec<String>>> {
        self.network.look_up(self.node, name)
    }

    fn call(
        &self,
        peer: &PeerAddress,
        lane: Lane,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        if let Some(call) = self.network.misdirected_call(self.node, &request) {
            return call;
        }
        let (answer, outcome) = oneshot::channel();
        let from = self.node;
        let sent = self.network.with(|net| {
            let (to, identity) = self.ends(net, peer)?;
            net.trace.event("request", &request);
            if net.is_lost(from, to) {
                let lost = Err(TransportError::Interrupted {
                    address: peer.address.clone(),
                });
                let at = net.now_ms + LOST_CALL_MS;
                net.schedule(
                    at,
                    Delivery::Answer {
                        outcome: lost,
                        answer,
                    },
                );
            } else {
                let at = net.call_arrival(from, to, request.len());
                let peer = peer.clone();
                net.schedule(
                    at,
                    Delivery::Request {
                        from,
                        to,
                        peer,
                        identity,
                        lane,
                        request,
                        answer,
                    },
                );
            }
            Ok(())
        });
        let address = peer.address.clone();
        async move {
            sent?;
            match tokio::time::timeout(timeout, outcome).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(_)) => Err(TransportError::Interrupted { address }),
                Err(_) => Err(TransportError::Timeout {
                    address,
                    waited_ms: timeout.as_millis().try_into().unwrap_or(u64::MAX),
                }),
            }
        }
        .boxed()
    }

    fn open(&self, peer: &PeerAddress, lane: Lane) -> BoxFuture<'static, Result<Duplex, TransportError>> {
        let (opened, outcome) = oneshot::channel();
        let from = self.node;
        let sent = self.network.with(|net| {
            let (to, identity) = self.ends(net, peer)?;
            if net.is_lost(from, to) || net.blocked[to][from] {
                let error = TransportError::Unreachable {
                    address: peer.address.clone(),
                    reason: "connection timed out".to_owned(),
                };
                let at = net.now_ms + LOST_CALL_MS;
                net.schedule(at, Delivery::Refused { error, opened });
            } else {
                let at = net.arrival();
                let peer = peer.clone();
                net.schedule(
                    at,
                    Delivery::Connect {
                        from,
                        to,
                        peer,
                        identity,
                        lane,
                        opened,
                    },
                );
            }
            Ok(())
        });
        let address = peer.address.clone();
        async move {
            sent?;
            match tokio::time::timeout(CONNECT_TIMEOUT, outcome).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(_)) | Err(_) => Err(TransportError::Unreachable {
                    address,
                    reason: "connection timed out".to_owned(),
                }),
            }
        }
        .boxed()
    }

    fn is_gone(&self, peer: &PeerAddress) -> BoxFuture<'static, bool> {
        let (network, from, to) = (self.network.clone(), self.node, node_at(&peer.address));
        async move {
            let arrives = network.with(|net| net.arrival() - net.now_ms);
            tokio::time::sleep(Duration::from_millis(arrives)).await;
            network.with(|net| to.is_some_and(|to| !net.names.is_off(to) && net.refuses(from, to)))
        }
        .boxed()
    }
}
