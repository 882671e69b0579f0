//! Internal properties: which watchers are woken, how much memory they hold, and that no mark is lost.

use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use concord_core::ids::Revision;
use concord_query::watch::{Filter, Selector};

use super::shared_filter::SharedFilters;
use super::slot::{Due, Slot};

/// Marks and takes run at the same time. Every marked revision is taken, in order. If a watcher finds no mark, there is
/// no change for it up to the revision that it checked.
#[test]
fn no_mark_is_lost_between_routing_and_reading() {
    const LAST: u64 = 200_000;
    let filter = Filter::new(Selector::all());
    let shared_filter = SharedFilters::default().join(&filter);
    let slot = Slot::new(1, filter, shared_filter);
    let routed = AtomicU64::new(1);
    let concerns = |revision: u64| revision % 7 < 2;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut from = 2;
            // Batches of different lengths, as apply makes them.
            for length in (1..9).cycle() {
                let upto = (from + length).min(LAST);
                for revision in (from..=upto).filter(|revision| concerns(*revision)) {
                    slot.mark(Revision::new(revision), Revision::new(revision));
                }
                routed.store(upto, Ordering::Release);
                slot.wake();
                if upto == LAST {
                    return;
                }
                from = upto + 1;
            }
        });
        let (mut seen, mut covered) = (0_u64, 1_u64);
        while covered < LAST {
            let upto = routed.load(Ordering::Acquire);
            match slot.take(Revision::new(upto), Waker::noop()) {
                Due::Between(first, last) => {
                    let (first, last) = (first.get(), last.get());
                    assert!(first <= last && last <= upto);
                    let skipped = (covered + 1..first).find(|revision| concerns(*revision));
                    assert_eq!(skipped, None, "a revision was passed over");
                    let missed = (last + 1..=upto).find(|revision| concerns(*revision));
                    assert_eq!(missed, None, "a change after the last revision was missed");
                    seen += (first.max(covered + 1)..=last)
                        .filter(|revision| concerns(*revision))
                        .count() as u64;
                }
                Due::Nothing => {
                    let missed = (covered + 1..=upto).find(|revision| concerns(*revision));
                    assert_eq!(missed, None, "a change was not reported");
                }
                Due::Closed => panic!("the slot was closed"),
            }
            covered = covered.max(upto);
        }
        assert_eq!(
            seen,
            (2..=LAST).filter(|revision| concerns(*revision)).count() as u64
        );
    });
    assert!(matches!(
        slot.take(Revision::new(LAST), Waker::noop()),
        Due::Nothing
    ));
    let status = slot.status(Revision::new(LAST), Revision::new(LAST));
    assert_eq!((status.lag, status.revision), (0, Revision::new(LAST)));
}

#[test]
fn the_lag_includes_revisions_that_are_not_routed_yet() {
    let filter = Filter::new(Selector::all());
    let shared_filter = SharedFilters::default().join(&filter);
    let slot = Slot::new(1, filter, shared_filter);
    let (routed, latest) = (Revision::new(5), Revision::new(8));
    let idle = slot.status(routed, latest);
    assert_eq!((idle.lag, idle.revision), (0, routed));
    slot.mark(Revision::new(1), routed);
    let behind = slot.status(routed, latest);
    assert_eq!((behind.lag, behind.revision), (8, Revision::new(0)));
}
