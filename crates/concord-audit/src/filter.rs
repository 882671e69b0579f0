//! Filters for queries of the audit log.

use concord_auth::{Action, AdminAction, ReadAction};
use concord_core::KeyRange;
use concord_core::error::ErrorKind;
use serde::Deserialize;

use super::body::OK;
use super::chain::{Hash, Keys};
use super::event::WITH_KEYS;
use super::line::{Kind, hidden};
use super::operation::{TURNED_AWAY, is_named, is_read};
use super::time::Moment;

/// Selects all errors.
const FAILED: &str = "error";
/// Selects the requests without permission or without a valid token.
const DENIED: &str = "denied";

const DAY_MICROS: u64 = 86_400 * 1_000_000;

/// Selects lines of the audit log. The default filter selects every line.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// The start of the period in microseconds since the Unix epoch, included.
    pub from: Option<u64>,
    /// The end of the period in microseconds since the Unix epoch, included.
    pub upto: Option<u64>,
    /// The id or the name of a token, or the kind of a principal.
    pub principal: Option<String>,
    /// One of the names of an operation, such as `put`. `delete` also selects transactions that have deleted keys.
    pub operation: Option<String>,
    /// `ok`, the name of an error, `error` for all errors, or `denied`.
    pub result: Option<String>,
    /// A key that the request refers to.
    pub key: Option<Vec<u8>>,
    /// A prefix of a key that the request refers to.
    pub prefix: Option<Vec<u8>>,
    /// The tenant of the principal.
    pub tenant: Option<String>,
    /// Only writes that were answered with one of these revisions, at most 1,000. Empty: all lines.
    pub revisions: Vec<u64>,
}

/// Whether a filter selects a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Match {
    No,
    Maybe(Doubt),
    Yes,
}

/// Why a line does not show whether a filter selects its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    /// The line names only some keys of its request, or none.
    Unlisted,
    /// The line has hashes, and the filter is a prefix, the hashes are those of a range, or their secret is unknown.
    Hashed,
    /// The line stands for lines that were lost.
    Lost,
    /// The line counts rejected requests.
    Counted,
    /// Lines before this one were removed from its file.
    Missing,
}

impl From<bool> for Match {
    fn from(is_selected: bool) -> Self {
        if is_selected { Self::Yes } else { Self::No }
    }
}

/// The fields of a line that filters read.
#[derive(Deserialize)]
struct Seen {
    kind: String,
    time: String,
    /// When the first of the requests was answered that a line only counts.
    since: Option<String>,
    #[serde(default)]
    operation: String,
    #[serde(default)]
    result: String,
    principal: Option<SeenPrincipal>,
    tenant: Option<String>,
    // The fields of a `SeenPlace`. With `flatten`, serde would first collect all other fields of every line.
    key: Option<String>,
    key_base64: Option<String>,
    key_hash: Option<String>,
    key_bytes: Option<u64>,
    range: Option<SeenRange>,
    keys: Option<SeenKeys>,
    /// The part of the request that was denied.
    refused: Option<SeenPlace>,
    metadata: Option<SeenFacts>,
}

#[derive(Deserialize)]
struct SeenFacts {
    /// The number of keys that a transaction has deleted.
    deleted: Option<u64>,
    /// The tenants that a change of the policy concerns.
    namespaces: Option<String>,
    /// What a request has done with backups.
    change: Option<String>,
    /// Present if a new backup was sent to the caller.
    download: Option<u64>,
    /// Present in the lines of a watch after its opening.
    watch: Option<String>,
}

#[derive(Deserialize)]
struct SeenPrincipal {
    kind: String,
    id: Option<String>,
    name: Option<String>,
}

#[derive(Deserialize)]
struct SeenKeys {
    #[serde(default)]
    count: usize,
    first: Vec<SeenPlace>,
    lowest: Option<SeenPlace>,
    highest: Option<SeenPlace>,
}

#[derive(Deserialize)]
struct SeenPlace {
    key: Option<String>,
    key_base64: Option<String>,
    key_hash: Option<String>,
    /// The length of a key that is truncated.
    key_bytes: Option<u64>,
    range: Option<SeenRange>,
}

