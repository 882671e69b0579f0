//! The token bucket for the reads of one tenant.
//!
//! A thread of a busy tenant borrows some reads at once, and spends them without a clock or a shared lock. Two rules keep
//! the rate:
//!
//! - A loan stays part of the bucket's level until it is settled, so a refill cannot replace it. The tenant never gets
//!   more than its rate.
//! - All loans are settled before a read is refused. No read is lost with a thread that has gone idle.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::sharded::Sharded;

/// One read, in millionths, so that each microsecond refills a bucket exactly.
const READ: u64 = 1_000_000;

/// The retry time for tenants with a rate of zero, the same as for writes.
pub(super) const NEVER_MS: u64 = 60_000;

/// A loan has one read for so many that the tenant has made in this second. So a slow tenant gets no loans.
const READS_FOR_ONE_LENT: u64 = 1_024;
const LOAN_READS_MAX: u64 = 256;

/// The remaining reads of a tenant. Each call states the quota `max`, in reads a second.
#[derive(Debug)]
pub(super) struct Bucket {
    /// Locked before any loan.
    ledger: Mutex<Ledger>,
    loans: Sharded<Mutex<Loan>>,
}

#[derive(Clone, Copy, Debug)]
struct Ledger {
    /// The quota of the last refill, and of all loans.
    max: u64,
    /// The level at `filled_at`, in millionths of a read.
    level: u64,
    filled_at: Instant,
    /// The sum of the sizes of all loans.
    lent: u64,
    /// The reads since `counted_from`, which is at most a second before the last one.
    recent: u64,
    counted_from: Instant,
}

#[derive(Debug, Default)]
struct Loan {
    max: u64,
    size: u64,
    unspent: u64,
}

impl Bucket {
    /// Returns a bucket that is full under any quota.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            ledger: Mutex::new(Ledger {
                max: 0,
                level: u64::MAX,
                filled_at: now,
                lent: 0,
                recent: 0,
                counted_from: now,
            }),
            loans: Sharded::default(),
        }
    }

    /// Takes one read. If there is none, returns the milliseconds until the next one.
    #[inline]
    pub(super) fn spend(&self, max: u64, now: impl FnOnce() -> Instant) -> Result<(), u64> {
        if self.loans.own().is_some_and(|loan| loan.lock().spend(max)) {
            return Ok(());
        }
        self.spend_shared(max, now())
    }

    fn spend_shared(&self, max: u64, now: Instant) -> Result<(), u64> {
        if max == 0 {
            return Err(NEVER_MS);
        }
        let mut ledger = self.ledger.lock();
        let has_other_quota = ledger.max != max;
        ledger.fill(max, now);
        if let Some(own) = self.loans.own() {
            ledger.settle(own);
        }
        if ledger.lent > 0 && (has_other_quota || ledger.available() == 0) {
            self.loans.all().for_each(|loan| ledger.settle(loan));
        }
        let Some(level) = ledger.level.checked_sub(READ) else {
            return Err((READ - ledger.level).div_ceil(max).div_ceil(1_000));
        };
        ledger.level = level;
        let size = ledger.lend(now);
        if size > 0 {
            *self.loans.own_or(Mutex::default).lock() = Loan {
                max,
                size,
                unspent: size,
            };
        }
        Ok(())
    }

    /// Returns the number of reads that are certainly possible now. Loans count as spent.
    pub(super) fn left(&self, max: u64, now: Instant) -> u64 {
        let mut ledger = *self.ledger.lock();
        ledger.fill(max, now);
        ledger.available()
    }

    /// Settles all loans, and returns whether the bucket equals a new one.
    pub(super) fn is_full(&self, now: Instant) -> bool {
        let mut ledger = self.ledger.lock();
        let max = ledger.max;
        ledger.fill(max, now);
        self.loans.all().for_each(|loan| ledger.settle(loan));
        ledger.level == max.saturating_mul(READ)
    }
}

impl Ledger {
    fn fill(&mut self, max: u64, now: Instant) {
        let elapsed_us = now.saturating_duration_since(self.filled_at).as_micros();
        let elapsed_us = u64::try_from(elapsed_us).unwrap_or(u64::MAX);
        // `max` reads a second are `max` millionths a microsecond.
        let level = self.level.saturating_add(elapsed_us.saturating_mul(max));
        self.level = level.min(max.saturating_mul(READ));
        self.max = max;
        // The fraction of a microsecond counts for the next refill.
        self.filled_at += Duration::from_micros(elapsed_us);
    }

    /// Returns the number of reads in the bucket that are not lent.
    const fn available(&self) -> u64 {
        (self.level / READ).saturating_sub(self.lent)
    }

    /// Ends a loan, and takes its spent reads from the bucket. Call it after the refill, because they may be recent.
    fn settle(&mut self, loan: &Mutex<Loan>) {
        let loan = std::mem::take(&mut *loan.lock());
        let spent = loan.size - loan.unspent;
        self.lent -= loan.size;
        self.level = self.level.saturating_sub(spent * READ);
        self.recent += spent;
    }

    /// Counts a read, and returns the size of the loan for its thread.
    fn lend(&mut self, now: Instant) -> u64 {
        if now.saturating_duration_since(self.counted_from) >= Duration::from_secs(1) {
            self.counted_from = now;
            self.recent = 0;
        }
        self.recent += 1;
        let wanted = (self.recent / READS_FOR_ONE_LENT).min(LOAN_READS_MAX);
        let size = wanted.min(self.available());
        self.lent += size;
        size
    }
}

