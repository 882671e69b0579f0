//! Runs the handshake of `hello` over a stream, within a deadline.
//!
//! It reads exactly the bytes that each message announces, so the frames that follow stay in the stream. It checks a
//! length before it reads any byte of that length.

use std::io;
use std::time::Duration;

use concord_raft::ports::PeerIdentity;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::hello::{
    Agreed, Answering, DialerHello, Dialing, HELLO_HEAD_BYTES, HelloError, NONCE_BYTES, ProvenDialer,
    UNPROVEN_VERDICT, VERDICT_HEAD_BYTES, VERSIONS, hello_body_bytes, verdict_rest_bytes,
};
use crate::proof::{ClusterSecret, PROOF_BYTES, Side};
use crate::stats::RefusalReason;
use concord_connect::tls::{ALERT_RECORD, HANDSHAKE_RECORD, TlsFailure, is_peers_end};

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error(transparent)]
    Hello(#[from] HelloError),
    /// The other side closed the connection.
    #[error("the peer ended the connection during the handshake")]
    Abandoned,
    #[error("the connection failed during the handshake: {0}")]
    Io(io::Error),
    #[error("no handshake within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("cannot get random bytes for a nonce")]
    NoRandomness,
    /// This node rejected the peer, for this reason.
    #[error(transparent)]
    Refused(Refusal),
    /// The TLS handshake failed.
    #[error(transparent)]
    Tls(#[from] TlsFailure),
}

/// Why a peer that has proven the secret is rejected.
#[derive(Debug, thiserror::Error)]
#[error("{words}{}", detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default())]
pub(crate) struct Refusal {
    pub(crate) reason: RefusalReason,
    /// The reason that the dialer receives.
    pub(crate) words: String,
    /// Details that the dialer does not receive.
    pub(crate) detail: Option<String>,
}

impl Refusal {
    pub(crate) fn new(reason: RefusalReason, words: impl Into<String>) -> Self {
        Self {
            reason,
            words: words.into(),
            detail: None,
        }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        if is_peers_end(&error) {
            Self::Abandoned
        } else if error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()) {
            // The listener checks a dialer's certificate when the dialer's own TLS handshake is already complete.
            Self::Tls(error.into())
        } else {
            Self::Io(error)
        }
    }
}

impl HandshakeError {
    /// Returns the reason under which the counters record the error.
    pub(crate) fn reason(&self) -> RefusalReason {
        match self {
            Self::Hello(
                HelloError::NotConcord | HelloError::Etcd | HelloError::Http | HelloError::Malformed(_),
            ) => RefusalReason::Malformed,
            // A node that stops leaves its TLS handshakes. Nothing is wrong with its certificate.
            Self::Tls(TlsFailure::Abandoned) => RefusalReason::Abandoned,
            Self::Tls(TlsFailure::Timeout(_)) => RefusalReason::HandshakeTimeout,
            Self::Hello(HelloError::SpeaksTls) | Self::Tls(_) => RefusalReason::Tls,
            Self::Hello(HelloError::Version { .. }) => RefusalReason::Version,
            Self::Hello(HelloError::ProofRefused | HelloError::ProofWrong) => RefusalReason::Proof,
            Self::Hello(HelloError::Refused(_)) => RefusalReason::NotAdmitted,
            Self::Hello(HelloError::WrongNode { .. }) => RefusalReason::WrongNode,
            Self::Abandoned | Self::Io(_) | Self::NoRandomness => RefusalReason::Abandoned,
            Self::Timeout(_) => RefusalReason::HandshakeTimeout,
            Self::Refused(refusal) => refusal.reason,
        }
    }
}

fn nonce() -> Result<[u8; NONCE_BYTES], HandshakeError> {
    let mut nonce = [0; NONCE_BYTES];
    getrandom::fill(&mut nonce).map_err(|_| HandshakeError::NoRandomness)?;
    Ok(nonce)
}

async fn read_hello(stream: &mut (impl AsyncRead + Unpin), sender: Side) -> Result<Vec<u8>, HandshakeError> {
    let mut head = [0; HELLO_HEAD_BYTES];
    let (first, others) = head.split_at_mut(1);
    stream.read_exact(first).await?;
    // A TLS alert is shorter than the head of a hello, so do not wait for more bytes.
    if matches!(*first, [HANDSHAKE_RECORD | ALERT_RECORD]) {
        return Err(HelloError::SpeaksTls.into());
    }
    stream.read_exact(others).await?;
    let mut bytes = head.to_vec();
    bytes.resize(HELLO_HEAD_BYTES + hello_body_bytes(&head, sender)?, 0);
    let (_, body) = bytes.split_at_mut(HELLO_HEAD_BYTES);
    stream.read_exact(body).await?;
    Ok(bytes)
}

