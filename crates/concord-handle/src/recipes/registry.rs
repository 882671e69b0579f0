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
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Observation;
use super::claim::OwnLease;
use super::guard::Fence;
use super::line::{self, Holder, Line};
use super::name::{Home, Kind, Place, check_name, root_of};
use crate::concord::background::is_history_lost;
use crate::concord::retried::has_write_id;
use crate::concord::{Concord, IntoValue};
use crate::error::{Error, ErrorKind};
use crate::limits::{RECIPE_LOOK_PAUSE, RECIPE_TTL_DEFAULT};
use crate::txn::{Transacted, key};

/// # Service discovery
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
    pub fn watch(&self, service: impl Into<String>) -> Result<Observation<Vec<Instance>>, Error> {
        let place = Place::new(Kind::Service, service)?;
        let all = |holders: &BTreeMap<Key, Holder>| holders.values().filter_map(Instance::new).collect();
        Ok(line::observe(self.concord.clone(), place, all))
    }

    /// Does the same as [`Registry::watch`], but the stream must be pinned.
    ///
    /// # Errors
    ///
    /// Those of [`Registry::watch`].
    pub fn observe(
        &self,
        service: impl Into<String>,
    ) -> Result<impl Stream<Item = Result<Vec<Instance>, Error>> + Send + 'static, Error> {
        self.watch(service)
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
            self.concord.check_hold(&entry.key, REGISTER).await?;
            if has_write_id() {
                // All attempts share this lease, so none may revoke it.
                let lease = self.concord.lease_grant(self.ttl).await?.id;
                return Ok((lease, entry.replace_by(lease, &value).await?));
            }
            let lease = OwnLease::take(&self.concord, self.ttl).await?;
            let token = entry.replace_by(lease.id(), &value).await?;
            return Ok((lease.hand_over(), token));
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
    async fn replace(&self, value: &Value) -> Result<(OwnLease, Revision), Error> {
        let lease = self.lease().await?;
        let token = self.replace_by(lease.id(), value).await?;
        Ok((lease, token))
    }

    /// Grants a lease that is revoked immediately if no entry is attached to it.
    async fn lease(&self) -> Result<OwnLease, Error> {
        self.concord.check_hold(&self.key, REGISTER).await?;
        OwnLease::take_tracked(&self.concord, self.ttl).await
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
    async fn renew(&self, value: &Value) -> Result<Option<(OwnLease, Revision)>, Error> {
        let lease = self.lease().await?;
        // With another lease, a retry would take its own earlier entry for that of another process.
        let done = self.concord.patiently(|| self.put(lease.id(), value)).await?;
        match token_of(&done, lease.id()) {
            Some(token) => Ok(Some((lease, token))),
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
    async fn ended(&self, held: &OwnLease, token: Revision) -> Result<bool, Error> {
        let Some(_permit) = self.concord.own_watch_permit() else {
            return self.ended_on_shared_watch(held, token).await;
        };
        let (mut from, mut cluster_changes) = (token.next(), held.cluster_changes);
        loop {
            let opened = self.concord.watch().key(&self.key).from_revision(from).await;
            let mut watcher = match self.concord.check_cluster(cluster_changes).and(opened) {
                Ok(watcher) => watcher,
                // The history no longer contains the changes, or the node has too many watches.
                Err(error) if is_history_lost(&error) || error.kind() == ErrorKind::Overloaded => {
                    cluster_changes = self.concord.cluster_changes();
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
                    Err(error) if is_history_lost(&error) => break,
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

    async fn ended_on_shared_watch(&self, held: &OwnLease, token: Revision) -> Result<bool, Error> {
        loop {
            let end = self
                .concord
                .shared_end_of(root_of(&self.key), &self.key, token, |entry| {
                    entry.lease() == Some(held.id())
                });
            match end.await {
                Ok((_, kind)) => return Ok(kind.map_or(!held.is_alive(), |kind| kind == ChangeKind::Expire)),
                Err(error) if is_history_lost(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until the instance has to be registered again: its entry has expired, or another cluster answers.
    ///
    /// # Errors
    ///
    /// The reason why the registration has ended.
    async fn expired(&self, held: &OwnLease, token: Revision) -> Result<(), Error> {
        let concord = &self.concord;
        let has_expired = tokio::select! {
            biased;
            // The shutdown itself removes the entry, so it is checked first.
            error = concord.shutdown_begun() => return Err(error),
            ended = concord.patiently(|| self.ended(held, token)) => ended? || concord.cluster_changes() != held.cluster_changes,
        };
        if has_expired { Ok(()) } else { Err(self.removed()) }
    }

    fn removed(&self) -> Error {
        let message = format!(
            "another client has removed or replaced the instance {}",
            self.instance
        );
        Error::new(ErrorKind::ConditionFailed, message)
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
#[derive(Clone, Debug)]
enum RegistrationState {
    Registered {
        /// Revoked when the registration and its task are dropped.
        lease: Arc<OwnLease>,
        token: Revision,
    },
    /// The registration has expired and has to be renewed.
    Expired,
    /// The registration has ended for this reason.
    Ended(Error),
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
}

impl Registration {
    fn hold(entry: Entry, value: Value, held: OwnLease, token: Revision) -> Self {
        let held = Arc::new(held);
        let lease = Arc::clone(&held);
        let (sender, state) = watch::channel(RegistrationState::Registered { lease, token });
        let value = Arc::new(Mutex::new(value));
        let (kept, current) = (entry.clone(), Arc::clone(&value));
        let keeper = tokio::spawn(async move {
            let Err(error) = keep(&kept, &current, (held, token), &sender).await;
            kept.concord.log_end("a registration", &kept.key, &error);
            sender.send_replace(RegistrationState::Ended(error));
        });
        Self {
            entry,
            value,
            state,
            keeper,
        }
    }

    /// Checks that the instance is registered, as far as this process knows.
    ///
    /// # Errors
    ///
    /// `condition_failed` while it registers again, and after another client has removed or replaced it. Otherwise the
    /// error that has ended the registration, such as `forbidden` or `shutting_down`.
    pub fn check(&self) -> Result<(), Error> {
        self.registered().map(drop)
    }

    fn registered(&self) -> Result<(LeaseId, Revision), Error> {
        let has_task = self.state.has_changed().is_ok();
        match &*self.state.borrow() {
            RegistrationState::Ended(reason) => Err(reason.clone()),
            RegistrationState::Registered { lease, token } if has_task => {
                self.entry.concord.check_running().map(|()| (lease.id(), *token))
            }
            RegistrationState::Expired if has_task => Err(self.not_registered()),
            RegistrationState::Registered { .. } | RegistrationState::Expired => Err(Error::new(
                ErrorKind::ShuttingDown,
                "the runtime of the registration has ended",
            )),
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
        let (_, token) = self.registered().ok()?;
        Some(Fence {
            key: self.entry.key.clone(),
            token,
        })
    }

    /// Returns the lease that keeps the instance registered, or `None` while it is not registered.
    pub fn lease(&self) -> Option<LeaseId> {
        self.registered().ok().map(|(lease, _)| lease)
    }

    /// Changes the value that others see for the instance.
    ///
    /// # Errors
    ///
    /// `condition_failed` if the instance is not registered at the moment: another process has registered it, or this
    /// one will register it again with the previous value; otherwise those of [`Registration::check`] and
    /// [`Concord::put`].
    pub async fn update(&self, value: impl IntoValue) -> Result<Revision, Error> {
        let value = value.into_value()?;
        let (lease, token) = self.registered()?;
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
    /// the handle was shut down. [`Registration::check`] returns the reason.
    pub async fn ended(&self) {
        let mut state = self.state.clone();
        // An error means that the background task has ended.
        let _ = state
            .wait_for(|state| matches!(state, RegistrationState::Ended(_)))
            .await;
    }

    /// Deregisters the instance immediately.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::lease_revoke`]. In that case the registration expires after its time to live. It is no
    /// error if the registration has already ended.
    pub async fn deregister(self) -> Result<(), Error> {
        self.keeper.abort();
        let state = self.state.borrow().clone();
        let RegistrationState::Registered { lease, .. } = state else {
            return Ok(());
        };
        match lease.revoke().await {
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => Ok(()),
            done => done,
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.keeper.abort();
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
    entry: &Entry,
    value: &Mutex<Value>,
    (mut held, mut token): (Arc<OwnLease>, Revision),
    state: &watch::Sender<RegistrationState>,
) -> Result<std::convert::Infallible, Error> {
    loop {
        entry.expired(&held, token).await?;
        state.send_replace(RegistrationState::Expired);
        drop(held);
        let value = value.lock().clone();
        let (lease, created) = loop {
            match entry.concord.patiently(|| entry.renew(&value)).await {
                // The new lease has expired before the entry was written.
                Err(error) if error.kind() == ErrorKind::LeaseNotFound => {}
                renewed => break renewed?.ok_or_else(|| entry.removed())?,
            }
        };
        (held, token) = (Arc::new(lease), created);
        let lease = Arc::clone(&held);
        state.send_replace(RegistrationState::Registered { lease, token });
    }
}

#[cfg(test)]
mod tests;
