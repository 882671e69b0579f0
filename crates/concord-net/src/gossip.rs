//! Gossip over UDP: finds other nodes and their peer addresses.
//!
//! It is for nodes that look for a cluster to join. Every node that gossips, member or not, asks a few others each
//! second and answers their questions. Gossip only suggests members ([`Discovery`]); the log decides which nodes
//! belong to the cluster. With [`Multicast`], nodes find each other without addresses. Not here: joining
//! (`concord-raft`), and messages that must arrive.
//!
//! ```text
//!   seeds ──▶ resolver ──▶  ┌──────────┐ ◀── packets ── socket ◀── any host
//!   engine ◀── Discovery ── │ exchange │
//!                           └──────────┘ ── questions, answers ──▶ socket
//! ```
//!
//! Every packet carries a proof made with the cluster secret (`packet`). A node drops and counts packets without a
//! valid proof, packets from another cluster, and answers to questions that it did not ask. `limits` bounds the
//! memory, and the number of packets in a round bounds the work.

mod contacts;
mod cookies;
mod exchange;
mod founders;
mod multicast;
mod packet;
mod stats;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use concord_raft::ports::{Discovery, Suggestion};
use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};

pub use self::multicast::Multicast;
pub use self::stats::{DropReason, GossipStats};

use self::exchange::{Exchange, Outgoing};
use self::stats::{Counters, Warnings};
use crate::dialer::IdentitySource;
use crate::limits::{
    ACCEPT_RETRY, GOSSIP_INTERVAL, GOSSIP_PACKET_BYTES, GOSSIP_PACKETS_PER_ROUND_MAX, GOSSIP_RESOLVE_INTERVAL,
};
use crate::listener::ListenError;
use crate::proof::ClusterSecret;

/// The configuration of gossip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipConfig {
    /// `host:port` of the UDP socket; port 0 selects a free port.
    pub listen: String,
    /// `host:port` of other nodes that gossip. Names are resolved repeatedly, and every address of a name is asked.
    pub seeds: Vec<String>,
    /// The peer address of this node, which it reports to other nodes.
    pub peer_address: String,
}

/// The running gossip of a node. Dropping it ends gossip.
#[derive(Debug)]
pub struct Gossip {
    local_addr: SocketAddr,
    shared: Arc<Shared>,
    running: [AbortHandle; 2],
    /// Aborts both tasks when it is dropped.
    _tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    exchange: Mutex<Exchange>,
    counters: Counters,
    warnings: Mutex<Warnings>,
    /// Packets that may still be verified in this round.
    budget: AtomicU32,
    /// Whether no seed is configured.
    is_seedless: bool,
    /// Why seeds cannot be resolved, by seed.
    unresolved: Mutex<BTreeMap<String, String>>,
}

impl Gossip {
    /// Binds the socket and starts to gossip. `identity` is called for each packet.
    ///
    /// # Errors
    ///
    /// [`ListenError`] with the error of the operating system.
    pub async fn start(
        config: GossipConfig,
        identity: IdentitySource,
        secret: ClusterSecret,
    ) -> Result<Self, ListenError> {
        Self::start_with(config, None, identity, secret).await
    }

    /// Starts like [`Gossip::start`], and also asks a multicast group if one is given.
    ///
    /// # Errors
    ///
    /// [`ListenError`] with the error of the operating system.
    pub async fn start_with(
        config: GossipConfig,
        multicast: Option<Multicast>,
        identity: IdentitySource,
        secret: ClusterSecret,
    ) -> Result<Self, ListenError> {
        let failed = |source| ListenError {
            address: config.listen.clone(),
            source,
        };
        let socket = UdpSocket::bind(&config.listen).await.map_err(failed)?;
        let local_addr = socket.local_addr().map_err(failed)?;
        let mut exchange = Exchange::new(identity, secret, config.peer_address, Instant::now())
            .map_err(|error| failed(io::Error::other(error)))?;
        let mut group = None;
        if let Some(multicast) = multicast {
            group = Some(multicast.join(&socket).map_err(|source| ListenError {
                address: multicast.group.to_string(),
                source,
            })?);
            exchange.use_multicast(multicast, Instant::now());
        }
        let shared = Arc::new(Shared {
            exchange: Mutex::new(exchange),
            counters: Counters::default(),
            warnings: Mutex::default(),
            budget: AtomicU32::new(GOSSIP_PACKETS_PER_ROUND_MAX),
            is_seedless: config.seeds.is_empty(),
            unresolved: Mutex::default(),
        });
        let (found, seeds) = mpsc::channel(1);
        let mut tasks = JoinSet::new();
        let running = [
            tasks.spawn(resolve(Arc::clone(&shared), config.seeds, found)),
            tasks.spawn(converse(Arc::clone(&shared), socket, group, seeds)),
        ];
        Ok(Self {
            local_addr,
            shared,
            running,
            _tasks: tasks,
        })
    }

