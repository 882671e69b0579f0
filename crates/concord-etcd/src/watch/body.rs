//! The body of a stream of watches.
//!
//! The encoder of the gRPC library keeps a buffer as large as the largest response, for as long as its stream is open.
//! Here each response has memory of its own, which counts against the budget for answers until it is sent.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::HttpBody;
use axum::http::HeaderMap;
use bytes::{Bytes, BytesMut};
use concord_kv::interface::room;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use hyper::body::Frame;
use prost::Message as _;
use tonic::Status;

use crate::intake::PREFIX_BYTES;
use crate::kv::large::put_prefix;
use crate::pb::etcdserverpb::WatchResponse;

/// One frame for each response, and then the status. `None`: the status was sent.
pub(super) struct Messages(pub(super) Option<BoxStream<'static, Result<WatchResponse, Status>>>);

impl HttpBody for Messages {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(responses) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let status = match ready!(responses.poll_next_unpin(context)) {
            Some(Ok(response)) => return Poll::Ready(Some(Ok(Frame::data(encoded(&response))))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.0 = None;
        let mut trailers = HeaderMap::new();
        // The code comes first, so it is there even if a later field is not valid in a header.
        drop(status.add_header(&mut trailers));
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}

fn encoded(response: &WatchResponse) -> Bytes {
    let length = response.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    put_prefix(&mut frame, length);
    response
        .encode(&mut frame)
        .expect("the buffer has room for the message");
    room::counted(frame)
}
