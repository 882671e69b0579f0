//! The HTTP client: sends any request to the first node that accepts it.
//!
//! ```text
//!   Request ──> a node ── silent, no connection, or "nothing was written" ──> the next node
//!                 ├─ 2xx ──────────> Answer
//!                 └─ error code ───> ClientError::Refused
//! ```
//!
//! The cluster applies a write with an idempotency key ([`Request::idempotent`]) only once, so the client can retry it
//! until the outcome is known. The client sends a write without a key to the next node only if the first attempt
//! certainly had no effect. If the connection broke after the write was sent, the outcome is unknown, and the client
//! reports this. An answer that does not come from a Concord node says nothing about the request. The routes are in
//! `docs/reference/http-api.md`.

mod batches;
mod connection;
mod credentials;
mod download;
mod endpoint;
mod error;
mod exchange;
mod follow;
mod json;
mod request;
mod route;
mod send;
#[cfg(test)]
mod tests;
mod tls;
mod token_file;
mod upload;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_connect::dns::{LOOKUP_TIMEOUT, Resolver};
use concord_core::ids::Revision;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue};

pub(crate) use self::batches::{HttpLink, Prompt, Step};
use self::credentials::Credentials;
pub use self::download::Download;
pub use self::endpoint::shares_credentials;
pub use self::error::ClientError;
pub use self::follow::{Event, Follow};
pub use self::request::{Effect, Request, encode, key_path};
pub use self::tls::ClientTls;
use crate::api::OkBody;
use crate::api::header::REVISION;
use crate::endpoint_order::EndpointOrder;
use crate::failover::TIMEOUT_MAX;

/// The connection timeout, after which the client tries the next node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest answer that the client reads. It is larger than any page of the server.
const ANSWER_BYTES_MAX: usize = 256 << 20;
/// The default interval of progress notifications on a stream.
const WATCH_PROGRESS: Duration = Duration::from_secs(10);
/// Idle connections are closed after this time, earlier than by the node (`http.idle_timeout`). A request therefore
/// never uses a connection that the node is closing.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// An HTTP client of the nodes of one cluster. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    /// Creates another `http` with the same settings.
    build: Arc<dyn Fn() -> reqwest::Result<reqwest::Client> + Send + Sync>,
    /// The same settings for the route of calls, which has its own connections.
    connector: connection::Connector,
    resolver: Resolver,
    credentials: Credentials,
    /// The header `Authorization` for each endpoint whose address had a user.
    proxies: Arc<HashMap<String, HeaderValue>>,
    endpoints: Vec<String>,
    timeout: Duration,
    endpoint_order: Arc<EndpointOrder>,
}

/// A successful answer.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The endpoint that has answered.
    pub endpoint: String,
    /// The HTTP status, from 200 to 299.
    pub status: u16,
    /// The headers, including `x-concord-revision`.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Client {
    /// Creates a client of the nodes at these addresses. Each is `http://host:port` or `https://host:port`; `host:port`
    /// means `http://host:port`, and `host` means `host:4000`. `timeout` limits each request with all its attempts.
    /// Does not connect yet.
    ///
    /// # Errors
    ///
    /// If the list is empty or an address is invalid.
    pub fn new(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        Self::secured(endpoints, timeout, &ClientTls::default(), None)
    }

    /// Creates a client with its own authorities, certificate and token. With authorities or a certificate, `host:port`
    /// means `https://host:port`, and plaintext endpoints are rejected, because such a client must not trust arbitrary
    /// servers.
    ///
    /// # Errors
    ///
    /// Those of [`Client::new`], if a certificate file is unusable, or if the token has invalid characters.
    pub fn secured(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        timeout: Duration,
        tls: &ClientTls,
        token: Option<&str>,
    ) -> Result<Self, ClientError> {
        let mut endpoints: Vec<String> = endpoints
            .into_iter()
            // A comma at the end of a list leaves an empty address.
            .filter(|text| !text.as_ref().trim().is_empty())
            .map(|text| endpoint::endpoint(text.as_ref(), tls.is_set()))
            .collect::<Result<_, _>>()?;
        if endpoints.is_empty() {
            return Err(ClientError::no_endpoint());
        }
        let is_secure = endpoints.iter().any(|endpoint| endpoint::is_secure(endpoint));
        let resolver = Resolver::default();
        let names = resolver.clone();
        let (tls, connector) = tls.configure(is_secure, &resolver, CONNECT_TIMEOUT.min(timeout))?;
        let credentials = Credentials::of_token(token)?;
        // The addresses of nodes are explicit, so requests bypass proxies.
        let build = Arc::new(move || {
            reqwest::Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .no_proxy()
                .dns_resolver(names.clone())
                .connect_timeout(CONNECT_TIMEOUT.min(timeout))
                .pool_idle_timeout(IDLE_MAX)
                .build()
        });
        let http = build().map_err(unbuilt)?;
        Ok(Self {
            proxies: Arc::new(credentials::take_users(&http, &mut endpoints)),
            http,
            build,
            connector,
            resolver,
            credentials,
            endpoint_order: Arc::new(EndpointOrder::of(endpoints.len())),
            endpoints,
            timeout: timeout.min(TIMEOUT_MAX),
        })
    }

    /// Returns the endpoints in the given order, without the user and password that an address may have for a proxy.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Returns the timeout of a request with all its attempts.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns a client of the same nodes with another timeout.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout: timeout.min(TIMEOUT_MAX),
            ..self.clone()
        }
    }

    /// Returns a client that uses only the first endpoint.
    #[must_use]
    pub fn first_only(&self) -> Self {
        self.only(self.endpoints.iter().take(1).cloned().collect())
    }

    /// Returns one client for each endpoint, which uses only that endpoint.
    #[must_use]
    pub fn each(&self) -> Vec<Self> {
        let one = |endpoint: &String| self.only(vec![endpoint.clone()]);
        self.endpoints.iter().map(one).collect()
    }

    /// Waits for the first lookup of the name of an endpoint. It gets a share of the timeout, and at least as much time as a
    /// connection.
    async fn look_up(&self, endpoint: &str) -> Result<(), ClientError> {
        let url = reqwest::Url::parse(endpoint).ok();
        let Some(host) = url.as_ref().and_then(reqwest::Url::domain) else {
            return Ok(());
        };
        let share = self.timeout / u32::try_from(self.endpoints.len().max(1)).unwrap_or(u32::MAX);
        // The error of the lookup must come before that of the timeout.
        let limit = share
            .clamp(CONNECT_TIMEOUT, LOOKUP_TIMEOUT)
            .min(self.timeout * 9 / 10);
        let found = self.resolver.prepare(host, limit).await;
        found.map_err(|error| ClientError::broken(endpoint, &error, false))
    }

    /// Prepares an attempt at one endpoint: resolves its name, and logs in if that is due. Returns the headers that
    /// authenticate the request. After an error, nothing of the request was sent.
    async fn prepare(
        &self,
        endpoint: &str,
        request: &Request,
        limit: Duration,
    ) -> Result<HeaderMap, ClientError> {
        self.look_up(endpoint).await?;
        match request.is_probe() && self.credentials.is_password() {
            true => Ok(self.headers(endpoint, None)),
            false => self.authenticate(endpoint, None, limit).await,
        }
    }

    /// Returns an empty pool of connections with the settings of this client.
    fn new_connections(&self) -> Result<reqwest::Client, ClientError> {
        (self.build)().map_err(unbuilt)
    }

    pub(crate) fn order(&self) -> Arc<EndpointOrder> {
        Arc::clone(&self.endpoint_order)
    }

    /// Returns the endpoints in the order in which to try them.
    fn in_order(&self) -> impl Iterator<Item = &str> {
        let places = self.endpoint_order.in_order().into_iter();
        places.filter_map(|at| self.endpoints.get(at).map(String::as_str))
    }

    fn only(&self, endpoints: Vec<String>) -> Self {
        Self {
            endpoint_order: Arc::new(EndpointOrder::of(endpoints.len())),
            endpoints,
            ..self.clone()
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("Client");
        text.field("endpoints", &self.endpoints)
            .field("timeout", &self.timeout);
        text.finish_non_exhaustive()
    }
}

