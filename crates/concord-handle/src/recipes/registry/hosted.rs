//! The instances with a state key whose process is a client of an interface. The node takes the steps of `state` for it.
//!
//! Such a client only renews. So its state key keeps what the node needs to list it again: its value and its failure.

use concord_auth::Read;
use concord_core::ids::{LeaseId, Revision};
use concord_core::value::Value;
use concord_node::rates::{counted_once, uncounted};
use concord_query::service::{InstanceState, Phase};
use tokio::time::Instant;

use super::state::{ATTEMPTS_MAX, Intent, ListChange, Plan, ProcessKeys, Snapshot, keeps_changing};
use super::{Entry, Registry};
use crate::concord::Leased;
use crate::concord::new_lease::NewLease;
use crate::concord::retried::has_write_id;
use crate::concord::write::unexpected_reply;
use crate::concord::write_id::with_write_id;
use crate::error::{Error, ErrorKind};
use crate::recipes::client::{ClientKey, Held, send, unconfirmed, with_lease_of_client};
use crate::txn::{Transaction, key};

/// What a client says about the health of its instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// It can serve.
    Serving,
    /// It fails for this cause.
    Failing(String),
}

impl Health {
    fn failure(&self) -> Option<&str> {
        match self {
            Self::Serving => None,
            Self::Failing(cause) => Some(cause),
        }
    }
}

/// A registration that asks for a state key.
#[derive(Clone, Debug)]
pub struct HostedRegistration {
    /// The value of the instance.
    pub value: Value,
    /// A lease of the client, or `None` for a new one.
    pub lease: Option<LeaseId>,
    /// Its health at the start.
    pub health: Health,
    /// Whether its first listing replaces another process of the same name.
    pub replaces: bool,
}

/// The instance of a client.
#[derive(Clone, Debug)]
pub struct HostedInstance {
    /// The fencing token. While the instance is not listed, a token that only deregisters it.
    pub token: Revision,
    /// The lease.
    pub lease: Leased,
    /// The state, if it has a state key.
    pub state: Option<InstanceState>,
}

impl From<Held> for HostedInstance {
    fn from(held: Held) -> Self {
        Self {
            token: held.token,
            lease: held.lease,
            state: None,
        }
    }
}

/// The result of a step.
#[derive(Clone, Copy, Debug)]
struct Outcome {
    token: Revision,
    phase: Phase,
}

impl Outcome {
    fn new(plan: &Plan, snapshot: &Snapshot, written: Revision) -> Self {
        let state = snapshot.state.as_ref();
        let token = match plan.phase {
            Phase::Serving => plan.token(snapshot, written),
            Phase::Failing | Phase::Drained => state.map_or(written, |state| state.create_revision),
        };
        Self {
            token,
            phase: plan.phase,
        }
    }

    fn with(self, lease: Leased) -> HostedInstance {
        HostedInstance {
            token: self.token,
            lease,
            state: Some(self.phase.state()),
        }
    }
}

#[doc(hidden)]
impl Registry {
    /// Registers an instance with a state key. It is listed only if it serves, and has no mark.
    pub async fn register_with_state(
        &self,
        service: &str,
        instance: &str,
        request: HostedRegistration,
    ) -> Result<HostedInstance, Error> {
        let entry = Entry::new(&self.concord, service.to_owned(), instance.to_owned(), self.ttl)?;
        let intent = Intent {
            value: &request.value,
            kept_bytes_max: usize::MAX,
            failure: request.health.failure(),
            keeps_cause: true,
            may_replace: request.replaces,
            former_leases: &[],
        };
        let register = async {
            let any_lease = request.lease.unwrap_or(LeaseId::new(0));
            entry
                .check_state_rights(&entry.process_keys(any_lease)?, Instant::now())
                .await?;
            let (lease, outcome) = match request.lease {
                None => entry.register_with_new_lease(&intent).await?,
                Some(id) => {
                    let write = async { entry.register_with_lease(id, &intent).await.map(Some) };
                    let written = with_lease_of_client(&self.concord, id, write).await?;
                    written.ok_or_else(unexpected_reply)?
                }
            };
            let outcome = entry.confirmed(&entry.process_keys(lease.id)?, outcome).await?;
            Ok::<_, Error>(outcome.with(lease))
        };
        counted_once(register).await
    }

    /// Renews the lease of an instance. If it has a state key, this also applies its mark.
    pub async fn renew_for_client(
        &self,
        service: &str,
        instance: &str,
        lease: LeaseId,
    ) -> Result<HostedInstance, Error> {
        let entry = Entry::new(&self.concord, service.to_owned(), instance.to_owned(), self.ttl)?;
        let client = self.client_key(service, instance, lease)?;
        // A renewal acts on what it finds now, so the reply to an earlier attempt must not answer it.
        with_write_id(None, entry.renew(&client, None, None)).await
    }

