//! Generated snapshot files: damaged ones, and ones with valid checksums around any header.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use concord_checks::fuzz::{Fuzz, Measure};

use super::format::{self, KIND};
use super::{SnapshotHeader, SnapshotStore};
use crate::limits;
use crate::storage::block_file::{BlockWriter, Head};
use crate::storage::sim_disk::SimDisk;
use crate::types::{Membership, Peer, StoredMembership, log_id};

const MEASURE: Measure = |attempt| allocation_counter::measure(attempt).bytes_max;
/// A damaged block can announce the largest size.
const MEMORY_MAX: u64 = 3 * limits::SNAPSHOT_CHUNK_BYTES as u64;
const PATH: &str = "/snapshots/1.snap";

/// Returns a file with this header. `None`: the header is too large.
fn file(header: &[u8]) -> Option<Vec<u8>> {
    let head = Head::new(KIND, header).ok()?;
    let mut file = Vec::new();
    let mut writer = BlockWriter::start(KIND, &head, PATH.into(), &mut file);
    writer.chunk(b"a chunk", &mut file).ok()?;
    writer.finish(&mut file);
    Some(file)
}

fn is_read(file: &[u8]) -> bool {
    let disk = SimDisk::new(1);
    disk.set_contents(Path::new(PATH), file);
    let store = SnapshotStore::as_is(Path::new("/snapshots"), Arc::new(disk));
    let opened = store.open_file(Path::new(PATH));
    opened.and_then(|file| file.verify()).is_ok()
}

/// The input is tried as a file, and as the header of a file.
#[test]
fn any_snapshot_file_is_read_or_refused() {
    let peer = |id| Peer {
        address: format!("node-{id}:4100"),
        store_id: u128::from(id),
    };
    let peers: BTreeMap<u64, Peer> = (1..=3).map(|id| (id, peer(id))).collect();
    let members = Membership::new(vec![[1, 2].into(), [2, 3].into()], peers).unwrap();
    let header = SnapshotHeader {
        cluster_id: 7,
        last_log_id: Some(log_id(2, 9)),
        membership: StoredMembership::new(Some(log_id(1, 1)), members),
    };
    let header = format::encode_header(&header).unwrap().body().to_vec();
    Fuzz::new("snapshot files", [file(&header).unwrap(), header])
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| is_read(input) | file(input).is_some_and(|file| is_read(&file)));
}
