//! The allocator of the program `concord`: mimalloc without large pages. The program sets the options that depend on
//! its memory itself.
//!
//! A block above 64 KiB gets a page of its own. With large pages, each thread would keep 4 MiB for each size class up to
//! 512 KiB. On Linux, `allocator.c` also saves the huge page of a table that a small process hardly uses.

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use mimalloc::MiMalloc;
