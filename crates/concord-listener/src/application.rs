//! The interface that a listener serves: its requests, and the names and rules that differ.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use axum::response::Response;
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::Service;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::accept::tls::ClientCertificate;
use crate::connection::progress::Progress;
use crate::limits::write_timeout::Traffic;

/// An interface that answers the requests of a listener.
pub trait Application: Clone + Send + Sync + 'static {
    /// The name of the interface in log lines, such as `http`.
    const NAME: &'static str;

    /// Whether an HTTP/2 connection may stay open before its first request. Clients of gRPC connect early. Pings
    /// detect those that have disappeared.
    const AWAITS_REQUESTS: bool;

    /// Whether the memory that was reserved for a response of unknown length belongs to its first part. Otherwise,
    /// each part reserves its own.
    const RESERVES_STREAMS: bool;

    /// Whether the service calls [`Progress::trust`]. If it does, the connections of other clients have limited memory,
    /// and are closed when new connections wait.
    const AUTHENTICATES: bool = false;

    /// Whether any connection may stay open before its first request. Only for a socket that strangers cannot reach.
    const KEEPS_SILENT_CLIENTS: bool = false;

    /// Returns the counters for the bytes of all connections. `None`: they are not counted here.
    fn traffic(&self) -> Option<&Arc<Traffic>> {
        None
    }

    /// Adds a layer between the connection and the HTTP library.
    fn stream<S>(
        &self,
        stream: S,
        progress: &Progress,
    ) -> impl AsyncRead + AsyncWrite + Unpin + Send + 'static
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Returns the service for the requests of one connection.
    fn service(
        self,
        client: Client,
    ) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
    + Clone
    + Send
    + 'static;

    /// Returns the JSON body of the response to a plaintext request if the listener uses TLS.
    fn refuse_plaintext(&self) -> Vec<u8>;
}

/// The client of one connection.
#[derive(Clone, Debug)]
pub struct Client {
    /// The state that the service shares with the stream. The service records its requests there.
    pub progress: Progress,
    /// The verified certificate of the client.
    pub certificate: Option<ClientCertificate>,
    /// The IP address of the client.
    pub source: Option<IpAddr>,
}
