//! Leases: groups of keys that are deleted when the lease expires.

mod clock;

use std::future::IntoFuture;
use std::time::Duration;

use concord_core::command::Command;
use concord_core::ids::{LeaseId, Millis, Revision, Timestamp};
use concord_core::key::Key;
use concord_core::mutant;
use concord_core::reply::Reply;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::clock::Renewals;
use super::convert::ttl_millis;
use super::operation::Operation;
use super::read::{read_options, takes_plan};
use super::write::{Write, WriteKind};
use super::{Concord, call, spans};
use crate::answer::Answer;
use crate::error::{Error, ErrorKind};
use crate::limits;
use concord_core::options::ReadConsistency;
use concord_core::options::ReadPlan;

/// # Leases
impl Concord {
    /// Grants a lease and renews it in the background until the returned value is dropped.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// use std::time::Duration;
    ///
    /// let lease = db.lease(Duration::from_secs(10)).await?;
    /// db.put("service:web:1", "10.0.0.7:80").lease(lease.id()).await?;
    /// // Found by others until this process ends or says so:
    /// lease.revoke().await?;
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Those of [`Concord::lease_grant`]. Cancelling is safe: a lease that no client renews expires.
    pub async fn lease(&self, ttl: Duration) -> Result<HeldLease, Error> {
        let asked = clock::now(self);
        let granted = self.lease_grant(ttl).await?;
        Ok(HeldLease::hold(self.clone(), granted, asked))
    }

    /// Renews an existing lease now, and then in the background until the returned value is dropped.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::lease_keep_alive`].
    pub async fn hold_lease(&self, id: LeaseId) -> Result<HeldLease, Error> {
        let asked = clock::now(self);
        let renewed = self.lease_keep_alive(id).await?;
        Ok(HeldLease::hold(self.clone(), renewed, asked))
    }

    /// Renews a lease in the background, for the first time at once.
    #[cfg(feature = "embedded")]
    pub(crate) fn keep_renewing(&self, lease: Leased) -> HeldLease {
        let now = clock::now(self);
        let overdue = now.checked_sub(lease.ttl / 3).unwrap_or(now);
        HeldLease::hold(self.clone(), lease, overdue)
    }

    /// Grants a lease, which expires if no client renews it within `ttl`. Concord then deletes all of its keys.
    ///
    /// # Errors
    ///
    /// `invalid_ttl`; `already_exists` with [`Write::id`]; `quota_exceeded`; otherwise those of [`Concord::put`].
    pub fn lease_grant(&self, ttl: Duration) -> Write<'_, LeaseGrant> {
        self.draft(LeaseGrant {
            id: LeaseId::new(0),
            ttl: ttl_millis(ttl),
        })
    }

    /// Renews a lease for its full time to live. An idempotency key has no effect here: each request renews the
    /// lease.
    ///
    /// # Errors
    ///
    /// `lease_not_found` if the lease has expired; otherwise those of [`Concord::put`].
    pub fn lease_keep_alive(&self, id: LeaseId) -> Write<'_, LeaseKeepAlive> {
        self.draft(LeaseKeepAlive { id })
    }

    /// Revokes a lease and deletes its keys, at one revision.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::lease_keep_alive`].
    pub fn lease_revoke(&self, id: LeaseId) -> Write<'_, LeaseRevoke> {
        self.draft(LeaseRevoke { id })
    }

    /// Returns a lease and up to 10,000 of its keys. Consistency is that of [`Concord::get`].
    ///
    /// # Errors
    ///
    /// `lease_not_found`; otherwise those of [`Concord::get`].
    pub fn lease_info(&self, id: LeaseId) -> GetLease<'_> {
        GetLease {
            concord: self,
            id,
            after: None,
            limit: limits::SCAN_PAGE_DEFAULT,
            plan: self.read_plan(),
        }
    }

    /// Returns up to 10,000 leases in the order of their ids. Errors and consistency are those of [`Concord::get`].
    pub fn leases(&self) -> ListLeases<'_> {
        ListLeases {
            concord: self,
            after: None,
            limit: limits::SCAN_PAGE_DEFAULT,
            plan: self.read_plan(),
        }
    }
}

/// A lease that has not expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leased {
    /// The id, which attaches keys to the lease.
    pub id: LeaseId,
    /// The time to live, counted from each renewal.
    pub ttl: Duration,
    /// When the lease expires unless it is renewed, by the cluster's clock.
    pub expires_at: Timestamp,
}

impl Leased {
    pub(super) fn new(id: LeaseId, ttl: Millis, expires_at: Timestamp) -> Self {
        Self {
            id,
            ttl: Duration::from_millis(ttl.get()),
            expires_at,
        }
    }
}

/// The answer to revoking a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Revoked {
    /// The revision at which its keys were deleted, or the current revision if it had none.
    pub revision: Revision,
    /// The number of its keys.
    pub keys: u64,
}

