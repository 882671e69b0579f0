//! The web console: pages that use the public API with the token that the user entered in the browser tab.
//!
//! The files are in the folder `console` and are served unchanged. They need no build step and no internet access,
//! and have no rights of their own.

use axum::Router;
use axum::body::Bytes;
use axum::http::HeaderValue;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse, Redirect};
use axum::routing::get;

/// Allows only these files, and requests only to the node that served them. If a key or value were interpreted as
/// markup, it could load and run nothing.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'",
);

struct Page {
    path: &'static str,
    media_type: HeaderValue,
    content: &'static [u8],
}

macro_rules! pages {
    ($($path:literal: $file:literal $media_type:literal,)* scripts: $($script:literal)*) => {
        [
            $(pages!(@one $path, $file, $media_type),)*
            $(pages!(@one concat!($script, ".js"), concat!($script, ".js"), "text/javascript; charset=utf-8"),)*
        ]
    };
    (@one $path:expr, $file:expr, $media_type:expr) => {
        Page {
            path: concat!("/console/", $path),
            media_type: HeaderValue::from_static($media_type),
            content: include_bytes!(concat!("console/", $file)),
        }
    };
}

const PAGES: [Page; 34] = pages! {
    "": "index.html" "text/html; charset=utf-8",
    "style.css": "style.css" "text/css; charset=utf-8",
    "icon.svg": "icon.svg" "image/svg+xml",
    scripts:
    "actions" "api" "app" "audit" "backups" "caller" "charts" "cluster" "code" "diff" "dom" "drafts"
    "editor" "format" "history" "indexes" "json" "key" "keys" "leases" "locks" "login" "preview" "progress" "queues"
    "services" "tenants" "tokens" "undo" "value" "watch"
};

/// Returns the routes of the console. The redirect is relative, so that it also works behind a proxy that adds a path.
pub(crate) fn routes() -> Router {
    let router = Router::new().route("/console", get(|| async { Redirect::to("console/") }));
    PAGES.into_iter().fold(router, |router, page| {
        let headers = [
            (CONTENT_TYPE, page.media_type),
            (CONTENT_SECURITY_POLICY, POLICY),
            (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
            (REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
            // Nodes of other versions serve different files under these names.
            (CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        ];
        let answer = (headers, Bytes::from_static(page.content));
        router.route(page.path, get(move || async move { answer.into_response() }))
    })
}
