//! Transactions of a holder, which commit only while its guard is held.

use std::time::Duration;

use super::Guard;
use crate::error::Error;
use crate::table::{Attempts, Committed, Holder, Tx};

impl Guard {
    /// Runs a [transaction](crate::Concord::transaction) that Concord commits only if this guard is still held at that
    /// moment. A process that was paused until another one has the lock writes nothing.
    ///
    /// # Errors
    ///
    /// `condition_failed` with the detail `token` if the guard is no longer held, also if the closure only reads;
    /// otherwise those of [`Concord::transaction`](crate::Concord::transaction).
    pub async fn transaction<R, E: From<Error>>(
        &self,
        body: impl AsyncFnOnce(&Tx) -> Result<R, E> + Clone,
    ) -> Result<R, E> {
        self.transaction_within(self.concord().request_timeout(), body)
            .await
    }

    /// Does the same with another timeout: see [`Concord::transaction_within`](crate::Concord::transaction_within).
    ///
    /// # Errors
    ///
    /// Those of [`Guard::transaction`].
    pub async fn transaction_within<R, E: From<Error>>(
        &self,
        timeout: Duration,
        body: impl AsyncFnOnce(&Tx) -> Result<R, E> + Clone,
    ) -> Result<R, E> {
        Ok(self.attempts(timeout).run(body).await?.value)
    }

    /// Does the same as [`Guard::transaction`], and also returns the revision of the commit.
    ///
    /// # Errors
    ///
    /// Those of [`Guard::transaction`].
    pub async fn transaction_with_revision<R, E: From<Error>>(
        &self,
        body: impl AsyncFnOnce(&Tx) -> Result<R, E> + Clone,
    ) -> Result<Committed<R>, E> {
        self.attempts(self.concord().request_timeout()).run(body).await
    }

    fn attempts(&self, timeout: Duration) -> Attempts<'_> {
        let holder = Holder {
            name: self.name(),
            key: self.key(),
            token: self.token(),
            completion: None,
        };
        Attempts::new(self.concord(), timeout, Some(holder)).waiting_for_rate()
    }
}
