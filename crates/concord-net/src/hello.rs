//! The handshake, both sides, without I/O.
//!
//! ```text
//!   dialer                                          listener
//!     │ hello: versions, mode, lane, own identity,      │
//!     │        expected node, nonce ──────────────────▶ │
//!     │ ◀───────────────────── hello: versions, nonce   │
//!     │ proof over both hellos ───────────────────────▶ │  (wrong: "unproven", nothing else)
//!     │ ◀── verdict: own identity, admitted or why not, │
//!     │             proof over all of the above         │
//! ```
//!
//! The dialer proves first: a host that merely connects to a listener learns its protocol versions and nothing else.
//! Each type below is one state, and a message moves it to the next, so no message can be read too early. In later
//! versions, the body of a hello may only grow at its end: unknown trailing bytes are ignored, but are part of the
//! transcript.
//!
//! The handshake itself is not encrypted, and the frames after it are not authenticated. Without TLS, an attacker who
//! can change packets between two nodes can take over a proven connection.

use bytes::{Buf, BufMut};
use concord_core::ids::NodeId;
use concord_raft::ports::{Lane, PeerIdentity};

use crate::frame::{lane_code, lane_from_code};
use crate::limits::{HELLO_BODY_BYTES_MAX, REASON_BYTES_MAX, VERDICT_BODY_BYTES_MAX};
use crate::proof::{ClusterSecret, PROOF_BYTES, Side, Transcript};

/// The length of a hello's head: magic, oldest and newest version, body length.
pub(crate) const HELLO_HEAD_BYTES: usize = 14;
/// The length of a verdict's head: outcome, body length.
pub(crate) const VERDICT_HEAD_BYTES: usize = 3;
/// The length of a nonce.
pub(crate) const NONCE_BYTES: usize = 32;

const MAGIC_BYTES: usize = 8;
const DIALER_MAGIC: [u8; MAGIC_BYTES] = *b"CONCORD>";
const LISTENER_MAGIC: [u8; MAGIC_BYTES] = *b"CONCORD<";
/// How the requests begin that only a member of etcd sends to a peer.
const ETCD_REQUESTS: [&[u8]; 3] = [b"GET /raft/", b"POST /raft", b"GET /members "];

/// The proven dialer is admitted.
const ADMITTED: u8 = 1;
/// The proven dialer is rejected; the body contains the reason.
const REFUSED: u8 = 2;
/// The dialer's proof was wrong. Nothing follows.
const UNPROVEN: u8 = 3;

/// A range of protocol versions, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    pub(crate) oldest: u16,
    pub(crate) newest: u16,
}

/// The protocol versions that this build supports.
pub(crate) const VERSIONS: Versions = Versions { oldest: 1, newest: 1 };

impl Versions {
    /// Returns the newest version that both sides support.
    fn common(self, other: Self) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

impl std::fmt::Display for Versions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} to {}", self.oldest, self.newest)
    }
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Requests and answers.
    Call,
    /// One stream of messages each way.
    Stream,
}

/// Why a handshake failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HelloError {
    #[error("the other side does not speak the peer protocol")]
    NotConcord,
    #[error(
        "the other side is a member of etcd. etcd and Concord cannot share a cluster: replace etcd on all members"
    )]
    Etcd,
    #[error(
        "the other side speaks HTTP, as a client port or a member of etcd does. etcd and Concord cannot share a cluster"
    )]
    Http,
    #[error("the other side uses TLS and this node does not")]
    SpeaksTls,
    #[error("hello is malformed: {0}")]
    Malformed(&'static str),
    #[error("no common protocol version: this node supports {ours}, the peer {theirs}")]
    Version { ours: Versions, theirs: Versions },
    /// The listener did not accept this dialer's proof.
    #[error("the peer did not accept this node's proof: the cluster secrets differ")]
    ProofRefused,
    /// The other side's proof is wrong.
    #[error("the peer's proof is wrong: the cluster secrets differ")]
    ProofWrong,
    /// The listener has proven the secret, and rejects this dialer.
    #[error("{0}")]
    Refused(String),
    #[error("node {found} answers there, not node {expected}")]
    WrongNode { expected: NodeId, found: NodeId },
}

/// The identity of a dialer, and the connection that it requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DialerHello {
    pub(crate) mode: Mode,
    pub(crate) lane: Lane,
    pub(crate) identity: PeerIdentity,
    /// The node that the dialer expects, if it knows.
    pub(crate) expected: Option<NodeId>,
}

