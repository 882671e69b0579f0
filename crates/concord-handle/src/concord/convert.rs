//! Conversion of values and of times to live.

use std::time::Duration;

use concord_core::command::Lifetime;
use concord_core::ids::{LeaseId, Millis};
use concord_core::limits;
use concord_core::value::Value;

use crate::error::{Error, ErrorKind};

/// A type that can be stored as a value: text, bytes and documents. JSON values and whole numbers are stored as
/// documents. For other types of your program, use [`crate::Doc`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored as it is",
    label = "neither text, bytes, a whole number, a `Document` nor a `serde_json::Value`",
    note = "to store anything that serde can write, use `Doc(&value)`, or `put_doc(key, &value)` instead of `put`"
)]
pub trait IntoValue {
    /// Returns the value to store.
    ///
    /// # Errors
    ///
    /// `invalid_value` if it cannot be stored without loss.
    fn into_value(self) -> Result<Value, Error>;
}

impl<T: concord_value::IntoValue> IntoValue for T {
    fn into_value(self) -> Result<Value, Error> {
        Ok(concord_value::IntoValue::into_value(self)?)
    }
}

/// Returns the lifetime of a key: it has a time to live or a lease, not both (D-V3-7).
pub(super) fn lifetime(
    ttl: Result<Option<Millis>, Error>,
    lease: Option<LeaseId>,
) -> Result<Lifetime, Error> {
    match (ttl?, lease) {
        (Some(_), Some(_)) => Err(Error::invalid_request("a key has a ttl or a lease, not both")),
        (ttl, None) => Ok(ttl.into()),
        (None, Some(lease)) => Ok(Lifetime::Lease(lease)),
    }
}

/// Converts a time to live to whole milliseconds. Less than one millisecond is an error, because it would be rounded
/// to no limit at all.
pub fn ttl_millis(ttl: Duration) -> Result<Millis, Error> {
    let millis = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    if millis == 0 || millis > limits::TTL_MS_MAX {
        let message = format!("ttl is {millis} ms, must be 1 to {}", limits::TTL_MS_MAX);
        return Err(Error::new(ErrorKind::InvalidTtl, message)
            .with("ttl_ms", millis)
            .with("ttl_ms_max", limits::TTL_MS_MAX));
    }
    Ok(Millis::new(millis))
}
