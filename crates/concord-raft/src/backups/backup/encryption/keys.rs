//! The keys of encrypted backups, and their ids. `concord-node` reads them from a file.

use std::fmt;
use std::sync::Arc;

use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};

use crate::key_id::KEY_ID_BYTES;
pub use crate::key_id::KeyId;

/// Separates these keys from every other use of the same bytes.
const PURPOSE: &[u8] = b"concord backup encryption 1";

/// The keys of backups and of the archive. The first one encrypts, and all decrypt. Cloning is cheap.
#[derive(Clone)]
pub struct EncryptionKeys(Arc<[Key]>);

impl EncryptionKeys {
    /// The size of a key.
    pub const KEY_BYTES: usize = 32;

    /// Returns these keys. Each must consist of random bytes.
    pub fn new(keys: &[[u8; Self::KEY_BYTES]]) -> Self {
        Self(keys.iter().map(Key::new).collect())
    }

    /// Returns no keys: files are written plain, and encrypted ones cannot be read.
    pub fn none() -> Self {
        Self::new(&[])
    }

    /// Returns whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ids of the keys, in order.
    pub fn ids(&self) -> Vec<KeyId> {
        self.0.iter().map(|key| key.id).collect()
    }

    pub(super) fn first(&self) -> Option<&Key> {
        self.0.first()
    }

    pub(super) fn find(&self, id: KeyId) -> Option<&Key> {
        self.0.iter().find(|key| key.id == id)
    }
}

/// Shows only the ids.
impl fmt::Debug for EncryptionKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EncryptionKeys").field(&self.ids()).finish()
    }
}

/// One key. It encrypts nothing itself: each file has a key that is derived from it.
pub(super) struct Key {
    pub(super) id: KeyId,
    secret: Prk,
}

struct IdLength;

impl KeyType for IdLength {
    fn len(&self) -> usize {
        KEY_ID_BYTES
    }
}

impl Key {
    fn new(bytes: &[u8; EncryptionKeys::KEY_BYTES]) -> Self {
        let (secret, mut id) = (Salt::new(HKDF_SHA256, PURPOSE).extract(bytes), [0; KEY_ID_BYTES]);
        secret
            .expand(&[b"id"], IdLength)
            .and_then(|derived| derived.fill(&mut id))
            .expect("an id is shorter than a hash");
        Self {
            id: KeyId(id),
            secret,
        }
    }

    /// Returns the key of the file with this header.
    pub(super) fn of_file(&self, header: &[u8]) -> LessSafeKey {
        let context = [b"file".as_slice(), header];
        let derived = self.secret.expand(&context, &AES_256_GCM);
        LessSafeKey::new(UnboundKey::from(derived.expect("a key is as long as a hash")))
    }
}
