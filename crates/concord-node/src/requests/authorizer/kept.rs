//! The principals of recent callers, for one revision of the policy.
//!
//! A reader takes no lock and changes no reference count: it borrows the bucket of its caller. A writer replaces the
//! bucket with a copy. There are so many buckets that a copy has few entries.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, Guard};
use concord_auth::{LoggedIn, Name, Principal, SharedRights, ShownLogin, TokenHash};
use parking_lot::Mutex;

use super::uses::{LastUsed, Uses};
use crate::limits::PRINCIPALS_KEPT_MAX;
use crate::requests::rates::Meter;

const BUCKETS: usize = PRINCIPALS_KEPT_MAX / 16;

/// The credentials by which a caller is looked up.
#[derive(Clone, Copy)]
pub(super) enum Shown<'a> {
    Secret(&'a TokenHash),
    Certificate(&'a Arc<Name>),
    Login(&'a ShownLogin),
    User(&'a LoggedIn),
}

#[derive(Clone, Debug)]
enum Key {
    Hash([u8; 32]),
    Name(Arc<Name>),
    User(LoggedIn),
}

impl Key {
    fn of(shown: Shown<'_>) -> Self {
        match shown {
            Shown::Secret(hash) => Self::Hash(*hash.as_bytes()),
            Shown::Certificate(name) => Self::Name(Arc::clone(name)),
            Shown::Login(login) => Self::Hash(*login.hash().as_bytes()),
            Shown::User(login) => Self::User(*login),
        }
    }

    #[inline]
    fn is(&self, shown: Shown<'_>) -> bool {
        match shown {
            Shown::Secret(hash) => matches!(self, Self::Hash(own) if own == hash.as_bytes()),
            Shown::Certificate(name) => matches!(self, Self::Name(own) if own == name),
            Shown::Login(login) => matches!(self, Self::Hash(own) if own == login.hash().as_bytes()),
            Shown::User(login) => matches!(self, Self::User(own) if own == login),
        }
    }
}

/// A caller with credentials, under one revision of the policy.
#[derive(Debug)]
pub(crate) struct Known {
    pub(super) principal: Arc<Principal>,
    pub(super) noted: LastUsed,
    /// Set by the first read of a tenant.
    pub(super) meter: OnceLock<Meter>,
}

#[derive(Debug, Default)]
struct Bucket {
    policy_revision: u64,
    entries: Vec<(Key, Arc<Known>)>,
}

/// A borrowed [`Known`]. Hold it only for a short time, because a thread can borrow only a few values cheaply.
#[derive(Debug)]
pub(crate) struct Borrowed {
    bucket: Guard<Arc<Bucket>>,
    position: usize,
}

impl Borrowed {
    #[inline]
    pub(super) fn known(&self) -> &Known {
        let entry = self.bucket.entries.get(self.position);
        &entry.expect("a bucket never changes").1
    }
}

/// What only writers need.
#[derive(Debug, Default)]
struct Contents {
    policy_revision: u64,
    count: usize,
    rights: SharedRights,
}

#[derive(Debug)]
pub(super) struct Kept {
    /// Each is created for its first entry, because the drop of an `ArcSwap` visits all threads.
    buckets: Box<[OnceLock<ArcSwap<Bucket>>]>,
    hasher: RandomState,
    /// Locked during each change of a bucket.
    contents: Mutex<Contents>,
}

impl Kept {
    pub(super) fn new() -> Self {
        Self {
            buckets: (0..BUCKETS).map(|_| OnceLock::new()).collect(),
            hasher: RandomState::new(),
            contents: Mutex::default(),
        }
    }

    /// Returns the caller, if it was kept under this revision of the policy.
    #[inline]
    pub(super) fn get(&self, shown: Shown<'_>, policy_revision: u64) -> Option<Borrowed> {
        let bucket = self.bucket_of(shown).get()?.load();
        if bucket.policy_revision != policy_revision {
            return None;
        }
        let position = bucket.entries.iter().position(|(key, _)| key.is(shown))?;
        Some(Borrowed { bucket, position })
    }

    /// Keeps the principal that a caller has under this revision of the policy.
    pub(super) fn keep(&self, shown: Shown<'_>, mut principal: Principal, policy_revision: u64) -> Borrowed {
        let mut contents = self.contents.lock();
        // An old view is read only now and then, so its principal is not kept.
        if policy_revision < contents.policy_revision {
            return with_entry(Vec::new(), shown, principal, policy_revision);
        }
        if policy_revision > contents.policy_revision || contents.count >= PRINCIPALS_KEPT_MAX {
            self.clear(&mut contents);
            contents.policy_revision = policy_revision;
        }
        contents.rights.share(&mut principal);
        let bucket = self.bucket_of(shown).get_or_init(ArcSwap::default);
        let others = without(bucket, shown, &mut contents);
        let borrowed = with_entry(others, shown, principal, policy_revision);
        contents.count += 1;
        bucket.store(Arc::clone(&borrowed.bucket));
        borrowed
    }

    pub(super) fn forget(&self, shown: Shown<'_>) {
        let mut contents = self.contents.lock();
        let Some(bucket) = self.bucket_of(shown).get() else {
            return;
        };
        let entries = without(bucket, shown, &mut contents);
        bucket.store(Arc::new(Bucket {
            policy_revision: contents.policy_revision,
            entries,
        }));
    }

    fn clear(&self, contents: &mut Contents) {
        for bucket in self.buckets.iter().filter_map(OnceLock::get) {
            if !bucket.load().entries.is_empty() {
                bucket.store(Arc::default());
            }
        }
        contents.count = 0;
        contents.rights.clear();
    }

    #[inline]
    fn bucket_of(&self, shown: Shown<'_>) -> &OnceLock<ArcSwap<Bucket>> {
        // SHA-256 is evenly distributed already, and no client chooses its secret.
        let of_hash = |hash: &TokenHash| {
            let [first, second, ..] = *hash.as_bytes();
            [first, second]
        };
        let of_number = |number: u64| {
            let [first, second, ..] = number.to_le_bytes();
            [first, second]
        };
        let bytes = match shown {
            Shown::Secret(hash) => of_hash(hash),
            Shown::Certificate(name) => of_number(self.hasher.hash_one(name)),
            Shown::Login(login) => of_hash(login.hash()),
            Shown::User(login) => of_number(self.hasher.hash_one(login)),
        };
        let number = usize::from(u16::from_le_bytes(bytes)) % BUCKETS;
        self.buckets.get(number).expect("each number has a bucket")
    }
}

/// Returns the entries of a bucket except that of a caller, which no longer counts.
fn without(bucket: &ArcSwap<Bucket>, shown: Shown<'_>, contents: &mut Contents) -> Vec<(Key, Arc<Known>)> {
    let bucket = bucket.load();
    let mut entries = bucket.entries.clone();
    entries.retain(|(key, _)| !key.is(shown));
    contents.count -= bucket.entries.len() - entries.len();
    entries
}

/// Returns the caller in a new bucket, after these entries.
fn with_entry(
    mut entries: Vec<(Key, Arc<Known>)>,
    shown: Shown<'_>,
    principal: Principal,
    policy_revision: u64,
) -> Borrowed {
    let known = Known {
        principal: Arc::new(principal),
        noted: Uses::never(),
        meter: OnceLock::new(),
    };
    let position = entries.len();
    entries.reserve_exact(1);
    entries.push((Key::of(shown), Arc::new(known)));
    let bucket = Guard::from_inner(Arc::new(Bucket {
        policy_revision,
        entries,
    }));
    Borrowed { bucket, position }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: usize) -> TokenHash {
        let mut bytes = [0; 32];
        bytes[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
        TokenHash::from_bytes(bytes)
    }

    fn keep(kept: &Kept, number: usize, policy_revision: u64) {
        kept.keep(
            Shown::Secret(&hash(number)),
            Principal::anonymous(),
            policy_revision,
        );
    }

    fn has(kept: &Kept, number: usize, policy_revision: u64) -> bool {
        kept.get(Shown::Secret(&hash(number)), policy_revision).is_some()
    }

    #[test]
    fn a_principal_is_kept_only_for_its_caller_and_its_revision() {
        let kept = Kept::new();
        let neighbour = 1 + BUCKETS;
        keep(&kept, 1, 5);
        assert!(has(&kept, 1, 5));
        assert!(!has(&kept, 1, 4) && !has(&kept, 1, 6) && !has(&kept, neighbour, 5));
        keep(&kept, neighbour, 4);
        assert!(!has(&kept, neighbour, 4) && !has(&kept, neighbour, 5));
        keep(&kept, neighbour, 6);
        assert!(!has(&kept, 1, 5) && !has(&kept, 1, 6));
        keep(&kept, 1, 6);
        kept.forget(Shown::Secret(&hash(neighbour)));
        assert!(has(&kept, 1, 6) && !has(&kept, neighbour, 6));
    }

    #[test]
    fn a_reader_changes_no_reference_count() {
        let kept = Kept::new();
        keep(&kept, 1, 5);
        let borrowed = kept.get(Shown::Secret(&hash(1)), 5).unwrap();
        assert_eq!(Arc::strong_count(&borrowed.bucket), 1);
        assert_eq!(Arc::strong_count(&borrowed.known().principal), 1);
    }

    #[test]
    fn the_number_of_principals_is_bounded() {
        let kept = Kept::new();
        keep(&kept, 0, 1);
        for number in 0..PRINCIPALS_KEPT_MAX {
            keep(&kept, number, 1);
        }
        assert!(has(&kept, 0, 1), "a replaced entry counts once");
        keep(&kept, PRINCIPALS_KEPT_MAX, 1);
        assert!(!has(&kept, 0, 1) && has(&kept, PRINCIPALS_KEPT_MAX, 1));
    }
}
