//! A value of which each thread has its own, so that threads do not write to the same cache line.

use std::sync::OnceLock;

use parking_lot::Mutex;

/// Further threads share the shards, so memory does not grow with the number of threads.
const SHARDS_MAX: usize = 64;

/// Processors fetch cache lines in pairs.
#[derive(Debug)]
#[repr(align(128))]
struct Padded<T>(T);

type Slot<T> = OnceLock<Box<Padded<T>>>;

/// One `T` for each thread that has asked for it. Threads can share one, so a `T` needs atomics or a lock.
#[derive(Debug)]
pub struct Sharded<T>(OnceLock<Box<[Slot<T>]>>);

impl<T> Default for Sharded<T> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

impl<T> Sharded<T> {
    /// Returns the shard of this thread, and creates it at the first call.
    #[inline]
    pub fn own_or(&self, create: impl FnOnce() -> T) -> &T {
        let slots = self
            .0
            .get_or_init(|| (0..SHARDS_MAX).map(|_| OnceLock::new()).collect());
        let slot = slots.get(own_number()).expect("each number has a slot");
        &slot.get_or_init(|| Box::new(Padded(create()))).0
    }

    /// Returns the shard of this thread, if it exists.
    #[inline]
    pub(crate) fn own(&self) -> Option<&T> {
        Some(&self.0.get()?.get(own_number())?.get()?.0)
    }

    /// Returns all shards, also those of threads that have ended.
    pub fn all(&self) -> impl Iterator<Item = &T> {
        let slots = self.0.get().into_iter().flatten();
        slots.filter_map(|slot| Some(&slot.get()?.0))
    }
}

/// For each number of a shard, how many running threads have it.
static THREADS: Mutex<[usize; SHARDS_MAX]> = Mutex::new([0; SHARDS_MAX]);

/// The number of a thread's shard. It is free again when the thread ends, so short threads use few shards.
struct Number(usize);

impl Number {
    fn least_used() -> Self {
        let mut threads = THREADS.lock();
        let least = threads.iter_mut().enumerate().min_by_key(|(_, count)| **count);
        let (number, count) = least.expect("there are shards");
        *count += 1;
        Self(number)
    }
}

impl Drop for Number {
    fn drop(&mut self) {
        if let Some(count) = THREADS.lock().get_mut(self.0) {
            *count -= 1;
        }
    }
}

#[inline]
fn own_number() -> usize {
    thread_local! {
        static OWN: Number = Number::least_used();
    }
    // A thread that is ending shares the first shard.
    OWN.try_with(|number| number.0).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn shards_are_bounded_and_lose_no_count() {
        const CALLERS: usize = SHARDS_MAX + 6;
        let counts = Sharded::<AtomicUsize>::default();
        assert!(counts.own().is_none());
        let all_run = Barrier::new(CALLERS);
        std::thread::scope(|scope| {
            for _ in 0..CALLERS {
                scope.spawn(|| {
                    counts
                        .own_or(AtomicUsize::default)
                        .fetch_add(1, Ordering::Relaxed);
                    all_run.wait();
                });
            }
        });
        let counts: Vec<_> = counts.all().map(|count| count.load(Ordering::Relaxed)).collect();
        assert_eq!(counts.iter().sum::<usize>(), CALLERS);
        assert!((2..=SHARDS_MAX).contains(&counts.len()), "{counts:?}");
    }
}
