//! The value of a setting as it was written, before validation.
//!
//! Variables and flags are always text, but TOML has types. The same functions parse both, so `"10s"`, `10` and
//! `CONCORD_...=10` have the same meaning.

use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::time::Duration;

use concord_core::ids::{Millis, NodeId};
use concord_core::settings::Compaction;
use concord_input::{size, value};
use concord_query::duration;

use super::values::LogFormat;
use crate::configuration::config::{AuditFailure, AuditKeyMode, AuditSync, AuthMode, Profile, Secret};

/// The value of a setting as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Raw {
    /// Text from TOML, a variable or a flag.
    Text(String),
    /// The digits of a TOML integer or float.
    Number(String),
    /// A TOML boolean.
    Bool(bool),
    /// A TOML array of strings.
    List(Vec<String>),
    /// A TOML type that no setting accepts, such as a date or an array of other types.
    Other(&'static str),
}

impl Raw {
    /// Returns the value as it stands in a file. `quote` writes a text in quotes.
    pub fn written(&self, quote: fn(&str) -> String) -> String {
        match self {
            Self::Text(text) => quote(text),
            Self::Number(digits) => digits.clone(),
            Self::Bool(flag) => flag.to_string(),
            Self::List(items) => {
                let items: Vec<String> = items.iter().map(|item| quote(item)).collect();
                format!("[{}]", items.join(", "))
            }
            Self::Other(kind) => quote(kind),
        }
    }

    pub(super) fn text(&self) -> Result<String, String> {
        let Self::Text(text) = self else {
            return Err(self.instead_of("text in quotes"));
        };
        if text.is_empty() {
            Err("must not be empty".to_owned())
        } else {
            Ok(text.clone())
        }
    }

    pub(super) fn integer(&self) -> Result<u64, String> {
        let (Self::Text(digits) | Self::Number(digits)) = self else {
            return Err(self.instead_of("a whole number"));
        };
        digits
            .parse()
            .map_err(|_| format!("must be a whole number, not `{digits}`"))
    }

    /// Parses a fraction from 0 to 1.
    pub(super) fn part(&self) -> Result<f64, String> {
        let (Self::Text(digits) | Self::Number(digits)) = self else {
            return Err(self.instead_of("a number from 0 to 1"));
        };
        match digits.parse::<f64>() {
            Ok(part) if (0.0..=1.0).contains(&part) => Ok(part),
            Ok(_) | Err(_) => Err(format!("must be a number from 0 to 1, not `{digits}`")),
        }
    }

    pub(super) fn boolean(&self) -> Result<bool, String> {
        let word = match self {
            Self::Bool(flag) => return Ok(*flag),
            Self::Text(word) => word.as_str(),
            Self::Number(_) | Self::List(_) | Self::Other(_) => "",
        };
        // Python and PowerShell write `True`.
        let flag = word.to_ascii_lowercase().parse();
        flag.map_err(|_| self.instead_of("true or false"))
    }

    /// Parses a duration greater than zero.
    pub(super) fn duration(&self) -> Result<Duration, String> {
        let (Self::Text(text) | Self::Number(text)) = self else {
            return Err(self.instead_of("a length of time such as \"5s\""));
        };
        match duration::parse(text) {
            Some(Duration::ZERO) => Err("must be longer than zero".to_owned()),
            Some(length) => Ok(length),
            None => Err(format!(
                "must be a length of time such as \"5s\" or \"1m30s\", not `{text}`"
            )),
        }
    }

    /// Parses a duration greater than zero, or `false` for none.
    pub(super) fn duration_or_false(&self) -> Result<Option<Duration>, String> {
        if self.boolean() == Ok(false) {
            return Ok(None);
        }
        self.duration().map(Some)
    }

    /// Returns a warning for a duration without a unit that is so small that it probably means hours or days.
    pub(super) fn missing_unit(&self) -> Option<String> {
        let (Self::Text(text) | Self::Number(text)) = self else {
            return None;
        };
        let count = text.parse::<u64>().ok().filter(|count| *count < 3_600)?;
        Some(format!(
            "has no unit, so it means {count} seconds: write {count}d for days, or {count}s"
        ))
    }

