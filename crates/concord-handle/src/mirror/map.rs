//! An ordered map whose clones share their nodes: a treap. A change copies one path, about `2 log n` nodes.
//!
//! The tree of `concord-core` stores only bytes, and a mirror stores parsed values.

use std::cmp::Ordering;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use bytes::Bytes;

type Link<V> = Option<Arc<Node<V>>>;

#[derive(Clone)]
struct Node<V> {
    key: Bytes,
    value: V,
    /// Not less than the priorities below. It is a keyed hash, so no choice of keys makes the tree deep.
    priority: u64,
    left: Link<V>,
    right: Link<V>,
}

#[derive(Clone)]
pub(super) struct Map<V> {
    root: Link<V>,
    hasher: RandomState,
}

impl<V: Clone> Map<V> {
    pub(super) fn new() -> Self {
        Self {
            root: None,
            hasher: RandomState::new(),
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = self.root.as_deref()?;
        loop {
            node = match key.cmp(&node.key) {
                Ordering::Less => node.left.as_deref()?,
                Ordering::Equal => return Some(&node.value),
                Ordering::Greater => node.right.as_deref()?,
            };
        }
    }

    /// Sets or removes the value of a key, and returns the previous one.
    pub(super) fn set(&mut self, key: Bytes, value: Option<V>) -> Option<V> {
        let (less, previous, greater) = split(self.root.take(), &key);
        let node = value.map(|value| Node {
            priority: self.hasher.hash_one(&key),
            key,
            value,
            left: None,
            right: None,
        });
        self.root = join(join(less, node.map(Arc::new)), greater);
        previous
    }

    /// Returns the values in the order of their keys.
    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.entries().map(|(_, value)| value)
    }

    /// Returns the keys in order, each with its value.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&[u8], &V)> {
        let (mut next, mut above) = (self.root.as_deref(), Vec::new());
        std::iter::from_fn(move || {
            while let Some(node) = next {
                above.push(node);
                next = node.left.as_deref();
            }
            let node = above.pop()?;
            next = node.right.as_deref();
            Some((&*node.key, &node.value))
        })
    }
}

/// Returns the tree of the keys before `key`, its value, and the tree of the keys after it.
fn split<V: Clone>(link: Link<V>, key: &[u8]) -> (Link<V>, Option<V>, Link<V>) {
    let Some(mut shared) = link else {
        return (None, None, None);
    };
    let node = Arc::make_mut(&mut shared);
    match key.cmp(&node.key) {
        Ordering::Less => {
            let (less, found, greater) = split(node.left.take(), key);
            node.left = greater;
            (less, found, Some(shared))
        }
        Ordering::Equal => (node.left.take(), Some(node.value.clone()), node.right.take()),
        Ordering::Greater => {
            let (less, found, greater) = split(node.right.take(), key);
            node.right = less;
            (Some(shared), found, greater)
        }
    }
}

/// Joins two trees. All keys of the first one come before those of the second.
fn join<V: Clone>(less: Link<V>, greater: Link<V>) -> Link<V> {
    match (less, greater) {
        (Some(mut less), Some(greater)) if less.priority >= greater.priority => {
            let node = Arc::make_mut(&mut less);
            node.right = join(node.right.take(), Some(greater));
            Some(less)
        }
        (less @ Some(_), Some(mut greater)) => {
            let node = Arc::make_mut(&mut greater);
            node.left = join(less, node.left.take());
            Some(greater)
        }
        (only, None) | (None, only) => only,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_clone_stays_equal_to_its_model(changes in prop::collection::vec((0..12_u8, any::<Option<u8>>()), 0..40)) {
            let (mut map, mut model, mut clones) = (Map::new(), BTreeMap::new(), Vec::new());
            for (key, value) in changes {
                let previous = match value {
                    Some(value) => model.insert(key, value),
                    None => model.remove(&key),
                };
                assert_eq!(map.set(vec![key].into(), value), previous);
                clones.push((map.clone(), model.clone()));
            }
            for (map, model) in clones {
                assert!(map.values().eq(model.values()));
                assert!((0..12).all(|key| map.get(&[key]) == model.get(&key)));
            }
        }
    }

    #[test]
    fn a_change_of_a_large_map_copies_few_nodes() {
        let key = |number: u32| Bytes::from(number.to_be_bytes().to_vec());
        let mut map = Map::new();
        for number in 0..10_000 {
            map.set(key(number), Some(number));
        }
        let published = map.clone();
        let counted = allocation_counter::measure(|| _ = map.set(key(5_000), Some(0)));
        assert!(counted.count_total < 200, "{counted:?}");
        assert_eq!(published.get(&key(5_000)), Some(&5_000));
    }
}
