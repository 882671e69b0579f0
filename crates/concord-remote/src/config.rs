//! The settings of a remote handle.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::http::ClientTls;

/// Where the servers of a cluster are, and how a handle proves who it is.
#[derive(Clone)]
#[must_use]
pub struct RemoteConfig {
    pub(crate) endpoints: Vec<String>,
    pub(crate) token: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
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
            token_file: None,
            tls: ClientTls::default(),
            timeout: Duration::from_secs(10),
        }
    }

    /// Sets the secret of a token.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self.token_file = None;
        self
    }

    /// Takes the secret of a token from a file instead. After `unauthorized`, the handle reads the file again, and repeats
    /// the call if it has another secret. So the handle outlives the rotation of its token.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token_file = Some(path.into());
        self.token = None;
        self
    }

    /// Sets the authorities and the certificate of this client. Each new connection uses the present files.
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
