//! The forms of values in the flags of etcd: numbers, durations of Go and URLs.

use std::time::Duration;

use concord_input::value::items;
use concord_kv::config::check_address;

use super::given::Value;

/// A URL of a listener or a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Url {
    pub(super) is_secure: bool,
    host: String,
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
        let wrong = || within.wrong("must have URLs as http://host:port or https://host:port");
        let (is_secure, address) = match text.split_once("://") {
            Some(("http", address)) => (false, address),
            Some(("https", address)) => (true, address),
            Some(("unix" | "unixs", _)) => {
                return Err(within.wrong("is refused: Concord has no Unix sockets"));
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

    /// Returns `host:port`.
    pub(super) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    pub(super) fn is_unspecified(&self) -> bool {
        matches!(self.host.as_str(), "0.0.0.0" | "[::]")
    }

    /// Returns the URL to listen at. For etcd, `localhost` is the address of IPv4.
    pub(super) fn bound(&self) -> Self {
        let mut url = self.clone();
        if url.host == "localhost" {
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
        let scheme = if self.is_secure { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.address())
    }
}

/// Parses a list of URLs. A flag that is not set has none.
pub(super) fn urls(value: Option<&Value>) -> Result<Vec<Url>, String> {
    let Some(value) = value else { return Ok(Vec::new()) };
    items(&value.text).map(|text| Url::parse(text, value)).collect()
}

pub(super) fn number(value: &Value) -> Result<u64, String> {
    value
        .text
        .parse()
        .map_err(|_| value.wrong("must be a whole number"))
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
