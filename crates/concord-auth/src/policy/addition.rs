//! Decides whether a change only adds to the policy, so that requests in flight keep their authorization (ADR 140).
//!
//! The decision looks at the edits, not at the operation that made them. An edit that it does not know counts as one that
//! can take a right away (I22).

use std::collections::BTreeSet;

use bytes::Bytes;
use concord_core::PolicyChange;
use concord_core::ids::Timestamp;
use concord_core::namespace::SharedQuota;

use super::access::has_ended;
use super::stored::{self, StoredToken};
use super::succession::{FIRST_REVISIONS, NONCES};
use super::{Edit, Policy, Records};

/// The kinds of record that no decision about rights reads.
const NEUTRAL: [&[u8]; 4] = [stored::TOTALS, stored::RECEIPTS, stored::SEAL, stored::FORMER];

/// The kinds of record whose creation narrows no existing principal. The first ACL of a built-in role would.
const GRANTING: [&[u8]; 8] = [
    stored::TOKENS,
    stored::NAMES,
    stored::PASSWORDS,
    stored::ROLES,
    stored::TENANTS,
    SharedQuota::KEY_PREFIX,
    FIRST_REVISIONS,
    NONCES,
];

impl<R: Records> Policy<R> {
    /// Returns whether a change takes no right from any principal that has not expired at `now`.
    #[doc(hidden)]
    #[must_use]
    pub fn only_adds(&self, change: &PolicyChange, now: Timestamp) -> bool {
        if change.namespaces.iter().any(|edit| edit.delete_keys) {
            return false;
        }
        let expired = self.records_of_expired_tokens(&change.edits, now);
        change.edits.iter().all(|edit| {
            let is_one_of = |kinds: &[&[u8]]| kinds.iter().any(|kind| edit.key.starts_with(kind));
            let is_new = edit.record.is_some() && self.records.get(&edit.key).is_none();
            is_one_of(&NEUTRAL) || (is_new && is_one_of(&GRANTING)) || expired.contains(&edit.key)
        })
    }

    /// Returns the keys of the expired secrets that these edits remove, with those of their names and uses. A new token
    /// removes such secrets to get their name or their room.
    fn records_of_expired_tokens(&self, edits: &[Edit], now: Timestamp) -> BTreeSet<Bytes> {
        let mut keys = BTreeSet::new();
        for edit in edits {
            if edit.record.is_some() || !edit.key.starts_with(stored::TOKENS) {
                continue;
            }
            let record = self.records.get(&edit.key);
            let Some(Ok(token)) = record.map(|record| StoredToken::decode(&edit.key, &record)) else {
                continue;
            };
            if has_ended(&token, now) {
                let removals = self.remove_secret(&token).unwrap_or_default();
                keys.extend(removals.into_iter().map(|removal| removal.key));
            }
        }
        keys
    }
}
