//! Rejects requests that web pages send through the browsers of people who can reach this node.
//!
//! A browser sends some requests to any address without asking the node first, among them a `POST` without a body. The
//! page does not see the response, but the request would take effect: a node without authentication accepts every
//! request, and a browser adds the client certificate of its user.

use std::net::IpAddr;

use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderName, Method, Request};
use concord_kv::ErrorKind;

use crate::respond::error::ApiError;

/// How a browser describes the page that sends a request. It sends this header to HTTPS and loopback addresses.
const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// The host name that the client used, from a proxy that sends another one.
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const API_KEY: HeaderName = HeaderName::from_static("x-api-key");

/// The web pages whose requests this node accepts.
#[derive(Debug)]
pub(crate) struct Browsers {
    hosts: Hosts,
    /// The origins in `http.allowed_origins`.
    origins: Vec<String>,
}

/// The host names that a request may use for this node.
#[derive(Debug)]
pub(crate) enum Hosts {
    /// Any name.
    Any,
    /// IP addresses, `localhost` and the names in this list.
    Only(Vec<String>),
}

impl Hosts {
    /// Returns whether a request with this host name is allowed. This prevents DNS rebinding: an attacker points the
    /// name of a web page at this machine, and the browser then treats the page and this node as one origin. Its
    /// requests still carry the attacker's name.
    fn allows(&self, host: Option<&str>) -> bool {
        let Self::Only(names) = self else { return true };
        // HTTP/1.0 and handwritten requests can lack a host. No browser sends them.
        let Some(host) = host else { return true };
        let name = match host.strip_prefix('[') {
            Some(address) => address.split(']').next().unwrap_or_default(),
            None => host.split(':').next().unwrap_or_default(),
        };
        name.eq_ignore_ascii_case("localhost")
            || name.parse::<IpAddr>().is_ok()
            || names.iter().any(|allowed| is_named(allowed, name))
    }
}

/// Returns whether a host has this name, or lies below a name with `*.` in front.
fn is_named(allowed: &str, host: &str) -> bool {
    let Some(domain) = allowed.strip_prefix("*.") else {
        return allowed.eq_ignore_ascii_case(host);
    };
    let mut above = host.match_indices('.').filter_map(|(dot, _)| host.get(dot + 1..));
    above.any(|above| above.eq_ignore_ascii_case(domain))
}

/// Returns a warning if no host can match this entry of `http.allowed_hosts`. It is no error, because the entry allows
/// nothing, and earlier releases start with it.
pub(crate) fn unmatched(allowed: &str) -> Option<String> {
    let name = allowed.strip_prefix("*.").unwrap_or(allowed);
    let is_odd = name.starts_with('.') || name.contains(|c: char| !c.is_ascii() || "*?\"'[];".contains(c));
    is_odd.then(|| {
        format!(
            "`http.allowed_hosts` has {allowed:?}, which matches no host: write names in ASCII, such as db.example \
             or *.example"
        )
    })
}

impl Browsers {
    pub(crate) fn new(hosts: Hosts, origins: &[String]) -> Self {
        Self {
            hosts,
            origins: origins.to_vec(),
        }
    }

    /// Checks the host name of a request, and the origin of one that a browser sends without asking first.
    pub(crate) fn check<B>(&self, request: &Request<B>) -> Result<(), Box<ApiError>> {
        let headers = request.headers();
        let host = match request.uri().authority() {
            Some(authority) => Some(authority.as_str()),
            None => headers.get(HOST).map(|host| host.to_str().unwrap_or("?")),
        };
        if !self.hosts.allows(host) {
            let host = host.unwrap_or_default();
            let message =
                format!("the host name of this request, `{host:.100}`, is not in http.allowed_hosts");
            let advice = "add the name to http.allowed_hosts, or let the proxy send the name of the node";
            return Err(refusal(message, advice));
        }
        if request.method() == Method::POST && is_unasked(headers) && self.is_foreign(headers, host) {
            let origin = text(headers, &ORIGIN).unwrap_or("another site");
            let message = format!("a web page of {origin:.100} cannot change data here");
            let advice = "if the page may do this, add its origin to http.allowed_origins";
            return Err(refusal(message, advice));
        }
        Ok(())
    }

