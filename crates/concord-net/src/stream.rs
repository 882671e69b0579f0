//! One end of a message stream, the same for the dialer and the listener.
//!
//! If the owner drops the sender, its half of the stream ends: queued messages are sent, then `end`. If the owner
//! drops the receiver, both halves end: queued messages are still sent, and no more are accepted. After the peer's
//! `end`, this end may continue to send for a short time, for example a last message.
//!
//! A dialer that abandons a stream repeats its messages on a new one. The old stream therefore sends its queue only for
//! a short time. Otherwise both would share a slow link.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_raft::ports::{Duplex, Inbound};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::frame::FrameKind;
use crate::limits::{STREAM_LINGER, STREAM_MESSAGES_MAX, STREAM_SMALL_MESSAGE_BYTES, WRITE_BYTES};
use crate::pipe::{FrameSink, FrameSource, Next, PipeEnd, Progress, Wire, alive_due, next_item, watch};
use crate::registry::Admission;

/// The connection's ends of the two queues of a stream.
#[derive(Debug)]
pub(crate) struct StreamEnds {
    to_peer: mpsc::Receiver<Bytes>,
    from_peer: mpsc::Sender<Bytes>,
}

/// Creates the owner's and the connection's ends of a stream.
pub(crate) fn stream_ends() -> (Duplex, StreamEnds) {
    let (sender, to_peer) = mpsc::channel(STREAM_MESSAGES_MAX);
    let (from_peer, receiver) = mpsc::channel(STREAM_MESSAGES_MAX);
    (Duplex { sender, receiver }, StreamEnds { to_peer, from_peer })
}

/// The side of a connection on which this node is.
#[derive(Clone, Copy)]
pub(crate) enum Side<'a> {
    Dialer,
    /// The connection continues only while its peer is admitted.
    Listener(&'a dyn Inbound, &'a Admission),
}

/// Runs a stream connection until it ends.
pub(crate) async fn run<S: AsyncRead + AsyncWrite + Send + 'static>(
    ends: StreamEnds,
    wire: Wire<S>,
    side: Side<'_>,
) -> PipeEnd {
    let progress = Arc::new(Progress::default());
    let patience = wire.patience(wire.config.stream_stall_timeout);
    let (reader, writer) = tokio::io::split(wire.stream);
    let payload_limit = wire.config.payload_limit();
    let source = FrameSource::new(reader, wire.lane, payload_limit, &progress, &wire.counters);
    let sink = FrameSink::new(writer, wire.lane, &progress, &wire.counters);
    let half = Halves::default();
    let mut linger_until = None;
    let mut unclosed = Duration::ZERO;
    let each_tick = |tick| {
        if let Side::Listener(inbound, admission) = side
            && !admission.holds(inbound)
        {
            return Some("the peer is no longer admitted");
        }
        if half.all_sent.load(Ordering::Relaxed) {
            unclosed += tick;
            return (unclosed >= patience.stall).then_some("the peer did not close its end");
        }
        // If the listener's owner is gone, no more messages follow. The queued ones are answers, and are sent for as long
        // as the peer accepts them.
        let owner_is_gone = progress.stop_sending.load(Ordering::Relaxed);
        if (owner_is_gone && matches!(side, Side::Listener(..)))
            || !half.incoming_ended.load(Ordering::Relaxed)
        {
            return None;
        }
        let until = *linger_until.get_or_insert_with(|| Instant::now() + STREAM_LINGER);
        (Instant::now() >= until).then_some("the stream's other half has ended")
    };
    let receiving = |since| {
        if let Side::Listener(inbound, _) = side {
            inbound.receiving(wire.lane, since);
        }
    };
    tokio::select! {
        biased; // an order to stop, then the watch before the writer that it may wake, then input
        () = wire.cancel.cancelled() => PipeEnd::Closed("shutting down"),
        end = watch(&progress, &patience, each_tick) => end,
        end = read_messages(source, ends.from_peer, &progress, &half, receiving) => end,
        end = write_messages(ends.to_peer, sink, payload_limit, &progress, &half) => end,
    }
}

/// The halves of a stream that are complete.
#[derive(Debug, Default)]
struct Halves {
    incoming_ended: AtomicBool,
    all_sent: AtomicBool,
}

