//! Lets the client of an interface name its request with a write id, so that a retry applies once (I21).
//!
//! A request can need several writes, for example after a conflict. Each gets an id that follows from its position. A
//! retry so gets the replies of the first attempt in their order, and ends at the same write. For that, the code of the
//! request must take its answer from those replies, and not from what it has read before.

use std::cell::Cell;

use concord_core::request::Request;
use concord_core::{Idempotency, WriteId};

use super::write::is_repeated_as_it_is;

/// The distance between the ids of one request. Clients count in the low bits.
const STEP: u128 = 1 << 96;

tokio::task_local! {
    /// The id of the next write of the current request.
    static NEXT: Cell<Option<WriteId>>;
}

/// Runs a request whose writes get their ids from `id`. With `None`, they get none, also within another such call.
#[doc(hidden)]
pub fn with_write_id<F: Future>(id: Option<WriteId>, request: F) -> impl Future<Output = F::Output> {
    NEXT.scope(Cell::new(id), request)
}

/// Returns the id that the next write of the current request gets.
pub(crate) fn next_write_id() -> Option<WriteId> {
    NEXT.try_with(Cell::get).ok().flatten()
}

/// Makes the next write of the current request get this id again, after a write that has not reached the store.
pub(crate) fn reuse_write_id(id: Option<WriteId>) {
    // Outside a request, no write has an id.
    _ = NEXT.try_with(|next| next.set(id));
}

/// Gives a write the next id of the current request, if that has ids.
#[inline]
pub(super) fn identify(request: &mut Request) {
    if let Some(id) = next_write_id()
        && request.idempotency.is_none()
        && !is_repeated_as_it_is(&request.command)
    {
        request.idempotency = Some(Idempotency::Id(id));
        let random = u128::from_be_bytes(id.random).wrapping_add(STEP).to_be_bytes();
        NEXT.with(|next| next.set(Some(WriteId { random, ..id })));
    }
}
