//! A client of the etcd API that knows all nodes, and goes on to the next one after a failure.
//!
//! It checks what holds for each answer: no read is stale (I6), whichever client has seen a newer revision.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use prost::Message;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use super::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use super::pb::etcdserverpb::request_op::Request as Op;
use super::pb::etcdserverpb::response_op::Response as OpResponse;
use super::pb::etcdserverpb::watch_request::RequestUnion;
use super::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, Compare, LeaseGrantRequest, LeaseGrantResponse, RangeRequest,
    RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest,
    WatchProgressRequest, WatchRequest, WatchResponse,
};
use super::pb::mvccpb::KeyValue;
use crate::process::PATIENCE;

/// The number of objects on a page of a list.
const PAGE: i64 = 8;

#[derive(Clone, Debug)]
pub(super) struct Client {
    nodes: Arc<[Channel]>,
    /// The place of the node that gets the next request.
    at: usize,
    /// The newest revision that any client has seen.
    newest: Arc<watch::Sender<i64>>,
}

/// A stream with one watch.
pub(super) struct Watch {
    requests: UnboundedSender<WatchRequest>,
    pub(super) responses: Streaming<WatchResponse>,
}

impl Client {
    /// Creates a client with connections of its own. It begins with the node at place `at`.
    pub(super) fn new(nodes: &[SocketAddr], at: usize, newest: &Arc<watch::Sender<i64>>) -> Self {
        let connect = |address: &SocketAddr| {
            let node = Endpoint::from_shared(format!("http://{address}")).unwrap();
            node.timeout(PATIENCE).connect_lazy()
        };
        Self {
            nodes: nodes.iter().map(connect).collect(),
            at,
            newest: Arc::clone(newest),
        }
    }

    /// Goes on to the next node.
    pub(super) async fn move_on(&mut self) {
        self.at = (self.at + 1) % self.nodes.len();
        // tidy-allow(sleep): nodes are down, and asking in a tight loop would slow their restart.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    /// Waits until the clients have seen that many more revisions.
    pub(super) async fn progress(&self, revisions: i64) {
        let goal = *self.newest.borrow() + revisions;
        let mut newest = self.newest.subscribe();
        let reached = timeout(PATIENCE, newest.wait_for(|newest| *newest >= goal)).await;
        assert!(reached.is_ok(), "not within {PATIENCE:?}: revision {goal}");
    }

    /// Records that a node has shown this revision.
    pub(super) fn saw(&self, revision: i64) {
        raise(&self.newest, revision);
    }

    async fn node(&self) -> Result<Grpc<Channel>, Status> {
        let mut node = Grpc::new(self.nodes[self.at].clone());
        let ready = node.ready().await;
        ready.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(node)
    }

    async fn ask<Q, A>(&self, method: &str, request: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let path = format!("/etcdserverpb.{method}").parse().unwrap();
        let codec = ProstCodec::<Q, A>::default();
        let mut node = self.node().await?;
        let answer = node.unary(Request::new(request), path, codec).await;
        answer.map(Response::into_inner)
    }

    /// Checks the revision of an answer to a request that was sent when `before` was the newest one.
    fn check(&self, before: i64, header: Option<ResponseHeader>) {
        let revision = header.unwrap().revision;
        assert!(
            revision >= before,
            "a stale answer (I6): at revision {revision}, after {before} was seen"
        );
        self.saw(revision);
    }

    pub(super) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        let before = *self.newest.borrow();
        let answer: RangeResponse = self.ask("KV/Range", request).await?;
        self.check(before, answer.header);
        Ok(answer)
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        let before = *self.newest.borrow();
        let answer: TxnResponse = self.ask("KV/Txn", request).await?;
        self.check(before, answer.header);
        Ok(answer)
    }

    pub(super) async fn compact(&self, revision: i64) -> Result<CompactionResponse, Status> {
        let physical = false;
        self.ask("KV/Compact", CompactionRequest { revision, physical })
            .await
    }

    /// Grants a lease for a number of seconds.
    pub(super) async fn grant(&self, ttl: i64) -> Result<LeaseGrantResponse, Status> {
        self.ask("Lease/LeaseGrant", LeaseGrantRequest { ttl, id: 0 })
            .await
    }

