//! Keeps huge pages away from a command that keeps running. A node decides anew, once it knows its data.
//!
//! The allocator spreads a small heap over several pages of 2 MiB, and all of their memory is then resident. The setting
//! belongs to the process and is inherited, so each start of another program must go through [`with_original`].

use std::sync::{Mutex, PoisonError};

/// Whether this module has switched them off.
static IS_SUSPENDED: Mutex<bool> = Mutex::new(false);

/// Switches huge pages off, unless `MIMALLOC_ALLOW_THP=0` or the parent process has done that.
pub(crate) fn suspend() {
    let mut is_suspended = IS_SUSPENDED.lock().unwrap_or_else(PoisonError::into_inner);
    *is_suspended |= are_allowed() && allow(false);
}

/// Returns to the setting with which this process has started.
pub(crate) fn restore() {
    let mut is_suspended = IS_SUSPENDED.lock().unwrap_or_else(PoisonError::into_inner);
    if std::mem::take(&mut *is_suspended) {
        allow(true);
    }
}

/// Calls a function that starts a process, which inherits the original setting.
pub(crate) fn with_original<T>(spawn: impl FnOnce() -> T) -> T {
    // The lock keeps another thread from switching them off during this start.
    let is_suspended = IS_SUSPENDED.lock().unwrap_or_else(PoisonError::into_inner);
    if !*is_suspended {
        return spawn();
    }
    allow(true);
    let spawned = spawn();
    allow(false);
    spawned
}

#[cfg(target_os = "linux")]
fn are_allowed() -> bool {
    rustix::thread::transparent_huge_pages_are_disabled() == Ok(false)
}

/// Returns whether the system has accepted the setting.
#[cfg(target_os = "linux")]
fn allow(are_allowed: bool) -> bool {
    rustix::thread::disable_transparent_huge_pages(!are_allowed).is_ok()
}

/// Only Linux gives a process huge pages by itself.
#[cfg(not(target_os = "linux"))]
const fn are_allowed() -> bool {
    false
}

#[cfg(not(target_os = "linux"))]
const fn allow(_: bool) -> bool {
    false
}
