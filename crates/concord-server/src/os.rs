//! What differs between operating systems in the process of a node.
//!
//! `unix` and `windows` have the same items. The first says what they do, the second how Windows differs.

#[cfg(target_os = "linux")]
mod allocator;
pub(crate) mod daemon;
#[cfg(target_os = "linux")]
mod huge_pages;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
pub(crate) use self::allocator::{fit_allocator, fit_allocator_to};
#[cfg(target_os = "linux")]
pub(crate) use self::huge_pages::wait_for_much_data as delay_huge_pages;
#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;

/// Only Linux reports a limit for the memory of a process.
#[cfg(not(target_os = "linux"))]
pub(crate) fn fit_allocator() {}

/// Only on Linux does the program configure its allocator.
#[cfg(not(target_os = "linux"))]
pub(crate) fn fit_allocator_to(_: Option<u64>) {}

/// Only Linux gives a process huge pages by itself.
#[cfg(not(target_os = "linux"))]
pub(crate) fn delay_huge_pages(_: &std::path::Path) -> std::future::Ready<()> {
    std::future::ready(())
}
