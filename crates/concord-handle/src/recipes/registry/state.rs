//! The one rule by which a process with a state key lists and unlists itself, in every interface.
//!
//! ```text
//!   read the list key, the state key and the mark ─▶ plan ─▶ one write that compares all three ─▶ else read again
//! ```
//!
//! The list key and the state key change in the same write. So a state that says `serving` beside a list key that is gone
//! proves that another client has removed or replaced the instance.
//!
//! If the store refuses that write, a second one that needs no room keeps the state true: see [`ProcessKeys::plan_after`].
//!
//! Not here: when a step is due, and which errors a process outlasts (`registrar`, `hosted`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use concord_auth::{Permission, Permissions};
use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::key::Key;
use concord_core::record::Record;
use concord_core::value::{Value, ValueFormat};
use concord_query::service::{Phase, ServiceKeys};
use concord_value::{Doc, read_stored};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Entry;
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};
use crate::limits::INSTANCE_NOTE_BYTES_MAX;
use crate::txn::{Transaction, When, key};

/// The format of states and marks.
pub(super) const FORMAT: u32 = 1;
/// How often a step reads again because its keys have changed meanwhile.
pub(super) const ATTEMPTS_MAX: usize = 16;
/// An instance with a state key needs these permissions for that key, and for its key in the list.
const KEEP_STATE: Permissions = Permissions::of(&[Permission::Read, Permission::Write, Permission::Delete]);

/// Operators see this for a process that fails without a cause.
const LISTING_REFUSED: &str =
    "it is ready, but a quota, a full store or a unique index keeps it out of the list";

/// The value of a state key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored {
    format: u32,
    state: String,
    pub(super) since: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cause: Option<String>,
    /// The process has never been listed, so it will replace another one of its name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) replaces: bool,
    /// The value of an instance that is not listed: text, or else base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_format: Option<String>,
}

impl Stored {
    /// Returns `None` for a value that some other client has written.
    pub(super) fn of(record: &Record) -> Option<Self> {
        let stored: Self = read_stored(record.value.format(), record.value.bytes()).ok()?;
        let is_known = stored.format == FORMAT && Phase::named(stored.state.as_bytes()).is_some();
        is_known.then_some(stored)
    }

    pub(super) fn phase(&self) -> Phase {
        Phase::named(self.state.as_bytes()).expect("only known states are read or made")
    }

    pub(super) fn shown_cause(&self) -> Option<String> {
        let refusal = (self.phase() == Phase::Failing).then_some(LISTING_REFUSED);
        self.cause.as_deref().or(refusal).map(shortened)
    }

    pub(super) fn value(&self) -> Option<Value> {
        let text = self.value.as_deref()?;
        let Some(name) = self.value_format.as_deref() else {
            return Some(Value::text(text));
        };
        let formats = [ValueFormat::Document, ValueFormat::Binary];
        let format = formats.into_iter().find(|format| format.name() == name)?;
        Value::new(format, STANDARD.decode(text).ok()?).ok()
    }

    fn keep_value(&mut self, value: &Value) {
        if let Some(text) = value.as_text() {
            self.value = Some(text.to_owned());
            return;
        }
        self.value = Some(STANDARD.encode(value.bytes()));
        self.value_format = Some(value.format().name().to_owned());
    }
}

/// Cuts a cause to its limit. A refusal would keep a failing instance in the list.
pub(super) fn shortened(text: &str) -> String {
    let end = text.floor_char_boundary(INSTANCE_NOTE_BYTES_MAX);
    text.get(..end).unwrap_or_default().to_owned()
}

/// The keys that decide about one process.
#[derive(Clone, Debug)]
pub(super) struct ProcessKeys {
    pub(super) listed: Key,
    pub(super) state: Key,
    pub(super) mark: Key,
    pub(super) lease: LeaseId,
}

/// Those keys at one revision.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) listed: Option<Record>,
    pub(super) state: Option<Record>,
    pub(super) stored: Option<Stored>,
    pub(super) mark: Option<Record>,
    pub(super) revision: Revision,
}

/// What a process wants.
#[derive(Clone, Copy, Debug)]
pub(super) struct Intent<'a> {
    pub(super) value: &'a Value,
    /// The state key of an unlisted process keeps a value up to this size.
    pub(super) kept_bytes_max: usize,
    pub(super) failure: Option<&'a str>,
    /// Whether a stored cause stays. A client of an interface may send another one with each renewal.
    pub(super) keeps_cause: bool,
    pub(super) may_replace: bool,
    /// Earlier leases of the same process.
    pub(super) former_leases: &'a [LeaseId],
}

impl Intent<'_> {
    const fn phase(&self, snapshot: &Snapshot) -> Phase {
        if snapshot.mark.is_some() {
            Phase::Drained
        } else if self.failure.is_some() {
            Phase::Failing
        } else {
            Phase::Serving
        }
    }
}

