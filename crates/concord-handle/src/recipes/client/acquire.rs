//! Acquires a lock or a leadership for a client.
//!
//! ```text
//!   one write: grant the lease, enter the queue ─┬─ the queue was empty ─▶ answer from the write
//!                                                ├─ not entered ─────────▶ refuse
//!                                                └─ behind others ─▶ wait ─▶ first, or leave
//! ```
//!
//! A request with a write id or an idempotency key may have copies. They all get the reply to the same write, and so share
//! one key. One copy may report a success while another one gives up. So a key leaves the queue only while an earlier one is
//! still in front of it. Not here: which write a poll with an idempotency key makes (`polls`).

use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use concord_core::mutant;
use concord_node::rates::counted_once;
use tokio::runtime::Handle;

use super::polls::{Poll, Polls};
use super::{Held, send, unconfirmed, unreserved, with_lease_of_client};
use crate::concord::new_lease::NewLease;
use crate::concord::retried::has_write_id;
use crate::concord::write_id::with_write_id;
use crate::concord::{Concord, Leased, carried, spans};
use crate::error::{Error, ErrorKind};
use crate::recipes::entrance::{self, Entered};
use crate::recipes::guard::within;
use crate::recipes::wait_queue::{Freshness, Holder, WaitQueue};
use crate::recipes::waiter::{LockRequest, Waiter};
use crate::txn::{StepResult, Transacted, Transaction, key, prefix};

const HAS_ENDED: &str =
    "the request with this idempotency key has ended and holds nothing: use a new key to try again";

impl LockRequest {
    /// Acquires the name for a client, at once or within `wait`. Without a lease, the request grants one.
    ///
    /// # Errors
    ///
    /// `condition_failed` if another client holds the name, `lease_not_found`, and `not_ready` if the node loses its cluster.
    /// If the lease of the client stays in the queue, the error has its token in the detail `queued`.
    #[doc(hidden)]
    pub async fn acquire_for_client(
        &self,
        wait: Duration,
        idempotency_key: Option<&[u8]>,
    ) -> Result<Held, Error> {
        let is_ignored = self.lease.is_some() && mutant!("own-lease-drops-the-idempotency-key");
        let acquire = async {
            self.check_hold().await?;
            if let Some(name) = idempotency_key
                && !is_ignored
            {
                return Box::pin(async { Polls::new(self, wait, name).await?.acquire().await }).await;
            }
            match self.attempt(wait, None).await? {
                Outcome::Acquired(held) => Ok(held),
                Outcome::OverQuota(error) => Err(error),
                Outcome::Taken | Outcome::GaveUpEarlier => Err(self.held_by_another().await),
            }
        };
        counted_once(acquire).await
    }

    /// Enters the queue with one write, and waits there.
    pub(super) async fn attempt(&self, wait: Duration, poll: Option<&Poll>) -> Result<Outcome, Error> {
        let retry = match poll {
            Some(_) => Retry::IdempotencyKey,
            None if has_write_id() => Retry::WriteId,
            None => Retry::None,
        };
        let mut cleanup = Cleanup(None);
        let (lease, entered) = match self.write_key(wait, poll, &mut cleanup).await {
            Ok(Some(written)) => written,
            Ok(None) => return Ok(Outcome::Taken),
            Err(error) if error.kind() == ErrorKind::QuotaExceeded => return Ok(Outcome::OverQuota(error)),
            Err(error) => return Err(error),
        };
        let queued = Queued {
            request: self,
            waiter: self.waiter_of_client(lease.id, entered.token)?,
            lease,
            entered,
            retry,
            poll,
            wait,
        };
        // The further writes may be repeated, and after a long wait the id would be too old.
        let outcome = with_write_id(None, Box::pin(queued.settle())).await;
        if !outcome.as_ref().is_err_and(Error::may_have_written) {
            cleanup.0 = None;
        }
        outcome
    }

