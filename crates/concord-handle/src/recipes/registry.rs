//! The service registry: running instances of services.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use concord_auth::{Permission, Permissions};
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::value::Value;
use concord_core::view::ChangeKind;
use futures::stream::TryStreamExt as _;
use futures::{Stream, pin_mut};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::claim::{OwnLease, abandon};
use super::guard::Fence;
use super::line::{self, Holder, Line};
use super::name::{Home, Kind, Place, check_name};
use crate::concord::{Concord, HeldLease, IntoValue};
use crate::error::{Error, ErrorKind};
use crate::limits::{RECIPE_LOOK_PAUSE, RECIPE_TTL_DEFAULT};
use crate::txn::{Transacted, key};

impl Concord {
    /// Returns the service registry, which lists each instance of a service while it is alive.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let registration = db.registry().register("web", "host-7", "10.0.0.7:80").await?;
    /// for instance in db.registry().instances("web").await? {
    ///     println!("{} at {:?}", instance.instance, instance.value.as_text());
    /// }
    /// registration.deregister().await?;
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn registry(&self) -> Registry {
        Registry {
            concord: self.clone(),
            ttl: RECIPE_TTL_DEFAULT,
        }
    }
}

/// The service registry: see [`Concord::registry`].
#[derive(Clone, Debug)]
pub struct Registry {
    concord: Concord,
    ttl: Duration,
}

/// An instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Instance {
    /// The name, which is unique within the service.
    pub instance: String,
    /// The value that the instance has set, such as its address.
    pub value: Value,
    /// The lease that keeps the instance registered.
    pub lease: LeaseId,
    /// The fencing token, which is greater than that of every earlier instance with this name.
    pub token: Revision,
}

impl Instance {
    fn new(holder: &Holder) -> Option<Self> {
        let key = std::str::from_utf8(holder.key.as_bytes()).ok()?;
        let (_, instance) = key.rsplit_once('#')?;
        Some(Self {
            instance: instance.to_owned(),
            value: holder.value.clone(),
            lease: holder.lease,
            token: holder.token,
        })
    }
}

impl Registry {
    /// Sets how long an instance remains registered after its process has stopped. The default is 10 seconds.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Registers an instance until the returned value is dropped or the process ends. A background task renews the
    /// registration. If it expires because the cluster was unreachable for too long, the task registers the instance
    /// again as soon as possible.
    ///
    /// This replaces an existing registration of the same instance, which usually means that its process was
    /// restarted. The earlier registration [ends](Registration::ended).
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name, `invalid_ttl`, `invalid_value`, `value_too_large`; otherwise those of
    /// [`Concord::put`].
    pub async fn register(
        &self,
        service: impl Into<String>,
        instance: impl Into<String>,
        value: impl IntoValue,
    ) -> Result<Registration, Error> {
        let entry = Entry::new(&self.concord, service.into(), instance.into(), self.ttl)?;
        let value = value.into_value()?;
        let (held, token) = entry.replace(&value).await?;
        Ok(Registration::hold(entry, value, held, token))
    }

    /// Returns the registered instances of a service, in the order of their names.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name; otherwise those of [`Concord::get`].
    pub async fn instances(&self, service: impl Into<String>) -> Result<Vec<Instance>, Error> {
        let place = Place::new(Kind::Service, service)?;
        let line = Line::seen(&self.concord, &place).await?;
        let mut instances: Vec<_> = line.holders.iter().filter_map(Instance::new).collect();
        instances.sort_by(|one, other| one.instance.cmp(&other.instance));
        Ok(instances)
    }

