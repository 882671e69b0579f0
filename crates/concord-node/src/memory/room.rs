//! The budget for memory in flight: what the requests and answers of all clients of this process may use together.
//!
//! The budget has fixed parts, so that no kind of use can take the memory of another:
//!
//! ```text
//!   a client without a token ─▶ without_token: the connection that uses most is closed
//!   a small body that is incomplete ─▶ small_bodies
//!   a large body arrives ─▶ bodies ─▶ it is complete ─▶ work ─▶ a large answer is created ─▶ answers ─▶ it is read
//! ```
//!
//! A small request that causes much work, such as a long list of compares, also takes memory from the part for work.
//!
//! A request waits for the parts in this order only, and never for a part of which it holds something. So requests
//! cannot wait for each other in a circle. Small requests that arrive whole and small answers use no part. Neither do
//! the calls of a program that embeds the node, because the program keeps their data anyway.

mod caused;
mod part;
#[cfg(test)]
mod tests;
mod unauthenticated;
mod upload;
mod watching;

use std::cell::RefCell;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::{Semaphore, SemaphorePermit};

pub use self::caused::{keep_for_answer, reserve_work};
use self::part::{ANSWERS, BODIES, SMALL_BODIES, WITHOUT_TOKEN, WORK};
pub use self::part::{Seat, Usage, set_budget};
pub(crate) use self::part::{follow, process_plan};
pub use self::unauthenticated::Stranger;
pub use self::upload::Upload;
pub(crate) use self::watching::{Turn, has_room_for_page, keep_page};
pub use self::watching::{count_waiting, watch_pages_usage};
use crate::error::{Error, ErrorKind};
use crate::limits::{ANSWER_BYTES_ALWAYS, ANSWER_SMALL_BYTES, EXPORTS_MAX, STREAMS_FREE};

/// The limit for answers that are created while they are sent.
static EXPORTS: Semaphore = Semaphore::const_new(EXPORTS_MAX);

tokio::task_local! {
    static REQUEST: RefCell<Request>;
}

/// The state of the current request.
#[derive(Debug)]
struct Request {
    answer: Option<Seat>,
    /// The bytes that its answer has so far, if it is made of several reads.
    kept_bytes: usize,
    /// The memory of a large body.
    body: Option<Seat>,
    /// The memory for the copies of that body, and for what the node makes of it.
    work: Option<Seat>,
    /// The factor for the memory of its answer.
    answer_copies: u8,
    /// The number of other open requests on its connection. `None`: the connection takes one request at a time.
    others: Option<usize>,
}

/// Returns the use of each part of the budget.
pub fn usage() -> [Usage; 5] {
    [&ANSWERS, &BODIES, &SMALL_BODIES, &WORK, &WITHOUT_TOKEN].map(part::Part::usage)
}

/// Returns the most that answers, and bodies with their work, have reserved at once since the last call, for tests.
#[doc(hidden)]
pub fn take_peaks() -> (usize, usize) {
    let bodies = [&BODIES, &SMALL_BODIES, &WORK].map(part::Part::take_peak);
    (ANSWERS.take_peak(), bodies.into_iter().sum())
}

/// Reserves one of the concurrent exports until the result is dropped. Each export holds a thread, an old view or a
/// file for as long as the client reads it.
pub fn export() -> Result<SemaphorePermit<'static>, Error> {
    EXPORTS.try_acquire().map_err(|_| {
        let message =
            format!("{EXPORTS_MAX} backups and exports are being read: try again when one has ended");
        Error::new(ErrorKind::Overloaded, message)
    })
}

/// Waits for memory for the answer to the current request.
pub async fn enter(bytes: usize) -> Result<(), Error> {
    if bytes <= ANSWER_SMALL_BYTES {
        return Ok(());
    }
    let state = |request: &RefCell<Request>| (request.borrow().answer.is_some(), request.borrow().kept_bytes);
    match REQUEST.try_with(state) {
        // The request has its reservation already, or the caller is the embedding program, which sends no answer.
        Ok((true, 0)) | Err(_) => Ok(()),
        Ok((_, kept_bytes)) => reserve_answer(kept_bytes.saturating_add(bytes)).await,
    }
}

/// Makes the reservation for the answer to the current request at least this large. Only the first one may wait.
async fn reserve_answer(bytes: usize) -> Result<(), Error> {
    // The values, their encoding, and its copy in the response.
    check_copies(bytes, 3, ANSWER_BYTES_ALWAYS)?;
    let grow = |request: &RefCell<Request>| Some(request.borrow_mut().answer.as_mut()?.try_grow(bytes));
    match REQUEST.with(grow) {
        Some(true) => return Ok(()),
        Some(false) => ANSWERS.refuse(),
        None => {
            if let Some(seat) = ANSWERS.take_in_time(bytes).await {
                REQUEST.with(|request| request.borrow_mut().answer = Some(seat));
                return Ok(());
            }
        }
    }
    Err(Error::new(
        ErrorKind::Overloaded,
        "too many large answers are waiting for slow clients: try again, or request less at once",
    ))
}

/// Gives back the memory for the answer to the current request, which has dropped what it has read and begins a long wait.
#[doc(hidden)]
pub fn leave() {
    // Outside a request, nothing is reserved.
    let _ = REQUEST.try_with(|request| {
        let mut request = request.borrow_mut();
        (request.answer, request.kept_bytes) = (None, 0);
    });
}