impl Loan {
    /// Takes one read, if the loan has one and was made under this quota.
    #[inline]
    const fn spend(&mut self, max: u64) -> bool {
        if self.max != max || self.unspent == 0 {
            return false;
        }
        self.unspent -= 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// A rate at which threads get loans.
    const BUSY: u64 = 20_000;

    fn after(start: Instant, us: u64) -> Instant {
        start + Duration::from_micros(us)
    }

    /// Returns how many of so many reads are granted while the clock stands still.
    fn granted(bucket: &Bucket, max: u64, now: Instant, reads: u64) -> u64 {
        (0..reads)
            .map(|_| u64::from(bucket.spend(max, || now).is_ok()))
            .sum()
    }

    #[test]
    fn a_bucket_holds_a_second_and_fills_with_the_clock() {
        let start = Instant::now();
        let bucket = Bucket::new(start);
        for left in (0..4).rev() {
            assert_eq!(bucket.spend(4, || start), Ok(()));
            assert_eq!(bucket.left(4, start), left);
        }
        assert_eq!(bucket.spend(4, || start), Err(250));
        assert_eq!(bucket.spend(4, || after(start, 249_999)), Err(1));
        assert_eq!(bucket.spend(4, || after(start, 250_000)), Ok(()));
        assert_eq!(bucket.spend(4, || after(start, 250_000)), Err(250));
        assert_eq!(bucket.left(4, after(start, 9_000_000)), 4);
    }

    /// D-SEC-8: a tenant that reads continuously gets exactly its rate, however short the intervals are.
    #[test]
    fn d_sec_8_asking_often_gives_neither_more_nor_less() {
        for (step_ns, max) in [(700, 1_000), (1_500, 1_000), (333_333, 10), (7_000, BUSY)] {
            let start = Instant::now();
            let bucket = Bucket::new(start);
            let mut now = start;
            let mut granted = 0;
            while now.duration_since(start) < Duration::from_millis(500) {
                granted += u64::from(bucket.spend(max, || now).is_ok());
                now += Duration::from_nanos(step_ns);
            }
            let expected = max + max / 2;
            assert!(expected.abs_diff(granted) <= 1, "{step_ns} {max}: {granted}");
        }
    }

    #[test]
    fn nothing_is_granted_of_nothing_and_another_quota_counts_at_once() {
        let now = Instant::now();
        let bucket = Bucket::new(now);
        assert_eq!(bucket.spend(0, || after(now, 5_000_000)), Err(NEVER_MS));
        assert_eq!(bucket.spend(2, || now), Ok(()));
        assert_eq!(bucket.left(1_000, now), 1, "raising it gives nothing at once");
        assert_eq!(bucket.spend(u64::MAX, || after(now, 10)), Ok(()));
        assert_eq!(bucket.spend(0, || after(now, 20)), Err(NEVER_MS));
    }

    #[test]
    fn threads_together_get_exactly_the_rate() {
        let now = Instant::now();
        let bucket = Bucket::new(now);
        let total: u64 = std::thread::scope(|scope| {
            let threads = [(); 4].map(|()| scope.spawn(|| granted(&bucket, BUSY, now, BUSY)));
            threads.into_iter().map(|thread| thread.join().unwrap()).sum()
        });
        assert_eq!(total, BUSY);
    }

    /// Returns a bucket of which this thread has spent about half, and holds a loan with several reads.
    fn with_loan(now: Instant) -> (Bucket, u64) {
        let bucket = Bucket::new(now);
        let mut spent = granted(&bucket, BUSY, now, BUSY / 2);
        while bucket.loans.own().unwrap().lock().unspent < 5 {
            spent += granted(&bucket, BUSY, now, 1);
        }
        (bucket, spent)
    }

    #[test]
    fn one_thread_gets_what_an_idle_one_has_borrowed() {
        let now = Instant::now();
        let (bucket, spent) = with_loan(now);
        let rest = std::thread::scope(|scope| scope.spawn(|| granted(&bucket, BUSY, now, BUSY)).join());
        assert_eq!(spent + rest.unwrap(), BUSY);
        assert_eq!(granted(&bucket, BUSY, now, 10), 0);
    }

    #[test]
    fn a_loan_does_not_enlarge_a_later_burst() {
        let now = Instant::now();
        let (bucket, _) = with_loan(now);
        let burst = granted(&bucket, BUSY, after(now, 9_000_000), 2 * BUSY);
        assert!((BUSY - BUSY / 1_000..=BUSY).contains(&burst), "{burst}");
    }

    #[test]
    fn a_loan_ends_with_its_quota() {
        let now = Instant::now();
        let (bucket, _) = with_loan(now);
        assert_eq!(granted(&bucket, 0, now, 10), 0);
        assert!(granted(&bucket, 2, now, 10) <= 2);
    }

    #[test]
    fn most_reads_of_a_busy_tenant_use_neither_the_clock_nor_the_shared_lock() {
        let now = Instant::now();
        let bucket = Bucket::new(now);
        let shared = Cell::new(0);
        for _ in 0..100_000 {
            let clock = || {
                shared.update(|count| count + 1);
                now
            };
            assert_eq!(bucket.spend(1_000_000, clock), Ok(()));
        }
        assert!(shared.get() < 7_000, "{}", shared.get());
    }
}
