//! Reads a request body that has one JSON object after another. Limits the size, the memory and the time of each.

use axum::body::{Body, BodyDataStream};
use bytes::{Buf as _, Bytes, BytesMut};
use concord_kv::interface::room::Upload;
use concord_kv::limits::{BODY_FREE_BYTES, HTTP_BODY_TIMEOUT};
use futures::StreamExt as _;
use tokio::time::{Instant, timeout_at};

use crate::limits::{JSON_VALUES_MAX, WITHOUT_TOKEN_BYTES_MAX};

/// The messages of a request body.
#[derive(Debug)]
pub(super) struct Input {
    body: BodyDataStream,
    buffer: BytesMut,
    scan: Scan,
    lacks_token: bool,
    /// The largest message as JSON: the largest message over gRPC as base64, with room for the names of fields.
    bytes_max: usize,
}

/// Why the next message cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// The message is too large.
    TooLarge,
    /// The message has too many values.
    TooManyValues,
    /// The memory for request bodies is in use.
    NoMemory,
    /// The rest of the message did not arrive in time.
    Late,
    /// The body ended early.
    Ended,
}

impl Input {
    pub(super) fn new(body: Body, lacks_token: bool, message_bytes_max: usize) -> Self {
        Self {
            body: body.into_data_stream(),
            buffer: BytesMut::new(),
            scan: Scan::default(),
            lacks_token,
            bytes_max: message_bytes_max + message_bytes_max / 2,
        }
    }

    /// Returns the text of the next message. `None`: the body has ended. The client can wait between two messages, but
    /// not within one.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Cut> {
        let bytes_max = if self.lacks_token {
            WITHOUT_TOKEN_BYTES_MAX
        } else {
            self.bytes_max
        };
        let (mut upload, mut deadline) = (Upload::default(), None);
        loop {
            if self.scan.read == 0 {
                let spaces = self.buffer.len() - self.buffer.trim_ascii_start().len();
                self.buffer.advance(spaces);
            }
            let end = self.scan.end(&self.buffer);
            if end.unwrap_or(self.buffer.len()) > bytes_max {
                return Err(Cut::TooLarge);
            }
            if self.scan.values > JSON_VALUES_MAX {
                return Err(Cut::TooManyValues);
            }
            if let Some(end) = end {
                self.scan = Scan::default();
                let text = self.buffer.split_to(end).freeze();
                if end > BODY_FREE_BYTES {
                    // A stream must not keep the buffer of its largest message.
                    self.buffer = BytesMut::from(&*self.buffer);
                }
                return Ok(Some(text));
            }
            let part = if self.buffer.is_empty() {
                self.body.next().await
            } else {
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + HTTP_BODY_TIMEOUT);
                let received = self.buffer.len();
                if !self.lacks_token {
                    // The buffer grows in the same steps.
                    let reserved = upload.reserve(received.next_power_of_two()).await;
                    reserved.map_err(|_| Cut::NoMemory)?;
                }
                let part = timeout_at(deadline, upload.next(received, self.body.next())).await;
                part.ok().and_then(Result::ok).ok_or(Cut::Late)?
            };
            match part {
                Some(Ok(bytes)) => self.buffer.extend_from_slice(&bytes),
                Some(Err(_)) => return Err(Cut::Ended),
                None => break,
            }
        }
        // The rest is no complete object. The parser reports what is wrong with it.
        let rest = self.buffer.split().freeze();
        self.scan = Scan::default();
        Ok(Some(rest).filter(|rest| !rest.is_empty()))
    }
}

/// Finds the end of an object without reading any byte twice.
#[derive(Debug, Default)]
struct Scan {
    /// The number of bytes that were read.
    read: usize,
    /// The number of open brackets.
    depth: usize,
    /// The number of values, or slightly more: each one follows an opening bracket or a comma.
    values: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Scan {
    /// Returns the length of the first object in `text`. `None`: it has not ended yet.
    fn end(&mut self, text: &[u8]) -> Option<usize> {
        for byte in text.iter().skip(self.read) {
            self.read += 1;
            if self.in_string {
                self.in_string = self.is_escaped || *byte != b'"';
                self.is_escaped = !self.is_escaped && *byte == b'\\';
                continue;
            }
            match byte {
                b'"' => self.in_string = true,
                b'{' | b'[' => (self.depth, self.values) = (self.depth + 1, self.values + 1),
                b',' => self.values += 1,
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if self.depth == 0 {
                        return Some(self.read);
                    }
                }
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    async fn texts(parts: &[&'static str]) -> Vec<String> {
        let parts: Vec<_> = parts.iter().map(|part| Ok::<_, std::io::Error>(*part)).collect();
        let mut input = Input::new(Body::from_stream(stream::iter(parts)), false, 2 << 20);
        let mut texts = Vec::new();
        while let Some(text) = input.next().await.unwrap() {
            texts.push(String::from_utf8(text.to_vec()).unwrap());
        }
        texts
    }

    #[tokio::test]
    async fn a_body_is_split_at_the_end_of_each_object() {
        for (parts, expected) in [
            (&[][..], &[][..]),
            (&[" \n"], &[]),
            (&["{}"], &["{}"]),
            (&["{\"a\":[{}]}{\"b\":", "1}\n"], &["{\"a\":[{}]}", "{\"b\":1}"]),
            (&["{\"}\\", "\"}\":{}}x"], &["{\"}\\\"}\":{}}", "x"]),
            (&["{\"\\\\\"}{}"], &["{\"\\\\\"}", "{}"]),
            (&["{\"a\""], &["{\"a\""]),
            (&["}{}"], &["}", "{}"]),
        ] {
            assert_eq!(texts(parts).await, expected, "{parts:?}");
        }
    }

    #[tokio::test]
    async fn a_message_that_never_ends_is_refused() {
        for (piece, lacks_token, cut) in [
            ("1", false, Cut::TooLarge),
            ("[", false, Cut::TooManyValues),
            ("[", true, Cut::TooLarge),
        ] {
            let parts = stream::repeat_with(move || Ok::<_, std::io::Error>(piece.repeat(1 << 12)));
            let mut input = Input::new(Body::from_stream(parts), lacks_token, 2 << 20);
            assert_eq!(input.next().await, Err(cut), "{piece}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_must_end_in_time_but_the_next_may_wait() {
        for (rest, is_late) in [(" \n", false), (" {", true)] {
            let parts = stream::iter(["{}", rest].map(Ok::<_, std::io::Error>)).chain(stream::pending());
            let mut input = Input::new(Body::from_stream(parts), false, 2 << 20);
            assert_eq!(input.next().await, Ok(Some("{}".into())));
            let next = tokio::time::timeout(2 * HTTP_BODY_TIMEOUT, input.next()).await;
            assert_eq!(next.ok(), is_late.then_some(Err(Cut::Late)), "{rest}");
        }
    }
}
