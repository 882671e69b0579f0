//! A proxy in front of a peer port that can hold back large messages, as a link with a wrong MTU does.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A connection stops when this much has arrived at once.
const LARGE_BYTES: usize = 8 << 10;

/// A link. It ends with this value.
pub(super) struct Link {
    pub(super) address: SocketAddr,
    pub(super) carries_large: watch::Sender<bool>,
    _accepting: JoinSet<()>,
}

impl Link {
    pub(super) async fn open(target: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let ((carries_large, state), mut accepting) = (watch::channel(true), JoinSet::new());
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((dialer, _)) = listener.accept().await {
                connections.spawn(carry(dialer, target, state.clone()));
            }
        });
        Self {
            address,
            carries_large,
            _accepting: accepting,
        }
    }
}

async fn carry(
    mut dialer: TcpStream,
    target: SocketAddr,
    mut carries_large: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut node = TcpStream::connect(target).await?;
    dialer.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let ((mut from_dialer, mut to_dialer), (mut from_node, mut to_node)) = (dialer.split(), node.split());
    let there = async {
        let mut piece = vec![0; LARGE_BYTES];
        while let count @ 1.. = from_dialer.read(&mut piece).await? {
            drop(
                carries_large
                    .wait_for(|carries| *carries || count < LARGE_BYTES)
                    .await,
            );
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
