//! The thread of the nodes that must not depend on the runtime of their program.
//!
//! It lasts as long as the process, so a handle can be used or dropped in any runtime, and in any order.

use std::io;

use concord_raft::{StartError, StopReason};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::task::{JoinError, JoinSet};

use crate::configuration::config::ConfigError;
use crate::lifecycle::open_error::OpenError;

static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);

/// Runs the start of a node on that thread, so that its tasks, timers and sockets belong to it.
#[doc(hidden)]
pub async fn run<T: Send + 'static>(start: BoxFuture<'static, Result<T, OpenError>>) -> Result<T, OpenError> {
    let failed = |error| ConfigError::invalid("own_thread", format!("cannot start the thread: {error}"));
    // Dropping the set cancels the start.
    let mut task = JoinSet::new();
    task.spawn_on(start, &runtime().map_err(failed)?);
    match task
        .join_next()
        .await
        .map(|ended| ended.map_err(JoinError::try_into_panic))
    {
        Some(Ok(opened)) => opened,
        Some(Err(Ok(panic))) => std::panic::resume_unwind(panic),
        Some(Err(Err(_))) | None => Err(StartError::Stopped(StopReason::RuntimeEnded).into()),
    }
}

fn runtime() -> io::Result<Handle> {
    let mut known = RUNTIME.lock();
    if let Some(runtime) = &*known {
        return Ok(runtime.clone());
    }
    // The thread builds the runtime itself: after a failure, async code could not drop it.
    let (sender, built) = std::sync::mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().name("concord-node".to_owned());
    thread.spawn(move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            drop(sender.send(Ok(runtime.handle().clone())));
            runtime.block_on(std::future::pending::<()>());
        }
        Err(error) => drop(sender.send(Err(error))),
    })?;
    Ok(known.insert(built.recv().map_err(io::Error::other)??).clone())
}
