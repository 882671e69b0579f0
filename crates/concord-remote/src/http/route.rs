//! The route of calls on one endpoint, and the idle connections to it.
//!
//! A request is sent again only if none of it was sent, or if a gateway has redirected it. The general client takes over
//! for an endpoint that redirects.

#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming};
use hyper::header::{ACCEPT, CONTENT_TYPE, HOST, HeaderMap, HeaderValue};
use hyper::{Method, Request, StatusCode, Uri};
use parking_lot::Mutex;
use reqwest::{Body, Response, Url};
use tokio::time::Instant;

use super::connection::Connection;
use super::{Client, ClientError, Effect, IDLE_MAX};
use crate::api::calls::{MEDIA_TYPE, PATH};

/// The largest number of idle connections to one endpoint.
const IDLE_CONNECTIONS_MAX: usize = 256;

/// Connections with the end of their last request, the newest last.
type Idle = Mutex<Vec<(Instant, Connection)>>;

/// Dropping it closes its connections, each after its current request.
pub(super) struct Route {
    client: Client,
    pub(super) endpoint: String,
    /// `None` if only the general client understands the endpoint.
    address: Option<Address>,
    general: OnceLock<reqwest::Client>,
    idle: Arc<Idle>,
}

struct Address {
    server: Uri,
    host: HeaderValue,
    path: Uri,
}

impl Address {
    fn of(endpoint: &str) -> Option<Self> {
        let url = Url::parse(&format!("{endpoint}{PATH}")).ok()?;
        Some(Self {
            server: url.as_str().parse().ok()?,
            host: url.authority().parse().ok()?,
            path: url.path().parse().ok()?,
        })
    }
}

impl Route {
    /// Needs the runtime on which the connections will be used.
    pub(super) fn new(client: &Client, endpoint: &str) -> Self {
        let idle = Arc::default();
        tokio::spawn(close_unused(Arc::downgrade(&idle)));
        Self {
            client: client.clone(),
            endpoint: endpoint.to_owned(),
            address: Address::of(endpoint),
            general: OnceLock::new(),
            idle,
        }
    }

    /// Sends a batch, and returns the head of its response.
    pub(super) async fn post(
        &self,
        token: Option<&str>,
        batch: Bytes,
        effect: Effect,
    ) -> Result<Response, ClientError> {
        // The error of a login must come before the timeout of the calls, after which their outcome would be unknown.
        let limit = self.client.timeout * 9 / 10;
        let credentials = self.client.authenticate(&self.endpoint, token, limit).await?;
        let mut headers = described(credentials);
        if let (Some(address), None) = (&self.address, self.general.get()) {
            let mut request = Request::new(Body::from(batch.clone()));
            *request.method_mut() = Method::POST;
            *request.uri_mut() = address.path.clone();
            *request.headers_mut() = headers;
            request.headers_mut().insert(HOST, address.host.clone());
            let response = self.send(address, request, effect).await?;
            // Only these two ask for the same request at another address.
            if ![StatusCode::TEMPORARY_REDIRECT, StatusCode::PERMANENT_REDIRECT].contains(&response.status())
            {
                return Ok(response);
            }
            headers = described(self.client.authenticate(&self.endpoint, token, limit).await?);
        }
        let general = match self.general.get() {
            Some(general) => general,
            None => {
                let general = self.client.new_connections()?;
                self.general.get_or_init(|| general)
            }
        };
        let request = general.post(format!("{}{PATH}", self.endpoint));
        let sent = request.headers(headers).body(batch).send().await;
        sent.map_err(|error| ClientError::transport(&self.endpoint, &error, effect))
    }

    async fn connect(&self, address: &Address) -> Result<Connection, ClientError> {
        self.client.look_up(&self.endpoint).await?;
        let connection = self.client.connector.connect(address.server.clone()).await;
        connection.map_err(|error| ClientError::broken(&self.endpoint, &*error, false))
    }

    async fn send(
        &self,
        address: &Address,
        mut request: Request<Body>,
        effect: Effect,
    ) -> Result<Response, ClientError> {
        loop {
            let (mut connection, is_new) = match self.take_idle() {
                Some(connection) => (connection, false),
                // Boxed, so that the future of every request stays small.
                None => (Box::pin(self.connect(address)).await?, true),
            };
            let mut failure = match connection.send(request).await {
                Ok(response) => {
                    let (connection, idle) = (Some(connection), Arc::downgrade(&self.idle));
                    return Ok(response
                        .map(|body| {
                            Body::wrap(Received {
                                body,
                                connection,
                                idle,
                            })
                        })
                        .into());
                }
                Err(failure) => failure,
            };
            request = match failure.take_message() {
                Some(unsent) if !is_new => unsent,
                unsent => {
                    let may_write = unsent.is_none() && effect == Effect::Writes;
                    return Err(ClientError::broken(
                        &self.endpoint,
                        &failure.into_error(),
                        may_write,
                    ));
                }
            };
        }
    }

    fn take_idle(&self) -> Option<Connection> {
        loop {
            let (since, mut connection) = self.idle.lock().pop()?;
            if since.elapsed() < IDLE_MAX && connection.is_ready() {
                return Some(connection);
            }
        }
    }
}

/// Adds the headers that every batch has.
fn described(mut headers: HeaderMap) -> HeaderMap {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    headers.insert(ACCEPT, HeaderValue::from_static("*/*"));
    headers
}

/// Closes the connections that no request may use any more, until their route is dropped.
async fn close_unused(idle: Weak<Idle>) {
    loop {
        tokio::time::sleep(IDLE_MAX).await;
        let Some(idle) = idle.upgrade() else { return };
        idle.lock().retain(|(since, _)| since.elapsed() < IDLE_MAX);
    }
}

/// The body of a response. Its connection serves another request only if the body is read to its end.
struct Received {
    body: Incoming,
    connection: Option<Connection>,
    idle: Weak<Idle>,
}

impl HttpBody for Received {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Self {
            body,
            connection,
            idle,
        } = self.get_mut();
        let Some(open) = connection else {
            return Poll::Ready(None);
        };
        let frame = open
            .driver
            .poll(task.waker(), |context| Pin::new(&mut *body).poll_frame(context));
        let frame = ready!(frame);
        if frame
            .as_ref()
            .is_none_or(|frame| frame.is_ok() && body.is_end_stream())
            && let (Some(connection), Some(idle)) = (connection.take(), idle.upgrade())
        {
            let mut idle = idle.lock();
            if idle.len() < IDLE_CONNECTIONS_MAX {
                idle.push((Instant::now(), connection));
            }
        }
        Poll::Ready(frame)
    }
}
