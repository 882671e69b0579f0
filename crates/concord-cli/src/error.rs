//! Errors of commands: their messages and exit codes.

use std::fmt;
use std::io;
use std::process::ExitCode;

use serde_json::{Value, json};

use crate::escape::{shown, shown_in_lines};
use concord_kv::config::ConfigError;
use concord_kv::error::OpenErrorKind;
use concord_kv::{Error, OpenError};
use concord_remote::http::ClientError;

/// Exit codes. They are stable and documented in `docs/reference/cli.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// An error without its own code.
    Failed = 1,
    /// The command line or the configuration is invalid.
    Usage = 2,
    /// The requested object does not exist.
    NotFound = 3,
    /// The request is invalid. A retry does not help.
    Invalid = 4,
    /// A condition does not hold.
    Condition = 5,
    /// The caller is not authenticated or not authorized.
    Denied = 6,
    /// The cluster is unavailable. Nothing was written.
    Unavailable = 7,
    /// The outcome is unknown: a write may have been applied.
    Unknown = 8,
    /// A quota or a rate limit is exceeded.
    Limited = 9,
    /// The storage of the node has failed or is damaged.
    Storage = 10,
    /// The command to run cannot be executed, as in shells.
    NotRunnable = 126,
    /// The command to run does not exist, as in shells.
    NoCommand = 127,
}

impl Exit {
    /// Returns the exit code for the stable name of an error.
    pub fn of(code: &str) -> Self {
        match code {
            "usage" | "invalid_config" => Self::Usage,
            "not_found" | "lease_not_found" => Self::NotFound,
            "invalid_key"
            | "invalid_ttl"
            | "invalid_value"
            | "value_too_large"
            | "batch_too_large"
            | "invalid_request"
            | "compacted"
            | "future_revision"
            | "unsupported"
            | "idempotency_conflict" => Self::Invalid,
            "condition_failed" | "already_exists" | "unique_violation" => Self::Condition,
            "unauthorized" | "forbidden" => Self::Denied,
            "unreachable" | "no_quorum" | "not_ready" | "overloaded" | "shutting_down" | "timeout" => {
                Self::Unavailable
            }
            "outcome_unknown" => Self::Unknown,
            "quota_exceeded" | "rate_limited" => Self::Limited,
            "corrupt" | "storage_failed" | "backup_failed" | "audit_failed" | "in_use" | "refused"
            | "newer_version" => Self::Storage,
            "not_runnable" => Self::NotRunnable,
            "no_such_command" => Self::NoCommand,
            _ => Self::Failed,
        }
    }
}

/// The error of a command.
#[derive(Debug)]
pub enum CliError {
    /// An error of the cluster or of the connection.
    Client(ClientError),
    /// An invalid setting.
    Config(ConfigError),
    /// The node did not start.
    Open(OpenError),
    /// An error of the handle, or of a node in this process.
    Node(Error),
    /// The command line is invalid.
    Usage(String),
    /// A request that every node would reject, so it was not sent.
    Request {
        /// The error name that a node would return.
        code: &'static str,
        /// The description of the error.
        message: String,
    },
    /// An error of a local file or stream.
    Io {
        /// The failed operation.
        what: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A command to run could not be started.
    NotRun {
        /// The program of the command.
        program: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A long operation stopped before its end.
    Stopped {
        /// The cause.
        error: Box<CliError>,
        /// What is done already, and how to continue.
        hint: String,
    },
    /// The reader of the output has closed it.
    ReaderGone,
    /// The command that was run exited with this code. It has reported its own errors.
    Exited(u8),
}

impl CliError {
    /// Creates an error about a local file or stream.
    pub fn io(what: impl Into<String>, source: io::Error) -> Self {
        Self::Io {
            what: what.into(),
            source,
        }
    }

    /// Creates an error that the command has found itself, with the name that a node would use.
    pub(crate) fn request(code: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self::Request { code, message }
    }

    /// Returns the stable name of the error.
    pub fn code(&self) -> &str {
        match self {
            Self::Client(error) => error.code(),
            Self::Config(_) => "invalid_config",
            Self::Open(error) => open_code(error.kind()),
            Self::Node(error) => error.text(CLIENT).unwrap_or(error.code()),
            Self::Usage(_) => "usage",
            Self::Request { code, .. } => code,
            Self::Io { .. } => "io",
            Self::NotRun { source, .. } if source.kind() == io::ErrorKind::NotFound => "no_such_command",
            Self::NotRun { .. } => "not_runnable",
            Self::Stopped { error, .. } => error.code(),
            Self::ReaderGone => "reader_gone",
            Self::Exited(_) => "exited",
        }
    }

    fn details(&self) -> Value {
        match self {
            Self::Client(error) => error.details().clone(),
            Self::Node(error) if error.text(CLIENT).is_none() => {
                concord_http::json::details_of(error.clone())
            }
            Self::Stopped { error, .. } => error.details(),
            Self::Config(_)
            | Self::Open(_)
            | Self::Node(_)
            | Self::Usage(_)
            | Self::Request { .. }
            | Self::Io { .. }
            | Self::NotRun { .. }
            | Self::ReaderGone
            | Self::Exited(_) => Value::Null,
        }
    }

    /// Returns the message for people. It may quote a key or a name, which must not begin a line of its own.
    ///
    /// Only an error about the caller's own input has several lines, for a caret or a list. They are indented.
    fn text(&self) -> String {
        let message = self.to_string();
        match self.code() {
            "usage" | "invalid_config" | "invalid_request" => {
                shown_in_lines(message.trim_end_matches('\n')).replace('\n', "\n  ")
            }
            _ => shown(&message),
        }
    }

    /// Returns the message for standard error, and the exit code.
    pub fn report(&self, as_json: bool) -> (String, ExitCode) {
        // For example, `head` has read enough. That is not an error, and there is no reader left.
        if matches!(self, Self::ReaderGone) {
            return (String::new(), ExitCode::SUCCESS);
        }
        if let Self::Exited(code) = self {
            return (String::new(), ExitCode::from(*code));
        }
        let text = if as_json {
            let error = json!({"code": self.code(), "message": self.to_string(), "details": self.details()});
            json!({"status": "error", "error": error}).to_string()
        } else {
            format!("concord: {}: {}", shown(self.code()), self.text())
        };
        let exit = Exit::of(self.code());
        // An enum of small numbers. Only `as` converts its variants.
        (text, ExitCode::from(exit as u8))
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(error) => error.fmt(f),
            Self::Config(error) => with_causes(error, f),
            Self::Open(error) => with_causes(error, f),
            Self::Node(error) => with_causes(error, f),
            Self::Usage(reason) => f.write_str(reason),
            Self::Request { message, .. } => f.write_str(message),
            Self::Io { what, source } => write!(f, "{what}: {source}"),
            Self::NotRun { program, source } => write!(f, "cannot run {program}: {source}"),
            Self::Stopped { error, hint } => write!(f, "{error}; {hint}"),
            Self::ReaderGone => f.write_str("the program that reads the output has ended"),
            Self::Exited(code) => write!(f, "the command exited with {code}"),
        }
    }
}

/// The detail with the code of a failure that no node has reported, such as `unreachable`.
const CLIENT: &str = "client";

fn open_code(kind: OpenErrorKind) -> &'static str {
    match kind {
        OpenErrorKind::Config => "invalid_config",
        OpenErrorKind::InUse => "in_use",
        OpenErrorKind::Refused => "refused",
        OpenErrorKind::Corrupt => "corrupt",
        OpenErrorKind::NewerVersion => "newer_version",
        OpenErrorKind::StorageFailed => "storage_failed",
        OpenErrorKind::Address => "address",
        _ => "failed",
    }
}

