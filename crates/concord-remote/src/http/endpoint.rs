//! Converts the address of a node from the form that users write to a base URL.

use std::net::Ipv6Addr;

use super::error::ClientError;
use super::tls::ClientTls;

const HTTPS: &str = "https://";
/// The default port of a node.
const PORT: u16 = 4000;
/// The path of the HTTP interface. All request paths contain it already, so it is removed from the end of an address.
const BASE: &str = "/api/v1";

/// Returns the base URL of a node, without a slash at its end. `is_secured` means that certificates are configured,
/// which excludes plaintext.
pub(super) fn endpoint(text: &str, is_secured: bool) -> Result<String, ClientError> {
    parse(text.trim(), is_secured).map_err(|reason| ClientError::BadEndpoint {
        endpoint: text.to_owned(),
        reason,
    })
}

/// Whether the endpoint uses TLS.
pub(super) fn is_secure(endpoint: &str) -> bool {
    endpoint.starts_with(HTTPS)
}

/// Returns whether the credentials for the endpoint `known` may go to `other`. Both must have the same host and port, and
/// `other` must use TLS if `known` does. `tls` decides what an address without a scheme means.
pub fn shares_credentials(known: &str, other: &str, tls: &ClientTls) -> bool {
    let url = |text| reqwest::Url::parse(&endpoint(text, tls.is_set()).ok()?).ok();
    let (Some(known), Some(other)) = (url(known), url(other)) else {
        return false;
    };
    known.host() == other.host()
        && known.port_or_known_default() == other.port_or_known_default()
        && (other.scheme() == "https" || known.scheme() == "http")
}

fn parse(text: &str, is_secured: bool) -> Result<String, String> {
    if text.contains(char::is_whitespace) {
        return Err("must not contain spaces: separate endpoints with commas".to_owned());
    }
    let full = match text.contains("://") {
        true => text.to_owned(),
        false => format!(
            "{}{}",
            if is_secured { HTTPS } else { "http://" },
            with_port(text)?
        ),
    };
    let url = reqwest::Url::parse(&full).map_err(|error| error.to_string())?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err("must begin with http:// or https://".to_owned());
    }
    if is_secured && url.scheme() == "http" {
        return Err("is plaintext, but certificates for TLS are given: use https://".to_owned());
    }
    if url.host_str().is_none_or(str::is_empty) {
        return Err("must be host:port, http://host:port or https://host:port".to_owned());
    }
    for (part, mark) in [(url.query(), '?'), (url.fragment(), '#')] {
        if let Some(part) = part {
            return Err(format!("must end before `{mark}{part}`"));
        }
    }
    let base = full.trim_end_matches('/');
    Ok(base
        .strip_suffix(BASE)
        .unwrap_or(base)
        .trim_end_matches('/')
        .to_owned())
}

/// Adds the default port to an address without a scheme. An address with a scheme has the default port of the scheme,
/// as in every URL.
fn with_port(text: &str) -> Result<String, String> {
    let end = text.find(['/', '?', '#']).unwrap_or(text.len());
    let (authority, rest) = text.split_at_checked(end).unwrap_or((text, ""));
    let host_end = authority.rfind(']').unwrap_or_default();
    let behind_host = authority.get(host_end..).unwrap_or_default();
    if !authority.starts_with('[') && authority.matches(':').count() > 1 {
        return Err(match in_brackets(authority) {
            Some(meant) => format!("write an IPv6 address in brackets: {meant}"),
            None => "has more than one `:`: must be host:port".to_owned(),
        });
    }
    match behind_host.rsplit_once(':') {
        Some((_, "")) => Err("has no port after the `:`".to_owned()),
        Some(_) => Ok(text.to_owned()),
        None if authority.is_empty() => Err("has no host".to_owned()),
        None => Ok(format!("{authority}:{PORT}{rest}")),
    }
}

/// Returns the address with brackets, if `text` is an IPv6 address without them.
fn in_brackets(text: &str) -> Option<String> {
    let is_address = |text: &str| text.parse::<Ipv6Addr>().is_ok();
    if let Some((host, port)) = text.rsplit_once(':')
        && is_address(host)
        && port.parse::<u16>().is_ok()
    {
        return Some(format!("[{host}]:{port}"));
    }
    is_address(text).then(|| format!("[{text}]:{PORT}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_as_people_write_them() {
        for (written, used) in [
            ("127.0.0.1:4001", "http://127.0.0.1:4001"),
            (" node-1:4001 ", "http://node-1:4001"),
            ("10.0.0.1", "http://10.0.0.1:4000"),
            ("[::1]", "http://[::1]:4000"),
            ("[::1]:4001/", "http://[::1]:4001"),
            ("node-1:80", "http://node-1:80"),
            ("http://node-1:4001/api/v1/", "http://node-1:4001"),
            ("node-1/api/v1", "http://node-1:4000"),
            ("https://gateway.example", "https://gateway.example"),
            (
                "https://gateway.example/concord/",
                "https://gateway.example/concord",
            ),
        ] {
            assert_eq!(endpoint(written, false).as_deref(), Ok(used), "{written}");
        }
        assert_eq!(endpoint("node-1", true).as_deref(), Ok("https://node-1:4000"));
    }

    #[test]
    fn credentials_go_only_to_the_same_host_and_port_and_never_lose_tls() {
        for (known, other, is_shared) in [
            ("node-1", "http://NODE-1:4000/api/v1/", true),
            ("https://gateway/concord", "https://gateway:443", true),
            ("[::1]:4000", "[0:0::1]", true),
            ("node-1", "https://node-1:4000", true),
            ("https://node-1:4000", "node-1:4000", false),
            ("node-1", "node-1:4001", false),
            ("node-1", "http://node-1", false),
            ("node-1", "node-1.example", false),
            ("node-1", "http://node-1:4000@node-2:4000", false),
            ("a:", "a:", false),
        ] {
            let shares = shares_credentials(known, other, &ClientTls::default());
            assert_eq!(shares, is_shared, "{known} {other}");
        }
    }

    #[test]
    fn what_is_wrong_with_an_address_is_said() {
        for (written, reason) in [
            ("", "has no host"),
            ("ftp://a", "must begin with http:// or https://"),
            ("http://", "empty host"),
            ("http://a:70000", "invalid port number"),
            ("a:", "has no port after the `:`"),
            ("a:1 b:2", "separate endpoints with commas"),
            ("http://a/?b=c", "must end before `?b=c`"),
            ("a:4000#x", "must end before `#x`"),
            ("::1", "[::1]:4000"),
            ("::1:25002", "[::1]:25002"),
            ("a:1:2", "more than one `:`"),
        ] {
            let error = endpoint(written, false).unwrap_err().to_string();
            assert!(error.contains(reason), "{written}: {error}");
        }
    }
}
