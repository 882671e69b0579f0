//! A dialer's end of a connection, with or without TLS, and the node that a peer's certificate names.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use concord_connect::tls::{CertificateFacts, PeerChain};
use concord_raft::ports::PeerIdentity;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// What the certificate of a connection proves. Empty without TLS.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProvenNode {
    pub(crate) facts: Option<CertificateFacts>,
    /// `None` also if this node has no revocation lists.
    pub(crate) chain: Option<Arc<PeerChain>>,
}

impl ProvenNode {
    /// Checks that the peer is the node that its certificate names (D-SEC-13). Without TLS, the peer's claim is
    /// accepted.
    pub(crate) fn check(&self, claimed: &PeerIdentity) -> Result<(), String> {
        let Some(facts) = &self.facts else { return Ok(()) };
        // The TLS handshake has rejected a certificate without a node, unless the rules allow it.
        if let Some(named) = facts.node_id.filter(|named| *named != claimed.node_id) {
            return Err(format!(
                "its certificate names node {named}, but it claims to be node {}",
                claimed.node_id
            ));
        }
        match (facts.cluster_id, claimed.cluster_id) {
            (Some(named), Some(cluster)) if !claimed.descends_from(named) => Err(format!(
                "its certificate is for cluster {named:032x}, but it belongs to cluster {cluster:032x}"
            )),
            _ => Ok(()),
        }
    }
}

/// A dialer's end of a connection.
#[derive(Debug)]
pub(crate) enum PeerStream {
    Plain(TcpStream),
    Tls(Box<tokio_rustls::client::TlsStream<TcpStream>>),
}

impl AsyncRead for PeerStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