#[derive(Clone, Deserialize)]
struct SeenRange {
    start: Option<String>,
    start_base64: Option<String>,
    start_hash: Option<String>,
    end: Option<String>,
    end_base64: Option<String>,
}

impl Filter {
    /// Rejects unknown names of operations. Otherwise the result would be empty, as if nothing had happened.
    pub fn check_operation(operation: Option<&str>) -> Result<(), String> {
        let Some(wanted) = operation else { return Ok(()) };
        let names = Action::ALL.iter().map(|action| action.name());
        let mut names: Vec<_> = names.chain([TURNED_AWAY]).collect();
        if names.iter().any(|name| is_named(name, wanted)) {
            return Ok(());
        }
        names.sort_unstable();
        let names = names.join(", ");
        Err(format!(
            "there is no operation `{wanted:.40}`. Changes of tokens, roles, ACLs and tenants \
             are edit_policy. All: {names}"
        ))
    }

    /// Rejects unknown results in the same way. The error lists all results.
    pub fn check_result(result: Option<&str>) -> Result<(), String> {
        let Some(wanted) = result else { return Ok(()) };
        if [OK, FAILED, DENIED].contains(&wanted) || ErrorKind::from_code(wanted).is_some() {
            return Ok(());
        }
        let codes = ErrorKind::ALL.map(ErrorKind::code).join(", ");
        Err(format!(
            "there is no result `{wanted:.40}`. All: {OK}, {FAILED} for every error, {DENIED}, {codes}"
        ))
    }

    /// Returns the positions of the possible readers among the lines that this filter has selected.
    pub fn possible_readers(&self, lines: &[String]) -> Vec<usize> {
        let possible = lines
            .iter()
            .enumerate()
            .filter(|(_, line)| self.is_possible_reader(line));
        possible.map(|(position, _)| position).collect()
    }

    /// Returns whether a line that this filter has selected shows only that its caller may have read the wanted keys: a
    /// download of a backup, a lookup, the read of a range, or a watch that was already open.
    pub(super) fn is_possible_reader(&self, line: &str) -> bool {
        if !self.is_about_keys() {
            return false;
        }
        let Ok(seen) = serde_json::from_str::<Seen>(line) else {
            return false;
        };
        let is_earlier = Moment::parse(&seen.time).is_some_and(|time| Some(time.last) < self.from);
        let is_open_watch = is_earlier || seen.metadata.as_ref().is_some_and(|facts| facts.watch.is_some());
        seen.result == OK && (seen.may_read_any_key() || seen.reads_range() || is_open_watch)
    }

    /// Returns the filter whose period a search must cover. Without a start, that is as long as the retention.
    pub(super) fn covered(&self, retention_days: u64, now: u64) -> Self {
        let mut covered = self.clone();
        if self.from.is_none() && retention_days > 0 {
            let end = self.upto.unwrap_or(now).min(now);
            covered.from = Some(end.saturating_sub(retention_days.saturating_mul(DAY_MICROS)));
        }
        covered
    }

    /// Returns whether the filter asks for a key or a prefix.
    pub(super) const fn is_about_keys(&self) -> bool {
        self.key.is_some() || self.prefix.is_some()
    }

    /// Returns whether the filter would select some allowed reads, perhaps among other requests.
    pub fn may_select_allowed_reads(&self) -> bool {
        if self.operation.is_some() {
            return self.is_about_reads();
        }
        self.result.as_deref().is_none_or(|result| result == OK)
    }

    /// Returns whether the filter selects every line.
    pub(super) fn is_all(&self) -> bool {
        self.from.is_none() && self.upto.is_none() && !self.is_about_requests()
    }

    /// Returns whether a part of the period lies between two times, which may be in either order.
    pub(super) fn overlaps(&self, one: u64, other: u64) -> bool {
        self.from.is_none_or(|from| from <= one.max(other))
            && self.upto.is_none_or(|upto| one.min(other) <= upto)
    }

