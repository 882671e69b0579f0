//! The login with a name and a password.

use serde::{Deserialize, Serialize};

/// The path of the route.
pub const PATH: &str = "/api/v1/login";

/// A login.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct LoginAnswer {
    /// The token for further requests. Null if the node needs none: it has then not checked the password.
    pub token: Option<String>,
    /// How long the token is valid, in milliseconds. A request in the second half of that time renews it.
    pub ttl_ms: u64,
}

impl LoginAnswer {
    /// Creates the answer.
    #[must_use]
    pub const fn new(token: Option<String>, ttl_ms: u64) -> Self {
        Self { token, ttl_ms }
    }
}

/// Does not show the token.
impl std::fmt::Debug for LoginAnswer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut text = f.debug_struct("LoginAnswer");
        text.field("ttl_ms", &self.ttl_ms).finish_non_exhaustive()
    }
}
