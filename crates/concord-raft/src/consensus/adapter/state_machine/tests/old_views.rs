//! Clients overwrite a store while a reader has an old view of it. The node has 128 MiB, and 16 MiB fit twice.

use concord_core::error::ErrorKind;
use concord_core::memory::MemoryPlan;
use concord_core::{Command, Key, Lifetime, Value};

use super::*;
use crate::storage::old_views::STALL_MAX;

const MEMORY: u64 = 128 << 20;
/// The number of values in a full store, and in one that just fits twice.
const FULL: u64 = 40;
const COPYABLE: u64 = 28;

/// Writes one value, and compacts the history before it.
async fn put(machine: &mut StateMachine<Store>, number: u64) {
    let put = Command::Put {
        key: Key::new(format!("{number:02}")).unwrap(),
        value: Value::binary(vec![7_u8; 500_000]).into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    };
    let revision = machine.machine.get_mut().view().revision();
    let requests = [Command::Compact { revision }, put].map(|command| {
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        Bytes::from(bytes)
    });
    let index = machine.applied.unwrap().index + 1;
    let group = |opens, requests| concord_core::batch::Group {
        session: SessionId::new(u128::from(index)),
        opens,
        acked_below: 1,
        first_sequence: 1,
        requests,
    };
    let mut bytes = Vec::new();
    Batch {
        proposed_at: Timestamp::new(index),
        groups: vec![group(true, Vec::new()), group(false, requests.into())],
    }
    .encode(&mut bytes);
    let entry = Entry {
        log_id: log_id(1, index),
        payload: Payload::Normal(EncodedBatch::new(Bytes::from(bytes))),
    };
    apply(machine, vec![entry]).await.unwrap();
}

async fn filled(values: u64) -> StateMachine<Store> {
    let mut machine = bench().machine;
    machine.files.store.note_memory_bytes(Some(MEMORY));
    apply(&mut machine, vec![membership(0, &[1])]).await.unwrap();
    for number in 0..values {
        put(&mut machine, number).await;
    }
    machine
}

fn reader(machine: &mut StateMachine<Store>, yields: Yields) -> OldChunks {
    let (view, plan) = (machine.machine.get_mut().view(), Some(MemoryPlan::of(MEMORY)));
    match yields {
        Yields::Apply => machine
            .files
            .chunks::<Store>(&machine.old_views, "the snapshot", &view),
        Yields::Reader => machine.old_views.read::<Store>("the backup", &view, yields, plan),
    }
}

fn assert_within_plan(machine: &mut StateMachine<Store>) {
    let store_bytes = Store::size_of(&machine.machine.get_mut().view()).unwrap();
    let kept = *machine.old_views.subscribe().borrow();
    // Apply looks before each entry, so one value may be beyond the bound.
    let bound = MemoryPlan::of(MEMORY).old_views_bytes(store_bytes) + 700_000;
    assert!(kept <= bound, "{kept} bytes are kept, and {bound} are free");
}

/// The last keys are overwritten first, so that reading frees nothing of what they replace.
#[tokio::test(start_paused = true)]
async fn writes_advance_with_a_slow_snapshot_and_stay_within_the_plan() {
    let mut machine = filled(FULL).await;
    let expected: Vec<_> = Store::snapshot(&machine.machine.get_mut().view()).collect();
    let (mut chunks, mut read, mut paces) = (reader(&mut machine, Yields::Apply), Vec::new(), Vec::new());
    for number in (0..FULL).rev() {
        let mut writing = Box::pin(put(&mut machine, number));
        let before = read.len();
        while tokio::time::timeout(STALL_MAX / 2, &mut writing).await.is_err() {
            read.push(chunks.next().unwrap().unwrap());
        }
        drop(writing);
        paces.push(read.len() - before);
        assert_within_plan(&mut machine);
    }
    assert!(paces.iter().take(10).all(|chunks| *chunks == 0), "{paces:?}");
    assert_eq!(paces.iter().max(), Some(&1), "{paces:?}");
    read.extend(chunks.map(Result::unwrap));
    assert!(read == expected);
    assert_eq!(*machine.old_views.subscribe().borrow(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_silent_reader_loses_its_view_and_only_a_local_one_delays_writes() {
    for (yields, delay) in [(Yields::Reader, Duration::ZERO), (Yields::Apply, STALL_MAX)] {
        let (mut machine, began) = (filled(FULL).await, Instant::now());
        let mut chunks = reader(&mut machine, yields);
        for number in 0..FULL {
            put(&mut machine, number).await;
            assert_within_plan(&mut machine);
        }
        assert_eq!(began.elapsed(), delay);
        assert_eq!(*machine.old_views.subscribe().borrow(), 0);
        // A caller that reads on must not find an end.
        for _ in 0..2 {
            assert_eq!(chunks.next().unwrap().unwrap_err().kind(), ErrorKind::Overloaded);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fits_twice_keeps_a_whole_view_without_a_wait() {
    for yields in [Yields::Reader, Yields::Apply] {
        let (mut machine, began) = (filled(COPYABLE).await, Instant::now());
        let mut chunks = reader(&mut machine, yields);
        for number in (0..COPYABLE).cycle().take(60) {
            put(&mut machine, number).await;
        }
        assert!(*machine.old_views.subscribe().borrow() > 16 << 20);
        assert!(began.elapsed().is_zero() && chunks.all(|chunk| chunk.is_ok()));
    }
}
