//! Which keys are the rows of a table of all tenants, and which belong to queues and recipes.
//!
//! Both rules read only the key: a tenant need not exist. Apply uses them for indexes and for the reserve of a full store, so
//! they are part of machine version 12.
//! A later change of the valid tenant ids or of the recipes must not change them without a new version.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::key::KeyRange;
use crate::limits::KEY_BYTES_MAX;
use crate::tree::prefix_end;

/// The namespaces of the queues and the recipes. No tenant has such an id.
const RECIPE_NAMESPACES: [&str; 11] = [
    "@queue",
    "@service",
    "barrier",
    "double-barrier",
    "election",
    "lock",
    "rate-limiter",
    "rwlock",
    "semaphore",
    "sequence",
    "service",
];

/// The maximum length of a tenant id.
const TENANT_ID_BYTES_MAX: usize = 121;

/// The maximum length of the prefix. With it, a tenant with the longest id still has room for a row.
const PREFIX_BYTES_MAX: usize = KEY_BYTES_MAX - TENANT_ID_BYTES_MAX - 2;

/// The rows of a table of all tenants: the keys that consist of a valid tenant id, `:`, a prefix, and the id of the row.
///
/// ```
/// use concord_core::tenant_rows::TenantRows;
///
/// let routes = TenantRows::new("route:")?;
/// assert_eq!(routes.split(b"acme:route:1"), Some(("acme", &b"1"[..])));
/// assert!(!routes.contains(b"a:b:route:1"));
/// assert!(!routes.contains(b"lock:route:1"));
/// # Ok::<(), concord_core::tenant_rows::InvalidTenantRows>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TenantRows {
    prefix: Bytes,
}

/// Why a prefix is not that of a table of all tenants. Nothing was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidTenantRows {
    /// The prefix is too long.
    #[error("the prefix of a table of all tenants must have at most {PREFIX_BYTES_MAX} bytes")]
    TooLong,
    /// The table would contain keys of a queue or a recipe, or lie among them.
    #[error(
        "a table of all tenants cannot have this prefix, because the keys `TENANT:{namespace}:` belong to queues or recipes"
    )]
    Recipe {
        /// The namespace of the recipe, such as `lock`.
        namespace: &'static str,
    },
}

impl TenantRows {
    /// Creates the rule for the rows that have `prefix` after their tenant and its `:`.
    ///
    /// # Errors
    ///
    /// If the prefix is too long, or overlaps the keys of a recipe, as `lock:`, `lock:a` and the empty prefix do.
    pub fn new(prefix: impl Into<Bytes>) -> Result<Self, InvalidTenantRows> {
        let prefix = prefix.into();
        if prefix.len() > PREFIX_BYTES_MAX {
            return Err(InvalidTenantRows::TooLong);
        }
        let overlaps = |namespace: &&str| {
            namespace.as_bytes().starts_with(&prefix) || after_namespace(&prefix, namespace).is_some()
        };
        match RECIPE_NAMESPACES.into_iter().find(overlaps) {
            Some(namespace) => Err(InvalidTenantRows::Recipe { namespace }),
            None => Ok(Self { prefix }),
        }
    }

    /// Returns the prefix that follows the tenant, such as `route:`.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// Returns the beginning of the keys as a pattern, such as `*:route:`.
    #[must_use]
    pub fn pattern(&self) -> Vec<u8> {
        [b"*:".as_slice(), self.prefix()].concat()
    }

