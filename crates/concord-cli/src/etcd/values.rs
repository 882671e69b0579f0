//! The forms of values in the flags of etcd: numbers, durations of Go and URLs.

use std::time::Duration;

use concord_input::value::items;
use concord_kv::config::check_address;

use super::flags::Value;

/// A URL of a listener or a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Url {
    pub(super) is_secure: bool,
    /// The host, or the path of a Unix socket.
    pub(super) host: String,
    /// Empty for a Unix socket.
    pub(super) port: String,
}

impl Url {
    /// Returns `http://localhost:PORT`, as in the defaults of etcd.
    pub(super) fn local(port: &str) -> Self {
        Self {
            is_secure: false,
            host: "localhost".to_owned(),
            port: port.to_owned(),
        }
    }

    pub(super) fn parse(text: &str, within: &Value) -> Result<Self, String> {
        let wrong = || within.wrong("must have URLs as http://host:port, https://host:port or unix://path");
        let (scheme, rest) = text.trim().split_once("://").ok_or_else(wrong)?;
        let (is_secure, address) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (false, rest),
            "https" => (true, rest),
            scheme @ ("unix" | "unixs") if !rest.is_empty() => {
                return Ok(Self {
                    is_secure: scheme == "unixs",
                    host: rest.to_owned(),
                    port: String::new(),
                });
            }
            _ => return Err(wrong()),
        };
        let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
        let url = Self {
            is_secure,
            host: if host.is_empty() { "0.0.0.0" } else { host }.to_owned(),
            port: port.to_owned(),
        };
        check_address("", &url.address()).map_err(|_| wrong())?;
        Ok(url)
    }

    /// Returns `host:port`, or the path of a Unix socket.
    pub(super) fn address(&self) -> String {
        match self.is_file() {
            true => self.host.clone(),
            false => format!("{}:{}", self.host, self.port),
        }
    }

    /// Whether this is a Unix socket.
    pub(super) fn is_file(&self) -> bool {
        self.port.is_empty()
    }

    pub(super) fn is_unspecified(&self) -> bool {
        matches!(self.host.as_str(), "0.0.0.0" | "[::]")
    }

    /// Returns the URL to listen at. For etcd, `localhost` is the address of IPv4.
    pub(super) fn bound(&self) -> Self {
        let mut url = self.clone();
        if url.host == "localhost" && !url.is_file() {
            "127.0.0.1".clone_into(&mut url.host);
        }
        url
    }

    /// Returns the address to connect to. For etcd, an unspecified one is this machine.
    pub(super) fn reached(&self) -> String {
        match self.host.as_str() {
            "0.0.0.0" => format!("127.0.0.1:{}", self.port),
            "[::]" => format!("[::1]:{}", self.port),
            _ => self.address(),
        }
    }
}

impl std::fmt::Display for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = if self.is_file() { "unix" } else { "http" };
        let suffix = if self.is_secure { "s" } else { "" };
        write!(f, "{scheme}{suffix}://{}", self.address())
    }
}

/// Parses a list of URLs. A flag that is not set has none.
pub(super) fn urls(value: Option<&Value>) -> Result<Vec<Url>, String> {
    let Some(value) = value else { return Ok(Vec::new()) };
    items(&value.text).map(|text| Url::parse(text, value)).collect()
}

/// Returns the URLs to listen at, each one once. As in etcd, `0.0.0.0` and `[::]` each stand for both families.
pub(super) fn bound(urls: &[Url]) -> Vec<Url> {
    let mut all = Vec::new();
    for url in urls.iter().map(Url::bound) {
        let covers = |other: &Url| {
            other.is_unspecified() && (&other.port, other.is_secure) == (&url.port, url.is_secure)
        };
        let hosts = match url.is_unspecified() || (url.port != "0" && urls.iter().any(covers)) {
            true => concord_net::wildcard_hosts().to_vec(),
            false => vec![url.host.as_str()],
        };
        for host in hosts {
            let one = Url {
                host: host.to_owned(),
                ..url.clone()
            };
            if !all.contains(&one) {
                all.push(one);
            }
        }
    }
    all
}

/// Parses a whole number as Go or YAML write it: `1_000`, `0x400`, or `8.589934592e+09` from a template.
pub(super) fn number(value: &Value) -> Result<u64, String> {
    let text = value.text.replace('_', "");
    let number = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => text
            .parse()
            .ok()
            .or_else(|| text.parse::<f64>().ok()?.to_string().parse().ok()),
    };
    number.ok_or_else(|| value.wrong("must be a whole number"))
}

/// Parses a duration as Go writes it, such as `1h30m` or `1.5s`.
pub(super) fn duration(value: &Value) -> Result<Duration, String> {
    let parsed = || {
        let (mut rest, mut total) = (value.text.as_str(), Duration::ZERO);
        let is_number = |c: char| c.is_ascii_digit() || c == '.';
        while !rest.is_empty() && value.text != "0" {
            let (count, tail) = rest.split_at_checked(rest.find(|c| !is_number(c))?)?;
            let (unit, tail) = tail.split_at_checked(tail.find(is_number).unwrap_or(tail.len()))?;
            let per_second = match unit {
                "ns" => 1e9,
                "us" | "\u{b5}s" => 1e6,
                "ms" => 1e3,
                "s" => 1.0,
                "m" => 1.0 / 60.0,
                "h" => 1.0 / 3600.0,
                _ => return None,
            };
            let seconds = count.parse::<f64>().ok()? / per_second;
            total = total.checked_add(Duration::try_from_secs_f64(seconds).ok()?)?;
            rest = tail;
        }
        Some(total)
    };
    parsed().ok_or_else(|| value.wrong("must be a length of time such as 5m or 1h30m"))
}

/// Returns a duration as a setting has it: in whole milliseconds, and not 0.
pub(super) fn millis(length: Duration) -> String {
    format!("{}ms", ((length.as_micros() + 500) / 1_000).max(1))
}
