//! Successful responses: `{"status":"ok","data":...}`.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

/// The form of every successful response.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Ok))]
pub struct OkBody<T> {
    /// Always `ok`.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub status: Cow<'static, str>,
    /// The content of the response.
    pub data: T,
}

impl<T> OkBody<T> {
    /// Creates a response with this content.
    pub const fn new(data: T) -> Self {
        Self {
            status: Cow::Borrowed("ok"),
            data,
        }
    }
}
