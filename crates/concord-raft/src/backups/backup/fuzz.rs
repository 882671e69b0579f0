//! Generated backups: damaged files, and files with valid checksums around any content.

use std::path::Path;
use std::sync::Arc;

use concord_checks::fuzz::{Fuzz, Measure};
use concord_core::Store;
use concord_core::machine::Machine;

use super::{BackupFile, header};
use crate::limits;
use crate::storage::block_file::{BlockWriter, Head};
use crate::storage::sim_disk::SimDisk;

const MEASURE: Measure = |attempt| allocation_counter::measure(attempt).bytes_max;
/// A damaged block can announce the largest size. The chunk is then read, and only a valid one is decompressed.
const MEMORY_MAX: u64 = 3 * limits::SNAPSHOT_CHUNK_BYTES as u64;
const PATH: &str = "/backup";

/// Returns a file with a header and one chunk. `None`: they are too large for a file.
fn file(header: &[u8], chunk: &[u8]) -> Option<Vec<u8>> {
    let head = Head::new(header::KIND, header).ok()?;
    let mut file = Vec::new();
    let mut writer = BlockWriter::start(header::KIND, &head, PATH.into(), &mut file);
    writer.chunk(chunk, &mut file).ok()?;
    writer.finish(&mut file);
    Some(file)
}

fn is_restored(file: &[u8]) -> bool {
    let disk = SimDisk::new(1);
    disk.set_contents(Path::new(PATH), file);
    let opened = BackupFile::open(Arc::new(disk), Path::new(PATH));
    opened.and_then(|file| file.machine::<Store>(|_| {})).is_ok()
}

/// The header and the state of an empty store.
fn contents() -> (Vec<u8>, Vec<u8>) {
    let mut header = vec![0; 16 + 5 * 8];
    header.extend_from_slice(b"\x050.1.0\x01\x04keys\0\0\0\0\0\0\0\0");
    let state = Store::snapshot(&Store::empty().view()).next().unwrap();
    (header, state.to_vec())
}

#[test]
fn any_backup_file_is_restored_or_refused() {
    let (header, state) = contents();
    let whole = file(&header, &state).unwrap();
    Fuzz::new("backup files", [whole])
        .memory(MEMORY_MAX, MEASURE)
        .run(is_restored);
}

/// The first byte of the input is the length of the header.
#[test]
fn any_backup_with_valid_checksums_is_restored_or_refused() {
    let (header, state) = contents();
    let length = u8::try_from(header.len()).unwrap();
    let sample = [&[length][..], &header, &state].concat();
    Fuzz::new("backup contents", [sample])
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            let split = input
                .split_first()
                .and_then(|(length, rest)| rest.split_at_checked(usize::from(*length)));
            let file = split.and_then(|(header, state)| file(header, state));
            file.is_some_and(|file| is_restored(&file))
        });
}
