//! Sends the encoded calls of a handle, one for each HTTP request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use concord_core::Revision;
use concord_core::error::{Error, ErrorKind};
use concord_core::wire::Wire as _;

use crate::RemoteConfig;
use crate::http::{Client, ClientError, Download, Request};

/// What a call does, which decides whether it may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It changes nothing.
    Reads,
    /// The cluster applies it once, however often it arrives.
    WritesOnce,
    /// It is sent again only if the first attempt certainly had no effect.
    Writes,
}

/// The way to the servers of one cluster. Clones share it.
#[derive(Clone, Debug)]
pub struct Calls {
    client: Client,
    config: Option<Arc<RemoteConfig>>,
    revision: Arc<AtomicU64>,
    is_closed: Arc<AtomicBool>,
}

/// The further answers of a call that has opened a watch.
#[derive(Debug)]
pub struct Answers {
    download: Download,
    buffer: BytesMut,
}

/// A failure that no node has reported has the fact `client`, with the code of the [`ClientError`].
impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        let kind = match error.code() {
            "unreachable" => ErrorKind::NoQuorum,
            "invalid_config" => ErrorKind::InvalidRequest,
            code => ErrorKind::from_code(code).unwrap_or(ErrorKind::Unsupported),
        };
        Self::new(kind, error.to_string()).with("client", error.code().to_owned())
    }
}

impl Calls {
    /// Uses the endpoints, the credentials and the timeout of a client.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            config: None,
            revision: Arc::default(),
            is_closed: Arc::default(),
        }
    }

    /// Checks the settings. Does not connect yet.
    ///
    /// # Errors
    ///
    /// If an endpoint, a certificate or the token is unusable.
    pub fn connect(config: RemoteConfig) -> Result<Self, Error> {
        let client = Client::secured(
            &config.endpoints,
            config.timeout,
            &config.tls,
            config.token.as_deref(),
        )?;
        Ok(Self {
            config: Some(Arc::new(config)),
            ..Self::new(client)
        })
    }

    /// Returns the way to the same servers for another token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        let config = self
            .config
            .as_deref()
            .cloned()
            .unwrap_or_else(|| RemoteConfig::new(self.endpoints()));
        let other =
            Self::connect(config.clone().token(token)).or_else(|_| Self::connect(config.token("invalid")));
        other.expect("the settings were accepted before")
    }

    /// Returns the endpoints.
    pub fn endpoints(&self) -> &[String] {
        self.client.endpoints()
    }

    /// Returns the default timeout of a call.
    pub fn timeout(&self) -> Duration {
        self.client.timeout()
    }

    /// Returns the newest revision that a server has reported.
    pub fn revision(&self) -> Revision {
        Revision::new(self.revision.load(Ordering::Relaxed))
    }

    /// Ends all calls. Later ones fail with `shutting_down`.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Calls::close`] was called.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Returns random bytes for an id.
    ///
    /// # Errors
    ///
    /// `unsupported` if the system has none.
    pub fn random<const SIZE: usize>(&self) -> Result<[u8; SIZE], Error> {
        let mut bytes = [0; SIZE];
        getrandom::fill(&mut bytes)
            .map_err(|_| Error::new(ErrorKind::Unsupported, "the system provides no random bytes"))?;
        Ok(bytes)
    }

    fn request(&self, call: Bytes, effect: Effect) -> Result<Request, Error> {
        if self.is_closed() {
            return Err(Error::new(ErrorKind::ShuttingDown, "the handle was shut down"));
        }
        let request = match effect {
            Effect::Reads => Request::fetch(PATH),
            Effect::WritesOnce => Request::post(PATH).harmless(),
            Effect::Writes => Request::post(PATH),
        };
        Ok(request.timed().body("application/octet-stream", call))
    }

    /// Sends a call, and returns its answer.
    ///
    /// # Errors
    ///
    /// The error of the node, or why none has answered. Only `outcome_unknown` may have written.
    pub async fn call(&self, call: Bytes, effect: Effect, timeout: Duration) -> Result<Bytes, Error> {
        let answer = self
            .client
            .with_timeout(timeout)
            .send(&self.request(call, effect)?)
            .await?;
        self.revision
            .fetch_max(answer.revision().get(), Ordering::Relaxed);
        frame(&answer.body.slice(answer.body.len().min(4)..))
    }

    /// Sends a call that opens a watch, and returns its first answer and the further ones.
    ///
    /// # Errors
    ///
    /// Those of [`Calls::call`].
    pub async fn open(&self, call: Bytes, timeout: Duration) -> Result<(Bytes, Answers), Error> {
        let download = self
            .client
            .with_timeout(timeout)
            .download(&self.request(call, Effect::Reads)?)
            .await?;
        let mut answers = Answers {
            download,
            buffer: BytesMut::new(),
        };
        Ok((answers.next(timeout).await?, answers))
    }
}

impl Answers {
    /// Returns the next answer. Dropping the future early loses nothing.
    ///
    /// # Errors
    ///
    /// The error that has ended the watch; `not_ready` if the connection has ended or was silent for `silence`.
    pub async fn next(&mut self, silence: Duration) -> Result<Bytes, Error> {
        loop {
            if let Some(length) = self
                .buffer
                .first_chunk()
                .map(|length| u32::from_le_bytes(*length) as usize)
                && self.buffer.len() >= 4 + length
            {
                self.buffer.advance(4);
                return frame(&self.buffer.split_to(length).freeze());
            }
            match tokio::time::timeout(silence, self.download.chunk()).await {
                Ok(Ok(Some(chunk))) => self.buffer.extend_from_slice(&chunk),
                Ok(Ok(None) | Err(_)) | Err(_) => {
                    return Err(Error::new(ErrorKind::NotReady, "the server has stopped sending"));
                }
            }
        }
    }
}

const PATH: &str = "/api/v1/calls";

fn frame(bytes: &Bytes) -> Result<Bytes, Error> {
    Result::from_wire(bytes).map_err(|error| Error::new(ErrorKind::OutcomeUnknown, error.to_string()))?
}