/// Whether the current task handles a request whose answer is sent to a client.
pub fn is_scope() -> bool {
    REQUEST.try_with(|_| ()).is_ok()
}

/// Whether the connection of the current request has so many open requests that this one must reserve
/// [`STREAM_BYTES`](crate::limits::STREAM_BYTES) while it waits for the start of its body.
pub fn is_one_of_many() -> bool {
    REQUEST
        .try_with(|request| request.borrow().others >= Some(STREAMS_FREE))
        .unwrap_or(false)
}

/// Runs the work of a request that has its connection to itself. Also returns the memory that was reserved for its
/// answer.
pub fn scope<T>(work: impl Future<Output = T>) -> impl Future<Output = (T, Option<Seat>)> {
    scope_on(None, work)
}

/// Like [`scope`]. `others` is the number of other open requests if the connection is multiplexed, as in HTTP/2.
// Not `async`: that would make the future several times as large as `work`.
pub fn scope_on<T>(
    others: Option<usize>,
    work: impl Future<Output = T>,
) -> impl Future<Output = (T, Option<Seat>)> {
    let work = work.map(|done| (done, REQUEST.with(|request| request.borrow_mut().answer.take())));
    let request = Request {
        answer: None,
        kept_bytes: 0,
        body: None,
        work: None,
        answer_copies: 1,
        others,
    };
    REQUEST.scope(RefCell::new(request), work)
}

/// Says that the answer to the current request is converted to another format, which needs `copies` times its size.
/// [`seat`] and [`Seat::fit`] then reserve that much.
pub fn convert_answer(copies: u8) {
    // Outside a request, no answer is sent.
    let _ = REQUEST.try_with(|request| request.borrow_mut().answer_copies = copies);
}

/// Counts the finished answer to the current request. Never waits, because the bytes are already in memory.
pub fn count_answer(bytes: usize) {
    if bytes > ANSWER_SMALL_BYTES {
        // Outside a request, no answer is sent.
        let _ = REQUEST.try_with(|request| request.borrow_mut().answer = Some(ANSWERS.count(bytes)));
    }
}

/// Counts a large part of an endless answer until its last reference is dropped. Never waits, because the bytes are
/// already in memory.
pub fn counted(part: impl Into<Bytes>) -> Bytes {
    let part = part.into();
    if part.len() <= ANSWER_SMALL_BYTES {
        return part;
    }
    ANSWERS.count(with_copies(part.len())).hold(part)
}

fn with_copies(bytes: usize) -> usize {
    let copies = REQUEST.try_with(|request| request.borrow().answer_copies);
    bytes.saturating_mul(copies.map_or(1, usize::from))
}

/// Waits for memory for a part of an endless answer. The wait is limited by the time that other clients have to read.
pub async fn seat(bytes: usize) -> Option<Seat> {
    if bytes <= ANSWER_SMALL_BYTES {
        return None;
    }
    Some(ANSWERS.take(with_copies(bytes)).await)
}

/// Like [`seat`], and counts a refusal if `timeout` passes.
pub async fn seat_within(bytes: usize, timeout: std::time::Duration) -> Result<Option<Seat>, Error> {
    tokio::time::timeout(timeout, seat(bytes)).await.map_err(|_| {
        ANSWERS.refuse();
        Error::new(
            ErrorKind::Overloaded,
            "too many large answers are waiting for slow clients",
        )
    })
}

/// Checks that the process can make an answer that takes `bytes`, with its conversion, if it runs alone.
///
/// # Errors
///
/// `batch_too_large`, with the size that would fit.
pub fn check_answer(bytes: usize) -> Result<(), Error> {
    check_copies(bytes, with_copies(1).max(1), 0)
}

/// `bytes_always` is the size that fits beside a store that fits twice, however little memory the process has.
fn check_copies(bytes: usize, copies: usize, bytes_always: usize) -> Result<(), Error> {
    if bytes.saturating_mul(copies) <= ANSWERS.size() {
        return Ok(());
    }
    let (plan, store_bytes) = part::plan_and_store();
    // Data and history can each exceed a limit by an eighth.
    let excess = store_bytes
        .min(plan.capacity_bytes / 8 * 9)
        .saturating_sub(plan.copyable_bytes / 4 * 5);
    let memory = plan.answer_bytes.max((bytes_always * copies) as u64);
    let limit = memory.saturating_sub(excess) / copies as u64;
    if bytes as u64 <= limit {
        return Ok(());
    }
    ANSWERS.refuse();
    let message = format!(
        "answer takes {bytes} bytes, and the memory of this node allows {limit}: request less at once"
    );
    Err(Error::new(ErrorKind::BatchTooLarge, message))
}

/// Whether large answers have to wait now.
pub fn is_scarce() -> bool {
    ANSWERS.is_scarce()
}

/// Bytes that keep their reservation until the last reference is dropped.
struct Seated {
    bytes: Bytes,
    _seat: Seat,
}

impl AsRef<[u8]> for Seated {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Seat {
    /// Attaches the reservation to these bytes.
    pub fn hold(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Seated { bytes, _seat: self })
    }

    /// Adjusts the reservation to an answer whose size is now known. Never waits, because the bytes are already in
    /// memory. If they exceed the budget, later answers wait longer.
    pub fn fit(seat: Option<Self>, bytes: usize) -> Option<Self> {
        // Counted first, so that no other answer takes the memory in between.
        let fitted = ANSWERS.count(with_copies(bytes));
        drop(seat);
        Some(fitted)
    }
}
