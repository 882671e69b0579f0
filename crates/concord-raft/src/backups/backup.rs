//! Backups: a consistent copy of the state machine in one checksummed file.
//!
//! This module does not decide when a backup is made or who may make one, and it does not interpret chunks. It can
//! store backups in a directory; other places implement [`BackupTarget`]. All calls block.
//!
//! ```text
//!   header: cluster, revision, time, counts │ block 0 │ block 1 │ … │ footer: totals, SHA-256 of all
//! ```
//!
//! The chunks are the state machine's own snapshot, so a backup contains the whole state. A draft gets the name of a
//! backup only when it is complete. Any defect in a file counts as damage, and is found before any of its content is
//! used (I18). The byte format is in `docs/internals/log-format.md`.

mod checked;
mod directory;
mod encryption;
#[cfg(test)]
mod fuzz;
mod header;
mod name;
mod repository;
mod retention;
mod target;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use concord_core::ids::Timestamp;
use concord_core::machine::{Machine, Restorer};
use concord_core::version::ClusterVersion;

pub use encryption::{EncryptionKeys, KeyId, KeyUsage};
pub use header::BackupHeader;
pub use name::{BackupName, InvalidBackupName};
pub use repository::{BackupRepository, Cleaned, Listed, NewestBackup};
pub use retention::Retention;
pub(crate) use target::concurrently;
pub use target::{BackupDraft, BackupSource, BackupTarget};

use crate::consensus::versions;
use crate::ports::{Disk, ReadAt};
use crate::storage::block_file::{BlockReader, BlockWriter};
use crate::storage_error::StorageError;
use directory::FileSource;

/// Encodes a backup in pieces, for a file or a connection.
#[derive(Debug)]
pub struct BackupEncoder {
    blocks: BlockWriter,
}

impl BackupEncoder {
    /// Starts a backup and returns its first bytes.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::TooLarge`].
    pub fn start(header: &BackupHeader) -> Result<(Self, Vec<u8>), StorageError> {
        Self::start_at(header, PathBuf::from("backup"))
    }

    fn start_at(header: &BackupHeader, path: PathBuf) -> Result<(Self, Vec<u8>), StorageError> {
        let head = header.encode()?;
        let mut first = Vec::new();
        let blocks = BlockWriter::start(header::KIND, &head, path, &mut first);
        Ok((Self { blocks }, first))
    }

    /// Encodes the next chunk of the state machine and appends it to `out`.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::TooLarge`]. The backup is then unusable.
    pub fn chunk(&mut self, chunk: &[u8], out: &mut Vec<u8>) -> Result<(), StorageError> {
        self.blocks.chunk(chunk, out)
    }

    /// Appends the last bytes to `out` and returns the SHA-256 that they contain.
    pub fn finish(self, out: &mut Vec<u8>) -> [u8; 32] {
        self.blocks.finish(out).unwrap_or_default()
    }
}

/// Writes the backup of a state to a draft. The draft becomes a backup when it is finished.
pub(crate) fn write<E: From<StorageError>>(
    draft: &mut dyn BackupDraft,
    path: &Path,
    header: &BackupHeader,
    chunks: impl Iterator<Item = Result<Bytes, E>>,
) -> Result<(), E> {
    let (mut encoder, mut buffer) = BackupEncoder::start_at(header, path.to_path_buf())?;
    for chunk in chunks {
        encoder.chunk(&chunk?, &mut buffer)?;
        draft.append(&buffer)?;
        buffer.clear();
    }
    encoder.finish(&mut buffer);
    Ok(draft.append(&buffer)?)
}

/// A file, or an object in a bucket, with a valid backup header. [`BackupFile::verify`] checks the rest.
#[derive(Clone, Debug)]
pub struct BackupFile {
    source: Arc<dyn BackupSource>,
    header: Arc<BackupHeader>,
    file_bytes: u64,
    written_at: Option<Timestamp>,
    key_id: Option<KeyId>,
}

/// Inputs about a backup that was verified completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The SHA-256 of the whole file, except for the last 32 bytes and their frame.
    pub sha256: [u8; 32],
    /// The number of chunks.
    pub chunks: u32,
    /// The size of the chunks before compression.
    pub raw_bytes: u64,
}

impl BackupFile {
    /// Opens a file and reads its header.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`] if the file is not a backup, [`StorageError::Version`] if a newer release
    /// wrote it, [`StorageError::MissingKey`] if it is encrypted ([`EncryptionKeys::open_file`] reads that), or
    /// [`StorageError::Io`].
    pub fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<Self, StorageError> {
        EncryptionKeys::none().open_file(disk, path)
    }

    /// Reads the header of a backup source.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupFile::open`].
    pub fn of(source: Arc<dyn BackupSource>) -> Result<Self, StorageError> {
        let path = source.location();
        let bytes = source.open()?;
        let file_bytes = bytes
            .size_bytes()
            .map_err(|e| StorageError::io("measure", path, 0, e))?;
        let (written_at, key_id) = (bytes.written_at(), bytes.key_id());
        let (head, _) = BlockReader::over(bytes, path, header::KIND)?;
        let header = BackupHeader::decode(&head, path)?;
        Ok(Self {
            header: Arc::new(header),
            source,
            file_bytes,
            written_at,
            key_id,
        })
    }

