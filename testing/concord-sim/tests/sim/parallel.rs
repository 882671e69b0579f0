//! Runs seeds on all processors. Each run stays in one thread.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// Calls `run` for the numbers from 0 on, until it returns `false`.
pub(crate) fn each(run: impl Fn(u64) -> bool + Sync) {
    let next = AtomicU64::new(0);
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| while run(next.fetch_add(1, Ordering::Relaxed)) {});
        }
    });
}

/// Returns the lowest number below `end` for which `find` returns a result, and this result. It does not depend on the
/// number of processors.
#[cfg(concord_mutants)]
pub(crate) fn first<T: Send>(end: u64, find: impl Fn(u64) -> Option<T> + Sync) -> Option<(u64, T)> {
    let found: std::sync::Mutex<Option<(u64, T)>> = std::sync::Mutex::new(None);
    let lowest = AtomicU64::new(end);
    each(|number| {
        if number >= lowest.load(Ordering::Relaxed) {
            return false;
        }
        if let Some(result) = find(number) {
            lowest.fetch_min(number, Ordering::Relaxed);
            let mut found = found.lock().expect("no thread panics while it holds the result");
            if found.as_ref().is_none_or(|(other, _)| number < *other) {
                *found = Some((number, result));
            }
        }
        true
    });
    found
        .into_inner()
        .expect("no thread panics while it holds the result")
}