    /// Parses a number of bytes greater than zero, with or without a unit.
    pub(super) fn bytes(&self) -> Result<u64, String> {
        let (Self::Text(text) | Self::Number(text)) = self else {
            return Err(self.instead_of("a size such as \"16MiB\""));
        };
        match size::parse(text) {
            Some(0) => Err("must be more than zero".to_owned()),
            Some(bytes) => Ok(bytes),
            None => Err(format!("must be a size such as 65536 or \"16MiB\", not `{text}`")),
        }
    }

    /// Parses a number of bytes, where 0 means no limit.
    pub(super) fn bytes_or_none(&self) -> Result<u64, String> {
        match self {
            Self::Text(text) | Self::Number(text) if text == "0" => Ok(0),
            Self::Text(_) | Self::Number(_) | Self::Bool(_) | Self::List(_) | Self::Other(_) => self.bytes(),
        }
    }

    /// Parses a list: a TOML array, or text with commas.
    pub(super) fn list(&self) -> Result<Vec<String>, String> {
        let items: Vec<String> = match self {
            Self::List(items) => items.clone(),
            Self::Text(text) => value::items(text).map(str::to_owned).collect(),
            Self::Number(_) | Self::Bool(_) | Self::Other(_) => {
                return Err(self.instead_of("a list of texts"));
            }
        };
        if items.iter().any(String::is_empty) {
            return Err("must not have empty items".to_owned());
        }
        Ok(items)
    }

    /// Parses which reads are logged: all, or those of some patterns.
    pub(super) fn reads(&self) -> Result<(bool, Vec<String>), String> {
        if let Ok(is_all) = self.boolean() {
            return Ok((is_all, Vec::new()));
        }
        // A word such as `yes` or `1` is hardly meant as the name of a key.
        let has_patterns = match self {
            Self::Text(text) => !text.chars().all(char::is_alphanumeric),
            Self::List(_) => true,
            Self::Number(_) | Self::Bool(_) | Self::Other(_) => false,
        };
        if !has_patterns {
            return Err(self.instead_of("true or false, or patterns such as \"secrets/*\""));
        }
        Ok((false, self.list()?))
    }

    pub(super) fn path(&self) -> Result<PathBuf, String> {
        self.text().map(PathBuf::from)
    }

    /// Parses a secret. The error contains no part of it.
    pub(super) fn secret(&self) -> Result<Secret, String> {
        self.text()
            .map(Secret::new)
            .map_err(|_| "must be text in quotes, not empty".to_owned())
    }

    /// Parses a number of things in memory.
    pub(super) fn count(&self) -> Result<usize, String> {
        self.integer().and_then(addressable)
    }

    /// Parses a number of bytes in memory.
    pub(super) fn size(&self) -> Result<usize, String> {
        self.bytes().and_then(addressable)
    }

    /// Parses a number of members. The check of the configuration rejects one that is too large.
    pub(super) fn members(&self) -> Result<u8, String> {
        Ok(u8::try_from(self.integer()?).unwrap_or(u8::MAX))
    }

    /// Parses the cost of a hash. The check of the configuration rejects one that is too large.
    pub(super) fn cost(&self) -> Result<u32, String> {
        Ok(u32::try_from(self.integer()?).unwrap_or(u32::MAX))
    }

    /// Parses a level of compression. The check of the configuration rejects one that is too large.
    pub(super) fn level(&self) -> Result<i32, String> {
        Ok(i32::try_from(self.integer()?).unwrap_or(i32::MAX))
    }

    pub(super) fn choice<T: Choice>(&self) -> Result<T, String> {
        let word = self.text()?;
        let found = T::NAMES.iter().find(|(name, _)| *name == word);
        found.map(|(_, choice)| *choice).ok_or_else(|| {
            let names: Vec<&str> = T::NAMES.iter().map(|(name, _)| *name).collect();
            format!("must be {}, not `{word}`", names.join(" or "))
        })
    }