/// The facts that both sides know of a connection once it is proven and admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Agreed {
    pub(crate) version: u16,
    pub(crate) peer: PeerIdentity,
}

/// Checks the magic in the head of a hello, and returns the length of the body.
pub(crate) fn hello_body_bytes(head: &[u8; HELLO_HEAD_BYTES], sender: Side) -> Result<usize, HelloError> {
    let magic = match sender {
        Side::Dialer => DIALER_MAGIC,
        Side::Listener => LISTENER_MAGIC,
    };
    if !head.starts_with(&magic) {
        return Err(if ETCD_REQUESTS.iter().any(|request| head.starts_with(request)) {
            HelloError::Etcd
        } else if head.starts_with(b"HTTP/") {
            HelloError::Http
        } else {
            HelloError::NotConcord
        });
    }
    let (_, mut length) = head.split_at(HELLO_HEAD_BYTES - 2);
    let length = usize::from(length.get_u16());
    if length > HELLO_BODY_BYTES_MAX {
        return Err(HelloError::Malformed("body is too long"));
    }
    Ok(length)
}

/// Returns the number of bytes that follow the head of a verdict.
pub(crate) fn verdict_rest_bytes(head: [u8; VERDICT_HEAD_BYTES]) -> Result<usize, HelloError> {
    let [outcome, high, low] = head;
    let body = usize::from(u16::from_be_bytes([high, low]));
    match outcome {
        UNPROVEN => Err(HelloError::ProofRefused),
        ADMITTED | REFUSED if body <= VERDICT_BODY_BYTES_MAX => Ok(body + PROOF_BYTES),
        ADMITTED | REFUSED => Err(HelloError::Malformed("verdict is too long")),
        _ => Err(HelloError::Malformed("verdict has an unknown outcome")),
    }
}

fn encode_hello(magic: [u8; MAGIC_BYTES], versions: Versions, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(body.len()).expect("hello bodies are at most 512 bytes");
    let mut out = Vec::with_capacity(HELLO_HEAD_BYTES + body.len());
    out.put_slice(&magic);
    out.put_u16(versions.oldest);
    out.put_u16(versions.newest);
    out.put_u16(length);
    out.put_slice(body);
    out
}

/// Returns the versions and the body of a complete hello.
fn decode_hello(bytes: &[u8], sender: Side) -> Result<(Versions, &[u8]), HelloError> {
    let Some((head, body)) = bytes.split_first_chunk::<HELLO_HEAD_BYTES>() else {
        return Err(HelloError::Malformed("head is cut short"));
    };
    if hello_body_bytes(head, sender)? != body.len() {
        return Err(HelloError::Malformed(
            "body has another length than its head says",
        ));
    }
    let (_, mut versions) = head.split_at(MAGIC_BYTES);
    let versions = Versions {
        oldest: versions.get_u16(),
        newest: versions.get_u16(),
    };
    if versions.oldest > versions.newest {
        return Err(HelloError::Malformed("version range is empty"));
    }
    Ok((versions, body))
}

pub(crate) fn put_identity(out: &mut Vec<u8>, identity: &PeerIdentity) {
    out.put_u64(identity.node_id.get());
    out.put_u128(identity.store_id);
    out.put_u8(u8::from(identity.cluster_id.is_some()));
    out.put_u128(identity.cluster_id.unwrap_or(0));
}

const SHORT: HelloError = HelloError::Malformed("body is cut short");

pub(crate) fn take_identity(rest: &mut &[u8]) -> Result<PeerIdentity, HelloError> {
    let node_id = NodeId::new(rest.try_get_u64().map_err(|_| SHORT)?);
    if node_id.get() == 0 {
        return Err(HelloError::Malformed("node id is 0"));
    }
    let store_id = rest.try_get_u128().map_err(|_| SHORT)?;
    let member = rest.try_get_u8().map_err(|_| SHORT)?;
    let cluster_id = rest.try_get_u128().map_err(|_| SHORT)?;
    let cluster_id = match member {
        0 => None,
        1 => Some(cluster_id),
        _ => return Err(HelloError::Malformed("cluster flag is neither 0 nor 1")),
    };
    Ok(PeerIdentity {
        node_id,
        store_id,
        cluster_id,
    })
}

fn take_nonce(rest: &mut &[u8]) -> Result<[u8; NONCE_BYTES], HelloError> {
    let mut nonce = [0; NONCE_BYTES];
    rest.try_copy_to_slice(&mut nonce).map_err(|_| SHORT)?;
    Ok(nonce)
}