    /// Changes the health or the value of an instance with a state key, and renews it.
    pub async fn update_for_client(
        &self,
        service: &str,
        instance: &str,
        lease: LeaseId,
        health: Option<Health>,
        value: Option<Value>,
    ) -> Result<HostedInstance, Error> {
        let entry = Entry::new(&self.concord, service.to_owned(), instance.to_owned(), self.ttl)?;
        let client = self.client_key(service, instance, lease)?;
        entry.renew(&client, health.as_ref(), value.as_ref()).await
    }

    /// Deregisters an instance, with its state key if it has one. Returns the revision of that.
    pub async fn deregister_for_client(
        &self,
        service: &str,
        instance: &str,
        lease: LeaseId,
        token: Option<Revision>,
        idempotency_key: Option<&[u8]>,
    ) -> Result<Revision, Error> {
        let entry = Entry::new(&self.concord, service.to_owned(), instance.to_owned(), self.ttl)?;
        let client = self.client_key(service, instance, lease)?;
        let Some((keys, snapshot)) = entry.read_if_permitted(lease).await? else {
            return client.release(token, idempotency_key).await;
        };
        if snapshot.state.is_none() {
            match client.release(token, idempotency_key).await {
                // The first attempt may have deleted the state key. Only the same write gets its reply.
                Err(error) if error.kind() == ErrorKind::IdempotencyConflict && token.is_some() => {}
                released => return released,
            }
        }
        let Some(token) = token else {
            return Err(client.refuse_release().await);
        };
        // I38: a later registration with this lease has a state key that is younger than every token of this one.
        let listed = Transaction::new()
            .when(key(&keys.listed).lease().is(lease))
            .then(key(&keys.listed).delete());
        let after_token = Revision::new(token.get().saturating_add(1));
        let release = Transaction::new()
            .when(key(&keys.state).exists())
            .when(key(&keys.state).create_revision().is_less_than(after_token))
            .then(listed)
            .then(key(&keys.state).delete());
        let done = send(&self.concord, release, idempotency_key).await?;
        if !done.succeeded {
            return Err(client.not_held());
        }
        Ok(done.revision)
    }
}

impl Entry {
    async fn register_with_new_lease(&self, intent: &Intent<'_>) -> Result<(Leased, Outcome), Error> {
        let concord = &self.concord;
        for _ in 0..ATTEMPTS_MAX {
            let new_lease = NewLease {
                id: concord.next_lease_id()?,
                ttl: self.ttl,
                idempotency_key: None,
                earlier_polls: 0,
            };
            let keys = self.process_keys(new_lease.id)?;
            let snapshot = keys.read(concord).await?;
            let mut plan = keys
                .plan(&snapshot, intent)
                .ok_or_else(|| self.taken(&snapshot))?;
            // A retry finds the keys of its first attempt, and needs the lease from the reply to that.
            plan.writes_state = true;
            let txn = keys.transaction(concord, &snapshot, &plan, intent.value).await?;
            let (lease, done) = concord
                .transact_with_new_lease(new_lease, |_| txn.clone())
                .await?;
            if done.succeeded {
                return Ok((lease, Outcome::new(&plan, &snapshot, done.revision)));
            }
        }
        Err(keeps_changing(&self.instance))
    }

    async fn register_with_lease(&self, lease: LeaseId, intent: &Intent<'_>) -> Result<Outcome, Error> {
        let keys = self.process_keys(lease)?;
        for _ in 0..ATTEMPTS_MAX {
            let snapshot = keys.read(&self.concord).await?;
            let plan = keys
                .plan(&snapshot, intent)
                .ok_or_else(|| self.taken(&snapshot))?;
            if let Some(outcome) = self.perform(&keys, &snapshot, &plan, intent.value).await? {
                return Ok(outcome);
            }
        }
        Err(keeps_changing(&self.instance))
    }

    /// Returns `None` if a key has changed since the snapshot.
    async fn perform(
        &self,
        keys: &ProcessKeys,
        snapshot: &Snapshot,
        plan: &Plan,
        value: &Value,
    ) -> Result<Option<Outcome>, Error> {
        if !plan.writes() {
            return Ok(Some(Outcome::new(plan, snapshot, snapshot.revision)));
        }
        let txn = uncounted(keys.transaction(&self.concord, snapshot, plan, value)).await?;
        let done = self.concord.draft(txn).await?;
        Ok(done
            .succeeded
            .then(|| Outcome::new(plan, snapshot, done.revision)))
    }

    /// The reply to a retry may be old, so a request with a write id answers with what the store has now.
    async fn confirmed(&self, keys: &ProcessKeys, outcome: Outcome) -> Result<Outcome, Error> {
        if !has_write_id() {
            return Ok(outcome);
        }
        let snapshot = uncounted(keys.read(&self.concord)).await.map_err(unconfirmed)?;
        let holder = keys.own(&snapshot).or(snapshot.state.as_ref());
        match holder.zip(snapshot.phase()) {
            Some((holder, phase)) if !keys.is_removed(&snapshot) => Ok(Outcome {
                token: holder.create_revision,
                phase,
            }),
            Some(_) | None => {
                let ended = Error::new(ErrorKind::LeaseNotFound, "it is no longer registered");
                Err(unconfirmed(ended))
            }
        }
    }