    /// Returns whether the filter asks for reads or renewals that may have been allowed.
    pub(super) fn is_about_reads(&self) -> bool {
        let is_wanted = |action: &Action| {
            self.operation
                .as_deref()
                .is_some_and(|it| is_named(action.name(), it))
        };
        let mut reads = Action::ALL
            .iter()
            .filter(|action| matches!(action, Action::Read(_) | Action::LeaseKeepAlive));
        reads.any(is_wanted) && self.result.as_deref().is_none_or(|result| result == OK)
    }

    /// Returns whether the filter can select only lines about requests.
    fn is_about_requests(&self) -> bool {
        self.principal.is_some()
            || self.operation.is_some()
            || self.result.is_some()
            || self.key.is_some()
            || self.prefix.is_some()
            || self.tenant.is_some()
    }

    /// Returns whether the filter selects a line. A line that cannot be parsed is always selected, so that
    /// the result shows the damage. `keys` belong to the secret of the line's file.
    pub(super) fn matches(&self, line: &[u8], keys: Option<&Keys>) -> Match {
        if self.is_all() {
            return Match::Yes;
        }
        // The parser does not check the encoding of the fields that it skips.
        let Ok(Ok(seen)) = std::str::from_utf8(line).map(serde_json::from_str::<Seen>) else {
            return Match::Yes;
        };
        let Some(time) = Moment::parse(&seen.time) else {
            return Match::Yes;
        };
        let is_later = |time: Moment| self.upto.is_some_and(|upto| time.first > upto);
        let since = seen.since.as_deref().and_then(Moment::parse).unwrap_or(time);
        if self.from.is_some_and(|from| time.last < from) || is_later(since) {
            return Match::No;
        }
        if !self.is_about_requests() && !is_later(time) {
            return Match::Yes;
        }
        let has_result = self
            .result
            .as_deref()
            .is_none_or(|wanted| is_result(wanted, &seen.result));
        match seen.kind.as_str() {
            kind if kind == Kind::Lost.name() => Match::Maybe(Doubt::Lost),
            kind if kind == Kind::Refused.name() && has_result => Match::Maybe(Doubt::Counted),
            kind if kind == Kind::Event.name() && has_result && self.is_request(&seen) => {
                self.is_about(&seen, keys)
            }
            _ => Match::No,
        }
    }

    fn is_request(&self, seen: &Seen) -> bool {
        let (operation, tenant, principal) = (&self.operation, &self.tenant, &self.principal);
        operation
            .as_deref()
            .is_none_or(|wanted| seen.is_operation(wanted))
            && (tenant.is_none() || seen.tenant == *tenant)
            && principal
                .as_deref()
                .is_none_or(|wanted| is_principal(wanted, seen.principal.as_ref()))
    }

    fn is_about(&self, seen: &Seen, keys: Option<&Keys>) -> Match {
        let (wanted, hash) = match (&self.key, &self.prefix) {
            (None, None) => return Match::Yes,
            (Some(key), None) => (only(key.clone()), keys.map(|keys| hidden(key, keys))),
            (_, Some(prefix)) => (KeyRange::prefix(prefix.clone()), None),
        };
        let listed = seen.keys.iter().flat_map(|keys| &keys.first);
        let own = seen.place();
        let places = std::iter::once(&own).chain(&seen.refused).chain(listed);
        let named = places.map(|place| place.is_in(&wanted, hash.as_ref().map(Hash::as_str)));
        let unlisted = seen
            .may_have_unlisted(&wanted)
            .then_some(Match::Maybe(Doubt::Unlisted));
        let found = named.chain(unlisted).max().unwrap_or(Match::No);
        // A search lists a possible reader, and does not fail because of it.
        if seen.may_read_any_key() || (found == Match::Maybe(Doubt::Hashed) && seen.reads_range()) {
            return Match::Yes;
        }
        found
    }
}

impl Seen {
    fn place(&self) -> SeenPlace {
        SeenPlace {
            key: self.key.clone(),
            key_base64: self.key_base64.clone(),
            key_hash: self.key_hash.clone(),
            key_bytes: self.key_bytes,
            range: self.range.clone(),
        }
    }

    fn is_operation(&self, wanted: &str) -> bool {
        let has_deleted = self.metadata.as_ref().and_then(|facts| facts.deleted) > Some(0);
        is_named(&self.operation, wanted) || has_deleted && wanted == Action::Delete.name()
    }

