//! Generated log entries, replies and snapshots. They begin with the committed bytes of every format.

use bytes::Bytes;
use concord_checks::fuzz::{Fuzz, Measure};
use concord_core::machine::Restorer as _;
use concord_core::request::Request;
use concord_core::*;

use crate::codec::golden;

const FILES: [&str; 10] = [
    "codec-v1.hex",
    "data-plane-v1.hex",
    "index-v1.hex",
    "packed-v1.hex",
    "policy-v1.hex",
    "query-v1.hex",
    "restore-v1.hex",
    "snapshot-v1.hex",
    "subscription-v1.hex",
    "version-v2.hex",
];
/// Much more than requests of this length need. A packed value is unpacked in steps.
const MEMORY_MAX: u64 = 64 << 20;
const MEASURE: Measure = |attempt| allocation_counter::measure(attempt).bytes_max;
/// After so many entries, the store begins anew. Otherwise the last ones would run on a large one.
const ENTRIES: u64 = 500;

/// Returns the committed bytes that `is_valid` accepts.
fn samples(is_valid: impl Fn(&Bytes) -> bool) -> Vec<Vec<u8>> {
    let all = FILES.into_iter().flat_map(golden::read);
    let valid = all.filter(|(_, bytes)| is_valid(&Bytes::from(bytes.clone())));
    let samples: Vec<Vec<u8>> = valid.map(|(_, bytes)| bytes).collect();
    assert!(!samples.is_empty());
    samples
}

/// I3: apply is total, whatever the bytes of a request are.
#[test]
fn any_request_is_applied_or_rejected() {
    let requests = samples(|bytes| Request::decode(bytes).is_ok());
    let (mut store, mut index) = (Store::empty(), 0);
    Fuzz::new("requests", requests)
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            let request = Bytes::copy_from_slice(input);
            if index % ENTRIES == 0 {
                store = Store::empty();
            }
            for opens in [index % ENTRIES == 0, false] {
                index += 1;
                let group = Group {
                    session: SessionId::new(1),
                    opens,
                    acked_below: index,
                    first_sequence: index,
                    requests: vec![request.clone()],
                };
                let meta = Meta {
                    index: LogIndex::new(index),
                    term: Term::new(1),
                };
                let proposed_at = Timestamp::new(index);
                let replies = store.apply(
                    meta,
                    &Batch {
                        proposed_at,
                        groups: vec![group],
                    },
                );
                assert_eq!(replies.len(), 1);
            }
            Request::decode(&request).is_ok()
        });
}

#[test]
fn any_bytes_are_a_reply_a_batch_or_refused() {
    let replies = samples(|bytes| Reply::decode(bytes).is_ok() || Batch::decode(bytes).is_ok());
    Fuzz::new("replies and batches", replies)
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            let bytes = Bytes::copy_from_slice(input);
            let found = [Reply::decode(&bytes).is_ok(), Batch::decode(&bytes).is_ok()];
            found.contains(&true)
        });
}

/// A restored state must be readable as a whole.
#[test]
fn any_snapshot_is_restored_or_refused() {
    let restored = |bytes: &Bytes| {
        let mut restorer = Store::restorer();
        restorer.feed(bytes).ok()?;
        restorer.finish().ok()
    };
    let snapshots = samples(|bytes| restored(bytes).is_some());
    Fuzz::new("snapshots", snapshots)
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            let Some(store) = restored(&Bytes::copy_from_slice(input)) else {
                return false;
            };
            let view = store.view();
            for record in view.records(&KeyRange::all(), Direction::Ascending) {
                let _ = record.to_record();
            }
            let again: Vec<Bytes> = Store::snapshot(&view).collect();
            let mut restorer = Store::restorer();
            again.iter().all(|chunk| restorer.feed(chunk).is_ok()) && restorer.finish().is_ok()
        });
}
