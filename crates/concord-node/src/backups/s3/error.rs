//! Converts errors of a bucket to messages that say what to do.

use std::error::Error as _;
use std::io;
use std::path::Path;

use concord_raft::StorageError;
use object_store::Error;
use object_store::client::{HttpError, HttpErrorKind};

/// The longest error name that is shown.
const CODE_BYTES_MAX: usize = 64;

/// The error names of S3 servers, and what to do about each.
const KNOWN: [(&str, io::ErrorKind, &str); 16] = {
    use io::ErrorKind::{InvalidData, NotFound, PermissionDenied, ResourceBusy, StorageFull, Unsupported};
    [
        ("PreconditionFailed", InvalidData, REPLACED),
        (
            "NoSuchBucket",
            NotFound,
            "the bucket does not exist: create it, or correct backup.s3.url",
        ),
        ("NoSuchKey", NotFound, "the object does not exist"),
        ("NoSuchUpload", NotFound, "another client removed the upload"),
        ("AccessDenied", PermissionDenied, DENIED),
        (
            "InvalidAccessKeyId",
            PermissionDenied,
            "the server does not know the access key: correct the credentials",
        ),
        (
            "SignatureDoesNotMatch",
            PermissionDenied,
            "the secret access key does not belong to the access key id",
        ),
        ("ExpiredToken", PermissionDenied, EXPIRED),
        ("InvalidToken", PermissionDenied, EXPIRED),
        (
            "RequestTimeTooSkewed",
            PermissionDenied,
            "the clocks of this machine and the server are minutes apart",
        ),
        ("AuthorizationHeaderMalformed", PermissionDenied, REGION),
        ("PermanentRedirect", io::ErrorKind::InvalidInput, REGION),
        ("SlowDown", ResourceBusy, BUSY),
        ("ServiceUnavailable", ResourceBusy, BUSY),
        (
            "NotImplemented",
            Unsupported,
            "the server does not support this request",
        ),
        ("QuotaExceeded", StorageFull, "the bucket is full"),
    ]
};
const DENIED: &str =
    "access denied: the keys are wrong, or lack permission to list, read, write and delete objects there";
const EXPIRED: &str = "the session token is invalid or has expired: renew the keys";
const REGION: &str = "the bucket is in another region: correct backup.s3.region";
const BUSY: &str = "the server is overloaded; several attempts failed";
const REPLACED: &str = "the object was replaced while it was read";
const UNREACHABLE: &str =
    "the server is unreachable, or connections broke several times: check backup.s3.endpoint and the network";
const NO_S3: &str = "the server does not answer as an S3 server does: check backup.s3.endpoint";
const NO_TLS: &str = "the server does not use TLS there: check the scheme and the port in backup.s3.endpoint";
const UNTRUSTED: &str = "the certificate of the server is not accepted: it must name the host in backup.s3.endpoint, \
     and come from an authority that this machine knows or that is in SSL_CERT_FILE";

/// Why this node has ended an operation itself.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum GaveUp {
    #[error("the node is stopping")]
    Stopping,
    #[error("no answer within {seconds} s")]
    NoAnswer { seconds: u64 },
    #[error("the upload was aborted")]
    Aborted,
}

impl From<GaveUp> for Error {
    fn from(reason: GaveUp) -> Self {
        Self::Generic {
            store: "S3",
            source: reason.into(),
        }
    }
}

/// Returns the error for a failed operation on the object at `path`.
pub(super) fn failed(action: &'static str, path: &Path, offset: u64, error: &Error) -> StorageError {
    StorageError::io(action, path, offset, explained(error))
}

