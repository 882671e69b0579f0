//! The state of a handler, and the parameters that several handlers read.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use concord_core::ids::Revision;
use concord_core::key::check_key;
use concord_raft::ReadConsistency;
use concord_remote::api::Consistency;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::decode::{cut, percent_decode};
use crate::extract::idempotency::IdempotencyHeader;
use crate::prometheus::HttpStats;
use crate::respond::answer::{ok, unversioned};
use crate::respond::error::{ApiError, ApiResult};
use concord_kv::interface::admin::Administration;
use concord_kv::interface::clients::CommitOptions;
use concord_kv::interface::{ReadPlan, unauthorized};
use concord_kv::write::Write;
use concord_kv::{Concord, ErrorKind, limits};
use concord_query::duration;

/// The state of the router. It contains no node: a handler gets its node only from an authenticated request, so no
/// handler can skip authentication.
#[derive(Debug)]
pub(crate) struct Common {
    pub(crate) body_bytes_max: usize,
}

pub(crate) type Shared = Arc<Common>;

/// The state of a handler: the node, on behalf of the caller of the request.
#[derive(Clone, Debug)]
pub(crate) struct App {
    pub(crate) concord: Concord,
    pub(crate) body_bytes_max: usize,
    /// The metrics of the main listener, also for requests to the metrics listener. `None`: there is no main listener,
    /// or the route needs none.
    pub(crate) stats: Option<Arc<HttpStats>>,
}

impl App {
    /// Performs an operation of administration, and answers with its JSON. The node may run in another process.
    pub(crate) async fn administer(&self, request: impl Administration) -> ApiResult {
        self.administer_with(request, self.plan(&ReadParams::default())?)
            .await
    }

    /// Does the same with the plan of the request.
    pub(crate) async fn administer_with(&self, request: impl Administration, plan: ReadPlan) -> ApiResult {
        let outcome = request.run(&self.concord, plan).await?;
        match outcome.revision {
            Some(revision) => ok(outcome.answer, revision),
            None => unversioned(outcome.answer),
        }
    }

    /// Returns how to perform a read with these parameters.
    pub(crate) fn plan(&self, params: &ReadParams) -> ApiResult<ReadPlan> {
        let max_staleness = params.max_staleness.as_deref().map(max_staleness).transpose()?;
        Ok(ReadPlan {
            consistency: consistency(
                params
                    .consistency
                    .or(max_staleness.map(|_| Consistency::Eventual)),
            ),
            max_staleness,
            min_revision: revision("min_revision", params.min_revision)?,
            timeout: timeout(self, params.timeout.as_deref())?,
        })
    }
}

impl<S: Sync> FromRequestParts<S> for App {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        // The pipeline adds it to the request after authentication.
        let app = parts.extensions.get::<Self>().cloned();
        app.ok_or_else(|| unauthorized().into())
    }
}

/// Returns a segment of the path, counted from 0 after `/api/v1/`. It is still percent-encoded.
pub(crate) fn segment(parts: &Parts, place: usize) -> &str {
    let rest = parts.uri.path().strip_prefix("/api/v1/").unwrap_or_default();
    let (mut part, mut rest) = cut(rest, '/');
    for _ in 0..place {
        (part, rest) = cut(rest.unwrap_or_default(), '/');
    }
    part
}

/// The key that the path names, percent-decoded.
///
/// It is read from the path itself, because the framework's decoding accepts a stray `%`.
#[derive(Debug)]
pub(crate) struct PathKey(String);

impl PathKey {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl AsRef<[u8]> for PathKey {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl<S: Sync> FromRequestParts<S> for PathKey {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        let key = percent_decode(segment(parts, 1), false).map_err(|malformed| {
            ApiError::new(ErrorKind::InvalidKey, format!("key {}", malformed.reason()))
        })?;
        check_key(key.as_bytes()).map_err(|error| ApiError::new(ErrorKind::InvalidKey, error.to_string()))?;
        Ok(Self(key.into_owned()))
    }
}

/// The id of the member that the path names.
#[derive(Debug)]
pub(crate) struct PathMember(pub(crate) u64);

impl<S: Sync> FromRequestParts<S> for PathMember {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        let segment = segment(parts, 2);
        match segment.parse() {
            Ok(id) if id > 0 => Ok(Self(id)),
            _ => Err(ApiError::invalid_request(format!(
                "member must be a node id, not `{segment:.40}`"
            ))),
        }
    }
}

