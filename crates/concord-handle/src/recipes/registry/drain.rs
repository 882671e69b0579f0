//! Takes an instance out of the list, and returns it. The operator writes only the mark: the process unlists itself.

use std::collections::BTreeSet;
use std::future::IntoFuture;
use std::time::Duration;

use concord_auth::{Permission, Permissions};
use concord_core::ids::Revision;
use concord_core::key::{Key, KeyRange};
use concord_core::record::Record;
use concord_core::txn::Keys;
use concord_query::service::ServiceKeys;
use concord_value::Doc;
use futures::future::try_join;
use futures::pin_mut;
use futures::stream::TryStreamExt as _;

use super::state::{ATTEMPTS_MAX, DrainMark, FORMAT, StoredMark, keeps_changing, naming_keys, unchanged};
use super::{Entry, Registry};
use crate::concord::retried::refused_before;
use crate::concord::{Operation, ttl_millis};
use crate::error::{Error, ErrorKind};
use crate::limits::{DRAIN_TIMEOUT_DEFAULT, INSTANCE_NOTE_BYTES_MAX, RECIPE_LOOK_PAUSE, RECIPE_RETRY_PAUSE};
use crate::recipes::wait_queue::end_of;
use crate::txn::{Transaction, key};

const DRAIN: Permissions = Permissions::of(&[Permission::Read, Permission::Write]);
/// The page of the search for another instance that serves. One of the first few usually does.
const SEARCH_PAGE: usize = 32;

impl Registry {
    /// Takes an instance out of the list without ending its process, and waits until it has left.
    ///
    /// This writes a mark, which stays until [`Registry::undrain`], also if the instance restarts. If the instance has a mark
    /// already, a new reason is added to its reason, and it lasts as long as the longer of the two drains. The caller needs
    /// `read` at `service:NAME#*`, and `read` and `write` at `@service:NAME#*`.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let db = concord_kv::Concord::open(concord_kv::Config::temporary()).await?;
    /// let registry = db.registry();
    /// let _one = registry.register("web", "host-1", "10.0.0.1:80").await?;
    /// let _two = registry.register("web", "host-2", "10.0.0.2:80").await?;
    /// registry.drain("web", "host-1").reason("kernel update").await?;
    /// assert_eq!(registry.instances("web").await?.len(), 1);
    /// registry.undrain("web", "host-1").await?;
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// - `not_found` if there is neither such an instance nor a mark.
    /// - `condition_failed` with the fact `reason`. It is `last_instance` if no other instance serves, and `no_state` if the
    ///   process has no state key, and so would not notice the mark.
    /// - `timeout` if the instance is still listed after [`Drain::timeout`]. This error, like every other one after the mark
    ///   was written, has the fact `mark` with the value `stays`.
    /// - `invalid_request` for an invalid name or a reason that is too long, `invalid_ttl`; otherwise those of
    ///   [`Concord::put`](crate::Concord::put).
    pub fn drain(&self, service: impl Into<String>, instance: impl Into<String>) -> Drain {
        Drain {
            entry: Entry::new(&self.concord, service.into(), instance.into(), self.ttl),
            reason: String::new(),
            ttl: None,
            allows_last: false,
            timeout: DRAIN_TIMEOUT_DEFAULT,
        }
    }

    /// Removes the mark of [`Registry::drain`], and returns whether there was one. It does not wait: the instance lists itself
    /// again if it runs and does not fail. The caller needs `delete` at `@service:NAME#*`.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name; otherwise those of [`Concord::delete`](crate::Concord::delete).
    pub async fn undrain(
        &self,
        service: impl Into<String>,
        instance: impl Into<String>,
    ) -> Result<bool, Error> {
        let entry = Entry::new(&self.concord, service.into(), instance.into(), self.ttl)?;
        let keys = ServiceKeys::new(&entry.service);
        let deleted = self.concord.delete(keys.mark(&entry.instance)).await;
        Ok(deleted.map_err(|error| naming_keys(error, &keys.states))?.existed)
    }
}

/// A request to drain an instance: see [`Registry::drain`]. Its result is the revision of the mark.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Drain {
    entry: Result<Entry, Error>,
    reason: String,
    ttl: Option<Duration>,
    allows_last: bool,
    timeout: Duration,
}

impl Drain {
    /// Tells other operators why the instance is drained, in up to 1,024 bytes.
    pub fn reason(mut self, reason: impl Into<String>) -> Self {
        self.reason = reason.into();
        self
    }

    /// Lets the mark expire after this time. By default, it stays until [`Registry::undrain`]. A TTL never shortens an
    /// existing mark.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Drains the instance even if no other one serves.
    pub fn allow_last(mut self) -> Self {
        self.allows_last = true;
        self
    }

