//! Tests that need access to the inside of the log, such as the work left for a recovery.

#[cfg(target_os = "linux")]
mod early_wake;
#[cfg(unix)]
mod lost;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

use super::preallocator::{Maker, Preallocator};
use super::record::{FrameHeader, RawRecord, Record, Seed, put_record};
use super::state::{Shared, State};
use super::writer::{Request, Writer};
use super::{Host, LogOptions, LogStore, open, recover};
use crate::ports::Disk;
use crate::storage::sim_disk::{Operation, SimDisk};
use crate::storage_error::StorageError;
use crate::types::{EncodedBatch, Entry, Payload, Vote, log_id};

pub(super) const DIRECTORY: &str = "/log";

pub(super) fn options() -> LogOptions {
    let mut options = LogOptions::new(5, 64 << 10);
    options.host = Host::Task;
    options.tail_bytes = 0;
    options
}

pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap()
        .block_on(future)
}

pub(super) async fn append(store: &mut LogStore, entries: Vec<Entry>) {
    let (done, durable) = tokio::sync::oneshot::channel();
    let done = Box::new(move |outcome| done.send(outcome).unwrap());
    store.append_entries(entries, done).await.unwrap();
    durable.await.unwrap().unwrap();
}

pub(super) fn entry(index: u64, bytes: usize) -> Entry {
    let payload = Payload::Normal(EncodedBatch::new(Bytes::from(vec![b'x'; bytes])));
    Entry {
        log_id: log_id(1, index),
        payload,
    }
}

/// Two frames were written without a sync between them. The second reached the disk, but the first did not, so both
/// are invalid. If the second remained there, a new frame with the length of the first would end right before it, and
/// it would be accepted.
#[test]
fn a_complete_frame_after_a_torn_one_is_overwritten() {
    let disk = SimDisk::new(1);
    let path = super::segment::path(Path::new(DIRECTORY), 1);
    block_on(async {
        let (mut store, _handle) = open(Path::new(DIRECTORY), options(), Arc::new(disk.clone())).unwrap();
        store.set_vote(Vote::new(1, 1)).await.unwrap();
    });
    let recovered = recover::recover(&as_dyn(&disk), Path::new(DIRECTORY), &options()).unwrap();
    let (end, sequence) = (recovered.offset, recovered.sequence);
    // A frame without records, after a missing frame of 64 bytes.
    let header = FrameHeader {
        sequence: sequence + 2,
        durable: sequence,
        payload_bytes: 0,
        records: 0,
    };
    let mut bytes = disk.contents(&path).unwrap();
    let at = usize::try_from(end).unwrap() + 64;
    bytes[at..at + 32].copy_from_slice(&header.encode(Seed::new(5, 1), end + 64));
    disk.set_contents(&path, &bytes);

    let recovered = recover::recover(&as_dyn(&disk), Path::new(DIRECTORY), &options()).unwrap();
    assert!(recovered.offset == end && recovered.torn.is_some_and(|torn| torn > end + 64));
    recover::repair(&disk, Path::new(DIRECTORY), &recovered).unwrap();
    let recovered = recover::recover(&as_dyn(&disk), Path::new(DIRECTORY), &options()).unwrap();
    assert_eq!((recovered.offset, recovered.torn), (end, None));
}

/// The names and the contents of files are input.
#[test]
fn a_file_with_an_impossible_number_is_no_segment() {
    let disk = SimDisk::new(1);
    disk.set_contents(&super::segment::path(Path::new(DIRECTORY), u64::MAX), &[]);
    let recovered = recover::recover(&as_dyn(&disk), Path::new(DIRECTORY), &options()).unwrap();
    assert_eq!(recovered.segment.number, 1);
}

#[test]
fn a_frame_with_an_impossible_number_is_not_read() {
    let disk = SimDisk::new(1);
    let path = super::segment::path(Path::new(DIRECTORY), 1);
    recover::recover(&as_dyn(&disk), Path::new(DIRECTORY), &options()).unwrap();
    let header = FrameHeader {
        sequence: u64::MAX,
        durable: 0,
        payload_bytes: 0,
        records: 0,
    };
    let mut bytes = disk.contents(&path).unwrap();
    bytes[512..544].copy_from_slice(&header.encode(Seed::new(5, 1), 512));
    disk.set_contents(&path, &bytes);
    let recovered = recover::recover(&as_dyn(&disk), Path::new(DIRECTORY), &options()).unwrap();
    assert_eq!((recovered.offset, recovered.sequence), (512, 0));
}

