//! Tests of the spans that requests have in the traces of an application.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Instrument as _, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::registry::LookupSpan;

use super::link::{open, remote};
use crate::{Concord, Job};

/// Collects a line for each span of a request: the name of its parent, and all its values.
#[derive(Clone, Default)]
struct Spans(Arc<Mutex<Vec<(Id, String)>>>);

impl Spans {
    /// The runtime of a test has one thread, so this also sees the spans of background tasks.
    fn of_this_thread() -> (Self, DefaultGuard) {
        let spans = Self::default();
        let guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(spans.clone()));
        (spans, guard)
    }

    fn take(&self) -> Vec<String> {
        self.0.lock().drain(..).map(|(_, line)| line).collect()
    }
}

fn append_to(line: &mut String) -> impl FnMut(&Field, &dyn fmt::Debug) {
    move |_: &Field, value: &dyn fmt::Debug| line.push_str(&format!(" {value:?}").replace('"', ""))
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Spans {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if attributes.metadata().target() != "concord::request" {
            return;
        }
        assert_eq!(*attributes.metadata().level(), Level::DEBUG);
        let parent = context.span(id).unwrap().parent();
        let mut line = parent.map_or("-", |parent| parent.name()).to_owned();
        attributes.record(&mut append_to(&mut line));
        self.0.lock().push((id.clone(), line));
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, _: Context<'_, S>) {
        if let Some((_, line)) = self.0.lock().iter_mut().rfind(|(known, _)| known == id) {
            values.record(&mut append_to(line));
        }
    }
}

async fn make_requests(db: &Concord) {
    let rows = db.table::<u32>("secret:");
    db.put("secret:key", 7).await.unwrap();
    db.get("secret:key").await.unwrap();
    db.get("secret:key").eventual().await.unwrap();
    db.exists("secret:key").await.unwrap();
    db.ttl("secret:key").await.unwrap();
    db.touch("secret:none", Duration::from_secs(60))
        .await
        .unwrap_err();
    rows.list().await.unwrap();
    rows.watch().await.unwrap();
    db.cluster_status().await.unwrap();
}

#[tokio::test]
async fn each_awaited_request_is_one_span_with_its_operation_and_error_code() {
    let (spans, _guard) = Spans::of_this_thread();
    let node = open().await;
    for db in [node.clone(), remote(&node)] {
        spans.take();
        make_requests(&db).instrument(tracing::info_span!("route")).await;
        let expected = [
            "put",
            "get",
            "get",
            "exists",
            "ttl",
            "touch not_found",
            "scan",
            "watch",
            "get_status",
        ];
        assert_eq!(spans.take(), expected.map(|values| format!("route {values}")));
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_request_in_a_task_of_the_handle_keeps_the_parent_of_its_caller() {
    let (spans, _guard) = Spans::of_this_thread();
    let db = open().await;
    let copy = db.clone();
    let request = crate::concord::background::detached(async move { copy.put("k", "v").await });
    request
        .instrument(tracing::info_span!("route"))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(spans.take(), ["route put"]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_worker_has_spans_only_for_the_requests_of_its_jobs() {
    let (spans, _guard) = Spans::of_this_thread();
    let db = open().await;
    let queue = db.queue::<u32>("q");
    queue.enqueue(&1).await.unwrap();
    let mut written = db.watch().key("done").await.unwrap();
    spans.take();

    let copy = db.clone();
    let work = move |_: Job<u32>| {
        let db = copy.clone();
        async move {
            db.increment("done", 1).await?;
            Ok(())
        }
    };
    let stop = async move { drop(written.next().await) };
    queue.worker().run_until(stop, work).await.unwrap();
    assert_eq!(spans.take(), ["- increment"]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_renewals_of_a_lease_have_no_spans() {
    let (spans, _guard) = Spans::of_this_thread();
    let node = open().await;
    let (sent, mut calls) = tokio::sync::mpsc::unbounded_channel();
    let db = super::link::remote_with(&node, move |attempt| {
        _ = sent.send(attempt.is_write);
        async {}
    });
    let lease = db.lease(Duration::from_secs(1)).await.unwrap();
    assert_eq!(spans.take(), ["- lease_grant"]);
    while calls.try_recv().is_ok() {}
    while !calls.recv().await.unwrap() {}
    assert_eq!(spans.take(), [""; 0]);
    drop(lease);
    node.shutdown().await.unwrap();
}
