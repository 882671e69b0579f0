//! Sends a case, and keeps only the start of its answer, so that the client needs little memory.

use bytes::Bytes;
use concord_remote::api::calls::{self as frames, Call, FrameHead};
use tonic_prost::ProstCodec;

use super::calls;
use super::cases::{Case, repeated};
use super::store::{Store, TIMEOUT};

const KEPT_BYTES: usize = 256 << 10;

pub(crate) struct Answer {
    pub(crate) is_ok: bool,
    pub(crate) bytes: usize,
    /// The start of the body.
    pub(crate) text: String,
}

#[derive(Clone)]
pub(crate) enum Request {
    Http {
        method: String,
        url: String,
        body: Bytes,
    },
    /// The body of a batch with one call.
    Encoded(Bytes),
    /// A call that [`calls::make`] knows.
    Call(String),
    /// The JSON gateway lacks this method.
    RangeStream(Range),
}

/// The first two fields of a request for a range.
#[derive(Clone, prost::Message)]
pub(crate) struct Range {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) start: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) end: Bytes,
}

impl Request {
    pub(crate) fn of(case: &Case, store: &Store) -> Self {
        match case.method.as_str() {
            "call" if calls::LARGE.contains(&case.target.as_str()) => Self::Call(case.target.clone()),
            "call" => Self::encoded(&calls::committed(&case.target).next().unwrap()),
            "RangeStream" => Self::RangeStream(Range {
                start: "row:".into(),
                end: "row;".into(),
            }),
            _ => Self::http(
                case,
                store,
                &case.target,
                store.filled(&repeated(&case.body, usize::MAX)),
            ),
        }
    }

    pub(crate) fn http(case: &Case, store: &Store, target: &str, body: String) -> Self {
        let (target, db) = (store.filled(target), &store.db);
        let (method, url) = match (case.is_etcd(), target.starts_with('/')) {
            (true, _) => (
                "post",
                format!("http://{}/v3/{target}", db.etcd_address().unwrap()),
            ),
            (false, true) => (
                &*case.method,
                format!("http://{}{target}", db.http_address().unwrap()),
            ),
            (false, false) => (
                &*case.method,
                format!("http://{}/api/v1/{target}", db.http_address().unwrap()),
            ),
        };
        let (method, body) = (method.to_uppercase(), body.into());
        Self::Http { method, url, body }
    }

    pub(crate) fn encoded(bytes: &[u8]) -> Self {
        let (mut body, id, timeout) = (vec![frames::VERSION], 1, TIMEOUT);
        Call { id, timeout, bytes }.write(&mut body);
        Self::Encoded(body.into())
    }

    pub(crate) async fn send(self, store: &Store, write_id: Option<&str>) -> Answer {
        match self {
            Self::Http { method, url, body } => {
                let is_stream = url.ends_with("observe") || url.ends_with("/v3/watch");
                let mut request = store.http.request(method.parse().unwrap(), url);
                if let Some(id) = write_id {
                    request = request.header("x-concord-write-id", id);
                }
                let (is_ok, bytes, start) = read(
                    request.header("content-type", "application/json").body(body),
                    is_stream,
                )
                .await;
                let text = String::from_utf8_lossy(&start).into_owned();
                Answer { is_ok, bytes, text }
            }
            Self::Encoded(body) => {
                let url = format!("http://{}{}", store.db.http_address().unwrap(), frames::PATH);
                let request = store.http.post(url).header("content-type", frames::MEDIA_TYPE);
                let (_, bytes, start) = read(request.body(body), true).await;
                let head = start.first_chunk().and_then(FrameHead::read);
                Answer {
                    is_ok: head.is_some_and(|head| !head.is_error),
                    bytes: head.map_or(bytes, |head| head.length),
                    text: String::from_utf8_lossy(&start).into_owned(),
                }
            }
            Self::Call(name) => Box::pin(calls::make(store, &name)).await,
            Self::RangeStream(range) => range_stream(store, range).await,
        }
    }
}

/// Returns whether the status is a success, the length of the body, and its start. A stream is read up to its first
/// message with content.
async fn read(request: reqwest::RequestBuilder, is_stream: bool) -> (bool, usize, Vec<u8>) {
    // A server may close the connection before it has read a long request.
    let Ok(mut response) = request.send().await else {
        return (false, 0, b"the connection was closed".to_vec());
    };
    let (is_ok, mut bytes, mut start) = (response.status().is_success(), 0, Vec::new());
    while let Ok(Some(chunk)) = response.chunk().await {
        bytes += chunk.len();
        start.extend_from_slice(&chunk[..chunk.len().min(KEPT_BYTES - start.len())]);
        let text = String::from_utf8_lossy(&start[..start.len().min(1_000)]);
        let is_preface = text.starts_with(':') && !text.contains("data:")
            || text.contains("\"created\"") && !text.contains("\"kv\"") && !text.contains("\"canceled\"");
        if is_stream && is_ok && !is_preface {
            break;
        }
    }
    (is_ok, bytes, start)
}

async fn range_stream(store: &Store, range: Range) -> Answer {
    let url = format!("http://{}", store.db.etcd_address().unwrap());
    let endpoint = tonic::transport::Endpoint::from_shared(url).unwrap();
    let mut grpc = tonic::client::Grpc::new(endpoint.connect().await.unwrap());
    grpc.ready().await.unwrap();
    let (path, codec) = (
        "/etcdserverpb.KV/RangeStream".parse().unwrap(),
        ProstCodec::<Range, ()>::default(),
    );
    let streamed = async {
        let mut stream = grpc
            .server_streaming(tonic::Request::new(range), path, codec)
            .await?
            .into_inner();
        while stream.message().await?.is_some() {}
        Ok::<_, tonic::Status>(())
    };
    let text = streamed.await.err().map(|status| status.message().to_owned());
    Answer {
        is_ok: text.is_none(),
        bytes: text.as_ref().map_or(0, String::len),
        text: text.unwrap_or_default(),
    }
}