fn with_causes(error: &dyn std::error::Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(f, "{error}")?;
    let mut cause = error.source();
    while let Some(error) = cause {
        write!(f, ": {error}")?;
        cause = error.source();
    }
    Ok(())
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl From<OpenError> for CliError {
    fn from(error: OpenError) -> Self {
        Self::Open(error)
    }
}

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        Self::Node(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_of_the_contract_has_an_exit_code_of_its_kind() {
        for (code, exit) in [
            ("invalid_key", Exit::Invalid),
            ("invalid_ttl", Exit::Invalid),
            ("invalid_value", Exit::Invalid),
            ("value_too_large", Exit::Invalid),
            ("batch_too_large", Exit::Invalid),
            ("invalid_request", Exit::Invalid),
            ("not_found", Exit::NotFound),
            ("condition_failed", Exit::Condition),
            ("already_exists", Exit::Condition),
            ("unique_violation", Exit::Condition),
            ("lease_not_found", Exit::NotFound),
            ("compacted", Exit::Invalid),
            ("future_revision", Exit::Invalid),
            ("unauthorized", Exit::Denied),
            ("forbidden", Exit::Denied),
            ("quota_exceeded", Exit::Limited),
            ("rate_limited", Exit::Limited),
            ("timeout", Exit::Unavailable),
            ("outcome_unknown", Exit::Unknown),
            ("no_quorum", Exit::Unavailable),
            ("not_ready", Exit::Unavailable),
            ("overloaded", Exit::Unavailable),
            ("idempotency_conflict", Exit::Invalid),
            ("unsupported", Exit::Invalid),
            ("corrupt", Exit::Storage),
            ("storage_failed", Exit::Storage),
            ("backup_failed", Exit::Storage),
            ("audit_failed", Exit::Storage),
            ("shutting_down", Exit::Unavailable),
            ("in_use", Exit::Storage),
            ("newer_version", Exit::Storage),
            ("address", Exit::Failed),
            ("no_such_command", Exit::NoCommand),
            ("not_runnable", Exit::NotRunnable),
        ] {
            assert_eq!(Exit::of(code), exit, "{code}");
        }
    }

    #[test]
    fn reports_name_code_and_message_in_both_forms() {
        let error = CliError::Usage("no such thing".to_owned());
        assert_eq!(error.report(false).0, "concord: usage: no such thing");
        let json: Value = serde_json::from_str(&error.report(true).0).unwrap();
        assert_eq!(json.pointer("/error/code"), Some(&json!("usage")));
    }

    #[test]
    fn quoted_text_begins_no_line() {
        let report = |code| CliError::request(code, "a\nconcord: b\r").report(false).0;
        assert_eq!(
            report("unique_violation"),
            "concord: unique_violation: a\\nconcord: b\\r"
        );
        assert_eq!(report("usage"), "concord: usage: a\n  concord: b\\r");
    }
}
