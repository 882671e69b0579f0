//! Decides which values are compressed, and where: once, on the node that receives the request, before replication. The
//! compression itself is in [`concord_core::value`].

use std::sync::LazyLock;
use std::thread;

use bytes::Bytes;
pub(crate) use concord_core::options::CompressionMode;
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::value::StoredValue;
use futures::future::{BoxFuture, Either, Ready, ready};
use tokio::sync::Semaphore;

use crate::configuration::settings::CompressionConfig;
use crate::error::{Error, ErrorKind};
use crate::limits::PACK_INLINE_BYTES;

/// The bytes of a request. This future has no room for the request, which would enlarge the future of every write.
pub(crate) type Encoding = Either<Ready<Result<Bytes, Error>>, BoxFuture<'static, Result<Bytes, Error>>>;

/// Returns an encoding that has ended.
pub(crate) fn encoded(outcome: Result<Bytes, Error>) -> Encoding {
    Either::Left(ready(outcome))
}

/// The requests that this process compresses on separate threads at the same time: one for each processor, and one more.
/// Further threads would be no faster, and the allocator keeps about 10 MiB for each.
static TURNS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(turns()));

fn turns() -> usize {
    thread::available_parallelism().map_or(1, usize::from) + 1
}

/// Encodes a request and compresses its values as configured. Large values are compressed on a separate thread.
pub(crate) fn encode(config: CompressionConfig, packing: CompressionMode, mut request: Request) -> Encoding {
    let Some(bytes_min) = threshold(config, packing) else {
        return encoded(Ok(request.to_bytes()));
    };
    let mut work = 0_usize;
    request
        .command
        .each_value(&mut |value| work = work.saturating_add(work_of(value, bytes_min)));
    if work == 0 {
        return encoded(Ok(request.to_bytes()));
    }
    let mut pack = move || {
        request.command.each_value(&mut |value| {
            if work_of(value, bytes_min) > 0 {
                value.pack(config.level);
            }
        });
        request.to_bytes()
    };
    if work <= PACK_INLINE_BYTES {
        return encoded(Ok(pack()));
    }
    Either::Right(Box::pin(in_turn(pack)))
}

/// Runs work that only needs a processor on a separate thread, in the order of arrival.
async fn in_turn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let turn = TURNS.acquire().await;
    // The work keeps its turn even if its caller gives up.
    blocking(move || {
        let _turn = turn;
        work()
    })
    .await
}

/// Returns the smallest size to compress, or `None` if no values are compressed.
const fn threshold(config: CompressionConfig, packing: CompressionMode) -> Option<usize> {
    match packing {
        CompressionMode::Skipped => None,
        CompressionMode::Forced => Some(1),
        CompressionMode::Configured if config.enabled => Some(config.threshold_bytes),
        CompressionMode::Configured => None,
    }
}

fn work_of(value: &StoredValue, bytes_min: usize) -> usize {
    let bytes = value.bytes().len();
    if value.is_packed() || bytes < bytes_min {
        0
    } else {
        bytes
    }
}

/// Decompresses the values of the records in a reply.
pub(crate) async fn unpacked(mut reply: Reply) -> Result<Reply, Error> {
    let bytes = reply.packed_raw_bytes();
    if bytes == 0 {
        return Ok(reply);
    }
    let unpack = move || {
        let outcome = reply.unpack();
        (reply, outcome)
    };
    let (reply, outcome) = if bytes <= PACK_INLINE_BYTES {
        unpack()
    } else {
        blocking(unpack).await?
    };
    match (outcome, &reply) {
        (Ok(()), _) => Ok(reply),
        (Err(damage), Reply::Rejected(_)) => Err(damage.into()),
        // The write was applied, but the previous value cannot be decompressed.
        (Err(damage), _) => Err(Error::new(ErrorKind::OutcomeUnknown, damage.to_string())),
    }
}

/// Runs long work, or work that waits for a disk or a bucket, on a thread that may block.
///
/// # Errors
///
/// `shutting_down` if the runtime is stopping.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| Error::new(ErrorKind::ShuttingDown, "the runtime is shutting down"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn many_large_requests_share_few_threads() {
        let (gate, started) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)));
        let work = |number| {
            let (gate, started) = (Arc::clone(&gate), Arc::clone(&started));
            in_turn(move || {
                started.fetch_add(1, Ordering::SeqCst);
                drop(tokio::runtime::Handle::current().block_on(gate.acquire()));
                number
            })
        };
        let mut all: Vec<_> = (0..4 * turns()).map(|number| work(number).boxed()).collect();
        for one in &mut all {
            assert!(one.now_or_never().is_none());
        }
        let (free, begun) = (TURNS.available_permits(), started.load(Ordering::SeqCst));
        gate.close();
        assert!(
            free == 0 && begun <= turns(),
            "{free} turns are free, {begun} began"
        );
        let done = futures::future::try_join_all(all).await.unwrap();
        assert!(done.into_iter().eq(0..4 * turns()));
    }
}