impl DialerHello {
    fn encode(&self, versions: Versions, nonce: &[u8; NONCE_BYTES]) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_u8(match self.mode {
            Mode::Call => 1,
            Mode::Stream => 2,
        });
        body.put_u8(lane_code(self.lane));
        put_identity(&mut body, &self.identity);
        body.put_u64(self.expected.map_or(0, NodeId::get));
        body.put_slice(nonce);
        encode_hello(DIALER_MAGIC, versions, &body)
    }

    fn decode_body(mut rest: &[u8]) -> Result<Self, HelloError> {
        let rest = &mut rest;
        let mode = match rest.try_get_u8().map_err(|_| SHORT)? {
            1 => Mode::Call,
            2 => Mode::Stream,
            _ => return Err(HelloError::Malformed("mode is unknown")),
        };
        let lane = lane_from_code(rest.try_get_u8().map_err(|_| SHORT)?)
            .ok_or(HelloError::Malformed("lane is unknown"))?;
        let identity = take_identity(rest)?;
        let expected = rest.try_get_u64().map_err(|_| SHORT)?;
        let expected = (expected != 0).then_some(NodeId::new(expected));
        take_nonce(rest)?;
        Ok(Self {
            mode,
            lane,
            identity,
            expected,
        })
    }
}

/// A dialer that has sent its hello.
#[derive(Debug)]
pub(crate) struct Dialing {
    expected: Option<NodeId>,
    versions: Versions,
    transcript: Transcript,
}

impl Dialing {
    /// Starts the handshake. Returns the bytes to send.
    pub(crate) fn begin(
        hello: &DialerHello,
        versions: Versions,
        nonce: &[u8; NONCE_BYTES],
    ) -> (Self, Vec<u8>) {
        let bytes = hello.encode(versions, nonce);
        let mut transcript = Transcript::default();
        transcript.add(&bytes);
        (
            Self {
                expected: hello.expected,
                versions,
                transcript,
            },
            bytes,
        )
    }

    /// Handles the listener's hello. Returns the proof to send.
    pub(crate) fn handle_hello(
        mut self,
        bytes: &[u8],
        secret: &ClusterSecret,
    ) -> Result<(DialerProven, [u8; PROOF_BYTES]), HelloError> {
        let (theirs, mut body) = decode_hello(bytes, Side::Listener)?;
        let version = self.versions.common(theirs).ok_or(HelloError::Version {
            ours: self.versions,
            theirs,
        })?;
        take_nonce(&mut body)?;
        self.transcript.add(bytes);
        let proof = secret.prove(Side::Dialer, &self.transcript);
        self.transcript.add(&proof);
        Ok((
            DialerProven {
                expected: self.expected,
                version,
                transcript: self.transcript,
            },
            proof,
        ))
    }
}

/// A dialer that has sent its proof.
#[derive(Debug)]
pub(crate) struct DialerProven {
    expected: Option<NodeId>,
    version: u16,
    transcript: Transcript,
}

impl DialerProven {
    /// Handles the complete verdict. It verifies the proof before it uses any other part.
    pub(crate) fn handle_verdict(
        mut self,
        bytes: &[u8],
        secret: &ClusterSecret,
    ) -> Result<Agreed, HelloError> {
        let (head, _) = bytes
            .split_first_chunk::<VERDICT_HEAD_BYTES>()
            .ok_or(HelloError::Malformed("verdict is cut short"))?;
        if verdict_rest_bytes(*head)? != bytes.len() - VERDICT_HEAD_BYTES {
            return Err(HelloError::Malformed(
                "verdict has another length than its head says",
            ));
        }
        let (said, proof) = bytes.split_at(bytes.len() - PROOF_BYTES);
        self.transcript.add(said);
        if !secret.accepts(Side::Listener, &self.transcript, proof) {
            return Err(HelloError::ProofWrong);
        }
        let (_, mut body) = said.split_at(VERDICT_HEAD_BYTES);
        let peer = take_identity(&mut body)?;
        let reason_bytes = usize::from(body.try_get_u16().map_err(|_| SHORT)?);
        let reason = body.get(..reason_bytes).ok_or(SHORT)?;
        if head.starts_with(&[REFUSED]) {
            return Err(HelloError::Refused(String::from_utf8_lossy(reason).into_owned()));
        }
        match self.expected {
            Some(expected) if expected != peer.node_id => Err(HelloError::WrongNode {
                expected,
                found: peer.node_id,
            }),
            _ => Ok(Agreed {
                version: self.version,
                peer,
            }),
        }
    }
}

