//! Reservations of the keys that a transaction reads. While one lasts, the handle's other writes to these keys wait.
//!
//! A write that reads nothing never has a conflict, so it never takes a turn, and can starve a transaction. A
//! reservation gives only fairness: every wait has a deadline. Its holder waits only for earlier reservations, and never
//! for a turn, so there is no deadlock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use concord_auth::{Permission, Permissions, Place, Request as _};
use concord_core::command::Command;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::futures::TaskLocalFuture;
use tokio::time::{Instant, timeout_at};

use crate::range_set::RangeSet;

tokio::task_local! {
    /// Whether the current closure belongs to a transaction with a reservation. Its writes would wait for itself.
    static IS_EXEMPT: bool;
}

/// The reservations of a handle and its clones.
#[derive(Default)]
pub(crate) struct Reservations {
    /// The number of reservations, so that a write needs no lock while there is none.
    count: AtomicUsize,
    list: Mutex<List>,
}

#[derive(Default)]
struct List {
    next_number: u64,
    /// The channel of a reservation closes when it ends.
    by_number: BTreeMap<u64, (RangeSet, watch::Sender<()>)>,
}

/// A reservation, until it is dropped.
pub(crate) struct Reservation<'a> {
    all: &'a Reservations,
    number: u64,
}

impl Reservations {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    /// Reserves these keys, and waits for the earlier reservations of any of them.
    pub(crate) async fn reserve(&self, keys: RangeSet, deadline: Instant) -> Reservation<'_> {
        let (copy, number): (RangeSet, _) = (keys.iter().cloned().collect(), {
            let mut list = self.list.lock();
            let number = list.next_number;
            list.next_number += 1;
            list.by_number.insert(number, (keys, watch::Sender::new(())));
            self.count.store(list.by_number.len(), Ordering::Relaxed);
            number
        });
        let own = Reservation { all: self, number };
        self.wait(Some(&own), |other| copy.overlaps(other), deadline)
            .await;
        own
    }

    /// Waits for the present reservations whose keys `is_affected` selects. The holder of `own` waits only for earlier
    /// ones. Returns whether there was one.
    pub(crate) async fn wait(
        &self,
        own: Option<&Reservation<'_>>,
        is_affected: impl Fn(&RangeSet) -> bool,
        deadline: Instant,
    ) -> bool {
        if self.is_empty() || IS_EXEMPT.try_with(|is_exempt| *is_exempt).unwrap_or(false) {
            return false;
        }
        let before = own.map_or_else(|| self.list.lock().next_number, |own| own.number);
        let last = || {
            let list = self.list.lock();
            let mut earlier = list.by_number.range(..before).rev();
            earlier.find_map(|(_, (keys, end))| is_affected(keys).then(|| end.subscribe()))
        };
        let mut has_waited = false;
        while let Some(mut end) = last() {
            has_waited = true;
            if timeout_at(deadline, end.changed()).await.is_err() {
                break;
            }
        }
        has_waited
    }

    /// Delays a write to reserved keys for up to half of its timeout. Returns the rest of the timeout.
    pub(crate) async fn delay(&self, command: &Command, timeout: Duration) -> Duration {
        let began = Instant::now();
        self.wait(None, |keys| writes_into(command, keys), began + timeout / 2)
            .await;
        timeout.saturating_sub(began.elapsed()).max(timeout / 2)
    }
}

/// Returns whether a command can write or delete one of these keys.
pub(crate) fn writes_into(command: &Command, keys: &RangeSet) -> bool {
    let mut is_found = false;
    command.demands(&mut |place, needs| {
        is_found |= !Permissions::of(&[Permission::Read]).covers(needs)
            && match place {
                Place::Key(key) => keys.around(key).is_some(),
                Place::Range(range) => keys.last_in(range).is_some(),
                Place::Anywhere | Place::Cluster => false,
            };
    });
    is_found
}

impl Reservation<'_> {
    /// Runs the closure of a transaction that has this reservation, or none.
    pub(crate) fn scope<F: Future>(own: Option<&Self>, closure: F) -> TaskLocalFuture<bool, F> {
        IS_EXEMPT.scope(own.is_some(), closure)
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut list = self.all.list.lock();
        list.by_number.remove(&self.number);
        self.all.count.store(list.by_number.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use concord_core::key::{Key, KeyRange};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_write_into_a_reservation_waits_and_it_keeps_half_of_its_timeout() {
        let (all, timeout) = (Reservations::default(), Duration::from_secs(4));
        let delete = |key: &'static str| Command::DeleteMany {
            keys: vec![Key::new(key).unwrap()],
        };
        let (inside, outside) = (delete("a:1"), delete("b:1"));
        let keys = RangeSet::from_iter([KeyRange::prefix("a:")]);
        let held = all.reserve(keys, Instant::now()).await;
        assert_eq!(all.delay(&outside, timeout).await, timeout);
        assert_eq!(all.delay(&inside, timeout).await, timeout / 2);
        let own = Reservation::scope(Some(&held), all.delay(&inside, timeout));
        assert_eq!(own.await, timeout);
        let (left, ()) = tokio::join!(all.delay(&inside, timeout), async move { drop(held) });
        assert!(left == timeout && all.is_empty());
    }
}
