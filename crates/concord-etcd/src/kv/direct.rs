//! Answers the common calls of the KV service without the layers around the generated services.
//!
//! For the read of one key, these layers cost as much as the read. A request with anything unusual takes them: then they
//! also decide about the error.

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use concord_kv::interface::Caller;
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::{Body as HttpBody, Frame};
use prost::Message;
use tonic::Status;

use super::large::Whole;
use super::{range, txn, write};
use crate::intake::PREFIX_BYTES;
use crate::node::Node;

/// Names the compression of the messages of a request.
const ENCODING: &str = "grpc-encoding";

/// A method that has a direct way.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Direct {
    Range,
    Put,
    DeleteRange,
    Txn,
}

impl Direct {
    pub(crate) fn of(path: &str) -> Option<Self> {
        match path.strip_prefix("/etcdserverpb.KV/")? {
            "Range" => Some(Self::Range),
            "Put" => Some(Self::Put),
            "DeleteRange" => Some(Self::DeleteRange),
            "Txn" => Some(Self::Txn),
            _ => None,
        }
    }

    /// Answers a request, or returns it unchanged for the generated service.
    #[expect(
        clippy::result_large_err,
        reason = "a box would cost every other method an allocation"
    )]
    pub(crate) async fn call<B>(
        self,
        node: &Node,
        caller: &Caller,
        request: Request<B>,
    ) -> Result<Response, Request>
    where
        B: HttpBody<Data = Bytes, Error = axum::BoxError> + Send + Unpin + 'static,
    {
        if request.headers().contains_key(ENCODING) {
            return Err(request.map(Body::new));
        }
        let (parts, body) = request.into_parts();
        let message = match only_message(body).await {
            Ok(message) => message,
            Err(body) => return Err(Request::from_parts(parts, body)),
        };
        let concord = node.on_behalf_of(caller.clone());
        let answer = match self {
            Self::Range => match Message::decode(content(&message)) {
                Ok(request) => response(range::range(node, &concord, request).await),
                Err(_) => None,
            },
            // Boxed, because their futures are large and would enlarge every read.
            Self::Put => match Message::decode(content(&message)) {
                Ok(request) => response(Box::pin(write::put(node, &concord, request)).await),
                Err(_) => None,
            },
            Self::DeleteRange => match Message::decode(content(&message)) {
                Ok(request) => response(Box::pin(write::delete_range(node, &concord, request)).await),
                Err(_) => None,
            },
            Self::Txn => match Message::decode(content(&message)) {
                Ok(request) => response(Box::pin(txn::txn(node, &concord, request)).await),
                Err(_) => None,
            },
        };
        answer.ok_or_else(|| Request::from_parts(parts, Body::from(message)))
    }
}

/// Returns a message without its prefix.
fn content(message: &Bytes) -> Bytes {
    message.slice(PREFIX_BYTES..)
}

/// Returns the message with its prefix, if the body has exactly one, which is not compressed and has arrived as a whole.
/// Otherwise returns the body unchanged.
async fn only_message<B>(mut body: B) -> Result<Bytes, Body>
where
    B: HttpBody<Data = Bytes, Error = axum::BoxError> + Send + Unpin + 'static,
{
    let mut message = Bytes::new();
    let other = loop {
        if !message.is_empty() && body.is_end_stream() {
            return Ok(message);
        }
        match body.frame().await {
            None if !message.is_empty() => return Ok(message),
            // Many clients end their requests with an empty frame.
            Some(Ok(frame)) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
            Some(Ok(frame)) if message.is_empty() && frame.data_ref().is_some_and(is_whole) => {
                message = frame.into_data().unwrap_or_default();
            }
            other => break other,
        }
    };
    let read = (!message.is_empty()).then(|| Ok(Frame::data(message)));
    let read = stream::iter(read.into_iter().chain(other));
    Err(Body::new(StreamBody::new(read.chain(BodyStream::new(body)))))
}

/// Returns whether these bytes are a message that is not compressed.
fn is_whole(data: &Bytes) -> bool {
    let Some((&[compressed, ref length @ ..], content)) = data.split_first_chunk::<PREFIX_BYTES>() else {
        return false;
    };
    compressed == 0 && usize::try_from(u32::from_be_bytes(*length)) == Ok(content.len())
}

fn response<T: Message + Default>(answer: Result<tonic::Response<T>, Status>) -> Option<Response> {
    Some(match answer {
        Ok(answer) => {
            let mut response = Response::new(Body::new(Whole::from(answer)));
            let kind = HeaderValue::from_static("application/grpc");
            response.headers_mut().insert(CONTENT_TYPE, kind);
            response
        }
        Err(status) => status.into_http(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    type Frames = Vec<Result<Frame<Bytes>, axum::BoxError>>;

    fn body(parts: &[&'static [u8]]) -> impl HttpBody<Data = Bytes, Error = axum::BoxError> + Unpin + use<> {
        let frames: Frames = parts
            .iter()
            .map(|part| Ok(Frame::data(Bytes::from_static(part))))
            .collect();
        StreamBody::new(stream::iter(frames))
    }

    /// A request that has no direct way reaches the generated service with all of its bytes.
    #[tokio::test]
    async fn only_a_single_whole_message_takes_the_direct_way() {
        let one: &[u8] = b"\0\0\0\0\x02ab";
        let direct: [&[&[u8]]; 4] = [&[one], &[one, b""], &[b"", one], &[b"\0\0\0\0\0"]];
        for parts in direct {
            assert_eq!(only_message(body(parts)).await.unwrap(), parts.concat());
        }
        let other: [&[&[u8]]; 6] = [
            &[],
            &[b""],
            &[b"\0\0\0\0", b"\x02ab"],
            &[b"\x01\0\0\0\x02ab"],
            &[one, one],
            &[b"\0\0\0\0\x02abc"],
        ];
        for parts in other {
            let body = only_message(body(parts)).await.unwrap_err();
            assert_eq!(body.collect().await.unwrap().to_bytes(), parts.concat());
        }
    }

    #[test]
    fn the_methods_with_a_direct_way_exist() {
        let calls = crate::calls::Calls::new();
        for name in ["Range", "Put", "DeleteRange", "Txn"] {
            let path = format!("/etcdserverpb.KV/{name}");
            let method = calls.find(&path).unwrap();
            assert!(!method.takes_stream && !method.returns_stream);
            assert_eq!(method.direct, Direct::of(&path));
            assert!(method.direct.is_some());
        }
        assert_eq!(Direct::of("/etcdserverpb.KV/RangeStream"), None);
        assert_eq!(Direct::of("/etcdserverpb.Lease/Put"), None);
    }
}
