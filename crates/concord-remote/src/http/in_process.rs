//! Sends the requests of a client: over the network, or to routes in the same process, which need no socket.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use reqwest::{Request, RequestBuilder, Response};

use super::{Client, ClientError};

/// Routes in this process. They keep to the timeout of a request themselves.
pub(super) type Routes = Arc<dyn Fn(Request) -> BoxFuture<'static, reqwest::Result<Response>> + Send + Sync>;

/// The endpoint in the URLs of these routes. It is an address, so that no name is looked up. Nothing connects to it.
const ENDPOINT: &str = "http://127.0.0.1";

impl Client {
    /// Creates a client whose requests go to a function, and not to a server.
    ///
    /// # Errors
    ///
    /// Those of [`Client::new`].
    #[doc(hidden)]
    pub fn in_process(
        timeout: Duration,
        routes: impl Fn(Request) -> BoxFuture<'static, reqwest::Result<Response>> + Send + Sync + 'static,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            in_process: Some(Arc::new(routes)),
            ..Self::new([ENDPOINT], timeout)?
        })
    }

    /// Sends a request, and returns the head of its response.
    pub(super) async fn execute(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        match &self.in_process {
            Some(routes) => routes(request.build()?).await,
            None => request.send().await,
        }
    }
}
