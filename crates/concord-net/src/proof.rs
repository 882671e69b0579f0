//! The cluster secret, and the proofs that both ends know it.
//!
//! A proof is HMAC-SHA256 over a label and every byte that was exchanged before it. The label names the side, so a
//! proof cannot be sent back to its sender. The transcript holds both nonces, the lane, the mode and the expected
//! node, so a proof is not valid on another connection. Not here: the order of messages (`hello`).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hmac::{Hmac, KeyInit, Mac};
use parking_lot::RwLock;
use sha2::Sha256;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::limits::{SECRET_BYTES_MAX, SECRET_BYTES_MIN};

/// The length of a proof.
pub(crate) const PROOF_BYTES: usize = 32;

/// The secret that all nodes of a cluster share, and that must be known to no one else.
///
/// While the secret is being replaced, a node also accepts the proofs of a second one: see [`ClusterSecret::change`].
/// Clones share both. They are wiped from memory with the last clone, and `Debug` does not show them. Use 32 random
/// bytes: an attacker to whom a node connects can test guesses against the proof that the node sends.
#[derive(Clone)]
pub struct ClusterSecret(Arc<RwLock<Keys>>);

struct Keys {
    /// The secret that this node proves when it dials, and in gossip.
    first: Arc<Key>,
    second: Option<Arc<Key>>,
}

struct Key {
    bytes: Zeroizing<Vec<u8>>,
    /// Whether the node no longer accepts it. The connections that have proven it then close.
    is_withdrawn: AtomicBool,
}

/// The error for a secret that is too short or too long. It does not contain the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cluster secret has {bytes} bytes, needs {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX}")]
pub struct UnfitSecret {
    /// The length of the secret in bytes.
    pub bytes: usize,
}

/// Why the secrets were not changed. It does not contain a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecretChangeError {
    /// One of the secrets is too short or too long.
    #[error(transparent)]
    Unfit(#[from] UnfitSecret),
    /// The change would cut this node off from the nodes that have not changed yet.
    #[error(
        "the other nodes would not accept this change of the cluster secret: first add the new secret as the second \
         secret on all nodes, then swap the two, and then remove the old one"
    )]
    NoSwap,
}

impl ClusterSecret {
    /// Creates the cluster secret from its bytes.
    ///
    /// # Errors
    ///
    /// [`UnfitSecret`] unless the secret has 16 to 1,024 bytes. The bytes are then wiped from memory.
    pub fn new(bytes: Vec<u8>) -> Result<Self, UnfitSecret> {
        Key::new(bytes).map(Self::only)
    }

    fn only(first: Arc<Key>) -> Self {
        Self(Arc::new(RwLock::new(Keys { first, second: None })))
    }

    /// Adds, replaces or removes the second secret, or swaps the two. Connections that have proven a secret that is no
    /// longer one of them close, and their dialers connect again.
    ///
    /// # Errors
    ///
    /// If a secret is unfit, or `first` is a new one without a swap. Nothing has changed then.
    pub fn change(&self, first: &[u8], second: Option<&[u8]>) -> Result<(), SecretChangeError> {
        let mut keys = self.0.write();
        let key = |bytes: &[u8]| match keys
            .all()
            .find(|key| bool::from(key.bytes.as_slice().ct_eq(bytes)))
        {
            Some(known) => Ok(Arc::clone(known)),
            None => Key::new(bytes.to_vec()),
        };
        let next = Keys {
            first: key(first)?,
            second: second.filter(|second| *second != first).map(key).transpose()?,
        };
        if !keys.has(&next.first) || !next.has(&keys.first) {
            return Err(SecretChangeError::NoSwap);
        }
        for key in keys.all().filter(|key| !next.has(key)) {
            key.is_withdrawn.store(true, Ordering::Relaxed);
        }
        *keys = next;
        Ok(())
    }

