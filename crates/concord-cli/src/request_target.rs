//! What a command asks: the servers at its endpoints, or the store of a directory.
//!
//! A request of administration goes to servers as the JSON of its route, so that `--timeout` and the failover of single requests
//! apply. With `--dir`, the handle performs it. Both give the same answer, and the same error.

mod bodies;
mod routes;

use std::time::Duration;

use bytes::Bytes;
use concord_http::Direct;
use concord_kv::backup::{RestoreOptions, RestoredBackup};
use concord_kv::interface::admin::RestoreParams;
use concord_kv::limits::REQUEST_TIMEOUT_MAX;
use concord_kv::{Concord, Error};
use concord_remote::http::{Client, ClientError, Request};
use futures::stream::BoxStream;

pub(crate) use self::bodies::key_or_random;
pub(crate) use self::routes::BACKUPS;
use self::routes::Routed;

/// The servers or the directory of a command.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    Servers(Client),
    Directory { db: Concord, path: String },
}

impl Target {
    /// Performs an operation of administration.
    pub(crate) async fn ask<R: Routed>(&self, request: R) -> Result<R::Answer, ClientError> {
        Ok(self.ask_with_endpoint(request).await?.0)
    }

    /// Does the same, and also returns the endpoint or the directory that has answered.
    pub(crate) async fn ask_with_endpoint<R: Routed>(
        &self,
        request: R,
    ) -> Result<(R::Answer, String), ClientError> {
        match self {
            Self::Servers(client) => {
                let client = client.with_timeout(client.timeout().saturating_add(R::WAITS));
                let answer = client.send(&request.route().waiting(R::WAITS)).await?;
                Ok((answer.data()?, answer.endpoint))
            }
            Self::Directory { db, path } => {
                let answer = db.administer(request).await.map_err(Direct::refusal)?;
                Ok((answer, path.clone()))
            }
        }
    }

    /// Restores a backup that the node does not have. `pieces` returns its bytes again for each attempt.
    pub(crate) async fn upload(
        &self,
        pieces: impl Fn() -> BoxStream<'static, Result<Bytes, Error>>,
        params: RestoreParams,
        timeout: Duration,
    ) -> Result<RestoredBackup, ClientError> {
        match self {
            Self::Servers(client) => {
                let body = || reqwest::Body::wrap_stream(pieces());
                client
                    .upload(&routes::upload(params), body, timeout)
                    .await?
                    .data()
            }
            Self::Directory { db, .. } => {
                let options: RestoreOptions = params.options().map_err(Direct::refusal)?;
                let restored = db.restore_from(pieces(), options, params.dry_run).await;
                restored.map_err(Direct::refusal)
            }
        }
    }

    /// Returns the client for a path that only a server has.
    pub(crate) fn servers(&self, path: &str) -> Result<&Client, ClientError> {
        match self {
            Self::Servers(client) => Ok(client),
            Self::Directory { .. } => Err(Direct::unavailable(path)),
        }
    }

    /// Returns the endpoints, or the directory.
    pub(crate) fn endpoints(&self) -> &[String] {
        match self {
            Self::Servers(client) => client.endpoints(),
            Self::Directory { path, .. } => std::slice::from_ref(path),
        }
    }

    /// Returns the timeout of a request.
    pub(crate) fn timeout(&self) -> Duration {
        match self {
            Self::Servers(client) => client.timeout(),
            Self::Directory { db, .. } => db.request_timeout(),
        }
    }

    /// Returns one target for each endpoint.
    pub(crate) fn each(&self) -> Vec<Self> {
        match self {
            Self::Servers(client) => client.each().into_iter().map(Self::Servers).collect(),
            Self::Directory { .. } => vec![self.clone()],
        }
    }

    /// Returns a target that waits for requests whose duration depends on the size of the store or of its backups. First checks
    /// with the usual timeout that a node answers at all. A handle knows such requests itself.
    pub(crate) async fn patient(&self) -> Result<Self, ClientError> {
        let Self::Servers(client) = self else {
            return Ok(self.clone());
        };
        match client.send(&Request::get("/api/v1/health")).await {
            Err(error @ ClientError::Unreachable { .. }) => Err(error),
            // The request itself reports any other problem.
            Ok(_) | Err(_) => Ok(Self::Servers(
                client.with_timeout(client.timeout().max(REQUEST_TIMEOUT_MAX)),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_long_request_waits_only_for_a_node_that_answers() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let client = |timeout| Target::Servers(Client::new([&address], timeout).unwrap());
        // The operating system accepts the connection, but no program answers.
        let silent = client(Duration::from_millis(100)).patient().await;
        assert!(
            matches!(silent, Err(ClientError::Unreachable { .. })),
            "{silent:?}"
        );
        let answer = async {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                // The first connection is gone.
                let _ = stream.read(&mut [0; 1_024]).await;
                let _ = stream
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
                    .await;
            }
        };
        let client = client(Duration::from_secs(20));
        tokio::select! {
            biased;
            patient = client.patient() => assert_eq!(patient.unwrap().timeout(), REQUEST_TIMEOUT_MAX),
            () = answer => {}
        }
    }
}
