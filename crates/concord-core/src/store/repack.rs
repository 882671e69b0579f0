//! Copies large values again when many others of their size were freed, so that the allocator can return their pages.
//!
//! An allocator keeps blocks of one size class in a page, and one remaining value keeps the whole page. New blocks go to few
//! pages, so the copies leave the others empty. No reply, snapshot or counted size depends on this work (I4). It may therefore
//! differ between replicas.

use alloc::vec::Vec;
use core::ops::Bound;

use super::Store;
use super::mutate::bytes;
use crate::tree::INLINE_CELL_BYTES;

/// The size classes of common allocators: four for each doubling, from 512 bytes to 128 KiB. Larger blocks share no page.
const CLASSES: usize = 32;
const SMALLEST_CLASS_LOG2: u32 = 9;
/// What a block has beside its cell: two reference counts.
const BLOCK_HEADER_BYTES: usize = 16;
/// A pass begins when the unused blocks exceed this size, and this part of the records.
const UNUSED_BYTES_MIN: usize = if cfg!(test) { 8 << 10 } else { 4 << 20 };
const UNUSED_PART: usize = 4;
/// The work of one entry, in copied bytes: a base, and a multiple of the large cells that it has added and freed.
const STEP_BYTES_MIN: usize = 128 << 10;
const STEP_BYTES_MAX: usize = 4 << 20;
const STEP_FACTOR: usize = 4;
/// What the visit of a record counts as.
const VISIT_BYTES: usize = 128;

/// The unused blocks, and the pass that copies the cells beside them.
#[derive(Debug, Default)]
pub(super) struct Repacker {
    /// For each class, the bytes that were freed since the last pass began, and that no new cell has taken.
    unused_bytes: [usize; CLASSES],
    /// The large cells that the current entry has added and freed.
    turnover_bytes: usize,
    pass: Option<Pass>,
}

#[derive(Debug)]
struct Pass {
    /// The classes whose cells are copied.
    classes: [bool; CLASSES],
    /// The first key that is not visited yet.
    next: Vec<u8>,
}

/// Returns the size class of a cell, if it shares a page of the allocator with others.
#[inline]
fn class_of(cell_bytes: usize) -> Option<usize> {
    if cell_bytes <= INLINE_CELL_BYTES {
        return None;
    }
    let last_byte = cell_bytes + BLOCK_HEADER_BYTES - 1;
    let doublings = last_byte.ilog2().checked_sub(SMALLEST_CLASS_LOG2)?;
    let quarter = (last_byte >> (last_byte.ilog2() - 2)) & 3;
    Some(doublings as usize * 4 + quarter).filter(|class| *class < CLASSES)
}

impl Repacker {
    /// Records a new cell of a record.
    #[inline]
    pub(super) fn note_added(&mut self, cell_bytes: usize) {
        if let Some(unused) = class_of(cell_bytes).and_then(|class| self.unused_bytes.get_mut(class)) {
            *unused = unused.saturating_sub(cell_bytes);
            self.turnover_bytes = self.turnover_bytes.saturating_add(cell_bytes);
        }
    }

    /// Records that a cell has left the history. Before that, a replaced cell still fills its block.
    pub(super) fn note_freed(&mut self, cell_bytes: usize) {
        if let Some(unused) = class_of(cell_bytes).and_then(|class| self.unused_bytes.get_mut(class)) {
            *unused = unused.saturating_add(cell_bytes);
            self.turnover_bytes = self.turnover_bytes.saturating_add(cell_bytes);
        }
    }

    /// Begins a pass if enough is unused. Classes that have little of it keep their cells, and their count.
    fn begin(&mut self, records_bytes: usize) -> Option<Pass> {
        let unused_bytes: usize = self.unused_bytes.iter().sum();
        if unused_bytes <= UNUSED_BYTES_MIN.max(records_bytes / UNUSED_PART) {
            return None;
        }
        let classes = self.unused_bytes.each_mut().map(|unused| {
            let is_copied = *unused >= unused_bytes / (2 * CLASSES);
            if is_copied {
                *unused = 0;
            }
            is_copied
        });
        let next = Vec::new();
        Some(Pass { classes, next })
    }
}

impl Store {
    /// Does the work of one entry.
    #[inline]
    pub(super) fn repack_some(&mut self) {
        if self.repacker.turnover_bytes > 0 || self.repacker.pass.is_some() {
            self.repack();
        }
    }

    fn repack(&mut self) {
        let turnover_bytes = core::mem::take(&mut self.repacker.turnover_bytes);
        let running = self.repacker.pass.take();
        let Some(Pass { classes, next }) = running.or_else(|| self.repacker.begin(self.state.live.bytes()))
        else {
            return;
        };
        let mut left_bytes = turnover_bytes
            .saturating_mul(STEP_FACTOR)
            .clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        let mut cells = Vec::new();
        for (key, cell) in self.state.live.range((Bound::Included(&next), Bound::Unbounded)) {
            if left_bytes == 0 {
                let next = key.to_vec();
                self.repacker.pass = Some(Pass { classes, next });
                break;
            }
            left_bytes = left_bytes.saturating_sub(VISIT_BYTES);
            if class_of(cell.len()).and_then(|class| classes.get(class)) == Some(&true) {
                left_bytes = left_bytes.saturating_sub(cell.len());
                cells.push((key.to_vec(), cell.to_owned()));
            }
        }
        for (key, cell) in cells {
            self.state.live.set(&key, &cell);
            self.state.repacked_bytes = self.state.repacked_bytes.saturating_add(bytes(cell.len()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_doubling_has_four_classes() {
        let classes = [497, 624, 625, 1_008, 1_009, 131_056, 131_057].map(class_of);
        assert_eq!(
            classes,
            [Some(0), Some(0), Some(1), Some(3), Some(4), Some(31), None]
        );
    }

    #[test]
    fn only_blocks_that_no_new_cell_takes_begin_a_pass() {
        let mut repacker = Repacker::default();
        for _ in 0..100 {
            repacker.note_freed(1_000);
            repacker.note_added(1_000);
        }
        assert!(repacker.begin(0).is_none());
        for _ in 0..100 {
            repacker.note_freed(1_000);
            repacker.note_added(1_500);
        }
        assert!(repacker.begin(400_000).is_none());
        let classes = repacker.begin(300_000).unwrap().classes;
        assert_eq!(
            classes,
            core::array::from_fn(|class| Some(class) == class_of(1_000))
        );
        assert!(repacker.begin(0).is_none());
    }
}