/// Returns the consistency level of a read. The default is `leader`.
pub(crate) fn consistency(named: Option<Consistency>) -> ReadConsistency {
    match named {
        Some(Consistency::Strong) => ReadConsistency::Strong,
        Some(Consistency::Leader) | None => ReadConsistency::Leader,
        Some(Consistency::Eventual) => ReadConsistency::Eventual,
    }
}

/// The parameters of every read.
#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ReadParams {
    /// `strong`, `leader` (default) or `eventual`.
    #[param(inline)]
    pub(crate) consistency: Option<Consistency>,
    /// Wait until this node has applied this revision.
    pub(crate) min_revision: Option<u64>,
    /// Read the state of this node if it is not staler than this, such as `2s`. Otherwise the read fails with
    /// `not_ready`. The default of `consistency` is then `eventual`.
    pub(crate) max_staleness: Option<String>,
    /// The maximum time to wait, such as `5s`.
    pub(crate) timeout: Option<String>,
}

/// The time of a read of the past.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct TimeParams {
    /// Instead of `revision`: read the state at this time, such as `10m` (ago) or `2026-11-22T05:49:09Z`.
    pub(crate) at: Option<String>,
}

/// The parameters of every write.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct WriteParams {
    /// The maximum time to wait, such as `5s`.
    timeout: Option<String>,
}

impl WriteParams {
    /// Returns the timeout of the request.
    pub(crate) fn timeout(&self, app: &App) -> ApiResult<Duration> {
        timeout(app, self.timeout.as_deref())
    }

    /// Returns the timeout and the idempotency key of the request, for a transaction.
    pub(crate) fn commit_options(
        &self,
        app: &App,
        idempotency: &IdempotencyHeader,
    ) -> ApiResult<CommitOptions> {
        let mut options = CommitOptions::default();
        options.timeout = Some(self.timeout(app)?);
        options.idempotency_key = idempotency.0.as_ref().map(|key| key.as_bytes().to_vec());
        Ok(options)
    }

    /// Adds the timeout and the idempotency key of the request to a write.
    pub(crate) fn shape<'a, K>(
        &self,
        app: &App,
        idempotency: IdempotencyHeader,
        write: Write<'a, K>,
    ) -> ApiResult<Write<'a, K>> {
        let write = write.timeout(self.timeout(app)?);
        Ok(match idempotency.0 {
            Some(name) => write.idempotency_key(name),
            None => write,
        })
    }
}

/// The parameter that controls compression.
#[derive(Clone, Copy, Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct CompressParams {
    /// `true` compresses values of any size, `false` compresses none. Without it, the node's settings decide.
    pub(crate) compress: Option<bool>,
}

/// Returns the `timeout` of the request, or the configured one.
fn timeout(app: &App, written: Option<&str>) -> ApiResult<Duration> {
    let Some(text) = written else {
        return Ok(app.concord.request_timeout());
    };
    match duration::parse(text) {
        Some(length) if !length.is_zero() && length <= limits::REQUEST_TIMEOUT_MAX => Ok(length),
        Some(_) | None => Err(ApiError::invalid_request(format!(
            "query parameter `timeout` must be a duration from 1ms to 10m such as \"5s\", not `{text:.40}`"
        ))
        .with("parameter", "timeout".to_owned())),
    }
}

fn max_staleness(text: &str) -> ApiResult<Duration> {
    duration::parse(text).ok_or_else(|| {
        let message =
            format!("query parameter `max_staleness` must be a duration such as \"2s\", not `{text:.40}`");
        ApiError::invalid_request(message).with("parameter", "max_staleness".to_owned())
    })
}

/// Returns a revision from the query. 0 is rejected, because no state has it.
pub(crate) fn revision(name: &'static str, number: Option<u64>) -> ApiResult<Option<Revision>> {
    match number {
        Some(0) => Err(
            ApiError::invalid_request(format!("query parameter `{name}` must be 1 or more"))
                .with("parameter", name.to_owned()),
        ),
        other => Ok(other.map(Revision::new)),
    }
}
