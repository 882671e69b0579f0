//! The route of remote handles.

use axum::body::Body;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use concord_core::wire::Wire as _;
use concord_kv::Error;
use concord_kv::interface::answer_call;
use futures::stream::{self, StreamExt as _};

use crate::extract::app::App;
use crate::respond::error::ApiResult;

/// Answers a call of a remote handle.
pub(crate) async fn answer(app: App, body: Body) -> ApiResult {
    let call = crate::extract::body::read(body, app.body_bytes_max).await?;
    let (first, more) = match answer_call(app.concord.node()?.clone(), call).await {
        Ok(answered) => (Ok(answered.first), answered.more),
        Err(error) if error.kind().is_retryable() || error.may_have_written() => return Err(error.into()),
        Err(error) => (Err(error), None),
    };
    let frames = stream::once(async { first }).chain(stream::iter(more).flatten());
    Ok(Body::from_stream(frames.map(|answer| Ok::<_, Error>(frame(&answer)))).into_response())
}

fn frame(answer: &Result<Bytes, Error>) -> Bytes {
    let bytes = answer.to_wire();
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    [&length.to_le_bytes()[..], &bytes].concat().into()
}
