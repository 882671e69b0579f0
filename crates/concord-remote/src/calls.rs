//! Sends the encoded calls of a handle, and repeats them as their effect allows.
//!
//! This code uses only the clock of Tokio and its [`Link`], so a simulator runs it deterministically.

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_core::Revision;
use concord_core::error::{Error, ErrorKind};
use concord_core::opaque::Opaque;
use concord_core::options::{REQUEST_TIMEOUT, REQUEST_TIMEOUT_MAX};
use futures::stream::{BoxStream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::endpoint_order::EndpointOrder;
use crate::failover::{Failover, Failure, TIMEOUT_MAX, WAY_MAX, node_timeout, sending};
use crate::link::TokenVersion;
use crate::observed::Observed;
use crate::socket::SocketLink;
use crate::{Attempt, ClientError, Delivery, Link};
#[cfg(feature = "http")]
use crate::{
    RemoteConfig,
    http::{Client, HttpLink, Prompt, Step},
};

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
#[derive(Clone)]
pub struct Calls {
    shared: Arc<Opaque<Shared>>,
    token: Option<Arc<str>>,
}

struct Shared {
    link: Arc<dyn Link>,
    /// The same link, if it is that of HTTP.
    #[cfg(feature = "http")]
    http: Option<Arc<HttpLink>>,
    endpoints: Vec<String>,
    order: Arc<EndpointOrder>,
    timeout: Duration,
    observed: Arc<Observed>,
    is_closed: AtomicBool,
    closing: Notify,
}

/// The further answers of a call that has opened a watch.
pub struct Answers {
    shared: Arc<Opaque<Shared>>,
    endpoint: usize,
    deliveries: Deliveries,
    /// [`Calls::cluster_changes`] before the watch was opened.
    cluster_changes: u64,
    token_version: Option<TokenVersion>,
}

/// The shortest timeout of a call that waits without a timer at first.
#[cfg(feature = "http")]
const PROMPT_TIMEOUT_MIN: Duration = Duration::from_secs(1);

type Deliveries = BoxStream<'static, Result<Delivery, ClientError>>;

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
    #[cfg(feature = "http")]
    pub fn new(client: Client) -> Self {
        let (endpoints, timeout, order) = (client.endpoints().to_vec(), client.timeout(), client.order());
        let link = Arc::new(HttpLink::new(client));
        Self::of(Shared {
            http: Some(Arc::clone(&link)),
            observed: link.observed(),
            order,
            ..Shared::new(link, endpoints, timeout)
        })
    }

    /// Checks the settings. Does not connect yet, and needs no runtime.
    ///
    /// # Errors
    ///
    /// If an endpoint, a certificate or the token is unusable.
    #[cfg(feature = "http")]
    pub fn connect(config: RemoteConfig) -> Result<Self, Error> {
        let RemoteConfig {
            endpoints,
            token,
            token_file,
            tls,
            timeout,
        } = config;
        let Some(path) = token_file else {
            return Ok(Self::new(Client::secured(
                endpoints,
                timeout,
                &tls,
                token.as_deref(),
            )?));
        };
        let unusable = |reason: String| Error::invalid_request(format!("{} {reason}", path.display()));
        let token = concord_input::secret::read_credential(&path);
        let token = token.map_err(|error| unusable(format!("cannot be read: {error}")))?;
        if token.is_empty() {
            return Err(unusable("has no token".to_owned()));
        }
        let client = Client::secured(endpoints, timeout, &tls, Some(token.as_str()))?;
        Ok(Self::new(client.with_token_file(&path)))
    }

    /// Sends the calls over another link than HTTP. The endpoints are only names for errors.
    pub fn over(link: Arc<dyn Link>, endpoints: Vec<String>, timeout: Duration) -> Self {
        Self::of(Shared::new(link, endpoints, timeout))
    }

    /// Sends the calls over a socket that has answered before. So they outlast the time without a connection.
    pub fn over_socket(link: SocketLink, name: String, timeout: Duration) -> Self {
        let shared = Shared {
            observed: link.observed(),
            ..Shared::new(Arc::new(link), vec![name], timeout)
        };
        shared.order.answered(0);
        Self::of(shared)
    }

    fn of(shared: Shared) -> Self {
        let shared = Arc::new(Opaque::from(shared));
        Self { shared, token: None }
    }

    /// Returns the same connections for another token. If the token is invalid, each call fails with `unauthorized`.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            token: Some(token.into()),
        }
    }

    /// Returns calls with the same token over another socket.
    #[doc(hidden)]
    #[must_use]
    pub fn over_other_socket(&self, link: SocketLink) -> Self {
        let name = self.endpoints().first().cloned().unwrap_or_default();
        Self {
            token: self.token.clone(),
            ..Self::over_socket(link, name, self.timeout())
        }
    }

    /// Returns whether the calls go over HTTP, where each runtime has connections of its own.
    #[doc(hidden)]
    pub fn is_http(&self) -> bool {
        #[cfg(feature = "http")]
        return self.shared.http.is_some();
        #[cfg(not(feature = "http"))]
        return false;
    }

    /// Returns the endpoints.
    pub fn endpoints(&self) -> &[String] {
        &self.shared.endpoints
    }

    /// Returns the default timeout of a call.
    pub fn timeout(&self) -> Duration {
        self.shared.timeout
    }

    /// Returns the newest revision that a server has reported.
    pub fn revision(&self) -> Revision {
        self.shared.observed.revision()
    }

    /// Records the revision of a commit. A follower that has answered it may report an older one.
    #[doc(hidden)]
    pub fn saw_commit(&self, revision: Revision) {
        self.shared.observed.saw(revision);
    }

    /// Returns how often another cluster has begun to answer at the endpoints. Revisions are comparable only while
    /// this number stays the same.
    pub fn cluster_changes(&self) -> u64 {
        self.shared.observed.changes()
    }

    /// Checks that [`Calls::cluster_changes`] is still `changes`.
    ///
    /// # Errors
    ///
    /// `future_revision` with the `reason` `other_cluster`.
    pub fn check_cluster(&self, changes: u64) -> Result<(), Error> {
        match self.cluster_changes() == changes {
            true => Ok(()),
            false => Err(self.shared.observed.other_cluster()),
        }
    }

    /// Returns the id of the cluster that has answered last. `None` before the first answer.
    #[doc(hidden)]
    pub fn cluster_id(&self) -> Option<u128> {
        self.shared.observed.cluster_id()
    }

    /// Returns whether `other` uses the same connections, with any token.
    #[doc(hidden)]
    pub fn shares_connections(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Returns whether `other` uses the same connections with the same token.
    pub fn is_same_caller(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared) && self.token == other.token
    }

    /// Ends all calls and watches with `shutting_down`, also later ones and those of other tokens. A write that was
    /// sent ends with `outcome_unknown`.
    pub fn close(&self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        self.shared.closing.notify_waiters();
    }

    /// Returns whether [`Calls::close`] was called.
    pub fn is_closed(&self) -> bool {
        self.shared.is_closed.load(Ordering::SeqCst)
    }

    /// Returns random bytes for an id.
    ///
    /// # Errors
    ///
    /// `unsupported` if the system has none.
    pub fn random<const SIZE: usize>(&self) -> Result<[u8; SIZE], Error> {
        let mut bytes = [0; SIZE];
        self.shared.link.random(&mut bytes).map(|()| bytes)
    }

    /// Sends a call, and returns its answer. While the cluster is unavailable, it tries again until the timeout.
    ///
    /// # Errors
    ///
    /// The error of the node, or why none has answered. Only `outcome_unknown` may have written.
    pub async fn call(&self, call: Bytes, effect: Effect, timeout: Duration) -> Result<Bytes, Error> {
        let began = Instant::now();
        #[cfg(feature = "http")]
        let token_version = self.token_version();
        // Most calls succeed on the last endpoint within a moment. Their timers and failover would cost more than the rest.
        #[cfg(feature = "http")]
        let sent = match self.send_prompt(&call, effect, timeout, began) {
            Some((at, prompt)) => match prompt.await {
                Ok(Step::Done(Ok(Delivery {
                    revision,
                    answer: Ok(answer),
                }))) => {
                    self.shared.observed.saw(revision);
                    return Ok(answer);
                }
                step => Some((at, (Step::deliveries(step.ok()), token_version))),
            },
            None => None,
        };
        #[cfg(not(feature = "http"))]
        let sent = None;
        if sent.is_none()
            && effect == Effect::Writes
            && self.endpoints().len() > 1
            && !self.shared.order.is_known()
        {
            // A call that goes to only one node must not go to a silent one. It reports any failure itself.
            let _ = Box::pin(self.send(Bytes::new(), Effect::Reads, timeout / 2, false, None)).await;
        }
        let left = timeout.saturating_sub(began.elapsed());
        Ok(Box::pin(self.send(call, effect, left, false, sent)).await?.0)
    }

    /// Begins the first attempt of a call, if the link will report on it within a moment.
    #[cfg(feature = "http")]
    fn send_prompt(
        &self,
        call: &Bytes,
        effect: Effect,
        timeout: Duration,
        now: Instant,
    ) -> Option<(usize, Prompt)> {
        if timeout < PROMPT_TIMEOUT_MIN || self.is_closed() {
            return None;
        }
        let (link, at) = (self.shared.http.as_ref()?, self.shared.order.first()?);
        let attempt = self.attempt(at, call, effect, patience(call, effect, timeout));
        Some((at, link.send_prompt(attempt, now)?))
    }

    /// Returns the version of the token that the next attempt sends. `None` if no file can renew that token.
    fn token_version(&self) -> Option<TokenVersion> {
        #[cfg(feature = "http")]
        if let (Some(http), None) = (&self.shared.http, &self.token) {
            return Some(http.client().token_version());
        }
        None
    }

    fn attempt(&self, endpoint: usize, call: &Bytes, effect: Effect, patience: Duration) -> Attempt {
        Attempt {
            endpoint,
            token: self.token.clone(),
            call: call.clone(),
            timeout: node_timeout(patience),
            is_write: effect != Effect::Reads,
            is_watch: false,
        }
    }

    /// Sends a call that opens a watch, and returns its first answer and the further ones.
    ///
    /// # Errors
    ///
    /// Those of [`Calls::call`].
    pub async fn open(&self, call: Bytes, timeout: Duration) -> Result<(Bytes, Answers), Error> {
        let cluster_changes = self.cluster_changes();
        let token_version = self.token_version();
        let (first, endpoint, deliveries) = self.send(call, Effect::Reads, timeout, true, None).await?;
        let shared = Arc::clone(&self.shared);
        Ok((
            first,
            Answers {
                shared,
                endpoint,
                deliveries,
                cluster_changes,
                token_version,
            },
        ))
    }

    /// Tries a call until it has an answer. `sent` is a first attempt that has begun, with its endpoint.
    async fn send(
        &self,
        call: Bytes,
        effect: Effect,
        timeout: Duration,
        is_watch: bool,
        sent: Option<(usize, (Deliveries, Option<TokenVersion>))>,
    ) -> Result<(Bytes, usize, Deliveries), Error> {
        let failover = &Failover {
            is_write: effect != Effect::Reads,
            is_repeatable: effect != Effect::Writes,
            outlasts: !call.is_empty(),
            waits: Duration::ZERO,
            body_bytes: call.len(),
            timeout,
            deadline: Instant::now() + timeout.min(TIMEOUT_MAX),
        };
        let (first, sent) = sent.unzip();
        // The attempts that may have been applied.
        let open = &AtomicUsize::new(usize::from(first.is_some()));
        let (sent, call) = (&Mutex::new(sent), &call);
        let attempt = |endpoint| async move {
            loop {
                let patience = patience(call, effect, failover.left());
                let sent = sent.lock().take();
                let (mut deliveries, token_version) = sent.unwrap_or_else(|| {
                    open.fetch_add(1, Ordering::Relaxed);
                    let token_version = self.token_version();
                    let attempt = Attempt {
                        is_watch,
                        ..self.attempt(endpoint, call, effect, patience)
                    };
                    (self.shared.link.send(attempt), token_version)
                });
                let next = self
                    .shared
                    .next(endpoint, &mut deliveries, patience, failover.is_write);
                let failure = match next.await {
                    Ok(answer) => return Ok((answer, endpoint, deliveries)),
                    Err(failure) => failure,
                };
                if !failure.error.may_have_happened() {
                    open.fetch_sub(1, Ordering::Relaxed);
                }
                if failover.left().is_zero() || !self.shared.has_newer_token(&failure.error, token_version) {
                    return Err(failure);
                }
            }
        };
        tokio::select! {
            biased;
            closed = self.shared.closed() => Err(match failover.is_write && open.load(Ordering::Relaxed) > 0 {
                true => Error::new(ErrorKind::OutcomeUnknown, "the handle was shut down, the write may have been applied"),
                false => closed,
            }),
            outcome = failover.run(&self.shared.order, first, attempt) => {
                outcome.map_err(|failure| failure.reported.unwrap_or_else(|| failure.error.into()))
            }
        }
    }
}

