//! Answers the calls of one guest. `concord_remote::socket` has the format.
//!
//! A guest that sends too much or reads too little waits, or loses its connection. It holds at most [`GUEST_BYTES`] of
//! small calls. Large calls and unsent answers use the budget of all clients.

use std::collections::HashMap;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use concord_core::Revision;
use concord_core::wire::Wire as _;
use concord_node::LocalNode;
use concord_node::authorizer::Caller;
use concord_node::directory::{Fingerprint, GuestDeclaration};
use concord_node::limits::{ANSWER_SMALL_BYTES, BODY_BYTES_MAX, BODY_SMALL_BYTES, BODY_STALL_TIMEOUT};
use concord_node::room::{self, Seat, Upload};
use concord_remote::socket::{CALL_HEAD_BYTES, FrameHead, GREETING, Step, VERSION};
use futures::future::{AbortHandle, BoxFuture, FutureExt as _, abortable};
use futures::stream::{self, BoxStream, FuturesUnordered, StreamExt as _};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::stamps;
use crate::concord::{Answered, answer_call};
use crate::error::{Error, ErrorKind};
use crate::limits::GUEST_BYTES;

/// What a call in flight counts against [`GUEST_BYTES`], besides its bytes.
const CALL_BYTES: usize = 4 << 10;
/// The largest request: that of HTTP, and room for a token and for the rest of a write with the largest value.
const REQUEST_BYTES_MAX: usize = BODY_BYTES_MAX + BODY_SMALL_BYTES;
/// How long a guest may be silent before it has introduced itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a guest may stop within a large call, or leave its socket full. Others may need the memory that it holds.
const STALL_TIMEOUT: Duration = BODY_STALL_TIMEOUT;

/// Why a connection has ended.
pub(super) enum End {
    Closed,
    /// A process has connected to which this owner hands over.
    ProgramArrived,
}

/// To whom an owner hands its directory over.
#[derive(Clone, Debug)]
pub(super) enum Handover {
    Never,
    /// To a program with a declaration in this directory.
    ToDeclared(PathBuf),
    /// To every process that claims the directory.
    Always,
}

impl Handover {
    fn is_due(&self) -> bool {
        match self {
            Self::Never => false,
            Self::ToDeclared(directory) => !GuestDeclaration::all(directory).is_empty(),
            Self::Always => true,
        }
    }
}

type More = BoxStream<'static, Result<Bytes, Error>>;

struct Request {
    id: u32,
    timeout: Duration,
    /// The body with its memory, or why it was skipped.
    body: Result<(Bytes, Upload), Error>,
}

/// An answer that is ready.
struct Done {
    id: u32,
    answer: Result<Bytes, Error>,
    more: Option<More>,
    seat: Option<Seat>,
}

/// A call with further answers.
enum Open {
    /// The guest has not asked for the next one.
    Idle(More),
    Running(AbortHandle),
}

struct Connection {
    node: LocalNode,
    fingerprint: Option<Fingerprint>,
    /// The cluster that the last greeting has named.
    cluster: Option<u128>,
    /// Each future returns its share of `calls_bytes`, and its answer unless it was cancelled.
    running: FuturesUnordered<BoxFuture<'static, (usize, Option<Done>)>>,
    calls_bytes: usize,
    open: HashMap<u32, Open>,
    out: Vec<u8>,
    /// The number of bytes of `out` that were sent.
    sent: usize,
    /// The memory of `out`, once that is large.
    seats: Vec<Seat>,
}

fn write_frame(out: &mut Vec<u8>, id: u32, revision: Revision, answer: Result<Bytes, &Error>) {
    let is_error = answer.is_err();
    let bytes = answer.unwrap_or_else(Error::to_wire);
    let head = FrameHead {
        id,
        is_error,
        revision,
        length: bytes.len(),
    };
    head.write(out);
    out.extend_from_slice(&bytes);
}

/// Sends an error in place of the greeting. It fits into the buffer of a new socket.
pub(super) async fn refuse(stream: &mut (impl AsyncWrite + Unpin), error: &Error) {
    let mut out = Vec::new();
    write_frame(&mut out, GREETING, Revision::EMPTY, Err(error));
    drop(timeout(STALL_TIMEOUT, stream.write_all(&out)).await);
}