/// Runs the dialer's side.
pub(crate) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    hello: &DialerHello,
    secret: &ClusterSecret,
    limit: Duration,
) -> Result<Agreed, HandshakeError> {
    let nonce = nonce()?;
    let talk = async {
        let (dialing, bytes) = Dialing::begin(hello, VERSIONS, &nonce);
        stream.write_all(&bytes).await?;
        stream.flush().await?;
        let answer = read_hello(stream, Side::Listener).await?;
        let (proven, proof) = dialing.handle_hello(&answer, secret)?;
        stream.write_all(&proof).await?;
        stream.flush().await?;
        let mut head = [0; VERDICT_HEAD_BYTES];
        stream.read_exact(&mut head).await?;
        let mut verdict = head.to_vec();
        verdict.resize(VERDICT_HEAD_BYTES + verdict_rest_bytes(head)?, 0);
        let (_, rest) = verdict.split_at_mut(VERDICT_HEAD_BYTES);
        stream.read_exact(rest).await?;
        Ok(proven.handle_verdict(&verdict, secret)?)
    };
    tokio::time::timeout(limit, talk)
        .await
        .unwrap_or(Err(HandshakeError::Timeout(limit)))
}

/// A listener's decision on a proven dialer: the listener's identity, and a place or the reason to reject the dialer.
pub(crate) struct Decision<P> {
    pub(crate) own: PeerIdentity,
    pub(crate) place: Result<P, Refusal>,
}

/// A dialer that was admitted.
pub(crate) struct Admitted<P> {
    pub(crate) hello: DialerHello,
    pub(crate) version: u16,
    /// The identity that this node stated.
    pub(crate) own: PeerIdentity,
    /// The secret that the dialer has proven.
    pub(crate) secret: ClusterSecret,
    pub(crate) place: P,
}

/// Runs the listener's side. It calls `decide` once the dialer has proven the secret.
pub(crate) async fn answer<S: AsyncRead + AsyncWrite + Unpin, P>(
    stream: &mut S,
    secret: &ClusterSecret,
    limit: Duration,
    decide: impl FnOnce(&ProvenDialer) -> Decision<P>,
) -> Result<Admitted<P>, HandshakeError> {
    let nonce = nonce()?;
    let talk = async {
        let hello = read_hello(stream, Side::Dialer).await;
        if let Err(HandshakeError::Hello(HelloError::Etcd)) = hello {
            // The refusal is reported here whether or not the answer arrives.
            let _ = tell_etcd(stream).await;
        }
        let hello = hello?;
        let (answering, bytes) = Answering::begin(&hello, VERSIONS, &nonce)?;
        stream.write_all(&bytes).await?;
        stream.flush().await?;
        answering.check_version()?;
        let mut proof = [0; PROOF_BYTES];
        stream.read_exact(&mut proof).await?;
        let secret = answering.secret_of(&proof, secret);
        let dialer = match answering.handle_proof(&proof, &secret) {
            Ok(dialer) => dialer,
            Err(error) => {
                stream.write_all(&UNPROVEN_VERDICT).await?;
                stream.flush().await?;
                return Err(error.into());
            }
        };
        let (hello, version) = (dialer.hello, dialer.version);
        let Decision { own, place } = decide(&dialer);
        let outcome = match &place {
            Ok(_) => Ok(()),
            Err(refusal) => Err(refusal.words.clone()),
        };
        stream.write_all(&dialer.verdict(&own, &outcome, &secret)).await?;
        stream.flush().await?;
        match place {
            Ok(place) => Ok(Admitted {
                hello,
                version,
                own,
                secret,
                place,
            }),
            Err(refusal) => Err(HandshakeError::Refused(refusal)),
        }
    };
    tokio::time::timeout(limit, talk)
        .await
        .unwrap_or(Err(HandshakeError::Timeout(limit)))
}

/// Answers a member of etcd with the status whose text it logs.
async fn tell_etcd<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S) -> io::Result<()> {
    let text = "this peer is Concord. etcd and Concord cannot share a cluster: replace etcd on all members";
    let head = "HTTP/1.1 412 Precondition Failed\r\nConnection: close\r\nContent-Length";
    // Unread bytes would reset the connection before the answer is read.
    let _ = stream.read(&mut [0; 2_048]).await?;
    stream
        .write_all(format!("{head}: {}\r\n\r\n{text}", text.len()).as_bytes())
        .await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests;
