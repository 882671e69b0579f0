//! Passwords: people choose them, so Concord stores only a slow, salted hash.
//!
//! The hash is bcrypt, which etcd can verify after a restore, or Argon2id for a password that bcrypt would cut. Its cost
//! is stored with it, so that new passwords can have another cost.

use core::fmt;
use core::ops::RangeInclusive;

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use base64::engine::{GeneralPurpose, general_purpose};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// The maximum length of a password in bytes.
pub const PASSWORD_BYTES_MAX: usize = 1_024;

/// The length of a salt in bytes.
pub const SALT_BYTES: usize = 16;

/// The default cost of a bcrypt hash, as in etcd. Each step doubles the time.
pub const BCRYPT_COST_DEFAULT: u32 = 10;

/// The possible costs of a bcrypt hash.
pub const BCRYPT_COSTS: RangeInclusive<u32> = 4..=PASSES_MAX;

/// The memory that the verification of one password may take, whatever a record says.
const MEMORY_KIB_MAX: u32 = 64 * 1_024;
const PASSES_MAX: u32 = 16;

/// The memory in the cost of a bcrypt hash, which Argon2 does not allow. Its passes are the cost of bcrypt.
const BCRYPT: u32 = 0;
/// The number of bytes of a password that bcrypt reads, and of its result that count.
const BCRYPT_READ_BYTES: usize = 72;
const BCRYPT_HASH_BYTES: usize = 23;
const BCRYPT_BASE64: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::BCRYPT, general_purpose::NO_PAD);
const ARGON2_PREFIX: &str = "$argon2id$v=19$m=";

/// The error for a password that is too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("password is {size_bytes} bytes, limit is {PASSWORD_BYTES_MAX}")]
pub struct InvalidPassword {
    /// The length of the password.
    pub size_bytes: usize,
}

/// What one verification costs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cost {
    pub(crate) memory_kib: u32,
    pub(crate) passes: u32,
}

impl Cost {
    /// The cost of new Argon2id hashes: 19 MiB and 2 passes, as OWASP recommends.
    const DEFAULT: Self = Self {
        memory_kib: 19 * 1_024,
        passes: 2,
    };

    fn of_bcrypt(cost: u32) -> Self {
        Self {
            memory_kib: BCRYPT,
            passes: cost.clamp(*BCRYPT_COSTS.start(), *BCRYPT_COSTS.end()),
        }
    }

    /// Returns the cost if it is valid and not above the limits.
    pub(crate) fn checked(memory_kib: u32, passes: u32) -> Option<Self> {
        let is_valid = match memory_kib {
            BCRYPT => BCRYPT_COSTS.contains(&passes),
            _ => (8..=MEMORY_KIB_MAX).contains(&memory_kib) && (1..=PASSES_MAX).contains(&passes),
        };
        is_valid.then_some(Self { memory_kib, passes })
    }
}

/// The hash of a password. It is never printed. To create and to verify it takes tens of milliseconds.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    pub(crate) cost: Cost,
    pub(crate) salt: [u8; SALT_BYTES],
    pub(crate) hash: [u8; 32],
}

impl PasswordHash {
    /// Hashes a password with Argon2id. The salt must come from the operating system's random source.
    ///
    /// # Errors
    ///
    /// If the password is too long.
    pub(crate) fn new(password: &str, salt: [u8; SALT_BYTES]) -> Result<Self, InvalidPassword> {
        let cost = Cost::DEFAULT;
        match password.len() {
            0..=PASSWORD_BYTES_MAX => Ok(Self {
                cost,
                salt,
                hash: *hash(password, &salt, cost),
            }),
            size_bytes => Err(InvalidPassword { size_bytes }),
        }
    }

    /// Hashes a password with bcrypt, at the nearest of [`BCRYPT_COSTS`]. A password of more than 72 bytes gets Argon2id.
    ///
    /// # Errors
    ///
    /// If the password is too long.
    pub fn portable(
        password: &str,
        salt: [u8; SALT_BYTES],
        bcrypt_cost: u32,
    ) -> Result<Self, InvalidPassword> {
        if password.len() > BCRYPT_READ_BYTES {
            return Self::new(password, salt);
        }
        let cost = Cost::of_bcrypt(bcrypt_cost);
        Ok(Self {
            cost,
            salt,
            hash: *hash(password, &salt, cost),
        })
    }

    /// Returns the usual text of this hash: `$2a$...` for bcrypt, and `$argon2id$...` for Argon2id.
    #[must_use]
    pub fn to_text(&self) -> String {
        self.to_bcrypt().unwrap_or_else(|| {
            let Cost { memory_kib, passes } = self.cost;
            let (salt, hash) = (
                STANDARD_NO_PAD.encode(self.salt),
                STANDARD_NO_PAD.encode(self.hash),
            );
            format!("{ARGON2_PREFIX}{memory_kib},t={passes},p=1${salt}${hash}")
        })
    }

    /// Reads the result of [`PasswordHash::to_text`]. Returns `None` if it is malformed or its cost is above the limits.
    #[must_use]
    pub fn from_text(text: &[u8]) -> Option<Self> {
        let Some(rest) = str::from_utf8(text).ok()?.strip_prefix(ARGON2_PREFIX) else {
            return Self::from_bcrypt(text);
        };
        let (memory_kib, rest) = rest.split_once(",t=")?;
        let (passes, rest) = rest.split_once(",p=1$")?;
        let (salt, hash) = rest.split_once('$')?;
        Some(Self {
            cost: Cost::checked(memory_kib.parse().ok()?, passes.parse().ok()?)
                .filter(|cost| cost.memory_kib != BCRYPT)?,
            salt: STANDARD_NO_PAD.decode(salt).ok()?.try_into().ok()?,
            hash: STANDARD_NO_PAD.decode(hash).ok()?.try_into().ok()?,
        })
    }