/// What happens to the key in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListChange {
    Keep,
    Put,
    /// The deletion in the same revision gives the instance a greater token.
    Replace,
    Delete,
}

/// The next step of a process.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) phase: Phase,
    pub(super) list_change: ListChange,
    stored: Stored,
    /// Whether the state begins with this step, and so needs the time.
    is_new: bool,
    pub(super) writes_state: bool,
}

impl Entry {
    /// # Errors
    ///
    /// `invalid_key` if the names are too long for a state key.
    pub(super) fn process_keys(&self, lease: LeaseId) -> Result<ProcessKeys, Error> {
        let keys = ServiceKeys::new(&self.service);
        Ok(ProcessKeys {
            listed: self.key.clone(),
            state: Key::copy_of(keys.state(&self.instance, lease).as_bytes())?,
            mark: Key::copy_of(keys.mark(&self.instance).as_bytes())?,
            lease,
        })
    }

    /// Refuses a caller that could list the instance with a state, but could not unlist it later. Each of its requests waits for
    /// the rate of a tenant until `deadline`.
    pub(super) async fn check_state_rights(
        &self,
        keys: &ProcessKeys,
        deadline: Instant,
    ) -> Result<(), Error> {
        let service = ServiceKeys::new(&self.service);
        for (key, prefix) in [(&keys.state, &service.states), (&keys.listed, &service.listed)] {
            let check = || self.concord.check_hold(key, KEEP_STATE);
            let checked = self.concord.read_within_rate_until(deadline, check).await;
            checked.map_err(|error| naming_keys(error, prefix))?;
        }
        Ok(())
    }
}

/// Adds the pattern of the missing ACL to a refusal.
pub(super) fn naming_keys(error: Error, prefix: &str) -> Error {
    if error.kind() != ErrorKind::Forbidden {
        return error;
    }
    let keys = format!("{prefix}*");
    let message = format!("{} for the keys `{keys}`", error.message());
    error.with_message(message).with("keys", keys)
}

/// The error after [`ATTEMPTS_MAX`] attempts.
pub(super) fn keeps_changing(instance: &str) -> Error {
    let message = format!("the keys of the instance {instance} keep changing: try again");
    Error::new(ErrorKind::Overloaded, message)
}

impl ProcessKeys {
    pub(super) async fn read(&self, concord: &Concord) -> Result<Snapshot, Error> {
        let keys = [&self.listed, &self.state, &self.mark];
        let found = concord.get_many(keys).await?;
        let [listed, state, mark] = std::array::from_fn(|index| {
            let entry = found.data.get(index)?.as_ref()?;
            Some(entry.to_record(Key::clone(keys.get(index)?)))
        });
        Ok(Snapshot {
            stored: state.as_ref().and_then(Stored::of),
            listed,
            state,
            mark,
            revision: found.revision,
        })
    }

