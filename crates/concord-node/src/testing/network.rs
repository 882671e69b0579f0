//! The connections between the nodes of a test, which the test can cut.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_raft::ports::{Duplex, Lane, PeerAddress, Transport, TransportError};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::sync::{mpsc, watch};

/// The number of undelivered messages that a stream can hold in each direction.
const STREAM_MESSAGES: usize = 64;

/// The connections between all nodes of a test. Nodes can reach each other if they are in the same group.
#[derive(Debug)]
pub struct Network(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    /// The numbers of the nodes, by their addresses.
    numbers: BTreeMap<String, usize>,
    /// The groups of separated nodes. All nodes without an entry are connected.
    groups: BTreeMap<usize, usize>,
    last_group: usize,
}

impl Default for Network {
    fn default() -> Self {
        Self(watch::Sender::new(State::default()))
    }
}

impl State {
    /// Whether a node cannot reach an address. A node with an unknown address is still starting, and connected.
    fn is_cut(&self, from: usize, address: &str) -> bool {
        let to = self.numbers.get(address);
        to.is_some_and(|to| self.groups.get(&from) != self.groups.get(to))
    }
}

impl Network {
    /// Notes the address of a node.
    pub fn add(&self, number: usize, address: &str) {
        self.0.send_modify(|state| {
            state.numbers.insert(address.to_owned(), number);
        });
    }

    /// Connects a node with all others again.
    pub fn connect(&self, number: usize) {
        self.0.send_modify(|state| {
            state.groups.remove(&number);
        });
    }

    /// Returns whether two nodes can reach each other.
    pub fn are_connected(&self, one: usize, other: usize) -> bool {
        let state = self.0.borrow();
        state.groups.get(&one) == state.groups.get(&other)
    }

    /// Separates these nodes from all others. They can still reach each other.
    pub fn partition(&self, numbers: &[usize]) {
        self.0.send_modify(|state| {
            state.last_group += 1;
            let group = state.last_group;
            state.groups.extend(numbers.iter().map(|number| (*number, group)));
        });
    }
}

/// The outgoing connections of one node.
#[derive(Clone, Debug)]
pub struct Link {
    from: usize,
    network: Arc<Network>,
}

impl Link {
    /// Returns the connections of a node.
    pub fn new(from: usize, network: &Arc<Network>) -> Self {
        Self {
            from,
            network: Arc::clone(network),
        }
    }

    /// Wraps a transport, so that the test can cut its connections.
    pub(crate) fn around(&self, inner: Arc<dyn Transport>) -> Arc<dyn Transport> {
        Arc::new(Cuttable {
            link: self.clone(),
            inner,
        })
    }
}

#[derive(Debug)]
struct Cuttable {
    link: Link,
    inner: Arc<dyn Transport>,
}

impl Cuttable {
    /// Completes when the connection to the peer is cut.
    fn end(&self, peer: &PeerAddress) -> BoxFuture<'static, ()> {
        let (from, address) = (self.link.from, peer.address.clone());
        let mut state = self.link.network.0.subscribe();
        async move {
            if state
                .wait_for(|state| state.is_cut(from, &address))
                .await
                .is_err()
            {
                // The test has dropped the network, so no connection will be cut any more.
                std::future::pending::<()>().await;
            }
        }
        .boxed()
    }
}

fn unreachable(address: String) -> TransportError {
    TransportError::Unreachable {
        address,
        reason: "the test has cut the connection".to_owned(),
    }
}

impl Transport for Cuttable {
    fn call(
        &self,
        peer: &PeerAddress,
        lane: Lane,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (mut end, address) = (self.end(peer), peer.address.clone());
        if (&mut end).now_or_never().is_some() {
            return futures::future::ready(Err(unreachable(address))).boxed();
        }
        let call = self.inner.call(peer, lane, request, timeout);
        async move {
            tokio::select! {
                biased;
                () = end => Err(TransportError::Interrupted { address }),
                answer = call => answer,
            }
        }
        .boxed()
    }

    fn open(&self, peer: &PeerAddress, lane: Lane) -> BoxFuture<'static, Result<Duplex, TransportError>> {
        let (mut end, address) = (self.end(peer), peer.address.clone());
        if (&mut end).now_or_never().is_some() {
            return futures::future::ready(Err(unreachable(address))).boxed();
        }
        let open = self.inner.open(peer, lane);
        async move {
            let mut inner = open.await?;
            let (sender, mut outgoing) = mpsc::channel::<Bytes>(STREAM_MESSAGES);
            let (incoming, receiver) = mpsc::channel::<Bytes>(STREAM_MESSAGES);
            tokio::spawn(async move {
                loop {
                    tokio::select! {
                        biased;
                        () = &mut end => return,
                        // If one side closes the stream, the other side must notice it.
                        message = outgoing.recv() => {
                            let Some(message) = message else { return };
                            if inner.sender.send(message).await.is_err() {
                                return;
                            }
                        }
                        message = inner.receiver.recv() => {
                            let Some(message) = message else { return };
                            if incoming.send(message).await.is_err() {
                                return;
                            }
                        }
                    }
                }
            });
            Ok(Duplex { sender, receiver })
        }
        .boxed()
    }

    fn resolve(&self, name: &str) -> BoxFuture<'static, std::io::Result<Vec<String>>> {
        self.inner.resolve(name)
    }

    fn is_gone(&self, peer: &PeerAddress) -> BoxFuture<'static, bool> {
        if self.end(peer).now_or_never().is_some() {
            return futures::future::ready(false).boxed();
        }
        self.inner.is_gone(peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_reach_only_those_of_their_partition() {
        let network = Network::default();
        for number in 0..4 {
            network.add(number, &number.to_string());
        }
        let is_cut = |from: usize, to: usize| network.0.borrow().is_cut(from, &to.to_string());
        network.partition(&[0, 1]);
        network.partition(&[2]);
        assert!(!is_cut(0, 1));
        assert!(is_cut(1, 2) && is_cut(2, 3) && is_cut(3, 0));
        network.connect(2);
        assert!(!is_cut(2, 3) && is_cut(2, 0));
    }
}
