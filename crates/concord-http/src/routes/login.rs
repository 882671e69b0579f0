//! The login with a name and a password. These requests need no token.
//!
//! The node checks the password, limits the attempts and writes the audit line, as for clients of etcd.

use std::net::IpAddr;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use concord_auth::{HiddenText, etcd_name};
use concord_kv::{Error, ErrorKind};
use concord_remote::api::login::LoginAnswer;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::extract::app::App;
use crate::extract::body::{self, Declared};
use crate::extract::idempotency::Bare;
use crate::extract::params::NoQuery;
use crate::respond::answer::unversioned;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::ReadRefusals;

/// The largest body, which any client can send. It has room for the longest name and password, with every byte escaped.
const BODY_BYTES_MAX: usize = 8 << 10;

/// A client that is not authenticated. The pipeline adds it to the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visitor {
    pub(crate) address: Option<IpAddr>,
    /// Whether the request has a token, or a certificate that can replace one.
    pub(crate) has_credentials: bool,
    pub(crate) login_ttl: Duration,
}

/// The name and password of a user.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LoginBody {
    /// The name of the user, as clients of etcd know it.
    name: String,
    /// The password of the user.
    password: String,
}

/// Whether a client has to log in.
#[derive(Debug, Serialize, ToSchema)]
struct LoginRequiredAnswer {
    /// Whether the node needs credentials, and this request has none. Credentials that it has are not checked.
    required: bool,
}

/// Returns whether this client needs a token or a login.
///
/// Unlike a rejected request, this leaves no line in the audit log.
#[utoipa::path(
    get, path = "/api/v1/login", tag = "access", security(()),
    responses(
        (status = 200, description = "Whether credentials are missing",
            body = crate::respond::answer::Ok<LoginRequiredAnswer>),
        ReadRefusals))]
pub(crate) async fn login_required(
    app: App,
    _: NoQuery,
    Extension(visitor): Extension<Visitor>,
) -> ApiResult {
    let required =
        app.concord.node().is_ok_and(|node| node.caller().is_restricted()) && !visitor.has_credentials;
    unstored(LoginRequiredAnswer { required })
}

/// Logs a user in with a password, and returns a token that every node accepts.
#[utoipa::path(
    post, path = "/api/v1/login", tag = "access", security(()),
    request_body = LoginBody,
    responses(
        (status = 200, description = "The token", body = crate::respond::answer::Ok<LoginAnswer>),
        ReadRefusals))]
pub(crate) async fn log_in(
    app: App,
    _: NoQuery,
    _: Bare,
    Extension(visitor): Extension<Visitor>,
    declared: Declared,
    body: Body,
) -> ApiResult {
    declared.require_json()?;
    // The error of the parser could repeat the password.
    let malformed = |_| ApiError::invalid_request("body must have only the strings `name` and `password`");
    let LoginBody { name, password } =
        body::json(&body::read(body, BODY_BYTES_MAX).await?).map_err(malformed)?;
    let (name, password) = (etcd_name::of_user(&name), HiddenText::new(password));
    let login = app
        .concord
        .log_in_from(visitor.address, &name, password, visitor.login_ttl);
    let token = login
        .await
        .map_err(refusal)?
        .map(|token| token.expose().to_owned());
    let ttl_ms = u64::try_from(visitor.login_ttl.as_millis()).unwrap_or(u64::MAX);
    unstored(LoginAnswer::new(token, ttl_ms))
}

fn refusal(error: Error) -> ApiError {
    if error.kind() == ErrorKind::Unauthorized {
        return ApiError::new(ErrorKind::Unauthorized, "the name or the password is wrong")
            .advice("check both, or use a token");
    }
    // A login that was stored has no effect, because no client has its token.
    match error.kind() == ErrorKind::OutcomeUnknown {
        true => ApiError::new(ErrorKind::Timeout, "the cluster did not store the login in time"),
        false => error.into(),
    }
}

/// Returns an answer that no cache may keep.
fn unstored(data: impl Serialize) -> ApiResult {
    let mut response = unversioned(data)?;
    let never = HeaderValue::from_static("no-store");
    response.headers_mut().insert(CACHE_CONTROL, never);
    Ok(response)
}