    /// Sets how long to wait for the instance to leave the list, once the mark is written. The default is 30 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    async fn run(self) -> Result<Revision, Error> {
        let entry = self.entry.clone()?;
        if self.reason.len() > INSTANCE_NOTE_BYTES_MAX {
            let message = format!("a reason may have at most {INSTANCE_NOTE_BYTES_MAX} bytes");
            return Err(Error::invalid_request(message));
        }
        self.ttl.map(ttl_millis).transpose()?;
        let marked = self.write_mark(&entry).await?;
        if !marked.was_listed {
            return Ok(marked.revision);
        }
        let error = match tokio::time::timeout(self.timeout, until_unlisted(&entry)).await {
            Ok(Ok(())) => return Ok(marked.revision),
            Ok(Err(error)) => error,
            Err(_) => {
                let waited = self.timeout.as_millis();
                let message = format!(
                    "the instance {} is still listed after {waited} ms",
                    entry.instance
                );
                Error::new(ErrorKind::Timeout, message)
            }
        };
        let message = format!("{}; its drain mark stays until you undrain it", error.message());
        Err(error
            .with_message(message)
            .with("mark", "stays".to_owned())
            .after_write())
    }

    async fn write_mark(&self, entry: &Entry) -> Result<Marked, Error> {
        let concord = &entry.concord;
        let keys = ServiceKeys::new(&entry.service);
        let mark = Key::copy_of(keys.mark(&entry.instance).as_bytes())?;
        let checked = concord.check_hold(&mark, DRAIN).await;
        checked.map_err(|error| naming_keys(error, &keys.states))?;
        for _ in 0..ATTEMPTS_MAX {
            let (found, clock) = try_join(InstanceKeys::read(entry, &keys, &mark), concord.clock()).await?;
            let conditions = match self.conditions(entry, &keys, &found).await? {
                Ok(conditions) => conditions,
                Err(refusal) => return refuse(entry, refusal).await,
            };
            let earlier = found.mark.as_ref().map(DrainMark::of);
            let reason = match self.joined_reason(earlier.as_ref()) {
                Ok(reason) => reason,
                Err(refusal) => return refuse(entry, refusal).await,
            };
            let since = earlier.and_then(|earlier| earlier.since);
            let stored = StoredMark {
                format: FORMAT,
                reason,
                since: since.unwrap_or(clock.at).get(),
            };
            let mut put = key(&mark).put(Doc(&stored));
            if let Some(ttl) = self.longer_ttl(entry, found.mark.as_ref()).await? {
                put = put.ttl(ttl);
            }
            let conditions = conditions.when(unchanged(&mark, found.mark.as_ref()));
            let done = concord.draft(conditions.then(put)).await?;
            if done.succeeded && done.results.is_empty() {
                return Err(refused_before());
            }
            if done.succeeded {
                return Ok(Marked {
                    revision: done.revision,
                    was_listed: found.listed.is_some(),
                });
            }
        }
        Err(keeps_changing(&entry.instance))
    }

    /// Returns the reason of an earlier mark together with this one. A repeated drain adds nothing.
    fn joined_reason(&self, earlier: Option<&DrainMark>) -> Result<String, Error> {
        let earlier = earlier.map_or("", |earlier| earlier.reason.as_str());
        let new = self.reason.as_str();
        if earlier.is_empty() {
            return Ok(new.to_owned());
        }
        if new.is_empty() || format!("; {earlier}; ").contains(&format!("; {new}; ")) {
            return Ok(earlier.to_owned());
        }
        let joined = format!("{earlier}; {new}");
        if joined.len() > INSTANCE_NOTE_BYTES_MAX {
            let message = format!(
                "the instance has a drain mark already, and both reasons together may have at most \
                 {INSTANCE_NOTE_BYTES_MAX} bytes: give a shorter reason, or none"
            );
            return Err(Error::invalid_request(message));
        }
        Ok(joined)
    }

    /// Returns a TTL that ends neither this drain nor an earlier one too soon. `None`: one of them has no end.
    async fn longer_ttl(&self, entry: &Entry, earlier: Option<&Record>) -> Result<Option<Duration>, Error> {
        let (Some(ttl), Some(earlier)) = (self.ttl, earlier) else {
            return Ok(self.ttl);
        };
        // If the mark has ended meanwhile, the condition of the write fails.
        let Some(left) = entry.concord.ttl(&earlier.key).await?.into_inner() else {
            return Ok(Some(ttl));
        };
        Ok(left.duration().map(|left| left.max(ttl)))
    }

    /// Returns the conditions under which the mark may be written, or why it may not. The write checks them again, so two
    /// drains at once cannot each rely on the other's instance.
    async fn conditions(
        &self,
        entry: &Entry,
        keys: &ServiceKeys,
        found: &InstanceKeys,
    ) -> Result<Result<Transaction, Error>, Error> {
        let exists = |record: &Record| key(&record.key).exists();
        let Some(listed) = &found.listed else {
            let Some(sign) = found.mark.as_ref().or(found.states.first()) else {
                return Ok(Err(unknown(entry)));
            };
            let unlisted = Transaction::new().when(key(&entry.key).is_absent());
            return Ok(Ok(unlisted.when(exists(sign))));
        };
        let mut states = found.states.iter();
        let Some(state) = states.find(|state| state.lease.is_some() && state.lease == listed.lease) else {
            return Ok(Err(without_state(entry, keys)));
        };
        let same = key(&entry.key).create_revision().is(listed.create_revision);
        let conditions = Transaction::new().when(same).when(exists(state));
        if self.allows_last {
            return Ok(Ok(conditions));
        }
        // It does not count as serving anyway.
        if found.mark.is_some() {
            return Ok(Ok(conditions));
        }
        let Some(other) = other_that_serves(entry, keys).await? else {
            return Ok(Err(last_instance(entry)));
        };
        let conditions = conditions.when(key(format!("{}{other}", keys.listed)).exists());
        // A name that is too long for a mark has none.
        Ok(Ok(match Key::copy_of(keys.mark(&other).as_bytes()) {
            Ok(mark) => conditions.when(key(&mark).is_absent()),
            Err(_) => conditions,
        }))
    }
}

