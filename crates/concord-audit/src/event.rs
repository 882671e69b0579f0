//! The contents of a request's line: the keys it refers to, and facts. Never a value.

use bytes::Bytes;
use concord_auth::{
    Action, AdminAction, Permission, Permissions, Place, Principal, Read, Request, authorize,
};
use concord_core::ids::Revision;
use concord_core::reply::Reply;
use concord_core::{Command, Idempotency, KeyRange, PolicyChange};

use super::chain::{Keys, NameHash};
use super::line::Fields;
use crate::limits::{AUDIT_BOUND_BYTES_MAX, AUDIT_KEYS_SHOWN};
use concord_core::error::Detail;

/// Follows the id of a tenant that is deleted with its keys.
pub(super) const WITH_KEYS: &str = " and its keys";

/// Facts about a request other than keys and values.
pub type Facts = Vec<(&'static str, Detail)>;

/// A key or a range of keys. Callers choose the bytes, so any bytes can occur (D-AUD-1).
enum Where {
    Key(Bytes),
    Range(KeyRange),
}

impl Where {
    fn of(place: Place<'_>) -> Option<Self> {
        match place {
            Place::Key(key) => Some(Self::Key(Bytes::copy_from_slice(key))),
            Place::Range(range) => Some(Self::Range(range.clone())),
            Place::Anywhere | Place::Cluster => None,
        }
    }

    fn place(&self) -> Place<'_> {
        match self {
            Self::Key(key) => Place::Key(key),
            Self::Range(range) => Place::Range(range),
        }
    }

    /// Adds each key with its length in front, so that different lists have different hashes.
    fn add_to(&self, hash: &mut NameHash) {
        let mut add = |bytes: &[u8]| {
            hash.update(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
            hash.update(bytes);
        };
        match self {
            Self::Key(key) => add(key),
            Self::Range(range) => {
                add(range.start());
                add(range.end().unwrap_or_default());
            }
        }
    }
}

/// The lowest and the highest key of a request. They tell a search which keys the request cannot have.
#[derive(Default)]
struct Span(Option<(Bytes, Bytes)>);

impl Span {
    /// Returns `None` for a range, and for a key that a line would truncate.
    fn with(self, place: &Where) -> Option<Self> {
        let key = match place {
            Where::Key(key) if key.len() <= AUDIT_BOUND_BYTES_MAX => key,
            Where::Key(_) | Where::Range(_) => return None,
        };
        Some(Self(Some(match self.0 {
            Some((lowest, highest)) if *key > highest => (lowest, key.clone()),
            Some((lowest, highest)) if *key < lowest => (key.clone(), highest),
            Some(both) => both,
            None => (key.clone(), key.clone()),
        })))
    }
}

/// Appends the keys that a request refers to. Returns `true` if it appended exactly one key as raw bytes, and
/// `false` if it appended JSON text. With `hide`, keys appear as hashes.
pub(super) fn put_target(bytes: &mut Vec<u8>, request: &impl Audited, hide: Option<&Keys>) -> bool {
    let begin = bytes.len();
    let (mut count, mut is_key) = (0_u64, false);
    // Most requests refer to one key, which is copied directly.
    request.places(&mut |place| {
        count += u64::from(matches!(place, Place::Key(_) | Place::Range(_)));
        if count > 1 {
            return;
        }
        match (place, hide) {
            (Place::Key(key), None) => {
                bytes.extend_from_slice(key);
                is_key = true;
            }
            (place, hide) => Fields::more(bytes).place(place, hide),
        }
    });
    if count <= 1 {
        return is_key;
    }
    bytes.truncate(begin);
    let (mut first, mut hash) = (Vec::new(), NameHash::new(hide));
    let mut span = (hide.is_none() && count > AUDIT_KEYS_SHOWN as u64).then(Span::default);
    request.places(&mut |place| {
        if let Some(place) = Where::of(place) {
            place.add_to(&mut hash);
            span = span.take().and_then(|span| span.with(&place));
            if first.len() < AUDIT_KEYS_SHOWN {
                first.push(place);
            }
        }
    });
    Fields::more(bytes).object("keys", |line| {
        line.number("count", count);
        line.array("first", &first, |line, one| line.place(one.place(), hide));
        if let Some(Span(Some((lowest, highest)))) = &span {
            line.object("lowest", |line| line.shown_key(lowest));
            line.object("highest", |line| line.shown_key(highest));
        }
        line.text("hash", hash.finish().as_str());
    });
    false
}

/// Appends the first part of a denied request that is not allowed, if the request has several parts. The
/// parts that the line shows may all be allowed.
pub(super) fn put_refused(
    bytes: &mut Vec<u8>,
    request: &impl Audited,
    principal: &Principal,
    hide: Option<&Keys>,
) {
    let mut count = 0_u64;
    request.places(&mut |_| count += 1);
    if count > 1
        && let Err(denied) = authorize(principal, request)
    {
        Fields::more(bytes).object("refused", |line| line.place(denied.missing.spot.place(), hide));
    }
}

/// A request that can be recorded in the audit log.
pub trait Audited: Request {
    /// Calls `visit` for each place that the request refers to. By default these are the places where it needs
    /// permissions, so every request has some.
    fn places(&self, visit: &mut dyn FnMut(Place<'_>)) {
        self.demands(&mut |place, _| visit(place));
    }

    /// Returns further facts about the request. They contain neither keys nor values.
    fn facts(&self) -> Facts;
}

impl Audited for Command {
    /// Returns the changed keys of a transaction first, because a line names only the first few.
    // tidy-allow(name): the trait has this name
    fn places(&self, visit: &mut dyn FnMut(Place<'_>)) {
        if !matches!(self, Self::Txn(_)) {
            return self.demands(&mut |place, _| visit(place));
        }
        let read = Permissions::of(&[Permission::Read]);
        for only_reads in [false, true] {
            self.demands(&mut |place, needed| {
                if read.covers(needed) == only_reads {
                    visit(place);
                }
            });
        }
    }

    fn facts(&self) -> Facts {
        let mut facts = self.details();
        if let Self::EditPolicy(change) = self {
            facts.push(("edits", number(change.edits.len())));
            facts.push(("changes", changes_of(change).into()));
            if !change.namespaces.is_empty() {
                facts.push(("namespaces", namespaces_of(change).into()));
            }
        }
        facts
    }
}

/// The guard contains results of the authorization, which the line shows itself.
impl Audited for concord_core::request::Request {
    // tidy-allow(name): the trait has this name
    fn places(&self, visit: &mut dyn FnMut(Place<'_>)) {
        self.command.places(visit);
    }

    fn facts(&self) -> Facts {
        let mut facts = self
            .changed_settings()
            .unwrap_or_else(|| Audited::facts(&self.command));
        if let Some(Idempotency::Key(_)) = self.idempotency {
            facts.insert(0, ("idempotent", 1.into()));
        }
        facts.extend(self.keeps_lifetime.then(|| ("keep_ttl", 1.into())));
        facts
    }
}

impl Audited for Read<'_> {
    /// Returns the scanned keys, even if permission for a single key is enough.
    fn places(&self, visit: &mut dyn FnMut(Place<'_>)) {
        match self {
            Self::Scan(range) | Self::Query(range) | Self::Explain(range) => visit(Place::Range(range)),
            Self::Watch(place) => visit(*place),
            Self::Get(_)
            | Self::GetMany(_)
            | Self::Whole(_)
            | Self::WatchAll(_)
            | Self::WatchMany(_)
            | Self::History(_)
            | Self::Lookup(_)
            | Self::Lease
            | Self::ListIndexes
            | Self::Subscriptions
            | Self::ListSubscriptions
            | Self::ListWatches
            | Self::Status
            | Self::Settings
            | Self::Audit
            | Self::Policy
            | Self::Usage(_)
            | Self::Hold(..)
            | Self::Whoami => self.demands(&mut |place, _| visit(place)),
        }
    }

    /// Returns the index of a lookup, but not the values, because they are data of records. All other reads
    /// are described by their keys, which `places` returns.
    fn facts(&self) -> Facts {
        if let Self::Lookup(index) = self {
            return vec![("index", (*index).to_owned().into())];
        }
        Facts::new()
    }
}

/// A change of the policy with its effect in words. The records alone do not show which token received which
/// right.
#[derive(Debug)]
pub struct PolicyRequest<'a> {
    /// The command that changes the policy.
    pub command: &'a Command,
    /// The effect of the change, one sentence each.
    pub changes: Vec<String>,
}

impl Request for PolicyRequest<'_> {
    fn action(&self) -> Action {
        self.command.action()
    }

    fn demands(&self, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
        self.command.demands(ask);
    }
}

impl Audited for PolicyRequest<'_> {
    fn facts(&self) -> Facts {
        let mut facts = Audited::facts(self.command);
        let more = self.changes.len().saturating_sub(AUDIT_KEYS_SHOWN);
        let shown = self.changes.iter().take(AUDIT_KEYS_SHOWN);
        let mut text = shown.map(String::as_str).collect::<Vec<_>>().join("; ");
        if more > 0 {
            text.push_str(&format!("; and {more} more"));
        }
        for (_, changes) in facts.iter_mut().filter(|(name, _)| *name == "changes") {
            if !text.is_empty() {
                *changes = text.clone().into();
            }
        }
        facts
    }
}

/// A change of the cluster itself, with its facts.
#[derive(Debug)]
pub struct AdminRequest {
    /// The kind of change.
    pub action: AdminAction,
    /// Facts about the change.
    pub facts: Facts,
}

impl Request for AdminRequest {
    fn action(&self) -> Action {
        self.action.action()
    }

    fn demands(&self, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
        self.action.demands(ask);
    }
}

impl Audited for AdminRequest {
    fn facts(&self) -> Facts {
        self.facts.clone()
    }
}

/// Returns the subjects of the first policy edits by their public names. Never returns a record, because
/// token records contain hashes of secrets.
fn changes_of(change: &PolicyChange) -> String {
    let named = change.edits.iter().filter_map(|edit| {
        let subject = concord_auth::policy::subject_of(&edit.key)?;
        let verb = if edit.record.is_some() { "" } else { "removed " };
        Some(format!("{verb}{subject}"))
    });
    named.take(AUDIT_KEYS_SHOWN).collect::<Vec<_>>().join(", ")
}

/// Returns the namespaces that the change affects, and whether their keys are deleted.
fn namespaces_of(change: &PolicyChange) -> String {
    let named = change.namespaces.iter().map(|edit| {
        let namespace = String::from_utf8_lossy(&edit.namespace);
        let keys = if edit.delete_keys { WITH_KEYS } else { "" };
        format!("{namespace}{keys}")
    });
    named.take(AUDIT_KEYS_SHOWN).collect::<Vec<_>>().join(", ")
}

fn number(count: usize) -> Detail {
    Detail::Number(u64::try_from(count).unwrap_or(u64::MAX))
}

/// Returns the revision in the answer to a write.
pub fn revision_of(reply: &Reply) -> Option<Revision> {
    reply.revision()
}
