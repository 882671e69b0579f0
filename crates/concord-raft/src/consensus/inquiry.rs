//! Carries the questions that the layer above asks other members, such as for their health.
//!
//! Questions and answers are bytes that this crate does not read. They do not go through the log, and change nothing.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use concord_core::codec::DecodeError;
use futures::future::BoxFuture;

use crate::consensus::message::wire::{Reader, Writer};
use crate::consensus::message::{self, Body, Cause, Kind, Refusal};
use crate::ports::{Lane, PeerAddress, Transport};

/// The maximum size of a question or an answer.
pub(crate) const INQUIRY_BYTES_MAX: usize = 8 << 20;

/// Answers a question of another member, or says why not.
pub type Responder = Box<dyn Fn(Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// Why a member gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InquiryError {
    /// The member is not reachable, or did not answer in time.
    #[error("{0}")]
    Silent(String),
    /// The member runs, but has refused the question.
    #[error("{0}")]
    Refused(String),
    /// The release of the member has no inquiries.
    #[error("it runs an older release")]
    Older,
}

/// A question or an answer.
#[derive(Debug)]
pub(crate) struct Inquiry(Bytes);

impl Body for Inquiry {
    fn write(&self, out: &mut Writer) {
        out.bytes(&self.0);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.bytes(INQUIRY_BYTES_MAX).map(Self)
    }
}

/// Answers a question, if the node has a responder already.
pub(crate) async fn answer(responder: &OnceLock<Responder>, question: Inquiry) -> Result<Inquiry, Refusal> {
    let respond = responder
        .get()
        .ok_or_else(|| Refusal::for_now("it is starting"))?;
    respond(question.0).await.map(Inquiry).map_err(Refusal::for_now)
}

pub(crate) async fn ask(
    transport: &dyn Transport,
    member: &PeerAddress,
    question: Bytes,
    timeout: Duration,
) -> Result<Bytes, InquiryError> {
    let request = message::encode(Kind::Inquiry, &Inquiry(question));
    let answer = transport.call(member, Lane::Forward, request, timeout).await;
    let answer = answer.map_err(|error| InquiryError::Silent(error.to_string()))?;
    match message::decode_answer::<Inquiry>(&answer) {
        Ok(Ok(answer)) => Ok(answer.0),
        Ok(Err(refusal)) if refusal.cause == Cause::UnknownKind => Err(InquiryError::Older),
        Ok(Err(refusal)) => Err(InquiryError::Refused(refusal.reason)),
        Err(error) => Err(InquiryError::Refused(format!("its answer is malformed: {error}"))),
    }
}
