//! Concord for programs without an async runtime.
//!
//! The operations are those of the [handle](crate::Concord). [`Wait::wait`] takes the place of `.await`.
//!
//! ```no_run
//! use concord_kv::Config;
//! use concord_kv::blocking::{Concord, Wait as _, WaitEach as _};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let db = Concord::open(Config::at("./data"))?;
//! let lock = db.lock("report").acquire().wait()?;
//! lock.put("report:state", "started").wait()?;
//! for batch in db.watch().prefix("job:").wait()?.wait_each() {
//!     println!("{} changes", batch?.events.len());
//! }
//! db.shutdown().wait()?;
//! # Ok(())
//! # }
//! ```
//!
//! One thread, `concord-runtime`, runs the nodes, connections, lease renewals and mirrors of all blocking handles, also
//! between calls. It starts at the first use and lasts as long as the process. So any thread can use or drop a handle,
//! a guard, a watcher or a mirror, in any order. An operation itself runs on the thread that waits for it.
//!
//! # Panics
//!
//! The functions of this module panic in an async task, whose thread they would block, and if the system cannot create
//! the runtime or its thread. A future that [`Wait::wait`] runs is not such a task, so it can call `wait` itself.

use std::cell::RefCell;
use std::future::IntoFuture;
use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use tokio::runtime::{Builder, Handle};

use crate::setup::SetupError;
use crate::table::Tx;

static RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("the system can create a runtime for Concord");
    let handle = runtime.handle().clone();
    // Only `Runtime::block_on` drives the tasks, timers and sockets of such a runtime. `Handle::block_on` does not.
    let thread = std::thread::Builder::new().name("concord-runtime".to_owned());
    let started = thread.spawn(move || runtime.block_on(std::future::pending::<()>()));
    started.expect("the system can create a thread for Concord");
    handle
});

tokio::task_local! {
    /// Is set while a call of [`Wait::wait`] polls its future.
    static WAITING: ();
}

/// A handle whose background work runs on Concord's own thread. Dereferences to the [handle](crate::Concord).
#[derive(Clone, Debug)]
pub struct Concord(crate::Concord);

impl Concord {
    /// Starts a node: see [`crate::Concord::open`], also for the errors.
    #[cfg(feature = "embedded")]
    pub fn open(config: impl Into<crate::Config>) -> Result<Self, crate::OpenError> {
        crate::Concord::open(config).wait().map(Self)
    }

    /// Returns a handle for servers: see [`crate::Concord::connect`], also for the errors.
    #[cfg(feature = "remote")]
    pub fn connect(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, crate::Error> {
        Self::connect_with(crate::RemoteConfig::new(endpoints))
    }

    /// Does the same with more settings: see [`crate::Concord::connect_with`].
    #[cfg(feature = "remote")]
    pub fn connect_with(config: crate::RemoteConfig) -> Result<Self, crate::Error> {
        async { crate::Concord::connect_with(config) }.wait().map(Self)
    }

    /// Returns the handle that the environment describes: see [`crate::Concord::from_env`], also for the errors.
    pub fn from_env() -> Result<Self, SetupError> {
        crate::Concord::from_env().wait().map(Self)
    }

    /// Runs a [transaction](crate::Concord::transaction) whose closure is synchronous.
    ///
    /// ```no_run
    /// # use concord_kv::blocking::{Concord, Wait as _};
    /// # fn example(db: Concord) -> Result<(), concord_kv::Error> {
    /// let balances = db.table::<u64>("balance:");
    /// db.transaction_sync(|tx| {
    ///     let balance = tx.get(&balances, "ada").wait()?.unwrap_or(0);
    ///     tx.put(&balances, "ada", &(balance + 30))
    /// })
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Those of [`crate::Concord::transaction`].
    pub fn transaction_sync<R, E: From<crate::Error>>(
        &self,
        body: impl FnMut(&Tx) -> Result<R, E>,
    ) -> Result<R, E> {
        let body = RefCell::new(body);
        self.transaction(async |tx| body.borrow_mut()(tx)).wait()
    }
}

impl Deref for Concord {
    type Target = crate::Concord;

