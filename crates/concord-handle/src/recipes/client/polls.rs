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

use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use tokio::time::Instant;

use super::acquire::Outcome;
use super::{Held, send};
use crate::concord::new_lease::{derived_lease_id, digest_of};
use crate::error::{Error, ErrorKind};
use crate::recipes::claim::Application;
use crate::txn::{Transaction, key};

/// The number of series whose position a node keeps. For any other one, it searches from the beginning.
const POSITIONS_MAX: usize = 4_096;

/// All requests of a client that have one idempotency key and the same content.
pub(super) struct Polls<'a> {
    application: &'a Application,
    wait: Duration,
    client_key: &'a [u8],
    lease: LeaseId,
    digest: [u8; 32],
}

/// One step of such a series.
#[derive(Debug)]
pub(super) struct Poll {
    pub(super) number: u64,
    /// The lease of the client, or the one that the write grants.
    pub(super) lease: LeaseId,
    /// The idempotency key of the write that enters the queue.
    pub(super) entry_key: Vec<u8>,
}

impl Poll {
    /// Returns the idempotency key of the write that leaves the queue.
    pub(super) fn exit_key(&self, token: Revision) -> Vec<u8> {
        digest_of(&[b"leave", &self.entry_key, &token.get().to_be_bytes()]).to_vec()
    }
}

impl<'a> Polls<'a> {
    pub(super) async fn new(
        application: &'a Application,
        wait: Duration,
        client_key: &'a [u8],
    ) -> Result<Self, Error> {
        let prefix = application.place.clone()?.prefix();
        let value = application.value.clone()?;
        let lease = match application.lease {
            Some(lease) => lease,
            None => {
                let caller = application.concord.whoami().await?.principal;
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
            application,
            wait,
            client_key,
            lease,
            digest,
        })
    }

    /// Makes attempts until one of them shows the present state of the name.
    pub(super) async fn acquire(&self) -> Result<Held, Error> {
        let application = self.application;
        let deadline = Instant::now() + application.concord.request_timeout();
        let mut number = self.last_answered(self.position());
        loop {
            let poll = self.poll(number);
            match application.attempt(self.wait, Some(&poll)).await? {
                Outcome::Acquired(held) => return Ok(held),
                Outcome::Taken => {
                    self.advance_to(number);
                    let line = application.line().await?;
                    let is_queued = line.holders.iter().any(|holder| holder.lease == self.lease);
                    if !line.holders.is_empty() && !is_queued {
                        return Err(application.held_by(line.holders.first()));
                    }
                }
                // No read shows whether the quota is still spent. So a refusal counts once, and the next poll gets the next key.
                Outcome::OverQuota(error) => {
                    let is_new = self.report_once(&poll).await?;
                    self.advance_to(number + 1);
                    if is_new {
                        return Err(error);
                    }
                }
                Outcome::GaveUpEarlier => self.advance_to(number + 1),
            }
            if Instant::now() >= deadline {
                let message =
                    "the earlier polls with this idempotency key took too long to check: repeat the request";
                return Err(Error::new(ErrorKind::Timeout, message));
            }
            number += 1;
        }
    }

    /// Returns whether this is the first request that reports the refusal of this poll, at any node.
    ///
    /// The transaction changes nothing, and is different each time. So the store reports a second one as a conflict.
    async fn report_once(&self, poll: &Poll) -> Result<bool, Error> {
        let concord = &self.application.concord;
        let own = self.application.place.clone()?.key("", self.lease);
        let random = Revision::new(u64::from_be_bytes(concord.random()?) >> 1);
        let txn = Transaction::new().when(key(&own).create_revision().is(random));
        match send(concord, txn, Some(&digest_of(&[b"report", &poll.entry_key]))).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::IdempotencyConflict => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn poll(&self, number: u64) -> Poll {
        // Nodes of earlier releases send the client's own key with a new lease, and a retry may reach one of them.
        let entry_key = match number == 0 && self.application.lease.is_none() {
            true => self.client_key.to_vec(),
            false => digest_of(&[&self.digest, &number.to_be_bytes()]).to_vec(),
        };
        Poll {
            number,
            lease: self.lease,
            entry_key,
        }
    }

    /// Returns a number before which no key has had a success. Without it, each lost race would slow all later polls down.
    fn position(&self) -> u64 {
        let positions = self.application.concord.poll_positions().lock();
        positions.get(&self.digest).copied().unwrap_or(0)
    }

    /// Skips the polls that other nodes have made since this one. Otherwise each of them would cost a write here.
    ///
    /// A key is used only after all earlier ones have failed, so any used key is a correct start.
    fn last_answered(&self, mut number: u64) -> u64 {
        let mut step = 1;
        while step > 0 {
            let later = self.poll(number + step);
            if self.application.concord.knows_reply(&later.entry_key) {
                number += step;
                step *= 2;
            } else {
                step /= 2;
            }
        }
        number
    }

    fn advance_to(&self, number: u64) {
        if number <= self.position() {
            return;
        }
        let mut positions = self.application.concord.poll_positions().lock();
        if positions.len() >= POSITIONS_MAX && !positions.contains_key(&self.digest) {
            // The order of digests is arbitrary, and any entry may go.
            positions.pop_first();
        }
        positions.insert(self.digest, number);
    }
}
