//! Types that exist only in the OpenAPI document. They describe fields that the handlers parse themselves.

use serde::Serialize;
use utoipa::ToSchema;

/// A limit: a whole number, or "unlimited".
#[derive(Serialize, ToSchema)]
#[schema(as = Limit)]
#[serde(untagged)]
#[expect(dead_code, reason = "read by the document only")]
pub(crate) enum LimitBody {
    /// The limit.
    Number(u64),
    /// `unlimited`: no limit.
    Unlimited(String),
}