    /// Enters the queue. Returns `None` if the request does not wait, and another client is there.
    async fn write_key(
        &self,
        wait: Duration,
        poll: Option<&Poll>,
        cleanup: &mut Cleanup,
    ) -> Result<Option<(Leased, Entered)>, Error> {
        let concord = &self.concord;
        let place = self.place.clone()?;
        let value = self.value.clone()?;
        let conditions = Vec::from_iter(wait.is_zero().then(|| entrance::is_empty(&place)));
        let build = |lease| entrance::transaction(&place, "", lease, &value, &conditions);
        let idempotency_key = poll.map(|poll| poll.entry_key.as_slice());
        if let Some(id) = self.lease {
            let enter = async { Ok(Entered::of(&send(concord, build(id), idempotency_key).await?, id)) };
            return with_lease_of_client(concord, id, enter).await;
        }
        let id = match poll {
            Some(poll) => poll.lease,
            None => concord.next_lease_id()?,
        };
        if poll.is_none() && !has_write_id() {
            cleanup.0 = Some((concord.clone(), id));
        }
        let lease = NewLease {
            id,
            ttl: self.ttl,
            idempotency_key,
            earlier_polls: poll.map_or(0, |poll| poll.number),
        };
        let written = concord.transact_with_new_lease(lease, build).await;
        let entered =
            written.map(|(lease, done)| Entered::of(&done, lease.id).map(|entered| (lease, entered)));
        let may_have_key = entered
            .as_ref()
            .map_or_else(Error::may_have_written, Option::is_some);
        if !may_have_key {
            cleanup.0 = None;
        }
        entered
    }
}

/// The result of one attempt. With an idempotency key, it may be the remembered result of an earlier request.
#[derive(Debug)]
pub(super) enum Outcome {
    Acquired(Held),
    /// The write has found another client, and has not entered the queue.
    Taken,
    /// A quota has refused the write.
    OverQuota(Error),
    /// An earlier request with this idempotency key has waited, and has left the queue before it was the first.
    GaveUpEarlier,
}

/// How the store recognizes a copy of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    None,
    WriteId,
    IdempotencyKey,
}

/// Revokes a lease when it is dropped, because no client will learn its id.
struct Cleanup(Option<(Concord, LeaseId)>);

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Some((concord, lease)) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(spans::untraced(carried(concord.abandon_lease(lease))));
        }
    }
}

/// A request whose key has entered the queue.
struct Queued<'a> {
    request: &'a LockRequest,
    waiter: Waiter,
    lease: Leased,
    entered: Entered,
    retry: Retry,
    poll: Option<&'a Poll>,
    wait: Duration,
}

/// Where the key of a request stands.
enum Position {
    First,
    /// Another client holds the name.
    Behind(Option<Holder>),
    Gone,
}

