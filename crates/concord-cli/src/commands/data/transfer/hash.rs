//! The hash that a dry run prints as its plan.
//!
//! It covers the cluster, the prefix, the action and the stored revision of each key, and the records to write.
//!
//! A plan appears in the logs of CI, and a hash lets its reader test guesses of a short secret. So a value that is not
//! written enters only as its revision, and the printed form is a password hash whose salt is the id of the cluster. A
//! random salt would be printed too, and two dry runs would then show different plans for the same writes.
//!
//! A key that a revert has removed again has no revision. So the printed form also carries the revision of its last removal.
//! That is not hashed, because the history forgets it, and a plan must not fail for its age.

use std::io;

use argon2::{Algorithm, Argon2, Params, Version};
use concord_core::wire::Wire as _;
use sha2::{Digest as _, Sha256};

use super::plan::Action;
use crate::commands::data::compare::Entry;
use crate::error::CliError;

/// The cost of one guess.
const MEMORY_KIB: u32 = 19 << 10;
const PASSES: u32 = 2;

/// Collects the keys of a plan, in their order. Each part has its length, so different plans have different bytes.
pub(super) struct Hasher(Sha256);

/// Equal only for equal plans. It is quick to calculate, so it is never shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct PlanHash {
    content: [u8; 32],
    cluster_id: u128,
}

impl Hasher {
    pub(super) fn new(prefix: Option<String>) -> Self {
        let mut hash = Sha256::new();
        hash.update(prefix.to_wire());
        Self(hash)
    }

    pub(super) fn add(&mut self, action: Action, entry: &Entry) {
        let Entry {
            key,
            value,
            expires: _,
            lease,
            revision,
            ttl,
            expires_at_ms,
        } = entry;
        let mut bytes: Vec<u8> = Vec::new();
        match action {
            Action::Spare | Action::Outside => return,
            Action::Equal | Action::Skip | Action::Leave => bytes.push(0),
            Action::Delete => bytes.push(1),
            Action::Create | Action::Change => {
                bytes.push(2);
                value.write(&mut bytes);
                lease.write(&mut bytes);
                expires_at_ms.write(&mut bytes);
                // The time up to a deadline shrinks between a dry run and its confirmation.
                if expires_at_ms.is_none() {
                    ttl.write(&mut bytes);
                }
            }
        }
        key.write(&mut bytes);
        revision.write(&mut bytes);
        self.0.update(&bytes);
    }

    pub(super) fn finish(self, cluster_id: u128) -> PlanHash {
        PlanHash {
            content: self.0.finalize().into(),
            cluster_id,
        }
    }
}

impl PlanHash {
    /// Returns the plan as users see it. Both of its halves carry `removal`, so that a mistyped digit gives no other valid plan.
    pub(super) fn id(&self, removal: u64) -> Result<u128, CliError> {
        let removal = u128::from(removal);
        Ok(self.stretched()? ^ ((removal << u64::BITS) | removal))
    }

    /// Returns the `removal` of an id, or `None` if the id is that of another plan.
    pub(super) fn removal_in(&self, id: u128) -> Result<Option<u64>, CliError> {
        let both = self.stretched()? ^ id;
        let high = both >> u64::BITS;
        if high != both & u128::from(u64::MAX) {
            return Ok(None);
        }
        Ok(u64::try_from(high).ok())
    }

    /// This is slow on purpose.
    fn stretched(&self) -> Result<u128, CliError> {
        let failed =
            |error: argon2::Error| CliError::io("cannot hash the plan", io::Error::other(error.to_string()));
        let mut id = [0_u8; 16];
        let params = Params::new(MEMORY_KIB, PASSES, 1, Some(id.len())).map_err(failed)?;
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(&self.content, &self.cluster_id.to_be_bytes(), &mut id)
            .map_err(failed)?;
        Ok(u128::from_be_bytes(id))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use concord_kv::Value;

    use super::*;

    fn hash(action: Action, edit: impl FnOnce(&mut Entry)) -> PlanHash {
        let mut entry = Entry {
            key: "a".into(),
            value: Value::text("1"),
            expires: false,
            lease: None,
            revision: 7,
            ttl: None,
            expires_at_ms: None,
        };
        edit(&mut entry);
        let mut hasher = Hasher::new(None);
        hasher.add(action, &entry);
        hasher.finish(1)
    }

    #[test]
    fn a_plan_covers_every_part_of_a_write() {
        let edits: [fn(&mut Entry); 8] = [
            |_| {},
            |entry| entry.key = "b".into(),
            |entry| entry.value = Value::text("2"),
            |entry| entry.value = Value::binary("1"),
            |entry| entry.lease = Some(1),
            |entry| entry.revision = 8,
            |entry| entry.ttl = Some(Duration::from_secs(1)),
            |entry| entry.expires_at_ms = Some(1),
        ];
        let mut hashes = edits.map(|edit| hash(Action::Change, edit)).to_vec();
        hashes.extend([Action::Delete, Action::Equal, Action::Spare].map(|action| hash(action, |_| {})));
        for (number, one) in hashes.iter().enumerate() {
            assert_eq!(hashes.iter().filter(|other| *other == one).count(), 1, "{number}");
        }
    }

    #[test]
    fn a_plan_tells_nothing_about_a_value_that_is_not_written() {
        for action in [Action::Delete, Action::Equal, Action::Skip, Action::Leave] {
            assert!(hash(action, |_| {}) == hash(action, |entry| entry.value = Value::text("2")));
        }
    }
}
