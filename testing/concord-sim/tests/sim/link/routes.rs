//! The link from a client of HTTP to the real router of a node, without sockets.
//!
//! As with a server, a request ends at any point when its client drops it.

use std::time::Duration;

use axum::http::Request;
use bytes::Bytes;
use concord_http::GuestRoutes;
use concord_remote::Delivery;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::{SimLink, Travelling, WINDOW};
use crate::surroundings::real_ms;

impl SimLink {
    /// Sends a request to the node of a seat, and returns the parts of the body of its answer. They end early if the
    /// connection breaks.
    pub(crate) fn request(
        &self,
        to: usize,
        token: Option<&str>,
        request: Request<String>,
    ) -> BoxStream<'static, Bytes> {
        let mut servers = self.servers.0.lock();
        let Some(server) = servers.get_mut(&to) else {
            return stream::empty().boxed();
        };
        let routes = server.routes.entry(token.map(str::to_owned)).or_insert_with(|| {
            let db = token.map_or_else(|| server.node.clone(), |token| server.node.as_principal(token));
            GuestRoutes::new(db).expect("the description of the routes is constant")
        });
        let (out, answers) = mpsc::channel(WINDOW);
        let serve = self
            .clone()
            .serve_request(to, routes.clone(), request, out.clone());
        server.calls.retain(|call| !call.is_closed());
        server.calls.push(out.clone());
        server.runtime.spawn(async move {
            tokio::select! {
                biased;
                () = out.closed() => {}
                () = serve => {}
            }
        });
        let next = |(link, mut answers): (Self, _)| async move {
            let part = link.receive(&mut answers).await?.answer.ok()?;
            // The server keeps a sender, so an empty part marks the end.
            (!part.is_empty()).then_some((part, (link, answers)))
        };
        stream::unfold((self.clone(), answers), next).boxed()
    }

    async fn serve_request(
        self,
        seat: usize,
        routes: GuestRoutes,
        request: Request<String>,
        out: mpsc::Sender<Travelling>,
    ) {
        let Some(delay) = self.travel(self.from, seat, request.body().as_bytes()) else {
            return;
        };
        sleep(delay).await;
        let body = routes.call(request).await.into_body();
        let mut parts = body
            .map(Result::unwrap_or_default)
            .chain(stream::iter([Bytes::new()]));
        while let Some(part) = parts.next().await {
            let delay = self.travel(seat, self.from, &part);
            let arrival_ms =
                delay.map(|delay| real_ms() + u64::try_from(delay.as_millis()).expect("seconds"));
            let delivery = Delivery {
                revision: concord_kv::Revision::EMPTY,
                answer: Ok(part),
            };
            if out.send((delivery, arrival_ms)).await.is_err() {
                return;
            }
        }
    }

    /// A client always reaches the node on its own machine.
    fn travel(&self, from: usize, to: usize, message: &[u8]) -> Option<Duration> {
        if from == to {
            return Some(Duration::ZERO);
        }
        self.network.travel(from, to, message)
    }
}
