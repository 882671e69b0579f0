//! One attempt of a call on one server. Retries and failover are above this trait, and HTTP is below it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::Revision;
use concord_core::error::{Error, ErrorKind};
use futures::stream::BoxStream;

use crate::error::ClientError;

/// Carries calls to the servers of a cluster. A simulator replaces it: see [`Calls::over`](crate::Calls::over).
pub trait Link: fmt::Debug + Send + Sync + 'static {
    /// Sends a call. The first item is its answer, and a watch has further ones. Dropping the stream cancels the call.
    ///
    /// If the call may have reached a node, a failure is [`ClientError::Unknown`] or the end of the stream.
    fn send(&self, attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>>;

    /// Returns what an error calls the other side, if the link knows more than the name of the endpoint.
    fn peer(&self) -> Option<String> {
        None
    }

    /// Fills `bytes` with random numbers.
    ///
    /// # Errors
    ///
    /// `unsupported` if the system has none.
    fn random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        system_random(bytes)
    }
}

/// A call for one server.
#[derive(Clone)]
pub struct Attempt {
    /// The index of the endpoint.
    pub endpoint: usize,
    /// The token, if it is not that of the link.
    pub token: Option<Arc<str>>,
    /// The encoded call. An empty one only asks whether the server answers.
    pub call: Bytes,
    /// How long the node may work on the call. The client waits longer.
    pub timeout: Duration,
    /// Whether the call may change data.
    pub is_write: bool,
    /// Whether the call opens a watch.
    pub is_watch: bool,
}

/// What a node has answered.
#[derive(Clone)]
pub struct Delivery {
    /// The revision of the node.
    pub revision: Revision,
    /// The encoded result, or the error.
    pub answer: Result<Bytes, Error>,
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempt")
            .field("endpoint", &self.endpoint)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

pub(crate) fn system_random(bytes: &mut [u8]) -> Result<(), Error> {
    getrandom::fill(bytes)
        .map_err(|_| Error::new(ErrorKind::Unsupported, "the system provides no random bytes"))
}

/// Counts how often the token in the file of a client has changed.
pub(crate) type TokenVersion = u64;