async fn read_messages(
    mut source: FrameSource<impl AsyncRead + Unpin>,
    owner: mpsc::Sender<Bytes>,
    progress: &Progress,
    half: &Halves,
    receiving: impl Fn(Instant),
) -> PipeEnd {
    loop {
        let next = tokio::select! {
            biased; // a message that has arrived goes before the end of its receiver
            next = source.next_reporting(&receiving) => next,
            () = owner.closed() => break,
        };
        let message = match next {
            Ok(frame) => match frame.kind {
                FrameKind::Message => frame.payload,
                FrameKind::End => break,
                FrameKind::Request | FrameKind::Response | FrameKind::Alive | FrameKind::Failed => {
                    return PipeEnd::Protocol("a frame that is not a stream message");
                }
            },
            Err(end) => return end,
        };
        // A large message waits until the owner has read all others. So the memory for a slow owner stays near the
        // size of one large message, whatever the length of the queue.
        let places = if message.len() > STREAM_SMALL_MESSAGE_BYTES {
            STREAM_MESSAGES_MAX
        } else {
            1
        };
        match owner.reserve_many(places).await {
            Ok(mut permits) => {
                if let Some(permit) = permits.next() {
                    permit.send(message);
                }
            }
            Err(_) => break,
        }
    }
    if owner.is_closed() {
        progress.stop_sending.store(true, Ordering::Relaxed);
    }
    drop(owner);
    half.incoming_ended.store(true, Ordering::Relaxed);
    // Continue to read, so that the end of the connection is noticed. Messages that still arrive are discarded.
    loop {
        match source.next().await {
            Ok(_) => {}
            Err(end) => return end,
        }
    }
}

async fn write_messages(
    mut queue: mpsc::Receiver<Bytes>,
    mut sink: FrameSink<impl AsyncWrite + Unpin>,
    payload_limit: usize,
    progress: &Progress,
    half: &Halves,
) -> PipeEnd {
    match write_until_ended(&mut queue, &mut sink, payload_limit, progress).await {
        Ok(()) => {}
        Err(end) => return end,
    }
    drop(queue);
    loop {
        // This half is complete, but the peer's may not be. The peer must know that this node is still alive.
        alive_due(progress, &half.incoming_ended).await;
        if half.incoming_ended.load(Ordering::Relaxed) {
            if let Err(end) = sink.shutdown().await {
                return end;
            }
            // Do not close before the peer has read everything and closes its end. Closing a socket that has unread
            // data resets the connection, and the peer's system would then discard messages that their owner has not
            // read yet.
            half.all_sent.store(true, Ordering::Relaxed);
            return std::future::pending().await;
        }
        let written = match sink.put(FrameKind::Alive, 0, &Bytes::new()).await {
            Ok(()) => sink.flush().await,
            Err(end) => Err(end),
        };
        if let Err(end) = written {
            return end;
        }
    }
}

async fn write_until_ended(
    queue: &mut mpsc::Receiver<Bytes>,
    sink: &mut FrameSink<impl AsyncWrite + Unpin>,
    payload_limit: usize,
    progress: &Progress,
) -> Result<(), PipeEnd> {
    loop {
        match next_item(queue, progress).await {
            Next::Item(message) => {
                let mut gathered = 0;
                let mut next = Some(message);
                while let Some(message) = next {
                    if message.len() > payload_limit {
                        return Err(PipeEnd::OwnTooLarge {
                            size_bytes: message.len(),
                            limit_bytes: payload_limit,
                        });
                    }
                    gathered += message.len();
                    sink.put(FrameKind::Message, 0, &message).await?;
                    next = if gathered < WRITE_BYTES {
                        queue.try_recv().ok()
                    } else {
                        None
                    };
                }
            }
            Next::Alive => sink.put(FrameKind::Alive, 0, &Bytes::new()).await?,
            Next::Ended => {
                sink.put(FrameKind::End, 0, &Bytes::new()).await?;
                return sink.flush().await;
            }
        }
        sink.flush().await?;
    }
}

#[cfg(test)]
mod tests {
    use concord_raft::ports::Lane;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::config::NetConfig;

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_stream_of_a_dialer_soon_frees_the_link() {
        let (stream, _peer) = tokio::io::duplex(1_024);
        let began = Instant::now();
        let wire = Wire {
            stream,
            lane: Lane::Append,
            config: NetConfig {
                dead_after: Duration::from_secs(3_600),
                ..NetConfig::default()
            },
            counters: Arc::default(),
            cancel: CancellationToken::new(),
            secret: crate::testing::secret(1),
            chain: None,
            origin: began,
        };
        let (duplex, ends) = stream_ends();
        duplex.sender.send(Bytes::from(vec![0; 4_096])).await.unwrap();
        drop(duplex);
        let end = run(ends, wire, Side::Dialer).await;
        assert!(matches!(end, PipeEnd::Closed(_)), "{end}");
        assert!((STREAM_LINGER..STREAM_LINGER * 2).contains(&began.elapsed()));
    }
}