    /// Returns the address of its UDP socket.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns its current counters.
    pub fn stats(&self) -> GossipStats {
        let heard = self.shared.exchange.lock().count_heard(Instant::now());
        self.shared
            .counters
            .read(u64::try_from(heard).unwrap_or(u64::MAX))
    }

    /// Announces another peer address from now on.
    pub fn set_peer_address(&self, address: String) {
        self.shared.exchange.lock().peer_address = address;
    }

    /// Ends gossip. The node then asks no questions and answers none.
    pub fn stop(&self) {
        self.running.iter().for_each(AbortHandle::abort);
    }

    /// Returns the source of the members that gossip suggests, now and later.
    pub fn discovery(&self) -> Arc<dyn Discovery> {
        Arc::<Shared>::clone(&self.shared)
    }
}

impl Discovery for Shared {
    fn members(&self) -> Vec<Suggestion> {
        self.exchange.lock().members(Instant::now())
    }

    fn expected_members(&self) -> Option<usize> {
        self.exchange.lock().founders(Instant::now())?.expected()
    }

    fn first_members(&self) -> Option<Vec<String>> {
        self.select_founders()?.ok()
    }

    fn obstacle(&self) -> Option<String> {
        // Both nodes drop the packets of the other one.
        let hears_other_secret = self.counters.read(0).dropped(DropReason::Proof) > 0;
        match self.select_founders().map(Result::err) {
            Some(Some(waits)) if hears_other_secret => {
                return Some(format!(
                    "{waits}; nodes with another cluster secret use the group too"
                ));
            }
            Some(waits) => return waits,
            None => {}
        }
        if hears_other_secret {
            return Some(
                "packets of nodes with another cluster secret arrive: check peers.secret".to_owned(),
            );
        }
        if self.is_seedless {
            return Some(
                "this node has no peers.gossip.seeds, so it waits until another node asks it".to_owned(),
            );
        }
        if let Some((seed, error)) = self.unresolved.lock().first_key_value() {
            return Some(format!("cannot resolve {seed} in peers.gossip.seeds: {error}"));
        }
        let check = match self.exchange.lock().count_heard(Instant::now()) {
            0 => {
                "no node answers at peers.gossip.seeds: check these addresses, that UDP passes in both directions, and \
                 that all nodes have the same cluster secret"
            }
            _ => "the nodes that answer know none: check that a cluster was formed",
        };
        Some(check.to_owned())
    }
}

impl Shared {
    /// Returns the first members, or what this node waits for. `None` without multicast.
    fn select_founders(&self) -> Option<Result<Vec<String>, String>> {
        let now = Instant::now();
        Some(self.exchange.lock().founders(now)?.select(now))
    }

    /// Records whether a seed can be resolved. Each cause is logged once.
    fn note_resolved(&self, seed: &str, error: Option<io::Error>) {
        let error = error.map(|error| error.to_string());
        let mut unresolved = self.unresolved.lock();
        if unresolved.get(seed) == error.as_ref() {
            return;
        }
        match error {
            Some(error) => {
                tracing::warn!(%seed, error, "cannot resolve the address of a gossip seed: trying again");
                unresolved.insert(seed.to_owned(), error);
            }
            None => {
                tracing::info!(%seed, "the address of a gossip seed can be resolved again");
                unresolved.remove(seed);
            }
        }
    }

