//! The live keys of a snapshot, which also contains earlier versions and deletes.
//!
//! ```text
//!   all entries ──▶ hash of the key, position ──▶ sorted: the last position of each key ──▶ one bit for each entry
//!   all entries ──▶ those with their bit set, in order of revision
//! ```
//!
//! Memory: one bit for each entry, and a bounded number of hashes. If there are more, the file is read several times.

use std::io::{Read, Seek};

use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::error::SnapshotError;
use super::lowest::Lowest;
use super::read::{Entries, Entry, SnapshotFile};
use crate::pb::mvccpb::KeyValue;

/// The number of entries whose keys are compared at once. Each takes about 50 bytes.
const COMPARED_AT_ONCE: usize = if cfg!(test) { 100 } else { 1 << 21 };

/// A key of a snapshot with its latest value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotKey {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The revision of the last write.
    pub mod_revision: i64,
    /// The number of writes since the key was created.
    pub version: i64,
    /// The id of its lease; 0 if it has none.
    pub lease: i64,
}

/// An iterator over the live keys of a snapshot, in order of their last writes. Ends after the first error.
#[derive(Debug)]
pub struct LiveKeys<'f, F> {
    entries: std::iter::Enumerate<Entries<'f, F>>,
    live: Bits,
}

impl<F: Read + Seek> SnapshotFile<F> {
    /// Returns the keys that exist at the last revision of the snapshot. Reads the file at least twice.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or is damaged.
    pub fn live_keys(&mut self) -> Result<LiveKeys<'_, F>, SnapshotError> {
        let live = self.find_live()?;
        Ok(LiveKeys {
            entries: self.keys()?.enumerate(),
            live,
        })
    }

    pub(crate) fn keys(&mut self) -> Result<Entries<'_, F>, SnapshotError> {
        self.bucket(b"key")?
            .ok_or_else(|| SnapshotError::damaged(0, "the snapshot has no keys: there is no bucket `key`"))
    }

    /// Finds the last entry of each key, unless it is a delete.
    fn find_live(&mut self) -> Result<Bits, SnapshotError> {
        let mut live = Bits::default();
        let mut lowest = Lowest::new(COMPARED_AT_ONCE);
        let mut last: Option<Version> = None;
        loop {
            for (place, entry) in self.keys()?.enumerate() {
                lowest.offer(Version::of(&entry?, place)?);
            }
            let (versions, goes_on) = lowest.take();
            for version in versions {
                if let Some(replaced) = last.filter(|last| last.key == version.key) {
                    live.set(replaced.place, false);
                }
                live.set(version.place, !version.is_delete);
                last = Some(version);
            }
            if !goes_on {
                return Ok(live);
            }
        }
    }
}

/// An entry of the bucket `key`. The entries of a key are neighbours in the order of this type, oldest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    /// A part of the key's SHA-256 that no two keys share.
    key: [u8; 16],
    place: u32,
    is_delete: bool,
}

impl Version {
    fn of(entry: &Entry, place: usize) -> Result<Self, SnapshotError> {
        let damaged = |what| SnapshotError::damaged(entry.offset, what);
        let key = read(entry)?.key;
        let hash = Sha256::digest(&key);
        Ok(Self {
            key: *hash.first_chunk().ok_or_else(|| damaged("no hash"))?,
            place: u32::try_from(place).map_err(|_| damaged("the snapshot has more than 2^32 entries"))?,
            // A restore with `--bump-revision` leaves an entry without a key.
            is_delete: entry.is_delete() || key.is_empty(),
        })
    }
}

fn read(entry: &Entry) -> Result<KeyValue, SnapshotError> {
    KeyValue::decode(entry.value.clone())
        .map_err(|error| SnapshotError::damaged(entry.offset, format!("a key cannot be read: {error}")))
}

impl<F: Read + Seek> Iterator for LiveKeys<'_, F> {
    type Item = Result<SnapshotKey, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let live = &self.live;
        let (_, entry) = self
            .entries
            .find(|(place, entry)| entry.is_err() || live.has(*place))?;
        let found = entry.and_then(|entry| read(&entry)).map(|found| SnapshotKey {
            key: found.key,
            value: found.value,
            create_revision: found.create_revision,
            mod_revision: found.mod_revision,
            version: found.version,
            lease: found.lease,
        });
        Some(found)
    }
}

/// One bit for each entry.
#[derive(Debug, Default)]
struct Bits(Vec<u64>);

impl Bits {
    fn set(&mut self, place: u32, is_set: bool) {
        let (word, bit) = (usize::try_from(place / 64).unwrap_or(usize::MAX), place % 64);
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        if let Some(word) = self.0.get_mut(word) {
            *word = if is_set {
                *word | 1 << bit
            } else {
                *word & !(1 << bit)
            };
        }
    }

    fn has(&self, place: usize) -> bool {
        self.0
            .get(place / 64)
            .is_some_and(|word| word >> (place % 64) & 1 == 1)
    }
}
