//! The service registry: running instances of services.

#[cfg(feature = "embedded")]
mod clients;
mod drain;
mod end;
#[cfg(feature = "embedded")]
pub(crate) mod hosted;
mod registrar;
mod registration;
mod state;
mod status;

use std::time::Duration;

use concord_auth::{Permission, Permissions};
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::value::Value;
pub use concord_query::service::InstanceState;
use futures::pin_mut;
use futures::stream::TryStreamExt as _;

pub use self::drain::Drain;
pub use self::registrar::Registrar;
pub use self::registration::Registration;
pub use self::state::DrainMark;
pub use self::status::{InstanceStatus, ServiceSummary};
use super::Observation;
use super::name::{Home, Kind, Place, check_name};
use super::observer::{self, Holders};
use super::wait_queue::{Holder, seen_keys};
use crate::concord::new_lease::NewLease;
use crate::concord::{Concord, IntoValue, Leased, read_options, takes_plan};
use crate::error::{Error, ErrorKind};
use crate::limits::RECIPE_TTL_DEFAULT;
use crate::txn::{Transacted, Transaction, key};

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
            plan: self.read_plan(),
        }
    }
}

/// The service registry: see [`Concord::registry`]. Its read options apply to lists and observers. With
/// [`Registry::eventual`], they work without a quorum, and [`Concord::staleness`] tells their age.
#[derive(Clone, Debug)]
pub struct Registry {
    concord: Concord,
    ttl: Duration,
    plan: ReadPlan,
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
    fn new(holder: Holder) -> Option<Self> {
        let key = holder.key.as_str()?;
        // For a short name, this takes a fraction of the time of `rsplit_once`.
        let mark = key.bytes().rposition(|byte| byte == b'#')?;
        Some(Self {
            instance: key.get(mark + 1..)?.to_owned(),
            value: holder.value,
            lease: holder.lease,
            token: holder.token,
        })
    }

    /// Returns the instances of a service, in the order of their names.
    fn all(holders: &Holders) -> Vec<Self> {
        holders.values().cloned().filter_map(Self::new).collect()
    }
}

impl Registry {
    read_options!(plan);
    takes_plan!();

