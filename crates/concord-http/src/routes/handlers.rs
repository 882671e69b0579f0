//! Calls the handler of a request.
//!
//! Requests for a single key are most of the load, and skip the router. It would decode the path once more, and box and
//! copy the request several times, which costs as much as reading the key.

use std::convert::Infallible;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::future::RouteFuture;
use concord_kv::ErrorKind;
use concord_kv::interface::with_write_id;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either};
use tower::Service as _;

use crate::extract::app::App;
use crate::extract::write_id::{self, Retry, WRITE_ID};
use crate::respond::error::ApiResult;
use crate::routes::KEYS;
use crate::routes::kv;

/// The response header with the age of an `eventual` read.
pub(crate) const STALENESS: HeaderName = HeaderName::from_static("x-concord-staleness-ms");

/// Returns whether a query lets the node answer from its own state.
fn asks_for_own_state(query: &str) -> bool {
    let is_eventual = |part: &str| part == "consistency=eventual" || part.starts_with("max_staleness=");
    query.split('&').any(is_eventual)
}

/// The handlers of a listener.
#[derive(Clone, Debug)]
pub(crate) struct Handlers {
    router: Router,
    /// Whether the router has the routes for a single key.
    has_keys: bool,
}

/// The response to a request that is being handled.
pub(crate) struct Answering(Either<Handled, RouteFuture<Infallible>>);

impl Future for Answering {
    type Output = Result<Response, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Either::Left(direct) => direct
                .as_mut()
                .poll(context)
                .map(|answer| Ok(answer.into_response())),
            Either::Right(routed) => Pin::new(routed).poll(context),
        }
    }
}

/// A request for a single key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direct {
    Get,
    Put,
    Delete,
}

impl Direct {
    fn of(method: &Method, path: &str) -> Option<Self> {
        let key = path.strip_prefix(KEYS)?;
        // `bulk` has handlers of its own. The router answers a path that is malformed.
        if key.is_empty() || key == "bulk" || key.bytes().any(|byte| byte == b'/') {
            return None;
        }
        match *method {
            Method::GET => Some(Self::Get),
            Method::PUT => Some(Self::Put),
            Method::DELETE => Some(Self::Delete),
            _ => None,
        }
    }
}

impl Handlers {
    /// Returns the handlers of the main listener.
    pub(crate) const fn all(router: Router) -> Self {
        Self {
            router,
            has_keys: true,
        }
    }

    /// Returns the handlers of a listener that serves no keys.
    pub(crate) const fn without_keys(router: Router) -> Self {
        Self {
            router,
            has_keys: false,
        }
    }

    /// Handles a request on behalf of its caller.
    pub(crate) fn call(&self, app: App, request: Request<Body>) -> Answering {
        if request.headers().contains_key(&WRITE_ID) {
            return self.identified(app, request).into();
        }
        if request.uri().query().is_some_and(asks_for_own_state) {
            return Ok(self.with_staleness(app, request)).into();
        }
        self.dispatch(app, request)
    }

    /// Handles an `eventual` read, and says in a header how old the state of the node is.
    fn with_staleness(&self, app: App, request: Request<Body>) -> Handled {
        let concord = app.concord.clone();
        let answer = self.dispatch(app, request);
        Box::pin(async move {
            let Ok(mut response) = answer.await;
            if response.status() != StatusCode::UNAUTHORIZED
                && let Ok(staleness) = concord.staleness().await
            {
                let millis = u64::try_from(staleness.as_millis()).unwrap_or(u64::MAX);
                response
                    .headers_mut()
                    .insert(STALENESS, HeaderValue::from(millis));
            }
            Ok(response)
        })
    }

