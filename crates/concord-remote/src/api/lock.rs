//! Requests for locks.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The parameters for acquiring a lock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct AcquireBody {
    /// An existing lease of the caller, used instead of a new one. With the header `X-Concord-Stay-Queued`, the
    /// caller keeps its place in the queue when `wait` is over, and continues there if it sends the request again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// A text about the holder that other clients can read.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// The TTL of the lease that is created for the holder: whole seconds, or a text such as "30s". Default: 10 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<crate::api::schema::DurationBody>))]
    pub ttl: Option<Box<RawValue>>,
    /// The maximum time to wait for the lock, such as "30s", up to "10m". Without it, the request does not wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
}

/// A lock or an election that the caller holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct HeldBody {
    /// The name.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub name: String,
    /// The key that represents the holder. It exists with this `create_revision` as long as the holder holds the
    /// name.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub key: String,
    /// The fencing token, greater than that of every earlier holder. It is the key's `create_revision`.
    pub token: u64,
    /// The lease of the holder. Renew it to stay the holder, and name it to release.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub lease: u64,
    /// The TTL of the lease in milliseconds, counted from each renewal.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub ttl_ms: u64,
    /// When the lease expires if it is not renewed, in milliseconds since 1970 by the cluster's clock.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub expires_at: u64,
}