impl IntoFuture for Drain {
    type Output = Result<Revision, Error>;
    type IntoFuture = Operation<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(self.run())
    }
}

struct Marked {
    revision: Revision,
    was_listed: bool,
}

/// The keys of an instance name at one revision.
struct InstanceKeys {
    listed: Option<Record>,
    mark: Option<Record>,
    states: Vec<Record>,
}

impl InstanceKeys {
    async fn read(entry: &Entry, keys: &ServiceKeys, mark: &Key) -> Result<Self, Error> {
        let all = vec![
            Keys::One(entry.key.clone()),
            Keys::One(mark.clone()),
            Keys::Range(KeyRange::prefix(keys.states_of(&entry.instance))),
        ];
        let read = entry.concord.read_together(all).await?;
        Ok(Self {
            listed: read.records(0).first().cloned(),
            mark: read.records(1).first().cloned(),
            states: read.records(2).to_vec(),
        })
    }
}

/// Returns the name of another listed instance without a mark.
async fn other_that_serves(entry: &Entry, keys: &ServiceKeys) -> Result<Option<String>, Error> {
    let rest = |record: &Record, prefix: &str| Some(record.key.as_str()?.strip_prefix(prefix)?.to_owned());
    let marks = keys.mark("");
    let found = entry.concord.scan().prefix(&marks).keys_only().all().await?;
    let marked: BTreeSet<String> = found
        .records
        .iter()
        .filter_map(|mark| rest(mark, &marks))
        .collect();
    let scan = entry.concord.scan().prefix(&keys.listed).keys_only();
    let records = scan.limit(SEARCH_PAGE).records();
    pin_mut!(records);
    while let Some(record) = records.try_next().await? {
        if let Some(name) = rest(&record, &keys.listed)
            && name != entry.instance
            && !marked.contains(&name)
        {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// A retry must not be refused for what has happened since its first attempt wrote the mark.
async fn refuse(entry: &Entry, refusal: Error) -> Result<Marked, Error> {
    if !entry.concord.has_committed_before().await? {
        return Err(refusal);
    }
    Ok(Marked {
        revision: entry.concord.revision(),
        was_listed: true,
    })
}

async fn until_unlisted(entry: &Entry) -> Result<(), Error> {
    let concord = &entry.concord;
    // The request keeps no memory of its reads while it waits.
    #[cfg(feature = "embedded")]
    concord_node::room::leave();
    loop {
        let found = concord
            .patiently(|| concord.exists(&entry.key).into_future())
            .await?;
        if !found.data {
            return Ok(());
        }
        // A node without a free watch delays the answer by at most this pause.
        let end = end_of(concord, entry.key.as_bytes(), found.revision);
        match tokio::time::timeout(RECIPE_LOOK_PAUSE, end).await {
            Ok(Err(error)) if error.kind() == ErrorKind::QuotaExceeded => {
                tokio::time::sleep(RECIPE_RETRY_PAUSE).await;
            }
            Ok(ended) => ended?,
            Err(_) => {}
        }
    }
}

fn unknown(entry: &Entry) -> Error {
    let message = format!("the service {} has no instance {}", entry.service, entry.instance);
    Error::new(ErrorKind::NotFound, message)
}

fn last_instance(entry: &Entry) -> Error {
    let message = format!(
        "{} is the last instance of {} that serves: to drain it anyway, allow the last one",
        entry.instance, entry.service
    );
    Error::new(ErrorKind::ConditionFailed, message).with("reason", "last_instance".to_owned())
}

fn without_state(entry: &Entry, keys: &ServiceKeys) -> Error {
    let message = format!(
        "the instance {} has no state key, so it would not notice a drain: give its token read, write and delete at `{}*` \
         and `{}*`, and restart it with a release after 0.12.0; over HTTP, register it with `state`",
        entry.instance, keys.states, keys.listed
    );
    Error::new(ErrorKind::ConditionFailed, message).with("reason", "no_state".to_owned())
}
