//! The settings of a remote handle.

use std::fmt;
use std::time::Duration;

use crate::http::ClientTls;

/// Where the servers of a cluster are, and how a handle proves who it is.
#[derive(Clone)]
#[must_use]
pub struct RemoteConfig {
    pub(crate) endpoints: Vec<String>,
    pub(crate) token: Option<String>,
    pub(crate) tls: ClientTls,
    pub(crate) timeout: Duration,
}

impl RemoteConfig {
    /// Creates the settings for these endpoints, without a token and with the default timeout.
    pub fn new(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self {
            endpoints: endpoints
                .into_iter()
                .map(|text| text.as_ref().to_owned())
                .collect(),
            token: None,
            tls: ClientTls::default(),
            timeout: Duration::from_secs(10),
        }
    }

    /// Sets the secret of a token.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// Sets the authorities and the certificate of this client.
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.tls = tls;
        self
    }

    /// Sets the default timeout of an operation, with all its attempts.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl fmt::Debug for RemoteConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteConfig")
            .field("endpoints", &self.endpoints)
            .finish_non_exhaustive()
    }
}
