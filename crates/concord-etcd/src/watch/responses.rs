//! The responses of one stream, in the order that clients rely on:
//!
//! - A watch is created before its first event.
//! - The revision in the header never decreases.
//! - The parts of a divided response follow each other.
//! - A notification of progress at a revision follows all events up to it.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use concord_core::ids::Revision;
use concord_kv::Concord;
use futures::future::{BoxFuture, FutureExt as _};
use futures::{Stream, StreamExt as _};
use tonic::Status;

use super::create::{End, Opened, open};
use super::leadership::StreamEnd;
use super::progress::Progress;
use super::sources::Sources;
use super::watching::{Collected, Watching};
use crate::error::EtcdError;
use crate::node::{Node, signed};
use crate::pb::etcdserverpb::watch_request::RequestUnion;
use crate::pb::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};

/// The watch id of responses that belong to no watch.
pub(super) const NO_WATCH: i64 = -1;

const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// The number of sources that are polled before other tasks get their turn.
const POLLS_AT_ONCE: usize = 256;

/// What can wake the stream.
#[derive(Clone, Copy, Debug)]
enum Source {
    Requests,
    End,
    Timer,
    /// The node has routed the changes that the progress waits for. It is checked when no other source is woken.
    Routing,
    Watch(i64),
}

/// The responses to the requests `R` of one client.
pub(super) struct Responses<R> {
    node: Node,
    concord: Concord,
    sources: Sources<Source>,
    /// `None`: the client sends no more requests.
    requests: Option<(R, Waker)>,
    end: (StreamEnd, Waker),
    /// The watch that is being created. Events wait for it, because its own events begin after this revision.
    opening: Option<Opening>,
    watches: HashMap<i64, Watching>,
    next_id: i64,
    progress: Progress,
    /// Responses that are ready: at most two.
    answers: VecDeque<WatchResponse>,
    /// The watch whose last response was only a part.
    divided: Option<i64>,
    /// The highest revision in a header.
    sent: Revision,
    is_over: bool,
}

struct Opening {
    request: WatchCreateRequest,
    watch: BoxFuture<'static, Result<Opened, End>>,
}

impl<R: Stream<Item = Result<WatchRequest, Status>> + Unpin> Responses<R> {
    pub(super) fn new(node: &Node, concord: Concord, requests: R, end: StreamEnd) -> Self {
        let sources = Sources::new();
        Self {
            node: node.clone(),
            concord,
            requests: Some((requests, sources.add(Source::Requests))),
            end: (end, sources.add(Source::End)),
            opening: None,
            watches: HashMap::new(),
            next_id: 0,
            progress: Progress::new(node.progress_interval(), sources.add(Source::Routing)),
            sources,
            answers: VecDeque::new(),
            divided: None,
            sent: Revision::EMPTY,
            is_over: false,
        }
    }