    /// Returns a stream of the instances of a service: the current list, and a new one after each change. The stream
    /// ends after its first error.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name. Later, the stream can return the errors of [`Concord::get`] and
    /// [`Concord::watch`].
    pub fn observe(
        &self,
        service: impl Into<String>,
    ) -> Result<impl Stream<Item = Result<Vec<Instance>, Error>> + Send + 'static, Error> {
        let place = Place::new(Kind::Service, service)?;
        let all = |holders: &BTreeMap<Key, Holder>| holders.values().filter_map(Instance::new).collect();
        Ok(line::observe(self.concord.clone(), place, all))
    }

    /// Returns the services that have instances, in order, with the number of instances.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::get`].
    pub async fn services(&self) -> Result<Vec<(String, usize)>, Error> {
        self.services_named("").await
    }

    /// Returns the services whose names begin with `prefix`. For the services of a tenant, the prefix begins with
    /// `ID#`.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid tenant id; otherwise those of [`Concord::get`].
    pub async fn services_named(&self, prefix: &str) -> Result<Vec<(String, usize)>, Error> {
        let (home, beginning) = Home::of(Kind::Service, prefix)?;
        let scan = self.concord.scan().prefix(home.root() + beginning).keys_only();
        let records = scan.records();
        pin_mut!(records);
        let mut services: Vec<(String, usize)> = Vec::new();
        while let Some(record) = records.try_next().await? {
            let Some((name, _)) = home.split(&record.key) else {
                continue;
            };
            match services.last_mut() {
                Some((last, count)) if *last == name => *count += 1,
                Some(_) | None => services.push((name, 1)),
            }
        }
        Ok(services)
    }

    /// Registers an instance with a lease that the caller renews: an existing one, or a new one.
    pub async fn register_by(
        &self,
        service: &str,
        instance: &str,
        value: Value,
        lease: Option<LeaseId>,
    ) -> Result<(LeaseId, Revision), Error> {
        let entry = Entry::new(&self.concord, service.to_owned(), instance.to_owned(), self.ttl)?;
        let Some(lease) = lease else {
            let (held, token) = entry.replace(&value).await?;
            return Ok((held.id(), token));
        };
        let mine = entry.replace_by(lease, &value).await?;
        // The same lease has registered the instance before, so only the value changes.
        let fence = Fence {
            key: entry.key.clone(),
            token: mine,
        };
        let put = key(&entry.key).put(value.clone()).lease(lease);
        let is_other = key(&entry.key).value().is_not(value);
        self.concord.txn().when(fence).when(is_other).then(put).await?;
        Ok((lease, mine))
    }

    /// Returns the key of an instance: for interfaces.
    #[doc(hidden)]
    pub fn key(&self, service: &str, instance: &str) -> Result<Key, Error> {
        Entry::new(&self.concord, service.to_owned(), instance.to_owned(), self.ttl).map(|entry| entry.key)
    }
}

/// The permissions that an instance needs for its key, if it does not replace an existing one.
const REGISTER: Permissions = Permissions::of(&[Permission::Read, Permission::Write]);

fn held(lease: OwnLease) -> Result<HeldLease, Error> {
    let gone = || Error::new(ErrorKind::LeaseNotFound, "the lease is no longer held");
    lease.into_held().ok_or_else(gone)
}

/// An instance to register.
#[derive(Clone, Debug)]
struct Entry {
    concord: Concord,
    service: String,
    instance: String,
    key: Key,
    ttl: Duration,
}

impl Entry {
    fn new(concord: &Concord, service: String, instance: String, ttl: Duration) -> Result<Self, Error> {
        check_name(&instance)?;
        let name = format!(
            "{}{instance}",
            Place::new(Kind::Service, service.clone())?.prefix()
        );
        let key = Key::copy_of(name.as_bytes())?;
        Ok(Self {
            concord: concord.clone(),
            service,
            instance,
            key,
            ttl,
        })
    }

    /// Registers the instance and replaces an existing one. The old key is deleted at a revision of its own, so that
    /// observers see it leave and the new instance gets a greater token.
    async fn replace(&self, value: &Value) -> Result<(HeldLease, Revision), Error> {
        let lease = self.lease().await?;
        let token = self.replace_by(lease.id(), value).await?;
        Ok((held(lease)?, token))
    }

    /// Grants a lease that is revoked immediately if no entry is attached to it.
    async fn lease(&self) -> Result<OwnLease, Error> {
        self.concord.check_hold(&self.key, REGISTER).await?;
        OwnLease::take(&self.concord, self.ttl).await
    }

    async fn replace_by(&self, lease: LeaseId, value: &Value) -> Result<Revision, Error> {
        loop {
            let done = self.put(lease, value).await?;
            if let Some(token) = token_of(&done, lease) {
                return Ok(token);
            }
            let found = done.records(0).first().map(|record| record.create_revision);
            let unchanged = key(&self.key).create_revision().is(found.unwrap_or_default());
            let removal = self.concord.txn().when(unchanged).then(key(&self.key).delete());
            removal.await?;
        }
    }

