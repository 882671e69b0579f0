//! Patches: new cells for a leaf that views share, added without a copy of the leaf or of the nodes above it.
//!
//! ```text
//!   page:     | a 1 | b 1 | c 1 |          patches:  (b, number 7, 2)  (b, number 9, 3)  free  free
//!
//!   a view that has seen 6 patches reads b = 1, one that has seen 8 reads b = 2, and the writer reads b = 3
//! ```
//!
//! Each place for a patch is written once. The patches of a tree are numbered, and a view ignores those with a higher
//! number than it has seen. So a view never changes (I15), although its leaves do.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::panic::{RefUnwindSafe, UnwindSafe};
use core::sync::atomic::{AtomicU32, Ordering};

use spin::Once;

use super::digest::matches;

/// The number of patches of a leaf. The next write copies the leaf, and moves them into its page.
pub(super) const PATCHES: usize = 4;

/// The patches that a tree has seen: those with this or a lower number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Seen(u64);

impl Seen {
    pub(super) const NONE: Self = Self(0);

    /// Returns the number of the next patch, unless all numbers are used.
    pub(super) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }
}

/// The patches of a leaf, oldest first.
#[derive(Default)]
#[repr(C)]
pub(super) struct Patches {
    /// One byte for each patch: its slot plus one. A read of another slot needs nothing else.
    slots: AtomicU32,
    /// The cell of each patch, followed by its number. Only the writer sets one, so no thread ever waits.
    cells: [Once<Box<[u8]>>; PATCHES],
}

// A patch is complete before it becomes visible, so a panic leaves none half written.
impl UnwindSafe for Patches {}
impl RefUnwindSafe for Patches {}

/// A copy has no patches. The tree that copies a leaf has moved those that it sees into the page, and must not get others.
impl Clone for Patches {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Patches {
    fn slots(&self) -> [u8; PATCHES] {
        self.slots.load(Ordering::Acquire).to_le_bytes()
    }

    /// Returns whether there are no patches, visible or not.
    pub(super) fn is_empty(&self) -> bool {
        self.slots() == [0; PATCHES]
    }

    /// Returns the cell of a patch, if `seen` includes it.
    fn cell(patch: &Once<Box<[u8]>>, seen: Seen) -> Option<&[u8]> {
        let (cell, number) = patch.get()?.split_last_chunk()?;
        (Seen(u64::from_le_bytes(*number)) <= seen).then_some(cell)
    }

    /// Returns the newest cell of `slot` that `seen` includes.
    #[inline]
    pub(super) fn newest(&self, slot: usize, seen: Seen) -> Option<&[u8]> {
        let mut candidates = matches(self.slots.load(Ordering::Acquire).into(), mark(slot));
        while let Some(newest) = candidates.checked_ilog2() {
            if let Some(cell) = Self::cell(self.cells.get(newest as usize)?, seen) {
                return Some(cell);
            }
            candidates ^= 1 << newest;
        }
        None
    }

    /// Returns the slots and cells that `seen` includes, oldest first.
    pub(super) fn upto(&self, seen: Seen) -> impl Iterator<Item = (usize, &[u8])> {
        let patches = self.slots().into_iter().zip(&self.cells);
        patches.map_while(move |(slot, patch)| {
            Some((usize::from(slot.checked_sub(1)?), Self::cell(patch, seen)?))
        })
    }

    /// Adds a patch. Returns `false` if there is no free place. Only one tree may call this for a leaf.
    pub(super) fn add(&self, slot: usize, cell: &[u8], number: Seen) -> bool {
        let slots = self.slots.load(Ordering::Acquire);
        let used = (u32::BITS - slots.leading_zeros()).div_ceil(8);
        let Some(patch) = self.cells.get(used as usize) else {
            return false;
        };
        let number = number.0.to_le_bytes();
        let mut bytes = Vec::with_capacity(cell.len().saturating_add(number.len()));
        bytes.extend_from_slice(cell);
        bytes.extend_from_slice(&number);
        patch.call_once(|| bytes.into_boxed_slice());
        self.slots
            .store(slots | u32::from(mark(slot)) << (8 * used), Ordering::Release);
        true
    }
}

/// Returns the byte for a slot in [`Patches::slots`].
const fn mark(slot: usize) -> u8 {
    slot.to_le_bytes()[0].wrapping_add(1)
}
