//! Authentication: the only place where a request gets the node handle that its handler uses.
//!
//! With authentication on, every path needs a token, also paths that do not exist. The exceptions are listed here:
//! probes, the login, the OpenAPI document and static pages. They get a handle without a caller, which can read and
//! write nothing.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderValue};
use concord_listener::ClientCertificate;
use tower_http::cors::CorsLayer;

use crate::extract::app::App;
use crate::prometheus::HttpStats;
use crate::routes::KEYS;
use crate::routes::login::Visitor;
use crate::server::intake::Intake;
use concord_kv::interface::Caller;
use concord_kv::{Concord, Error};

/// The second header that can carry a token, besides `Authorization`.
const API_KEY: &str = "x-api-key";

/// The paths that need no token.
const OPEN: [&str; 13] = [
    "/",
    "/health",
    "/ready",
    "/livez",
    "/readyz",
    "/api/v1/health",
    "/api/v1/ready",
    concord_remote::api::login::PATH,
    "/openapi.json",
    crate::routes::docs::DOCUMENT,
    "/api/docs",
    "/docs",
    "/console",
];

/// The path prefixes that need no token. The console pages contain no data: they load it with the token of the user.
const OPEN_PAGES: [&str; 2] = ["/docs/", "/console/"];

/// The credentials that the listeners of a node accept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proofs {
    /// Whether the listener accepts every request, although the node requires tokens.
    is_public: bool,
    /// Whether a client certificate is accepted if a request has no token.
    certificates: bool,
    /// How long a login is valid after its last renewal.
    login_ttl: Duration,
}

impl Proofs {
    pub(crate) const fn new(certificates: bool, login_ttl: Duration) -> Self {
        Self {
            is_public: false,
            certificates,
            login_ttl,
        }
    }

    /// Turns authentication off, for a public listener.
    pub(crate) const fn without_tokens(mut self) -> Self {
        self.is_public = true;
        self
    }
}

/// Determines the caller of each request.
#[derive(Clone, Debug)]
pub(crate) struct Authenticator {
    /// A handle without a caller.
    concord: Concord,
    proofs: Proofs,
    body_bytes_max: usize,
    /// The CORS rules for pages of other origins. `None`: no other origin is allowed.
    pages: Option<Arc<CorsLayer>>,
    /// The check of request bodies.
    intake: Arc<Intake>,
    /// The metrics of the main listener, for `/metrics`.
    stats: Option<Arc<HttpStats>>,
}

impl Authenticator {
    pub(crate) fn new(
        concord: &Concord,
        proofs: Proofs,
        body_bytes_max: usize,
        intake: Intake,
        stats: Option<Arc<HttpStats>>,
    ) -> Self {
        Self {
            concord: concord.on_behalf_of(Caller::Nobody),
            proofs,
            body_bytes_max,
            pages: None,
            intake: Arc::new(intake),
            stats,
        }
    }

    /// Sets the CORS rules for pages of other origins.
    pub(crate) fn showing(mut self, pages: Option<CorsLayer>) -> Self {
        self.pages = pages.map(Arc::new);
        self
    }

    pub(crate) fn pages(&self) -> Option<&CorsLayer> {
        self.pages.as_deref()
    }

    pub(crate) fn intake(&self) -> &Intake {
        &self.intake
    }

    /// Returns a handle without a caller, for operations that need no rights.
    pub(crate) fn concord(&self) -> &Concord {
        &self.concord
    }

    /// Returns whether the audit log is on.
    pub(crate) fn is_audited(&self) -> bool {
        self.concord.service().audit().is_on()
    }

    /// Authenticates a request and returns the state for its handler.
    pub(crate) async fn admit(
        &self,
        path: &str,
        headers: &HeaderMap,
        certificate: Option<&ClientCertificate>,
    ) -> Result<App, Error> {
        let caller = if self.proofs.is_public {
            Caller::Public
        } else if !self.concord.service().requires_tokens() {
            Caller::Anonymous
        } else if is_open(path) {
            Caller::Nobody
        } else {
            let caller = self.claimed(headers, certificate);
            self.concord.extend_login(&caller, self.proofs.login_ttl);
            let timeout = self.concord.request_timeout();
            self.concord.service().admit(caller, timeout).await?
        };
        // The routes of keys need no metrics, and all threads would contend for their reference count.
        let stats = if path.starts_with(KEYS) {
            None
        } else {
            self.stats.clone()
        };
        Ok(App {
            concord: self.concord.on_behalf_of(caller),
            body_bytes_max: self.body_bytes_max,
            stats,
        })
    }

    /// Describes the client of a request for the login.
    pub(crate) fn visitor(
        &self,
        headers: &HeaderMap,
        certificate: Option<&ClientCertificate>,
        address: Option<IpAddr>,
    ) -> Visitor {
        Visitor {
            address,
            has_credentials: !matches!(self.claimed(headers, certificate), Caller::Nobody),
            login_ttl: self.proofs.login_ttl,
        }
    }

