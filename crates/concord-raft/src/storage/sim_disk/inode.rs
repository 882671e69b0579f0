//! The bytes of one file, and the changes that a power cut can undo.

use std::collections::BTreeMap;
use std::ops::Range;

use super::SECTOR_BYTES;
use super::world::Rng;

/// The content of a sector when the file was last synced.
#[derive(Clone, Debug)]
struct Undo {
    old: [u8; SECTOR_BYTES],
    /// A failed sync marked the sector as clean in the page cache: no later sync writes it.
    lost: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    /// The content that processes read.
    pub(super) bytes: Vec<u8>,
    /// Sectors that differ from the disk, by number.
    unsynced: BTreeMap<usize, Undo>,
    /// The sectors that the last sync wrote.
    synced_last: Range<usize>,
    durable_len: usize,
}

impl Inode {
    pub(super) fn durable(bytes: Vec<u8>) -> Self {
        Self {
            durable_len: bytes.len(),
            bytes,
            unsynced: BTreeMap::new(),
            synced_last: 0..0,
        }
    }

    pub(super) fn read_at(&self, buffer: &mut [u8], offset: usize) -> usize {
        let there = self.bytes.get(offset..).unwrap_or_default();
        let len = there.len().min(buffer.len());
        if let (Some(to), Some(from)) = (buffer.get_mut(..len), there.get(..len)) {
            to.copy_from_slice(from);
        }
        len
    }

    pub(super) fn write_at(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        self.remember(offset, end);
        if self.bytes.len() < end {
            self.resize(end);
        }
        if let Some(target) = self.bytes.get_mut(offset..end) {
            target.copy_from_slice(bytes);
        }
    }

    pub(super) fn set_len(&mut self, len: usize) {
        if len < self.bytes.len() {
            self.remember(len, self.bytes.len());
        }
        self.resize(len);
    }

    /// Without optimization, `Vec::resize` writes each byte on its own.
    fn resize(&mut self, len: usize) {
        self.bytes.truncate(len);
        self.bytes.append(&mut vec![0; len - self.bytes.len()]);
    }

    /// Keeps the old content of the sectors in `start..end` until the next sync.
    fn remember(&mut self, start: usize, end: usize) {
        for sector in start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            let mut old = [0; SECTOR_BYTES];
            self.read_at(&mut old, sector * SECTOR_BYTES);
            self.unsynced
                .entry(sector)
                .or_insert(Undo { old, lost: false })
                .lost = false;
        }
    }

    pub(super) fn sync(&mut self) {
        if let (Some((first, _)), Some((last, _))) =
            (self.unsynced.first_key_value(), self.unsynced.last_key_value())
        {
            self.synced_last = *first..*last + 1;
        }
        self.unsynced.retain(|_, undo| undo.lost);
        self.durable_len = self.bytes.len();
    }

    /// Returns the numbers of the sectors that contain data and were written before the last sync.
    pub(super) fn settled_sectors(&self) -> Vec<usize> {
        let sectors = self.bytes.chunks(SECTOR_BYTES).enumerate();
        let is_settled =
            |number: &usize| !self.synced_last.contains(number) && !self.unsynced.contains_key(number);
        sectors
            .filter(|(_, sector)| sector.iter().any(|byte| *byte != 0))
            .map(|(number, _)| number)
            .filter(is_settled)
            .collect()
    }

    /// A sync that fails: some sectors reach the disk, the others are forgotten.
    pub(super) fn fail_sync(&mut self, rng: &mut Rng) {
        self.unsynced.retain(|_, undo| {
            undo.lost = undo.lost || rng.flip();
            undo.lost
        });
    }

    /// Keeps a random subset of what was not synced.
    pub(super) fn power_cut(&mut self, rng: &mut Rng) {
        let len = if rng.flip() {
            self.bytes.len()
        } else {
            self.durable_len
        };
        // All, none and a mixture each get a turn, because the extremes find other bugs.
        let keep_of_8 = *rng.pick(&[0, 8, 1, 4, 4, 7]);
        for (sector, undo) in std::mem::take(&mut self.unsynced) {
            let keep = !undo.lost && rng.below(8) < keep_of_8;
            // Some disks tear even a sector: a part of it is new, and the rest is old.
            let torn = !undo.lost && rng.below(16) == 0;
            let kept = if torn {
                rng.below_len(SECTOR_BYTES)
            } else if keep {
                SECTOR_BYTES
            } else {
                0
            };
            let start = sector * SECTOR_BYTES;
            let end = start + SECTOR_BYTES;
            if self.bytes.len() < end && kept < SECTOR_BYTES {
                // If the truncation itself is lost, the truncated bytes return.
                self.resize(end);
            }
            if let Some(target) = self.bytes.get_mut(start + kept..end)
                && let Some(old) = undo.old.get(kept..)
            {
                target.copy_from_slice(old);
            }
        }
        self.resize(len);
        self.durable_len = len;
    }
}
