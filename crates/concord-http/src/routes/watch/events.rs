//! Sends a watch as a stream of server-sent events.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use concord_query::watch::{Position, WatchBatch};
use concord_raft::ReadConsistency;
use concord_remote::api::ChangesBody;
use futures::{Stream, stream};
use serde::Serialize;

use super::body::{ProgressBody, event_body};
use super::{LAST_EVENT_ID, encoded};
use crate::extract::app::App;
use crate::respond::answer::at_revision;
use crate::respond::error::{self, ApiResult};
use crate::respond::spool::Spool;
use crate::respond::sse::{self, event};
use concord_kv::limits::ANSWER_SMALL_BYTES;
use concord_kv::{Error, ErrorKind, Watcher};

/// Returns the response for a watch that cannot start because the cluster does not respond.
///
/// A browser never reconnects after a status other than 200. If the client is reconnecting, it therefore gets a
/// stream that ends with the error.
fn interrupted(headers: &HeaderMap, error: Error) -> ApiResult {
    let passes = matches!(
        error.kind(),
        ErrorKind::NoQuorum | ErrorKind::NotReady | ErrorKind::Timeout
    );
    if !passes || !headers.contains_key(LAST_EVENT_ID) {
        return Err(error.into());
    }
    let ending = event("error", None, &error::body_of(&error.into()));
    Ok(sse::response(Body::from(ending)))
}

/// Returns the events of a watch as a stream. It ends after the first error, or when the client disconnects.
pub(super) fn streamed(
    app: App,
    headers: &HeaderMap,
    watcher: Result<Watcher, Error>,
    consistency: ReadConsistency,
) -> ApiResult {
    let mut watcher = match watcher {
        Ok(watcher) => watcher,
        Err(error) => return interrupted(headers, error),
    };
    watcher.send_to_client();
    let beginning = watcher.position();
    let streaming = Streaming {
        app,
        watcher,
        needs_cluster: consistency != ReadConsistency::Eventual,
        begins: Some(beginning),
        rest: Box::new(std::iter::empty()),
        is_over: false,
    };
    let body = Body::from_stream(events(streaming));
    Ok(at_revision(sse::response(body), beginning.revision()))
}

type Pieces = Box<dyn Iterator<Item = Bytes> + Send>;

struct Streaming {
    app: App,
    watcher: Watcher,
    needs_cluster: bool,
    /// The start position, until the first event has reported it.
    begins: Option<Position>,
    /// What is left of a large event.
    rest: Pieces,
    is_over: bool,
}

fn events(streaming: Streaming) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
    stream::unfold(streaming, |mut streaming| async move {
        if let Some(piece) = streaming.rest.next() {
            return Some((Ok(piece), streaming));
        }
        if streaming.is_over {
            return None;
        }
        // The first event shows the client that the watch is open, and from where it can resume.
        if let Some(begins) = streaming.begins.take() {
            return Some((Ok(progress(begins)), streaming));
        }
        let event = match streaming.next_batch().await? {
            Ok(batch) if batch.is_progress() => match Box::pin(streaming.check_has_cluster()).await {
                Ok(()) => progress(batch.position),
                Err(error) => streaming.fail(&error),
            },
            Ok(batch) if batch.size_bytes() > ANSWER_SMALL_BYTES => {
                streaming.rest = large_changes(&batch);
                streaming.rest.next()?
            }
            Ok(batch) => encoded::shared(batch, changes),
            Err(error) => streaming.fail(&error),
        };
        Some((Ok(event), streaming))
    })
}

impl Streaming {
    /// Notices the loss of the cluster also long before the next progress event.
    async fn next_batch(&mut self) -> Option<Result<WatchBatch, Error>> {
        if !self.needs_cluster {
            return self.watcher.next().await;
        }
        let next = self.app.concord.unless_cut_off(self.watcher.next()).await;
        next.unwrap_or_else(|error| Some(Err(error)))
    }

    /// A node without its cluster receives no changes, and its clients should use another node.
    fn check_has_cluster(&self) -> impl Future<Output = Result<(), Error>> + Send + '_ {
        let (concord, needs_cluster) = (&self.app.concord, self.needs_cluster);
        async move {
            match needs_cluster {
                true => concord.check_has_cluster().await,
                false => Ok(()),
            }
        }
    }

    fn fail(&mut self, error: &Error) -> Bytes {
        self.is_over = true;
        event("error", None, &error::body_of(&error.clone().into()))
    }
}

fn progress(position: Position) -> Bytes {
    let revision = Position::before(position.next_revision()).revision().get();
    written("progress", position, &ProgressBody { revision })
}

fn body_of(batch: &WatchBatch) -> impl Serialize {
    ChangesBody {
        revision: batch.revision.get(),
        complete: batch.is_complete(),
        events: batch.events.iter().map(event_body).collect(),
    }
}

fn changes(batch: &WatchBatch) -> Bytes {
    written("changes", batch.position, &body_of(batch))
}

/// Returns the same in pieces, which count against the memory for answers with their real size.
fn large_changes(batch: &WatchBatch) -> Pieces {
    let mut text = Spool::with_capacity(batch.size_bytes());
    text.push(format!("event: changes\nid: {}\ndata: ", batch.position).as_bytes());
    if serde_json::to_writer(&mut text, &body_of(batch)).is_err() {
        // This gives the event for a damaged value.
        return Box::new(std::iter::once(changes(batch)));
    }
    text.push(b"\n\n");
    Box::new(text.into_pieces())
}

fn written(name: &str, position: Position, body: &impl Serialize) -> Bytes {
    match serde_json::to_vec(body) {
        Ok(json) => event(name, Some(position), &json),
        Err(error) => {
            // As for a read, the stored value is damaged. The event has an `id`, so that a client that reconnects
            // continues after it. Otherwise it would fail at the same position each time.
            let error = Error::new(
                ErrorKind::Corrupt,
                format!("stored value cannot be returned: {error}"),
            );
            event("error", Some(position), &error::body_of(&error.into()))
        }
    }
}
