//! The header `Idempotency-Key` on changes of tokens, roles, ACLs and tenants.

use std::fmt::Debug;

use axum::extract::FromRequestParts;
use axum::http::HeaderValue;
use axum::http::request::Parts;
use concord_kv::Concord;

use crate::extract::app::App;
use crate::extract::idempotency::IdempotencyHeader;
use crate::respond::error::{ApiError, ApiResult};

/// The idempotency key of a change of the policy, with the method and the target of its request. It has no `Debug`,
/// because the target can contain a secret.
pub(crate) struct Once(Option<(HeaderValue, String)>);

impl<S: Sync> FromRequestParts<S> for Once {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> ApiResult<Self> {
        let IdempotencyHeader(key) = IdempotencyHeader::from_request_parts(parts, state).await?;
        let (method, path, query) = (
            &parts.method,
            parts.uri.path(),
            parts.uri.query().unwrap_or_default(),
        );
        Ok(Self(key.map(|key| (key, format!("{method} {path}?{query}")))))
    }
}

impl Once {
    /// Returns the handle for the change. The parsed `body` describes the request, so the order and the spacing of its
    /// fields do not matter.
    pub(crate) fn handle(&self, app: &App, body: &impl Debug) -> ApiResult<Concord> {
        let Some((key, target)) = &self.0 else {
            return Ok(app.concord.clone());
        };
        Ok(app
            .concord
            .once(key.as_bytes(), format!("{target} {body:?}").as_bytes())?)
    }
}
