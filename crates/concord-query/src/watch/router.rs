//! Finds the watchers that a change concerns.
//!
//! ```text
//!   key user:7 ──> exact   user:7                ──> watchers of this key
//!              └─> below   user:7? user: us ... ──> watchers of keys with this prefix
//! ```
//!
//! Selectors other than one or two keys are filed under the literal prefix that all their keys share, which may
//! be empty. A change visits only the filed prefixes of its key. Watchers of other keys cost nothing, even if
//! there are 10,000 of them.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::Bound;

use bytes::Bytes;
use concord_core::key::{Key, KeyRange};
use concord_core::view::ChangeKind;

use super::filter::{Filter, Kinds, Selector};

/// Watchers by their selectors. `T` identifies a watcher, and each watcher is contained once.
pub struct Router<T> {
    exact: HashMap<Bytes, BTreeMap<T, Kinds>>,
    below: BTreeMap<Bytes, Below<T>>,
    len: usize,
}

/// Watchers whose keys all share a prefix.
struct Below<T> {
    /// Watchers of every key with the prefix.
    whole: BTreeMap<T, Kinds>,
    /// Watchers of some keys with the prefix.
    narrowed: BTreeMap<T, Filter>,
}

impl<T> Default for Router<T> {
    fn default() -> Self {
        Self {
            exact: HashMap::new(),
            below: BTreeMap::new(),
            len: 0,
        }
    }
}

impl<T: Ord + Clone> Router<T> {
    /// Returns the number of watchers.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no watchers.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a watcher.
    pub fn insert(&mut self, watcher: T, filter: &Filter) {
        let replaced = match &filter.selector {
            Selector::Key(key) => self.insert_exact(watcher, key, filter.kinds),
            Selector::Pair([one, other]) => {
                let replaced = self.insert_exact(watcher.clone(), one, filter.kinds);
                self.insert_exact(watcher, other, filter.kinds);
                replaced
            }
            Selector::Prefix(prefix) => self
                .below(prefix.clone())
                .whole
                .insert(watcher, filter.kinds)
                .is_some(),
            Selector::Range(_) | Selector::Glob(_) | Selector::Pattern(_) => self
                .below(shared_prefix(&filter.selector))
                .narrowed
                .insert(watcher, filter.clone())
                .is_some(),
        };
        self.len = self.len.saturating_add(usize::from(!replaced));
    }

    /// Removes a watcher. The filter must be the same as when it was added.
    pub fn remove(&mut self, watcher: &T, filter: &Filter) {
        let removed = match &filter.selector {
            Selector::Key(key) => self.remove_exact(watcher, key),
            Selector::Pair([one, other]) => {
                let removed = self.remove_exact(watcher, one);
                self.remove_exact(watcher, other);
                removed
            }
            Selector::Prefix(_) | Selector::Range(_) | Selector::Glob(_) | Selector::Pattern(_) => {
                let prefix = shared_prefix(&filter.selector);
                let Some(below) = self.below.get_mut(&prefix) else {
                    return;
                };
                let removed =
                    below.whole.remove(watcher).is_some() || below.narrowed.remove(watcher).is_some();
                if below.whole.is_empty() && below.narrowed.is_empty() {
                    self.below.remove(&prefix);
                }
                removed
            }
        };
        self.len = self.len.saturating_sub(usize::from(removed));
    }

    /// Calls `found` once for every watcher that a change concerns. If an exact answer would take too long,
    /// `found` is also called for watchers that the change may concern, because routing serves all watchers
    /// of a node.
    pub fn route(&self, key: &[u8], kind: ChangeKind, mut found: impl FnMut(&T)) {
        if let Some(watchers) = self.exact.get(key) {
            visit(watchers, kind, &mut found);
        }
        self.each_prefix_of(key, |below| {
            visit(&below.whole, kind, &mut found);
            for (watcher, filter) in &below.narrowed {
                if filter.may_admit(key, kind) {
                    found(watcher);
                }
            }
        });
    }

    /// Returns whether the key had this watcher already.
    fn insert_exact(&mut self, watcher: T, key: &Key, kinds: Kinds) -> bool {
        let watchers = self.exact.entry(key.clone().into_bytes()).or_default();
        watchers.insert(watcher, kinds).is_some()
    }

    /// Returns whether the key had this watcher.
    fn remove_exact(&mut self, watcher: &T, key: &Key) -> bool {
        let Some(watchers) = self.exact.get_mut(key.as_bytes()) else {
            return false;
        };
        let removed = watchers.remove(watcher).is_some();
        if watchers.is_empty() {
            self.exact.remove(key.as_bytes());
        }
        removed
    }

    fn below(&mut self, prefix: Bytes) -> &mut Below<T> {
        self.below.entry(prefix).or_insert_with(|| Below {
            whole: BTreeMap::new(),
            narrowed: BTreeMap::new(),
        })
    }

    /// Calls `found` for each filed prefix of `key`, the longest first. Takes at most one step for each byte
    /// of the key, however many prefixes are filed.
    fn each_prefix_of(&self, key: &[u8], mut found: impl FnMut(&Below<T>)) {
        let mut longest = key;
        loop {
            let bounds = (Bound::Unbounded, Bound::Included(longest));
            let Some((prefix, below)) = self.below.range::<[u8], _>(bounds).next_back() else {
                return;
            };
            // The greatest filed prefix up to `longest`. No remaining prefix can share more bytes with the
            // key.
            let shared = key
                .iter()
                .zip(prefix.iter())
                .take_while(|(left, right)| left == right)
                .count();
            let mut next = Some(shared);
            if shared == prefix.len() {
                found(below);
                next = shared.checked_sub(1);
            }
            let Some(shorter) = next.and_then(|length| key.get(..length)) else {
                return;
            };
            longest = shorter;
        }
    }
}

fn visit<T>(watchers: &BTreeMap<T, Kinds>, kind: ChangeKind, found: &mut impl FnMut(&T)) {
    for (watcher, kinds) in watchers {
        if kinds.contains(kind) {
            found(watcher);
        }
    }
}

/// Returns a prefix that all keys of a selector share.
fn shared_prefix(selector: &Selector) -> Bytes {
    match selector {
        Selector::Key(key) => key.clone().into_bytes(),
        Selector::Pair(_) => Bytes::new(),
        Selector::Prefix(prefix) => prefix.clone(),
        Selector::Glob(glob) => glob.literal_prefix().clone(),
        Selector::Pattern(pattern) => pattern.literal_prefix().clone(),
        Selector::Range(range) => range_prefix(range),
    }
}

/// All keys between two bounds start with the common prefix of the bounds.
fn range_prefix(range: &KeyRange) -> Bytes {
    let Some(end) = range.end() else {
        return Bytes::new();
    };
    let shared = range
        .start()
        .iter()
        .zip(end)
        .take_while(|(left, right)| left == right)
        .count();
    Bytes::copy_from_slice(range.start().get(..shared).unwrap_or_default())
}

impl<T> fmt::Debug for Router<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Router")
            .field("watchers", &self.len)
            .field("keys", &self.exact.len())
            .field("prefixes", &self.below.len())
            .finish()
    }
}
