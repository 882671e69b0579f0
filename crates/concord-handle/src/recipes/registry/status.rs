//! All instances with their states, for operators. A lookup reads none of these keys.

use std::collections::{BTreeMap, BTreeSet};

use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::options::ReadConsistency;
use concord_core::record::Record;
use concord_core::value::Value;
use concord_query::service::{self, Census, Counts, InstanceState, ServiceKeys, Signs, StateKey};
use futures::pin_mut;
use futures::stream::TryStreamExt as _;

use super::Registry;
use super::state::{DrainMark, Stored, naming_keys};
use crate::concord::Scan;
use crate::concord::background::is_history_lost;
use crate::error::Error;
use crate::recipes::name::{Home, Kind, Place};
use crate::recipes::wait_queue::seen_keys;

/// How often a listing begins, because compaction has removed the revision at which it reads.
const BEGINNINGS_MAX: usize = 3;

/// An instance in any state: see [`Registry::states`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InstanceStatus {
    /// The name, which is unique within the service.
    pub instance: String,
    /// The state.
    pub state: InstanceState,
    /// The value that the instance has set. `None` if it is absent, and may be for one of over 4 KiB that is not listed.
    pub value: Option<Value>,
    /// The lease of its process.
    pub lease: Option<LeaseId>,
    /// The fencing token, while it is listed.
    pub token: Option<Revision>,
    /// When its process has last changed its state. `None` if it has no state key.
    pub since: Option<Timestamp>,
    /// Why it fails. A drained instance can fail too. It is empty if the store has had no room for it.
    pub cause: Option<String>,
    /// Its drain mark.
    pub mark: Option<DrainMark>,
    /// Whether it has a state key, which [`Registry::drain`] requires.
    pub can_drain: bool,
}

/// The instances of a service, counted by their states: see [`Registry::summaries`].
///
/// A count is `None` if the caller sees no state and no mark of the service: it may not read them, or no instance keeps a
/// state. All listed instances then count as serving.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceSummary {
    /// The name of the service.
    pub service: String,
    /// The instances that a lookup finds. They include those that are still draining.
    pub instances: usize,
    /// The instances that are listed, and have no drain mark.
    pub serving: usize,
    /// The instances that fail, and have no drain mark.
    pub failing: Option<usize>,
    /// The instances that are drained, or still draining.
    pub drained: Option<usize>,
    /// The drain marks without an instance.
    pub absent: Option<usize>,
}

impl Registry {
    /// Returns all instances of a service in the order of their names, also those that fail or are drained.
    ///
    /// # Errors
    ///
    /// `forbidden` without `read` at `@service:NAME#*`; otherwise those of [`Registry::instances`].
    pub async fn states(&self, service: impl Into<String>) -> Result<Vec<InstanceStatus>, Error> {
        Ok(self.states_with_revision(service).await?.0)
    }

    /// Does the same as [`Registry::states`], and adds the revision of the list: for interfaces.
    #[doc(hidden)]
    pub async fn states_with_revision(
        &self,
        service: impl Into<String>,
    ) -> Result<(Vec<InstanceStatus>, Revision), Error> {
        let service = Place::new(Kind::Service, service)?;
        with_history(|| self.read_states(&service)).await
    }

    async fn read_states(&self, service: &Place) -> Result<(Vec<InstanceStatus>, Revision), Error> {
        let keys = ServiceKeys::new(service.name());
        let listed = seen_keys(&self.concord, service, self.plan).await?;
        let states = self.scan_at(listed.revision).prefix(&keys.states).all().await;
        let states = states.map_err(|error| naming_keys(error, &keys.states))?;
        let mut rows: BTreeMap<&str, Row<'_>> = BTreeMap::new();
        for record in &listed.records {
            if let Some(instance) = rest_of(record, &keys.listed) {
                let row = rows.entry(instance).or_default();
                row.signs.is_listed = true;
                row.listed = Some(record);
            }
        }
        for record in &states.records {
            match rest_of(record, &keys.states).and_then(StateKey::parse) {
                Some(StateKey::State(instance)) => rows.entry(instance).or_default().add_process(record),
                Some(StateKey::Mark(instance)) => {
                    let row = rows.entry(instance).or_default();
                    row.signs.is_marked = true;
                    row.mark = Some(record);
                }
                None => {}
            }
        }
        let all = rows.into_iter().filter_map(|(name, row)| row.into_status(name));
        Ok((all.collect(), listed.revision))
    }

    /// Counts the instances of the services whose names begin with `prefix`. Unlike [`Registry::services_named`], it also
    /// returns the services of which no instance serves. The states need `read` at `@service:NAME#*`.
    ///
    /// # Errors
    ///
    /// Those of [`Registry::services_named`].
    pub async fn summaries(&self, prefix: &str) -> Result<Vec<ServiceSummary>, Error> {
        self.summaries_of_tenants(prefix, false).await
    }

    /// Does the same as [`Registry::summaries`]. `of_all` adds the services of all tenants that the caller may read.
    #[doc(hidden)]
    pub async fn summaries_of_tenants(
        &self,
        prefix: &str,
        of_all: bool,
    ) -> Result<Vec<ServiceSummary>, Error> {
        let mut all = Vec::new();
        for prefix in self.prefixes(prefix, of_all).await? {
            all.extend(with_history(|| self.count_states(&prefix)).await?);
        }
        Ok(all)
    }

