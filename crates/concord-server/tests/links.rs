//! The connections between the nodes, which all pass through this program.
//!
//! ```text
//!   node 1 ──┐                               ┌──> node 1
//!   node 2 ──┼─> the address of node 2 here ─┼──> node 2   each direction of each pair can be cut or slow
//!   node 3 ──┘                               └──> node 3
//! ```
//!
//! All nodes dial the same address of a peer. The hello of the dialer shows which node it is.
//!
//! A cut link keeps its bytes and delivers them after the cut, as TCP does. Bytes of a connection cannot be lost, so
//! lost packets are delays, and connections that break.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use concord_checks::random::Random;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The bytes of a hello up to and including the id of the dialer: see `concord-net`, `hello.rs`.
const HELLO_BYTES: usize = 24;
const CHUNK_BYTES: usize = 16 << 10;
/// Under a bandwidth, a connection waits for at most one such piece of each other connection.
const PIECE_BYTES: usize = 4 << 10;
/// A message counts as large if this much arrives at once.
const LARGE_BYTES: usize = 8 << 10;
/// The chunks that one direction of a connection can hold.
const CHUNKS_MAX: usize = 64;
/// The percentage of chunks that are sent again on a lossy link, and how long that takes.
const LOST_PERCENT: u64 = 5;
const RESEND_MS: std::ops::Range<u64> = 200..600;

/// From one node to another one, by their ids.
type Link = (u64, u64);

/// The state of all links.
#[derive(Clone, Debug, Default)]
struct Traffic {
    cut: BTreeSet<Link>,
    /// The longest delay of a chunk in milliseconds. Above 0, some chunks take much longer.
    delay_ms_max: u64,
    /// How often the connections of each node were broken.
    resets: BTreeMap<u64, u64>,
    /// The nodes that receive no large messages.
    holds_large: BTreeSet<u64>,
}

/// The bandwidth that all connections to one node share.
#[derive(Debug, Default)]
struct Bandwidth {
    /// `None`: unlimited.
    bytes_per_s: Option<u32>,
    /// When all bytes so far have arrived.
    free_at: Option<Instant>,
    carried_bytes: usize,
}

impl Bandwidth {
    /// Returns when these bytes arrive, if the bandwidth is limited.
    fn arrival(&mut self, bytes: usize) -> Option<Instant> {
        self.carried_bytes += bytes;
        let took = Duration::from_secs(bytes as u64) / self.bytes_per_s?;
        self.free_at = self.free_at.max(Some(Instant::now())).map(|start| start + took);
        self.free_at
    }
}

impl Traffic {
    fn resets_of(&self, (from, to): Link) -> u64 {
        [from, to].iter().filter_map(|node| self.resets.get(node)).sum()
    }
}

/// The links between all nodes. They end with this value.
#[derive(Debug)]
pub(crate) struct Links {
    traffic: watch::Sender<Traffic>,
    addresses: Vec<SocketAddr>,
    bandwidths: BTreeMap<u64, Arc<Mutex<Bandwidth>>>,
    carriers: JoinSet<()>,
}

impl Links {
    /// Opens an address for each node, and carries its connections to the one at which the node listens.
    pub(crate) async fn open(targets: &[SocketAddr], random: &mut Random) -> Self {
        let mut links = Self {
            traffic: watch::Sender::default(),
            addresses: Vec::new(),
            bandwidths: BTreeMap::new(),
            carriers: JoinSet::new(),
        };
        for (target, node) in targets.iter().zip(1..) {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            links.addresses.push(listener.local_addr().unwrap());
            let carrier = Carrier {
                to: node,
                target: *target,
                traffic: links.traffic.subscribe(),
                bandwidth: Arc::clone(links.bandwidths.entry(node).or_default()),
            };
            links.carriers.spawn(accept(listener, carrier, random.fork()));
        }
        links
    }

    /// Returns the addresses at which the nodes reach each other.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.addresses.clone()
    }

    /// Limits the bytes that other nodes send over their connections to this one.
    pub(crate) fn limit(&self, node: u64, bytes_per_s: u32) {
        self.bandwidths.get(&node).unwrap().lock().bytes_per_s = Some(bytes_per_s);
    }

    /// Returns how many such bytes a node has received.
    pub(crate) fn carried_bytes(&self, node: u64) -> usize {
        self.bandwidths.get(&node).unwrap().lock().carried_bytes
    }

    /// Holds back large messages to these nodes, as a link with a wrong MTU does. All other nodes receive them.
    pub(crate) fn hold_large(&self, nodes: impl IntoIterator<Item = u64>) {
        let nodes = nodes.into_iter().collect();
        self.traffic.send_modify(|traffic| traffic.holds_large = nodes);
    }

    /// Cuts these links, and heals all others.
    pub(crate) fn cut(&self, links: impl IntoIterator<Item = Link>) {
        let cut = links.into_iter().collect();
        self.traffic.send_modify(|traffic| traffic.cut = cut);
    }

    /// Delays all bytes by up to this time.
    pub(crate) fn slow_down(&self, delay_ms_max: u64) {
        self.traffic
            .send_modify(|traffic| traffic.delay_ms_max = delay_ms_max);
    }

    /// Breaks all connections of a node.
    pub(crate) fn reset(&self, node: u64) {
        self.traffic
            .send_modify(|traffic| *traffic.resets.entry(node).or_default() += 1);
    }

    /// Ends all faults.
    pub(crate) fn heal(&self) {
        self.cut([]);
        self.slow_down(0);
    }
}

