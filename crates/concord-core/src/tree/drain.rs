//! A walk that releases the nodes that it has passed.
//!
//! While a view exists, every leaf that the writer copies is in memory twice. A snapshot takes seconds, so it would keep
//! most of the old leaves until its end. With this walk it keeps only those that it has not reached yet.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use super::inner::Node;
use super::leaf::Leaf;
use super::patches::Seen;

/// The remaining records of a tree, in key order. See [`Tree::drain`](super::Tree::drain).
pub(crate) struct Drain {
    /// The current leaf, and its next slot.
    leaf: Option<(Arc<Leaf>, usize)>,
    /// The nodes after that leaf, with the next one last.
    ahead: Vec<Node>,
    seen: Seen,
}

impl Drain {
    pub(super) fn new(root: Option<Node>, seen: Seen) -> Self {
        Self {
            leaf: None,
            ahead: root.into_iter().collect(),
            seen,
        }
    }

    /// Returns the next key and its cell.
    pub(crate) fn next(&mut self) -> Option<(&[u8], &[u8])> {
        while self
            .leaf
            .as_ref()
            .is_none_or(|(leaf, slot)| *slot >= leaf.count())
        {
            self.leaf = None;
            match self.ahead.pop()? {
                Node::Leaf(leaf) => self.leaf = Some((leaf, 0)),
                Node::Inner(inner) => {
                    let children = (0..inner.len()).rev().filter_map(|at| inner.child(at));
                    self.ahead.extend(children.cloned());
                }
            }
        }
        let (leaf, slot) = self.leaf.as_mut()?;
        let (key, cell) = leaf.key_and_cell(*slot, self.seen);
        *slot = slot.saturating_add(1);
        Some((key, cell.as_bytes()))
    }
}

impl fmt::Debug for Drain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Drain").finish_non_exhaustive()
    }
}
