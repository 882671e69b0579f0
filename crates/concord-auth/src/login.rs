//! Login tokens: a user gets one for a password, and sends it with each request until it expires.
//!
//! ```text
//!   lt_concord_ | base64url(principal: 12 bytes | random: 32 bytes)
//! ```
//!
//! Concord stores only a hash of the token, like that of a [`Secret`](crate::Secret). The principal is not secret:
//! it says where the hash is stored.

use core::fmt;
use core::num::NonZeroU64;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::token::{ENTROPY_BYTES, TokenHash, TokenId, Unauthorized};

/// The prefix of every login token. Secret scanners can find leaked tokens by it.
pub(crate) const PREFIX: &str = "lt_concord_";

/// The length of the encoded part: 44 bytes in base64, without padding.
const ENCODED_CHARS: usize = 59;

/// A new login token. It is never printed, and is wiped from memory when dropped.
#[derive(Clone)]
pub struct LoginToken(Zeroizing<String>);

impl LoginToken {
    /// Creates a token for a user from random bytes. The bytes must come from the operating system's random source.
    #[must_use]
    pub fn new(user: TokenId, entropy: &Zeroizing<[u8; ENTROPY_BYTES]>) -> Self {
        let bytes = Zeroizing::new([user.as_bytes().as_slice(), entropy.as_slice()].concat());
        let mut text = Zeroizing::new(String::with_capacity(PREFIX.len() + ENCODED_CHARS));
        text.push_str(PREFIX);
        URL_SAFE_NO_PAD.encode_string(bytes.as_slice(), &mut text);
        Self(text)
    }

    /// Returns the token itself. Use it only to answer the user that has logged in.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for LoginToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginToken(hidden)")
    }
}

/// A login token as a caller has sent it: its user and its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShownLogin {
    pub(crate) user: TokenId,
    pub(crate) hash: TokenHash,
}

impl ShownLogin {
    /// Parses a token.
    ///
    /// # Errors
    ///
    /// If the text does not have the format of a login token.
    pub fn parse(text: &str) -> Result<Self, Unauthorized> {
        let encoded = text.strip_prefix(PREFIX).ok_or(Unauthorized)?;
        if encoded.len() != ENCODED_CHARS {
            return Err(Unauthorized);
        }
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map(Zeroizing::new);
        let bytes = bytes.map_err(|_| Unauthorized)?;
        let (user, _) = bytes.split_first_chunk().ok_or(Unauthorized)?;
        Ok(Self {
            user: TokenId::from_bytes(*user),
            hash: TokenHash::from_bytes(Sha256::digest(text.as_bytes()).into()),
        })
    }

    /// Returns the hash of the token.
    #[must_use]
    pub const fn hash(&self) -> &TokenHash {
        &self.hash
    }
}

/// A user that has logged in with its present password. This stays true until the password changes or the user is
/// deleted, also after the login token has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LoggedIn {
    /// The public id of the user's token.
    pub(crate) user: TokenId,
    /// The revision of the policy at which the password was set.
    pub(crate) password: NonZeroU64,
}

impl LoggedIn {
    /// Returns the public id of the user's token.
    #[must_use]
    pub const fn user(&self) -> TokenId {
        self.user
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(user: u8, entropy: u8) -> LoginToken {
        let user = TokenId::from_bytes([user; TokenId::BYTES]);
        LoginToken::new(user, &Zeroizing::new([entropy; ENTROPY_BYTES]))
    }

    #[test]
    fn a_token_names_its_user_and_is_not_shown() {
        let token = token(7, 1);
        let shown = ShownLogin::parse(token.expose()).unwrap();
        assert_eq!(shown.user, TokenId::from_bytes([7; TokenId::BYTES]));
        assert_eq!(format!("{token:?}"), "LoginToken(hidden)");
        assert!(format!("{shown:?}").contains("TokenHash(hidden)"));
        for (user, entropy) in [(7, 2), (8, 1)] {
            let other = ShownLogin::parse(self::token(user, entropy).expose()).unwrap();
            assert_ne!(other.hash, shown.hash);
        }
    }

    #[test]
    fn other_text_is_no_token() {
        let good = token(7, 1).expose().to_owned();
        let (short, long) = (&good[..good.len() - 1], format!("{good}A"));
        for text in [
            "",
            PREFIX,
            short,
            &long,
            &good.replace("lt_", "sk_"),
            &good.replace('B', "+"),
        ] {
            assert_eq!(ShownLogin::parse(text), Err(Unauthorized), "{text}");
        }
    }
}