pub(super) fn as_dyn(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

/// Truncated entries are never returned: from memory, through positions that the writer has not updated yet, or after
/// a restart.
#[test]
fn truncated_entries_are_never_read_again() {
    let disk = SimDisk::new(1);
    block_on(async {
        let (mut store, _handle) = open(Path::new(DIRECTORY), options(), as_dyn(&disk)).unwrap();
        append(&mut store, (0..300).map(|index| entry(index, 100)).collect()).await;
        append(&mut store, (300..400).map(|index| entry(index, 100)).collect()).await;
        store.truncate(Some(log_id(1, 249))).await.unwrap();
        assert_eq!(store.reader().entries(240..).await.unwrap().len(), 10);
        let anew: Vec<Entry> = (250..500)
            .map(|index| Entry {
                log_id: log_id(2, index),
                ..entry(index, 90)
            })
            .collect();
        append(&mut store, anew.clone()).await;
        let read = store.reader().entries(245..).await.unwrap();
        assert_eq!(read.len(), 255);
        assert_eq!(read[5..], anew);
    });
    block_on(async {
        let (store, _handle) = open(Path::new(DIRECTORY), options(), as_dyn(&disk)).unwrap();
        let read = store.reader().entries(..).await.unwrap();
        assert!(
            read.iter()
                .all(|entry| entry.log_id.leader_id.term == 1 + u64::from(entry.log_id.index >= 250))
        );
        assert_eq!(read.len(), 500);
    });
}

/// Old segments are deleted from the first on, which frees their space.
#[test]
fn purging_removes_whole_segments_and_survives_a_restart() {
    let disk = SimDisk::new(1);
    let segments = |disk: &SimDisk| disk.paths().len();
    block_on(async {
        let (mut store, _handle) = open(Path::new(DIRECTORY), options(), as_dyn(&disk)).unwrap();
        store.set_vote(Vote::new(7, 3)).await.unwrap();
        for index in 0..400 {
            append(&mut store, vec![entry(index, 1_000)]).await;
        }
        let before = segments(&disk);
        store.purge_upto(log_id(1, 390)).await.unwrap();
        append(&mut store, vec![entry(400, 10)]).await;
        assert!(
            before >= 7 && segments(&disk) == 2,
            "{before} then {}",
            segments(&disk)
        );
    });
    block_on(async {
        let (store, _handle) = open(Path::new(DIRECTORY), options(), as_dyn(&disk)).unwrap();
        let reader = store.reader();
        assert_eq!(reader.vote(), Some(Vote::new(7, 3)), "the vote was carried on");
        assert_eq!(reader.ends(), (Some(log_id(1, 390)), Some(log_id(1, 400))));
        assert_eq!(store.reader().entries(..).await.unwrap().len(), 10);
    });
}

/// An entry that exceeds the usual segment size gets a segment of its own size. A hostile request must not stop a
/// node, and the settings of nodes may differ.
#[test]
fn an_entry_larger_than_a_segment_gets_a_larger_one() {
    let disk = SimDisk::new(1);
    let (usual, large) = (options().segment_bytes, 300 << 10);
    let sizes: &[usize] = &[100, large, large + 1, 50, 60 << 10, 200];
    let lengths = |disk: &SimDisk| -> Vec<u64> {
        let files = disk.paths().into_iter().filter_map(|path| disk.contents(&path));
        files.map(|file| file.len() as u64).collect()
    };
    block_on(async {
        let (mut store, _handle) = open(Path::new(DIRECTORY), options(), as_dyn(&disk)).unwrap();
        for (index, size) in (0..).zip(sizes) {
            append(&mut store, vec![entry(index, *size)]).await;
        }
    });
    let lengths = lengths(&disk);
    let larger = lengths.iter().filter(|length| **length > large as u64).count();
    assert_eq!(larger, 2, "{lengths:?}");
    assert_eq!(
        lengths.last(),
        Some(&usual),
        "the next ones have the usual size: {lengths:?}"
    );
    block_on(async {
        let (mut store, _handle) = open(Path::new(DIRECTORY), options(), as_dyn(&disk)).unwrap();
        let expected: Vec<Entry> = (0..)
            .zip(sizes)
            .map(|(index, size)| entry(index, *size))
            .collect();
        assert_eq!(store.reader().entries(..).await.unwrap(), expected);
        // No valid request creates such an entry. It is rejected before any of it is written.
        let too_large = vec![entry(6, crate::limits::LARGEST_ENTRY_BYTES + 1)];
        let refused = store.append_entries(too_large, Box::new(|_| {})).await;
        assert!(
            matches!(refused, Err(StorageError::TooLarge { .. })),
            "{refused:?}"
        );
        append(&mut store, vec![entry(6, 10)]).await;
        assert_eq!(store.reader().entries(..).await.unwrap().len(), 7);
    });
}

/// A read stays within its budget, but always returns one entry, however large it is.
#[test]
fn a_limited_read_gives_at_least_one_entry() {
    let disk = SimDisk::new(1);
    block_on(async {
        let mut options = LogOptions::new(5, 16 << 20);
        options.host = Host::Task;
        let (mut store, _handle) = open(Path::new(DIRECTORY), options, as_dyn(&disk)).unwrap();
        append(&mut store, (0..6).map(|index| entry(index, 900 << 10)).collect()).await;
        append(&mut store, vec![entry(6, 5 << 20)]).await;
        assert_eq!(store.reader().some_entries(0..).await.unwrap().len(), 2);
        assert_eq!(store.reader().some_entries(6..).await.unwrap().len(), 1);
        assert_eq!(store.reader().entries(..).await.unwrap().len(), 7);
    });
}

/// Intact bytes are not accepted at another offset, in another segment or in another store. A misdirected or stale
/// write is therefore never read as data.
#[test]
fn frames_and_records_pass_only_where_they_were_written() {
    let header = FrameHeader {
        sequence: 3,
        durable: 2,
        payload_bytes: 40,
        records: 1,
    };
    let mut record = Vec::new();
    put_record(
        &mut record,
        Seed::new(5, 1),
        1_000,
        &Record::Vote(Vote::new(1, 2)),
    );
    for (store, segment, offset) in [(5, 1, 1_000), (5, 1, 1_008), (5, 2, 1_000), (6, 1, 1_000)] {
        let seed = Seed::new(store, segment);
        let here = (store, segment, offset) == (5, 1, 1_000);
        let frame = header.encode(Seed::new(5, 1), 1_000);
        assert_eq!(FrameHeader::decode(&frame, seed, offset).is_ok(), here);
        assert_eq!(RawRecord::check(&record, seed, offset).is_ok(), here);
    }
}

/// Creates the writer of a new log, with the state that it shares.
fn writer(disk: &SimDisk) -> (Writer, Arc<Shared>) {
    let directory = Path::new(DIRECTORY);
    let mut recovered = recover::recover(&as_dyn(disk), directory, &options()).unwrap();
    recover::repair(disk, directory, &recovered).unwrap();
    let shared = Arc::new(Shared::new(std::mem::take(&mut recovered.state)));
    let maker = Maker::new(
        as_dyn(disk),
        directory.to_path_buf(),
        &options(),
        Arc::clone(&shared),
    );
    let preallocator = Preallocator::start(Host::Task, maker, None).unwrap();
    let writer = Writer::start(recovered, Arc::clone(&shared), preallocator).unwrap();
    (writer, shared)
}

/// A leader hands over if its disk stalls, also during a write that no request has caused.
#[test]
fn the_log_is_busy_during_each_of_its_writes() {
    let disk = SimDisk::new(1);
    let (mut writer, shared) = writer(&disk);
    let busy: Arc<Mutex<Vec<bool>>> = Arc::default();
    let (seen, during) = (Arc::clone(&busy), Arc::clone(&shared));
    disk.observe(move |_| {
        let began = Instant::now();
        // The time is measured in microseconds, so it can still be 0.
        while during.busy_for().is_zero() && began.elapsed() < Duration::from_secs(1) {}
        seen.lock().push(!during.busy_for().is_zero());
    });
    let done = Box::new(|outcome: Result<(), std::io::Error>| outcome.unwrap());
    writer.drain(&mut vec![Request::Append {
        entries: vec![entry(0, 10)],
        ticket: 1,
        done,
    }]);
    let writes = busy.lock().len();
    writer.rest();
    let busy = busy.lock().clone();
    assert!(writes > 0 && busy.len() > writes, "{busy:?}");
    assert!(busy.iter().all(|busy| *busy), "{busy:?}");
    assert!(shared.busy_for().is_zero());
}

/// I12: requests queued behind a failed sync are rejected without another disk access.
#[test]
fn the_writer_does_nothing_after_a_failed_sync() {
    let disk = SimDisk::new(1);
    let (mut writer, _) = writer(&disk);

    let outcomes: Arc<Mutex<Vec<bool>>> = Arc::default();
    let request = |index| {
        let outcomes = Arc::clone(&outcomes);
        let done = Box::new(move |outcome: Result<(), std::io::Error>| outcomes.lock().push(outcome.is_ok()));
        vec![Request::Append {
            entries: vec![entry(index, 10)],
            ticket: index + 1,
            done,
        }]
    };
    writer.drain(&mut request(0));
    disk.fail(Operation::Sync, 0, 1, std::io::ErrorKind::Other);
    writer.drain(&mut request(1));
    let changes = disk.counts().changes;
    writer.drain(&mut request(2));
    writer.rest();
    writer.finish();
    assert_eq!(*outcomes.lock(), [true, false, false]);
    assert_eq!(disk.counts().changes, changes);
}

/// The next segment waits for a file descriptor as it does for space. The log then continues.
#[test]
fn a_log_without_a_descriptor_for_its_next_segment_waits_for_one() {
    let disk = SimDisk::new(1);
    let options = LogOptions {
        host: Host::Thread,
        ..options()
    };
    block_on(async {
        let (mut store, handle) = open(Path::new(DIRECTORY), options, Arc::new(disk.clone())).unwrap();
        // One of the segments after the first, each with room for one entry, may already exist.
        disk.run_out_of_descriptors(0, 1);
        for index in 0..4 {
            append(&mut store, vec![entry(index, 40_000)]).await;
        }
        assert!(!handle.is_full());
    });
    assert!(disk.paths().len() > 3, "{:?}", disk.paths());
}

/// The next segment is created in advance. If that fails, it is created again when the log needs it.
#[test]
fn a_log_survives_a_failure_before_it_needs_its_next_segment() {
    let disk = SimDisk::new(1);
    let options = LogOptions {
        host: Host::Thread,
        ..options()
    };
    disk.fail(Operation::Create, 1, 1, std::io::ErrorKind::FileTooLarge);
    block_on(async {
        let (mut store, _handle) = open(Path::new(DIRECTORY), options, Arc::new(disk.clone())).unwrap();
        for index in 0..4 {
            append(&mut store, vec![entry(index, 40_000)]).await;
        }
    });
    assert!(disk.paths().len() > 3, "{:?}", disk.paths());
}

/// The log on disk never names a committed entry that it does not have, and under load it is only one step behind.
#[test]
fn a_commit_index_is_recorded_after_its_entry() {
    let id = |index| Some(log_id(1, index));
    let mut state = State::default();
    assert!(!state.set_committed(id(1), 1));
    assert_eq!(state.take_unrecorded(0, false), None);
    state.set_committed(id(2), 2);
    state.set_committed(id(3), 3);
    assert_eq!(state.take_unrecorded(1, false), Some(id(1)));
    assert_eq!(state.take_unrecorded(2, false), None);
    assert_eq!(state.take_unrecorded(3, true), Some(id(3)));
    assert!(state.set_committed(id(4), 3), "a writer that rests must be woken");
    assert_eq!(state.take_unrecorded(3, true), Some(id(4)));
}

/// A runtime that ends takes the tasks of a node with it, but not the thread that writes the log.
#[test]
fn the_directory_stays_locked_until_the_writer_has_ended() {
    let (disk, path) = (SimDisk::new(1), Path::new("/LOCK"));
    let mut options = options();
    options.host = Host::Thread;
    let (mut store, mut handle) = open(Path::new(DIRECTORY), options, Arc::new(disk.clone())).unwrap();
    handle.hold(Arc::from(disk.lock(path).unwrap()));
    let (go_on, paused) = std::sync::mpsc::channel();
    // The writer calls this on its thread.
    let done = Box::new(move |_| paused.recv().unwrap());
    block_on(store.append_entries(vec![entry(1, 10)], done)).unwrap();
    drop(store);
    assert!(disk.lock(path).is_err(), "the writer still runs");
    go_on.send(()).unwrap();
    block_on(handle.closed());
    assert!(disk.lock(path).is_ok());
}

/// After a power cut at any step, the log has all entries that are not purged.
#[test]
fn large_segments_are_replaced_by_small_ones_and_no_crash_loses_an_entry() {
    let (disk, images) = (SimDisk::new(1), Arc::new(Mutex::new(Vec::new())));
    let entries: Vec<Entry> = (0..20).map(|index| entry(index, 100)).collect();
    block_on(async {
        let (mut store, handle) = open(Path::new(DIRECTORY), options(), as_dyn(&disk)).unwrap();
        append(&mut store, entries.clone()).await;
        assert_eq!(handle.files_bytes(), 128 << 10);
        let taken = Arc::clone(&images);
        disk.observe(move |image| taken.lock().push(image));
        handle.aim_at(16 << 10);
        while handle.replace_large_segments() {
            tokio::task::yield_now().await;
        }
        assert_eq!(handle.files_bytes(), 96 << 10);
        store.purge_upto(log_id(1, 19)).await.unwrap();
        append(&mut store, vec![entry(20, 100)]).await;
        assert_eq!(handle.files_bytes(), 32 << 10);
    });
    let images = std::mem::take(&mut *images.lock());
    assert!(images.len() > 15, "{}", images.len());
    for (image, seed) in images
        .iter()
        .flat_map(|image| (0..8).map(move |seed| (image, seed)))
    {
        let image = image.fork(seed);
        image.power_cut();
        block_on(async {
            let (store, _handle) = open(Path::new(DIRECTORY), options(), as_dyn(&image)).unwrap();
            if store.reader().ends().0.is_none() {
                assert_eq!(store.reader().entries(..20).await.unwrap(), entries);
            } else {
                let first = super::segment::path(Path::new(DIRECTORY), 1);
                assert!(
                    image.contents(&first).is_none(),
                    "a start removes purged segments"
                );
            }
        });
    }
}

#[test]
fn the_ids_of_entries_follow_truncations_and_purges() {
    let mut state = State::default();
    let push = |state: &mut State, term, range: std::ops::Range<u64>| {
        for index in range {
            let entry = Entry {
                log_id: log_id(term, index),
                payload: Payload::Blank,
            };
            state.push(entry, 0, 0).unwrap();
        }
    };
    push(&mut state, 1, 0..3);
    push(&mut state, 2, 3..6);
    push(&mut state, 3, 6..8);
    state.truncate_after(Some(log_id(2, 4)));
    push(&mut state, 4, 5..9);
    assert_eq!(state.term_ends(0, 8), [log_id(1, 2), log_id(2, 4), log_id(4, 8)]);
    state.purge(log_id(2, 3));
    assert_eq!(state.term_ends(4, 8), [log_id(2, 4), log_id(4, 8)]);
    assert_eq!(
        [3, 4, 9].map(|index| state.log_id(index)),
        [None, Some(log_id(2, 4)), None]
    );
    // A snapshot from the leader is ahead of the log.
    state.purge(log_id(5, 20));
    push(&mut state, 5, 21..23);
    assert_eq!(state.term_ends(21, 22), [log_id(5, 22)]);
}

/// I18: this is why a start reads the unused part of the last segment.
#[test]
fn frames_after_a_long_gap_of_zeros_are_found() {
    let (disk, directory) = (SimDisk::new(1), Path::new(DIRECTORY));
    let large = LogOptions {
        segment_bytes: 4 << 20,
        ..options()
    };
    block_on(async {
        let (mut store, _handle) = open(directory, large, as_dyn(&disk)).unwrap();
        for index in 0..30 {
            append(&mut store, vec![entry(index, 100_000)]).await;
        }
    });
    let last = recover::recover(&as_dyn(&disk), directory, &options())
        .unwrap()
        .segment;
    let mut bytes = disk.contents(&last.path).unwrap();
    let header = FrameHeader::decode(&bytes[512..544], last.seed, 512).unwrap();
    let second = 544 + usize::try_from(header.payload_bytes).unwrap();
    bytes[second..second + (2 << 20)].fill(0);
    disk.set_contents(&last.path, &bytes);
    let refused = recover::recover(&as_dyn(&disk), directory, &options());
    assert!(
        matches!(refused, Err(StorageError::Corrupt { .. })),
        "{refused:?}"
    );
}