    /// Lists objects in pages, all at the revision of the first one. Returns this revision and the objects.
    pub(super) async fn list(&mut self, keys: &Range<Bytes>) -> (i64, Vec<KeyValue>) {
        let first = RangeRequest {
            key: keys.start.clone(),
            range_end: Some(keys.end.clone()),
            limit: PAGE,
            ..RangeRequest::default()
        };
        let (mut next, mut objects) = (first.clone(), Vec::new());
        loop {
            let page = match self.range(next.clone()).await {
                Ok(page) => page,
                // The revision was compacted between two pages.
                Err(status) if status.code() == Code::OutOfRange && next.revision > 0 => {
                    (next, objects) = (first.clone(), Vec::new());
                    continue;
                }
                Err(status) => {
                    expect_failure(&status);
                    self.move_on().await;
                    continue;
                }
            };
            let rest = page.count - i64::try_from(page.kvs.len()).unwrap();
            assert_eq!(page.more, rest > 0, "{rest} objects follow this page");
            if next.revision == 0 {
                next.revision = page.header.unwrap().revision;
            }
            objects.extend(page.kvs);
            match objects.last() {
                Some(last) if page.more => next.key = after(&last.key),
                _ => return (next.revision, objects),
            }
        }
    }

    /// Watches keys from a revision on.
    pub(super) async fn watch(&self, keys: &Range<Bytes>, start_revision: i64) -> Result<Watch, Status> {
        let (requests, sent) = unbounded();
        let mut request = Request::new(sent);
        request
            .metadata_mut()
            .insert("hasleader", "true".parse().unwrap());
        let path = "/etcdserverpb.Watch/Watch".parse().unwrap();
        let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
        let mut node = self.node().await?;
        let responses = node.streaming(request, path, codec).await?.into_inner();
        let watch = Watch { requests, responses };
        watch.send(RequestUnion::CreateRequest(WatchCreateRequest {
            key: keys.start.clone(),
            range_end: keys.end.clone(),
            start_revision,
            progress_notify: true,
            prev_kv: true,
            ..WatchCreateRequest::default()
        }));
        Ok(watch)
    }
}

impl Watch {
    fn send(&self, request: RequestUnion) {
        let request = WatchRequest {
            request_union: Some(request),
        };
        // If the stream has ended, its responses say so.
        let _ = self.requests.unbounded_send(request);
    }

    pub(super) fn ask_for_progress(&self) {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }
}

/// Raises a shared revision.
pub(super) fn raise(shared: &watch::Sender<i64>, revision: i64) {
    shared.send_if_modified(|newest| {
        let is_newer = revision > *newest;
        *newest = revision.max(*newest);
        is_newer
    });
}

/// Returns the keys that begin with a prefix, which does not end with the byte 255.
pub(super) fn below(prefix: &str) -> Range<Bytes> {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    Bytes::copy_from_slice(prefix.as_bytes())..end.into()
}

/// Returns the first key after this one.
pub(super) fn after(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

/// Returns the condition that a key was last changed at a revision; 0 means that it does not exist.
pub(super) fn is_unchanged(key: &Bytes, mod_revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
    }
}

pub(super) fn step(request: Op) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

pub(super) fn get(key: &Bytes) -> RequestOp {
    step(Op::RequestRange(RangeRequest {
        key: key.clone(),
        ..RangeRequest::default()
    }))
}

/// Returns what a transaction has found, if its only operation was [`get`].
pub(super) fn found(answer: TxnResponse) -> Vec<KeyValue> {
    let [step] = <[_; 1]>::try_from(answer.responses).unwrap();
    match step.response {
        Some(OpResponse::ResponseRange(range)) => range.kvs,
        other => panic!("not the answer to a read: {other:?}"),
    }
}

/// Fails the test for an error that a killed node does not explain.
pub(super) fn expect_failure(status: &Status) {
    let codes = [
        Code::Unavailable,
        Code::Unknown,
        Code::Internal,
        Code::Cancelled,
        Code::DeadlineExceeded,
    ];
    assert!(codes.contains(&status.code()), "{status:?}");
}