/// Serves a guest until it leaves. After `must_close`, it only completes the calls in flight. A reader begins a call only
/// while the files have its `fingerprint`.
pub(super) async fn serve(
    node: LocalNode,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    handover: Handover,
    must_close: watch::Receiver<bool>,
    fingerprint: Option<Fingerprint>,
) -> End {
    let mut hello = [0; 2];
    let Ok(Ok(_)) = timeout(HELLO_TIMEOUT, stream.read_exact(&mut hello)).await else {
        return End::Closed;
    };
    match hello {
        // Without its log, the memory of this node may have the only copy of the data.
        [VERSION, 1] if handover.is_due() && !node.service().node().look_for_lost_log() => {
            return End::ProgramArrived;
        }
        [VERSION, _] => {}
        [other, _] => {
            let message = format!("its owner reads calls of version {VERSION}, not of version {other}");
            refuse(&mut stream, &Error::new(ErrorKind::Unsupported, message)).await;
            return End::Closed;
        }
    }
    let mut connection = Connection {
        node,
        fingerprint,
        cluster: None,
        running: FuturesUnordered::new(),
        calls_bytes: 0,
        open: HashMap::new(),
        out: Vec::new(),
        sent: 0,
        seats: Vec::new(),
    };
    connection.greet();
    connection.run(stream, must_close).await;
    End::Closed
}

impl Connection {
    /// Returns `None` if the guest has left, stalls or has sent garbage.
    async fn run(
        &mut self,
        stream: impl AsyncRead + AsyncWrite,
        mut must_close: watch::Receiver<bool>,
    ) -> Option<()> {
        let (reader, mut writer) = tokio::io::split(stream);
        let mut requests = pin!(stream::unfold(BufReader::new(reader), |mut reader| async move {
            Some((read_request(&mut reader).await?, reader))
        }));
        let mut closing = pin!(must_close.wait_for(|must_close| *must_close).map(drop));
        let (mut is_closing, mut stalled_at) = (false, None);
        while !is_closing || self.calls_bytes > 0 || !self.out.is_empty() {
            let has_room = self.calls_bytes < GUEST_BYTES && self.out.len() <= ANSWER_SMALL_BYTES;
            let unsent = self.out.get(self.sent..).unwrap_or_default();
            let write = async {
                let deadline = *stalled_at.get_or_insert_with(|| Instant::now() + STALL_TIMEOUT);
                timeout_at(deadline, writer.write(unsent)).await
            };
            tokio::select! {
                biased;
                () = &mut closing, if !is_closing => is_closing = true,
                // All answers that are ready share one write, also with those of the calls that have arrived.
                Some((bytes, done)) = self.running.next() => self.finish(bytes, done),
                request = requests.next(), if has_room && !is_closing => self.begin(request?)?,
                written = write, if !unsent.is_empty() => {
                    self.sent += written.ok()?.ok().filter(|count| *count > 0)?;
                    stalled_at = None;
                    if self.sent == self.out.len() {
                        self.sent = 0;
                        self.out.clear();
                        self.out.shrink_to(ANSWER_SMALL_BYTES);
                        self.seats.clear();
                    }
                }
            }
        }
        Some(())
    }

    fn begin(&mut self, Request { id, timeout, body }: Request) -> Option<()> {
        let (body, upload) = match body {
            Ok(body) => body,
            Err(error) => {
                write_frame(&mut self.out, id, Revision::EMPTY, Err(&error));
                return Some(());
            }
        };
        // I6: another process may have acknowledged a write since.
        if self.fingerprint.as_ref().is_some_and(|it| !it.is_current()) {
            return None;
        }
        let (step, token, call) = Step::read(&body)?;
        let (bytes, work) = match step {
            Step::Call | Step::Open => {
                let caller = token.map(|token| Caller::showing(&String::from_utf8_lossy(token)));
                let node = self.node.on_behalf_of(caller.unwrap_or(Caller::Embedder));
                let work = answer(id, node.with_timeout(timeout), body.slice_ref(call), upload);
                (CALL_BYTES + body.len().min(BODY_SMALL_BYTES), work.boxed())
            }
            Step::Next | Step::Cancel => match self.open.remove(&id) {
                Some(Open::Idle(more)) if step == Step::Next => (0, next(id, more).boxed()),
                Some(Open::Running(work)) => {
                    work.abort();
                    return Some(());
                }
                Some(Open::Idle(_)) | None => return Some(()),
            },
            _ => return None,
        };
        self.calls_bytes += bytes;
        if step == Step::Call {
            self.running
                .push(work.map(move |done| (bytes, Some(done))).boxed());
            return Some(());
        }
        let (work, abort) = abortable(work);
        self.running
            .push(work.map(move |done| (bytes, done.ok())).boxed());
        // Two watches with one id are garbage.
        self.open.insert(id, Open::Running(abort)).is_none().then_some(())
    }

