//! The hash chain: each line contains a hash of itself and of the line before it.
//!
//! ```text
//!   hash(line) = SHA-256( hash of the line before, as 64 hexadecimal digits  ‖  the line up to `,"hash":"` )
//! ```
//!
//! With a secret, the hash is HMAC-SHA-256 of the same bytes, under a key derived from the secret. Without
//! the secret, an attacker can then neither forge a line nor continue the chain. The input contains
//! hexadecimal digits instead of raw bytes, so that the chain can be checked with a text editor and
//! `sha256sum`.

use std::fmt;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256};

/// The number of hexadecimal digits in a hash.
pub(super) const HASH_CHARS: usize = 64;

/// A hash in the form that lines contain: 64 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hash([u8; HASH_CHARS]);

impl Hash {
    /// The predecessor of the first line in the first file.
    pub(super) const NONE: Self = Self([b'0'; HASH_CHARS]);

    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let digits = text.try_into().ok()?;
        text.iter().all(is_digit).then_some(Self(digits))
    }

    pub(crate) fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    fn of(bytes: [u8; 32]) -> Self {
        let mut text = [b'0'; HASH_CHARS];
        const_hex::encode_to_slice(bytes, &mut text).expect("a hash has two digits for each byte");
        Self(text)
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The keys that are derived from the audit secret. The secret cannot be computed from them.
#[derive(Clone)]
pub(crate) struct Keys {
    lines: Hmac<Sha256>,
    names: Hmac<Sha256>,
    id: String,
}

impl Keys {
    pub(crate) fn derive(secret: &[u8]) -> Self {
        let keyed = |label: &[u8]| {
            let mut mac = keyed_by(secret);
            mac.update(label);
            <[u8; 32]>::from(mac.finalize().into_bytes())
        };
        let id = Hash::of(keyed(b"concord audit key id 1"));
        Self {
            lines: keyed_by(&keyed(b"concord audit lines 1")),
            names: keyed_by(&keyed(b"concord audit names 1")),
            id: id.as_str().chars().take(16).collect(),
        }
    }

    /// Returns an id that distinguishes secrets and reveals nothing else about them.
    pub(super) fn id(&self) -> &str {
        &self.id
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({})", self.id)
    }
}

fn keyed_by(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes keys of every length")
}

/// The method that seals lines.
#[derive(Clone, Debug)]
pub(super) enum Seal {
    /// SHA-256, which needs no secret.
    Plain,
    /// HMAC-SHA-256, which requires the secret.
    Keyed(Box<Keys>),
}

impl Seal {
    /// Returns the name of the method in the header of a file.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Plain => "sha256",
            Self::Keyed(_) => "hmac-sha256",
        }
    }

    /// Returns the id of the secret. Empty if there is none.
    pub(super) fn key_id(&self) -> &str {
        match self {
            Self::Plain => "",
            Self::Keyed(keys) => keys.id(),
        }
    }

    /// Returns the hash of a line. `body` is the text of the line up to its hash.
    pub(super) fn hash(&self, previous: &Hash, body: &[u8]) -> Hash {
        Hash::of(match self {
            Self::Plain => {
                let mut hash = Sha256::new();
                hash.update(previous.0);
                hash.update(body);
                hash.finalize().into()
            }
            Self::Keyed(keys) => {
                let mut mac = keys.lines.clone();
                mac.update(&previous.0);
                mac.update(body);
                mac.finalize().into_bytes().into()
            }
        })
    }
}

/// A hash of keys: of one hidden key, or of all keys of a request.
pub(super) enum NameHash {
    Plain(Sha256),
    Keyed(Box<Hmac<Sha256>>),
}

impl NameHash {
    pub(super) fn new(keys: Option<&Keys>) -> Self {
        match keys {
            None => Self::Plain(Sha256::new()),
            Some(keys) => Self::Keyed(Box::new(keys.names.clone())),
        }
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Plain(hash) => hash.update(bytes),
            Self::Keyed(mac) => mac.update(bytes),
        }
    }

    pub(super) fn finish(self) -> Hash {
        Hash::of(match self {
            Self::Plain(hash) => hash.finalize().into(),
            Self::Keyed(mac) => mac.finalize().into_bytes().into(),
        })
    }
}
