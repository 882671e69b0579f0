//! The few handlers that a command with `--dir` calls as functions, because its input or its output is a body of HTTP.
//!
//! Not here: administration, which a command does through its handle.

use axum::body::{Bytes, to_bytes};
use axum::http::{HeaderValue, Uri};
use concord_kv::config::HttpConfig;
use concord_kv::interface::recipes::Kind;
use concord_kv::{Concord, Error, ErrorKind};
use concord_remote::ClientError;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;

use crate::extract::app::{App, CompressParams, ReadParams, WriteParams};
use crate::extract::body::{self, Json};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::IdempotencyHeader;
use crate::extract::params::{Nothing, Query};
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::hold::{self, NamesParams};
use crate::routes::tenants::export::{self, ExportFormat, ExportParams};
use crate::routes::{bulk, health, txn};
use crate::server::gateway::refusal_without_node;

/// Boxed, so that the handlers are compiled only in this crate.
type Answering<'a> = BoxFuture<'a, Result<Bytes, ClientError>>;

/// The handlers, for a handle. Each method returns the body of its route, or the error that a client of that route gets.
#[derive(Debug)]
pub struct Direct(App);

impl Direct {
    /// Uses the limits of a server with default settings.
    pub fn new(concord: Concord) -> Self {
        Self(App {
            concord,
            body_bytes_max: HttpConfig::new(String::new()).body_bytes_max,
            stats: None,
        })
    }

    /// Returns the error that a client of a route gets for an error of the handle.
    pub fn refusal(error: Error) -> ClientError {
        ApiError::from(error).into()
    }

    /// Returns the error for a path that only a server has.
    pub fn unavailable(path: &str) -> ClientError {
        let refusal = refusal_without_node(path);
        refusal
            .unwrap_or_else(|| ApiError::new(ErrorKind::Unsupported, format!("{path} needs a server")))
            .into()
    }

    /// `GET /ready`
    pub fn ready(&self) -> Answering<'_> {
        Box::pin(async move { whole(health::readiness(&self.0, &Uri::default()).await).await })
    }

    /// `POST /api/v1/kv/bulk`
    pub fn put_many(&self, body: Bytes, key: HeaderValue) -> Answering<'_> {
        Box::pin(async move {
            let key = IdempotencyHeader(Some(key));
            let body = self.json(&body)?;
            whole(bulk::put_many(self.0.clone(), of_write(), NoConditions, key, body).await).await
        })
    }

    /// `POST /api/v1/txn`
    pub fn txn(&self, body: Bytes, key: HeaderValue) -> Answering<'_> {
        Box::pin(async move {
            let key = IdempotencyHeader(Some(key));
            let body = self.json(&body)?;
            whole(txn::txn(self.0.clone(), of_write(), NoConditions, key, body).await).await
        })
    }

    /// `GET /api/v1/elections`
    pub fn elections(&self, after: Option<String>) -> Answering<'_> {
        Box::pin(async move {
            let params = NamesParams {
                after,
                ..NamesParams::default()
            };
            whole(hold::names(&self.0, Kind::Election, params, &ReadParams::default()).await).await
        })
    }

    /// `GET /api/v1/locks?all=true`
    pub fn locks(&self, prefix: String, after: Option<String>) -> Answering<'_> {
        Box::pin(async move {
            let params = NamesParams {
                prefix,
                limit: None,
                after,
                all: true,
            };
            whole(hold::names(&self.0, Kind::Lock, params, &ReadParams::default()).await).await
        })
    }

    /// `GET /api/v1/locks/{name}`
    pub fn lock(&self, name: String, is_of_etcd: bool) -> Answering<'_> {
        Box::pin(async move {
            let params = ReadParams::default();
            let shown = match is_of_etcd {
                true => hold::everywhere::show_of_etcd(&self.0, name, &params).await,
                false => hold::show(&self.0, Kind::Lock, name, &params).await,
            };
            whole(shown).await
        })
    }

    /// `GET /api/v1/usage`
    pub fn usage(&self, format: ExportFormat) -> Answering<'_> {
        Box::pin(async move {
            let params = Query(ExportParams { format }, Nothing {}, Nothing {});
            whole(export::export(self.0.clone(), params).await).await
        })
    }

    fn json<T: DeserializeOwned>(&self, bytes: &[u8]) -> ApiResult<Json<T>> {
        if bytes.len() > self.0.body_bytes_max {
            return Err(body::too_large(self.0.body_bytes_max));
        }
        body::json(bytes).map(Json)
    }
}

fn of_write() -> Query<CompressParams, WriteParams> {
    Query(CompressParams::default(), WriteParams::default(), Nothing {})
}

async fn whole(response: ApiResult) -> Result<Bytes, ClientError> {
    let body = to_bytes(response?.into_body(), usize::MAX).await;
    body.map_err(|error| {
        ApiError::new(ErrorKind::Corrupt, format!("the answer has ended early: {error}")).into()
    })
}