    fn finish(&mut self, bytes: usize, done: Option<Done>) {
        self.calls_bytes -= bytes;
        let Some(Done {
            id,
            answer,
            more,
            seat,
        }) = done
        else {
            return;
        };
        if let (Some(_), Some(more)) = (self.open.remove(&id), more) {
            self.open.insert(id, Open::Idle(more));
        }
        // The guest learns of another cluster before it gets an answer from it.
        if self.cluster != self.node.service().node().cluster_id() {
            self.greet();
        }
        let (before, revision) = (self.out.len(), self.node.service().revision());
        write_frame(&mut self.out, id, revision, answer.as_ref().cloned());
        if self.out.len() > ANSWER_SMALL_BYTES {
            self.seats.extend(Seat::fit(seat, self.out.len() - before));
        }
    }

    fn greet(&mut self) {
        self.cluster = self.node.service().node().cluster_id();
        let id = self.cluster.map(|id| Bytes::copy_from_slice(&id.to_be_bytes()));
        let revision = self.node.service().revision();
        write_frame(&mut self.out, GREETING, revision, Ok(id.unwrap_or_default()));
    }
}

async fn answer(id: u32, node: LocalNode, call: Bytes, upload: Upload) -> Done {
    let work = async {
        upload.finish(call.len()).await?;
        if stamps::is_stamped_get(&call) {
            return stamps::answer(node, call).await.map(|first| (first, None));
        }
        match call.is_empty() {
            true => Ok((call, None)),
            false => answer_call(node, call)
                .await
                .map(|Answered { first, more }| (first, more)),
        }
    };
    let (answer, more, seat) = match room::scope(work).await {
        (Ok((first, more)), seat) => (Ok(first), more, seat),
        (Err(error), seat) => (Err(error), None, seat),
    };
    Done {
        id,
        answer,
        more,
        seat,
    }
}

async fn next(id: u32, mut more: More) -> Done {
    let ended = || Err(Error::new(ErrorKind::NotReady, "the stream has ended"));
    let (answer, seat) = (more.next().await.unwrap_or_else(ended), None);
    let more = answer.is_ok().then_some(more);
    Done {
        id,
        answer,
        more,
        seat,
    }
}

/// Reads a request. A large one first waits for its memory, and is skipped if it gets none.
async fn read_request(reader: &mut (impl AsyncRead + Unpin)) -> Option<Request> {
    let mut head = [0; CALL_HEAD_BYTES];
    reader.read_exact(&mut head).await.ok()?;
    let [id, millis, length] = <[[u8; 4]; 3]>::try_from(head.as_chunks().0)
        .ok()?
        .map(u32::from_be_bytes);
    let (length, mut upload) = (usize::try_from(length).ok()?, Upload::default());
    let reserved = match length {
        _ if length <= BODY_SMALL_BYTES => Ok(()),
        ..=REQUEST_BYTES_MAX => room::scope(upload.reserve(length)).await.0,
        _ => Err(Error::new(
            ErrorKind::ValueTooLarge,
            format!("the call is over {BODY_BYTES_MAX} bytes"),
        )),
    };
    let (mut body, mut left) = (
        Vec::with_capacity(reserved.as_ref().map_or(0, |()| length)),
        length,
    );
    while left > 0 {
        let (start, count) = (
            if reserved.is_ok() { body.len() } else { 0 },
            left.min(BODY_SMALL_BYTES),
        );
        body.resize(start + count, 0);
        let piece = reader.read_exact(body.get_mut(start..)?);
        match length > BODY_SMALL_BYTES {
            true => timeout(STALL_TIMEOUT, piece).await.ok()?.ok()?,
            false => piece.await.ok()?,
        };
        left -= count;
    }
    Some(Request {
        id,
        timeout: Duration::from_millis(millis.into()),
        body: reserved.map(|()| (body.into(), upload)),
    })
}
