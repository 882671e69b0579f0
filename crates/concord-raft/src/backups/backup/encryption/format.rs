//! The bytes of an encrypted file; see `docs/internals/log-format.md`, "Encrypted file".
//!
//! ```text
//!   header: key id, random salt, name │ tag │ chunk 0, tag │ chunk 1, tag │ … │ shorter last chunk, tag
//! ```
//!
//! The key of a file is derived from its whole header. The salt makes it unique, also if a name is written twice, so a
//! nonce can be the number of its chunk.

use std::io;
use std::path::Path;

use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};

use super::keys::{Key, KeyId};
use crate::codec::{Decoder, Malformed};
use crate::ports::ReadAt;
use crate::storage::block_file::{Head, Kind};
use crate::storage_error::StorageError;

/// The plain size of each chunk but the last one.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
pub(super) const TAG_BYTES: usize = 16;
const SALT_BYTES: usize = 32;
/// Magic and version.
const START_BYTES: usize = 12;
/// The versions of encrypted files. Plain files have lower ones.
const VERSIONS: std::ops::Range<u32> = 1001..2000;

/// What a tag covers. It is part of the nonce.
#[derive(Clone, Copy, Debug)]
pub(super) enum Piece {
    Header,
    Chunk(u64),
    Last(u64),
}

impl Piece {
    fn nonce(self) -> Nonce {
        let (number, kind): (u64, u32) = match self {
            Self::Header => (0, 0),
            Self::Chunk(number) => (number, 1),
            Self::Last(number) => (number, 2),
        };
        let mut nonce = [0; NONCE_LEN];
        let (front, back) = nonce.split_at_mut(8);
        front.copy_from_slice(&number.to_le_bytes());
        back.copy_from_slice(&kind.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }

    /// Decrypts `stored` in place, and removes its tag. Returns `false` if it is not authentic.
    pub(super) fn decrypt(self, key: &LessSafeKey, stored: &mut Vec<u8>) -> bool {
        let is_authentic = key.open_in_place(self.nonce(), Aad::empty(), stored).is_ok();
        stored.truncate(stored.len().saturating_sub(TAG_BYTES));
        is_authentic
    }
}

const fn kind(magic: [u8; 8]) -> Kind {
    Kind {
        magic,
        version: VERSIONS.start,
        name: "file with encryption",
        is_sealed: false,
    }
}

/// Returns the magic of the plain file. A release without encryption then finds a newer version, and stops. It would
/// take another magic for damage, and replace the file by a plain one.
fn magic_of(name: &str) -> [u8; 8] {
    match name.rsplit_once('.').map(|(_, ending)| ending) {
        None | Some("backup") => *b"CNCRDbak",
        Some("changes") => *b"CNCRDarc",
        Some("index") => *b"CNCRDidx",
        Some(_) => *b"CNCRDenc",
    }
}

/// The header of an encrypted file. Its checksum matches, but it is not authenticated yet.
#[derive(Debug)]
pub(super) struct Header {
    pub(super) head: Head,
    pub(super) key_id: KeyId,
    /// Empty for a backup that was downloaded.
    pub(super) name: String,
}

impl Header {
    /// Reads the header. Returns `None` if the file is not encrypted.
    pub(super) fn read(file: &dyn ReadAt, path: &Path) -> Result<Option<Self>, StorageError> {
        let mut start = [0; START_BYTES];
        file.read_at(&mut start, 0)
            .map_err(|error| StorageError::io("read", path, 0, error))?;
        let [magic @ .., a, b, c, d] = start;
        if !magic.starts_with(b"CNCRD") || !VERSIONS.contains(&u32::from_le_bytes([a, b, c, d])) {
            return Ok(None);
        }
        let head = Head::read(kind(magic), file, path)?;
        let (key_id, name) = decode(head.body()).map_err(|what| StorageError::corrupt(path, 0, what))?;
        Ok(Some(Self { head, key_id, name }))
    }
}

fn decode(body: &[u8]) -> Result<(KeyId, String), Malformed> {
    let mut decoder = Decoder::new(body);
    let key_id = KeyId(decoder.array()?);
    decoder.slice(SALT_BYTES)?;
    let name = std::str::from_utf8(decoder.rest()).map_err(|_| "a text is not UTF-8")?;
    Ok((key_id, name.to_owned()))
}

/// Encrypts one file in pieces.
pub(super) struct Encryptor {
    key: LessSafeKey,
    /// The plain bytes of the current chunk.
    chunk: Vec<u8>,
    number: u64,
    /// The encrypted bytes that the caller has not taken yet.
    pub(super) out: Vec<u8>,
}

impl Encryptor {
    /// Starts the file with this name. Errors name `path`.
    pub(super) fn start(key: &Key, name: &str, path: &Path) -> Result<Self, StorageError> {
        // Not from the port for randomness: a seeded source would repeat a salt, and with it every nonce.
        let mut salt = [0; SALT_BYTES];
        getrandom::fill(&mut salt)
            .map_err(|error| StorageError::io("encrypt", path, 0, io::Error::other(error.to_string())))?;
        let body = [key.id.0.as_slice(), &salt, name.as_bytes()].concat();
        let head = Head::new(kind(magic_of(name)), &body)?;
        let mut encryptor = Self {
            key: key.of_file(head.bytes()),
            chunk: Vec::new(),
            number: 0,
            out: head.bytes().to_vec(),
        };
        encryptor.seal(Piece::Header);
        Ok(encryptor)
    }

    /// Adds plain bytes.
    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (taken, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - self.chunk.len()));
            self.chunk.extend_from_slice(taken);
            if self.chunk.len() == CHUNK_BYTES {
                self.seal(Piece::Chunk(self.number));
                self.number += 1;
            }
            bytes = rest;
        }
    }

    /// Returns the remaining bytes of the file.
    pub(super) fn finish(mut self) -> Vec<u8> {
        self.seal(Piece::Last(self.number));
        self.out
    }

    fn seal(&mut self, piece: Piece) {
        let tag = self
            .key
            .seal_in_place_separate_tag(piece.nonce(), Aad::empty(), &mut self.chunk)
            .expect("a chunk is far below the limit of the cipher");
        self.out.append(&mut self.chunk);
        self.out.extend_from_slice(tag.as_ref());
    }
}
