//! The link to one node: a proxy in front of its peer port, whose connections share a bandwidth.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// A connection waits for at most one such piece of each other connection.
const PIECE_BYTES: usize = 4 << 10;

/// A link. It ends with this value.
pub(super) struct Link {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<State>>,
    _accepting: JoinSet<()>,
}

struct State {
    /// `None`: unlimited.
    bytes_per_s: Option<u32>,
    /// When the link has carried all bytes so far.
    free_at: Instant,
    carried_bytes: usize,
}

impl Link {
    /// Opens a link of unlimited bandwidth to this address.
    pub(super) async fn open(target: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(State {
            bytes_per_s: None,
            free_at: Instant::now(),
            carried_bytes: 0,
        }));
        let (shared, mut accepting) = (Arc::clone(&state), JoinSet::new());
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((dialer, _)) = listener.accept().await {
                connections.spawn(carry(dialer, target, Arc::clone(&shared)));
            }
        });
        Self {
            address,
            state,
            _accepting: accepting,
        }
    }

    /// Limits the bytes towards the node.
    pub(super) fn limit(&self, bytes_per_s: u32) {
        self.state.lock().bytes_per_s = Some(bytes_per_s);
    }

    /// Returns how many bytes the node has received.
    pub(super) fn carried_bytes(&self) -> usize {
        self.state.lock().carried_bytes
    }
}

impl State {
    /// Returns when these bytes arrive, if the link is limited.
    fn arrival(&mut self, bytes: usize) -> Option<Instant> {
        self.carried_bytes += bytes;
        let took = Duration::from_secs(bytes as u64) / self.bytes_per_s?;
        self.free_at = self.free_at.max(Instant::now()) + took;
        Some(self.free_at)
    }
}

async fn carry(mut dialer: TcpStream, target: SocketAddr, state: Arc<Mutex<State>>) -> io::Result<()> {
    let mut node = TcpStream::connect(target).await?;
    dialer.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let ((mut from_dialer, mut to_dialer), (mut from_node, mut to_node)) = (dialer.split(), node.split());
    let there = async {
        let mut piece = [0; PIECE_BYTES];
        while let count @ 1.. = from_dialer.read(&mut piece).await? {
            let arrival = state.lock().arrival(count);
            if let Some(arrival) = arrival {
                sleep_until(arrival).await;
            }
            to_node.write_all(&piece[..count]).await?;
        }
        to_node.shutdown().await
    };
    let back = async {
        tokio::io::copy(&mut from_node, &mut to_dialer).await?;
        to_dialer.shutdown().await
    };
    futures::try_join!(there, back).map(drop)
}
