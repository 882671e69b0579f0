//! Receipts: the policy remembers the changes that had an idempotency key, so that a retry changes nothing.
//!
//! The store remembers other requests by their bytes. That does not work here: the edits of a retry are computed from
//! a policy that already contains the first change. A receipt is written by the change itself, so both apply or
//! neither does.
//!
//! The receipts are spread over 256 groups by their hash. A new one removes those of its group that have expired, and
//! the oldest if the group is full. That bounds their number without a counter.

use bytes::Bytes;
use concord_core::ids::{Millis, Timestamp};
use concord_core::limits::IDEMPOTENCY_KEEP_MS;
use concord_core::{IdempotencyKey, PrincipalId};
use sha2::{Digest as _, Sha256};

use super::change::{remove, write};
use super::stored::{RECEIPTS, StoredReceipt};
use super::{Edit, Policy, Records, Unreadable};

/// The maximum number of receipts in each of the 256 groups.
const GROUP_RECEIPTS_MAX: usize = 64;

/// A request with an idempotency key.
#[derive(Clone, Debug)]
pub struct KeyedRequest {
    key: IdempotencyKey,
    fingerprint: [u8; 32],
}

impl KeyedRequest {
    /// `request` must be equal for retries, and differ for other requests. Only its hash is kept.
    #[must_use]
    pub fn new(key: IdempotencyKey, request: &[u8]) -> Self {
        let fingerprint = Sha256::digest(request).into();
        Self { key, fingerprint }
    }

    /// Returns the key of the receipt. No principal finds the receipt of another.
    fn receipt_key(&self, principal: PrincipalId) -> Bytes {
        let name = Sha256::new()
            .chain_update(Sha256::digest(principal.as_bytes()))
            .chain_update(self.key.as_bytes());
        [RECEIPTS, name.finalize().as_slice()].concat().into()
    }
}

/// What the policy remembers under an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Receipt {
    /// The same request was applied, with this outcome.
    Same(Vec<u8>),
    /// Another request was applied.
    Other,
}

impl<R: Records> Policy<R> {
    /// Returns the receipt under the idempotency key of a request, if there is one.
    ///
    /// # Errors
    ///
    /// If its record cannot be read.
    pub fn receipt(
        &self,
        principal: PrincipalId,
        request: &KeyedRequest,
        now: Timestamp,
    ) -> Result<Option<Receipt>, Unreadable> {
        let key = request.receipt_key(principal);
        let found = self
            .records
            .get(&key)
            .map(|record| StoredReceipt::decode(&key, &record));
        let found = found.transpose()?.filter(|receipt| !has_expired(receipt.at, now));
        Ok(
            found.map(|receipt| match receipt.fingerprint == request.fingerprint {
                true => Receipt::Same(receipt.outcome),
                false => Receipt::Other,
            }),
        )
    }

    /// Returns the edits that remember a request with its outcome. Add them to the change of the request.
    #[must_use]
    pub fn add_receipt(
        &self,
        principal: PrincipalId,
        request: &KeyedRequest,
        outcome: Vec<u8>,
        now: Timestamp,
    ) -> Vec<Edit> {
        let key = request.receipt_key(principal);
        let group = self
            .records
            .list(&key.slice(..=RECEIPTS.len()), None, GROUP_RECEIPTS_MAX);
        let mut group: Vec<(Timestamp, Bytes)> = group
            .into_iter()
            .map(|(key, record)| {
                let at = StoredReceipt::decode(&key, &record).map_or(Timestamp::new(0), |old| old.at);
                (at, key)
            })
            .collect();
        group.sort();
        let expired = group.partition_point(|(at, _)| has_expired(*at, now));
        group.truncate(expired.max(usize::from(group.len() >= GROUP_RECEIPTS_MAX)));
        let receipt = StoredReceipt {
            at: now,
            fingerprint: request.fingerprint,
            outcome,
        };
        let removed = group.into_iter().map(|(_, key)| remove(key));
        removed.chain([write(key, receipt.encode())]).collect()
    }
}

fn has_expired(at: Timestamp, now: Timestamp) -> bool {
    at.plus(Millis::new(IDEMPOTENCY_KEEP_MS)) <= now
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::tests::Stored;

    fn request(key: u64, text: &str) -> KeyedRequest {
        KeyedRequest::new(IdempotencyKey::new(key.to_string()).unwrap(), text.as_bytes())
    }

    fn add(stored: &mut Stored, request: &KeyedRequest, now: Timestamp) {
        let added =
            stored.change(|policy| Ok(policy.add_receipt(PrincipalId::NOBODY, request, vec![7], now)));
        added.unwrap();
    }

    #[test]
    fn a_receipt_belongs_to_one_request_of_one_principal_for_a_day() {
        let (mut stored, now) = (Stored::default(), Timestamp::new(1));
        add(&mut stored, &request(1, "a"), now);
        let found = |principal, request, now| stored.policy().receipt(principal, &request, now).unwrap();
        let (own, other) = (PrincipalId::NOBODY, PrincipalId::new(b"x").unwrap());
        assert_eq!(found(own, request(1, "a"), now), Some(Receipt::Same(vec![7])));
        assert_eq!(found(own, request(1, "b"), now), Some(Receipt::Other));
        assert_eq!(found(own, request(2, "a"), now), None);
        assert_eq!(found(other, request(1, "a"), now), None);
        assert_eq!(
            found(own, request(1, "a"), now.plus(Millis::new(IDEMPOTENCY_KEEP_MS))),
            None
        );
    }

    #[test]
    fn a_full_group_forgets_its_oldest_receipt() {
        let mut stored = Stored::default();
        let all = (0..).map(|key| request(key, "a"));
        let group = all.filter(|request| request.receipt_key(PrincipalId::NOBODY)[1] == 0);
        let group: Vec<_> = group.take(GROUP_RECEIPTS_MAX + 2).collect();
        for (at, request) in (1..).zip(&group) {
            add(&mut stored, request, Timestamp::new(at));
        }
        let is_kept = |request| {
            let found = stored
                .policy()
                .receipt(PrincipalId::NOBODY, request, Timestamp::new(100));
            found.unwrap().is_some()
        };
        assert_eq!(group.iter().position(is_kept), Some(2));
        assert!(group[2..].iter().all(is_kept));
    }
}
