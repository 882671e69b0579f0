//! The way from the root to a record. With it, a write that has just read its key does not search again.

use alloc::sync::Arc;

use super::inner::{FANOUT, Node};
use super::leaf::{Leaf, SLOTS};

/// The bits of one step.
const STEP_BITS: u32 = 5;
const _: () = assert!(FANOUT <= 1 << STEP_BITS && SLOTS <= 1 << STEP_BITS);

/// The child of each inner node, beginning with the root in the lowest bits, and then the slot in the leaf.
///
/// A path is only a hint. It may lead to another record after the tree has changed, or if the tree is higher than a path
/// can tell. So the key is compared at its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Path {
    steps: u64,
    bits: u32,
}

impl Path {
    /// Adds a step.
    pub(super) fn push(&mut self, step: usize) {
        self.steps |= (step as u64).checked_shl(self.bits).unwrap_or(0);
        self.bits = self.bits.saturating_add(STEP_BITS);
    }

    /// Removes and returns the first step.
    fn pop(&mut self) -> usize {
        let [step, ..] = (self.steps & ((1 << STEP_BITS) - 1)).to_le_bytes();
        self.steps >>= STEP_BITS;
        step.into()
    }

    /// Returns the leaf and the slot at the end of the path, and whether a view shares the leaf or a node above it.
    pub(super) fn follow(mut self, root: &Node) -> Option<(&Leaf, usize, bool)> {
        let (mut node, mut is_shared) = (root, false);
        loop {
            let step = self.pop();
            match node {
                Node::Inner(inner) => {
                    is_shared |= Arc::strong_count(inner) > 1;
                    node = inner.child(step)?;
                }
                Node::Leaf(leaf) => {
                    is_shared |= Arc::strong_count(leaf) > 1;
                    return (step < leaf.count()).then_some((leaf, step, is_shared));
                }
            }
        }
    }

    /// Returns the leaf at the end of the path. Copies the inner nodes on the way that a view shares.
    pub(super) fn follow_mut(mut self, root: &mut Node) -> Option<&mut Arc<Leaf>> {
        let mut node = root;
        loop {
            match node {
                Node::Inner(inner) => node = Arc::make_mut(inner).child_mut(self.pop())?,
                Node::Leaf(leaf) => return Some(leaf),
            }
        }
    }
}
