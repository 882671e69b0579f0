//! Types that exist only in the OpenAPI document. They describe fields that the server parses itself.

use serde::Serialize;

/// A duration: whole seconds, or a text such as "1h30m" or "500ms".
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
#[schema(as = Duration)]
#[serde(untagged)]
pub enum DurationBody {
    /// Whole seconds.
    Seconds(u64),
    /// Numbers with units of `w d h m s ms`.
    Text(String),
}

/// Values for names in expressions, such as `{"owner": "ada"}` for `value.owner == owner`. A value is null, a boolean,
/// a number, a string or an array of these. Every name must be used.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
#[schema(as = ExpressionParams)]
pub struct ParamsBody(pub std::collections::BTreeMap<String, serde_json::Value>);