/// A listener that has read a hello and answers it.
#[derive(Debug)]
pub(crate) struct Answering {
    agreed: Result<(u16, DialerHello), HelloError>,
    transcript: Transcript,
}

impl Answering {
    /// Handles the dialer's hello. Returns the bytes to send, even if there is no common version: they show the
    /// dialer the reason.
    pub(crate) fn begin(
        bytes: &[u8],
        ours: Versions,
        nonce: &[u8; NONCE_BYTES],
    ) -> Result<(Self, Vec<u8>), HelloError> {
        let (theirs, body) = decode_hello(bytes, Side::Dialer)?;
        // Without a common version, the format of the body is unknown, so it is not read.
        let agreed = match ours.common(theirs) {
            Some(version) => Ok((version, DialerHello::decode_body(body)?)),
            None => Err(HelloError::Version { ours, theirs }),
        };
        let answer = encode_hello(LISTENER_MAGIC, ours, nonce);
        let mut transcript = Transcript::default();
        transcript.add(bytes);
        transcript.add(&answer);
        Ok((Self { agreed, transcript }, answer))
    }

    /// Fails if there is no common version. The listener's hello has then shown the dialer the reason.
    pub(crate) fn check_version(&self) -> Result<(), HelloError> {
        self.agreed.as_ref().map(|_| ()).map_err(Clone::clone)
    }

    /// Returns the secret for the rest of this connection: the one that the dialer proves, if this node has it.
    pub(crate) fn secret_of(&self, proof: &[u8; PROOF_BYTES], secret: &ClusterSecret) -> ClusterSecret {
        secret.pinned_by(Side::Dialer, &self.transcript, proof)
    }

    /// Verifies the dialer's proof.
    pub(crate) fn handle_proof(
        mut self,
        proof: &[u8; PROOF_BYTES],
        secret: &ClusterSecret,
    ) -> Result<ProvenDialer, HelloError> {
        let (version, hello) = self.agreed?;
        if !secret.accepts(Side::Dialer, &self.transcript, proof) {
            return Err(HelloError::ProofWrong);
        }
        self.transcript.add(proof);
        Ok(ProvenDialer {
            hello,
            version,
            transcript: self.transcript,
        })
    }
}

/// The complete answer to a dialer that does not know the secret.
pub(crate) const UNPROVEN_VERDICT: [u8; VERDICT_HEAD_BYTES] = [UNPROVEN, 0, 0];

/// A listener whose dialer has proven the secret.
#[derive(Debug)]
pub(crate) struct ProvenDialer {
    pub(crate) hello: DialerHello,
    /// The protocol version of the frames that follow.
    pub(crate) version: u16,
    transcript: Transcript,
}

impl ProvenDialer {
    /// Checks that the dialer expects this node.
    pub(crate) fn check_expected(&self, own: &PeerIdentity) -> Result<(), String> {
        match self.hello.expected {
            Some(expected) if expected != own.node_id => Err(HelloError::WrongNode {
                expected,
                found: own.node_id,
            }
            .to_string()),
            _ => Ok(()),
        }
    }

    /// Returns the verdict to send. A long reason is truncated.
    pub(crate) fn verdict(
        mut self,
        own: &PeerIdentity,
        decision: &Result<(), String>,
        secret: &ClusterSecret,
    ) -> Vec<u8> {
        let (outcome, reason) = match decision {
            Ok(()) => (ADMITTED, ""),
            Err(reason) => (REFUSED, reason.as_str()),
        };
        let reason = reason
            .get(..reason.floor_char_boundary(REASON_BYTES_MAX))
            .unwrap_or_default();
        let mut body = Vec::new();
        put_identity(&mut body, own);
        body.put_u16(u16::try_from(reason.len()).expect("cut to 512 bytes above"));
        body.put_slice(reason.as_bytes());
        let mut out = vec![outcome];
        out.put_u16(u16::try_from(body.len()).expect("an identity and a cut reason are under 1 KiB"));
        out.put_slice(&body);
        self.transcript.add(&out);
        let proof = secret.prove(Side::Listener, &self.transcript);
        out.put_slice(&proof);
        out
    }
}

#[cfg(test)]
mod tests;
