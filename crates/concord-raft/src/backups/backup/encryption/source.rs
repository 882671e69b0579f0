//! Reads a file that may be encrypted, at any offset. Returns only bytes of chunks that were authenticated.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use concord_core::ids::Timestamp;
use parking_lot::Mutex;
use ring::aead::LessSafeKey;

use super::format::{CHUNK_BYTES, Header, Piece, TAG_BYTES};
use super::{EncryptionKeys, KeyId, missing_key};
use crate::backups::backup::{BackupName, BackupSource};
use crate::ports::ReadAt;
use crate::storage_error::{Damage, StorageError};

const STORED_CHUNK_BYTES: u64 = (CHUNK_BYTES + TAG_BYTES) as u64;
const CHANGED: &str = "an encrypted chunk was changed or moved, or the file was cut";

/// The plain bytes of a stored file.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) stored: Arc<dyn BackupSource>,
    pub(super) keys: EncryptionKeys,
    /// The name under which the file was found. `None` if it has none, as in a pipe.
    pub(super) name: Option<String>,
}

impl Source {
    /// Returns whether a file that was written with this name may have its present one.
    fn accepts(&self, written: &str) -> bool {
        let Some(name) = &self.name else {
            return true;
        };
        if written.is_empty() {
            // A download has no name, and must not pass for a file that a node has written.
            let is_generated = BackupName::parse(name).is_ok_and(|name| name.is_dated());
            return !name.contains('/') && !is_generated;
        }
        // A base is also a backup outside its folder.
        written == name || written.split_once('/').is_some_and(|(_, file)| file == name)
    }

    fn decrypted(&self, file: Box<dyn ReadAt>, header: &Header) -> Result<Decrypted, StorageError> {
        let (path, head) = (self.location(), header.head.bytes());
        let key = self.keys.find(header.key_id);
        let key = key.ok_or_else(|| missing_key(path, header.key_id, &self.keys))?;
        let (key, mut tag) = (key.of_file(head), vec![0; TAG_BYTES]);
        let failed = |error| StorageError::io("read", path, 0, error);
        file.read_at(&mut tag, head.len() as u64).map_err(failed)?;
        if !Piece::Header.decrypt(&key, &mut tag) {
            return Err(StorageError::corrupt(path, 0, "its header was changed or cut"));
        }
        if !self.accepts(&header.name) {
            let what = match header.name.as_str() {
                "" => "it is a download, but has a name that only nodes give: rename it".to_owned(),
                name => format!("it was encrypted under the name {name}, and is valid only with that name"),
            };
            return Err(StorageError::corrupt(path, 0, what));
        }
        let (start, end) = (
            (head.len() + TAG_BYTES) as u64,
            file.size_bytes().map_err(failed)?,
        );
        let stored_bytes = end.saturating_sub(start);
        let last_bytes = (stored_bytes % STORED_CHUNK_BYTES).checked_sub(TAG_BYTES as u64);
        let last_bytes =
            last_bytes.ok_or_else(|| StorageError::corrupt(path, end, "the file ends too early"))?;
        let last = stored_bytes / STORED_CHUNK_BYTES;
        let decrypted = Decrypted {
            file,
            key,
            key_id: header.key_id,
            start,
            last,
            plain_bytes: last * CHUNK_BYTES as u64 + last_bytes,
            current: Mutex::default(),
        };
        if last_bytes == 0 {
            // No read of the content would check this tag.
            decrypted.chunk(last).map_err(failed)?;
        }
        Ok(decrypted)
    }
}

impl BackupSource for Source {
    fn location(&self) -> &Path {
        self.stored.location()
    }

    fn drop_cached(&self) {
        self.stored.drop_cached();
    }

    fn open(&self) -> Result<Box<dyn ReadAt>, StorageError> {
        let file = self.stored.open()?;
        match Header::read(&*file, self.location())? {
            Some(header) => Ok(Box::new(self.decrypted(file, &header)?)),
            None => Ok(file),
        }
    }

    fn open_stored(&self) -> Result<Box<dyn ReadAt>, StorageError> {
        self.stored.open_stored()
    }
}

/// An open encrypted file. It keeps one chunk in memory.
struct Decrypted {
    file: Box<dyn ReadAt>,
    key: LessSafeKey,
    key_id: KeyId,
    /// The offset of the first chunk.
    start: u64,
    /// The number of the last chunk.
    last: u64,
    plain_bytes: u64,
    current: Mutex<Option<(u64, Vec<u8>)>>,
}

/// Omits the content.
impl fmt::Debug for Decrypted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decrypted")
            .field("plain_bytes", &self.plain_bytes)
            .finish_non_exhaustive()
    }
}

impl Decrypted {
    fn chunk(&self, number: u64) -> io::Result<Vec<u8>> {
        let (piece, len) = match number == self.last {
            true => (Piece::Last(number), self.plain_bytes % CHUNK_BYTES as u64),
            false => (Piece::Chunk(number), CHUNK_BYTES as u64),
        };
        let mut bytes = vec![0; usize::try_from(len).unwrap_or(CHUNK_BYTES) + TAG_BYTES];
        let offset = self.start + number * STORED_CHUNK_BYTES;
        match self.file.read_at(&mut bytes, offset)? == bytes.len() && piece.decrypt(&self.key, &mut bytes) {
            true => Ok(bytes),
            false => Err(Damage {
                offset,
                what: CHANGED,
            }
            .into()),
        }
    }
}

impl ReadAt for Decrypted {
    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.plain_bytes)
    }

    fn written_at(&self) -> Option<Timestamp> {
        self.file.written_at()
    }

    fn key_id(&self) -> Option<KeyId> {
        Some(self.key_id)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let (mut current, mut filled) = (self.current.lock(), 0);
        while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            let at = offset.saturating_add(filled as u64);
            // Only the last chunk proves where the file ends, so a read after the end checks it too.
            let number = (at / CHUNK_BYTES as u64).min(self.last);
            let chunk = match current.take().filter(|(held, _)| *held == number) {
                Some((_, chunk)) => chunk,
                None => self.chunk(number)?,
            };
            let within = usize::try_from(at - number * CHUNK_BYTES as u64).unwrap_or(usize::MAX);
            let copied = io::Read::read(&mut chunk.get(within..).unwrap_or_default(), rest)?;
            *current = Some((number, chunk));
            if copied == 0 {
                break;
            }
            filled += copied;
        }
        Ok(filled)
    }
}
