//! The listener's end of a call connection: receives requests, and sends each answer when it is ready.

use std::sync::Arc;

use bytes::Bytes;
use concord_raft::ports::Inbound;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::frame::FrameKind;
use crate::limits::WRITE_BYTES;
use crate::pipe::{FrameSink, FrameSource, Next, PipeEnd, Progress, Wire, next_item, watch};
use crate::registry::Admission;
use crate::stats::add;
use crate::work::Work;

/// The unit for the total size of the requests in progress.
const BUDGET_UNIT_BYTES: usize = 1024;

/// An answer to send. The payload is `None` if the engine failed to answer.
#[derive(Debug)]
struct Answer {
    correlation: u64,
    payload: Option<Bytes>,
    _place: OwnedSemaphorePermit,
}

/// Sends the answer of a call. If the engine's future is dropped, it reports that there is no answer.
struct Answering {
    correlation: u64,
    place: Option<OwnedSemaphorePermit>,
    outbox: mpsc::Sender<Answer>,
}

impl Answering {
    fn send(&mut self, payload: Option<Bytes>) {
        if let Some(place) = self.place.take() {
            // The queue has as many entries as there are places, so it is never full. If it is closed, it has no
            // reader.
            let _ = self.outbox.try_send(Answer {
                correlation: self.correlation,
                payload,
                _place: place,
            });
        }
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.send(None);
    }
}

/// Serves the calls of one peer until the connection ends. Calls in progress then continue in `work`, because their
/// effects may matter. Their answers are discarded.
pub(crate) async fn run<S: AsyncRead + AsyncWrite + Send + 'static>(
    inbound: &Arc<dyn Inbound>,
    admission: &Admission,
    wire: Wire<S>,
    work: &Work,
) -> PipeEnd {
    let progress = Arc::new(Progress::default());
    let patience = wire.patience(wire.config.call_stall_timeout);
    let payload_limit = wire.config.payload_limit();
    let places = wire.config.calls_served_max.max(1);
    let (outbox, answers) = mpsc::channel(places);
    let cancel = wire.cancel.clone();
    let (reader, writer) = tokio::io::split(wire.stream);
    let source = FrameSource::new(reader, wire.lane, payload_limit, &progress, &wire.counters);
    let sink = FrameSink::new(writer, wire.lane, &progress, &wire.counters);
    let desk = Desk {
        inbound,
        admission,
        places: Arc::new(Semaphore::new(places)),
        // Room for two requests of the largest size, so that a large one does not delay a small one.
        budget: Arc::new(Semaphore::new(2 * budget_units(payload_limit))),
        outbox,
        wire_counters: Arc::clone(&wire.counters),
    };
    tokio::select! {
        biased; // an order to stop, then the watch before the writer that it may wake, then requests
        () = cancel.cancelled() => PipeEnd::Closed("shutting down"),
        end = watch(&progress, &patience, |_| None) => end,
        end = desk.take_requests(source, work) => end,
        end = write_answers(answers, sink, payload_limit, &progress) => end,
    }
}

fn budget_units(bytes: usize) -> usize {
    bytes.div_ceil(BUDGET_UNIT_BYTES).max(1)
}

struct Desk<'a> {
    inbound: &'a Arc<dyn Inbound>,
    admission: &'a Admission,
    places: Arc<Semaphore>,
    budget: Arc<Semaphore>,
    outbox: mpsc::Sender<Answer>,
    wire_counters: Arc<crate::stats::Counters>,
}

impl Desk<'_> {
    /// Accepts a request only if there is a place for it. If a peer sends faster than the engine works, its data
    /// waits in its own send buffer.
    async fn take_requests(&self, mut source: FrameSource<impl AsyncRead + Unpin>, work: &Work) -> PipeEnd {
        loop {
            let frame = match source.next().await {
                Ok(frame) => frame,
                Err(end) => return end,
            };
            match frame.kind {
                FrameKind::Request => {}
                FrameKind::Response
                | FrameKind::Message
                | FrameKind::End
                | FrameKind::Alive
                | FrameKind::Failed => return PipeEnd::Protocol("a frame that is not a request"),
            }
            if !self.admission.holds(self.inbound.as_ref()) {
                return PipeEnd::Closed("the peer is no longer admitted");
            }
            let units = u32::try_from(budget_units(frame.payload.len())).unwrap_or(u32::MAX);
            let place = Arc::clone(&self.places).acquire_owned().await;
            let budget = Arc::clone(&self.budget).acquire_many_owned(units).await;
            let (Ok(place), Ok(budget)) = (place, budget) else {
                return PipeEnd::Closed("shutting down");
            };
            add(&self.wire_counters.calls, 1);
            let mut answering = Answering {
                correlation: frame.correlation,
                place: Some(place),
                outbox: self.outbox.clone(),
            };
            let answer = Arc::clone(self.inbound).call(self.admission.peer, frame.lane, frame.payload);
            work.spawn(async move {
                let payload = answer.await;
                drop(budget);
                answering.send(Some(payload));
            });
        }
    }
}

async fn write_answers(
    mut queue: mpsc::Receiver<Answer>,
    mut sink: FrameSink<impl AsyncWrite + Unpin>,
    payload_limit: usize,
    progress: &Progress,
) -> PipeEnd {
    loop {
        let written = match next_item(&mut queue, progress).await {
            Next::Item(answer) => write_batch(answer, &mut queue, &mut sink, payload_limit).await,
            Next::Alive => sink.put(FrameKind::Alive, 0, &Bytes::new()).await,
            Next::Ended => return PipeEnd::Closed("shutting down"),
        };
        if let Err(end) = written {
            return end;
        }
        if let Err(end) = sink.flush().await {
            return end;
        }
    }
}

async fn write_batch(
    first: Answer,
    queue: &mut mpsc::Receiver<Answer>,
    sink: &mut FrameSink<impl AsyncWrite + Unpin>,
    payload_limit: usize,
) -> Result<(), PipeEnd> {
    let mut gathered = 0;
    let mut next = Some(first);
    while let Some(answer) = next {
        match &answer.payload {
            Some(payload) if payload.len() <= payload_limit => {
                gathered += payload.len();
                sink.put(FrameKind::Response, answer.correlation, payload).await?;
            }
            unfit => {
                let size_bytes = unfit.as_ref().map(Bytes::len);
                tracing::error!(
                    ?size_bytes,
                    limit_bytes = payload_limit,
                    "cannot answer a peer's request: the answer is missing or too large"
                );
                sink.put(FrameKind::Failed, answer.correlation, &Bytes::new())
                    .await?;
            }
        }
        next = if gathered < WRITE_BYTES {
            queue.try_recv().ok()
        } else {
            None
        };
    }
    Ok(())
}