/// A lease and its keys.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// The lease.
    pub lease: Leased,
    /// One page of its keys, in order.
    pub keys: Vec<Key>,
    /// The last key of this page, for [`GetLease::after`], or `None` if there are no more keys.
    pub next: Option<Key>,
    /// Whether any key is attached to the lease, even if this page does not show it.
    pub is_used: bool,
}

/// The options of [`Concord::lease_grant`].
#[derive(Debug)]
pub struct LeaseGrant {
    id: LeaseId,
    ttl: Result<Millis, Error>,
}

impl Write<'_, LeaseGrant> {
    /// Requests this id. Without this option, the id is random, or counted if the grant has an idempotency key.
    pub fn id(mut self, id: LeaseId) -> Self {
        self.kind.id = id;
        self
    }
}

/// The largest id that Concord chooses. JSON programs can represent it exactly.
pub(super) const ID_MAX: u64 = (1 << 53) - 1;

/// Chooses the id of a new lease at random, unless the caller has chosen it.
///
/// The node does the same for every interface. A handle chooses first, so that each retry is the same request.
pub(super) fn choose_lease(command: &mut Command, concord: &Concord) -> Result<(), Error> {
    if let Command::LeaseGrant { lease, .. } = command
        && lease.get() == 0
    {
        *lease = LeaseId::new(u64::from_le_bytes(concord.random()?) % ID_MAX + 1);
    }
    Ok(())
}

impl WriteKind for LeaseGrant {
    type Answer = Leased;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::LeaseGrant {
            lease: self.id,
            ttl: self.ttl?,
        })
    }

    fn answer(reply: Reply) -> Option<Leased> {
        let Reply::LeaseGranted {
            lease,
            ttl,
            expires_at,
            ..
        } = reply
        else {
            return None;
        };
        Some(Leased::new(lease, ttl, expires_at))
    }
}

/// The options of [`Concord::lease_keep_alive`].
#[derive(Debug)]
pub struct LeaseKeepAlive {
    id: LeaseId,
}

impl WriteKind for LeaseKeepAlive {
    type Answer = Leased;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::LeaseKeepAlive { lease: self.id })
    }

    fn answer(reply: Reply) -> Option<Leased> {
        let Reply::LeaseKept {
            lease,
            ttl,
            expires_at,
            ..
        } = reply
        else {
            return None;
        };
        Some(Leased::new(lease, ttl, expires_at))
    }
}

/// The options of [`Concord::lease_revoke`].
#[derive(Debug)]
pub struct LeaseRevoke {
    id: LeaseId,
}

impl WriteKind for LeaseRevoke {
    type Answer = Revoked;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::LeaseRevoke { lease: self.id })
    }

    fn answer(reply: Reply) -> Option<Revoked> {
        let Reply::LeaseRevoked { revision, keys } = reply else {
            return None;
        };
        Some(Revoked { revision, keys })
    }
}

/// A read of one lease, which runs when awaited: see [`Concord::lease_info`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct GetLease<'a> {
    concord: &'a Concord,
    id: LeaseId,
    after: Option<Key>,
    limit: usize,
    plan: ReadPlan,
}

impl GetLease<'_> {
    read_options!(plan);
    takes_plan!();

    /// Continues after this key, which is [`LeaseInfo::next`] of the previous page.
    pub fn after(mut self, key: Key) -> Self {
        self.after = Some(key);
        self
    }

    /// Sets the maximum number of keys: 1,000 by default, 10,000 at most.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }
}

impl<'a> IntoFuture for GetLease<'a> {
    type Output = Result<Answer<LeaseInfo>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::lease(self.concord, self.plan, self.id, self.after, self.limit)
    }
}

/// A list of leases, which runs when awaited: see [`Concord::leases`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct ListLeases<'a> {
    concord: &'a Concord,
    after: Option<LeaseId>,
    limit: usize,
    plan: ReadPlan,
}

impl ListLeases<'_> {
    read_options!(plan);
    takes_plan!();

    /// Continues after this lease.
    pub fn after(mut self, id: LeaseId) -> Self {
        self.after = Some(id);
        self
    }

    /// Sets the maximum number of leases: 1,000 by default, 10,000 at most.
    pub fn limit(mut self, limit: usize) -> Self {
        self.limit = limit;
        self
    }
}

impl<'a> IntoFuture for ListLeases<'a> {
    /// The leases, each with the number of its keys.
    type Output = Result<Answer<Vec<(Leased, u64)>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::leases(self.concord, self.plan, self.after, self.limit)
    }
}

/// A lease that a task of this process renews: see [`Concord::lease`].
///
/// If you drop this value, the renewals stop and the lease expires after its time to live. [`HeldLease::revoke`] ends
/// it immediately. While this value exists, the node keeps running, as with any other handle.
#[derive(Debug)]
pub struct HeldLease {
    concord: Concord,
    id: LeaseId,
    keeper: JoinHandle<()>,
    held: watch::Receiver<Renewal>,
}