    /// Registers the instance again, unless another process has registered it.
    async fn renew(&self, value: &Value) -> Result<Option<(HeldLease, Revision)>, Error> {
        let lease = self.lease().await?;
        let done = self.put(lease.id(), value).await?;
        match token_of(&done, lease.id()) {
            Some(token) => Ok(Some((held(lease)?, token))),
            None => Ok(None),
        }
    }

    async fn put(&self, lease: LeaseId, value: &Value) -> Result<Transacted, Error> {
        self.concord
            .txn()
            .when(key(&self.key).is_absent())
            .then(key(&self.key).put(value.clone()).lease(lease))
            .otherwise(key(&self.key).get())
            .await
    }

    /// Waits until the entry no longer exists or belongs to another process. Returns whether the entry expired, and
    /// so was not removed on purpose.
    async fn ended(&self, held: &HeldLease, token: Revision) -> Result<bool, Error> {
        let mut from = token.next();
        loop {
            let mut watcher = match self.concord.watch().key(&self.key).from_revision(from).await {
                Ok(watcher) => watcher,
                // The history no longer contains the changes, or the node has too many watches.
                Err(error) if matches!(error.kind(), ErrorKind::Compacted | ErrorKind::Overloaded) => {
                    let found = self.concord.get(&self.key).await?;
                    match found.as_ref() {
                        // The reason is unknown. An entry whose lease is alive did not expire.
                        None => return Ok(!held.is_alive()),
                        Some(entry) if entry.lease() != Some(held.id()) => return Ok(false),
                        Some(_) => from = found.revision.next(),
                    }
                    if error.kind() == ErrorKind::Overloaded {
                        tokio::time::sleep(RECIPE_LOOK_PAUSE).await;
                    }
                    continue;
                }
                Err(error) => return Err(error),
            };
            while let Some(batch) = watcher.next().await {
                let events = match batch {
                    Ok(batch) => batch.events,
                    Err(error) if error.kind() == ErrorKind::Compacted => break,
                    Err(error) => return Err(error),
                };
                for event in events {
                    match event.kind {
                        ChangeKind::Expire => return Ok(true),
                        ChangeKind::Delete => return Ok(false),
                        ChangeKind::Put => {
                            if event.record.is_some_and(|record| record.lease != Some(held.id())) {
                                return Ok(false);
                            }
                        }
                    }
                }
            }
            from = watcher.position().revision().next();
        }
    }
}

/// Returns the token of an entry that this lease has put, in this attempt or an earlier one.
fn token_of(done: &Transacted, lease: LeaseId) -> Option<Revision> {
    if done.succeeded {
        return Some(done.revision);
    }
    let found = done.records(0).first();
    let mine = found.filter(|record| record.lease == Some(lease));
    mine.map(|record| record.create_revision)
}

/// The state of a registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RegistrationState {
    Registered {
        lease: LeaseId,
        token: Revision,
    },
    /// The registration has expired and has to be renewed.
    Expired,
    /// Another client has removed or replaced the registration.
    Ended,
}

/// An instance that this process has registered: see [`Registry::register`].
///
/// If you drop this value, the instance is deregistered in the background. [`Registration::deregister`] does it
/// immediately.
#[must_use = "dropping the registration deregisters the instance"]
pub struct Registration {
    entry: Entry,
    value: Arc<Mutex<Value>>,
    state: watch::Receiver<RegistrationState>,
    keeper: JoinHandle<()>,
    runtime: Handle,
    /// Whether [`Registration::deregister`] has revoked the lease, or tried to.
    is_removed: bool,
}

impl Registration {
    fn hold(entry: Entry, value: Value, held: HeldLease, token: Revision) -> Self {
        let lease = held.id();
        let (sender, state) = watch::channel(RegistrationState::Registered { lease, token });
        let value = Arc::new(Mutex::new(value));
        let keeper = keep(entry.clone(), Arc::clone(&value), held, token, sender);
        Self {
            entry,
            value,
            state,
            keeper: tokio::spawn(keeper),
            runtime: Handle::current(),
            is_removed: false,
        }
    }

