//! Names of recipes, and the keys that belong to them.

use concord_auth::policy::TenantId;
use concord_core::ids::LeaseId;
use concord_core::key::Key;

use crate::error::Error;
use crate::limits::RECIPE_NAME_BYTES_MAX;

/// The kind of recipe to which a name belongs. Names of different kinds are independent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A lock with one holder.
    Lock,
    /// A lock for many readers or one writer.
    RwLock,
    /// An election.
    Election,
    /// A semaphore with a number of permits.
    Semaphore,
    /// A barrier that a client opens.
    Barrier,
    /// A barrier that opens when a number of clients have arrived.
    DoubleBarrier,
    /// A sequence of numbers.
    Sequence,
    /// A rate limiter.
    RateLimiter,
    /// A service and its instances.
    Service,
}

impl Kind {
    /// All kinds.
    pub(crate) const ALL: [Self; 9] = [
        Self::Lock,
        Self::RwLock,
        Self::Election,
        Self::Semaphore,
        Self::Barrier,
        Self::DoubleBarrier,
        Self::Sequence,
        Self::RateLimiter,
        Self::Service,
    ];

    /// Returns the first part of the keys.
    pub(crate) const fn root(self) -> &'static str {
        match self {
            Self::Lock => "lock:",
            Self::RwLock => "rwlock:",
            Self::Election => "election:",
            Self::Semaphore => "semaphore:",
            Self::Barrier => "barrier:",
            Self::DoubleBarrier => "double-barrier:",
            Self::Sequence => "sequence:",
            Self::RateLimiter => "rate-limiter:",
            Self::Service => concord_query::service::LIST_ROOT,
        }
    }
}

/// Returns the part of a recipe's key that all names of its kind and tenant share, such as `lock:` or `acme:lock:`.
pub(crate) fn root_of(key: &Key) -> &[u8] {
    let key = key.as_bytes();
    let is_common = Kind::ALL
        .iter()
        .any(|kind| key.starts_with(kind.root().as_bytes()));
    let parts = key
        .split_inclusive(|byte| *byte == b':')
        .take(if is_common { 1 } else { 2 });
    key.get(..parts.map(<[u8]>::len).sum()).unwrap_or(key)
}

/// The location of names of one kind: in the common keyspace, or in the namespace of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    kind: Kind,
    tenant: Option<TenantId>,
}

impl Home {
    /// Splits a name or a prefix of one into its location and the name there: `acme#deploy` is `deploy` in the
    /// namespace of the tenant `acme`. Names contain no other `#`, so each name has exactly one location. The
    /// location depends only on the name: if creating a tenant moved a lock, the lock could have two holders.
    pub fn of(kind: Kind, text: &str) -> Result<(Self, &str), Error> {
        let Some((tenant, name)) = text.split_once('#') else {
            return Ok((Self { kind, tenant: None }, text));
        };
        let tenant = Some(TenantId::new(tenant)?);
        Ok((Self { kind, tenant }, name))
    }

    /// Returns the first part of the keys at this location.
    pub fn root(&self) -> String {
        match &self.tenant {
            Some(tenant) => format!("{tenant}:{}", self.kind.root()),
            None => self.kind.root().to_owned(),
        }
    }

    /// Returns the name to which a key at this location belongs, and the rest of the key.
    pub fn split<'a>(&self, key: &'a Key) -> Option<(String, &'a str)> {
        let key = std::str::from_utf8(key.as_bytes()).ok()?;
        let (name, rest) = key.strip_prefix(&self.root())?.split_once('#')?;
        let name = match &self.tenant {
            Some(tenant) => format!("{tenant}#{name}"),
            None => name.to_owned(),
        };
        Some((name, rest))
    }
}

/// The place of a name in the keyspace. For a lock, the keys of all holders and waiting clients begin with
/// `lock:NAME#`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The name as the caller wrote it.
    name: String,
    /// The common beginning of its keys, up to the end of the name.
    stem: String,
}

impl Place {
    /// Creates the place of a name.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name.
    pub fn new(kind: Kind, name: impl Into<String>) -> Result<Self, Error> {
        let name = name.into();
        let (home, bare) = Home::of(kind, &name)?;
        check_name(bare)?;
        let stem = home.root() + bare;
        Ok(Self { name, stem })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the prefix that only the keys of this name have.
    pub fn prefix(&self) -> String {
        [self.stem.as_str(), "#"].concat()
    }

    /// Returns the key of the client with this lease, and with this role if the recipe has several.
    pub(crate) fn key(&self, role: &str, lease: LeaseId) -> String {
        let (prefix, lease) = (self.prefix(), lease.get());
        if role.is_empty() {
            format!("{prefix}{lease:016x}")
        } else {
            format!("{prefix}{role}-{lease:016x}")
        }
    }

    /// Returns the key with the data that all clients share, if the recipe has one. It begins with no name's prefix.
    pub(crate) fn shared(&self) -> String {
        self.stem.clone()
    }
}

/// Checks a name. In a key, `#` marks the end of the name, so that the keys of one name never begin with another
/// name's prefix.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    let is_good = !name.is_empty()
        && name.len() <= RECIPE_NAME_BYTES_MAX
        && !name.chars().any(|letter| letter == '#' || letter.is_control());
    if is_good {
        return Ok(());
    }
    Err(Error::invalid_request(format!(
        "a name must have 1 to {RECIPE_NAME_BYTES_MAX} bytes, and no `#` or control characters"
    )))
}

