//! Leaves: a few dozen records in one buffer.
//!
//! ```text
//!   page:  | n | key ........ | cell ..... | n | key .. | cell .......... | ...   in key order
//!            ^ starts[0]                     ^ starts[1]
//! ```
//!
//! The records in a page are in key order. A walk reads forward, a split is one copy, and there is never
//! garbage to collect. An insert moves the bytes after it, which costs less than the cache miss of finding
//! them. A point read compares one byte for each slot, then usually one key.
//!
//! A leaf that views share can have [patches](super::patches), which replace cells of its page. Functions that change
//! a leaf ignore them, so the leaf must be [settled](Leaf::settled) first.
#![expect(
    clippy::indexing_slicing,
    reason = "slots below `count` and their offsets lie in the page"
)]

mod settle;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Range;

use super::cell::{Cell, NewCell};
use super::digest::{fingerprint, matches};
use super::patches::{Patches, Seen};

/// A leaf is split when its page would exceed this size, unless it has only one record. Unit tests use small
/// nodes, so that few keys make a tall tree.
pub(super) const LEAF_BYTES: usize = if cfg!(test) { 512 } else { 4096 };

/// A leaf is split when it would contain more records than this.
pub(super) const SLOTS: usize = if cfg!(test) { 8 } else { 32 };

/// Page capacity is a multiple of this, so that not every insert reallocates the page.
const PAGE_STEP: usize = 128;

/// As the first byte of a record: the length of the key follows in two bytes.
const KEY_LENGTH_U16: u8 = 254;
/// As the first byte of a record: the length of the key follows in eight bytes.
const KEY_LENGTH_U64: u8 = 255;

/// Records in key order. Only a leaf outside a tree can be empty.
///
/// Together with its reference counts, a leaf takes four cache lines. The fields are in the order in which a point read
/// needs them.
#[derive(Clone)]
#[repr(C)]
pub(super) struct Leaf {
    count: u8,
    /// One byte of hash for each key. It shows which slots to search, and usually that a key does not exist.
    fingerprints: [u8; SLOTS],
    /// The start of each record. The last record may be long, but its start always fits.
    starts: [u16; SLOTS],
    page: Vec<u8>,
    large: Option<Box<LargeCells>>,
    patches: Patches,
}

/// The cells that are stored outside the page.
#[derive(Clone)]
struct LargeCells {
    /// Bit `n` is set if the cell of slot `n` is stored here and not in the page.
    slots: u32,
    /// The cells in slot order.
    cells: Vec<Arc<[u8]>>,
}

impl LargeCells {
    fn rank(&self, slot: usize) -> usize {
        (self.slots & low_bits(slot)).count_ones() as usize
    }

    fn get(&self, slot: usize) -> Option<&Arc<[u8]>> {
        if self.slots & bit(slot) == 0 {
            None
        } else {
            self.cells.get(self.rank(slot))
        }
    }

    fn insert(&mut self, slot: usize, cell: Arc<[u8]>) {
        self.cells.insert(self.rank(slot), cell);
        self.slots |= bit(slot);
    }

    fn remove(&mut self, slot: usize) {
        if self.slots & bit(slot) != 0 {
            self.cells.remove(self.rank(slot));
            self.slots &= !bit(slot);
        }
    }
}

impl Leaf {
    pub(super) fn new() -> Self {
        Self {
            count: 0,
            fingerprints: [0; SLOTS],
            starts: [0; SLOTS],
            page: Vec::new(),
            large: None,
            patches: Patches::default(),
        }
    }

    pub(super) fn count(&self) -> usize {
        usize::from(self.count)
    }

    fn set_count(&mut self, count: usize) {
        debug_assert!(count <= SLOTS, "{count} records");
        self.count = u8::try_from(count).unwrap_or(u8::MAX);
    }

    #[inline]
    fn record_range(&self, slot: usize) -> Range<usize> {
        let end = if slot + 1 < self.count() {
            usize::from(self.starts[slot + 1])
        } else {
            self.page.len()
        };
        usize::from(self.starts[slot])..end
    }

    /// Returns the key of `slot`, and its cell in the page.
    #[inline(always)]
    fn in_page(&self, slot: usize) -> (&[u8], &[u8]) {
        match &self.page[self.record_range(slot)] {
            [bytes @ ..KEY_LENGTH_U16, rest @ ..] => rest.split_at(usize::from(*bytes)),
            record => long_key_and_cell(record),
        }
    }

