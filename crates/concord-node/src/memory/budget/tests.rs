//! The budget of a node with 512 MiB and a full store.

use std::time::Duration;

use concord_core::{Command, Key, Lifetime, Machine as _, Store, Value};
use futures::FutureExt as _;

use super::writes::Admission;
use super::*;

fn full() -> Budget {
    let budget = Budget::new(Some(512 * MIB), || 144 * MIB);
    budget.set_members(3);
    budget
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(1)
}

fn put(budget: &Budget, bytes: usize) -> Option<Admission> {
    let command = Command::Put {
        key: Key::new("k").unwrap(),
        value: Value::binary(vec![0_u8; bytes]).into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    };
    budget.admission(&command, &Store::empty().view())
}

#[tokio::test(start_paused = true)]
async fn a_replay_delays_only_the_largest_writes() {
    let budget = full();
    let mut replay = budget.try_reserve("the replay", 144 * MIB).unwrap();
    let refused = replay.resize(145 * MIB).unwrap_err();
    assert!(
        refused
            .message()
            .contains("needs 145 MiB of memory, and this node can spare 144 MiB")
    );
    assert!(put(&budget, 4 << 10).is_none());
    drop(put(&budget, 6 << 20).unwrap().reserve(soon()).await.unwrap());
    let large = put(&budget, 16 << 20).unwrap();
    assert_eq!(
        large.reserve(soon()).await.unwrap_err().kind(),
        ErrorKind::Overloaded
    );
    let mut waiting = large.reserve(soon()).boxed();
    assert!((&mut waiting).now_or_never().is_none() && budget.is_wanted());
    drop(replay);
    let write = waiting.await.unwrap();
    assert!(budget.reserve("the replay", 100 * MIB, soon()).await.is_err());
    drop(write);
    assert_eq!(
        (budget.used_bytes(), budget.is_wanted(), budget.refused()),
        (0, false, 3)
    );
}

#[tokio::test(start_paused = true)]
async fn old_views_take_the_memory_of_replays_and_of_the_largest_writes() {
    let budget = full();
    let replay = budget.try_reserve("the replay", 100 * MIB).unwrap();
    budget.set_old_views(100 * MIB);
    assert!(budget.is_wanted() && budget.used_bytes() == 200 * MIB);
    drop(replay);
    assert!(!budget.is_wanted() && budget.try_reserve("the replay", 45 * MIB).is_err());
    drop(put(&budget, 6 << 20).unwrap().reserve(soon()).await.unwrap());
    let large = put(&budget, 30 << 20).unwrap();
    let mut waiting = large.reserve(soon()).boxed();
    assert!((&mut waiting).now_or_never().is_none());
    budget.set_old_views(MIB);
    assert!(waiting.now_or_never().unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_a_write_applies_after_compression() {
    let budget = full();
    assert_eq!(budget.write_bytes_max(&Store::empty().view(), 0), 20 * MIB);
    let empty = Budget::new(Some(512 * MIB), || 0);
    empty.set_members(3);
    assert_eq!(empty.write_bytes_max(&Store::empty().view(), 0), 20 * MIB);
    let write = put(&budget, 30 << 20).unwrap();
    let refused = write.pass(vec![0_u8; 30 << 20].into(), write.reserve(soon()).await.unwrap());
    assert_eq!(
        refused.err().map(|error| error.kind()),
        Some(ErrorKind::ValueTooLarge)
    );
    let passed = write.pass(vec![0_u8; 100].into(), write.reserve(soon()).await.unwrap());
    assert_eq!(budget.used_bytes(), budget.total_bytes());
    drop(passed);
    assert_eq!(budget.used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_undo_is_forgotten() {
    let (undos, name) = (Undos::default(), ([concord_core::Revision::EMPTY; 2], None));
    undos.begin(name.clone(), None).unwrap();
    assert!(undos.find(&name).is_some());
    tokio::time::advance(2 * crate::limits::UNDO_PAUSE_MAX).await;
    tokio::task::yield_now().await;
    assert!(undos.find(&name).is_none());
}