    async fn count_states(&self, prefix: &str) -> Result<Vec<ServiceSummary>, Error> {
        let (home, beginning) = Home::of(Kind::Service, prefix)?;
        let tenant = prefix.split_once('#').map(|(tenant, _)| tenant);
        let root = service::root(tenant, service::STATE_ROOT);
        let mut services: BTreeMap<String, Census> = BTreeMap::new();
        let mut revision = Revision::EMPTY;
        let scan = self.concord.scan().prefix(format!("{root}{beginning}"));
        let pages = scan.listing().plan(self.plan).pages();
        pin_mut!(pages);
        while let Some(page) = pages.try_next().await? {
            revision = page.revision;
            for record in &page.records {
                if let Some((bare, rest)) = rest_of(record, &root).and_then(|rest| rest.split_once('#'))
                    && let Some(key) = StateKey::parse(rest)
                {
                    let name = tenant.map_or_else(|| bare.to_owned(), |tenant| format!("{tenant}#{bare}"));
                    let phase = || Stored::of(record).as_ref().map(Stored::phase);
                    services
                        .entry(name)
                        .or_default()
                        .add(key, record.create_revision, phase);
                }
            }
        }
        let with_states: BTreeSet<String> = services.keys().cloned().collect();
        let scan = self.scan_at(revision).prefix(home.root() + beginning);
        let records = scan.keys_only().listing().records();
        pin_mut!(records);
        while let Some(record) = records.try_next().await? {
            if let Some((name, instance)) = home.split(&record.key) {
                services.entry(name).or_default().add_listed(instance);
            }
        }
        let all = services.into_iter();
        Ok(all
            .filter_map(|(name, census)| {
                let has_states = with_states.contains(&name);
                summary(name, census.counts(), has_states)
            })
            .collect())
    }

    /// Returns a scan at the revision of an earlier one, so that an instance that changes its state is seen exactly once.
    fn scan_at(&self, revision: Revision) -> Scan<'_> {
        let scan = self.concord.scan().timeout(self.plan.timeout);
        scan.consistency(ReadConsistency::Eventual)
            .revision(revision)
            .min_revision(revision)
    }
}

async fn with_history<T, R>(read: impl Fn() -> R) -> Result<T, Error>
where
    R: Future<Output = Result<T, Error>>,
{
    for _ in 1..BEGINNINGS_MAX {
        match read().await {
            Err(error) if is_history_lost(&error) => {}
            done => return done,
        }
    }
    read().await
}

fn rest_of<'a>(record: &'a Record, prefix: &str) -> Option<&'a str> {
    record.key.as_str()?.strip_prefix(prefix)
}

fn summary(service: String, counts: Counts, has_states: bool) -> Option<ServiceSummary> {
    // Only processes that were removed or replaced still have keys.
    if counts == Counts::default() {
        return None;
    }
    let Counts {
        listed,
        serving,
        failing,
        drained,
        absent,
    } = counts;
    Some(ServiceSummary {
        service,
        instances: listed,
        serving,
        failing: has_states.then_some(failing),
        drained: has_states.then_some(drained),
        absent: has_states.then_some(absent),
    })
}

/// The keys of one instance name.
#[derive(Default)]
struct Row<'a> {
    signs: Signs,
    listed: Option<&'a Record>,
    mark: Option<&'a Record>,
    /// The state of the process that stands for the instance.
    process: Option<(&'a Record, Stored)>,
}

impl<'a> Row<'a> {
    fn add_process(&mut self, record: &'a Record) {
        let Some(stored) = Stored::of(record) else {
            return;
        };
        let stands_for_instance = match self.listed {
            Some(listed) => listed.lease == record.lease,
            None => self.signs.add_process(record.create_revision, stored.phase()),
        };
        if stands_for_instance {
            self.process = Some((record, stored));
        }
    }

    fn into_status(self, instance: &str) -> Option<InstanceStatus> {
        let stored = self.process.as_ref().map(|(_, stored)| stored);
        let leased = self.listed.or(self.process.as_ref().map(|(record, _)| *record));
        Some(InstanceStatus {
            instance: instance.to_owned(),
            state: self.signs.state()?,
            value: match self.listed {
                Some(listed) => Some(listed.value.clone()),
                None => stored.and_then(Stored::value),
            },
            lease: leased.and_then(|record| record.lease),
            token: self.listed.map(|listed| listed.create_revision),
            since: stored.map(|stored| Timestamp::new(stored.since)),
            cause: stored.and_then(Stored::shown_cause),
            mark: self.mark.map(DrainMark::of),
            can_drain: stored.is_some(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use crate::tests::link::{open, remote_metered, remote_without};

    #[tokio::test]
    async fn a_listing_with_a_prefix_gets_nothing_about_other_tenants() {
        let db = open().await;
        let (metered, bytes) = remote_metered(&db);
        let mut answered = Vec::new();
        for tenant in ["acme", "able", "zeta"] {
            db.tenants().create(tenant).await.unwrap();
            db.put(format!("{tenant}:service:web#a"), "").await.unwrap();
            let found = metered.tenants_with_services(db.read_plan(), "ac", true).await;
            assert_eq!(found.unwrap(), ["acme"]);
            answered.push(bytes.swap(0, Ordering::Relaxed));
        }
        answered.dedup();
        assert_eq!(answered.len(), 1, "{answered:?}");
        for handle in [db.clone(), metered, remote_without(&db, 96)] {
            for (prefix, expected) in [("a", &["able#web", "acme#web"][..]), ("web", &[][..])] {
                let found = handle
                    .registry()
                    .summaries_of_tenants(prefix, true)
                    .await
                    .unwrap();
                let names: Vec<&str> = found.iter().map(|one| one.service.as_str()).collect();
                assert_eq!(names, expected);
            }
        }
        db.shutdown().await.unwrap();
    }
}
