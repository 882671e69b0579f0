//! Generated logs: records with valid checksums, and damaged files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use concord_checks::fuzz::{Fuzz, Measure};

use super::record::{ALIGNMENT, RawRecord, Record, Seed, put, put_record};
use super::tests::{DIRECTORY, append, as_dyn, block_on, entry, options};
use super::{Inventory, open, recover};
use crate::storage::sim_disk::SimDisk;
use crate::types::{Membership, Payload, Peer, Vote, log_id};

const MEASURE: Measure = |attempt| allocation_counter::measure(attempt).bytes_max;
/// A record is small, and a recovery reads in pieces of 1 MiB.
const RECORD_MEMORY_MAX: u64 = 4 << 20;
const LOG_MEMORY_MAX: u64 = 32 << 20;

/// The first byte of the input is the kind of the record.
#[test]
fn any_record_with_a_valid_checksum_is_read_or_refused() {
    let seed = Seed::new(5, 1);
    let peer = Peer {
        address: "10.0.0.1:4100".to_owned(),
        store_id: 1,
    };
    let mut with_members = entry(3, 0);
    with_members.payload =
        Payload::Membership(Membership::new(vec![[1].into()], BTreeMap::from([(1, peer)])).unwrap());
    let records = [
        Record::Entry(entry(2, 10)),
        Record::Entry(with_members),
        Record::Vote(Vote::new(2, 1)),
        Record::Committed(Some(log_id(1, 2))),
        Record::Purge(log_id(1, 2)),
        Record::Carried(super::record::Carried::default()),
        Record::End,
    ];
    let samples = records.map(|record| {
        let mut bytes = Vec::new();
        put_record(&mut bytes, seed, 8, &record);
        // Length, kind, version, reserved, checksum, body.
        let (kind, body) = (bytes[4], bytes.split_off(12));
        [&[kind][..], &body].concat()
    });
    Fuzz::new("log records", samples)
        .memory(RECORD_MEMORY_MAX, MEASURE)
        .run(|input| {
            let Some((kind, body)) = input.split_first() else {
                return false;
            };
            let mut bytes = Vec::new();
            put(&mut bytes, seed, 8, *kind, |out| out.extend_from_slice(body));
            let record = RawRecord::check(&bytes, seed, 8).unwrap();
            let _ = record.entry_index();
            record.decode().is_ok()
        });
}

/// I18: a damaged log is refused, or it is whole after its repair.
#[test]
fn any_log_file_is_recovered_or_refused() {
    let disk = SimDisk::new(1);
    block_on(async {
        let (mut store, _handle) = open(Path::new(DIRECTORY), options(), Arc::new(disk.clone())).unwrap();
        store.set_vote(Vote::new(1, 1)).await.unwrap();
        for first in [1, 4, 7] {
            append(
                &mut store,
                (first..first + 3).map(|index| entry(index, 20)).collect(),
            )
            .await;
        }
    });
    let path = super::segment::path(Path::new(DIRECTORY), 1);
    let whole = disk.contents(&path).unwrap();
    let used = whole.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let sample = &whole[..used.next_multiple_of(ALIGNMENT)];
    Fuzz::new("log files", [sample])
        .memory(LOG_MEMORY_MAX, MEASURE)
        .run(|input| {
            let image = disk.fork(1);
            let mut bytes = input.to_vec();
            bytes.resize(whole.len().max(input.len()), 0);
            image.set_contents(&path, &bytes);
            let inventory = Inventory::take(Path::new(DIRECTORY), options().store_id, &image).unwrap();
            assert!(
                inventory
                    .indexes(0)
                    .all(|index| inventory.entry(index).unwrap().is_some())
            );
            let recover = || recover::recover(&as_dyn(&image), Path::new(DIRECTORY), &options());
            let Ok(recovered) = recover() else {
                return false;
            };
            recover::repair(&image, Path::new(DIRECTORY), &recovered).unwrap();
            let again = recover().unwrap();
            assert_eq!((again.offset, again.torn), (recovered.offset, None));
            true
        });
}