    fn poll_response(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<WatchResponse, Status>>> {
        for _ in 0..POLLS_AT_ONCE {
            if let Some(answer) = self.answers.pop_front() {
                return Poll::Ready(Some(Ok(answer)));
            }
            if let Some(opening) = &mut self.opening {
                let opened = ready!(opening.watch.poll_unpin(context));
                if let Some(Opening { request, .. }) = self.opening.take() {
                    self.created(&request, opened)?;
                }
                continue;
            }
            if let Some(id) = self.divided {
                // The rest of the revision is in the history already, so this never has to wait for a wake.
                self.poll_watch(id)?;
                continue;
            }
            match self.sources.next() {
                Some(source) => self.poll_source(source)?,
                None => return self.poll_idle(),
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Reports progress, which is possible only when no source is woken.
    fn poll_idle(&mut self) -> Poll<Option<Result<WatchResponse, Status>>> {
        if let Some((id, revision)) = self.progress.next(&self.watches, self.sent) {
            return Poll::Ready(Some(Ok(self.answer(id, revision))));
        }
        if self.requests.is_none() && self.watches.is_empty() {
            return Poll::Ready(None);
        }
        Poll::Pending
    }

    fn poll_source(&mut self, source: Source) -> Result<(), Status> {
        match source {
            Source::Requests => self.poll_requests(),
            Source::Watch(id) => self.poll_watch(id),
            Source::End => {
                let (end, waker) = &mut self.end;
                match end.poll_unpin(&mut Context::from_waker(waker)) {
                    Poll::Ready(status) => Err(status),
                    Poll::Pending => Ok(()),
                }
            }
            Source::Timer => {
                self.progress.poll_timer(&mut self.watches);
                Ok(())
            }
            Source::Routing => Ok(()),
        }
    }

    fn poll_requests(&mut self) -> Result<(), Status> {
        let Some((requests, waker)) = &mut self.requests else {
            return Ok(());
        };
        match requests.poll_next_unpin(&mut Context::from_waker(waker)) {
            Poll::Pending => {}
            Poll::Ready(Some(request)) => {
                // The woken watches have their turn before the next request.
                waker.wake_by_ref();
                self.handle(request?);
            }
            Poll::Ready(None) => self.requests = None,
        }
        Ok(())
    }

    fn handle(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request),
            Some(RequestUnion::CancelRequest(request))
                if self.watches.remove(&request.watch_id).is_some() =>
            {
                let mut answer = self.answer(request.watch_id, self.concord.revision());
                answer.canceled = true;
                self.answers.push_back(answer);
            }
            Some(RequestUnion::ProgressRequest(_)) => self.progress.ask(self.concord.revision()),
            Some(RequestUnion::CancelRequest(_)) | None => {}
        }
    }

    fn create(&mut self, mut request: WatchCreateRequest) {
        if request.watch_id == 0 {
            while self.watches.contains_key(&self.next_id) {
                self.next_id += 1;
            }
            request.watch_id = self.next_id;
        } else if self.watches.contains_key(&request.watch_id) {
            self.refuse(DUPLICATE_ID.to_owned());
            return;
        }
        let watch = open(self.concord.clone(), request.clone()).boxed();
        self.opening = Some(Opening { request, watch });
    }

    fn created(&mut self, request: &WatchCreateRequest, opened: Result<Opened, End>) -> Result<(), Status> {
        let id = request.watch_id;
        let revision = match &opened {
            // The events begin after this revision.
            Ok(opened) if request.start_revision == 0 => opened.watcher.position().revision(),
            Ok(_) | Err(End::Compacted(_)) => self.concord.revision(),
            Err(End::Refused(reason)) => {
                self.refuse(reason.clone());
                return Ok(());
            }
            Err(End::Stream(status)) => return Err(status.clone()),
        };
        self.next_id += i64::from(id == self.next_id);
        let mut answer = self.answer(id, revision);
        answer.created = true;
        self.answers.push_back(answer);
        let opened = match opened {
            Ok(opened) => opened,
            Err(end) => return self.end_watch(id, end),
        };
        self.node.history().keep(&self.concord);
        let waker = self.sources.add(Source::Watch(id));
        let watching = Watching::new(opened, waker, request.progress_notify, request.fragment);
        self.watches.insert(id, watching);
        if request.progress_notify {
            self.progress.start(|| self.sources.add(Source::Timer));
        }
        Ok(())
    }

    fn poll_watch(&mut self, id: i64) -> Result<(), Status> {
        // A source may have been woken before its watch was removed.
        let Some(watching) = self.watches.get_mut(&id) else {
            return Ok(());
        };
        match watching.poll() {
            Poll::Pending => {}
            Poll::Ready(Ok(collected)) => self.deliver(id, collected),
            Poll::Ready(Err(end)) => return self.end_watch(id, end),
        }
        Ok(())
    }

    fn deliver(&mut self, id: i64, collected: Collected) {
        self.divided = collected.is_partial.then_some(id);
        let mut answer = self.answer(id, collected.revision);
        answer.fragment = collected.is_partial;
        answer.events = collected.events;
        self.answers.push_back(answer);
    }

    /// Ends a watch, or the whole stream.
    fn end_watch(&mut self, id: i64, end: End) -> Result<(), Status> {
        self.watches.remove(&id);
        self.divided = None;
        let mut answer = self.answer(id, self.concord.revision());
        answer.canceled = true;
        match end {
            End::Compacted(revision) => {
                // A client starts again at this revision, so it must be one whose changes are all known.
                answer.compact_revision = signed(self.concord.oldest_whole_revision().max(revision).get());
                EtcdError::Compacted
                    .message()
                    .clone_into(&mut answer.cancel_reason);
            }
            End::Refused(reason) => answer.cancel_reason = reason,
            End::Stream(status) => return Err(status),
        }
        self.answers.push_back(answer);
        Ok(())
    }

    /// Answers a request for a watch that cannot be created.
    fn refuse(&mut self, reason: String) {
        let mut answer = self.answer(NO_WATCH, self.concord.revision());
        (answer.created, answer.canceled, answer.cancel_reason) = (true, true, reason);
        self.answers.push_back(answer);
    }

    /// Returns an empty response, which holds at `revision`.
    fn answer(&mut self, watch_id: i64, revision: Revision) -> WatchResponse {
        self.sent = self.sent.max(revision);
        WatchResponse {
            header: Some(self.node.header(self.sent)),
            watch_id,
            ..WatchResponse::default()
        }
    }
}

impl<R: Stream<Item = Result<WatchRequest, Status>> + Unpin> Stream for Responses<R> {
    type Item = Result<WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        self.sources.attach(context.waker());
        let response = ready!(self.poll_response(context));
        self.is_over = !matches!(response, Some(Ok(_)));
        Poll::Ready(response)
    }
}
