//! Errors: `{"status":"error","error":{"code":...,"message":...,"details":{...}}}`.

use std::borrow::Cow;

use concord_core::error::{Detail, Error, ErrorKind};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::api::record::RecordBody;

/// An error.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Error))]
pub struct ErrorBody<'a, D = ErrorDetails> {
    /// Always `error`.
    pub status: Cow<'static, str>,
    /// The content of the error.
    #[cfg_attr(feature = "schema", schema(value_type = ErrorPart))]
    pub error: ErrorPart<'a, D>,
}

/// The content of an error.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ErrorPart<'a, D = ErrorDetails> {
    /// The error code, such as `not_found`. Codes are stable.
    pub code: Cow<'a, str>,
    /// A description for people. It can change.
    pub message: Cow<'a, str>,
    /// Details about the error, by name.
    #[cfg_attr(feature = "schema", schema(value_type = ErrorDetails))]
    pub details: D,
}

/// Details about an error. Some errors have further fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ErrorDetails {
    /// Whether the request may have written something. `false` guarantees that it wrote nothing.
    pub may_have_written: bool,
    /// Whether the same request may succeed later, and is safe to send again.
    pub retryable: bool,
    /// What the caller can do about the error.
    pub advice: Cow<'static, str>,
}

impl<'a, D> ErrorBody<'a, D> {
    /// The `status` of an error.
    pub(crate) const STATUS: &'static str = "error";

    /// Creates an error.
    pub const fn new(error: ErrorPart<'a, D>) -> Self {
        Self {
            status: Cow::Borrowed(Self::STATUS),
            error,
        }
    }
}

impl ErrorDetails {
    /// Returns all details of an error: those of this type, and its further fields.
    pub fn of(error: &Error, advice: &'static str) -> impl Serialize {
        let common = Self {
            may_have_written: error.may_have_written(),
            retryable: error.kind().is_retryable(),
            advice: advice.into(),
        };
        let further = Further(error);
        AllDetails { common, further }
    }

    /// Returns the usual advice for an error. A request that has stopped early can continue.
    pub fn advice(error: &Error) -> &'static str {
        if error.details().any(|(name, _)| name == "cursor") {
            return "send the request again with this cursor to continue, or narrow it";
        }
        // An earlier attempt was refused under this id. The request itself may be correct.
        if error.details().any(|(name, _)| name == "write_id") {
            return "send the same request with a new write id";
        }
        // The usual advice for a timeout says that nothing was written.
        if error.kind() == ErrorKind::Timeout && error.may_have_written() {
            return "try again, or allow more time; an earlier step of the request has written";
        }
        error.kind().advice()
    }

    /// Returns the HTTP status of an error code.
    pub fn http_status(kind: ErrorKind) -> u16 {
        match kind {
            ErrorKind::InvalidKey
            | ErrorKind::InvalidTtl
            | ErrorKind::InvalidRequest
            | ErrorKind::Unsupported => 400,
            ErrorKind::Unauthorized => 401,
            ErrorKind::Forbidden => 403,
            ErrorKind::NotFound | ErrorKind::LeaseNotFound => 404,
            ErrorKind::AlreadyExists
            | ErrorKind::UniqueViolation
            | ErrorKind::IdempotencyConflict
            | ErrorKind::Compacted
            | ErrorKind::FutureRevision => 409,
            ErrorKind::ConditionFailed => 412,
            ErrorKind::ValueTooLarge | ErrorKind::BatchTooLarge => 413,
            ErrorKind::InvalidValue => 422,
            ErrorKind::RateLimited => 429,
            ErrorKind::Timeout
            | ErrorKind::NoQuorum
            | ErrorKind::NotReady
            | ErrorKind::Overloaded
            | ErrorKind::ShuttingDown
            | ErrorKind::StorageFailed => 503,
            // Never 408: browsers repeat such a request automatically, even if it writes.
            ErrorKind::OutcomeUnknown => 504,
            ErrorKind::QuotaExceeded => 507,
            ErrorKind::Corrupt | ErrorKind::BackupFailed | ErrorKind::AuditFailed | _ => 500,
        }
    }
}

#[derive(Serialize)]
struct AllDetails<'a> {
    #[serde(flatten)]
    common: ErrorDetails,
    #[serde(flatten)]
    further: Further<'a>,
}

struct Further<'a>(&'a Error);

impl Serialize for Further<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (name, detail) in self.0.details() {
            match detail {
                Detail::Number(number) => map.serialize_entry(name, number)?,
                Detail::Text(text) => map.serialize_entry(name, text)?,
                _ => map.serialize_entry(name, &detail.to_string())?,
            }
        }
        if self.0.kind() == ErrorKind::ConditionFailed {
            map.serialize_entry("current", &self.0.current_record().map(RecordBody::new))?;
        }
        map.end()
    }
}