pub(super) fn explained(error: &Error) -> io::Error {
    let message = chain(error);
    if let Some(code) = code(&message) {
        let known = KNOWN.iter().find(|(name, ..)| *name == code);
        let (kind, advice) = known.map_or(
            (io::ErrorKind::Other, "the server rejected the request"),
            |(_, kind, advice)| (*kind, *advice),
        );
        return io::Error::new(kind, format!("{advice} ({code})"));
    }
    // An answer to HEAD has no body, so it has no error name either. All others have one.
    let has_no_body = message.contains("performing HEAD ");
    let is_denied = matches!(
        error,
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. }
    );
    let (kind, advice) = if matches!(error, Error::Precondition { .. }) {
        (io::ErrorKind::InvalidData, REPLACED)
    } else if has_no_body && matches!(error, Error::NotFound { .. }) {
        (io::ErrorKind::NotFound, "the object or the bucket does not exist")
    } else if has_no_body && is_denied {
        (io::ErrorKind::PermissionDenied, DENIED)
    } else if let Some(status) = status(&message) {
        return io::Error::other(answered(status, has_no_body));
    } else if message.contains("redirect") {
        // A redirection without an address, as S3 sends it.
        (io::ErrorKind::InvalidInput, REGION)
    } else {
        return unexplained(error);
    };
    io::Error::new(kind, advice)
}

/// Returns the HTTP status of an answer that the library did not accept.
fn status(message: &str) -> Option<u16> {
    let (_, behind) = message.split_once("status code: ")?;
    behind.get(..3)?.parse().ok()
}

/// Explains an answer that has a status and no error name.
fn answered(status: u16, has_no_body: bool) -> String {
    let advice = match status {
        300..400 => " and refers to another address: check backup.s3.endpoint",
        500.. => " and gave no reason: check the server, and backup.s3.endpoint",
        _ if has_no_body => " and gave no reason: check the settings of backup.s3",
        _ => ", not as an S3 server does: check backup.s3.endpoint",
    };
    format!("the server answered {status}{advice}")
}

/// Returns the library's whole description of an error. It is never shown, because it contains the server's responses.
fn chain(error: &Error) -> String {
    let mut message = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        message.push('\n');
        message.push_str(&cause.to_string());
        source = cause.source();
    }
    message
}

/// Returns the error name that the server has sent.
fn code(message: &str) -> Option<&str> {
    let (_, behind) = message.split_once("<Code>")?;
    let (code, _) = behind.split_once("</Code>")?;
    let is_name = code.len() <= CODE_BYTES_MAX && code.chars().all(|c| c.is_ascii_alphanumeric());
    is_name.then_some(code)
}

/// Explains an error without an answer, or with one that is no S3. Adds the first cause, from the operating system or
/// the HTTP library.
fn unexplained(error: &Error) -> io::Error {
    let (mut cause, mut is_broken): (&dyn std::error::Error, _) = (error, false);
    while let Some(deeper) = cause.source() {
        cause = deeper;
        is_broken |= cause.downcast_ref::<HttpError>().is_some_and(breaks);
    }
    let message = cause.to_string();
    let (kind, advice) = match cause.downcast_ref::<GaveUp>() {
        Some(GaveUp::Stopping) => return io::Error::other(message),
        Some(GaveUp::NoAnswer { .. } | GaveUp::Aborted) => (io::ErrorKind::NotConnected, UNREACHABLE),
        None if message.contains("invalid peer certificate") => (io::ErrorKind::Other, UNTRUSTED),
        None if message.contains("InvalidContentType") => (io::ErrorKind::Other, NO_TLS),
        None if is_broken => (io::ErrorKind::NotConnected, UNREACHABLE),
        None => (io::ErrorKind::Other, NO_S3),
    };
    // A long text or one with markup is a response, not a cause.
    let is_cause = message.len() <= 4 * CODE_BYTES_MAX && !message.contains(['<', '{', '\n']);
    let detail = if is_cause {
        format!(" ({message})")
    } else {
        String::new()
    };
    io::Error::new(kind, format!("{advice}{detail}"))
}

/// Returns whether a connection could not be made, or broke.
fn breaks(error: &HttpError) -> bool {
    use HttpErrorKind::{Connect, Interrupted, Request, Timeout};
    matches!(error.kind(), Connect | Interrupted | Request | Timeout)
}