    /// Returns whether a request comes from a web page that neither this node nor an allowed origin has served.
    fn is_foreign(&self, headers: &HeaderMap, host: Option<&str>) -> bool {
        let origin = text(headers, &ORIGIN);
        if origin.is_some_and(|origin| self.origins.iter().any(|allowed| allowed == origin)) {
            return false;
        }
        match (text(headers, &SITE), origin) {
            // `none` is the user, for example with a bookmark.
            (Some(site), _) => !matches!(site, "same-origin" | "none"),
            (None, Some(origin)) => {
                let page = origin.split_once("://").map(|(_, host)| host);
                page.is_none() || (page != host && page != text(headers, &FORWARDED_HOST))
            }
            // Not a browser.
            (None, None) => false,
        }
    }
}

/// Returns whether a browser would send a `POST` with these headers without a preflight request. JSON and tokens need one.
/// The password of a proxy does not: a browser adds it to the requests of every page.
fn is_unasked(headers: &HeaderMap) -> bool {
    let is_json = |kind: &str| {
        let kind = kind.split(';').next().unwrap_or_default();
        kind.trim().eq_ignore_ascii_case("application/json")
    };
    let is_bearer = |value: &str| {
        let scheme = value.split(' ').next().unwrap_or_default();
        scheme.eq_ignore_ascii_case("bearer")
    };
    !text(headers, &AUTHORIZATION).is_some_and(is_bearer)
        && !headers.contains_key(API_KEY)
        && !text(headers, &CONTENT_TYPE).is_some_and(is_json)
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

fn refusal(message: String, advice: &'static str) -> Box<ApiError> {
    Box::new(ApiError::new(ErrorKind::Forbidden, message).advice(advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_the_names_below_a_domain() {
        let hosts = Hosts::Only(vec!["*.db.example".to_owned()]);
        for host in ["a.db.example", "a.b.DB.example:4000"] {
            assert!(hosts.allows(Some(host)), "{host}");
        }
        for host in ["db.example", "adb.example", "a.db.example.org"] {
            assert!(!hosts.allows(Some(host)), "{host}");
        }
    }

    #[test]
    fn foreign_names_are_refused_only_where_names_are_listed() {
        let only = Hosts::Only(vec!["db.example".to_owned()]);
        for host in [
            "localhost:4000",
            "127.0.0.1",
            "127.0.0.1:4000",
            "[::1]:4000",
            "LOCALHOST",
            "DB.example:1",
        ] {
            assert!(only.allows(Some(host)), "{host}");
        }
        for host in ["evil.example", "localhost.evil.example:4000", "?", ""] {
            assert!(!only.allows(Some(host)), "{host}");
        }
        assert!(only.allows(None));
        assert!(Hosts::Any.allows(Some("evil.example")));
    }

    fn is_allowed(method: Method, headers: &[(&str, &str)]) -> bool {
        let browsers = Browsers::new(Hosts::Any, &["https://app.example".to_owned()]);
        let mut request = Request::builder()
            .method(method)
            .header("host", "db.example:4000");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        browsers.check(&request.body(()).unwrap()).is_ok()
    }

    #[test]
    fn a_page_of_another_origin_cannot_post_without_asking() {
        for page in [
            &[("origin", "https://evil.example")][..],
            &[("origin", "null")],
            &[
                ("origin", "https://evil.example"),
                ("authorization", "Basic eA=="),
            ],
            &[("origin", "http://db.example:4001")],
            &[
                ("origin", "https://evil.example"),
                ("sec-fetch-site", "cross-site"),
            ],
            &[
                ("origin", "http://db.example:4000"),
                ("sec-fetch-site", "same-site"),
            ],
            &[("sec-fetch-site", "cross-site")],
            &[
                ("origin", "https://evil.example"),
                ("content-type", "text/plain; application/json"),
            ],
        ] {
            assert!(!is_allowed(Method::POST, page), "{page:?}");
            assert!(is_allowed(Method::GET, page), "{page:?}");
        }
    }

    #[test]
    fn programs_allowed_pages_and_requests_that_need_permission_pass() {
        for sender in [
            &[][..],
            &[("origin", "http://db.example:4000")],
            &[
                ("origin", "https://db.example"),
                ("x-forwarded-host", "db.example"),
            ],
            &[
                ("origin", "https://db.example"),
                ("sec-fetch-site", "same-origin"),
            ],
            &[
                ("origin", "https://app.example"),
                ("sec-fetch-site", "cross-site"),
            ],
            &[
                ("origin", "http://page.example"),
                ("content-type", "Application/JSON; charset=utf-8"),
            ],
            &[("origin", "http://page.example"), ("authorization", "Bearer x")],
        ] {
            assert!(is_allowed(Method::POST, sender), "{sender:?}");
        }
    }
}