    /// Returns a number for the first secret and for the second one, by which members compare their secrets. Guesses can
    /// be tested against it, so it is for members only.
    pub fn marks(&self) -> Vec<u64> {
        let mark = |key: &Arc<Key>| {
            let sealed = key.seal(b"concord secret mark 1\0", &[]);
            u64::from_be_bytes(sealed.first_chunk().copied().unwrap_or_default())
        };
        self.0.read().all().map(mark).collect()
    }

    /// Returns the first secret alone, for one connection. A later change does not replace it.
    pub(crate) fn pinned(&self) -> Self {
        Self::only(Arc::clone(&self.0.read().first))
    }

    /// Returns the secret alone with which `side` has made this proof, or else the first one.
    pub(crate) fn pinned_by(&self, side: Side, transcript: &Transcript, proof: &[u8]) -> Self {
        let keys = self.0.read();
        let found = keys
            .all()
            .find(|key| key.has_sealed(side.label(), &transcript.0, proof));
        Self::only(Arc::clone(found.unwrap_or(&keys.first)))
    }

    /// Whether this pinned secret is no longer accepted.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.0.read().first.is_withdrawn.load(Ordering::Relaxed)
    }

    /// Returns the proof that `side` knows the secret, for the connection with this transcript.
    pub(crate) fn prove(&self, side: Side, transcript: &Transcript) -> [u8; PROOF_BYTES] {
        self.seal(side.label(), &transcript.0)
    }

    /// Returns the HMAC-SHA256 of a label and bytes, with the first secret. Each use has its own label, and no label is
    /// the beginning of another. So a result for one use is not valid for another.
    pub(crate) fn seal(&self, label: &[u8], bytes: &[u8]) -> [u8; PROOF_BYTES] {
        self.0.read().first.seal(label, bytes)
    }

    /// Whether `proof` is the seal of a label and bytes with one of the secrets. Each comparison takes constant time.
    pub(crate) fn has_sealed(&self, label: &[u8], bytes: &[u8], proof: &[u8]) -> bool {
        self.0.read().all().any(|key| key.has_sealed(label, bytes, proof))
    }

    /// Whether `proof` is a proof that `side` may send.
    pub(crate) fn accepts(&self, side: Side, transcript: &Transcript, proof: &[u8]) -> bool {
        self.has_sealed(side.label(), &transcript.0, proof)
    }
}

impl Keys {
    fn all(&self) -> impl Iterator<Item = &Arc<Key>> {
        std::iter::once(&self.first).chain(&self.second)
    }

    fn has(&self, key: &Arc<Key>) -> bool {
        self.all().any(|own| Arc::ptr_eq(own, key))
    }
}

impl Key {
    fn new(bytes: Vec<u8>) -> Result<Arc<Self>, UnfitSecret> {
        let bytes = Zeroizing::new(bytes);
        if !(SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&bytes.len()) {
            return Err(UnfitSecret { bytes: bytes.len() });
        }
        let is_withdrawn = AtomicBool::new(false);
        Ok(Arc::new(Self { bytes, is_withdrawn }))
    }

    fn seal(&self, label: &[u8], bytes: &[u8]) -> [u8; PROOF_BYTES] {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.bytes).expect("HMAC takes keys of every length");
        mac.update(label);
        mac.update(bytes);
        mac.finalize().into_bytes().into()
    }

    fn has_sealed(&self, label: &[u8], bytes: &[u8], proof: &[u8]) -> bool {
        self.seal(label, bytes).as_slice().ct_eq(proof).into()
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(hidden)")
    }
}

/// The side that made a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Dialer,
    Listener,
}

impl Side {
    /// Returns the label of this side. The labels have equal length, so none is the start of another with its
    /// transcript.
    const fn label(self) -> &'static [u8] {
        match self {
            Self::Dialer => b"concord peer proof 1, dialer  \0",
            Self::Listener => b"concord peer proof 1, listener\0",
        }
    }
}

