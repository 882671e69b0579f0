//! Verifies the records of a running log, as the next start would.

use super::scan::Scanner;
use super::segment::HEADER_BYTES;
use super::state::{Kept, Shared};
use crate::storage_error::StorageError;

/// A part of the log that cannot be read.
#[derive(Debug)]
pub(crate) struct Unreadable {
    pub(crate) error: StorageError,
    /// The number of its segment.
    pub(crate) segment: u64,
}

impl Shared {
    /// Reads everything that was written, and returns the first part that cannot be read.
    pub(super) fn verify(&self) -> Result<(), Unreadable> {
        let segments: Vec<Kept> = self.state.lock().segments.values().cloned().collect();
        for kept in segments {
            verify(&kept).map_err(|error| Unreadable {
                error,
                segment: kept.segment.number,
            })?;
        }
        Ok(())
    }
}

fn verify(kept: &Kept) -> Result<(), StorageError> {
    let mut scanner = Scanner::new(kept.segment.clone(), kept.written);
    let mut offset = HEADER_BYTES;
    while offset < kept.written {
        offset = match scanner.frame(offset)? {
            Ok(frame) => frame.end,
            Err(what) => return Err(StorageError::corrupt(&kept.segment.path, offset, what)),
        };
    }
    Ok(())
}
