//! The response to `GET /`: the paths of this node's interfaces.

use axum::Router;
use axum::body::Body;
use axum::http::header::{ACCEPT, CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use serde::Serialize;

use crate::routes::docs::DOCUMENT;
use concord_kv::config::HttpConfig;

/// The paths of the interfaces.
#[derive(Clone, Copy, Debug, Serialize)]
struct Places {
    api: &'static str,
    openapi: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    console: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    docs: Option<&'static str>,
}

#[derive(Serialize)]
struct Envelope {
    status: &'static str,
    data: Places,
}

/// Returns the route `/`. It redirects browsers to a page and returns the paths as JSON to other clients.
pub(crate) fn routes(config: &HttpConfig) -> Result<Router, serde_json::Error> {
    let places = Places {
        api: "/api/v1",
        openapi: DOCUMENT,
        console: config.console.then_some("/console"),
        docs: config.docs.then_some("/docs"),
    };
    let json = serde_json::to_vec(&Envelope {
        status: "ok",
        data: places,
    })?;
    let answer = move |headers: HeaderMap| {
        // Relative to `/`, so that it also works behind a proxy that adds a path.
        let page = places
            .console
            .or(places.docs)
            .map(|page| page.trim_start_matches('/'));
        let page = page.filter(|_| takes_pages(&headers));
        let json = json.clone();
        async move {
            let mut response = match page {
                Some(page) => Redirect::temporary(page).into_response(),
                None => {
                    let mut response = Response::new(Body::from(json));
                    let is_json = HeaderValue::from_static("application/json");
                    response.headers_mut().insert(CONTENT_TYPE, is_json);
                    response
                }
            };
            response.headers_mut().insert(VARY, HeaderValue::from(ACCEPT));
            response
        }
    };
    Ok(Router::new().route("/", get(answer)))
}

fn takes_pages(headers: &HeaderMap) -> bool {
    let mut accepted = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok());
    accepted.any(|value| value.contains("text/html"))
}