    /// Returns the position of the cell of `slot` in the page.
    #[inline]
    fn cell_range(&self, slot: usize) -> Range<usize> {
        let end = self.record_range(slot).end;
        end - self.in_page(slot).1.len()..end
    }

    #[inline]
    pub(super) fn key(&self, slot: usize) -> &[u8] {
        self.in_page(slot).0
    }

    /// Returns the record of `slot` for a tree that has seen these patches.
    #[inline]
    pub(super) fn key_and_cell(&self, slot: usize, seen: Seen) -> (&[u8], Cell<'_>) {
        let (key, cell) = self.in_page(slot);
        let cell = match self.large(slot) {
            Some(large) => Cell::shared(large),
            None => Cell::inline(self.patches.newest(slot, seen).unwrap_or(cell)),
        };
        (key, cell)
    }

    /// Returns the position in [`Leaf::page`] of the small cell of `slot`, unless a patch in `seen` replaces that cell.
    ///
    /// Also loads the middle and the end of the record into the processor's cache. These loads overlap with that of
    /// the key. The reader's own loads could not: they follow a change of the reference count, which waits for the key.
    #[inline]
    pub(super) fn locate_in_page(&self, slot: usize, seen: Seen) -> Option<Range<usize>> {
        let record = &self.page[self.record_range(slot)];
        core::hint::black_box((record.get(record.len() / 2).copied(), record.last().copied()));
        let is_patched = self.patches.newest(slot, seen).is_some();
        (!is_patched).then(|| self.cell_range(slot))
    }

    /// Returns the bytes of all records.
    #[inline]
    pub(super) fn page(&self) -> &[u8] {
        &self.page
    }

    /// Returns the cell of `slot` if it is large.
    #[inline]
    pub(super) fn large(&self, slot: usize) -> Option<&Arc<[u8]>> {
        self.large.as_ref()?.get(slot)
    }

    fn set_large(&mut self, slot: usize, cell: Arc<[u8]>) {
        let empty = || {
            Box::new(LargeCells {
                slots: 0,
                cells: Vec::new(),
            })
        };
        self.large.get_or_insert_with(empty).insert(slot, cell);
    }

    fn remove_large(&mut self, slot: usize) {
        if let Some(large) = &mut self.large {
            large.remove(slot);
            if large.cells.is_empty() {
                self.large = None;
            }
        }
    }

    /// Returns the slot that contains `key`, whose fingerprint is `print`.
    pub(super) fn find(&self, key: &[u8], print: u8) -> Option<usize> {
        let mut candidates = 0;
        for (index, word) in self.fingerprints.as_chunks::<8>().0.iter().enumerate() {
            candidates |= matches(u64::from_le_bytes(*word), print) << (index * 8);
        }
        candidates &= low_bits(self.count());
        if candidates & candidates.wrapping_sub(1) != 0 && candidates.count_ones() > 3 {
            // Keys that were chosen to collide must not make the search linear.
            return self.search(key).ok();
        }
        while candidates != 0 {
            let slot = candidates.trailing_zeros() as usize;
            if self.key(slot) == key {
                return Some(slot);
            }
            candidates &= candidates - 1;
        }
        None
    }