    /// Handles a packet, and returns the reply if there is one.
    fn receive(&self, from: SocketAddr, bytes: &[u8], is_to_group: bool) -> Option<Outgoing> {
        self.counters.receive();
        let now = Instant::now();
        let is_within = self
            .budget
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
            .is_ok();
        let handled = match is_within {
            true => self.exchange.lock().handle(from, bytes, now),
            false => Err(DropReason::Flood),
        };
        handled.unwrap_or_else(|reason| {
            self.counters.drop_packet(reason);
            // Clusters with different secrets may share a group.
            if (is_to_group && reason == DropReason::Proof) || !self.warnings.lock().admit(reason, now) {
                return None;
            }
            if is_to_group && reason == DropReason::Cluster {
                tracing::error!(
                    %from,
                    "two clusters with the same secret run in this network, and do not share their data: if they \
                     should be one, stop the nodes of one cluster and start them with empty data directories; \
                     otherwise give each cluster its own secret"
                );
            } else {
                tracing::warn!(
                    %from, reason = reason.name(),
                    "dropped a gossip packet; further ones within a minute are only counted"
                );
            }
            None
        })
    }
}

/// Asks questions and answers those of others, until it is aborted.
async fn converse(
    shared: Arc<Shared>,
    socket: UdpSocket,
    group: Option<UdpSocket>,
    mut seeds: mpsc::Receiver<Vec<SocketAddr>>,
) {
    let mut rounds = tokio::time::interval(GOSSIP_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        // The questions of a round go before incoming packets: a flood must not keep this node from asking.
        let outgoing = tokio::select! {
            biased;
            _ = rounds.tick() => {
                shared.budget.store(GOSSIP_PACKETS_PER_ROUND_MAX, Ordering::Relaxed);
                shared.exchange.lock().round(Instant::now())
            }
            Some(found) = seeds.recv() => {
                let now = Instant::now();
                let mut exchange = shared.exchange.lock();
                exchange.meet(found, now);
                // The first round after the start had no address to ask.
                match exchange.count_heard(now) {
                    0 => exchange.round(now),
                    _ => Vec::new(),
                }
            }
            reply = listen(&shared, Some(&socket), false) => reply,
            reply = listen(&shared, group.as_ref(), true) => reply,
        };
        for (to, datagram) in outgoing {
            send(&shared, &socket, to, &datagram).await;
        }
    }
}

/// Receives one packet, and returns the reply if there is one. Never returns without a socket.
async fn listen(shared: &Shared, socket: Option<&UdpSocket>, is_group: bool) -> Vec<Outgoing> {
    let Some(socket) = socket else {
        return std::future::pending().await;
    };
    // One byte more than the length of a packet, so that a longer packet is detected.
    let mut buffer = [0; GOSSIP_PACKET_BYTES + 1];
    match socket.recv_from(&mut buffer).await {
        Ok((length, from)) => {
            let bytes = buffer.get(..length).unwrap_or_default();
            shared.receive(from, bytes, is_group).into_iter().collect()
        }
        // Windows reports here that an earlier packet found no receiver. That is no reason to pause.
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => Vec::new(),
        Err(error) => {
            tracing::debug!(%error, "cannot receive gossip packets");
            tokio::time::sleep(ACCEPT_RETRY).await;
            Vec::new()
        }
    }
}

/// Sends a packet. If that fails, the packet counts as lost on the way, and the question is asked again later.
async fn send(shared: &Shared, socket: &UdpSocket, to: SocketAddr, datagram: &[u8]) {
    // An IPv6 socket reaches IPv4 hosts by IPv4-mapped addresses.
    let to = match (socket.local_addr().map(|own| own.is_ipv6()), to.ip()) {
        (Ok(true), IpAddr::V4(ip)) => SocketAddr::new(ip.to_ipv6_mapped().into(), to.port()),
        _ => to,
    };
    match socket.send_to(datagram, to).await {
        Ok(_) => shared.counters.send(),
        Err(error) => tracing::debug!(%to, %error, "cannot send a gossip packet"),
    }
}

/// Resolves the seeds repeatedly, until the receiver of the addresses is dropped.
async fn resolve(shared: Arc<Shared>, seeds: Vec<String>, found: mpsc::Sender<Vec<SocketAddr>>) {
    let resolver = concord_connect::dns::Resolver::default();
    loop {
        let mut addresses = Vec::new();
        for seed in &seeds {
            let resolved = resolver
                .addresses(seed, concord_connect::dns::LOOKUP_TIMEOUT)
                .await;
            let resolved = resolved.map(|all| addresses.extend(all));
            shared.note_resolved(seed, resolved.err().map(io::Error::from));
        }
        if found.send(addresses).await.is_err() {
            return;
        }
        tokio::time::sleep(GOSSIP_RESOLVE_INTERVAL).await;
    }
}
