//! Messages as gRPC carries them: a byte for compression, the length in four bytes, the message.

use std::future::poll_fn;
use std::pin::Pin;

use axum::body::{Body, HttpBody as _};
use axum::http::HeaderMap;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tonic::{Code, Status};

use crate::intake::PREFIX_BYTES;

/// Puts a message into a frame.
pub(super) fn frame(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    frame.put_u8(0);
    // The reader has limited the size of the message.
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put_slice(message);
    frame.freeze()
}

/// Returns the length of the first message, if its prefix is complete.
fn length(frames: &[u8]) -> Option<usize> {
    usize::try_from(frames.get(1..PREFIX_BYTES)?.get_u32()).ok()
}

fn is_one_message(frames: &[u8]) -> bool {
    length(frames).is_some_and(|length| length == frames.len() - PREFIX_BYTES)
}

/// The messages of an answer.
#[derive(Debug)]
pub(super) struct Frames {
    body: Body,
    buffer: BytesMut,
    trailers: HeaderMap,
}

impl Frames {
    /// Takes the body of an answer, and its headers: an answer without messages has its status there.
    pub(super) fn new(headers: &HeaderMap, body: Body) -> Self {
        let has_status = headers.contains_key(Status::GRPC_STATUS);
        let trailers = if has_status {
            headers.clone()
        } else {
            HeaderMap::new()
        };
        Self {
            body,
            buffer: BytesMut::new(),
            trailers,
        }
    }

    /// Returns the next message, or `None` after the last one of a successful answer.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.take() {
                return Ok(Some(message));
            }
            match poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await {
                None => return self.status(),
                Some(Err(error)) => return Err(Status::internal(error.to_string())),
                Some(Ok(frame)) => match frame.into_data() {
                    // A large message is not copied, and so keeps the memory that was reserved for it.
                    Ok(data)
                        if self.buffer.len() == PREFIX_BYTES && length(&self.buffer) == Some(data.len()) =>
                    {
                        self.buffer.clear();
                        return Ok(Some(data));
                    }
                    Ok(data) if self.buffer.is_empty() && is_one_message(&data) => {
                        return Ok(Some(data.slice(PREFIX_BYTES..)));
                    }
                    Ok(data) if self.buffer.is_empty() => self.buffer = BytesMut::from(data),
                    Ok(data) => self.buffer.extend_from_slice(&data),
                    Err(frame) => {
                        // After an error, the body would end only with the stream of the client.
                        self.trailers.extend(frame.into_trailers().unwrap_or_default());
                        return self.status();
                    }
                },
            }
        }
    }

    fn take(&mut self) -> Option<Bytes> {
        let end = PREFIX_BYTES.checked_add(length(&self.buffer)?)?;
        if self.buffer.len() < end {
            return None;
        }
        let mut frame = self.buffer.split_to(end).freeze();
        frame.advance(PREFIX_BYTES);
        Some(frame)
    }

    fn status(&self) -> Result<Option<Bytes>, Status> {
        match Status::from_header_map(&self.trailers) {
            Some(status) if status.code() == Code::Ok => Ok(None),
            Some(status) => Err(status),
            None => Err(Status::internal("the answer has no status")),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, StreamExt as _, stream};
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    #[test]
    fn an_error_does_not_wait_for_the_end_of_the_body() {
        let mut trailers = HeaderMap::new();
        Status::permission_denied("no").add_header(&mut trailers).unwrap();
        let parts = [Frame::data(frame(b"a")), Frame::trailers(trailers)].map(Ok::<_, Status>);
        let body = Body::new(StreamBody::new(stream::iter(parts).chain(stream::pending())));
        let mut frames = Frames::new(&HeaderMap::new(), body);
        let mut next = || {
            frames
                .next()
                .now_or_never()
                .unwrap()
                .map_err(|status| status.code())
        };
        assert_eq!(
            [next(), next()],
            [Ok(Some("a".into())), Err(Code::PermissionDenied)]
        );
    }
}