/// What the connections to one node have in common.
#[derive(Clone, Debug)]
struct Carrier {
    to: u64,
    target: SocketAddr,
    traffic: watch::Receiver<Traffic>,
    bandwidth: Arc<Mutex<Bandwidth>>,
}

async fn accept(listener: TcpListener, carrier: Carrier, mut random: Random) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        // Keeps only the tasks of open connections.
        while connections.try_join_next().is_some() {}
        if let Ok((dialer, _)) = accepted {
            connections.spawn(carrier.clone().carry(dialer, random.fork()));
        }
    }
}

impl Carrier {
    /// Carries one connection until it ends or is broken. An error of either side ends it, as between two machines.
    async fn carry(mut self, mut dialer: TcpStream, mut random: Random) -> io::Result<()> {
        let mut hello = [0; HELLO_BYTES];
        dialer.read_exact(&mut hello).await?;
        let (_, id) = hello.split_at(HELLO_BYTES - 8);
        let from = u64::from_be_bytes(id.try_into().unwrap());
        let link = (from, self.to);
        until_open(&mut self.traffic, link).await;
        let mut listener = TcpStream::connect(self.target).await?;
        dialer.set_nodelay(true)?;
        listener.set_nodelay(true)?;
        listener.write_all(&hello).await?;

        let resets = self.traffic.borrow().resets_of(link);
        let mut traffic = self.traffic.clone();
        let is_reset = traffic.wait_for(|traffic| traffic.resets_of(link) != resets);
        let (dialer_says, dialer_hears) = dialer.into_split();
        let (listener_says, listener_hears) = listener.into_split();
        let there = pump(
            (dialer_says, listener_hears),
            link,
            Some(self.bandwidth),
            self.traffic.clone(),
            random.fork(),
        );
        let back = (self.to, from);
        let back = pump((listener_says, dialer_hears), back, None, self.traffic, random);
        tokio::select! {
            _ = is_reset => {}
            _ = futures::future::join(there, back) => {}
        }
        Ok(())
    }
}

async fn until_open(traffic: &mut watch::Receiver<Traffic>, link: Link) {
    // The sender lives as long as the tasks.
    let _ = traffic.wait_for(|traffic| !traffic.cut.contains(&link)).await;
}

/// Carries the bytes of one direction until one side ends. Only the direction from the dialer has a bandwidth, and can
/// hold back large messages.
async fn pump(
    (mut from, mut to): (OwnedReadHalf, OwnedWriteHalf),
    link: Link,
    bandwidth: Option<Arc<Mutex<Bandwidth>>>,
    mut traffic: watch::Receiver<Traffic>,
    mut random: Random,
) {
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let delays = traffic.clone();
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let delay_ms_max = delays.borrow().delay_ms_max;
            let delay = match delay_ms_max {
                0 => Duration::ZERO,
                _ if random.chance(LOST_PERCENT) => random.millis(RESEND_MS),
                _ => random.millis(0..delay_ms_max),
            };
            let chunk = buffer.get(..count).unwrap_or_default().to_vec();
            if queue.send((Instant::now() + delay, chunk)).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, chunk)) = queued.recv().await {
            // A timer would round up to the next millisecond.
            if due > Instant::now() {
                sleep_until(due).await;
            }
            until_open(&mut traffic, link).await;
            if bandwidth.is_some() && chunk.len() >= LARGE_BYTES {
                let _ = traffic
                    .wait_for(|traffic| !traffic.holds_large.contains(&link.1))
                    .await;
            }
            if deliver(&mut to, &chunk, bandwidth.as_deref()).await.is_err() {
                return;
            }
        }
        // The other side also learns of the end only through an open link.
        until_open(&mut traffic, link).await;
        let _ = to.shutdown().await;
    };
    // After a failed write, nothing remains to be read for it.
    tokio::select! {
        () = write => {}
        () = async { read.await; std::future::pending().await } => {}
    }
}

async fn deliver(
    to: &mut OwnedWriteHalf,
    chunk: &[u8],
    bandwidth: Option<&Mutex<Bandwidth>>,
) -> io::Result<()> {
    for piece in chunk.chunks(PIECE_BYTES) {
        if let Some(arrival) = bandwidth.and_then(|bandwidth| bandwidth.lock().arrival(piece.len())) {
            sleep_until(arrival).await;
        }
        to.write_all(piece).await?;
    }
    Ok(())
}
