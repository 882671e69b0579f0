//! Lets a client poll for a lock with one idempotency key, and still acquire it at most once under that key (I38).
//!
//! The store remembers a refusal like any other reply, so one key alone would refuse all later polls. A request therefore has
//! a series of numbered keys. It moves to the next one only if the store has answered the present one without a success:
//!
//! ```text
//!   key 0: refused ─ the name is free ─▶ key 1: refused ─ the name is free ─▶ key 2: acquired
//! ```
//!
//! Every copy follows the same replies, at any node, and so ends at the one write that has acquired the name.
//!
//! The store forgets its oldest replies, and a forgotten key could acquire the name again. So a request begins at the last key
//! that the store remembers. It also moves on from an old refusal, so that the store remembers a key while the client polls.
//! Not here: the names of the keys (`concord::poll_series`).

use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use tokio::time::Instant;

use super::acquire::Outcome;
use super::{Held, send, unreserved};
use crate::concord::Concord;
use crate::concord::new_lease::{derived_lease_id, digest_of};
use crate::concord::poll_series::Series;
use crate::error::{Error, ErrorKind};
use crate::recipes::waiter::LockRequest;
use crate::txn::{Transaction, key};

/// All requests of a client that have one idempotency key and the same content.
pub(super) struct Polls<'a> {
    request: &'a LockRequest,
    wait: Duration,
    client_key: &'a [u8],
    lease: LeaseId,
    series: Series,
}

/// One step of such a series.
#[derive(Debug)]
pub(super) struct Poll {
    series: Series,
    pub(super) number: u64,
    /// The lease of the client, or the one that the write grants.
    pub(super) lease: LeaseId,
    /// The idempotency key of the write that enters the queue.
    pub(super) entry_key: Vec<u8>,
}

impl Poll {
    /// Returns the idempotency key of the write that leaves the queue.
    pub(super) fn exit_key(&self, token: Revision) -> Vec<u8> {
        self.series.exit_key(self.number, token)
    }
}

impl<'a> Polls<'a> {
    pub(super) async fn new(
        request: &'a LockRequest,
        wait: Duration,
        client_key: &'a [u8],
    ) -> Result<Self, Error> {
        let prefix = request.place.clone()?.prefix();
        let value = request.value.clone()?;
        let lease = match request.lease {
            Some(lease) => lease,
            None => {
                let caller = request.concord.whoami().await?.principal;
                derived_lease_id(&[caller.as_bytes(), client_key, prefix.as_bytes(), value.bytes()])
            }
        };
        let digest = digest_of(&[
            client_key,
            &lease.get().to_be_bytes(),
            prefix.as_bytes(),
            value.format().name().as_bytes(),
            value.bytes(),
            &[u8::from(wait.is_zero())],
        ]);
        Ok(Self {
            request,
            wait,
            client_key,
            lease,
            series: Series(digest),
        })
    }

    /// Makes attempts until one of them shows the present state of the name.
    pub(super) async fn acquire(&self) -> Result<Held, Error> {
        let request = self.request;
        let deadline = Instant::now() + request.concord.request_timeout();
        let first_key = self.poll(0).entry_key;
        let (start, is_start_old) = request.concord.poll_position(self.series, &first_key).await?;
        let mut number = start;
        loop {
            let outcome = request.attempt(self.wait, Some(&self.poll(number))).await;
            // Otherwise each request would spend the rate of its tenant on the earlier poll, and none would get further.
            if number > start
                && outcome
                    .as_ref()
                    .is_err_and(|error| error.kind() == ErrorKind::RateLimited)
            {
                drop(self.report_once(number - 1).await);
            }
            match outcome? {
                Outcome::Acquired(held) => return Ok(held),
                Outcome::Taken if number == start && is_start_old => {}
                Outcome::Taken => {
                    let line = unreserved(request.line().await)?;
                    let is_queued = line.holders.iter().any(|holder| holder.lease == self.lease);
                    if !line.holders.is_empty() && !is_queued {
                        return Err(request.held_by(line.holders.first()));
                    }
                }
                // No read shows whether the quota is still spent. So a refusal counts once, and the next poll gets the next key.
                Outcome::OverQuota(error) => {
                    if self.report_once(number).await? {
                        return Err(error);
                    }
                }
                Outcome::GaveUpEarlier => {}
            }
            if Instant::now() >= deadline {
                let message =
                    "the earlier polls with this idempotency key took too long to check: repeat the request";
                return Err(Error::new(ErrorKind::Timeout, message));
            }
            number = number.saturating_add(1);
        }
    }

    /// Records that a poll was refused. Returns whether this is the first request that does so, at any node.
    ///
    /// The transaction changes nothing, and is different each time. So the store reports a second one as a conflict.
    async fn report_once(&self, number: u64) -> Result<bool, Error> {
        let concord = &self.request.concord;
        let own = self.request.place.clone()?.key("", self.lease);
        let random = Revision::new(u64::from_be_bytes(concord.random()?) >> 1);
        let txn = Transaction::new().when(key(&own).create_revision().is(random));
        let (txn, report_key) = (&txn, &self.series.report_key(number));
        let report = |sender: Concord| async move { send(&sender, txn.clone(), Some(report_key)).await };
        match concord.undoing(report).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::IdempotencyConflict => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn poll(&self, number: u64) -> Poll {
        // Nodes of earlier releases send the client's own key with a new lease, and a retry may reach one of them.
        let entry_key = match number == 0 && self.request.lease.is_none() {
            true => self.client_key.to_vec(),
            false => self.series.entry_key(number),
        };
        Poll {
            series: self.series,
            number,
            lease: self.lease,
            entry_key,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recipes::name::{Kind, Place};
    use crate::testing::Cluster;

    const HOUR: Duration = Duration::from_hours(1);

    /// Otherwise one copy could move on from the last refusal, while another one finds none and begins again.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn i38_the_store_remembers_a_refusal_as_long_as_the_client_polls() {
        let cluster = Cluster::start(1).await.unwrap();
        let mut request = LockRequest::new(cluster.node(0), Place::new(Kind::Lock, "x"));
        request.ttl = 100 * HOUR;
        request.acquire_for_client(Duration::ZERO, None).await.unwrap();
        let polls = Polls::new(&request, Duration::ZERO, b"key").await.unwrap();
        let mut numbers = Vec::new();
        for _ in 0..60 {
            assert_eq!(
                polls.acquire().await.unwrap_err().kind(),
                ErrorKind::ConditionFailed
            );
            cluster.advance(HOUR).await.unwrap();
            let position = cluster.node(0).poll_position(polls.series, b"key").await;
            numbers.push(position.unwrap().0);
        }
        // Few polls need a new key, so they do not displace the keys of other clients.
        assert!(
            numbers.is_sorted() && (5..15).contains(&numbers[59]),
            "{numbers:?}"
        );
        cluster.stop().await.unwrap();
    }
}
