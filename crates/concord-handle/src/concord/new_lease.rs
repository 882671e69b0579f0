//! Runs a transaction together with the grant of the lease for its keys.
//!
//! Both are one write, so a refusal leaves no lease behind, and all attempts of a request share one lease. The lease ends
//! with its last key. Before machine version 10, the grant is a write of its own, and the lease lasts for its TTL.

use std::time::Duration;

use bytes::Bytes;
use concord_core::Idempotency;
use concord_core::command::Command;
use concord_core::idempotency::IdempotencyKey;
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::request::Request;
use concord_core::txn::extension::Extension;
use sha2::{Digest as _, Sha256};

use super::lease::ID_MAX;
use super::retried::has_write_id;
use super::write::{WriteKind as _, unexpected_reply};
use super::write_id::{next_write_id, reuse_write_id, with_write_id};
use super::{Concord, Leased, by_backend, call, ttl_millis};
use crate::error::{Error, ErrorKind};
use crate::txn::{StepResult, Transacted, Transaction};

/// The lease that a transaction grants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewLease<'a> {
    /// The id. All attempts of a request must have the same one.
    pub(crate) id: LeaseId,
    pub(crate) ttl: Duration,
    pub(crate) idempotency_key: Option<&'a [u8]>,
    /// The number of earlier writes that have asked for this id, each under another idempotency key.
    pub(crate) earlier_polls: u64,
}