    /// Returns the name of the service.
    pub fn service(&self) -> &str {
        &self.entry.service
    }

    /// Returns the name of the instance.
    pub fn instance(&self) -> &str {
        &self.entry.instance
    }

    /// Returns the condition that this process has the instance registered, for transactions. Returns `None` while it
    /// is not registered. After a new registration, the condition is a different one.
    pub fn fence(&self) -> Option<Fence> {
        let RegistrationState::Registered { token, .. } = *self.state.borrow() else {
            return None;
        };
        Some(Fence {
            key: self.entry.key.clone(),
            token,
        })
    }

    /// Returns the lease that keeps the instance registered, or `None` while it is not registered.
    pub fn lease(&self) -> Option<LeaseId> {
        match *self.state.borrow() {
            RegistrationState::Registered { lease, .. } => Some(lease),
            RegistrationState::Expired | RegistrationState::Ended => None,
        }
    }

    /// Changes the value that others see for the instance.
    ///
    /// # Errors
    ///
    /// `condition_failed` if the instance is not registered at the moment: another process has registered it, or this
    /// one will register it again with the previous value; otherwise those of [`Concord::put`].
    pub async fn update(&self, value: impl IntoValue) -> Result<Revision, Error> {
        let value = value.into_value()?;
        let RegistrationState::Registered { lease, token } = *self.state.borrow() else {
            return Err(self.not_registered());
        };
        let fence = Fence {
            key: self.entry.key.clone(),
            token,
        };
        let put = key(&self.entry.key).put(value.clone()).lease(lease);
        let done = self.entry.concord.txn().when(fence).then(put).await?;
        if !done.succeeded {
            return Err(self.not_registered());
        }
        *self.value.lock() = value;
        Ok(done.revision)
    }

    fn not_registered(&self) -> Error {
        let message = format!("{} is currently not registered by this process", self.instance());
        Error::new(ErrorKind::ConditionFailed, message)
    }

    /// Waits until the registration has ended permanently: another client has removed or replaced the instance, or
    /// the handle was shut down.
    pub async fn ended(&self) {
        let mut state = self.state.clone();
        // An error means that the background task has ended.
        let _ = state.wait_for(|state| *state == RegistrationState::Ended).await;
    }

    /// Deregisters the instance immediately.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::lease_revoke`]. In that case the registration expires after its time to live. It is no
    /// error if the registration has already ended.
    pub async fn deregister(mut self) -> Result<(), Error> {
        self.keeper.abort();
        let RegistrationState::Registered { lease, .. } = *self.state.borrow() else {
            return Ok(());
        };
        let done = self.entry.concord.lease_revoke(lease).await;
        self.is_removed = true;
        match done {
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => Ok(()),
            done => done.map(|_| ()),
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.keeper.abort();
        let RegistrationState::Registered { lease, .. } = *self.state.borrow() else {
            return;
        };
        if !self.is_removed {
            let concord = self.entry.concord.clone();
            self.runtime.spawn(abandon(concord, lease));
        }
    }
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registration")
            .field("key", &self.entry.key)
            .field("state", &*self.state.borrow())
            .finish_non_exhaustive()
    }
}

/// Keeps an entry registered, even if its lease expires unintentionally.
async fn keep(
    entry: Entry,
    value: Arc<Mutex<Value>>,
    mut held: HeldLease,
    mut token: Revision,
    state: watch::Sender<RegistrationState>,
) {
    loop {
        // While the cluster does not answer, the registration has not ended.
        let ended = entry.concord.patiently(|| entry.ended(&held, token)).await;
        let has_expired = ended.unwrap_or_default();
        // The lease has no key any more. Revoking it avoids an unused lease until it expires.
        held.revoke().await.ok();
        if !has_expired {
            state.send_replace(RegistrationState::Ended);
            return;
        }
        state.send_replace(RegistrationState::Expired);
        let value = value.lock().clone();
        // Otherwise another process has registered the instance, or no registration is possible any more.
        let Ok(Some(renewed)) = entry.concord.patiently(|| entry.renew(&value)).await else {
            state.send_replace(RegistrationState::Ended);
            return;
        };
        (held, token) = renewed;
        let lease = held.id();
        state.send_replace(RegistrationState::Registered { lease, token });
    }
}

#[cfg(test)]
mod tests;