/// Returns how long one attempt may take, if the call has so much time left.
fn patience(call: &Bytes, effect: Effect, left: Duration) -> Duration {
    // A write is cheap to repeat, so it leaves a dead connection early. Other calls may need all their time.
    let longest = match effect {
        Effect::WritesOnce => REQUEST_TIMEOUT + sending(call.len()),
        Effect::Reads | Effect::Writes => REQUEST_TIMEOUT_MAX,
    };
    left.min(longest + WAY_MAX)
}

impl Shared {
    fn new(link: Arc<dyn Link>, endpoints: Vec<String>, timeout: Duration) -> Self {
        Self {
            link,
            #[cfg(feature = "http")]
            http: None,
            order: Arc::new(EndpointOrder::of(endpoints.len())),
            endpoints,
            timeout,
            observed: Arc::default(),
            is_closed: AtomicBool::default(),
            closing: Notify::new(),
        }
    }

    /// Returns whether `error` refuses a token that its file no longer has.
    #[cfg(feature = "http")]
    fn has_newer_token(&self, error: &ClientError, sent: Option<TokenVersion>) -> bool {
        let mut both = self.http.iter().zip(sent);
        both.any(|(http, sent)| http.client().has_newer_token(error, sent))
    }

    #[cfg(not(feature = "http"))]
    const fn has_newer_token(&self, _: &ClientError, _: Option<TokenVersion>) -> bool {
        false
    }

