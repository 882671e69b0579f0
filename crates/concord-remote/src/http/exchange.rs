//! One request to the route of calls, and the frames of its response.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use concord_core::Revision;
use concord_core::error::Error;
use concord_core::wire::Wire as _;
use reqwest::StatusCode;

use super::route::Route;
use super::{ANSWER_BYTES_MAX, ClientError, Effect, refusal};
use crate::api::calls::{BATCH_BYTES_MAX, Call, FRAME_HEAD_BYTES, FrameHead, VERSION};
use crate::api::header::{CLUSTER, REVISION};
use crate::{Attempt, Delivery};

/// The body of a request.
pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    is_write: bool,
}

impl Batch {
    pub(super) fn new() -> Self {
        Self {
            bytes: vec![VERSION],
            is_write: false,
        }
    }

    /// Adds a call that has already waited for a part of its time.
    pub(super) fn push(&mut self, id: usize, attempt: &Attempt, waited: Duration) {
        let (id, timeout) = (
            u32::try_from(id).unwrap_or_default(),
            attempt.timeout.saturating_sub(waited),
        );
        Call {
            id,
            timeout,
            bytes: &attempt.call,
        }
        .write(&mut self.bytes);
        self.is_write |= attempt.is_write;
    }
}

/// A response that is being read.
pub(super) struct Exchange {
    endpoint: String,
    response: reqwest::Response,
    received: BytesMut,
}

impl Exchange {
    /// Sends a batch. If it contains a write, every failure is that of a write.
    pub(super) async fn begin(
        route: &Route,
        token: Option<&str>,
        Batch { bytes, is_write }: Batch,
    ) -> Result<Self, ClientError> {
        let effect = if is_write { Effect::Writes } else { Effect::Reads };
        let endpoint = route.endpoint.as_str();
        let response = route.post(token, bytes.into(), effect).await?;
        match (response.status(), response.headers().contains_key(REVISION)) {
            (StatusCode::OK, true) => Ok(Self {
                endpoint: endpoint.to_owned(),
                response,
                received: BytesMut::new(),
            }),
            (StatusCode::NOT_FOUND, true) => Err(ClientError::outdated(endpoint)),
            _ => Err(refusal(endpoint, response, effect).await),
        }
    }

    /// Returns the id and the revision of the cluster that has answered, if the response names them.
    pub(super) fn cluster(&self) -> Option<(u128, Revision)> {
        let header = |name| self.response.headers().get(name)?.to_str().ok();
        let id = u128::from_str_radix(header(CLUSTER)?, 16).ok()?;
        Some((id, Revision::new(header(REVISION)?.parse().ok()?)))
    }

    /// Returns the next answer with the id of its call, or `None` at the end. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> Result<Option<(u32, Delivery)>, ClientError> {
        loop {
            if let Some(answer) = take(&mut self.received).map_err(|reason| self.unreadable(reason))? {
                return Ok(Some(answer));
            }
            match self.response.chunk().await {
                Ok(Some(chunk)) => self.received.extend_from_slice(&chunk),
                Ok(None) => return Ok(None),
                Err(error) => return Err(ClientError::transport(&self.endpoint, &error, Effect::Writes)),
            }
        }
    }

    pub(super) fn unreadable(&self, reason: &str) -> ClientError {
        ClientError::lost(&self.endpoint, format!("cannot read the answer: {reason}"), true)
    }
}

/// Takes the first frame if it is complete.
fn take(received: &mut BytesMut) -> Result<Option<(u32, Delivery)>, &'static str> {
    let Some(head) = received.first_chunk() else {
        return Ok(None);
    };
    let head = FrameHead::read(head).filter(|head| head.length <= ANSWER_BYTES_MAX);
    let head = head.ok_or("a frame is malformed or too large")?;
    if received.len() < FRAME_HEAD_BYTES + head.length {
        // A buffer that grows with each chunk would double, which a command with little memory cannot afford.
        received.reserve(FRAME_HEAD_BYTES + head.length - received.len());
        return Ok(None);
    }
    received.advance(FRAME_HEAD_BYTES);
    let bytes = received.split_to(head.length);
    // The caller may keep a small value for long, which must not keep the whole buffer.
    let bytes = match head.length <= BATCH_BYTES_MAX {
        true => Bytes::copy_from_slice(&bytes),
        false => {
            *received = BytesMut::from(&**received);
            bytes.freeze()
        }
    };
    let answer = match head.is_error {
        true => Err(Error::from_wire(&bytes).map_err(|_| "an error is malformed")?),
        false => Ok(bytes),
    };
    Ok(Some((
        head.id,
        Delivery {
            revision: head.revision,
            answer,
        },
    )))
}
