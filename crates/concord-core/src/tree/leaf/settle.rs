//! Adds [patches](crate::tree::patches) to a leaf, and settles them: moves them into the page of a copy.

use alloc::vec::Vec;

use super::{LEAF_BYTES, Leaf, SLOTS, bit, page_capacity, shift};
use crate::tree::INLINE_CELL_BYTES;
use crate::tree::patches::{PATCHES, Patches, Seen};

/// The largest cell of a patch. A leaf has room for only a few larger cells, so its patches would double its memory.
const PATCH_BYTES_MAX: usize = if cfg!(test) {
    INLINE_CELL_BYTES / 4 * 3
} else {
    160
};

impl Leaf {
    /// Returns whether the leaf has patches, even if they are too new for the tree that asks.
    pub(in crate::tree) fn is_patched(&self) -> bool {
        !self.patches.is_empty()
    }

    /// Adds a patch with a cell that the leaf [can take](Self::can_take). Returns `false` if it has no free place.
    pub(in crate::tree) fn patch(&self, slot: usize, cell: &[u8], number: Seen) -> bool {
        self.patches.add(slot, cell, number)
    }

    /// Returns whether `cell` may be a patch for `slot`.
    ///
    /// Large cells are never patched, because a leaf would keep several of them in memory. Each patch, and the write
    /// that settles them, may use an equal part of the free bytes. So the settled page always fits.
    #[inline]
    pub(in crate::tree) fn can_take(&self, slot: usize, cell: &[u8]) -> bool {
        let room = LEAF_BYTES.saturating_sub(self.page.len()) / (PATCHES + 1);
        cell.len() <= PATCH_BYTES_MAX
            && self.large(slot).is_none()
            && cell.len() <= self.in_page(slot).1.len() + room
    }

    /// Returns a copy whose page contains the patches in `seen`, and has room for `extra` more bytes.
    pub(in crate::tree) fn settled(&self, seen: Seen, extra: usize) -> Self {
        self.copy_with(self.patches.upto(seen), extra)
    }

    /// Like [`settled`](Self::settled), with another cell in `slot`, which the leaf [can take](Self::can_take).
    pub(in crate::tree) fn settled_with(&self, seen: Seen, slot: usize, cell: &[u8]) -> Self {
        self.copy_with(self.patches.upto(seen).chain([(slot, cell)]), 0)
    }

    /// Returns a copy with other small cells. The last cell for a slot counts.
    fn copy_with<'a>(&self, cells: impl Iterator<Item = (usize, &'a [u8])>, extra: usize) -> Self {
        let (mut new, mut changed) = ([&[][..]; SLOTS], 0);
        let mut bytes = self.page.len() + extra;
        for (slot, cell) in cells {
            let old = match changed & bit(slot) {
                0 => self.in_page(slot).1.len(),
                _ => new[slot].len(),
            };
            bytes = bytes - old + cell.len();
            new[slot] = cell;
            changed |= bit(slot);
        }
        let mut page = Vec::with_capacity(page_capacity(bytes));
        let (mut starts, mut copied) = (self.starts, 0);
        while changed != 0 {
            let slot = changed.trailing_zeros() as usize;
            changed &= changed - 1;
            let old = self.cell_range(slot);
            page.extend_from_slice(&self.page[copied..old.start]);
            page.extend_from_slice(new[slot]);
            copied = old.end;
            shift(&mut starts[slot + 1..self.count()], old.len(), new[slot].len());
        }
        page.extend_from_slice(&self.page[copied..]);
        Self {
            starts,
            page,
            large: self.large.clone(),
            patches: Patches::default(),
            ..*self
        }
    }
}