    /// Handles a request that has a write id.
    fn identified(&self, app: App, request: Request<Body>) -> ApiResult<Handled> {
        let id = Some(write_id::read(request.headers())?);
        match Retry::of(request.method(), request.uri().path()) {
            Retry::FirstAnswer => {
                let answer = self.dispatch(app, request).map(|Ok(response)| Ok(response));
                Ok(Box::pin(with_write_id(id, answer)))
            }
            Retry::OutcomeUnknown => {
                let handlers = self.clone();
                Ok(Box::pin(async move {
                    with_write_id(id, app.concord.use_up_write_id()).await?;
                    let Ok(response) = handlers.dispatch(app, request).await;
                    Ok(response)
                }))
            }
            Retry::Refused => Err(write_id::refusal(
                ErrorKind::Unsupported,
                "is not supported for this path: send the request without it",
            )),
        }
    }

    // Not `async`, and with a future for each kind of request, so that a read does not need the memory of a write.
    fn dispatch(&self, app: App, mut request: Request<Body>) -> Answering {
        let direct = Direct::of(request.method(), request.uri().path()).filter(|_| self.has_keys);
        let handled = match direct {
            Some(Direct::Get) => get(app, request),
            Some(Direct::Put) => put(app, request),
            Some(Direct::Delete) => delete(app, request),
            None => {
                request.extensions_mut().insert(app);
                return Answering(Either::Right(self.router.clone().call(request)));
            }
        };
        handled.into()
    }
}

impl From<ApiResult<Handled>> for Answering {
    fn from(handled: ApiResult<Handled>) -> Self {
        Self(Either::Left(
            handled.unwrap_or_else(|refused| Box::pin(ready(Err(refused)))),
        ))
    }
}

type Handled = BoxFuture<'static, ApiResult>;

// These functions read the request before they create the future, which would otherwise have room for all of it.

fn get(app: App, request: Request<Body>) -> ApiResult<Handled> {
    let (mut parts, _) = request.into_parts();
    let key = extract(&mut parts)?;
    let query = extract(&mut parts)?;
    let Ok(wanted) = extract(&mut parts);
    Ok(Box::pin(kv::get(app, key, query, wanted)))
}

fn put(app: App, request: Request<Body>) -> ApiResult<Handled> {
    let (mut parts, body) = request.into_parts();
    let key = extract(&mut parts)?;
    let query = extract(&mut parts)?;
    let conditions = extract(&mut parts)?;
    let idempotency = extract(&mut parts)?;
    let Ok(declared) = extract(&mut parts);
    Ok(Box::pin(kv::put(
        app,
        key,
        query,
        conditions,
        idempotency,
        declared,
        body,
    )))
}

fn delete(app: App, request: Request<Body>) -> ApiResult<Handled> {
    let (mut parts, _) = request.into_parts();
    let key = extract(&mut parts)?;
    let query = extract(&mut parts)?;
    let conditions = extract(&mut parts)?;
    let idempotency = extract(&mut parts)?;
    Ok(Box::pin(kv::delete(app, key, query, conditions, idempotency)))
}

fn extract<T: FromRequestParts<()>>(parts: &mut Parts) -> Result<T, T::Rejection> {
    let extracted = T::from_request_parts(parts, &()).now_or_never();
    extracted.expect("the parts of a request are complete, so nothing waits for them")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_for_a_single_key_skip_the_router() {
        for (method, path, direct) in [
            (Method::GET, "/api/v1/kv/a", Some(Direct::Get)),
            (Method::PUT, "/api/v1/kv/a%2Fb", Some(Direct::Put)),
            (Method::DELETE, "/api/v1/kv/bulky", Some(Direct::Delete)),
            (Method::HEAD, "/api/v1/kv/a", None),
            (Method::POST, "/api/v1/kv/a", None),
            (Method::GET, "/api/v1/kv/bulk", None),
            (Method::GET, "/api/v1/kv/a/ttl", None),
            (Method::GET, "/api/v1/kv/", None),
            (Method::GET, "/api/v1/kv", None),
            (Method::GET, "/metrics", None),
        ] {
            assert_eq!(Direct::of(&method, path), direct, "{method} {path}");
        }
    }
}
