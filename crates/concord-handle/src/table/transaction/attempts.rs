//! Commits the attempts of a transaction, and decides when the next one starts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use concord_core::command::Lifetime;
use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::mutant;
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::txn::{Compare, Keys, Operator, Test};
use futures::TryFutureExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::state::{Change, State};
use super::{Committed, Tx};
use crate::concord::background::note_failure;
use crate::concord::retried::refused_before;
use crate::concord::{Concord, Reservation, Turn, unexpected_reply, writes_into};
use crate::error::{Error, ErrorKind};
use crate::limits::{
    RECIPE_RETRY_PAUSE, REQUEST_TIMEOUT_MAX, TRANSACTION_PAUSE_ATTEMPTS, TRANSACTION_PAUSE_MAX,
    UPDATE_PAUSE_MAX,
};
use crate::range_set::RangeSet;

/// After this many conflicts, a transaction reserves all that it reads. To do so at once would serialize all
/// transactions that read one row of settings.
const CONFLICTS_BEFORE_RESERVATION: u32 = 3;

/// The guard that must be held at the commit.
pub(crate) struct Holder<'a> {
    pub(crate) name: &'a str,
    pub(crate) key: &'a Key,
    pub(crate) token: Revision,
    /// Present if the holder is the claim of a job.
    pub(crate) completion: Option<Completion<'a>>,
}

/// Lets the commit delete the key of its holder, and that of a job. An unknown outcome can then be resolved.
#[derive(Clone, Copy)]
pub(crate) struct Completion<'a> {
    pub(crate) job: &'a Key,
    /// While this key exists, no other client deletes that of the holder, unless it writes `stopped`.
    pub(crate) worker: &'a Key,
    /// The key that a cancellation leaves until the attempt has ended.
    pub(crate) stopped: &'a Key,
    /// Set before other code of this process deletes it.
    pub(crate) has_ended: &'a AtomicBool,
}