    fn deref(&self) -> &crate::Concord {
        &self.0
    }
}

/// Runs a builder or a future, and blocks this thread meanwhile.
pub trait Wait: IntoFuture + Sized {
    /// Returns the result that `.await` would give.
    fn wait(self) -> Self::Output {
        // The conversion happens inside the runtime, because it may create a timer.
        let future = async { self.await };
        match WAITING.try_with(|()| ()) {
            Ok(()) => wait_nested(future),
            Err(_) => RUNTIME.block_on(WAITING.scope((), future)),
        }
    }

    /// Does the same for up to this time. After that it drops the future and returns `None`, so the outcome of a write
    /// is unknown.
    fn wait_within(self, patience: Duration) -> Option<Self::Output> {
        async { tokio::time::timeout(patience, self).await.ok() }.wait()
    }
}

impl<F: IntoFuture> Wait for F {}

/// Runs a future inside another call of [`Wait::wait`], where Tokio does not allow a second `block_on`.
fn wait_nested<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    // Only the outer call could renew a budget of Tokio that is used up.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::park(),
        }
    }
}

/// Reads a watcher or another stream, and blocks this thread meanwhile.
pub trait WaitEach: Stream + Sized {
    /// Returns an iterator that waits for each item.
    fn wait_each(self) -> impl Iterator<Item = Self::Item> {
        let mut stream = Box::pin(self.fuse());
        std::iter::from_fn(move || stream.next().wait())
    }
}

impl<S: Stream> WaitEach for S {}

#[cfg(test)]
mod tests {
    use super::{Concord, Duration, Wait as _, WaitEach as _};
    use crate::Config;
    use crate::watch::ChangeKind;

    #[test]
    fn the_node_and_its_mirrors_work_between_calls() {
        let db = Concord::open(Config::temporary()).unwrap();
        let mirror = db.mirror::<u32>("k").wait().unwrap();
        let watcher = db.watch().key("k").wait().unwrap();
        let written = db.put("k", 1).ttl(Duration::from_millis(1)).wait().unwrap();
        // No call runs here.
        while mirror.snapshot().revision() <= written.revision {
            std::thread::yield_now();
        }
        assert_eq!(mirror.get("").unwrap(), None);
        let kinds = watcher.events().wait_each().map(|event| event.unwrap().kind);
        assert!(kinds.take(2).eq([ChangeKind::Put, ChangeKind::Expire]));
        db.shutdown().wait().unwrap();
    }

    #[test]
    fn the_closure_of_a_transaction_can_wait() {
        let db = Concord::open(Config::temporary()).unwrap();
        let (numbers, mut attempts) = (db.table::<u32>("n:"), 0);
        let done = db.transaction_sync(|tx| {
            // These are more reads than Tokio's budget allows in one poll.
            let sum: u32 = (0..200)
                .filter_map(|id| tx.get(&numbers, id).wait().unwrap())
                .sum();
            attempts += 1;
            if attempts == 1 {
                numbers.put(7, &1).wait()?;
            }
            tx.put(&numbers, "sum", &sum)
        });
        assert!(done.is_ok() && attempts == 2);
        let read = db.transaction(async |tx| tx.get(&numbers, "sum").wait());
        assert_eq!(read.wait().unwrap(), Some(1));
        db.shutdown().wait().unwrap();
    }

    #[test]
    fn the_async_start_without_a_runtime_names_this_module() {
        let opened = futures::FutureExt::now_or_never(crate::Concord::open(Config::temporary()));
        assert!(
            opened
                .unwrap()
                .unwrap_err()
                .to_string()
                .contains("blocking::Concord::open")
        );
    }

    #[test]
    fn any_thread_can_drop_a_guard_a_watcher_and_a_mirror() {
        let db = Concord::open(Config::temporary()).unwrap();
        let lock = db.lock("l").ttl(Duration::from_secs(600));
        let held = (
            lock.acquire().wait().unwrap(),
            db.watch().wait().unwrap(),
            db.mirror::<u32>("k").wait().unwrap(),
        );
        assert!(lock.acquire().wait_within(Duration::from_millis(20)).is_none());
        std::thread::spawn(move || drop(held)).join().unwrap();
        assert!(
            lock.acquire()
                .wait_within(Duration::from_secs(60))
                .unwrap()
                .is_ok()
        );
        db.shutdown().wait().unwrap();
    }
}
