//! One flipped bit in a large log: in each byte of 4 MiB, and each bit of the last 64 KiB.
//!
//! `cargo xtask sim --flips` tries all of them. Other runs try a sample.

use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use concord_raft::StorageError;
use concord_raft::log::{self, LogOptions};
use concord_raft::sim_disk::SimDisk;
use concord_raft::types::{EncodedBatch, Entry, Vote, log_id};
use openraft::EntryPayload;

use crate::crash_images::harness::{Rng, directory, options, recover, runtime, segments, stride};
use crate::crash_images::model::Model;

/// The largest entry of each log. Each entry is a frame.
const LARGE_ENTRY_BYTES: u64 = 16 << 10;
const SMALL_ENTRY_BYTES: u64 = 1 << 10;
/// The bytes of a frame besides the payload of its entry, at most.
const FRAME_BYTES: u64 = 256;
/// The parts of a segment that hold no data: the rest of the header's sector, and the empty frame that ends the log.
const UNUSED_HEADER: std::ops::Range<u64> = 48..512;
const SEAL_BYTES: u64 = 32;

/// A closed log with its contents.
struct Closed {
    disk: SimDisk,
    model: Model,
    /// The segments that have data, each with the number of bytes in use.
    used: Vec<(PathBuf, u64)>,
    entry_bytes_max: u64,
}

impl Closed {
    /// Writes entries of at least this size in total.
    fn of(bytes: u64, entry_bytes_max: u64) -> Self {
        let (disk, mut rng) = (SimDisk::new(1), Rng::new(1));
        let mut settings = LogOptions::new(crate::crash_images::harness::STORE_ID, 128 << 10);
        settings.host = options(false).host;
        runtime().block_on(async {
            let (mut store, mut handle) = log::open(&directory(), settings, Arc::new(disk.clone())).unwrap();
            store.set_vote(Vote::new(1, 1)).await.unwrap();
            let (mut written, mut index) = (0, 0);
            while written < bytes {
                let size = 1 + rng.below(entry_bytes_max);
                let payload: Bytes = (0..size).map(|_| rng.below(256).to_le_bytes()[0]).collect();
                let entry = Entry {
                    log_id: log_id(1, index),
                    payload: EntryPayload::Normal(EncodedBatch::new(payload)),
                };
                let (done, outcome) = tokio::sync::oneshot::channel();
                let done = Box::new(move |result| done.send(result).unwrap());
                store.append_entries(vec![entry], done).await.unwrap();
                outcome.await.unwrap().unwrap();
                (written, index) = (written + size, index + 1);
            }
            drop(store);
            handle.closed().await;
        });
        let used = |path: PathBuf| {
            let bytes = disk.contents(&path).unwrap();
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
            (used > UNUSED_HEADER.end).then(|| (path, used.next_multiple_of(8)))
        };
        Self {
            model: recover(&disk.fork(1), true).unwrap(),
            used: segments(&disk).into_iter().filter_map(used).collect(),
            disk,
            entry_bytes_max,
        }
    }

    /// Returns each byte in use: its segment and its offset.
    fn bytes(&self) -> impl DoubleEndedIterator<Item = (usize, u64)> + Clone {
        let used = self.used.iter().enumerate();
        used.flat_map(|(segment, (_, used))| (0..*used).map(move |offset| (segment, offset)))
    }

    /// Tries each flip alone, on all processors. A sample is every `every`th flip. Returns the number of flips.
    fn try_flips(&self, flips: impl Iterator<Item = (usize, u64, u8)> + Clone + Sync, every: usize) -> u64 {
        let is_all = std::env::var_os("CONCORD_SIM_FLIPS").is_some();
        let every = if is_all { 1 } else { every };
        let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
        let try_part = |part: usize| {
            let mut disk = self.disk.fork(1);
            let (mut refused, mut harmless) = (0_u64, 0_u64);
            for flip in flips.clone().step_by(every).skip(part).step_by(threads) {
                if self.is_refused(&disk, flip) {
                    refused += 1;
                } else {
                    harmless += 1;
                    disk = self.disk.fork(1);
                }
            }
            (refused, harmless)
        };
        let (refused, harmless) = std::thread::scope(|scope| {
            let parts: Vec<_> = (0..threads)
                .map(|part| scope.spawn(move || try_part(part)))
                .collect();
            let parts = parts.into_iter().map(|part| part.join().unwrap());
            parts.fold((0, 0), |sum, part| (sum.0 + part.0, sum.1 + part.1))
        });
        println!(
            "{} flips: {refused} refused, {harmless} in bytes without data",
            refused + harmless
        );
        assert!(refused > 0);
        (refused + harmless) * every as u64
    }

    /// Flips bits, and opens the log. If it refuses, it must name the place and change nothing. The bits are then restored.
    fn is_refused(&self, disk: &SimDisk, (segment, offset, mask): (usize, u64, u8)) -> bool {
        let (path, used) = &self.used[segment];
        let what = || format!("bit {mask:#x} of byte {offset} of {}", path.display());
        assert!(disk.flip(path, offset, mask));
        let changes = disk.counts().changes;
        match recover(disk, true) {
            Ok(found) => {
                assert!(found == self.model, "{} has changed the log", what());
                let is_last_seal = segment + 1 == self.used.len() && offset + SEAL_BYTES >= *used;
                assert!(
                    UNUSED_HEADER.contains(&offset) || is_last_seal,
                    "{} went unnoticed",
                    what()
                );
                false
            }
            Err(StorageError::Corrupt { file, offset: at, .. }) => {
                let frame = at..at + self.entry_bytes_max + FRAME_BYTES;
                let is_named = file == *path && frame.contains(&offset);
                assert!(
                    is_named,
                    "{}: the error names byte {at} of {}",
                    what(),
                    file.display()
                );
                assert_eq!(
                    disk.counts().changes,
                    changes,
                    "{}: the refusal changed the disk",
                    what()
                );
                disk.flip(path, offset, mask)
            }
            Err(error) => panic!("{}: {error}", what()),
        }
    }
}

/// I18: damage is found and named, wherever it is.
#[test]
fn a_flipped_bit_in_any_byte_of_a_large_log_is_found() {
    const BYTES: u64 = 4 << 20;
    let log = Closed::of(BYTES, LARGE_ENTRY_BYTES);
    let flips = log
        .bytes()
        .map(|(segment, offset)| (segment, offset, 1 << (offset % 8)));
    assert!(log.try_flips(flips, 1_009 * stride(101)) >= BYTES);
}

/// I18: damage near the end is not taken for a torn tail.
#[test]
fn every_flipped_bit_of_the_tail_is_found() {
    const BYTES: usize = 64 << 10;
    let log = Closed::of(BYTES as u64, SMALL_ENTRY_BYTES);
    let tail = log.bytes().rev().take(BYTES);
    let flips = tail.flat_map(|(segment, offset)| (0..8).map(move |bit| (segment, offset, 1 << bit)));
    assert!(log.try_flips(flips, 53 * stride(19)) >= 8 * BYTES as u64);
}