    /// Returns the key in the list, if this process has it.
    pub(super) fn own<'a>(&self, snapshot: &'a Snapshot) -> Option<&'a Record> {
        let listed = snapshot.listed.as_ref();
        listed.filter(|record| record.lease == Some(self.lease))
    }

    /// Returns whether another client has removed or replaced the instance since this process has listed it.
    pub(super) fn is_removed(&self, snapshot: &Snapshot) -> bool {
        snapshot.phase() == Some(Phase::Serving) && self.own(snapshot).is_none()
    }

    /// Returns `None` if the process wants to be listed, but another one has the name and may keep it.
    pub(super) fn plan(&self, snapshot: &Snapshot, intent: &Intent<'_>) -> Option<Plan> {
        self.plan_for(intent.phase(snapshot), snapshot, intent)
    }

    /// Returns the step that follows a refusal of [`ProcessKeys::plan`], if the stored state would otherwise be untrue.
    ///
    /// A process that is ready stays out of the list, and fails without a cause. Any other one leaves its cause empty.
    pub(super) fn plan_after(
        &self,
        refusal: &Error,
        snapshot: &Snapshot,
        intent: &Intent<'_>,
    ) -> Option<Plan> {
        let (ErrorKind::QuotaExceeded | ErrorKind::UniqueViolation) = refusal.kind() else {
            return None;
        };
        let phase = match (snapshot.phase()?, intent.phase(snapshot)) {
            // Only a new value was refused.
            (Phase::Serving, Phase::Serving) => return None,
            (_, Phase::Serving | Phase::Failing) => Phase::Failing,
            (_, Phase::Drained) => Phase::Drained,
        };
        let failure = intent.failure.map(|_| "");
        self.plan_for(phase, snapshot, &Intent { failure, ..*intent })
    }

    fn plan_for(&self, phase: Phase, snapshot: &Snapshot, intent: &Intent<'_>) -> Option<Plan> {
        let list_change = self.list_change(snapshot, intent, phase)?;
        let earlier = snapshot.stored.as_ref();
        let since = earlier.filter(|earlier| earlier.phase() == phase);
        let first_cause = earlier.and_then(|earlier| earlier.cause.as_deref());
        let first_cause = first_cause.filter(|_| intent.keeps_cause);
        let mut stored = Stored {
            format: FORMAT,
            state: phase.state().name().to_owned(),
            since: since.map_or(0, |earlier| earlier.since),
            cause: intent
                .failure
                .map(|cause| shortened(first_cause.unwrap_or(cause))),
            replaces: intent.may_replace && phase != Phase::Serving && self.own(snapshot).is_none(),
            value: None,
            value_format: None,
        };
        if phase != Phase::Serving && intent.value.bytes().len() <= intent.kept_bytes_max {
            stored.keep_value(intent.value);
        }
        Some(Plan {
            phase,
            list_change,
            is_new: since.is_none(),
            writes_state: earlier != Some(&stored),
            stored,
        })
    }

    fn list_change(&self, snapshot: &Snapshot, intent: &Intent<'_>, phase: Phase) -> Option<ListChange> {
        let Some(listed) = &snapshot.listed else {
            return Some(match phase {
                Phase::Serving => ListChange::Put,
                Phase::Failing | Phase::Drained => ListChange::Keep,
            });
        };
        let is_own = listed.lease == Some(self.lease);
        let is_former = listed
            .lease
            .is_some_and(|lease| intent.former_leases.contains(&lease));
        if phase != Phase::Serving {
            // Only the write that lists a process replaces another one.
            return Some(match is_own || is_former {
                true => ListChange::Delete,
                false => ListChange::Keep,
            });
        }
        // No token of a registration is older than its state key. A deregistration relies on that.
        if is_own && snapshot.state.is_none() {
            return Some(ListChange::Replace);
        }
        if is_own && listed.value == *intent.value {
            return Some(ListChange::Keep);
        }
        if is_own || is_former {
            return Some(ListChange::Put);
        }
        intent.may_replace.then_some(ListChange::Replace)
    }

    /// Returns the write of a plan. It succeeds only if none of the keys has changed since the snapshot.
    pub(super) async fn transaction(
        &self,
        concord: &Concord,
        snapshot: &Snapshot,
        plan: &Plan,
        value: &Value,
    ) -> Result<Transaction, Error> {
        let mut txn = Transaction::new()
            .when(unchanged(&self.listed, snapshot.listed.as_ref()))
            .when(unchanged(&self.state, snapshot.state.as_ref()))
            .when(unchanged(&self.mark, snapshot.mark.as_ref()));
        if matches!(plan.list_change, ListChange::Replace | ListChange::Delete) {
            txn = txn.then(key(&self.listed).delete());
        }
        if matches!(plan.list_change, ListChange::Replace | ListChange::Put) {
            txn = txn.then(key(&self.listed).put(value.clone()).lease(self.lease));
        }
        if plan.writes_state {
            let mut stored = plan.stored.clone();
            if plan.is_new {
                stored.since = concord.clock().await?.at.get();
            }
            txn = txn.then(key(&self.state).put(Doc(&stored)).lease(self.lease));
        }
        Ok(txn)
    }
}

pub(super) fn unchanged(name: &Key, found: Option<&Record>) -> When {
    match found {
        Some(record) => key(name).mod_revision().is(record.mod_revision),
        None => key(name).is_absent(),
    }
}

impl Snapshot {
    pub(super) fn phase(&self) -> Option<Phase> {
        self.stored.as_ref().map(Stored::phase)
    }
}

impl Plan {
    pub(super) fn writes(&self) -> bool {
        self.writes_state || self.list_change != ListChange::Keep
    }

    /// Returns the fencing token of a listed instance, after this plan has been written at a revision.
    pub(super) fn token(&self, snapshot: &Snapshot, written: Revision) -> Revision {
        match &snapshot.listed {
            Some(listed) if self.list_change != ListChange::Replace => listed.create_revision,
            Some(_) | None => written,
        }
    }
}

/// The value of a mark.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredMark {
    pub(super) format: u32,
    pub(super) reason: String,
    pub(super) since: u64,
}

/// The mark that keeps an instance out of the list: see [`Registry::drain`](super::Registry::drain).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DrainMark {
    /// Why the instance is drained. It is empty if the operator has given no reason.
    pub reason: String,
    /// When the mark was written. `None` if a client has written the key itself.
    pub since: Option<Timestamp>,
    /// When the mark expires, if it has a TTL.
    pub expires_at: Option<Timestamp>,
}

impl DrainMark {
    /// Any value is a mark. One that a client has written as text is its reason.
    pub(super) fn of(record: &Record) -> Self {
        let stored = read_stored::<StoredMark>(record.value.format(), record.value.bytes()).ok();
        let reason = stored.as_ref().map(|stored| stored.reason.as_str());
        Self {
            reason: shortened(reason.or(record.value.as_text()).unwrap_or_default()),
            since: stored.as_ref().map(|stored| Timestamp::new(stored.since)),
            expires_at: record.expires_at,
        }
    }
}
