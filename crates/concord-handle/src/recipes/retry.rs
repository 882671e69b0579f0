//! Repeats the requests of a recipe that waits, while the cluster cannot answer them.

use tokio::sync::oneshot;

use crate::concord::{Concord, carried};
use crate::error::{Error, ErrorKind};
use crate::limits::RECIPE_RETRY_PAUSE;

impl Concord {
    /// Returns whether the error says only that no node can answer now. An embedded node that stops does not come
    /// back, but a remote handle has other servers, and a server can restart.
    fn is_outage(&self, error: &Error) -> bool {
        let kind = error.kind();
        let is_of_server = matches!(kind, ErrorKind::ShuttingDown | ErrorKind::StorageFailed);
        matches!(
            kind,
            ErrorKind::Timeout | ErrorKind::NoQuorum | ErrorKind::NotReady
        ) || (is_of_server && self.is_remote() && !self.is_stopped())
    }

    /// Returns whether a retry may succeed. A retry is safe for a put that recognizes its own earlier attempts.
    pub(crate) fn is_passing(&self, error: &Error) -> bool {
        let kind = error.kind();
        self.is_outage(error)
            || kind == ErrorKind::OutcomeUnknown
            || (kind.is_retryable() && kind != ErrorKind::ShuttingDown)
    }

    /// Repeats a request until it succeeds or fails for good.
    pub(crate) async fn patiently<T, L>(&self, ask: impl FnMut() -> L) -> Result<T, Error>
    where
        // With an async closure, the compiler cannot prove that the whole future is `Send`.
        L: Future<Output = Result<T, Error>>,
    {
        repeat(ask, |error| self.is_passing(error)).await
    }

    /// Repeats a read while no node can answer. Unlike [`Concord::patiently`], it reports a limit that is reached.
    pub(super) async fn through_outages<T, L>(&self, ask: impl FnMut() -> L) -> Result<T, Error>
    where
        L: Future<Output = Result<T, Error>>,
    {
        repeat(ask, |error| self.is_outage(error)).await
    }
}

async fn repeat<T, L>(mut ask: impl FnMut() -> L, is_passing: impl Fn(&Error) -> bool) -> Result<T, Error>
where
    L: Future<Output = Result<T, Error>>,
{
    loop {
        match ask().await {
            Err(error) if is_passing(&error) => tracing::debug!(%error, "a recipe repeats its request"),
            answer => return answer,
        }
        tokio::time::sleep(RECIPE_RETRY_PAUSE).await;
    }
}

/// Runs a request in a task of its own. If the caller no longer waits, the task drops the answer, which can then undo
/// what the request has done.
///
/// # Errors
///
/// `shutting_down` if the runtime ends first.
pub async fn detached<T: Send + 'static>(
    request: impl Future<Output = T> + Send + 'static,
) -> Result<T, Error> {
    let (sender, receiver) = oneshot::channel();
    tokio::spawn(carried(async move { drop(sender.send(request.await)) }));
    let gone = |_| Error::new(ErrorKind::ShuttingDown, "the runtime is shutting down");
    receiver.await.map_err(gone)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_remote_handle_outlasts_a_server_that_stops_but_not_its_own_shutdown() {
        let db = Concord::connect(["localhost"]).unwrap();
        let ask = async |errors: &[ErrorKind]| {
            let mut errors = errors.iter().map(|kind| Error::new(*kind, "not now"));
            let asked = db.patiently(|| ready(errors.next().map_or(Ok(()), Err)));
            asked.await.map_err(|error| error.kind())
        };
        let outage = [ErrorKind::NoQuorum, ErrorKind::Timeout, ErrorKind::ShuttingDown];
        assert_eq!(ask(&outage).await, Ok(()));
        assert_eq!(ask(&[ErrorKind::Forbidden]).await, Err(ErrorKind::Forbidden));
        db.shutdown().await.unwrap();
        assert_eq!(ask(&outage).await, Err(ErrorKind::ShuttingDown));
    }
}