/// Returns the hash of the parts of a request.
pub(crate) fn digest_of(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// Returns an id that follows from the parts of a request, so that every node chooses the same one.
pub(crate) fn derived_lease_id(parts: &[&[u8]]) -> LeaseId {
    let number = digest_of(parts)
        .iter()
        .fold(0, |number, byte| (number << 8) | u64::from(*byte));
    // Programs that read JSON can represent 53 bits exactly.
    LeaseId::new((number >> 11).max(1))
}

impl Concord {
    /// Returns the id for the lease of the next write: a random one, or the one that follows from its write id.
    pub(crate) fn next_lease_id(&self) -> Result<LeaseId, Error> {
        Ok(match next_write_id() {
            Some(id) => derived_lease_id(&[&id.position.get().to_be_bytes(), &id.random]),
            None => LeaseId::new(u64::from_le_bytes(self.random()?) % ID_MAX + 1),
        })
    }

    /// Grants a lease, and runs the transaction that `build` returns for it. That must attach a key exactly if it succeeds.
    pub(crate) async fn transact_with_new_lease(
        &self,
        lease: NewLease<'_>,
        build: impl Fn(LeaseId) -> Transaction,
    ) -> Result<(Leased, Transacted), Error> {
        if self.may_grant_in_transaction().await {
            let write_id = next_write_id();
            match self.grant_in_transaction(lease, build(lease.id)).await {
                Err(error) if error.kind() == ErrorKind::Unsupported => reuse_write_id(write_id),
                done => return done,
            }
        }
        self.grant_before_transaction(lease, build).await
    }

    /// A remote handle learns the machine version only from a refusal.
    async fn may_grant_in_transaction(&self) -> bool {
        by_backend! { self.answering(),
            local => {
                let deadline = tokio::time::Instant::now() + self.request_timeout();
                local.service().node().supports(concord_core::MachineVersion::TENTH, deadline).await
            },
            _ => true,
        }
    }

    async fn grant_in_transaction(
        &self,
        lease: NewLease<'_>,
        txn: Transaction,
    ) -> Result<(Leased, Transacted), Error> {
        let ttl = ttl_millis(lease.ttl)?;
        let mut txn = txn.into_txn()?;
        txn.extension = Some(Box::new(Extension::granting(lease.id, ttl)));
        let mut request = Request::from(Command::Txn(txn));
        if let Some(key) = lease.idempotency_key {
            let key = IdempotencyKey::new(Bytes::copy_from_slice(key));
            let key = key.map_err(|invalid| Error::invalid_request(invalid.to_string()))?;
            request.idempotency = Some(Idempotency::Key(key));
        }
        let reply = self.send(request, self.request_timeout()).await?;
        let mut done = Transaction::answer(reply).ok_or_else(unexpected_reply)?;
        let Some(StepResult::Touched {
            expires_at: Some(expires_at),
        }) = done.results.pop()
        else {
            return Err(unexpected_reply());
        };
        Ok((Leased::new(lease.id, ttl, expires_at), done))
    }

    async fn grant_before_transaction(
        &self,
        lease: NewLease<'_>,
        build: impl Fn(LeaseId) -> Transaction,
    ) -> Result<(Leased, Transacted), Error> {
        let mut grant = self.lease_grant(lease.ttl).id(lease.id);
        if let Some(key) = lease.idempotency_key {
            grant = grant.idempotency_key(key);
        }
        // A node of an earlier release may have answered the first attempt, with another id.
        let granted = match grant.await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && lease.earlier_polls > 0 => {
                match self.lease_keep_alive(lease.id).await {
                    // The store remembers that refusal for longer than the lease of the earlier poll lasts.
                    Err(error) if error.kind() == ErrorKind::LeaseNotFound => {
                        self.lease_grant(lease.ttl).id(lease.id).await?
                    }
                    renewed => renewed?,
                }
            }
            granted => granted?,
        };
        let mut txn = self.draft(build(granted.id));
        if lease.idempotency_key.is_some() {
            txn = txn.idempotency_key(match lease.earlier_polls {
                0 => format!("the keys of lease {}", granted.id),
                polls => format!("the keys of lease {} after {polls} polls", granted.id),
            });
        }
        let done = txn.await;
        let is_unused = match &done {
            // Another attempt may attach a key at any time.
            _ if lease.idempotency_key.is_some() => false,
            Ok(done) => !done.succeeded,
            Err(error) => !error.may_have_written() && !self.is_outage(error) && !has_write_id(),
        };
        if is_unused {
            with_write_id(None, self.abandon_lease(granted.id)).await;
        }
        Ok((granted, done?))
    }

    /// If a lease has a key, returns the token of the key, and whether a release must name it because the lease outlives that.
    #[cfg_attr(
        not(feature = "embedded"),
        expect(dead_code, reason = "only the routes of a node or a guest need it")
    )]
    pub(crate) async fn key_of_lease(
        &self,
        key: &Key,
        lease: LeaseId,
    ) -> Result<Option<(Revision, bool)>, Error> {
        let plan = ReadPlan::new(ReadConsistency::Leader, self.request_timeout());
        Ok(call::key_of_lease(self, plan, key.clone(), lease).await?.data)
    }

    /// Sends a write that undoes an earlier one of the same request. If the caller has lost its rights or spent its quota
    /// meanwhile, the node sends it, because other clients may wait for it.
    pub(crate) async fn undoing<T, W>(&self, write: impl Fn(Self) -> W) -> Result<T, Error>
    where
        W: Future<Output = Result<T, Error>>,
    {
        let error = match write(self.clone()).await {
            Err(error) => error,
            done => return done,
        };
        let is_of_caller = matches!(
            error.kind(),
            ErrorKind::Unauthorized | ErrorKind::Forbidden | ErrorKind::RateLimited
        );
        match self.unrestricted() {
            Some(node) if is_of_caller => write(node).await,
            Some(_) | None => Err(error),
        }
    }
}

#[cfg(all(test, feature = "embedded"))]
mod tests {
    use super::*;
    use crate::tests::link::open;

    #[tokio::test]
    async fn before_version_10_a_poll_can_be_repeated_after_the_lease_of_an_earlier_one_has_ended() {
        let (db, id) = (open().await, LeaseId::new(7));
        let poll = |earlier_polls, key| {
            let lease = NewLease {
                id,
                ttl: Duration::from_hours(1),
                idempotency_key: Some(key),
                earlier_polls,
            };
            db.grant_before_transaction(lease, |_| Transaction::new())
        };
        poll(0, b"first").await.unwrap();
        poll(1, b"second").await.unwrap();
        db.lease_revoke(id).await.unwrap();
        assert_eq!(poll(1, b"second").await.unwrap().0.id, id);
        db.shutdown().await.unwrap();
    }
}
