//! The handle of a running server or cluster. Its other methods are beside their builders.

use std::time::Duration;

use concord_core::key::Key;
use concord_remote::Calls;

use crate::error::{Error, ErrorKind};
use crate::http::{Client, Request};

/// The default timeout of a request with all its attempts.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a node that is not ready is asked again.
const READY_PAUSE: Duration = Duration::from_millis(50);

/// The shortest timeout of one question whether a node is ready.
const READY_PATIENCE_MIN: Duration = Duration::from_secs(1);

/// A running server or cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Concord {
    client: Client,
    handle: concord_handle::Concord,
}

impl Concord {
    /// Creates a client of the nodes at these addresses: `http://host:port`, or `host` for port 4000. Does not connect
    /// yet.
    ///
    /// # Errors
    ///
    /// `invalid_request` if the list is empty or an address is invalid.
    pub fn connect(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, Error> {
        Ok(Self::new(Client::new(endpoints, TIMEOUT)?))
    }

    /// Creates a handle for a client with its own token, certificates or timeout: see [`Client::secured`].
    pub fn new(client: Client) -> Self {
        let handle = Calls::new(client.clone()).into();
        Self { client, handle }
    }

    /// Returns the handle with all operations and recipes. It shares the connections, the token and the timeout.
    pub fn handle(&self) -> &concord_handle::Concord {
        &self.handle
    }

    /// Returns the HTTP client, for requests without a method here.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Waits until a node is ready to serve requests. This needs no token.
    ///
    /// # Errors
    ///
    /// The last error, if no node is ready within `timeout`.
    pub async fn wait_until_ready(&self, timeout: Duration) -> Result<(), Error> {
        let began = tokio::time::Instant::now();
        loop {
            let left = timeout.saturating_sub(began.elapsed()).max(READY_PATIENCE_MIN);
            let client = self.client.with_timeout(left.min(self.client.timeout()));
            let Err(error) = client.send(&Request::get("/api/v1/ready")).await else {
                return Ok(());
            };
            if began.elapsed() + READY_PAUSE >= timeout {
                return Err(error.into());
            }
            // A node sends no notification when it becomes ready, so it is polled.
            tokio::time::sleep(READY_PAUSE).await;
        }
    }
}

/// Checks a key. Release 0.2.0 had it in a URL, where two names have another meaning.
pub(crate) fn key_of(key: &str) -> Result<Key, concord_handle::Error> {
    if matches!(key, "." | "..") {
        let message = format!("the key `{key}` cannot be part of a URL: use a transaction");
        return Err(concord_handle::Error::new(ErrorKind::InvalidKey, message));
    }
    Ok(Key::copy_of(key.as_bytes())?)
}