    /// Returns whether a key is a row. For the beginning of a key, that is whether all keys with this beginning are rows.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.split(key).is_some()
    }

    /// Returns the tenant and the id of a row; `None` for any other key.
    #[must_use]
    pub fn split<'a>(&self, key: &'a [u8]) -> Option<(&'a str, &'a [u8])> {
        let (tenant, rest) = split_tenant(key)?;
        let id = rest.strip_prefix(self.prefix())?;
        Some((core::str::from_utf8(tenant).ok()?, id))
    }

    /// Returns whether all keys of a range are rows. They are then those of one tenant.
    #[must_use]
    pub fn contains_range(&self, range: &KeyRange) -> bool {
        let Some((_, id)) = self.split(range.start()) else {
            return false;
        };
        let table = range.start().strip_suffix(id).and_then(prefix_end);
        table.is_some_and(|table| range.end().is_some_and(|end| end <= table.as_slice()))
    }

    /// Returns whether a range can contain a row. It is exact for a range within one namespace, and true for any other.
    #[must_use]
    pub fn reaches(&self, range: &KeyRange) -> bool {
        let start = range.start();
        let colon = start.iter().position(|byte| *byte == b':');
        let Some(namespace) = colon.and_then(|colon| start.get(..=colon)) else {
            return !range.is_empty();
        };
        if range.intersection(&KeyRange::prefix(namespace.to_vec())) != *range {
            return !range.is_empty();
        }
        let table = KeyRange::prefix([namespace, self.prefix()].concat());
        self.contains(table.start()) && !range.intersection(&table).is_empty()
    }

    /// Returns where a scan continues after a key that is no row: no key between the two is a row. `None` if no row can follow.
    #[must_use]
    pub fn seek_after(&self, key: &[u8]) -> Option<Vec<u8>> {
        let id_bytes = tenant_id_len(key);
        let Some(beginning) = key.get(..=id_bytes) else {
            // The key is the beginning of further tenant ids.
            return Some([key, &[0]].concat());
        };
        match split_tenant(key) {
            Some((_, rest)) if rest < self.prefix() => Some([beginning, self.prefix()].concat()),
            Some(_) | None => prefix_end(beginning),
        }
    }
}

/// Shows the keys as a pattern: `*:route:`.
impl fmt::Display for TenantRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match core::str::from_utf8(&self.prefix) {
            Ok(prefix) => write!(f, "*:{prefix}"),
            Err(_) => write!(f, "*:{}", self.prefix.escape_ascii()),
        }
    }
}

/// Returns whether a key belongs to a queue or a recipe, also to one of a tenant: it has their prefix, a name and `#`.
#[must_use]
pub fn is_recipe_key(key: &[u8]) -> bool {
    recipe_of(key).is_some()
}

/// Returns the beginning of such a key up to its first `#`. All keys with this beginning belong to the same queue or recipe.
pub(crate) fn recipe_of(key: &[u8]) -> Option<&[u8]> {
    let beginning = key.get(..=key.iter().position(|byte| *byte == b'#')?)?;
    let rest = split_tenant(beginning).map_or(beginning, |(_, rest)| rest);
    let mut namespaces = RECIPE_NAMESPACES.iter();
    let name = namespaces.find_map(|namespace| after_namespace(rest, namespace))?;
    (name != b"#").then_some(beginning)
}

/// Returns whether a key belongs to a recipe with this namespace, such as `service`, also to one of a tenant.
pub(crate) fn is_key_of_recipe(key: &[u8], namespace: &str) -> bool {
    let rest = split_tenant(key).map_or(key, |(_, rest)| rest);
    after_namespace(rest, namespace).is_some() && is_recipe_key(key)
}

/// Returns the tenant id before the first `:` of a key, and what follows that; `None` if the key begins with no valid id.
fn split_tenant(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let (tenant, rest) = key.split_at_checked(tenant_id_len(key))?;
    let rest = rest.strip_prefix(b":")?;
    let is_reserved = RECIPE_NAMESPACES.iter().any(|id| id.as_bytes() == tenant);
    if tenant.is_empty() || is_reserved {
        return None;
    }
    Some((tenant, rest))
}

/// Returns how many bytes at the start of a key a tenant id can have.
fn tenant_id_len(key: &[u8]) -> usize {
    let is_allowed = |(at, byte): &(usize, &u8)| {
        byte.is_ascii_alphanumeric() || *at > 0 && matches!(**byte, b'_' | b'-' | b'.' | b'@')
    };
    let bytes = key.iter().take(TENANT_ID_BYTES_MAX).enumerate();
    bytes.take_while(is_allowed).count()
}