/// What the renewals of a lease have shown.
#[derive(Debug)]
struct Renewal {
    /// The time until which the lease is certainly alive, by this process's clock, or `None` if it has expired.
    until: Option<Instant>,
    /// The last answer, other than one that only asks for a retry.
    last: Result<Leased, Error>,
}

impl Renewal {
    /// The holder relies on the lease for a little less than its time to live, because clocks differ.
    fn new(lease: Leased, mut asked: Instant) -> Self {
        if mutant!("holder-trusts-its-lease-too-long") {
            asked += lease.ttl;
        }
        Self {
            until: Some(asked + (lease.ttl - lease.ttl / limits::LEASE_MARGIN)),
            last: Ok(lease),
        }
    }
}

impl HeldLease {
    /// Holds a lease that was requested at `asked`. The grant can take most of the time to live, for example while the
    /// cluster elects a leader. The first renewal is then due at once.
    fn hold(concord: Concord, lease: Leased, asked: Instant) -> Self {
        let Leased { id, ttl, .. } = lease;
        let (sender, held) = watch::channel(Renewal::new(lease, asked));
        let keeper = tokio::spawn(spans::untraced(keep(
            Renewals::new(&concord, id),
            id,
            ttl,
            asked,
            sender,
        )));
        Self {
            concord,
            id,
            keeper,
            held,
        }
    }

    /// Returns the id, which attaches keys to the lease.
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// Returns whether the lease is certainly alive.
    ///
    /// This uses the clock of this process: the lease counts as alive for nine tenths of its time to live after the
    /// last successful renewal was sent. A process that has lost its connection therefore notices this by itself,
    /// before the cluster ends the lease.
    pub fn is_alive(&self) -> bool {
        self.held
            .borrow()
            .until
            .is_some_and(|until| clock::now(&self.concord) < until)
    }

    /// Waits until the lease is no longer certainly alive.
    pub async fn lost(&self) {
        let mut held = self.held.clone();
        loop {
            let until = held.borrow_and_update().until;
            match until {
                Some(until) if clock::now(&self.concord) < until => {
                    tokio::select! {
                        biased;
                        // A renewal is handled before the deadline that it may extend.
                        changed = held.changed() => if changed.is_err() {
                            return;
                        },
                        () = clock::sleep_until(&self.concord, until) => {}
                    }
                }
                Some(_) | None => return,
            }
        }
    }

    /// Returns the lease as its last renewal has left it.
    ///
    /// # Errors
    ///
    /// Those of [`HeldLease::renewed`].
    pub fn last_renewal(&self) -> Result<Leased, Error> {
        self.held.borrow().last.clone()
    }

    /// Waits for the next renewal, also while the cluster cannot be reached.
    ///
    /// # Errors
    ///
    /// `lease_not_found` if the lease has ended, and `shutting_down`. After any other error, such as `forbidden`, the
    /// renewals continue.
    pub async fn renewed(&self) -> Result<Leased, Error> {
        let mut held = self.held.clone();
        if held.borrow_and_update().until.is_some() && held.changed().await.is_err() {
            return Err(stopped());
        }
        self.last_renewal()
    }

    /// Revokes the lease and deletes its keys.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::lease_revoke`]. The renewals stop in any case.
    pub async fn revoke(self) -> Result<Revoked, Error> {
        self.stop_renewals();
        self.concord.lease_revoke(self.id).await
    }

    /// Returns [`HeldLease::is_alive`] as a function that outlives this value.
    pub(crate) fn liveness(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let (concord, held) = (self.concord.clone(), self.held.clone());
        move || {
            held.borrow()
                .until
                .is_some_and(|until| clock::now(&concord) < until)
        }
    }

    /// Returns a function that tells until when the lease is certainly alive, or `None` after its end.
    pub(crate) fn alive_until(&self) -> impl Fn() -> Option<Instant> + Send + use<> {
        let held = self.held.clone();
        move || held.borrow().until
    }

