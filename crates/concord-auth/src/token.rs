//! Bearer tokens: the secret that a caller presents, and the hash that Concord stores.
//!
//! A secret consists of 256 random bits, so one round of SHA-256 is enough. Slow hashes protect short
//! passwords, which cannot occur here.

use core::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// The prefix of every secret. Secret scanners can find leaked tokens by it.
pub const PREFIX: &str = "sk_concord_";

/// The number of random bytes in a secret.
pub const ENTROPY_BYTES: usize = 32;

/// The length of the encoded random bytes: base64 for URLs (RFC 4648, section 5), without padding.
const ENCODED_CHARS: usize = 43;

/// The secret of a token. It is never printed, and is wiped from memory when dropped.
#[derive(Clone)]
pub struct Secret(Zeroizing<String>);

/// The error for every caller that cannot be authenticated. It gives no reason, so that all failures look the
/// same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("missing, unknown, expired or revoked token")]
pub struct Unauthorized;

impl Secret {
    /// Creates a secret from random bytes. The bytes must come from the operating system's random source.
    #[must_use]
    pub fn from_entropy(entropy: &Zeroizing<[u8; ENTROPY_BYTES]>) -> Self {
        let mut text = Zeroizing::new(String::with_capacity(PREFIX.len() + ENCODED_CHARS));
        text.push_str(PREFIX);
        URL_SAFE_NO_PAD.encode_string(entropy.as_slice(), &mut text);
        Self(text)
    }

    /// Parses a secret as a caller presents it.
    ///
    /// # Errors
    ///
    /// If the text does not have the format of a secret.
    pub fn parse(text: &str) -> Result<Self, Unauthorized> {
        let encoded = text.strip_prefix(PREFIX).ok_or(Unauthorized)?;
        let is_encoded = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        if encoded.len() == ENCODED_CHARS && encoded.bytes().all(is_encoded) {
            Ok(Self(Zeroizing::new(text.to_owned())))
        } else {
            Err(Unauthorized)
        }
    }

    /// Returns the secret itself. Use it only to show a new secret to its owner.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns the hash, the only form in which Concord stores a secret.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash(Sha256::digest(self.0.as_bytes()).into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

/// Returns a text without the secrets and login tokens in it, also incomplete ones. Use it for messages that repeat
/// what a caller has sent.
#[must_use]
pub fn without_secrets(text: &str) -> String {
    let is_encoded = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    [PREFIX, crate::login::PREFIX]
        .into_iter()
        .fold(text.to_owned(), |text, prefix| {
            let mut parts = text.split(prefix);
            let mut shown = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                let rest = part.trim_start_matches(is_encoded);
                let mark = if rest.len() < part.len() { "(hidden)" } else { "" };
                shown.extend([prefix, mark, rest]);
            }
            shown
        })
}

/// The SHA-256 hash of a secret. It verifies secrets, so it is not printed either (compare CVE-2019-0201 of
/// ZooKeeper).
#[derive(Clone, Copy)]
pub struct TokenHash([u8; 32]);

impl TokenHash {
    /// Creates a hash from its stored bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes of the hash for storage.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the public id of the secret. It reveals nothing about the secret or its hash.
    #[must_use]
    pub fn id(&self) -> TokenId {
        let digest: [u8; 32] = Sha256::new()
            .chain_update(b"concord token id")
            .chain_update(self.0)
            .finalize()
            .into();
        let mut id = [0; TokenId::BYTES];
        for (to, from) in id.iter_mut().zip(digest) {
            *to = from;
        }
        TokenId(id)
    }
}

/// Compares in constant time.
impl PartialEq for TokenHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl Eq for TokenHash {}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(hidden)")
    }
}

/// The public id of a token or of one of its secrets, as used in lists, logs and the audit log. Its text form
/// has 24 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenId([u8; Self::BYTES]);

/// The error for text that is not a token id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a token id is 24 hexadecimal digits")]
pub struct InvalidTokenId;

impl TokenId {
    /// The length of an id in bytes.
    pub(crate) const BYTES: usize = 12;

