//! The queue for password hashes: fair by address, and slow for those who guess.
//!
//! ```text
//!   place in the queue ──> line of user and address ──> delay ──> line of the address ──> turn ──> hash
//! ```
//!
//! A hash takes tens of milliseconds of a processor and 19 MiB, and clients without rights can ask for it. So only a
//! few are computed at once. Each line lets as many requests pass as there are turns. Addresses therefore alternate,
//! however many requests each of them has waiting.
//!
//! Wrong passwords delay only the same name from the same address. A delay by name alone would let a stranger lock a
//! user out. The delay comes before the check, because a guesser would not wait for a late answer. It is the same
//! whether the user exists or not.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{mem, thread};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::error::{Error, ErrorKind};
use crate::limits::PASSWORDS_WAITING_MAX;
use crate::requests::compression::blocking;
use crate::requests::rates::shares::{Share, Shares, is_fair};

/// The number of wrong passwords from which further attempts are delayed.
const FAILURES_FREE: u32 = 3;

/// The first delay. It doubles with each further failure.
const DELAY_MIN: Duration = Duration::from_millis(250);

/// The longest delay. It is below the timeouts of clients, so the right password still gets through.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// Failures are remembered for this time at least, unless there are more than [`FAILURES_KEPT`].
const FAILURES_KEPT_FOR: Duration = Duration::from_secs(600);

/// The number of names and addresses with failures, in each of two generations.
const FAILURES_KEPT: usize = 8_192;

/// Where a request comes from. `None`: from this process, or from an administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Source(Option<IpAddr>);

impl Source {
    /// One host usually has a whole IPv6 network of 64 bits, which is therefore one source.
    pub(super) fn of(address: Option<IpAddr>) -> Self {
        Self(address.map(|address| match address.to_canonical() {
            IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
            v4 @ IpAddr::V4(_) => v4,
        }))
    }
}

/// A source, and the hash of the name that it tries.
type Pair = (Source, u64);

/// The result of the check of a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Right,
    /// With the number of wrong passwords in a row for this name from this address.
    Wrong(u32),
}

/// The result of a login, for metrics.
#[derive(Clone, Copy, Debug)]
pub(super) enum LoginResult {
    Ok,
    WrongPassword,
    Rejected,
}

/// The computation of password hashes.
#[derive(Debug)]
pub(in crate::requests::service) struct Passwords {
    places: Shares<Source>,
    pairs: Lines<Pair>,
    sources: Lines<Source>,
    /// One permit for each hash that is computed.
    turns: Arc<Semaphore>,
    failures: Mutex<Failures>,
    names: RandomState,
    results: [AtomicU64; 3],
    /// The logins that this node is extending.
    pub(super) extending: Shares<[u8; 32]>,
}

impl Passwords {
    /// Allows a quarter of the processors, but at least one, to compute hashes.
    pub(in crate::requests::service) fn new() -> Self {
        let processors = thread::available_parallelism().map_or(1, usize::from);
        Self::with_turns((processors / 4).max(1))
    }

    fn with_turns(turns: usize) -> Self {
        Self {
            places: Shares::new(),
            pairs: Lines::new(turns),
            sources: Lines::new(turns),
            turns: Arc::new(Semaphore::new(turns)),
            failures: Mutex::new(Failures::new(Instant::now())),
            names: RandomState::new(),
            results: Default::default(),
            extending: Shares::new(),
        }
    }

    /// Takes a place in the queue. Keep it until the hash is computed.
    pub(super) fn place(&self, source: Source) -> Result<Share<Source>, Error> {
        let place = self
            .places
            .take(source, |held, total| is_fair(held, PASSWORDS_WAITING_MAX - total));
        place.ok_or_else(|| busy(ErrorKind::Overloaded))
    }

    /// Checks a password, after the delay for earlier failures.
    pub(super) async fn check(
        &self,
        source: Source,
        name: &str,
        deadline: Instant,
        is_right: impl FnOnce() -> bool + Send + 'static,
    ) -> Result<Verdict, Error> {
        let pair = (source, self.names.hash_one(name));
        let waiting = async {
            let passed = self.pairs.pass(pair).await;
            loop {
                let begun = self.failures.lock().begin(pair, Instant::now());
                match begun {
                    Ok(()) => return passed,
                    Err(until) => sleep_until(until).await,
                }
            }
        };
        let _passed = timeout_at(deadline, waiting)
            .await
            .map_err(|_| busy(ErrorKind::Timeout))?;
        let is_right = self.compute(source, deadline, is_right).await?;
        Ok(self.failures.lock().end(pair, is_right, Instant::now()))
    }

    /// Computes something with a hash on a blocking thread.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        source: Source,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let waiting = async {
            let passed = self.sources.pass(source).await;
            (passed, Arc::clone(&self.turns).acquire_owned().await)
        };
        let turn = timeout_at(deadline, waiting)
            .await
            .map_err(|_| busy(ErrorKind::Timeout))?;
        blocking(move || {
            // The turn ends with the work, also if the request has been cancelled.
            let _turn = turn;
            work()
        })
        .await
    }

    pub(super) fn count(&self, result: LoginResult) {
        if let Some(count) = self.results.get(result as usize) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of logins for each [`LoginResult`], in its order.
    pub(super) fn counts(&self) -> [u64; 3] {
        self.results.each_ref().map(|count| count.load(Ordering::Relaxed))
    }
}

fn busy(kind: ErrorKind) -> Error {
    Error::new(kind, "too many passwords are being checked: try again")
}

/// A line for each key, which lets a few requests pass at a time, in the order of their arrival.
#[derive(Debug)]
struct Lines<K> {
    width: usize,
    of: Mutex<HashMap<K, Weak<Semaphore>>>,
}

