//! Reserves the memory that a request causes beyond its body: what the node parses, derives and collects for it.
//!
//! Outside a request, and for small amounts, nothing is reserved.

use std::cell::RefCell;

use super::part::{Seat, WORK};
use super::upload::no_memory;
use super::{REQUEST, Request, reserve_answer};
use crate::error::Error;
use crate::limits::{ANSWER_SMALL_BYTES, BODY_SMALL_BYTES};

/// Adds `bytes` to the memory for the work on the current request, until it has its answer.
///
/// If the memory is in use, `release` decides. It returns `true` after it has dropped all that the request has made so far.
/// The request then gives its memory back, and waits for the whole amount. Otherwise it waits only if it holds nothing.
///
/// # Errors
///
/// `overloaded` if the memory stays in use, or the request cannot wait.
#[doc(hidden)]
pub async fn reserve_work(bytes: usize, release: impl FnOnce() -> bool) -> Result<(), Error> {
    let take = |request: &RefCell<Request>| {
        let mut request = request.borrow_mut();
        (request.work.take(), request.answer.is_some())
    };
    if bytes <= BODY_SMALL_BYTES {
        return Ok(());
    }
    let Ok((held, has_answer)) = REQUEST.try_with(take) else {
        return Ok(());
    };
    let held_bytes = held.as_ref().map_or(0, Seat::bytes);
    let (mut seat, total) = (
        held.unwrap_or_else(|| WORK.count(0)),
        held_bytes.saturating_add(bytes),
    );
    // A request that holds nothing must not pass those that wait.
    let mut is_reserved = (held_bytes > 0 || !WORK.is_scarce()) && seat.try_grow(total);
    if !is_reserved && !has_answer && (release() || held_bytes == 0) {
        drop(seat);
        seat = WORK.take_in_time(total).await.ok_or_else(no_memory)?;
        is_reserved = true;
    }
    REQUEST.with(|request| request.borrow_mut().work = Some(seat));
    if !is_reserved {
        WORK.refuse();
        return Err(no_memory());
    }
    Ok(())
}

/// Adds a value that was read to the answer of the current request. Later reads then reserve their memory on top of it.
///
/// # Errors
///
/// `overloaded` if the memory is in use. The request can still answer with the values that it has kept before.
#[doc(hidden)]
pub async fn keep_for_answer(bytes: usize) -> Result<(), Error> {
    let Ok(total) = REQUEST.try_with(|request| request.borrow().kept_bytes.saturating_add(bytes)) else {
        return Ok(());
    };
    if total > ANSWER_SMALL_BYTES {
        reserve_answer(total).await?;
    }
    REQUEST.with(|request| request.borrow_mut().kept_bytes = total);
    Ok(())
}
