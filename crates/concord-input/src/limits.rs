//! The limits of input.

/// The largest file that is read whole: settings, contexts, secrets and certificates.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