    /// Sets how long an instance remains registered after its process has stopped. The default is 10 seconds.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Registers an instance until the returned value is dropped or the process ends. A background task renews the
    /// registration. If it expires because the cluster was unreachable for too long, the task registers the instance
    /// again as soon as possible. It also outlasts a refusal that can pass, such as a spent quota.
    ///
    /// This replaces an existing registration of the same instance, which usually means that its process was
    /// restarted. The earlier registration [ends](Registration::ended).
    ///
    /// If the instance has a [drain mark](Registry::drain), it is registered but not listed, and replaces nothing until the
    /// mark is gone. To be drained or shown as failing, it needs `read`, `write` and `delete` at `service:NAME#*` and at
    /// `@service:NAME#*`. Without them, it keeps no state key and ignores marks.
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
        let mut registrar = self.registrar(service.into(), instance.into(), value)?;
        registrar.advance().await?;
        Ok(Registration::hold(registrar))
    }

    /// Registers an instance that cannot serve yet, for example because it is still starting. Operators see it with this
    /// cause. It is listed, and replaces an earlier process of its name, at [`Registration::set_serving`].
    ///
    /// # Errors
    ///
    /// Those of [`Registry::register`].
    pub async fn register_failing(
        &self,
        service: impl Into<String>,
        instance: impl Into<String>,
        value: impl IntoValue,
        cause: &str,
    ) -> Result<Registration, Error> {
        let mut registrar = self.registrar(service.into(), instance.into(), value)?;
        registrar.set_failure(Some(cause));
        registrar.advance().await?;
        Ok(Registration::hold(registrar))
    }

    /// Returns the instances of a service that serve, in the order of their names. [`Registry::states`] also has the others.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name; otherwise those of [`Concord::get`].
    pub async fn instances(&self, service: impl Into<String>) -> Result<Vec<Instance>, Error> {
        Ok(self.instances_with_revision(service).await?.0)
    }

    /// Does the same as [`Registry::instances`], and adds the revision of the list: for interfaces.
    #[doc(hidden)]
    pub async fn instances_with_revision(
        &self,
        service: impl Into<String>,
    ) -> Result<(Vec<Instance>, Revision), Error> {
        let place = Place::new(Kind::Service, service)?;
        let page = seen_keys(&self.concord, &place, self.plan).await?;
        let mut instances = Vec::with_capacity(page.records.len());
        instances.extend(
            page.records
                .into_iter()
                .map(Holder::new)
                .filter_map(Instance::new),
        );
        // This only confirms the order of the scan, unless a client has written a key with a further `#`.
        instances.sort_by(|one, other| (&one.instance, one.token).cmp(&(&other.instance, other.token)));
        Ok((instances, page.revision))
    }

    /// Returns a stream of the instances of a service: the current list, and a new one after each change. In a burst
    /// of changes, it has about ten lists a second, and always the last one. The stream ends after its first error.
    ///
    /// With [`Registry::eventual`], a remote handle takes the first list from a node that has a cluster, and else from the
    /// state of a node. It then leaves a node that is cut off, as at the default level.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name. Later, the stream can return the errors of [`Concord::get`] and
    /// [`Concord::watch`].
    pub fn watch(&self, service: impl Into<String>) -> Result<Observation<Vec<Instance>>, Error> {
        let place = Place::new(Kind::Service, service)?;
        Ok(observer::observe_current(
            self.concord.clone(),
            place,
            self.plan,
            Instance::all,
        ))
    }

    /// Returns the services that have instances, in order, with the number of instances. The token of a tenant also
    /// gets the services of that tenant, after the others.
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
        self.services_of_tenants(prefix, false).await
    }

    /// Does the same as [`Registry::services_named`]. `of_all` adds the services of all tenants that the caller may read.
    #[doc(hidden)]
    pub async fn services_of_tenants(
        &self,
        prefix: &str,
        of_all: bool,
    ) -> Result<Vec<(String, usize)>, Error> {
        let mut services = Vec::new();
        for prefix in self.prefixes(prefix, of_all).await? {
            services.extend(self.count_instances(&prefix).await?);
        }
        Ok(services)
    }

    /// Returns the prefix of a listing, and after it those of the tenants whose ids begin with it.
    async fn prefixes(&self, prefix: &str, of_all: bool) -> Result<Vec<String>, Error> {
        let mut prefixes = vec![prefix.to_owned()];
        if prefix.contains('#') {
            return Ok(prefixes);
        }
        let tenants = self
            .concord
            .tenants_with_services(self.plan, prefix, of_all)
            .await?;
        prefixes.extend(tenants.iter().map(|tenant| format!("{tenant}#")));
        Ok(prefixes)
    }

    async fn count_instances(&self, prefix: &str) -> Result<Vec<(String, usize)>, Error> {
        let (home, beginning) = Home::of(Kind::Service, prefix)?;
        let scan = self.concord.scan().prefix(home.root() + beginning).keys_only();
        let records = scan.listing().plan(self.plan).records();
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

    /// Registers an instance with a lease that the caller renews: an existing one, or a new one. A new lease ends with its
    /// last key, for example when the instance is replaced. Such an instance has no state key, so it cannot be drained.
    pub async fn register_by(
        &self,
        service: &str,
        instance: &str,
        value: Value,
        lease: Option<LeaseId>,
    ) -> Result<(LeaseId, Revision), Error> {
        let entry = Entry::new(&self.concord, service.to_owned(), instance.to_owned(), self.ttl)?;
        let Some(lease) = lease else {
            let (lease, token) = entry.replace_with_new_lease(&value).await?;
            return Ok((lease.id, token));
        };
        Ok((lease, entry.replace_by(lease, &value).await?))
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

    /// Registers the instance with a lease. If that lease has registered it before, only the value changes.
    async fn replace_by(&self, lease: LeaseId, value: &Value) -> Result<Revision, Error> {
        let mut done = self.put(lease, value).await?;
        if token_of(&done, lease).is_none() {
            done = self.concord.draft(self.replacement(lease, value)).await?;
        }
        let Some(earlier) = done.records(0).first() else {
            return Ok(done.revision);
        };
        if earlier.value != *value {
            let is_there = key(&self.key).create_revision().is(earlier.create_revision);
            let put = key(&self.key).put(value.clone()).lease(lease);
            self.concord.txn().when(is_there).then(put).await?;
        }
        Ok(earlier.create_revision)
    }

    /// Registers the instance with a lease that the same write grants.
    async fn replace_with_new_lease(&self, value: &Value) -> Result<(Leased, Revision), Error> {
        let concord = &self.concord;
        concord.check_hold(&self.key, REGISTER).await?;
        let new_lease = || {
            Ok::<_, Error>(NewLease {
                id: concord.next_lease_id()?,
                ttl: self.ttl,
                idempotency_key: None,
                earlier_polls: 0,
            })
        };
        let creation = |lease| self.creation(lease, value);
        let (mut lease, mut done) = concord.transact_with_new_lease(new_lease()?, creation).await?;
        if !done.succeeded {
            let replacement = |lease| self.replacement(lease, value);
            (lease, done) = concord.transact_with_new_lease(new_lease()?, replacement).await?;
        }
        Ok((lease, done.revision))
    }

    /// Returns the transaction for an instance that does not exist. It needs no permission to delete.
    fn creation(&self, lease: LeaseId, value: &Value) -> Transaction {
        Transaction::new()
            .when(key(&self.key).is_absent())
            .then(key(&self.key).put(value.clone()).lease(lease))
            .otherwise(key(&self.key).get())
    }

    /// Returns the transaction that replaces the instance of another lease. It is one revision, so no list lacks the
    /// instance. The deletion gives the new instance a greater token.
    fn replacement(&self, lease: LeaseId, value: &Value) -> Transaction {
        Transaction::new()
            .when(key(&self.key).lease().is_not(lease))
            .then(key(&self.key).delete())
            .then(key(&self.key).put(value.clone()).lease(lease))
            .otherwise(key(&self.key).get())
    }

    async fn put(&self, lease: LeaseId, value: &Value) -> Result<Transacted, Error> {
        self.concord.draft(self.creation(lease, value)).await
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

#[cfg(test)]
mod tests;
