//! The header `X-Concord-Write-Id`. A request with it applies at most once, however late a retry arrives (I21, ADR 121).

use axum::http::{HeaderMap, HeaderName, Method};
use concord_core::{LogIndex, WriteId};
use concord_kv::ErrorKind;
use concord_remote::api::header::IDEMPOTENCY_KEY;

use crate::respond::error::{ApiError, ApiResult};
use crate::templates::segments;

pub(crate) static WRITE_ID: HeaderName = HeaderName::from_static("x-concord-write-id");

/// What the retry of a request gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// The first answer: the writes of the handler carry the id.
    FirstAnswer,
    /// `outcome_unknown`: the request uses up its id before the handler runs.
    OutcomeUnknown,
    /// The route refuses the header. It works without a quorum or without a token, or its calls have their own ids.
    Refused,
}

impl Retry {
    /// `path` may also be the template of a route.
    pub(crate) fn of(method: &Method, path: &str) -> Self {
        match segments(path).as_slice() {
            _ if method.is_safe() => Self::FirstAnswer,
            ["cluster", "recover" | "choose"] | ["calls" | "login"] => Self::Refused,
            ["cluster", "settings" | "compact"] | ["backups", _, "verify"] => Self::FirstAnswer,
            [
                "rollback" | "revert" | "tokens" | "roles" | "acls" | "tenants" | "backups" | "cluster",
                ..,
            ] => Self::OutcomeUnknown,
            _ => Self::FirstAnswer,
        }
    }
}

/// Returns the id of a request that has the header.
pub(crate) fn read(headers: &HeaderMap) -> ApiResult<WriteId> {
    let invalid = |reason| refusal(ErrorKind::InvalidRequest, reason);
    let mut values = headers.get_all(&WRITE_ID).iter();
    let id = values.next().and_then(|value| parse(value.to_str().ok()?));
    if values.next().is_some() {
        return Err(invalid("is given twice"));
    }
    if headers.contains_key(IDEMPOTENCY_KEY) {
        return Err(invalid("cannot be combined with an idempotency key"));
    }
    id.ok_or_else(|| {
        invalid("must be the number from /api/v1/write-position, a hyphen and 32 random hexadecimal digits")
    })
}

pub(crate) fn refusal(kind: ErrorKind, reason: &str) -> ApiError {
    ApiError::new(kind, format!("header {WRITE_ID} {reason}")).with("header", WRITE_ID.to_string())
}

fn parse(text: &str) -> Option<WriteId> {
    // The parsers of numbers accept a sign.
    let (position, random) = text
        .split_once('-')
        .filter(|(_, random)| random.len() == 32 && !text.contains('+'))?;
    Some(WriteId {
        position: LogIndex::new(position.parse().ok()?),
        random: u128::from_str_radix(random, 16).ok()?.to_be_bytes(),
    })
}