    /// Reads a bcrypt hash such as `$2a$10$...`. Returns `None` if it is malformed or its cost is above 16.
    #[must_use]
    pub(crate) fn from_bcrypt(text: &[u8]) -> Option<Self> {
        let parts: Vec<&str> = str::from_utf8(text).ok()?.split('$').collect();
        let ["", "2a" | "2b" | "2y", cost, rest] = parts[..] else {
            return None;
        };
        let (salt, stated) = rest.split_at_checked(22)?;
        let stated: [u8; BCRYPT_HASH_BYTES] = BCRYPT_BASE64.decode(stated).ok()?.try_into().ok()?;
        let mut hash = [0; 32];
        *hash.first_chunk_mut()? = stated;
        Some(Self {
            cost: Cost::checked(BCRYPT, cost.parse().ok()?)?,
            salt: BCRYPT_BASE64.decode(salt).ok()?.try_into().ok()?,
            hash,
        })
    }

    /// Returns the text of a bcrypt hash, and `None` for any other.
    #[must_use]
    pub(crate) fn to_bcrypt(&self) -> Option<String> {
        let hash = self.hash.first_chunk::<BCRYPT_HASH_BYTES>()?;
        let (salt, hash) = (BCRYPT_BASE64.encode(self.salt), BCRYPT_BASE64.encode(hash));
        (self.cost.memory_kib == BCRYPT).then(|| format!("$2a${:02}${salt}{hash}", self.cost.passes))
    }

    /// Returns a hash that no password has. The verification of an unknown user uses it, so that the time of the
    /// answer does not show whether a user exists.
    #[must_use]
    pub(crate) const fn of_nobody() -> Self {
        Self {
            cost: Cost::DEFAULT,
            salt: [0; SALT_BYTES],
            hash: [0; 32],
        }
    }

    /// Does the same for users whose hashes are [portable](PasswordHash::portable).
    #[must_use]
    pub fn portable_of_nobody(bcrypt_cost: u32) -> Self {
        Self {
            cost: Cost::of_bcrypt(bcrypt_cost),
            ..Self::of_nobody()
        }
    }

    /// Returns whether this is the hash of the password. Takes the same time for every password.
    #[must_use]
    pub fn verify(&self, password: &str) -> bool {
        let is_valid = password.len() <= PASSWORD_BYTES_MAX;
        let hash = hash(if is_valid { password } else { "" }, &self.salt, self.cost);
        bool::from(hash.ct_eq(&self.hash)) && is_valid
    }
}

fn hash(password: &str, salt: &[u8; SALT_BYTES], cost: Cost) -> Zeroizing<[u8; 32]> {
    let mut hash = Zeroizing::new([0; 32]);
    if cost.memory_kib == BCRYPT {
        let mut read = Zeroizing::new([password.as_bytes(), b"\0"].concat());
        read.truncate(BCRYPT_READ_BYTES);
        let whole = Zeroizing::new(bcrypt::bcrypt(cost.passes, *salt, &read));
        for (to, from) in hash.iter_mut().zip(whole.iter().take(BCRYPT_HASH_BYTES)) {
            *to = *from;
        }
        return hash;
    }
    let params =
        Params::new(cost.memory_kib, cost.passes, 1, Some(32)).expect("the cost is within the limits");
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into(password.as_bytes(), salt, hash.as_mut_slice())
        .expect("the lengths of password, salt and hash are valid");
    hash
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_password_verifies() {
        let hash = PasswordHash::new("correct horse", [7; SALT_BYTES]).unwrap();
        assert!(hash.verify("correct horse"));
        for other in [
            "",
            "correct hors",
            "Correct horse",
            &"x".repeat(PASSWORD_BYTES_MAX + 1),
        ] {
            assert!(!hash.verify(other), "{other}");
        }
        assert_ne!(PasswordHash::new("correct horse", [8; SALT_BYTES]).unwrap(), hash);
        assert_eq!(format!("{hash:?}"), "PasswordHash(hidden)");
        assert!(!PasswordHash::of_nobody().verify(""));
        let empty = PasswordHash::new("", [7; SALT_BYTES]).unwrap();
        assert!(empty.verify("") && !empty.verify(&"x".repeat(PASSWORD_BYTES_MAX + 1)));
    }

    /// The result of OpenSSL's Argon2id for the same password, salt and cost.
    #[test]
    fn the_hash_is_that_of_other_implementations() {
        let hash = PasswordHash::new("correct horse", [7; SALT_BYTES]).unwrap().hash;
        let hex: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "7132e6a6028b7abb94eb36beb767146777cd7c75426211a827c8a7a5c50d7307"
        );
    }

    #[test]
    fn the_cost_is_bounded_and_so_is_the_password() {
        assert_eq!(Cost::checked(19_456, 2), Some(Cost::DEFAULT));
        for (memory_kib, passes) in [(0, 2), (7, 2), (u32::MAX, 2), (19_456, 0), (19_456, 17)] {
            assert_eq!(Cost::checked(memory_kib, passes), None);
        }
        let size_bytes = PASSWORD_BYTES_MAX + 1;
        let long = PasswordHash::new(&"x".repeat(size_bytes), [7; SALT_BYTES]);
        assert_eq!(long, Err(InvalidPassword { size_bytes }));
    }
}
