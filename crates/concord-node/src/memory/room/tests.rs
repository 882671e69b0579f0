//! Tests of the budget. All tests of a process share it, so these run one after the other.

use std::future::pending;
use std::pin::pin;

use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::*;
use crate::limits::{BODY_FREE_BYTES, BODY_SMALL_BYTES, BODY_STALL_TIMEOUT, STREAM_BYTES};

const MIB: usize = 1 << 20;

/// Sets a budget with 24 MiB for answers, 16 MiB for bodies and for work, and 4 MiB for each of the other parts.
async fn budget() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::const_new(());
    let alone = ALONE.lock().await;
    set_budget(64 * MIB);
    alone
}

fn holding(bytes: usize) -> Upload {
    let mut upload = Upload::default();
    upload.hold(bytes).unwrap();
    upload
}

#[tokio::test]
async fn the_parts_add_up_to_a_budget_that_follows_the_memory() {
    let _alone = budget().await;
    assert_eq!(usage().iter().map(|part| part.bytes_max).sum::<usize>(), 64 * MIB);
    for (memory, budget) in [(3 << 30, 512 * MIB), (64 << 20, 32 * MIB), (1 << 40, 2_048 * MIB)] {
        assert_eq!(
            concord_core::memory::MemoryPlan::of(memory).requests_bytes,
            budget as u64
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_answer_waits_for_room_and_a_small_one_does_not() {
    let _alone = budget().await;
    let large = 12 * MIB;
    let (entered, first) = scope(enter(large)).await;
    entered.unwrap();
    let (entered, second) = scope(enter(large)).await;
    entered.unwrap();
    let (small, place) = scope(enter(ANSWER_SMALL_BYTES)).await;
    assert!(small.is_ok() && place.is_none());
    enter(large).await.expect("this answer is not sent");
    let mut third = pin!(scope(enter(large)));
    assert!(futures::poll!(&mut third).is_pending() && is_scarce());
    assert_eq!(third.await.0.unwrap_err().kind(), ErrorKind::Overloaded);
    assert!(!is_scarce());
    // The first answer turned out to be small.
    let first = Seat::fit(first, 2_000);
    assert_eq!(ANSWERS.used(), large + 2_000);
    scope(enter(large / 2)).await.0.unwrap();
    drop((first, second));
    // A part of a stream keeps its reservation as long as any of its bytes are referenced.
    let part = seat(large).await.unwrap().hold(Bytes::from_static(b"part"));
    let rest = part.slice(3..);
    drop(part);
    assert_eq!(ANSWERS.used(), large);
    drop(rest);
    assert_eq!(ANSWERS.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_exists_already_counts_beyond_the_budget() {
    let _alone = budget().await;
    let made = [20 * MIB; 2].map(|bytes| Seat::fit(None, bytes));
    assert!(is_scarce());
    let mut next = pin!(seat(MIB));
    assert!(futures::poll!(&mut next).is_pending());
    drop(made);
    assert!(next.await.is_some());
}

#[tokio::test(start_paused = true)]
async fn bodies_of_any_size_take_turns_and_small_ones_pass_them() {
    let _alone = budget().await;
    let request = async |bytes| {
        let mut upload = Upload::default();
        upload.reserve(bytes).await?;
        upload.finish(bytes).await?;
        assert!(BODIES.used() <= bytes.max(16 * MIB), "{}", BODIES.used());
        holding(BODY_SMALL_BYTES).finish(BODY_SMALL_BYTES).await?;
        enter(100 * MIB).await?;
        tokio::task::yield_now().await;
        Ok::<_, Error>(())
    };
    let requests = [64, 8, 8, 15, 64, 8].map(|size| scope(request(size * MIB)).map(|(done, _)| done));
    futures::future::try_join_all(requests).await.unwrap();
    assert_eq!(usage().map(|part| part.bytes), [0; 5]);
}

#[tokio::test(start_paused = true)]
async fn a_body_does_not_wait_if_it_could_stop_others() {
    let _alone = budget().await;
    let (mut partly_read, _other) = (holding(8 * MIB), holding(8 * MIB));
    let grown = scope(partly_read.reserve(16 * MIB)).now_or_never().unwrap().0;
    assert_eq!(grown.unwrap_err().kind(), ErrorKind::Overloaded);
    let mut new = Upload::default();
    assert!(
        scope_on(Some(0), new.reserve(MIB))
            .now_or_never()
            .unwrap()
            .0
            .is_err()
    );
    assert!(scope(new.reserve(MIB)).now_or_never().is_none());
    // Small bodies have their own part, and the smallest need none.
    let small: Vec<_> = (0..64).map(|_| holding(BODY_SMALL_BYTES)).collect();
    assert!(new.hold(BODY_SMALL_BYTES).is_err());
    new.hold(BODY_FREE_BYTES).unwrap();
    drop(small);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_body_keeps_its_memory_until_another_needs_it() {
    let _alone = budget().await;
    let mut stalled = holding(16 * MIB);
    let mut stall = pin!(stalled.next(0, pending::<()>()));
    assert!(
        tokio::time::timeout(10 * BODY_STALL_TIMEOUT, &mut stall)
            .await
            .is_err()
    );
    let (began, mut other) = (Instant::now(), Upload::default());
    let (cut, (reserved, _)) = tokio::join!(stall, scope(other.reserve(MIB)));
    assert_eq!(cut.unwrap_err().kind(), ErrorKind::Timeout);
    reserved.unwrap();
    assert!(began.elapsed() <= BODY_STALL_TIMEOUT);
}

#[tokio::test]
async fn the_stranger_that_uses_most_gives_way_and_then_the_oldest() {
    let _alone = budget().await;
    let with = |requests| {
        let mut stranger = Stranger::default();
        stranger.weigh(requests, 0);
        stranger
    };
    let is_displaced = |stranger: &Stranger| stranger.displaced().now_or_never().is_some();
    let all = 4 * MIB / STREAM_BYTES;
    let (oldest, flood) = (with(1), with(all - 1));
    let mut logins: Vec<_> = (1..all).map(|_| with(1)).collect();
    assert!(is_displaced(&flood) && !is_displaced(&oldest));
    logins.push(with(1));
    assert!(is_displaced(&oldest) && !logins.iter().any(is_displaced));
    drop((oldest, flood, logins));
    assert_eq!(WITHOUT_TOKEN.used(), 0);
}

#[test]
fn exports_are_bounded_in_number() {
    let running: Vec<_> = (0..EXPORTS_MAX).map(|_| export().unwrap()).collect();
    assert_eq!(export().unwrap_err().kind(), ErrorKind::Overloaded);
    drop(running);
    drop(export().unwrap());
}
