//! The requests and errors of the HTTP listeners. `concord-listener` accepts their connections.

use std::convert::Infallible;

use axum::http::Request;
use axum::response::Response;
use concord_kv::ErrorKind;
use concord_listener::{Application, Client, Progress};
use hyper::body::Incoming;
use hyper::service::Service;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::respond::error::{ApiError, body_of};
use crate::server::http1_errors::ErrorBodies;
use crate::server::pipeline::Pipeline;

impl Application for Pipeline {
    const NAME: &'static str = "http";
    const AWAITS_REQUESTS: bool = false;
    const RESERVES_STREAMS: bool = false;
    const AUTHENTICATES: bool = true;

    fn stream<S>(
        &self,
        stream: S,
        progress: &Progress,
    ) -> impl AsyncRead + AsyncWrite + Unpin + Send + 'static
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        ErrorBodies::new(
            stream,
            progress.clone(),
            self.concord().clone(),
            self.stats().cloned(),
        )
    }

    fn service(
        self,
        client: Client,
    ) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
    + Clone
    + Send
    + 'static {
        self.into_service(client.progress, client.certificate, client.source)
    }

    fn refuse_plaintext(&self) -> Vec<u8> {
        let reason = "this port accepts only HTTPS: use https://";
        body_of(&ApiError::new(ErrorKind::InvalidRequest, reason))
    }
}
