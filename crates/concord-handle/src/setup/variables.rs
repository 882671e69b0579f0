//! The `CONCORD_*` variables, read by the rules of `concord-input`. Each read removes its variable, so that those
//! without effect remain.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
#[cfg(feature = "remote")]
use std::{path::PathBuf, time::Duration};

#[cfg(feature = "remote")]
use concord_input::value::items;
use concord_input::value::{Origin, clean, distance};
use concord_input::variable::{PREFIX, is_foreign};

use super::SetupError;

/// Variables of the command line that do not concern the store.
const IGNORED: [&str; 3] = ["OUTPUT", "COLOR", "CONTEXTS"];

/// Has no `Debug`, because it contains secrets.
pub(super) struct Variables {
    /// The values as they are written, by their names without the prefix.
    unread: BTreeMap<String, String>,
    /// The names that were looked for.
    known: Vec<String>,
    /// The standard variables of S3 tools, with their whole names.
    #[cfg_attr(
        not(feature = "embedded"),
        expect(dead_code, reason = "only a node makes backups")
    )]
    of_s3: Vec<(String, String)>,
}

pub(super) fn invalid(name: &str, reason: impl Display) -> SetupError {
    SetupError::Variable(format!("{PREFIX}{name} {reason}"))
}

pub(super) fn conflict(name: &str, other: &str) -> SetupError {
    invalid(name, format_args!("cannot be combined with {PREFIX}{other}"))
}

#[cfg(feature = "remote")]
fn needs(name: &str, other: &str) -> SetupError {
    invalid(name, format_args!("needs {PREFIX}{other}"))
}

/// Returns the end of the error for a variable without effect: what an application does instead, if there is a way.
fn alternative(name: &str, chosen_by: &str) -> &'static str {
    if matches!(name, "LOGGING_FORMAT" | "LOGGING_FILTER") {
        return ", and configure the `tracing` subscriber of the application";
    }
    // A remote handle has no node that could listen.
    if chosen_by != "DATA_DIR" {
        return "";
    }
    if name.starts_with("METRICS_") {
        return ", and serve the text of `Concord::metrics` from a route of the application";
    }
    if name.starts_with("HTTP_") {
        return ", and pass the listener of the crate concord-http to `Config::interface`";
    }
    if name.starts_with("ETCD_") {
        return ", and pass the listener of the crate concord-etcd to `Config::interface`";
    }
    if name == "TOKEN" {
        return ", and pass the token to `Concord::as_principal`";
    }
    ""
}

impl Variables {
    pub(super) fn new(
        all: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Result<Self, SetupError> {
        let (mut unread, mut of_s3) = (BTreeMap::new(), Vec::new());
        for (name, value) in all {
            let (name, value): (OsString, OsString) = (name.into(), value.into());
            let (name, text) = (name.to_string_lossy(), value.to_string_lossy());
            if name.starts_with("AWS_") {
                of_s3.push((name.to_string(), text.to_string()));
            }
            let Some(rest) = name.strip_prefix(PREFIX) else {
                continue;
            };
            // A shared secret is not cleaned, so one that starts with `#` is no comment.
            let meant = if rest == "PEERS_SECRET" {
                &text
            } else {
                clean(&text, Origin::Variable)
            };
            if meant.is_empty() || is_foreign(&name, &text) || IGNORED.contains(&rest) {
                continue;
            }
            let text = value
                .to_str()
                .ok_or_else(|| invalid(rest, "is not valid UTF-8"))?;
            unread.insert(rest.to_owned(), text.to_owned());
        }
        let known = Vec::new();
        Ok(Self { unread, known, of_s3 })
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.unread.contains_key(name)
    }

    pub(super) fn written(&mut self, name: &str) -> Option<String> {
        self.known.push(name.to_owned());
        self.unread.remove(name)
    }

    #[cfg(feature = "embedded")]
    pub(super) fn of_s3(&self) -> &[(String, String)] {
        &self.of_s3
    }

    /// Rejects a variable that was not read. It may be misspelled, or ask for a protection that would be missing.
    pub(super) fn check_all_read(&self, chosen_by: &str) -> Result<(), SetupError> {
        let Some(name) = self.unread.keys().next() else {
            return Ok(());
        };
        let nearest = self.known.iter().min_by_key(|known| distance(known, name));
        let similar = nearest.filter(|known| distance(known, name) <= 2);
        let reason = match similar {
            Some(known) => format!("is unknown; did you mean {PREFIX}{known}?"),
            None => format!(
                "has no effect on a program with {PREFIX}{chosen_by}: remove it{}",
                alternative(name, chosen_by)
            ),
        };
        Err(invalid(name, reason))
    }
}

/// The variables of a remote handle.
#[cfg(feature = "remote")]
impl Variables {
    pub(super) fn text(&mut self, name: &'static str) -> Option<String> {
        Some(clean(&self.written(name)?, Origin::Variable).to_owned())
    }

    pub(super) fn list(&mut self, name: &'static str) -> Result<Option<Vec<String>>, SetupError> {
        let Some(text) = self.text(name) else {
            return Ok(None);
        };
        if items(&text).any(str::is_empty) {
            return Err(invalid(name, "must not have empty items"));
        }
        Ok(Some(items(&text).map(str::to_owned).collect()))
    }

    pub(super) fn duration(&mut self, name: &'static str) -> Result<Option<Duration>, SetupError> {
        let Some(text) = self.text(name) else {
            return Ok(None);
        };
        let length = concord_query::duration::parse(&text).filter(|length| !length.is_zero());
        let reason = format!("must be a length of time such as 500ms, 10s or 1m, not `{text}`");
        length.map(Some).ok_or_else(|| invalid(name, reason))
    }

    pub(super) fn path(&mut self, name: &'static str) -> Result<Option<PathBuf>, SetupError> {
        let Some(written) = self.written(name) else {
            return Ok(None);
        };
        let resolved = concord_input::path::resolve(&written, Origin::Variable);
        let resolved = resolved.map_err(|unclear| invalid(name, unclear))?;
        if let Some(warning) = resolved.warning {
            tracing::warn!("{PREFIX}{name} {warning}");
        }
        Ok(Some(resolved.path.into()))
    }

    /// Returns two paths that require each other.
    pub(super) fn paths(
        &mut self,
        first: &'static str,
        second: &'static str,
    ) -> Result<Option<(PathBuf, PathBuf)>, SetupError> {
        match (self.path(first)?, self.path(second)?) {
            (Some(_), None) => Err(needs(first, second)),
            (None, Some(_)) => Err(needs(second, first)),
            (one, other) => Ok(one.zip(other)),
        }
    }
}