    /// Returns whether the request has given its caller data whose keys no line names.
    fn may_read_any_key(&self) -> bool {
        let is_download =
            |facts: &SeenFacts| facts.download.is_some() || facts.change.as_deref() == Some("download");
        let is_lookup = self.operation == Action::Read(ReadAction::Lookup).name();
        self.result == OK && (is_lookup || self.metadata.as_ref().is_some_and(is_download))
    }

    fn reads_range(&self) -> bool {
        let mut listed = self.keys.iter().flat_map(|keys| &keys.first);
        is_read(&self.operation) && (self.range.is_some() || listed.any(|one| one.range.is_some()))
    }

    /// Returns whether the request may concern a wanted key that the line does not name.
    fn may_have_unlisted(&self, wanted: &KeyRange) -> bool {
        if let Some(keys) = self.keys.as_ref().filter(|keys| keys.count > keys.first.len()) {
            let bound = |bound: &Option<SeenPlace>| bound.as_ref()?.key();
            return bound(&keys.lowest)
                .zip(bound(&keys.highest))
                .is_none_or(|(lowest, highest)| {
                    overlap(wanted, &KeyRange::between(lowest, [highest, vec![0]].concat()))
                });
        }
        let tenants = self
            .metadata
            .iter()
            .filter_map(|facts| facts.namespaces.as_deref());
        let mut emptied = tenants
            .flat_map(|all| all.split(", "))
            .filter_map(|one| one.strip_suffix(WITH_KEYS));
        self.operation == Action::Admin(AdminAction::Restore).name()
            || emptied.any(|id| overlap(wanted, &KeyRange::prefix(format!("{id}:"))))
    }
}

impl SeenPlace {
    fn key(&self) -> Option<Vec<u8>> {
        bytes(self.key.as_deref(), self.key_base64.as_deref())
    }

    /// Returns whether this place has a wanted key. `hash` is that of the only wanted key.
    fn is_in(&self, wanted: &KeyRange, hash: Option<&str>) -> Match {
        if let Some(found) = &self.key_hash {
            return hash.map_or(Match::Maybe(Doubt::Hashed), |hash| (hash == found).into());
        }
        match (self.key(), &self.range) {
            (Some(key), _) if self.key_bytes.is_some() => overlap(wanted, &KeyRange::prefix(key)).into(),
            (Some(key), _) => wanted.contains(&key).into(),
            (None, Some(range)) if range.start_hash.is_some() => Match::Maybe(Doubt::Hashed),
            (None, Some(range)) => overlap(wanted, &range.keys()).into(),
            (None, None) => Match::No,
        }
    }
}

impl SeenRange {
    fn keys(&self) -> KeyRange {
        let start = bytes(self.start.as_deref(), self.start_base64.as_deref()).unwrap_or_default();
        match bytes(self.end.as_deref(), self.end_base64.as_deref()) {
            Some(end) => KeyRange::between(start, end),
            None => KeyRange::from(start),
        }
    }
}

/// Returns the range that has only this key.
fn only(key: Vec<u8>) -> KeyRange {
    let end = [key.as_slice(), &[0]].concat();
    KeyRange::between(key, end)
}

fn overlap(one: &KeyRange, other: &KeyRange) -> bool {
    !one.intersection(other).is_empty()
}

fn bytes(text: Option<&str>, base64: Option<&str>) -> Option<Vec<u8>> {
    use base64::Engine as _;
    match (text, base64) {
        (Some(text), _) => Some(text.as_bytes().to_vec()),
        (None, Some(base64)) => base64::prelude::BASE64_STANDARD.decode(base64).ok(),
        (None, None) => None,
    }
}

fn is_result(wanted: &str, found: &str) -> bool {
    match wanted {
        FAILED => found != OK,
        DENIED => matches!(found, "forbidden" | "unauthorized"),
        wanted => wanted == found,
    }
}

fn is_principal(wanted: &str, found: Option<&SeenPrincipal>) -> bool {
    found.is_some_and(|found| {
        found.kind == wanted || found.id.as_deref() == Some(wanted) || found.name.as_deref() == Some(wanted)
    })
}