#[cfg(test)]
mod tests {
    use concord_auth::policy::{RESERVED_TENANT_IDS, TENANT_ID_BYTES_MAX};

    use super::*;

    #[test]
    fn no_name_is_the_beginning_of_the_keys_of_another() {
        for (one, other) in [
            ("a", "ab"),
            ("a", "a:b"),
            ("a:", "a"),
            ("a", "a/0000000000000001"),
        ] {
            let one = Place::new(Kind::Lock, one).unwrap();
            let other = Place::new(Kind::Lock, other).unwrap();
            assert!(!other.key("", LeaseId::new(1)).starts_with(&one.prefix()));
            assert!(!one.key("", LeaseId::new(1)).starts_with(&other.prefix()));
        }
        let key = Place::new(Kind::Lock, "jobs:nightly")
            .unwrap()
            .key("", LeaseId::new(42));
        assert_eq!(key, "lock:jobs:nightly#000000000000002a");
    }

    /// A tenant's tokens can access these names, and no name outside the tenant has the same keys.
    #[test]
    fn names_of_a_tenant_have_their_keys_in_its_namespace() {
        let place = Place::new(Kind::Lock, "acme#jobs:nightly").unwrap();
        assert_eq!(place.name(), "acme#jobs:nightly");
        let key = place.key("", LeaseId::new(42));
        assert_eq!(key, "acme:lock:jobs:nightly#000000000000002a");
        assert_eq!(concord_core::key::namespace_of(key.as_bytes()), b"acme");
        let (home, beginning) = Home::of(Kind::Lock, "acme#jo").unwrap();
        assert_eq!((home.root().as_str(), beginning), ("acme:lock:", "jo"));
        let key = Key::try_from(key.as_str()).unwrap();
        let (name, rest) = home.split(&key).unwrap();
        assert_eq!((name.as_str(), rest), ("acme#jobs:nightly", "000000000000002a"));
        let sequence = Place::new(Kind::Sequence, "acme#ids").unwrap();
        assert_eq!(sequence.shared(), "acme:sequence:ids");
        // Names without a tenant keep the keys that they had before tenants existed.
        let (common, _) = Home::of(Kind::Lock, "jobs:nightly").unwrap();
        assert_eq!(common.root(), "lock:");
        assert_eq!(common.split(&key), None);
    }

    /// A tenant with such an id would contain the keys of common locks.
    #[test]
    fn no_tenant_has_the_keys_of_a_kind() {
        for kind in Kind::ALL {
            let id = kind.root().trim_end_matches(':');
            assert!(RESERVED_TENANT_IDS.contains(&id), "{id}");
        }
    }

    #[test]
    fn names_that_could_be_mistaken_are_refused() {
        let long = "x".repeat(RECIPE_NAME_BYTES_MAX + 1);
        let longer = format!("acme#{long}");
        for name in [
            "",
            "#",
            "#b",
            "acme#",
            "acme#b#c",
            "a b#c",
            "a\nb",
            "acme#a\nb",
            "\u{0}",
            // Their keys would be those of common names.
            "lock#b",
            "election#b",
            long.as_str(),
            longer.as_str(),
        ] {
            let refused = Place::new(Kind::Election, name).unwrap_err();
            assert_eq!(refused.code(), "invalid_request", "{name:?}");
        }
        let longest = Place::new(Kind::Election, "x".repeat(RECIPE_NAME_BYTES_MAX)).unwrap();
        let key = longest.key("", LeaseId::new(u64::MAX));
        assert!(key.len() <= concord_core::limits::KEY_BYTES_MAX);
        let tenant = "x".repeat(TENANT_ID_BYTES_MAX);
        let longest = format!("{tenant}#{}", "x".repeat(RECIPE_NAME_BYTES_MAX));
        let longest = Place::new(Kind::DoubleBarrier, longest).unwrap();
        let key = longest.key("role", LeaseId::new(u64::MAX));
        assert!(key.len() <= concord_core::limits::KEY_BYTES_MAX);
    }
}