/// One transaction, across its attempts.
pub(crate) struct Attempts<'a> {
    concord: &'a Concord,
    holder: Option<Holder<'a>>,
    began: Instant,
    attempt_began: Instant,
    timeout: Duration,
    rate_deadline: Option<Instant>,
    conflicts: u32,
    turn: Option<Turn<'a>>,
    reservation: Option<Reservation<'a>>,
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(concord: &'a Concord, timeout: Duration, holder: Option<Holder<'a>>) -> Self {
        Self {
            concord,
            holder,
            began: Instant::now(),
            attempt_began: Instant::now(),
            timeout: timeout.min(REQUEST_TIMEOUT_MAX),
            rate_deadline: None,
            conflicts: 0,
            turn: None,
            reservation: None,
        }
    }

    /// Lets the reads of all attempts wait for the rate of their tenant, until the timeout.
    pub(crate) fn waiting_for_rate(mut self) -> Self {
        self.rate_deadline = Some(self.began + self.timeout);
        self
    }

    /// Each attempt calls a clone of the closure. With `AsyncFnMut`, the compiler cannot prove that the future is `Send`.
    pub(crate) async fn run<R, E: From<Error>>(
        mut self,
        body: impl AsyncFnOnce(&Tx) -> Result<R, E> + Clone,
    ) -> Result<Committed<R>, E> {
        loop {
            let (tx, attempt) = (self.begin(), body.clone());
            let cluster = self.concord.cluster_changes();
            let value = match Reservation::scope(self.reservation.as_ref(), attempt(&tx)).await {
                _ if tx.must_repeat() => None,
                // The revisions of another cluster mean other data.
                _ if self.concord.cluster_changes() != cluster => None,
                // A table of another store may be the cause. The error cannot be kept across a wait: it need not be `Send`.
                Err(_) if tx.seems_to_mix_stores() => None,
                result => Some(result?),
            };
            if tx.seems_to_mix_stores() {
                tx.check_other_handles().await?;
            }
            if let Some(value) = value
                && let Some(revision) = self.commit(&tx).await?
            {
                self.concord.catch_up(revision, self.timeout).await;
                return Ok(Committed { value, revision });
            }
            self.wait_after_conflict(tx).await?;
        }
    }

    pub(crate) fn begin(&self) -> Tx {
        let mut state = State::default();
        if let Some(Holder {
            key,
            completion: Some(completion),
            ..
        }) = self.holder
        {
            for key in [key, completion.job] {
                let write = state.writes.entry(key.clone()).or_default();
                (write.change, write.lifetime) = (Change::Delete, Some(Lifetime::Forever));
            }
        }
        Tx {
            concord: self.concord.clone(),
            timeout: self.timeout,
            rate_deadline: self.rate_deadline,
            state: Mutex::new(state),
            unchecked: Mutex::default(),
        }
    }

    /// Returns the revision of the commit, or `None` after a conflict.
    pub(crate) async fn commit(&self, tx: &Tx) -> Result<Option<Revision>, Error> {
        tx.state.lock().check()?;
        tx.check_other_handles().await?;
        if tx.state.lock().writes.is_empty() {
            self.check_holder(tx).await?;
            return Ok(Some(tx.state.lock().revision.unwrap_or(Revision::EMPTY)));
        }
        if self.has_to_queue(tx) {
            return Ok(None);
        }
        match self.write(tx).await {
            Err(error) if error.kind() == ErrorKind::Compacted => Ok(None),
            Err(error) if error.may_have_written() => {
                match self.holder.as_ref().and_then(|holder| holder.completion) {
                    Some(completion) => Box::pin(self.resolve(tx, completion))
                        .await
                        .ok_or(error)?
                        .map(Some),
                    None => Err(error),
                }
            }
            outcome => outcome,
        }
    }

    /// Repeats a commit whose outcome is unknown. Both delete the key of the holder, so at most one is applied. Returns a
    /// revision that includes the commit, an error if none was applied, or `None` if the outcome stays unknown.
    async fn resolve(&self, tx: &Tx, completion: Completion<'_>) -> Option<Result<Revision, Error>> {
        let lost = loop {
            match self.write(tx).await {
                // After a conflict, the first request could still arrive when its compares hold again.
                Ok(revision) => return revision.map(Ok),
                Err(error)
                    if error.kind() == ErrorKind::ConditionFailed && error.number("token").is_some() =>
                {
                    break error;
                }
                Err(error) => self
                    .concord
                    .retry_after("a commit", error, RECIPE_RETRY_PAUSE)
                    .await
                    .ok()?,
            }
        };
        let keys = [completion.worker, completion.stopped];
        let read = || self.concord.get_many(keys).strong().into_future();
        let found = self.concord.patiently(read).await.ok()?;
        match found.data.as_slice() {
            [_, Some(_)] => Some(Err(lost)),
            [Some(_), None] if !completion.has_ended.load(Ordering::SeqCst) => Some(Ok(found.revision)),
            _ => None,
        }
    }

    async fn write(&self, tx: &Tx) -> Result<Option<Revision>, Error> {
        let mut sent = self.send(tx).await;
        if sent
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::Unsupported)
        {
            // An older cluster cannot keep lifetimes or add. A read can show that a row has no lifetime, and turns an add
            // into a put.
            let unread = tx
                .state
                .lock()
                .unread(|write| write.lifetime.is_none() && !write.must_be_new || write.change.is_add());
            if !unread.is_empty() {
                tx.read_all(&unread).await?;
                sent = self.send(tx).await;
            }
        }
        if let Ok(None) = sent {
            // Two false compares would be false in every attempt: a lost guard, and an insert of an existing row.
            self.check_holder(tx).await?;
            let inserted = tx.state.lock().unread(|write| write.must_be_new);
            tx.read_all(&inserted).await?;
            tx.state.lock().check()?;
        }
        sent
    }

    /// I7: the handle applies its own retries of a request once, so a conflict is never with this commit.
    async fn send(&self, tx: &Tx) -> Result<Option<Revision>, Error> {
        let is_fenced =
            |holder: &&Holder<'_>| holder.completion.is_none() || !mutant!("job-completes-without-its-fence");
        let fence = self.holder.as_ref().filter(is_fenced).map(|holder| Compare {
            keys: Keys::One(holder.key.clone()),
            test: Test::CreateRevision(Operator::Equal, holder.token),
        });
        let request = tx.state.lock().request(fence)?;
        self.wait_for_reservations(|keys| writes_into(&request.command, keys))
            .await;
        match self.propose(request).await {
            // A commit has steps, so this is the reply to an earlier attempt of a client's request.
            Ok(Reply::Txn { outcome, .. }) if outcome.succeeded && outcome.results.is_empty() => {
                Err(refused_before())
            }
            Ok(Reply::Txn { revision, outcome }) => Ok(outcome.succeeded.then_some(revision)),
            Ok(Reply::Written { revision, .. }) => Ok(Some(revision)),
            Ok(_) => Err(unexpected_reply()),
            Err(error) if error.kind() == ErrorKind::ConditionFailed => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends a commit. If the cluster is too old for it, the error names what it cannot do.
    pub(super) fn propose(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<Reply, Error>> + Unpin + use<'a> {
        let needs = match request.command.extension() {
            Some(_) => Some("commit a lookup or a count"),
            None => request
                .keeps_lifetime
                .then_some("keep the deadline or lease of a row"),
        };
        self.concord
            .send(request, self.timeout)
            .map_err(move |error| match needs {
                Some(needs) if error.kind() == ErrorKind::Unsupported => {
                    let message = format!("cannot {needs} until all members are upgraded: {error}");
                    error.with_message(message)
                }
                Some(_) | None => error,
            })
    }

    async fn check_holder(&self, tx: &Tx) -> Result<(), Error> {
        let Some(Holder { name, key, token, .. }) = self.holder else {
            return Ok(());
        };
        let read = || self.concord.get(key.clone()).timeout(self.timeout).into_future();
        let found = tx.within_rate(read).await?.data;
        if found.is_some_and(|entry| entry.create_revision() == token) {
            return Ok(());
        }
        let message = format!("{name} is no longer held; nothing was written");
        Err(Error::new(ErrorKind::ConditionFailed, message).with("token", token.get()))
    }

    /// Returns when the transaction stops to respect the queue, so that a slow closure before it cannot make it fail.
    pub(super) fn queue_deadline(&self) -> Instant {
        self.began + self.timeout * 4 / 5
    }

    /// Returns whether a first attempt would overtake transactions that have already lost one of its rows.
    fn has_to_queue(&self, tx: &Tx) -> bool {
        let state = tx.state.lock();
        let changed = state.writes.keys().filter(|key| state.reads.contains_key(*key));
        self.turn.is_none()
            && self.concord.turns().is_any_taken(changed)
            && Instant::now() < self.queue_deadline()
    }

    /// Waits until the next attempt may start.
    pub(crate) async fn wait_after_conflict(&mut self, tx: Tx) -> Result<(), Error> {
        let state = tx.state.into_inner();
        let mut keys: Vec<Key> = state.reads.keys().cloned().collect();
        self.pause_after_conflict(&keys, state.is_compacted).await?;
        keys.retain(|key| state.writes.contains_key(key));
        self.take_turn(keys, || state.read_keys()).await;
        Ok(())
    }

    /// Counts a conflict of an attempt that has read these keys. Fails after the timeout.
    pub(super) async fn pause_after_conflict(
        &mut self,
        keys: &[Key],
        is_compacted: bool,
    ) -> Result<(), Error> {
        self.conflicts += 1;
        tracing::debug!(attempt = self.conflicts, "a transaction has a conflict");
        if self.began.elapsed() >= self.timeout {
            return Err(self.timed_out(keys, is_compacted)).inspect_err(note_failure);
        }
        // A reservation lasts for two attempts, because the first one can meet writes that were already sent. If the
        // second one fails too, the cause is another process, and the writes of this handle should not wait for it.
        if self.reservation.is_some()
            && !self
                .conflicts
                .saturating_sub(CONFLICTS_BEFORE_RESERVATION)
                .is_multiple_of(2)
        {
            return Ok(());
        }
        self.reservation = None;
        if self.conflicts > 1 {
            // The queue does not reach other processes. A random pause keeps them from colliding again.
            let [share] = self.concord.random()?;
            sleep(self.pause_max() * share.into() / 256).await;
        }
        Ok(())
    }

    /// Waits for the turn at these keys, and reserves what the transaction reads if it is starving. Returns whether it
    /// has waited. After the deadline of the queue, the attempt runs out of turn.
    pub(super) async fn take_turn(&mut self, keys: Vec<Key>, read_keys: impl FnOnce() -> RangeSet) -> bool {
        let (deadline, mut has_waited) = (self.queue_deadline(), false);
        if !self.turn.as_ref().is_some_and(|turn| turn.covers(&keys)) {
            // The holder of an earlier turn may be waiting for this reservation.
            self.reservation = None;
            let turn = self.turn.insert(self.concord.turns().join(keys));
            has_waited = !turn.is_first();
            if has_waited {
                let _ = timeout_at(deadline, turn.reached()).await;
            }
        }
        if self.conflicts >= CONFLICTS_BEFORE_RESERVATION
            && self.reservation.is_none()
            && Instant::now() < deadline
        {
            let reserving = self.concord.reservations().reserve(read_keys(), deadline);
            self.reservation = Some(Box::pin(reserving).await);
        }
        self.attempt_began = Instant::now();
        has_waited
    }

    /// Gives up the turn. It ends when the result is dropped.
    pub(super) fn leave_turn(&mut self) -> Option<Turn<'a>> {
        self.turn.take()
    }

    /// Waits for the reservations of other transactions that a write would disturb. Returns whether there was one.
    pub(super) async fn wait_for_reservations(&self, is_affected: impl Fn(&RangeSet) -> bool) -> bool {
        let (all, own) = (self.concord.reservations(), self.reservation.as_ref());
        !all.is_empty() && Box::pin(all.wait(own, is_affected, self.queue_deadline())).await
    }

    pub(super) const fn conflicts(&self) -> u32 {
        self.conflicts
    }

    /// Returns the bound of the random pause. It grows with the duration of an attempt, so that retries do not overload
    /// a slow cluster. It stays short while other transactions wait for this one.
    fn pause_max(&self) -> Duration {
        let doubled = Duration::from_millis(2_u64.saturating_pow(self.conflicts.saturating_sub(2)));
        let short = doubled.min(UPDATE_PAUSE_MAX);
        if self.turn.as_ref().is_some_and(Turn::is_awaited) {
            return short;
        }
        let long = self.attempt_began.elapsed() * TRANSACTION_PAUSE_ATTEMPTS;
        long.min(TRANSACTION_PAUSE_MAX)
            .min(self.timeout.saturating_sub(self.began.elapsed()))
            .max(short)
    }

    fn timed_out(&self, keys: &[Key], is_compacted: bool) -> Error {
        let cause = match keys {
            _ if is_compacted => "the revision of the transaction was compacted while it ran".to_owned(),
            [] => "other clients keep changing the rows that the transaction reads".to_owned(),
            [key] => format!("other clients keep changing {key}"),
            [key, ..] => {
                format!("other clients keep changing {key} or other rows that the transaction reads")
            }
        };
        Error::new(ErrorKind::Timeout, format!("{cause}; nothing was written"))
            .with("attempts", u64::from(self.conflicts))
    }
}