impl Answer {
    /// Parses the field `data` of a JSON answer.
    ///
    /// # Errors
    ///
    /// If there is no such field, because the server is not a Concord node or has an incompatible version.
    pub fn data<T: serde::de::DeserializeOwned>(&self) -> Result<T, ClientError> {
        let body: OkBody<T> = json::read(&self.body).map_err(|e| ClientError::Garbled {
            endpoint: self.endpoint.clone(),
            status: self.status,
            reason: e.to_string(),
        })?;
        Ok(body.data)
    }

    /// Whether the answer comes from a Concord node, and not from a gateway or another server at its address.
    fn is_genuine(&self) -> bool {
        self.headers.contains_key(REVISION)
    }

    /// Returns the revision of the answer.
    pub fn revision(&self) -> Revision {
        let revision = self.header(REVISION).and_then(|text| text.parse().ok());
        Revision::new(revision.unwrap_or_default())
    }

    /// Returns a header as text.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the media type without its parameters.
    pub(crate) fn media_type(&self) -> &str {
        let full = self.header(CONTENT_TYPE.as_str()).unwrap_or_default();
        full.split(';').next().unwrap_or_default().trim()
    }
}

fn unbuilt(error: reqwest::Error) -> ClientError {
    ClientError::BadEndpoint {
        endpoint: String::new(),
        reason: error.to_string(),
    }
}

/// Returns the error for an answer that is not a success or does not come from Concord.
async fn refusal(endpoint: &str, response: reqwest::Response, effect: Effect) -> ClientError {
    if response.status().is_success() {
        // The body belongs to another server and may be endless, so it is not read.
        let answer = Answer {
            endpoint: endpoint.to_owned(),
            status: response.status().as_u16(),
            headers: response.headers().clone(),
            body: Bytes::new(),
        };
        return ClientError::from_answer(&answer, effect);
    }
    match receive(endpoint, response, effect, false).await {
        Ok(answer) => ClientError::from_answer(&answer, effect),
        Err(error) => error,
    }
}

/// Reads a whole answer. An answer that does not come from Concord is an error, whatever its status.
async fn receive(
    endpoint: &str,
    mut response: reqwest::Response,
    effect: Effect,
    takes_absence: bool,
) -> Result<Answer, ClientError> {
    let (status, headers) = (response.status(), response.headers().clone());
    let mut body = Vec::new();
    loop {
        let chunk = response.chunk().await;
        let chunk = chunk.map_err(|error| ClientError::transport(endpoint, &error, effect))?;
        let Some(chunk) = chunk else { break };
        if body.len() + chunk.len() > ANSWER_BYTES_MAX {
            let reason = format!("the answer is over {ANSWER_BYTES_MAX} bytes");
            return Err(ClientError::unclear(endpoint, status.as_u16(), reason, effect));
        }
        body.extend_from_slice(&chunk);
    }
    let answer = Answer {
        endpoint: endpoint.to_owned(),
        status: status.as_u16(),
        headers,
        body: body.into(),
    };
    if status.is_success() && answer.is_genuine() {
        return Ok(answer);
    }
    let error = ClientError::from_answer(&answer, effect);
    match error.code() {
        "not_found" if takes_absence => Ok(answer),
        _ => Err(error),
    }
}
