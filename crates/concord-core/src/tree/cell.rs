//! The cells of a tree: borrowed, owned and pinned.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::ops::{Deref, Range};

use super::leaf::Leaf;
use super::patches::Seen;

/// Longer cells are stored outside the leaf, each in its own `Arc<[u8]>`. Leaves therefore stay cheap to
/// copy, and such a cell can move from one tree to another without being copied.
pub const INLINE_CELL_BYTES: usize = if cfg!(test) { 64 } else { 512 };

/// A cell borrowed from a tree. Dereferences to its bytes.
#[derive(Clone, Copy)]
pub struct Cell<'a> {
    bytes: &'a [u8],
    shared: Option<&'a Arc<[u8]>>,
}

impl<'a> Cell<'a> {
    pub(super) const fn inline(bytes: &'a [u8]) -> Self {
        Self { bytes, shared: None }
    }

    pub(super) fn shared(bytes: &'a Arc<[u8]>) -> Self {
        Self {
            bytes,
            shared: Some(bytes),
        }
    }

    /// Returns the bytes for as long as the tree is borrowed, which `Deref` cannot express.
    #[must_use]
    pub const fn as_bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the cell independent of the tree: a copy of a small cell, a reference to a large one.
    #[must_use]
    pub(crate) fn to_owned(self) -> OwnedCell {
        match self.shared {
            Some(shared) => OwnedCell(Repr::Shared(Arc::clone(shared))),
            None => OwnedCell(Repr::Own(self.bytes.into())),
        }
    }
}

impl Deref for Cell<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.bytes
    }
}

impl AsRef<[u8]> for Cell<'_> {
    fn as_ref(&self) -> &[u8] {
        self.bytes
    }
}

impl PartialEq for Cell<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Cell<'_> {}

impl fmt::Debug for Cell<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes.fmt(f)
    }
}

/// A cell outside any tree. Dereferences to its bytes. A large cell is shared, not copied.
#[derive(Clone)]
pub struct OwnedCell(pub(super) Repr);

#[derive(Clone)]
pub(super) enum Repr {
    Own(Box<[u8]>),
    Shared(Arc<[u8]>),
}

impl OwnedCell {
    /// Returns the bytes in an `Arc`. Copies a small cell but not a large one.
    #[must_use]
    pub(crate) fn into_shared(self) -> Arc<[u8]> {
        match self.0 {
            Repr::Own(bytes) => bytes.into(),
            Repr::Shared(bytes) => bytes,
        }
    }
}

impl Deref for OwnedCell {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Repr::Own(bytes) => bytes,
            Repr::Shared(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for OwnedCell {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<&[u8]> for OwnedCell {
    fn from(bytes: &[u8]) -> Self {
        if bytes.len() > INLINE_CELL_BYTES {
            Self(Repr::Shared(bytes.into()))
        } else {
            Self(Repr::Own(bytes.into()))
        }
    }
}

impl From<Vec<u8>> for OwnedCell {
    fn from(bytes: Vec<u8>) -> Self {
        if bytes.len() > INLINE_CELL_BYTES {
            Self(Repr::Shared(bytes.into()))
        } else {
            Self(Repr::Own(bytes.into()))
        }
    }
}

impl From<Arc<[u8]>> for OwnedCell {
    fn from(bytes: Arc<[u8]>) -> Self {
        Self(Repr::Shared(bytes))
    }
}

impl From<Cell<'_>> for OwnedCell {
    fn from(cell: Cell<'_>) -> Self {
        cell.to_owned()
    }
}

impl PartialEq for OwnedCell {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for OwnedCell {}

impl fmt::Debug for OwnedCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// A cell that outlives the borrow of its tree. See [`Tree::get_pinned`](super::Tree::get_pinned).
#[derive(Clone)]
pub struct PinnedCell(Pin);

#[derive(Clone)]
enum Pin {
    /// The cell is this part of the page, which does not change while the leaf is shared.
    Page(Arc<Leaf>, Range<usize>),
    /// The cell is the newest patch of this slot that the tree has seen.
    Patch(Arc<Leaf>, usize, Seen),
    Owned(OwnedCell),
}

impl From<Cell<'_>> for PinnedCell {
    #[inline]
    fn from(cell: Cell<'_>) -> Self {
        Self(Pin::Owned(cell.to_owned()))
    }
}

impl PinnedCell {
    #[inline]
    pub(super) fn new(leaf: &Arc<Leaf>, slot: usize, seen: Seen) -> Self {
        if let Some(shared) = leaf.large(slot) {
            return Cell::shared(shared).into();
        }
        Self(match leaf.locate_in_page(slot, seen) {
            Some(range) => Pin::Page(Arc::clone(leaf), range),
            None => Pin::Patch(Arc::clone(leaf), slot, seen),
        })
    }
}

impl Deref for PinnedCell {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Pin::Page(leaf, range) => leaf.page().get(range.clone()).unwrap_or_default(),
            Pin::Patch(leaf, slot, seen) => patched(leaf, *slot, *seen),
            Pin::Owned(cell) => cell,
        }
    }
}

/// Not inlined, so that the read of a cell in a page stays short.
#[inline(never)]
fn patched(leaf: &Leaf, slot: usize, seen: Seen) -> &[u8] {
    leaf.key_and_cell(slot, seen).1.as_bytes()
}

impl AsRef<[u8]> for PinnedCell {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for PinnedCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// A cell to be stored in a leaf, already classified as small or large.
pub(super) enum NewCell<'a> {
    Inline(&'a [u8]),
    Shared(Arc<[u8]>),
}

impl NewCell<'_> {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Inline(bytes) => bytes.len(),
            Self::Shared(bytes) => bytes.len(),
        }
    }

    /// Returns the number of bytes that the cell takes in a page.
    pub(super) const fn page_bytes(&self) -> usize {
        match self {
            Self::Inline(bytes) => bytes.len(),
            Self::Shared(_) => 0,
        }
    }
}

impl<'a> From<&'a [u8]> for NewCell<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        if bytes.len() > INLINE_CELL_BYTES {
            Self::Shared(bytes.into())
        } else {
            Self::Inline(bytes)
        }
    }
}

impl<'a> From<Cell<'a>> for NewCell<'a> {
    fn from(cell: Cell<'a>) -> Self {
        match cell.shared {
            Some(shared) => Self::from(shared),
            None => Self::from(cell.bytes),
        }
    }
}

impl<'a> From<&'a OwnedCell> for NewCell<'a> {
    fn from(cell: &'a OwnedCell) -> Self {
        match &cell.0 {
            Repr::Own(bytes) => Self::from(&**bytes),
            Repr::Shared(shared) => Self::from(shared),
        }
    }
}

impl<'a> From<&'a Arc<[u8]>> for NewCell<'a> {
    fn from(bytes: &'a Arc<[u8]>) -> Self {
        if bytes.len() > INLINE_CELL_BYTES {
            Self::Shared(Arc::clone(bytes))
        } else {
            Self::Inline(bytes)
        }
    }
}
