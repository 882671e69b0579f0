//! Filters for queries of the audit log.

use concord_auth::Action;
use concord_core::error::ErrorKind;
use serde::Deserialize;

use super::body::OK;
use super::chain::Keys;
use super::line::{Kind, hidden};
use super::operation::is_named;
use super::recorder::TURNED_AWAY;
use super::time::Moment;

/// Selects all errors.
const FAILED: &str = "error";
/// Selects the requests without permission or without a valid token.
const DENIED: &str = "denied";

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

/// The fields of a line that filters read.
#[derive(Deserialize)]
struct Seen {
    kind: String,
    time: String,
    #[serde(default)]
    operation: String,
    #[serde(default)]
    result: String,
    principal: Option<SeenPrincipal>,
    tenant: Option<String>,
    #[serde(flatten)]
    place: SeenPlace,
    keys: Option<SeenKeys>,
    /// The part of the request that was denied.
    refused: Option<SeenPlace>,
    metadata: Option<SeenFacts>,
}

#[derive(Deserialize)]
struct SeenFacts {
    /// The number of keys that a transaction has deleted.
    deleted: Option<u64>,
}

#[derive(Deserialize)]
struct SeenPrincipal {
    kind: String,
    id: Option<String>,
    name: Option<String>,
}

#[derive(Deserialize)]
struct SeenKeys {
    first: Vec<SeenPlace>,
}

#[derive(Deserialize)]
struct SeenPlace {
    key: Option<String>,
    key_base64: Option<String>,
    key_hash: Option<String>,
    range: Option<SeenRange>,
}

#[derive(Deserialize)]
struct SeenRange {
    start: Option<String>,
    start_base64: Option<String>,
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

    /// Returns whether the filter selects every line.
    pub(super) fn is_all(&self) -> bool {
        self.from.is_none() && self.upto.is_none() && !self.is_about_requests()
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
    /// the result shows the damage.
    pub(super) fn wants(&self, line: &[u8], keys: Option<&Keys>) -> bool {
        if self.is_all() {
            return true;
        }
        let Ok(seen) = serde_json::from_slice::<Seen>(line) else {
            return true;
        };
        let Some(time) = Moment::parse(&seen.time) else {
            return true;
        };
        if self.from.is_some_and(|from| time.last < from) || self.upto.is_some_and(|upto| time.first > upto) {
            return false;
        }
        if !self.is_about_requests() {
            return true;
        }
        seen.kind == Kind::Event.name()
            && self
                .operation
                .as_deref()
                .is_none_or(|wanted| seen.is_operation(wanted))
            && self
                .result
                .as_deref()
                .is_none_or(|wanted| is_result(wanted, &seen.result))
            && self
                .tenant
                .as_deref()
                .is_none_or(|tenant| seen.tenant.as_deref() == Some(tenant))
            && self
                .principal
                .as_deref()
                .is_none_or(|wanted| is_principal(wanted, seen.principal.as_ref()))
            && self.is_about(&seen, keys)
    }

    fn is_about(&self, seen: &Seen, keys: Option<&Keys>) -> bool {
        let listed = seen.keys.iter().flat_map(|keys| &keys.first);
        let mut places = std::iter::once(&seen.place).chain(&seen.refused).chain(listed);
        match (&self.key, &self.prefix) {
            (None, None) => true,
            (Some(key), None) => {
                let hash = keys.map(|keys| hidden(key, keys));
                places.any(|place| {
                    let is_hash = place.key_hash.is_some()
                        && place.key_hash.as_deref() == hash.as_ref().map(|hash| hash.as_str());
                    is_hash || place.key().is_some_and(|found| found == *key) || place.range_has(key)
                })
            }
            (_, Some(prefix)) => places.any(|place| {
                place.key().is_some_and(|found| found.starts_with(prefix))
                    || place.range().is_some_and(|(start, _)| start.starts_with(prefix))
            }),
        }
    }
}

impl Seen {
    fn is_operation(&self, wanted: &str) -> bool {
        let has_deleted = self.metadata.as_ref().and_then(|facts| facts.deleted) > Some(0);
        is_named(&self.operation, wanted) || has_deleted && wanted == Action::Delete.name()
    }
}

impl SeenPlace {
    fn key(&self) -> Option<Vec<u8>> {
        bytes(self.key.as_deref(), self.key_base64.as_deref())
    }

    fn range(&self) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        let range = self.range.as_ref()?;
        let start = bytes(range.start.as_deref(), range.start_base64.as_deref())?;
        Some((start, bytes(range.end.as_deref(), range.end_base64.as_deref())))
    }

    fn range_has(&self, key: &[u8]) -> bool {
        self.range()
            .is_some_and(|(start, end)| start.as_slice() <= key && end.is_none_or(|end| key < end.as_slice()))
    }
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
