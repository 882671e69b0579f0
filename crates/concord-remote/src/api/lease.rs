//! Requests for leases.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A lease to grant.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GrantBody {
    /// The id of the lease. Without it, the cluster chooses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The time to live, counted from each renewal: whole seconds, or a text such as "1m30s".
    #[cfg_attr(feature = "schema", schema(value_type = crate::api::schema::DurationBody))]
    pub ttl: Box<RawValue>,
}

/// A lease.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Lease))]
pub struct LeaseBody {
    /// The id of the lease.
    pub id: u64,
    /// The time to live in milliseconds, counted from each renewal.
    pub ttl_ms: u64,
    /// When the lease expires if it is not renewed, in milliseconds since 1970 by the cluster's clock.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub expires_at: u64,
}
