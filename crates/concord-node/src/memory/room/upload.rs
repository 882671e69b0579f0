//! The memory of a request body or a message while it arrives, and while the node works on it.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::time::{Instant, Sleep};

use super::REQUEST;
use super::part::{BODIES, SMALL_BODIES, Seat, WORK};
use crate::error::{Error, ErrorKind};
use crate::limits::{BODY_COPIES, BODY_FREE_BYTES, BODY_SMALL_BYTES, BODY_STALL_TIMEOUT};

/// The memory for one body or message. Dropping this value releases it.
#[derive(Debug, Default)]
pub struct Upload {
    seat: Option<Seat>,
    look: Option<Look>,
}

/// The next check of the speed of the client, and the state at the last one.
#[derive(Debug)]
struct Look {
    timer: Pin<Box<Sleep>>,
    received: usize,
    missed: u64,
}

pub(super) fn no_memory() -> Error {
    let message = "the memory for request bodies is in use, and nothing was done: try again, send fewer \
                   large requests at once, or raise http.in_flight_bytes_max";
    Error::new(ErrorKind::Overloaded, message)
}

impl Upload {
    /// Reserves `bytes` in total, without waiting.
    ///
    /// # Errors
    ///
    /// `overloaded` if the memory is in use.
    pub fn hold(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes <= self.held().max(BODY_FREE_BYTES) {
            return Ok(());
        }
        let is_small = bytes <= BODY_SMALL_BYTES;
        let may_stay = is_small || self.is_large();
        if may_stay && self.seat.as_mut().is_some_and(|seat| seat.try_grow(bytes)) {
            return Ok(());
        }
        let small = is_small.then(|| SMALL_BODIES.try_take(bytes)).flatten();
        let Some(seat) = small.or_else(|| BODIES.try_take(bytes)) else {
            (if is_small { &SMALL_BODIES } else { &BODIES }).refuse();
            return Err(no_memory());
        };
        (self.seat, self.look) = (Some(seat), None);
        Ok(())
    }

    /// Reserves `bytes` in total, and waits for them where that is safe.
    ///
    /// A body that has memory does not wait for more, because two such bodies could wait for each other. Neither does a
    /// body on a multiplexed connection: its unread bytes would stop the bodies that have memory.
    ///
    /// # Errors
    ///
    /// `overloaded` if the memory is in use.
    pub async fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        let is_alone = || REQUEST.try_with(|request| request.borrow().others.is_none());
        if bytes <= BODY_SMALL_BYTES || self.is_large() || !is_alone().unwrap_or(false) {
            return self.hold(bytes);
        }
        *self = Self::default();
        self.seat = Some(BODIES.take_in_time(bytes).await.ok_or_else(no_memory)?);
        Ok(())
    }

    /// Reserves `bytes` for a client without a token. Such clients get at most half of the memory for small bodies.
    ///
    /// # Errors
    ///
    /// `overloaded` if the memory is in use.
    pub fn hold_without_token(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes <= self.held() {
            return Ok(());
        }
        let seat = SMALL_BODIES.count(bytes);
        if SMALL_BODIES.used() > SMALL_BODIES.size() / 2 {
            SMALL_BODIES.refuse();
            return Err(no_memory());
        }
        self.seat = Some(seat);
        Ok(())
    }

    fn held(&self) -> usize {
        self.seat.as_ref().map_or(0, Seat::bytes)
    }

    fn is_large(&self) -> bool {
        self.held() > BODY_SMALL_BYTES
    }

    /// Completes with `timeout` if the client hardly sends while others need the memory. Call it whenever the body has
    /// no bytes. `received` is the number of bytes so far.
    pub fn poll_stalled(&mut self, context: &mut Context<'_>, received: usize) -> Poll<Error> {
        let Some(part) = self.seat.as_ref().map(Seat::part) else {
            return Poll::Pending;
        };
        let look = self.look.get_or_insert_with(|| Look {
            timer: Box::pin(tokio::time::sleep(BODY_STALL_TIMEOUT)),
            received,
            missed: part.missed(),
        });
        loop {
            ready!(look.timer.as_mut().poll(context));
            let is_slow = received.saturating_sub(look.received) < BODY_SMALL_BYTES;
            let is_wanted = part.is_scarce() || part.missed() != look.missed;
            // A request of any size fits as soon as three quarters are free.
            if is_slow && is_wanted && part.used() > part.size() / 4 {
                self.seat = None;
                let message = "request body arrives too slowly while other requests need its memory";
                return Poll::Ready(Error::new(ErrorKind::Timeout, message));
            }
            (look.received, look.missed) = (received, part.missed());
            look.timer.as_mut().reset(Instant::now() + BODY_STALL_TIMEOUT);
        }
    }

    /// Waits for the next piece of the body.
    ///
    /// # Errors
    ///
    /// That of [`Upload::poll_stalled`].
    pub async fn next<T>(&mut self, received: usize, piece: impl Future<Output = T>) -> Result<T, Error> {
        let mut piece = pin!(piece);
        poll_fn(|context| match piece.as_mut().poll(context) {
            Poll::Ready(piece) => Poll::Ready(Ok(piece)),
            Poll::Pending => self.poll_stalled(context, received).map(Err),
        })
        .await
    }

    /// Waits for the memory that the work on a complete body of `bytes` needs. The current request keeps it, and that of
    /// the body, until it has its answer.
    ///
    /// # Errors
    ///
    /// `overloaded` if the memory stays in use.
    pub async fn finish(self, bytes: usize) -> Result<(), Error> {
        let Some(body) = self.seat.filter(|_| bytes > BODY_SMALL_BYTES) else {
            return Ok(());
        };
        // A request must not wait for a part of which it holds something, such as for the conversion of this body.
        let _ = REQUEST.try_with(|request| request.borrow_mut().work.take());
        let work = WORK.take_in_time(bytes.saturating_mul(BODY_COPIES)).await;
        let work = work.ok_or_else(no_memory)?;
        // Outside a request, nothing keeps the body.
        let _ = REQUEST.try_with(|request| {
            let mut request = request.borrow_mut();
            (request.body, request.work) = (Some(body), Some(work));
        });
        Ok(())
    }
}