    /// Completes when the handle is closed.
    async fn closed(&self) -> Error {
        let closing = self.closing.notified();
        if !self.is_closed.load(Ordering::SeqCst) {
            closing.await;
        }
        Error::new(ErrorKind::ShuttingDown, "the handle was shut down")
    }

    /// Waits for the next answer of an attempt. If the server cannot serve, later attempts use new connections: a load
    /// balancer chooses the node only when a connection opens.
    async fn next(
        &self,
        at: usize,
        deliveries: &mut Deliveries,
        timeout: Duration,
        is_write: bool,
    ) -> Result<Bytes, Failure> {
        let answer = self.receive(at, deliveries, timeout, is_write).await;
        #[cfg(feature = "http")]
        if let (Err(failure), Some(http)) = (&answer, &self.http)
            && failure.error.is_of_server()
        {
            http.disconnect(at);
        }
        answer
    }

    async fn receive(
        &self,
        at: usize,
        deliveries: &mut Deliveries,
        patience: Duration,
        is_write: bool,
    ) -> Result<Bytes, Failure> {
        let named = || self.endpoints.get(at).cloned().unwrap_or_default();
        let endpoint = || self.link.peer().unwrap_or_else(named);
        let reason = match tokio::time::timeout(patience, deliveries.next()).await {
            Ok(Some(Ok(Delivery { revision, answer }))) => {
                self.observed.saw(revision);
                return answer.map_err(|reported| Failure {
                    error: ClientError::reported(endpoint(), &reported),
                    reported: Some(reported),
                });
            }
            Ok(Some(Err(ClientError::Unknown { reason, .. }))) => reason,
            // The endpoints have worked, so this is a failure of a proxy, and no wrong address. It has written nothing.
            Ok(Some(Err(ClientError::Garbled { status, .. }))) if self.order.is_known() => {
                let reason = format!("HTTP {status} from a gateway");
                return Err(ClientError::lost(&endpoint(), reason, false).into());
            }
            Ok(Some(Err(error))) => {
                return Err(Failure {
                    reported: error.as_reported(),
                    error,
                });
            }
            Ok(None) => "the connection was closed".to_owned(),
            Err(_) => "timed out".to_owned(),
        };
        Err(ClientError::lost(&endpoint(), reason, is_write).into())
    }
}

impl Answers {
    /// Returns the next answer. Dropping the future early loses nothing.
    ///
    /// # Errors
    ///
    /// The error that has ended the watch; `not_ready` if the connection has ended or was silent for `silence`, or if
    /// the token was renewed; that of [`Calls::check_cluster`].
    pub async fn next(&mut self, silence: Duration) -> Result<Bytes, Error> {
        let failure = tokio::select! {
            biased;
            closed = self.shared.closed() => return Err(closed),
            other = self.shared.observed.changed(self.cluster_changes) => return Err(other),
            answer = self.shared.next(self.endpoint, &mut self.deliveries, silence, false) => match answer {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            },
        };
        if failure.error.leaves_open() {
            self.shared.order.fell_silent(self.endpoint);
        }
        let stopped = || Error::new(ErrorKind::NotReady, failure.error.to_string());
        // The caller opens the watch again, and so sends the new token.
        if self.shared.has_newer_token(&failure.error, self.token_version) {
            return Err(stopped());
        }
        Err(failure.reported.unwrap_or_else(stopped))
    }
}

/// Does not show the token.
impl fmt::Debug for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calls")
            .field("endpoints", &self.endpoints())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Answers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answers").finish_non_exhaustive()
    }
}