    /// Returns the header, which describes the content.
    pub fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// Returns the location of the backup.
    pub fn path(&self) -> &Path {
        self.source.location()
    }

    /// Returns the key with which the stored file is encrypted. `None`: it is plain.
    pub const fn key_id(&self) -> Option<KeyId> {
        self.key_id
    }

    /// Returns the size of the file in bytes, without what encryption adds.
    pub const fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Reads the whole backup and checks every byte. Holds one chunk in memory at a time, and passes the number of
    /// bytes read so far to `progress`.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`] with the damage and its place, or [`StorageError::Io`].
    pub fn verify(&self, mut progress: impl FnMut(u64)) -> Result<Verified, StorageError> {
        let mut reader = self.read()?;
        while let Some(chunk) = reader.next() {
            chunk?;
            progress(reader.offset());
        }
        let totals = reader.totals();
        Ok(Verified {
            sha256: reader.seal().unwrap_or_default(),
            chunks: totals.blocks,
            raw_bytes: totals.raw_bytes,
        })
    }

    /// Returns the machine version of the state, which is in the first chunk. Only [`BackupFile::verify`] proves that
    /// the file is intact.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupFile::open`].
    pub fn machine_version<M: Machine>(&self) -> Result<ClusterVersion, StorageError> {
        let mut restorer = M::restorer();
        if let Some(chunk) = self.read()?.next() {
            // The version is known even if this release rejects the chunk, because it is newer.
            let _ = restorer.feed(&chunk?);
        }
        Ok(restorer.version())
    }

    /// Restores the state machine. The whole file is verified before the first chunk is used.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupFile::verify`], [`StorageError::NewerMachine`], or [`StorageError::Corrupt`] if
    /// the chunks do not belong to this type of state machine.
    pub fn machine<M: Machine>(&self, mut progress: impl FnMut(u64)) -> Result<M, StorageError> {
        // D-SEC-12: nothing is deserialised from a file before all of its bytes were verified.
        self.verify(&mut progress)?;
        let mut reader = self.read()?;
        let mut restorer = M::restorer();
        while let Some(chunk) = reader.next() {
            let fed = restorer.feed(&chunk?);
            versions::check_restored(&restorer, self.path(), M::NEWEST)?;
            fed.map_err(|error| StorageError::corrupt(self.path(), reader.offset(), error.to_string()))?;
        }
        versions::finish_restore(restorer, self.path(), reader.offset())
    }

    /// Returns the chunks of the state machine's snapshot in order. Each chunk is checked when it is read, but only
    /// the end of the file proves that all are intact: see [`BackupFile::verify`].
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupFile::open`].
    pub fn chunks(&self) -> Result<BackupChunks, StorageError> {
        Ok(BackupChunks(self.read()?))
    }

    /// Returns the bytes of the backup, decrypted if it is encrypted.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn bytes(&self) -> Result<BackupBytes, StorageError> {
        let bytes = self.source.open()?;
        Ok(BackupBytes {
            path: self.path().to_path_buf(),
            bytes: Arc::from(bytes),
        })
    }

    /// Returns the bytes of the backup as they are stored, so an encrypted backup stays encrypted.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn stored_bytes(&self) -> Result<BackupBytes, StorageError> {
        let bytes = self.source.open_stored()?;
        Ok(BackupBytes {
            path: self.path().to_path_buf(),
            bytes: Arc::from(bytes),
        })
    }

    fn read(&self) -> Result<BlockReader, StorageError> {
        let bytes = self.source.open()?;
        BlockReader::over(bytes, self.path(), header::KIND).map(|(_, reader)| reader)
    }
}

/// An open backup: see [`BackupFile::bytes`] and [`BackupFile::stored_bytes`].
#[derive(Clone, Debug)]
pub struct BackupBytes {
    path: PathBuf,
    bytes: Arc<dyn ReadAt>,
}

impl BackupBytes {
    /// Returns up to `len` bytes from `offset`, or no bytes at the end.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn read_at(&self, offset: u64, len: usize) -> Result<Bytes, StorageError> {
        let mut bytes = vec![0; len];
        let read = self
            .bytes
            .read_at(&mut bytes, offset)
            .map_err(|error| StorageError::io("read", &self.path, offset, error))?;
        bytes.truncate(read);
        Ok(bytes.into())
    }
}

/// The chunks of a backup: see [`BackupFile::chunks`].
#[derive(Debug)]
pub struct BackupChunks(BlockReader);

impl Iterator for BackupChunks {
    type Item = Result<Bytes, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()
    }
}

/// The start of the name of an archive's folder. The id of its cluster follows.
pub(crate) const ARCHIVE_FOLDER: &str = "archive-";

/// Returns the cluster whose archive has a folder with this name.
pub(crate) fn cluster_of_folder(folder: &str) -> Option<u128> {
    let digits = folder
        .strip_prefix(ARCHIVE_FOLDER)
        .filter(|digits| digits.len() == 32)?;
    u128::from_str_radix(digits, 16).ok()
}
