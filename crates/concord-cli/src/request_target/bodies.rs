//! The requests whose input or output is a body of HTTP. With `--dir`, the handlers of their routes run as functions.

use bytes::Bytes;
use concord_http::Direct;
use concord_http::json::ExportFormat;
use concord_kv::interface::random;
use concord_kv::interface::report::NamesAnswer;
use concord_remote::http::{Answer, ClientError, Request, encode};
use futures::future::BoxFuture;
use reqwest::header::{HeaderMap, HeaderValue};

use super::Target;

const JSON: &str = "application/json";
const LOCKS: &str = "/api/v1/locks";

/// Returns the idempotency key of a write: the given one, or a new one.
pub(crate) fn key_or_random(key: Option<&HeaderValue>) -> Result<HeaderValue, ClientError> {
    if let Some(key) = key {
        return Ok(key.clone());
    }
    let number = u128::from_be_bytes(*random().map_err(Direct::refusal)?);
    Ok(HeaderValue::try_from(format!("{number:032x}")).expect("hexadecimal digits are a valid header"))
}

impl Target {
    /// Fails unless a node is ready.
    pub(crate) async fn ready(&self) -> Result<Answer, ClientError> {
        self.send(Request::get("/ready"), |direct| direct.ready()).await
    }

    /// Writes the items of a bulk put.
    pub(crate) async fn put_many(
        &self,
        body: Bytes,
        key: Option<&HeaderValue>,
    ) -> Result<Answer, ClientError> {
        let key = key_or_random(key)?;
        let request = Request::post("/api/v1/kv/bulk").body(JSON, body.clone());
        self.send(request.idempotent(Some(&key)), |direct| {
            direct.put_many(body, key)
        })
        .await
    }

    /// Runs a transaction.
    pub(crate) async fn txn(&self, body: Bytes, key: Option<&HeaderValue>) -> Result<Answer, ClientError> {
        let key = key_or_random(key)?;
        let request = Request::post("/api/v1/txn").body(JSON, body.clone());
        self.send(request.idempotent(Some(&key)), |direct| direct.txn(body, key))
            .await
    }

    /// Returns a page of the elections that have a leader.
    pub(crate) async fn elections(&self, after: Option<String>) -> Result<NamesAnswer, ClientError> {
        let request = Request::get("/api/v1/elections").query("after", after.as_ref());
        self.send(request, |direct| direct.elections(after)).await?.data()
    }

    /// Returns a page of the locks that are held, also by tenants and by clients of etcd.
    pub(crate) async fn locks(
        &self,
        prefix: Option<&str>,
        after: Option<String>,
    ) -> Result<NamesAnswer, ClientError> {
        let request = Request::get(LOCKS)
            .query("prefix", prefix)
            .query("after", after.as_ref());
        let prefix = prefix.unwrap_or_default().to_owned();
        self.send(request.query("all", Some(true)), |direct| {
            direct.locks(prefix, after)
        })
        .await?
        .data()
    }

    /// Returns the holder of a lock, and its queue.
    pub(crate) async fn lock(&self, name: String, is_of_etcd: bool) -> Result<Answer, ClientError> {
        let request =
            Request::get(format!("{LOCKS}/{}", encode(&name))).query("etcd", is_of_etcd.then_some(true));
        self.send(request, |direct| direct.lock(name, is_of_etcd)).await
    }

    /// Returns a line for each tenant.
    pub(crate) async fn usage(&self, format: ExportFormat) -> Result<Bytes, ClientError> {
        let name = match format {
            ExportFormat::Csv => "csv",
            ExportFormat::Jsonl => "jsonl",
        };
        let request = Request::get("/api/v1/usage").query("format", Some(name));
        Ok(self.send(request, |direct| direct.usage(format)).await?.body)
    }

    async fn send(
        &self,
        request: Request,
        handle: impl FnOnce(&Direct) -> BoxFuture<'_, Result<Bytes, ClientError>>,
    ) -> Result<Answer, ClientError> {
        match self {
            Self::Servers(client) => client.send(&request).await,
            Self::Directory { db, path } => {
                let direct = Direct::new(db.clone());
                let body = handle(&direct).await?;
                Ok(Answer {
                    endpoint: path.clone(),
                    status: 200,
                    headers: HeaderMap::new(),
                    body,
                })
            }
        }
    }
}