    pub(crate) fn stop_renewals(&self) {
        self.keeper.abort();
    }
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

fn stopped() -> Error {
    Error::new(
        ErrorKind::ShuttingDown,
        "the lease is no longer renewed: the handle was shut down",
    )
}

/// Renews the lease three times within its time to live, until the lease has expired.
async fn keep(renewals: Renewals, id: LeaseId, ttl: Duration, asked: Instant, held: watch::Sender<Renewal>) {
    let (concord, pause) = (renewals.concord(), ttl / 3);
    let mut next = asked + pause;
    let mut has_failed = false;
    // On slow disks, a renewal can wait for two syncs where the last request had one. A new attempt would only wait behind it.
    let timeout_after = |asked: Instant| {
        let took = clock::now(concord).saturating_duration_since(asked);
        (took * 3).clamp(pause, ttl / 2)
    };
    let mut timeout = timeout_after(asked);
    let ended = loop {
        renewals.wait_until(next).await;
        let began = clock::now(concord);
        let is_alive = held.borrow().until.is_some_and(|until| began < until);
        let renewed = renew(concord, id, timeout, has_failed && is_alive).await;
        has_failed = renewed.is_err();
        match renewed {
            Ok((lease, asked)) => {
                held.send_replace(Renewal::new(lease, asked));
                next = asked + pause;
                timeout = timeout_after(asked);
            }
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => break error,
            // The lease may still be alive for the rest of its time, and a cluster without a leader lets no lease
            // expire. An attempt that has timed out is repeated at once.
            Err(error) => {
                if !concord.is_shutting_down() {
                    concord.log_retry("the renewal of a lease", &error);
                }
                if !concord.is_passing(&error) {
                    held.send_modify(|renewal| renewal.last = Err(error));
                }
                next = began + pause / 4;
            }
        }
        if concord.is_stopped() {
            break stopped();
        }
    };
    concord.log_end("the renewal of a lease", &id.get(), &ended);
    held.send_replace(Renewal {
        until: None,
        last: Err(ended),
    });
}

/// Renews a lease once, and also returns when the successful request was sent.
///
/// If the renewal `is_urgent`, a remote handle sends further requests while the first one waits. Behind a load balancer,
/// they can reach another node before the lease is lost.
async fn renew(
    concord: &Concord,
    id: LeaseId,
    interval: Duration,
    is_urgent: bool,
) -> Result<(Leased, Instant), Error> {
    let attempt = |number: u32| async move {
        if number > 0 {
            tokio::time::sleep(interval / 4 * number).await;
        }
        // After this time, a new attempt is better than waiting for the answer. A remote handle tries its other
        // servers within it.
        let (asked, timeout) = (clock::now(concord), interval.max(limits::LEASE_PATIENCE_MIN));
        Ok((concord.lease_keep_alive(id).timeout(timeout).await?, asked))
    };
    let attempts = if is_urgent && concord.is_remote() { 3 } else { 1 };
    futures::future::select_all((0..attempts).map(attempt).map(Box::pin))
        .await
        .0
}

concord_core::wire_structs! {
    Leased { id, ttl, expires_at }
    LeaseInfo { lease, keys, next, is_used }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn chosen(db: &Concord, wanted: u64) -> u64 {
        let mut command = Command::LeaseGrant {
            lease: LeaseId::new(wanted),
            ttl: Millis::new(1_000),
        };
        choose_lease(&mut command, db).unwrap();
        let Command::LeaseGrant { lease, .. } = command else {
            panic!("the command has changed its kind");
        };
        lease.get()
    }

    #[tokio::test]
    async fn no_id_is_chosen_twice() {
        let db = Concord::connect(["localhost"]).unwrap();
        let ids: BTreeSet<u64> = (0..1_000).map(|_| chosen(&db, 0)).collect();
        assert_eq!(ids.len(), 1_000);
        assert!(ids.iter().all(|id| (1..=ID_MAX).contains(id)));
        assert_eq!(chosen(&db, 7), 7);
    }

    #[tokio::test]
    async fn a_lease_that_was_granted_late_is_renewed_in_time() {
        let db = Concord::open(crate::Config::temporary()).await.unwrap();
        let ttl = Duration::from_secs(60);
        let granted = db.lease_grant(ttl).await.unwrap();
        // Four seconds before the holder stops to rely on it.
        let asked = Instant::now().checked_sub(ttl * 5 / 6).unwrap();
        let held = HeldLease::hold(db.clone(), granted, asked);
        tokio::select! {
            biased;
            () = held.lost() => panic!("the lease was not renewed"),
            renewed = held.renewed() => assert_eq!(renewed.unwrap().ttl, ttl),
        }
        assert!(held.is_alive());
        held.revoke().await.unwrap();
        db.shutdown().await.unwrap();
    }

    /// Two callers can use the same idempotency key, and each gets a lease of its own.
    #[tokio::test]
    async fn an_idempotency_key_does_not_decide_the_id() {
        let db = Concord::open(crate::Config::temporary()).await.unwrap();
        let grant = async |db: &Concord| {
            let granted = db.lease_grant(Duration::from_secs(60)).idempotency_key("a");
            granted.await.unwrap().id
        };
        let token = db.create_token().role("admin").await.unwrap();
        let other = db.as_principal(token.secret.expose());
        let (one, two) = (grant(&db).await, grant(&other).await);
        assert_ne!(one, two);
        assert_eq!(grant(&db).await, one);
        db.shutdown().await.unwrap();
    }
}