fn after_namespace<'a>(key: &'a [u8], namespace: &str) -> Option<&'a [u8]> {
    key.strip_prefix(namespace.as_bytes())?.strip_prefix(b":")
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::String;

    use super::*;

    fn routes() -> TenantRows {
        TenantRows::new("route:").unwrap()
    }

    #[test]
    fn row_has_a_valid_tenant_id_and_then_the_prefix() {
        let longest = "x".repeat(TENANT_ID_BYTES_MAX);
        for tenant in ["a", "7", "a-b.c_d@e", "locks", longest.as_str()] {
            let key = format!("{tenant}:route:a:route:1");
            assert_eq!(routes().split(key.as_bytes()), Some((tenant, &b"a:route:1"[..])));
        }
        let too_long = format!("{longest}x:route:1");
        let others = [
            "route:1",
            ":route:1",
            "a:b:route:1",
            "lock:route:1",
            "@a:route:1",
            "a b:route:1",
            "a:route",
        ];
        for key in others.into_iter().chain([too_long.as_str()]) {
            assert!(!routes().contains(key.as_bytes()), "{key}");
        }
    }

    #[test]
    fn table_that_overlaps_a_recipe_is_refused() {
        for prefix in [
            "",
            "lo",
            "lock",
            "lock:",
            "lock:a:",
            "service:",
            "@queue:",
            "@service:",
        ] {
            let refused = TenantRows::new(prefix).unwrap_err();
            assert!(matches!(refused, InvalidTenantRows::Recipe { .. }), "{prefix}");
        }
        for prefix in ["locks:", "lo:", "route/"] {
            assert!(TenantRows::new(prefix).is_ok(), "{prefix}");
        }
        let long = "x".repeat(PREFIX_BYTES_MAX + 1);
        assert_eq!(TenantRows::new(long), Err(InvalidTenantRows::TooLong));
    }

    #[test]
    fn seek_advances_and_passes_no_row() {
        let longest = "x".repeat(TENANT_ID_BYTES_MAX);
        let starts = [
            "",
            "a",
            "a-",
            "a0",
            "a@",
            "ab",
            "a b",
            "@a",
            "lock",
            "locks",
            longest.as_str(),
        ];
        let ends = [
            "",
            ":",
            ":a",
            ":route",
            ":route:",
            ":route:1",
            ":route;",
            ":z",
            ":b:route:1",
            "x:route:1",
        ];
        let keys = starts
            .iter()
            .flat_map(|start| ends.map(|end| format!("{start}{end}")));
        let (rows, others): (Vec<String>, Vec<String>) =
            keys.partition(|key| routes().contains(key.as_bytes()));
        for other in others.iter().map(String::as_bytes) {
            let next = routes().seek_after(other).unwrap();
            assert!(next.as_slice() > other);
            let is_passed = |row: &&String| row.as_bytes() > other && row.as_bytes() < next.as_slice();
            assert_eq!(rows.iter().find(is_passed), None, "{}", other.escape_ascii());
        }
        assert_eq!(routes().seek_after(b"a:b").unwrap(), b"a:route:");
        assert_eq!(routes().seek_after(b"a:z").unwrap(), b"a;");
        assert_eq!(routes().seek_after(b"@queue:a#1").unwrap(), b"A");
        assert_eq!(routes().seek_after(b"\xff"), None);
    }

    #[test]
    fn range_is_contained_only_within_the_table_of_one_tenant() {
        assert!(routes().contains_range(&KeyRange::prefix("a:route:")));
        assert!(routes().contains_range(&KeyRange::between("a:route:1", "a:route:5")));
        assert!(!routes().contains_range(&KeyRange::prefix("a:")));
        assert!(!routes().contains_range(&KeyRange::between("a:route:", "b:route:")));
        assert!(!routes().contains_range(&KeyRange::from("a:route:")));
    }

    #[test]
    fn range_of_another_table_is_not_reached() {
        for prefix in ["", "a", "a:", "a:route:", "a:route:1"] {
            assert!(routes().reaches(&KeyRange::prefix(prefix)), "{prefix}");
        }
        for prefix in ["a:user:", "lock:route:", "_a:route:", "a:b:route:"] {
            assert!(!routes().reaches(&KeyRange::prefix(prefix)), "{prefix}");
        }
    }

    #[test]
    fn key_of_a_recipe_has_its_prefix_a_name_and_a_hash() {
        for key in [
            "@queue:mail#job#1",
            "acme:@queue:mail#job#1",
            "service:web#1",
            "acme:service:web#1",
            "@service:web#state#a#1",
            "acme:@service:web#drain#a",
            "lock:a:b#",
        ] {
            assert!(is_recipe_key(key.as_bytes()), "{key}");
        }
        let others = [
            "service:1",
            "service:#1",
            "acme:service:1",
            "a:b:service:web#1",
            "user:a#1",
            "@queue:mail",
        ];
        for key in others.into_iter().chain(["a:b:@queue:mail#1", "@a:lock:a#1"]) {
            assert!(!is_recipe_key(key.as_bytes()), "{key}");
        }
    }
}