    /// Returns the caller that a request claims to have. Does not check that it exists.
    fn claimed(&self, headers: &HeaderMap, certificate: Option<&ClientCertificate>) -> Caller {
        let certificate = certificate.filter(|_| self.proofs.certificates);
        caller_of(headers, certificate.and_then(ClientCertificate::common_name))
    }
}

pub(crate) fn is_open(path: &str) -> bool {
    OPEN.contains(&path) || OPEN_PAGES.iter().any(|pages| path.starts_with(pages))
}

/// Returns the caller that the credentials of a request name.
///
/// Beside `X-API-Key`, an `Authorization` without a token of Concord belongs to a proxy. Alone it is still rejected, so
/// that the clients of a proxy never get the rights of the proxy's certificate by it.
fn caller_of(headers: &HeaderMap, certified: Option<&str>) -> Caller {
    let is_ours = |token: &str| !matches!(Caller::showing(token), Caller::Nobody);
    let bearers = headers.get_all(AUTHORIZATION).iter().map(bearer);
    let bearers = bearers.filter(|token| !headers.contains_key(API_KEY) || token.is_some_and(is_ours));
    let keys = headers.get_all(API_KEY).iter().map(|value| value.to_str().ok());
    Caller::presenting(bearers.chain(keys), certified).unwrap_or(Caller::Nobody)
}

/// Returns the token of a request that needs none. Credentials that are malformed or disagree give an empty one, which
/// every operation rejects.
pub(crate) fn optional_token(headers: &HeaderMap) -> Option<&str> {
    let token = match headers.get(API_KEY) {
        Some(key) => key.to_str().ok(),
        None => bearer(headers.get(AUTHORIZATION)?),
    };
    let is_valid = !matches!(caller_of(headers, None), Caller::Nobody);
    Some(token.filter(|_| is_valid).unwrap_or_default())
}

/// Returns `TOKEN` from `Bearer TOKEN`.
fn bearer(value: &HeaderValue) -> Option<&str> {
    let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "sk_concord_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8";

    fn is_somebody(headers: &[(&'static str, &str)]) -> bool {
        let pairs = headers
            .iter()
            .map(|(name, value)| ((*name).parse().unwrap(), value.parse().unwrap()));
        matches!(
            caller_of(&HeaderMap::from_iter(pairs), Some("ada")),
            Caller::Token(_)
        )
    }

    #[test]
    fn a_certificate_counts_only_where_nothing_else_is_shown() {
        let certified =
            |headers: &HeaderMap, name| matches!(caller_of(headers, name), Caller::Certificate(_));
        let mut headers = HeaderMap::new();
        assert!(certified(&headers, Some("ada")));
        assert!(!certified(&headers, None));
        for name in ["", "two words", "sk/..", "ada;root"] {
            assert!(!certified(&headers, Some(name)), "{name}");
        }
        headers.insert(API_KEY, HeaderValue::from_static(""));
        assert!(!certified(&headers, Some("ada")));
        headers.remove(API_KEY);
        headers.insert(AUTHORIZATION, HeaderValue::from_static("Basic eA=="));
        assert!(!certified(&headers, Some("ada")));
    }

    #[test]
    fn a_token_comes_in_either_header_and_two_must_agree() {
        let (bearer, other) = (format!("Bearer {TOKEN}"), TOKEN.replace("AAEC", "BBBB"));
        assert!(is_somebody(&[("authorization", &bearer)]));
        assert!(is_somebody(&[("authorization", &format!("bEARER  {TOKEN}"))]));
        assert!(is_somebody(&[("x-api-key", TOKEN)]));
        assert!(is_somebody(&[("authorization", &bearer), ("x-api-key", TOKEN)]));
        for headers in [
            &[][..],
            &[("authorization", TOKEN)],
            &[("authorization", "Bearer ")],
            &[("authorization", &format!("Basic {TOKEN}"))],
            &[("x-api-key", &bearer)],
            &[("authorization", &bearer), ("x-api-key", &other)],
        ] {
            assert!(!is_somebody(headers), "{headers:?}");
        }
    }

    #[test]
    fn the_credentials_of_a_proxy_are_ignored_beside_a_key() {
        for proxy in [
            "Basic eA==",
            "Negotiate eA==",
            "Bearer eyJhbGciOiJSUzI1NiJ9.e30.eA",
        ] {
            assert!(
                is_somebody(&[("authorization", proxy), ("x-api-key", TOKEN)]),
                "{proxy}"
            );
            assert!(
                !is_somebody(&[("authorization", proxy), ("x-api-key", "x")]),
                "{proxy}"
            );
            assert!(!is_somebody(&[("authorization", proxy)]), "{proxy}");
        }
    }

    #[test]
    fn only_probes_and_pages_are_open() {
        for path in [
            "/",
            "/health",
            "/api/v1/ready",
            "/docs/",
            "/docs/index.html",
            "/openapi.json",
        ] {
            assert!(is_open(path), "{path}");
        }
        for path in [
            "",
            "//",
            "/api/v1/kv/a",
            "/health/",
            "/docsx",
            "/api/v1/status",
            "//health",
            "/API/v1/health",
        ] {
            assert!(!is_open(path), "{path}");
        }
    }
}
