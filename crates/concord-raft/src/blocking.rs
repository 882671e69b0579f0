//! Runs blocking work outside the async runtime.

use crate::host::Host;

/// Runs long work on a low-priority thread and waits for the result. Threads that serve requests take precedence, as
/// far as the operating system allows.
///
/// # Panics
///
/// Panics if `work` panics, or if no thread can be created.
pub fn standing_back<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let done = std::thread::scope(|scope| {
        let worker = scope.spawn(|| {
            // A thread cannot raise its priority again, so it is not reused.
            crate::os::lower_thread_priority();
            work()
        });
        worker.join()
    });
    match done {
        Ok(result) => result,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// Runs blocking work on the configured host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Blocking(Host);

impl Blocking {
    pub(crate) const fn new(host: Host) -> Self {
        Self(host)
    }

    /// Returns the configured host.
    pub(crate) const fn host(self) -> Host {
        self.0
    }

    /// Runs `work` and returns its result. Once started, the work runs to its end, even if this future is dropped.
    ///
    /// # Panics
    ///
    /// Panics if `work` panics: a replica that may be wrong must stop.
    pub(crate) async fn run<T, F>(self, work: F) -> T
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        match self.0 {
            Host::Task => work(),
            Host::Thread => match tokio::task::spawn_blocking(work).await {
                Ok(result) => result,
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    // The runtime is shutting down and will never poll this again.
                    Err(_) => std::future::pending().await,
                },
            },
        }
    }

    /// Runs long work that no caller waits for, at low priority. Otherwise like [`Blocking::run`].
    ///
    /// # Panics
    ///
    /// See [`Blocking::run`].
    pub(crate) async fn run_standing_back<T, F>(self, work: F) -> T
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        match self.0 {
            Host::Task => work(),
            Host::Thread => self.run(move || standing_back(work)).await,
        }
    }

    /// Drops a large value in the background.
    pub(crate) fn drop_later<T: Send + 'static>(self, value: T) {
        match self.0 {
            Host::Task => drop(value),
            Host::Thread => drop(tokio::task::spawn_blocking(move || drop(value))),
        }
    }
}
