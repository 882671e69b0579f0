//! Reads small parts several at once, because each request to a bucket takes tens of milliseconds.

use std::collections::VecDeque;

use super::part::Content;
use super::{Archive, Part};
use crate::backups::backup::concurrently;
use crate::storage_error::StorageError;

/// The most bytes of the parts that are read before they are needed.
const AHEAD_BYTES: u64 = 1 << 20;

/// The parts that were read, and not taken yet.
#[derive(Default)]
pub(super) struct ReadAhead(VecDeque<(Part, Result<Content, StorageError>)>);

impl ReadAhead {
    /// Returns the content of a part. The caller expects to need the `later` ones next.
    pub(super) fn read<'a>(
        &mut self,
        archive: &Archive,
        part: &Part,
        later: impl IntoIterator<Item = &'a Part>,
    ) -> Result<Content, StorageError> {
        if self.0.front().is_none_or(|(next, _)| next != part) {
            let mut bytes: u64 = 0;
            let small = later.into_iter().take_while(|part| {
                bytes = bytes.saturating_add(part.bytes);
                bytes <= AHEAD_BYTES
            });
            let parts = std::iter::once(*part).chain(small.copied());
            let parts: Vec<Part> = parts.take(archive.target.opened_at_once().max(1)).collect();
            self.0.clear();
            self.0.extend(concurrently(&*archive.target, &parts, |part| {
                (*part, archive.read_part(part))
            }));
        }
        self.0.pop_front().expect("the first one is this part").1
    }
}
