//! Requests for rate limiters. The recipe of the handle has all rules.

use concord_kv::ErrorKind;
use concord_kv::recipes::{Decision, Rate};
use concord_remote::api::{DurationBody, header};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::extract::app::App;
use crate::extract::body::{self, Json};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::IdempotencyHeader;
use crate::extract::params::NoQuery;
use crate::respond::answer::{ok, unversioned};
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::WriteRefusals;
use crate::routes::hold::PathName;

/// A request for permits.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PermitsBody {
    /// The number of permits that the limiter grants in each period, on average.
    rate: u32,
    /// The period: whole seconds, or a text such as "1m".
    #[schema(value_type = DurationBody)]
    per: Box<RawValue>,
    /// The number of permits that are available at once after an idle time. Default: `rate`.
    burst: Option<u32>,
    /// The number of permits to take, from 1 to `burst`. Default: 1.
    permits: Option<u32>,
    /// Give each denial a `retry_after_ms` of its own, which follows that of the previous denial. Callers that wait that
    /// long then ask about twice each, however many they are. It reserves no permit.
    #[serde(default)]
    stagger: bool,
}

/// The decision of a rate limiter.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct PermitsAnswer {
    /// Whether the permits were granted.
    granted: bool,
    /// The milliseconds until the permits are available, if no other client takes any. 0 for a grant.
    retry_after_ms: u64,
    /// The revision of the grant, which is greater than that of every earlier grant. Null for a denial.
    token: Option<u64>,
}

/// Takes permits from a rate limiter, all or none.
///
/// A denial also has the status 200. Requests share a limiter if they have the same name and the same time per permit.
#[utoipa::path(
    post, path = "/api/v1/limiters/{name}/acquire", tag = "limiters",
    params(("name" = String, Path, description = "The name, percent-encoded")),
    request_body = PermitsBody,
    responses(
        (status = 200, description = "The grant or the denial", body = crate::respond::answer::Ok<PermitsAnswer>),
        WriteRefusals))]
pub(crate) async fn acquire(
    app: App,
    PathName(name): PathName,
    _: NoQuery,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<PermitsBody>,
) -> ApiResult {
    if idempotency.0.is_some() {
        let message = "a rate limiter takes no idempotency key: send X-Concord-Write-Id instead";
        return Err(
            ApiError::new(ErrorKind::Unsupported, message).with("header", header::IDEMPOTENCY_KEY.to_owned())
        );
    }
    let per = body::length("per", &body.per).map_err(|error| invalid("per", error.error().message()))?;
    let rate = Rate::new(body.rate, per)?;
    let rate = match body.burst {
        Some(0) => return Err(invalid("burst", "burst must be 1 or more")),
        Some(burst) => rate.burst(burst),
        None => rate,
    };
    let mut limiter = app.concord.rate_limiter(name, rate);
    if body.stagger {
        limiter = limiter.staggered();
    }
    match limiter.try_acquire(body.permits.unwrap_or(1)).await? {
        Decision::Granted { token } => {
            let answer = PermitsAnswer {
                granted: true,
                retry_after_ms: 0,
                token: Some(token.get()),
            };
            ok(answer, token)
        }
        Decision::Denied { retry_after } => unversioned(PermitsAnswer {
            granted: false,
            retry_after_ms: u64::try_from(retry_after.as_micros().div_ceil(1_000).max(1)).unwrap_or(u64::MAX),
            token: None,
        }),
    }
}

fn invalid(field: &str, message: &str) -> ApiError {
    ApiError::invalid_request(message).with("field", field.to_owned())
}