impl Queued<'_> {
    fn concord(&self) -> &Concord {
        &self.request.concord
    }

    const fn has_lease_of_client(&self) -> bool {
        self.request.lease.is_some()
    }

    async fn settle(self) -> Result<Outcome, Error> {
        if mutant!("acquire-reads-after-its-write") {
            concord_node::rates::counted_once(async { self.concord().lease_info(self.lease.id).await })
                .await?;
        }
        // I38: the answer comes from the write. But the reply to a copy may be old, and its key may have ended since.
        if self.entered.is_first && self.retry == Retry::None {
            return Ok(Outcome::Acquired(self.held(self.lease)));
        }
        match self
            .concord()
            .unless_cut_off(self.wait_until_first())
            .await
            .flatten()
        {
            Ok(Position::First) => self.hand_over().await.map(Outcome::Acquired),
            Ok(Position::Gone) if self.gave_up_earlier().await? => Ok(Outcome::GaveUpEarlier),
            Ok(Position::Gone) => Err(self.ended()),
            Ok(Position::Behind(holder)) => self.give_up(holder).await.map(Outcome::Acquired),
            Err(error) => Err(self.fail(error).await),
        }
    }

    /// Returns the position after the time for which the request waits.
    async fn wait_until_first(&self) -> Result<Position, Error> {
        let position = self.look().await?;
        if self.wait.is_zero() || !matches!(position, Position::Behind(_)) {
            return Ok(position);
        }
        let renews = !self.has_lease_of_client();
        let _renewals = renews.then(|| self.concord().keep_renewing(self.lease));
        match within(self.wait, self.waiter.wait_until_first()).await? {
            Some(()) => Ok(Position::First),
            None => self.look().await,
        }
    }

    /// Reads the current position.
    async fn look(&self) -> Result<Position, Error> {
        let line = unreserved(WaitQueue::read(self.concord(), self.waiter.place(), Freshness::Now).await)?;
        let is_own = |holder: &Holder| holder.key == *self.waiter.key() && holder.token == self.entered.token;
        Ok(match line.holders.iter().position(is_own) {
            Some(0) => Position::First,
            Some(_) => Position::Behind(line.into_first()),
            None => Position::Gone,
        })
    }

    /// Returns the answer for a key that is the first, but was not at once.
    async fn hand_over(&self) -> Result<Held, Error> {
        let concord = self.concord();
        if self.has_lease_of_client() {
            self.update_value().await?;
            // The client has renewed its lease meanwhile. Without an answer, the earlier deadline is still safe.
            let found = concord.lease_info(self.lease.id).limit(1).eventual().await;
            return Ok(self.held(found.map_or(self.lease, |found| found.lease)));
        }
        // The client renews the lease from now on, and gets the whole time to live for that. No quota may refuse this step.
        let node = concord.unrestricted().unwrap_or_else(|| concord.clone());
        match node.lease_keep_alive(self.lease.id).await {
            Ok(lease) => Ok(self.held(lease)),
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => Err(self.ended()),
            Err(error) => Err(unconfirmed(error)),
        }
    }

    /// Gives the key of an earlier request the value of this one. A request without a value changes none.
    async fn update_value(&self) -> Result<(), Error> {
        let value = self.request.value.clone()?;
        let Some(earlier) = &self.entered.earlier else {
            return Ok(());
        };
        if earlier.value == value || value.bytes().is_empty() {
            return Ok(());
        }
        // A late copy of this request must not replace a later value.
        let is_unchanged = key(&earlier.key).mod_revision().is(earlier.mod_revision);
        let put = key(&earlier.key).put(value).lease(self.lease.id);
        self.concord().txn().when(is_unchanged).then(put).await.map(drop)
    }

    /// Ends a request whose time is over.
    async fn give_up(&self, holder: Option<Holder>) -> Result<Held, Error> {
        let refusal = self.request.held_by(holder.as_ref());
        // A request that does not wait has found the key of another one, which may still be waiting.
        if self.has_lease_of_client() && (self.request.stays_queued || self.wait.is_zero()) {
            return Err(self.still_queued(refusal));
        }
        match self.leave().await.map_err(unconfirmed)? {
            Position::First => self.hand_over().await,
            Position::Behind(_) | Position::Gone => Err(refusal),
        }
    }

    /// Returns the error for a wait that has failed. It is definite only if the request leaves nothing unexpected behind.
    async fn fail(&self, error: Error) -> Error {
        if error.kind() == ErrorKind::LeaseNotFound {
            return self.ended_while_waiting(error);
        }
        let is_outage = self.concord().is_outage(&error);
        let is_of_node = is_outage || error.kind() == ErrorKind::ShuttingDown;
        let client_repeats = is_of_node && !self.wait.is_zero();
        if self.has_lease_of_client() && (client_repeats || self.entered.earlier.is_some()) {
            return self.still_queued(error);
        }
        if is_outage {
            return unconfirmed(error);
        }
        if is_of_node && self.retry != Retry::None {
            // I38: the node shuts down, and a retry at another one continues from this place.
            let message = format!(
                "{}: repeat the request at another node to keep its place",
                error.message()
            );
            return error.with_message(message).after_write();
        }
        let has_left = match self.retry == Retry::None && !self.has_lease_of_client() {
            true => self.revoke().await,
            false => matches!(self.leave().await, Ok(Position::Behind(_) | Position::Gone)),
        };
        if has_left { error } else { unconfirmed(error) }
    }

    /// Revokes a lease that no client knows, even if its key is the first by now. Returns whether it has ended.
    async fn revoke(&self) -> bool {
        let revoke = |concord: Concord| async move { concord.lease_revoke(self.lease.id).await };
        let revoked = self.concord().undoing(revoke).await;
        revoked.map_or_else(|error| error.kind() == ErrorKind::LeaseNotFound, |_| true)
    }

    /// Deletes the key unless it is the first one.
    async fn leave(&self) -> Result<Position, Error> {
        let delete = |concord: Concord| async move { self.delete_unless_first(&concord).await };
        Ok(match self.concord().undoing(delete).await?.succeeded {
            true => Position::First,
            false => Position::Gone,
        })
    }

    /// Returns whether a key that is gone has left the queue by [`Queued::leave`], so that no copy has reported a success.
    ///
    /// The store remembers the reply to that write. If there was none, this one finds no key and changes nothing.
    async fn gave_up_earlier(&self) -> Result<bool, Error> {
        if self.poll.is_none() || self.wait.is_zero() {
            return Ok(false);
        }
        // The store remembers a reply only for its sender, which was the node if the rate of the caller was spent.
        for sender in [Some(self.concord().clone()), self.concord().unrestricted()] {
            let Some(sender) = sender else { continue };
            let done = self.delete_unless_first(&sender).await?;
            if matches!(done.results.first(), Some(StepResult::Transacted(delete)) if delete.succeeded) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn delete_unless_first(&self, sender: &Concord) -> Result<Transacted, Error> {
        let token = self.entered.token;
        let is_own = || key(self.waiter.key()).create_revision().is(token);
        let before = Revision::new(token.get().saturating_sub(1));
        let queue = prefix(self.waiter.place().prefix());
        let txn = Transaction::new()
            .when(is_own())
            .when(queue.create_revision().is_greater_than(before))
            .otherwise(
                Transaction::new()
                    .when(is_own())
                    .then(key(self.waiter.key()).delete()),
            );
        let idempotency_key = self.poll.map(|poll| poll.exit_key(token));
        send(sender, txn, idempotency_key.as_deref()).await
    }

    fn held(&self, lease: Leased) -> Held {
        Held {
            key: self.waiter.key().clone(),
            token: self.entered.token,
            lease,
        }
    }

    fn still_queued(&self, error: Error) -> Error {
        error.with("queued", self.entered.token.get())
    }

    /// Returns the error for a key that has ended before the request could report it.
    fn ended(&self) -> Error {
        match self.retry {
            // An earlier copy may have reported a success.
            Retry::WriteId => unconfirmed(self.waiter.lost_error()),
            Retry::IdempotencyKey if self.has_lease_of_client() => {
                self.waiter.lost_error().with_message(HAS_ENDED)
            }
            Retry::None | Retry::IdempotencyKey => self.ended_while_waiting(self.waiter.lost_error()),
        }
    }

    fn ended_while_waiting(&self, error: Error) -> Error {
        if self.retry != Retry::IdempotencyKey || self.has_lease_of_client() {
            return error;
        }
        Error::new(ErrorKind::ConditionFailed, HAS_ENDED)
    }
}

#[cfg(test)]
mod tests {
    use concord_core::value::Value;
    use concord_node::room;

    use super::*;
    use crate::recipes::name::{Kind, Place};
    use crate::testing::Cluster;

    const HOUR: Duration = Duration::from_hours(1);

    /// Runs a request that ends with a write. A reservation that it still has would have lasted through that write.
    async fn keeps_no_memory<T>(request: impl Future<Output = T>) -> T {
        let (answer, reserved) = room::scope(Box::pin(request)).await;
        assert!(reserved.is_none(), "{reserved:?}");
        answer
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_request_writes_with_the_reservation_of_a_page() {
        let cluster = Cluster::start(1).await.unwrap();
        for kind in [Kind::Lock, Kind::Election] {
            let mut request = LockRequest::new(cluster.node(0), Place::new(kind, "x"));
            request.ttl = HOUR;
            let acquire = request.acquire_for_client(Duration::ZERO, Some(kind.root().as_bytes()));
            let first = keeps_no_memory(acquire).await.unwrap();

            let proclaim = request.proclaim(first.lease.id, Value::text("value"), None);
            keeps_no_memory(proclaim).await.unwrap();

            let give_up = request.acquire_for_client(Duration::from_millis(1), None);
            let refusal = keeps_no_memory(give_up).await.unwrap_err();
            assert_eq!(refusal.kind(), ErrorKind::ConditionFailed);

            let release = async {
                while request.line().await.unwrap().holders.len() < 2 {
                    tokio::task::yield_now().await;
                }
                cluster.node(0).lease_revoke(first.lease.id).await.unwrap();
            };
            let wait = keeps_no_memory(request.acquire_for_client(HOUR, None));
            let (second, ()) = tokio::join!(wait, release);
            assert!(second.unwrap().token > first.token);
        }
        cluster.stop().await.unwrap();
    }
}