    pub(super) fn node_id(&self) -> Result<NodeId, String> {
        match self.integer()? {
            0 => Err("must be 1 or more".to_owned()),
            id => Ok(NodeId::new(id)),
        }
    }

    pub(super) fn multicast_group(&self) -> Result<SocketAddrV4, String> {
        let wrong = |_| "must be an IPv4 address with a port, such as 239.255.41.1:4199".to_owned();
        self.text()?.parse().map_err(wrong)
    }

    pub(super) fn cipher_suites(&self) -> Result<Vec<String>, String> {
        let names = self.list()?;
        if names == ["none"] {
            return Ok(Vec::new());
        }
        match names.iter().find(|name| !name.starts_with("TLS_")) {
            Some(name) => Err(format!(
                "must have names that begin with TLS_, or only `none`, not `{name}`"
            )),
            None => Ok(names),
        }
    }

    pub(super) fn log_filter(&self) -> Result<String, String> {
        super::log_filter::parse(&self.text()?)
    }

    pub(super) fn store_limit(&self) -> Result<u64, String> {
        match self.bytes()? {
            bytes @ concord_core::limits::STORE_BYTES_MIN.. => Ok(bytes),
            _ => Err("must be at least 1 MiB".to_owned()),
        }
    }

    /// Parses how much history is kept.
    pub(super) fn history(&self) -> Result<Compaction, String> {
        let wrong = |_| "must be a length of time, a number as `1000 revisions`, or `all`".to_owned();
        let word = self.text().map_err(wrong)?;
        let (mut keep_ms, mut keep_revisions) = (None, None);
        if let Some(count) = word.strip_suffix(" revisions") {
            let count = count.parse().ok().filter(|count| *count > 0);
            keep_revisions = Some(count.ok_or_else(|| wrong(String::new()))?);
        } else if word != "all" {
            let length = self.duration().map_err(wrong)?.as_millis();
            keep_ms = Some(Millis::new(u64::try_from(length).unwrap_or(u64::MAX)));
        }
        Ok(Compaction {
            keep_ms,
            keep_revisions,
            keep_bytes: None,
        })
    }

    fn instead_of(&self, wanted: &str) -> String {
        let found = match self {
            Self::Text(text) => return format!("must be {wanted}, not \"{text}\""),
            Self::Number(digits) => return format!("must be {wanted}, not {digits}"),
            Self::Bool(flag) => return format!("must be {wanted}, not {flag}"),
            Self::List(_) => "a list",
            Self::Other(found) => found,
        };
        format!("must be {wanted}, not {found}")
    }
}

fn addressable(number: u64) -> Result<usize, String> {
    usize::try_from(number).map_err(|_| "is more than this machine can address".to_owned())
}

/// The type of a setting whose value is one of a few words.
pub(super) trait Choice: Copy + PartialEq + 'static {
    const NAMES: &[(&str, Self)];
}

macro_rules! choices {
    ($($kind:ty: $($name:literal => $variant:ident),+;)*) => {
        $(impl Choice for $kind {
            const NAMES: &[(&str, Self)] = &[$(($name, Self::$variant)),+];
        })*
    };
}

choices! {
    Profile: "dev" => Dev, "prod" => Prod;
    AuthMode: "on" => On, "off" => Off;
    AuditSync: "async" => Async, "batch" => Batch, "strict" => Strict;
    AuditFailure: "allow" => Allow, "block" => Block;
    AuditKeyMode: "plain" => Plain, "hash" => Hash;
    ExporterName: "none" => None, "stdout" => Stdout, "otlp" => Otlp;
    CredentialsName: "keys" => Keys, "platform" => Platform;
    LogFormat: "human" => Human, "json" => Json;
}

/// The value of `traces.exporter`.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ExporterName {
    None,
    Stdout,
    Otlp,
}

/// The value of `backup.s3.credentials`.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum CredentialsName {
    Keys,
    Platform,
}