    /// Creates an id from its stored bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes of the id.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; Self::BYTES] {
        &self.0
    }

    /// Returns the id of a secret, by which its token can be found. `None` if the text is not a secret.
    #[must_use]
    pub fn of_secret(text: &str) -> Option<Self> {
        Secret::parse(text.trim()).ok().map(|secret| secret.hash().id())
    }

    /// Parses an id in its text form.
    ///
    /// # Errors
    ///
    /// If the text is not 24 hexadecimal digits.
    pub fn parse(text: &str) -> Result<Self, InvalidTokenId> {
        // The library would skip a `0x` before the digits.
        if text.len() != 2 * Self::BYTES {
            return Err(InvalidTokenId);
        }
        const_hex::decode_to_array(text)
            .map(Self)
            .map_err(|_| InvalidTokenId)
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", const_hex::display(self.0))
    }
}

impl fmt::Debug for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenId({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(byte: u8) -> Secret {
        Secret::from_entropy(&Zeroizing::new([byte; ENTROPY_BYTES]))
    }

    #[test]
    fn a_secret_is_written_and_read_as_url_safe_base64() {
        let mut entropy = Zeroizing::new([0; ENTROPY_BYTES]);
        for (byte, value) in entropy.iter_mut().zip(0..) {
            *byte = value;
        }
        // The output of Python's `base64.urlsafe_b64encode(bytes(range(32)))`, without padding.
        let text = "sk_concord_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8";
        assert_eq!(Secret::from_entropy(&entropy).expose(), text);
        assert_eq!(
            Secret::parse(text).unwrap().hash(),
            Secret::from_entropy(&entropy).hash()
        );
        assert!(secret(255).expose().ends_with("__8"));
    }

    #[test]
    fn whatever_is_no_secret_gets_one_answer() {
        let good = secret(7).expose().to_owned();
        for text in [
            "",
            "sk_concord_",
            "SK_CONCORD_AAAA",
            &good[1..],
            &good[..good.len() - 1],
            &format!("{good}A"),
            &good.replace('B', "+"),
            &good.replace("sk_", "pk_"),
        ] {
            assert_eq!(Secret::parse(text).unwrap_err(), Unauthorized, "{text}");
        }
    }

    #[test]
    fn neither_secret_nor_hash_is_shown() {
        let shown = format!("{:?} {:?}", secret(1), secret(1).hash());
        assert_eq!(shown, "Secret(hidden) TokenHash(hidden)");
    }

    #[test]
    fn a_message_loses_its_secrets_and_keeps_the_rest() {
        let whole = secret(255).expose().to_owned();
        let text = format!("`{whole}`, {}/x, lt_concord_Ab-9 or sk_concord_...", &whole[..30]);
        let shown = "`sk_concord_(hidden)`, sk_concord_(hidden)/x, lt_concord_(hidden) or sk_concord_...";
        assert_eq!(without_secrets(&text), shown);
        assert_eq!(without_secrets(shown), shown);
        assert_eq!(
            TokenId::of_secret(&format!("{whole}\n")),
            Some(secret(255).hash().id())
        );
        assert_eq!(TokenId::of_secret(&whole[..30]), None);
    }

    #[test]
    fn an_id_tells_tokens_apart_and_reads_back() {
        let (one, other) = (secret(1).hash().id(), secret(2).hash().id());
        assert_ne!(one, other);
        assert_eq!(TokenId::parse(&one.to_string()), Ok(one));
        assert_eq!(TokenId::parse(&one.to_string().to_uppercase()), Ok(one));
        let hash: String = secret(1)
            .hash()
            .as_bytes()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert!(!hash.contains(&one.to_string()));
        for text in [
            "",
            "00",
            "0g0000000000000000000000",
            "0x0000000000000000000000",
            &format!("0x{one}"),
            &format!("{one}0"),
            &one.to_string()[1..],
        ] {
            assert_eq!(TokenId::parse(text), Err(InvalidTokenId), "{text}");
        }
    }
}