    /// Reads the keys of a process. `None`: the caller cannot have a state key, and has not been refused for asking.
    async fn read_if_permitted(&self, lease: LeaseId) -> Result<Option<(ProcessKeys, Snapshot)>, Error> {
        let Ok(keys) = self.process_keys(lease) else {
            return Ok(None);
        };
        if let Ok(node) = self.concord.node()
            && !node
                .service()
                .permits(node.caller(), &Read::Get(keys.state.as_bytes()))
        {
            return Ok(None);
        }
        // The write counts against the rate of a tenant, unless it is a timely renewal.
        match uncounted(keys.read(&self.concord)).await {
            Ok(snapshot) => Ok(Some((keys, snapshot))),
            Err(error) if error.kind() == ErrorKind::Forbidden => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn renew(
        &self,
        client: &ClientKey,
        health: Option<&Health>,
        value: Option<&Value>,
    ) -> Result<HostedInstance, Error> {
        let is_update = health.is_some() || value.is_some();
        for _ in 0..ATTEMPTS_MAX {
            let Some((keys, snapshot)) = self.read_if_permitted(client.lease).await? else {
                return self.without_state(client.renew().await?, is_update);
            };
            let own = keys.own(&snapshot);
            let Some(stored) = &snapshot.stored else {
                let held = client.renew_with(own.map(|own| own.create_revision)).await?;
                return self.without_state(held, is_update);
            };
            let kept = own.map(|own| own.value.clone()).or_else(|| stored.value());
            if keys.is_removed(&snapshot) {
                return Err(self.forget(client, &keys, &snapshot).await);
            }
            let Some(value) = value.or(kept.as_ref()) else {
                // Only a handle omits the value, and it takes its steps itself.
                return Err(client.not_held());
            };
            let intent = Intent {
                value,
                kept_bytes_max: usize::MAX,
                failure: health.map_or(stored.cause.as_deref(), Health::failure),
                keeps_cause: true,
                may_replace: stored.replaces,
                former_leases: &[],
            };
            let Some(plan) = keys.plan(&snapshot, &intent) else {
                return Err(self.forget(client, &keys, &snapshot).await);
            };
            let renewed = match self.renew_with_plan(&keys, &snapshot, &plan, value).await {
                Ok(renewed) => renewed,
                Err(refusal) => {
                    let Some(plan) = keys.plan_after(&refusal, &snapshot, &intent) else {
                        return Err(refusal);
                    };
                    // The state key now has all that a later renewal needs to list the instance.
                    self.renew_with_plan(&keys, &snapshot, &plan, value).await?
                }
            };
            if let Some(renewed) = renewed {
                return Ok(renewed);
            }
        }
        Err(keeps_changing(&self.instance))
    }

    async fn renew_with_plan(
        &self,
        keys: &ProcessKeys,
        snapshot: &Snapshot,
        plan: &Plan,
        value: &Value,
    ) -> Result<Option<HostedInstance>, Error> {
        let renew = || with_write_id(None, async { self.concord.lease_keep_alive(keys.lease).await });
        // An instance that cannot leave the list is not renewed, so that it expires. Any other one outlasts a refused write.
        let mut renewed = None;
        if plan.list_change != ListChange::Delete {
            renewed = Some(renew().await?);
        }
        let Some(mut outcome) = self.perform(keys, snapshot, plan, value).await? else {
            return Ok(None);
        };
        if plan.writes() {
            outcome = self.confirmed(keys, outcome).await?;
        }
        let lease = match renewed {
            Some(lease) => lease,
            None => renew().await.map_err(Error::after_write)?,
        };
        Ok(Some(outcome.with(lease)))
    }

    /// Deletes the state key of a process that was removed or replaced. Returns the error for its request.
    async fn forget(&self, client: &ClientKey, keys: &ProcessKeys, snapshot: &Snapshot) -> Error {
        let revision = snapshot
            .state
            .as_ref()
            .map_or(Revision::EMPTY, |state| state.mod_revision);
        let delete = Transaction::new()
            .when(key(&keys.state).mod_revision().is(revision))
            .then(key(&keys.state).delete());
        match with_write_id(None, send(&self.concord, delete, None)).await {
            Ok(_) => client.not_held(),
            Err(error) => error,
        }
    }

    fn without_state(&self, held: Held, is_update: bool) -> Result<HostedInstance, Error> {
        if is_update {
            let message = format!(
                "the instance {} has no state key: register it with `state`",
                self.instance
            );
            return Err(Error::invalid_request(message));
        }
        Ok(held.into())
    }

    fn taken(&self, snapshot: &Snapshot) -> Error {
        let message = format!("another process has registered the instance {}", self.instance);
        let lease = snapshot.listed.as_ref().and_then(|listed| listed.lease);
        Error::new(ErrorKind::ConditionFailed, message).with("lease", lease.map_or(0, LeaseId::get))
    }
}