impl<K: Eq + Hash> Lines<K> {
    fn new(width: usize) -> Self {
        let of = Mutex::default();
        Self { width, of }
    }

    /// Waits in the line of a key. The next request can pass when the result is dropped.
    async fn pass(&self, key: K) -> Option<OwnedSemaphorePermit> {
        self.line(key).acquire_owned().await.ok()
    }

    fn line(&self, key: K) -> Arc<Semaphore> {
        let mut lines = self.of.lock();
        if let Some(line) = lines.get(&key).and_then(Weak::upgrade) {
            return line;
        }
        // Each request in a line has a place, so this removes about half at least.
        if lines.len() >= 2 * PASSWORDS_WAITING_MAX {
            lines.retain(|_, line| line.strong_count() > 0);
        }
        let line = Arc::new(Semaphore::new(self.width));
        lines.insert(key, Arc::downgrade(&line));
        line
    }
}

/// Recent wrong passwords, in two generations. The older one is dropped when the newer one is full or old.
#[derive(Debug)]
struct Failures {
    newer: HashMap<Pair, Failed>,
    older: HashMap<Pair, Failed>,
    newer_since: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Failed {
    count: u32,
    next_at: Instant,
}

impl Failures {
    fn new(now: Instant) -> Self {
        Self {
            newer: HashMap::new(),
            older: HashMap::new(),
            newer_since: now,
        }
    }

    /// Begins an attempt, or returns the time until which it must wait.
    fn begin(&mut self, pair: Pair, now: Instant) -> Result<(), Instant> {
        if self.newer.len() >= FAILURES_KEPT || now >= self.newer_since + FAILURES_KEPT_FOR {
            (self.older, self.newer_since) = (mem::take(&mut self.newer), now);
        }
        match self.newer.get_mut(&pair).or_else(|| self.older.get_mut(&pair)) {
            Some(failed) if now < failed.next_at => return Err(failed.next_at),
            // Parallel attempts wait for this one.
            Some(failed) => failed.next_at = now + delay_after(failed.count),
            None => {}
        }
        Ok(())
    }

    fn end(&mut self, pair: Pair, is_right: bool, now: Instant) -> Verdict {
        let before = self.newer.remove(&pair).or(self.older.remove(&pair));
        if is_right {
            return Verdict::Right;
        }
        let count = before.map_or(1, |failed| failed.count.saturating_add(1));
        let next_at = now + delay_after(count);
        self.newer.insert(pair, Failed { count, next_at });
        Verdict::Wrong(count)
    }
}

fn delay_after(failures: u32) -> Duration {
    failures
        .checked_sub(FAILURES_FREE)
        .map_or(Duration::ZERO, |more| {
            DELAY_MIN
                .saturating_mul(2_u32.saturating_pow(more))
                .min(DELAY_MAX)
        })
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    fn from(address: &str) -> Source {
        Source::of(address.parse().ok())
    }

    /// Returns the milliseconds that a check takes.
    async fn wait_ms(passwords: &Passwords, address: &str, name: &str, is_right: bool) -> u128 {
        let began = Instant::now();
        let deadline = began + Duration::from_secs(5);
        let verdict = passwords
            .check(from(address), name, deadline, move || is_right)
            .await;
        assert_eq!(verdict.unwrap() == Verdict::Right, is_right);
        began.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn wrong_passwords_delay_only_their_name_from_their_address() {
        let passwords = Passwords::with_turns(1);
        for expected in [0, 0, 0, 250, 500, 1_000, 1_000] {
            assert_eq!(wait_ms(&passwords, "192.0.2.1", "joe", false).await, expected);
        }
        assert_eq!(wait_ms(&passwords, "192.0.2.2", "joe", true).await, 0);
        assert_eq!(wait_ms(&passwords, "192.0.2.1", "ann", true).await, 0);
        assert_eq!(wait_ms(&passwords, "192.0.2.1", "joe", true).await, 1_000);
        assert_eq!(wait_ms(&passwords, "192.0.2.1", "joe", true).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn parallel_guesses_are_no_faster() {
        let passwords = Passwords::with_turns(1);
        let deadline = Instant::now() + Duration::from_secs(5);
        let guesses = (0..100).map(|_| passwords.check(from("192.0.2.1"), "joe", deadline, || false));
        assert_eq!(join_all(guesses).await.iter().flatten().count(), 9);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_queue_of_one_address_does_not_delay_another() {
        let (passwords, order) = (Passwords::with_turns(1), Arc::new(Mutex::new(Vec::new())));
        let deadline = Instant::now() + Duration::from_secs(5);
        let held = Arc::clone(&passwords.turns).acquire_owned().await;
        let addresses = ["192.0.2.1"; 20].into_iter().chain(["192.0.2.2"]);
        let checks = addresses.map(|address| {
            let order = Arc::clone(&order);
            passwords.compute(from(address), deadline, move || order.lock().push(address))
        });
        futures::join!(join_all(checks), async { drop(held) });
        assert_eq!(order.lock()[..3], ["192.0.2.1", "192.0.2.2", "192.0.2.1"]);
    }

    #[tokio::test]
    async fn one_network_takes_half_of_the_places() {
        let passwords = Passwords::with_turns(1);
        let places =
            (0..PASSWORDS_WAITING_MAX).map(|host| passwords.place(from(&format!("2001:db8::{host:x}"))));
        let places: Vec<_> = places.flatten().collect();
        assert_eq!(places.len(), PASSWORDS_WAITING_MAX / 2);
        assert!(passwords.place(from("2001:db8:0:1::1")).is_ok());
        assert_eq!(from("::ffff:192.0.2.1"), from("192.0.2.1"));
    }
}