    /// Returns the slot that contains `key`, or as an error the slot where it belongs.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.count());
        while low < high {
            let middle = low.midpoint(high);
            match self.key(middle).cmp(key) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// Returns whether a record with this many page bytes fits without a split.
    pub(super) fn has_room(&self, record_bytes: usize) -> bool {
        self.count() == 0 || (self.count() < SLOTS && self.page.len() + record_bytes <= LEAF_BYTES)
    }

    /// Returns whether a record that a snapshot appends should begin the next leaf, although it may fit.
    ///
    /// Full leaves would all split at the next inserts. Their halves would then grow together through the size classes
    /// of the allocator, and leave unused memory in each class. So the leaves get the sizes that random inserts keep
    /// up: between half and all of the limit, more often small than large. The hash of the first key decides.
    pub(super) fn is_filled(&self, record_bytes: usize) -> bool {
        let part = |limit: usize| limit * 256 / (256 + usize::from(self.fingerprints[0]));
        self.count() > 0 && (self.count() >= part(SLOTS) || self.page.len() + record_bytes > part(LEAF_BYTES))
    }

    /// Returns whether `cell` can replace the cell of `slot` without a split.
    pub(super) fn has_room_to_replace(&self, slot: usize, cell: &NewCell<'_>) -> bool {
        let old = self.in_page(slot).1.len();
        self.count() == 1 || self.page.len() - old + cell.page_bytes() <= LEAF_BYTES
    }

    /// Replaces the cell of `slot`. A cell of the same size is written in place.
    pub(super) fn replace(&mut self, slot: usize, cell: NewCell<'_>) {
        let range = self.cell_range(slot);
        self.remove_large(slot);
        match cell {
            NewCell::Inline(bytes) => {
                let range = self.resize(slot, range, bytes.len(), false);
                self.page[range].copy_from_slice(bytes);
            }
            NewCell::Shared(bytes) => {
                self.resize(slot, range, 0, false);
                self.set_large(slot, bytes);
            }
        }
    }

    /// Inserts a record as `slot` and moves the later ones up. `at_edge` means that more records will follow
    /// it, so the page grows by doubling.
    pub(super) fn insert(&mut self, slot: usize, key: &[u8], print: u8, cell: NewCell<'_>, at_edge: bool) {
        debug_assert!(
            slot <= self.count() && self.count() < SLOTS,
            "slot {slot} of {}",
            self.count()
        );
        let start = if slot < self.count() {
            usize::from(self.starts[slot])
        } else {
            self.page.len()
        };
        let count = self.count() + 1;
        self.set_count(count);
        self.starts[slot..count].rotate_right(1);
        self.fingerprints[slot..count].rotate_right(1);
        self.starts[slot] = narrow(start);
        self.fingerprints[slot] = print;
        if let Some(large) = &mut self.large {
            large.slots = (large.slots & low_bits(slot)) | ((large.slots & !low_bits(slot)) << 1);
        }

        let record_bytes = record_bytes(key, &cell);
        let range = self.resize(slot, start..start, record_bytes, at_edge);
        let cell_bytes = match cell {
            NewCell::Inline(bytes) => bytes,
            NewCell::Shared(bytes) => {
                self.set_large(slot, bytes);
                &[]
            }
        };
        write_record(&mut self.page[range], key, cell_bytes);
    }

    /// Removes the record of `slot`.
    pub(super) fn remove(&mut self, slot: usize) {
        self.remove_large(slot);
        let range = self.record_range(slot);
        self.resize(slot, range, 0, false);
        let count = self.count();
        self.starts[slot..count].rotate_left(1);
        self.fingerprints[slot..count].rotate_left(1);
        self.set_count(count - 1);
        if let Some(large) = &mut self.large {
            large.slots = (large.slots & low_bits(slot)) | ((large.slots & !low_bits(slot + 1)) >> 1);
        }
    }

    /// Resizes `range`, which lies in the record of `slot`, to `bytes`. Returns its new position.
    fn resize(&mut self, slot: usize, range: Range<usize>, bytes: usize, at_edge: bool) -> Range<usize> {
        let new = range.start..range.start + bytes;
        let old_len = self.page.len();
        match bytes.cmp(&range.len()) {
            Ordering::Equal => return new,
            Ordering::Greater => {
                let len = old_len - range.len() + bytes;
                self.reserve(len, at_edge);
                self.page.resize(len, 0);
                self.page.copy_within(range.end..old_len, new.end);
            }
            Ordering::Less => {
                self.page.copy_within(range.end..old_len, new.end);
                self.page.truncate(old_len - range.len() + bytes);
                if self.page.capacity() > self.page.len() + LEAF_BYTES / 4 {
                    self.shrink(0);
                }
            }
        }
        let count = self.count();
        shift(&mut self.starts[slot + 1..count], range.len(), bytes);
        new
    }

    fn reserve(&mut self, bytes: usize, at_edge: bool) {
        if bytes > self.page.capacity() {
            let capacity = if at_edge {
                self.page.capacity().saturating_mul(2).min(LEAF_BYTES)
            } else {
                0
            };
            let capacity = page_capacity(bytes.max(capacity));
            self.page.reserve_exact(capacity - self.page.len());
        }
    }

    /// Moves the records from slot `at` on into a new leaf, and reserves these extra bytes in both.
    pub(super) fn split_off(&mut self, at: usize, left_extra: usize, right_extra: usize) -> Self {
        let mut right = Self::new();
        if at < self.count() {
            let from = usize::from(self.starts[at]);
            right
                .page
                .reserve_exact(page_capacity(self.page.len() - from + right_extra));
            right.page.extend_from_slice(&self.page[from..]);
            if let Some(large) = &mut self.large {
                let cells = large.cells.split_off(large.rank(at));
                right.large = (!cells.is_empty()).then(|| {
                    Box::new(LargeCells {
                        slots: large.slots >> at,
                        cells,
                    })
                });
                large.slots &= low_bits(at);
                if large.cells.is_empty() {
                    self.large = None;
                }
            }
            right.set_count(self.count() - at);
            for (to, from_slot) in (at..self.count()).enumerate() {
                right.starts[to] = narrow(usize::from(self.starts[from_slot]) - from);
                right.fingerprints[to] = self.fingerprints[from_slot];
            }
            self.page.truncate(from);
            self.set_count(at);
        }
        self.shrink(left_extra);
        right
    }

    /// Releases the capacity of the page beyond `extra` more bytes. This copies the page, because allocators keep a
    /// block that shrinks by less than half.
    pub(super) fn shrink(&mut self, extra: usize) {
        let capacity = page_capacity(self.page.len() + extra);
        if capacity < self.page.capacity() {
            let mut page = Vec::with_capacity(capacity);
            page.extend_from_slice(&self.page);
            self.page = page;
        }
    }

    /// Adds all records of `right`, whose keys must all be greater.
    pub(super) fn append(&mut self, right: &Self) {
        let (base, count) = (self.page.len(), self.count());
        self.reserve(base + right.page.len(), false);
        self.page.extend_from_slice(&right.page);
        for slot in 0..right.count() {
            self.starts[count + slot] = narrow(base + usize::from(right.starts[slot]));
            self.fingerprints[count + slot] = right.fingerprints[slot];
        }
        for slot in 0..right.count() {
            if let Some(large) = right.large(slot) {
                self.set_large(count + slot, Arc::clone(large));
            }
        }
        self.set_count(count + right.count());
    }

    /// Returns whether the leaf should merge with a neighbour.
    pub(super) fn is_underfull(&self) -> bool {
        self.count() < SLOTS / 4 && self.page.len() < LEAF_BYTES / 4
    }

    /// Returns whether one leaf can contain the records of both without an early split.
    pub(super) fn can_merge(&self, other: &Self) -> bool {
        self.count() + other.count() <= SLOTS * 3 / 4
            && self.page.len() + other.page.len() <= LEAF_BYTES * 3 / 4
    }

    /// Returns where to split, so that both halves are about equal after `extra` bytes are added as slot
    /// `slot`. The left half gets the slots before the cut, counted with the new record.
    ///
    /// Returns `None` if one half would still be too large. The record then needs a leaf of its own between
    /// both halves. (A half that is too large contains the new record and others on either side of the best
    /// cut. Otherwise the cut beside the record would have been better.)
    pub(super) fn best_cut(&self, slot: usize, extra: usize) -> Option<usize> {
        let total = self.page.len() + extra;
        let (mut left, mut best, mut best_larger) = (0, None, usize::MAX);
        for cut in 1..=self.count() {
            left += match (cut - 1).cmp(&slot) {
                Ordering::Less => self.record_range(cut - 1).len(),
                Ordering::Equal => extra,
                Ordering::Greater => self.record_range(cut - 2).len(),
            };
            let right = total - left;
            let fits = (left <= LEAF_BYTES || cut == 1) && (right <= LEAF_BYTES || cut == self.count());
            if fits && left.max(right) < best_larger {
                (best, best_larger) = (Some(cut), left.max(right));
            }
        }
        best
    }

    /// Checks the leaf and the patches in `seen`. Returns a description of the first problem.
    pub(super) fn check(&self, seen: Seen) -> Result<(), &'static str> {
        let ensure = |ok: bool, what: &'static str| if ok { Ok(()) } else { Err(what) };
        for (slot, cell) in self.patches.upto(seen) {
            ensure(
                slot < self.count() && self.can_take(slot, cell),
                "patch does not fit",
            )?;
        }
        ensure(self.count() > 0, "empty leaf")?;
        ensure(self.count() <= SLOTS, "too many slots")?;
        ensure(
            self.count() == 1 || self.page.len() <= LEAF_BYTES,
            "leaf too large",
        )?;
        ensure(self.starts[0] == 0, "page starts with a gap")?;
        if let Some(large) = &self.large {
            ensure(
                large.slots & !low_bits(self.count()) == 0,
                "large cell past the last slot",
            )?;
            ensure(
                large.slots.count_ones() as usize == large.cells.len(),
                "large cells miscounted",
            )?;
            ensure(large.slots != 0, "room for large cells where there are none")?;
        }
        ensure(
            self.page.capacity() <= self.page.len() + LEAF_BYTES,
            "page wastes memory",
        )?;
        for slot in 0..self.count() {
            let (_, cell) = self.in_page(slot);
            let large = self.large(slot).is_some();
            ensure(!large || cell.is_empty(), "large cell in the page")?;
            ensure(
                self.fingerprints[slot] == fingerprint(self.key(slot)),
                "wrong fingerprint",
            )?;
            ensure(
                slot == 0 || self.key(slot - 1) < self.key(slot),
                "keys out of order",
            )?;
            let (_, cell) = self.key_and_cell(slot, seen);
            ensure(
                large == (cell.len() > super::INLINE_CELL_BYTES),
                "cell on the wrong side of the threshold",
            )?;
        }
        Ok(())
    }
}

