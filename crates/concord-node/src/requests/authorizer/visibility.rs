//! The keys that a principal may see, as a filter for one request.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use concord_auth::Principal;
use concord_core::Keys;
use concord_core::key::{Key, KeyRange};
use concord_core::limits::HIDDEN_KEYS_MAX;
use concord_core::view::KeyFilter;
use tokio::time::Instant;

/// How long a page continues after it has skipped [`HIDDEN_KEYS_MAX`] keys. With a fixed number of keys, a caller could
/// move the end of a range until the page ends, and so find the name of the last skipped key.
const SKIPPING_MAX: Duration = Duration::from_secs(1);

/// The keys of a view that a principal may see.
#[derive(Clone, Debug)]
pub struct KeyVisibility {
    principal: Arc<Principal>,
    skips_until: OnceLock<Instant>,
}

impl KeyVisibility {
    pub(crate) const fn of(principal: Arc<Principal>) -> Self {
        Self {
            principal,
            skips_until: OnceLock::new(),
        }
    }

    /// Returns the principal.
    pub(crate) const fn principal(&self) -> &Arc<Principal> {
        &self.principal
    }

    /// Returns the filter for keys that reads must omit. `None`: the principal sees all keys.
    pub(crate) fn filter(&self) -> Option<&dyn KeyFilter> {
        self.is_confined().then_some(self as &dyn KeyFilter)
    }

    /// Returns whether the caller may see only some keys.
    pub fn is_confined(&self) -> bool {
        self.principal.sight().is_some()
    }

    /// Whether the principal may see a key.
    pub fn shows(&self, key: &[u8]) -> bool {
        self.filter().is_none_or(|filter| filter.shows(key))
    }
}

impl KeyFilter for KeyVisibility {
    fn shows(&self, key: &[u8]) -> bool {
        self.principal.rights().shows(key)
    }

    fn shows_all(&self, range: &KeyRange) -> bool {
        self.principal.rights().shows_all(range)
    }

    fn ranges(&self) -> &[KeyRange] {
        self.principal.rights().ranges()
    }

    fn ends_page(&self, hidden: usize) -> bool {
        hidden.is_multiple_of(HIDDEN_KEYS_MAX)
            && Instant::now() >= *self.skips_until.get_or_init(|| Instant::now() + SKIPPING_MAX)
    }
}

/// Returns a range as its only key, if it has only one. A pattern such as `a*b` grants rights at keys, not over ranges.
#[doc(hidden)]
pub fn keys_of(range: &KeyRange) -> Keys {
    let is_one = range.end().and_then(|end| end.strip_suffix(b"\0")) == Some(range.start());
    let key = is_one.then(|| Key::long_copy_of(range.start()).ok()).flatten();
    key.map_or_else(|| Keys::Range(range.clone()), Keys::One)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_ends_by_time_and_not_by_the_number_of_hidden_keys() {
        let until = |end: Instant| KeyVisibility {
            principal: Arc::new(Principal::anonymous()),
            skips_until: end.into(),
        };
        assert!(!until(Instant::now() + SKIPPING_MAX * 1_000).ends_page(9 * HIDDEN_KEYS_MAX));
        assert!(until(Instant::now()).ends_page(HIDDEN_KEYS_MAX));
        assert!(!until(Instant::now()).ends_page(1), "each page advances");
    }
}