/// The messages exchanged on a connection so far. Each message contains its own length.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transcript(Vec<u8>);

impl Transcript {
    pub(crate) fn add(&mut self, message: &[u8]) {
        self.0.extend_from_slice(message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transcript(bytes: &[u8]) -> Transcript {
        let mut transcript = Transcript::default();
        transcript.add(bytes);
        transcript
    }

    #[test]
    fn debug_output_hides_the_secret() {
        let secret = ClusterSecret::new(b"canary-canary-canary".to_vec()).unwrap();
        assert_eq!(format!("{secret:?}"), "ClusterSecret(hidden)");
    }

    #[test]
    fn secret_of_unfit_length_is_refused_without_showing_it() {
        let short = ClusterSecret::new(b"canary".to_vec()).unwrap_err();
        assert_eq!(short, UnfitSecret { bytes: 6 });
        assert!(!format!("{short} {short:?}").contains("canary"));
        assert!(ClusterSecret::new(vec![1; SECRET_BYTES_MAX + 1]).is_err());
    }

    #[test]
    fn proof_holds_for_one_side_one_secret_and_one_transcript() {
        let secret = ClusterSecret::new(vec![7; 32]).unwrap();
        let other = ClusterSecret::new(vec![8; 32]).unwrap();
        let proof = secret.prove(Side::Dialer, &transcript(b"abc"));
        assert!(secret.accepts(Side::Dialer, &transcript(b"abc"), &proof));
        assert!(!secret.accepts(Side::Listener, &transcript(b"abc"), &proof));
        assert!(!secret.accepts(Side::Dialer, &transcript(b"abd"), &proof));
        assert!(!other.accepts(Side::Dialer, &transcript(b"abc"), &proof));
        assert!(!secret.accepts(Side::Dialer, &transcript(b"abc"), &proof[..31]));
        assert!(!secret.accepts(Side::Dialer, &transcript(b"abc"), &[]));
    }

    #[test]
    fn a_change_keeps_the_first_secret_or_swaps_the_two() {
        let (old, new, other) = (&[1; 32][..], &[2; 32][..], &[3; 32][..]);
        let secret = ClusterSecret::new(old.to_vec()).unwrap();
        let (before, connection) = (secret.marks(), secret.pinned());
        for (first, second) in [(new, None), (new, Some(old))] {
            assert_eq!(secret.change(first, second), Err(SecretChangeError::NoSwap));
        }
        assert!(secret.change(old, Some(b"short")).is_err());
        secret.change(old, Some(old)).unwrap();
        assert_eq!(secret.marks(), before);

        secret.change(old, Some(new)).unwrap();
        let mut both = secret.marks();
        for second in [None, Some(other)] {
            assert_eq!(secret.change(new, second), Err(SecretChangeError::NoSwap));
        }
        secret.change(new, Some(old)).unwrap();
        both.reverse();
        assert_eq!(secret.marks(), both);
        let by_old = connection.seal(b"label", b"bytes");
        assert!(secret.has_sealed(b"label", b"bytes", &by_old) && !connection.is_withdrawn());
        assert_ne!(secret.seal(b"label", b"bytes"), by_old);

        secret.change(new, None).unwrap();
        assert!(!secret.has_sealed(b"label", b"bytes", &by_old) && connection.is_withdrawn());
    }

    #[test]
    fn proof_is_hmac_sha256_of_label_and_transcript() {
        // Computed independently, with Python's hmac module.
        let secret = ClusterSecret::new((0..32).collect()).unwrap();
        let proof = secret.prove(Side::Dialer, &transcript(b"transcript"));
        assert_eq!(proof.map(|byte| format!("{byte:02x}")).concat(), PYTHON_PROOF);
    }

    const PYTHON_PROOF: &str = "cb0aeeb3e3656309bf309ca8a6660f1a630dd1e64fd63f1b6fd02e5fde7cbfd3";
}
