//! A reverse proxy with the defaults of nginx, which records the batches and can spoil answers.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use concord_remote::api::calls::{Call, PATH};
use concord_remote::api::header::REVISION;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::net::TcpListener;

/// The requests that contain these bytes get the faults.
pub(super) const MARKED: &str = "marked";

/// What happens to the answer after the node has sent it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// The gateway answers with its own page.
    Status(StatusCode),
    /// The headers of the node arrive with this body.
    Body(&'static [u8]),
}

#[derive(Clone)]
pub(super) struct Gateway {
    pub(super) url: String,
    pub(super) notes: Arc<Mutex<Notes>>,
    client: reqwest::Client,
}

#[derive(Default)]
pub(super) struct Notes {
    pub(super) node: String,
    /// The faults for the next marked requests, from the end.
    pub(super) faults: Vec<Fault>,
    /// The calls of each request.
    pub(super) batches: Vec<Vec<Bytes>>,
}

impl Gateway {
    pub(super) async fn to(node: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gateway = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            notes: Arc::new(Mutex::new(Notes {
                node,
                ..Notes::default()
            })),
            client: crate::api_suite::http_client(),
        };
        let router = Router::new()
            .fallback(forward)
            .layer(DefaultBodyLimit::max(1 << 20));
        tokio::spawn(axum::serve(listener, router.with_state(gateway.clone())).into_future());
        gateway
    }
}

async fn forward(State(gateway): State<Gateway>, headers: HeaderMap, body: Bytes) -> Response {
    let (node, fault) = {
        let mut notes = gateway.notes.lock();
        let calls = Call::read_all(&body).unwrap();
        notes
            .batches
            .push(calls.iter().map(|call| body.slice_ref(call.bytes)).collect());
        let is_marked = body.windows(MARKED.len()).any(|bytes| bytes == MARKED.as_bytes());
        (
            notes.node.clone(),
            is_marked.then(|| notes.faults.pop()).flatten(),
        )
    };
    let request = gateway.client.post(format!("{node}{PATH}")).headers(headers);
    let Ok(answer) = request.body(body).send().await else {
        return StatusCode::BAD_GATEWAY.into_response();
    };
    let status = answer.status();
    let head = [(REVISION, answer.headers()[REVISION].clone())];
    match fault {
        Some(Fault::Status(status)) => (status, "<html>").into_response(),
        Some(Fault::Body(bytes)) => (status, head, bytes).into_response(),
        None if !answer.headers().contains_key("x-accel-buffering") => {
            (status, head, answer.bytes().await.unwrap()).into_response()
        }
        // The chunks of a proxy end anywhere in a frame.
        None => {
            let halves = answer.bytes_stream().map_ok(|mut chunk| {
                let first = chunk.split_to(chunk.len().min(5));
                stream::iter([first, chunk]).map(Ok::<_, reqwest::Error>)
            });
            (status, head, Body::from_stream(halves.try_flatten())).into_response()
        }
    }
}
