//! Sends the states of an election or a service as server-sent events.
//!
//! Each event contains the whole state, so a client that reconnects misses nothing that is still relevant.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::response::Response;
use concord_kv::limits::WATCH_PROGRESS_DEFAULT;
use concord_kv::{Concord, Error};
use concord_raft::ReadConsistency;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::time::timeout;

use crate::respond::answer::at_revision;
use crate::respond::{error, sse};

/// The events of the states.
type States = BoxStream<'static, Result<Bytes, Error>>;

/// Returns the stream. It ends after an error.
pub(crate) fn streamed(concord: Concord, consistency: ReadConsistency, states: States) -> Response {
    let revision = concord.revision();
    let events = stream::unfold(Some((concord, states)), move |open| async move {
        let (concord, mut states) = open?;
        match next_event(&concord, consistency, &mut states).await? {
            Ok(event) => Some((event, Some((concord, states)))),
            Err(failure) => Some((sse::event("error", None, &error::body_of(&failure.into())), None)),
        }
    });
    let body = Body::from_stream(events.map(Ok::<_, Infallible>));
    at_revision(sse::response(body), revision)
}

async fn next_event(
    concord: &Concord,
    consistency: ReadConsistency,
    states: &mut States,
) -> Option<Result<Bytes, Error>> {
    let next = timeout(WATCH_PROGRESS_DEFAULT, states.next());
    let is_eventual = consistency == ReadConsistency::Eventual;
    let waited = match is_eventual {
        true => Ok(next.await),
        false => concord.unless_cut_off(next).await,
    };
    match waited {
        Ok(Ok(event)) => event,
        Ok(Err(_)) => Some(progress(concord, is_eventual).await),
        Err(cut_off) => Some(Err(cut_off)),
    }
}

/// Returns a sign of life.
async fn progress(concord: &Concord, is_eventual: bool) -> Result<Bytes, Error> {
    if !is_eventual {
        concord.check_has_cluster().await?;
        return Ok(sse::event("progress", None, b"{}"));
    }
    let data = match concord.staleness().await {
        Ok(staleness) => format!(r#"{{"staleness_ms":{}}}"#, staleness.as_millis()),
        Err(_) => "{}".to_owned(),
    };
    Ok(sse::event("progress", None, data.as_bytes()))
}