/// Returns the number of bytes that a record takes in a page.
pub(super) fn record_bytes(key: &[u8], cell: &NewCell<'_>) -> usize {
    let header = match key.len() {
        0..=253 => 1,
        254..=0xFFFF => 3,
        _ => 9,
    };
    header + key.len() + cell.page_bytes()
}

/// Splits a record whose key has more than one byte of length.
#[cold]
fn long_key_and_cell(record: &[u8]) -> (&[u8], &[u8]) {
    match record {
        [KEY_LENGTH_U16, a, b, rest @ ..] => rest.split_at(usize::from(u16::from_le_bytes([*a, *b]))),
        [KEY_LENGTH_U64, a, b, c, d, e, f, g, h, rest @ ..] => {
            let bytes = u64::from_le_bytes([*a, *b, *c, *d, *e, *f, *g, *h]);
            rest.split_at(usize::try_from(bytes).unwrap_or(usize::MAX))
        }
        _ => (&[], &[]),
    }
}

fn write_record(record: &mut [u8], key: &[u8], cell: &[u8]) {
    let header = record.len() - key.len() - cell.len();
    let (head, rest) = record.split_at_mut(header);
    match head {
        [length] => *length = key.len().to_le_bytes()[0],
        [mark, length @ ..] => {
            *mark = if length.len() == 2 {
                KEY_LENGTH_U16
            } else {
                KEY_LENGTH_U64
            };
            for (to, from) in length.iter_mut().zip(key.len().to_le_bytes()) {
                *to = from;
            }
        }
        [] => {}
    }
    let (to_key, to_cell) = rest.split_at_mut(key.len());
    to_key.copy_from_slice(key);
    to_cell.copy_from_slice(cell);
}

const fn page_capacity(bytes: usize) -> usize {
    bytes.next_multiple_of(PAGE_STEP)
}

/// Moves the starts of the records after a part of the page whose length changes.
fn shift(starts: &mut [u16], old_bytes: usize, new_bytes: usize) {
    if old_bytes != new_bytes && !starts.is_empty() {
        let by = narrow(new_bytes).wrapping_sub(narrow(old_bytes));
        for start in starts {
            *start = start.wrapping_add(by);
        }
    }
}

/// Converts the start of a record. Records start within [`LEAF_BYTES`], so no bits are lost.
fn narrow(start: usize) -> u16 {
    debug_assert!(start <= LEAF_BYTES, "record starts at {start}");
    u16::try_from(start).unwrap_or(u16::MAX)
}

const fn bit(slot: usize) -> u32 {
    1 << slot
}

/// Returns the bits of all slots before `slot`, which may be the number of slots.
const fn low_bits(slot: usize) -> u32 {
    if slot < 32 { (1 << slot) - 1 } else { u32::MAX }
}
