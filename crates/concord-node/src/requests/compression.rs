//! Decides which values are compressed, and where: once, on the node that receives the request, before replication. The
//! compression itself is in [`concord_core::value`].

use bytes::Bytes;
pub(crate) use concord_core::options::CompressionMode;
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::value::StoredValue;
use futures::future::{BoxFuture, Either, Ready, ready};

use crate::configuration::settings::CompressionConfig;
use crate::error::{Error, ErrorKind};
use crate::limits::PACK_INLINE_BYTES;
use crate::memory::threads::computing;

/// The bytes of a request. This future has no room for the request, which would enlarge the future of every write.
pub(crate) type Encoding = Either<Ready<Result<Bytes, Error>>, BoxFuture<'static, Result<Bytes, Error>>>;

/// Returns an encoding that has ended.
pub(crate) fn encoded(outcome: Result<Bytes, Error>) -> Encoding {
    Either::Left(ready(outcome))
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
    Either::Right(Box::pin(computing(pack)))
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
        computing(unpack).await?
    };
    match (outcome, &reply) {
        (Ok(()), _) => Ok(reply),
        (Err(damage), Reply::Rejected(_)) => Err(damage.into()),
        // The write was applied, but the previous value cannot be decompressed.
        (Err(damage), _) => Err(Error::new(ErrorKind::OutcomeUnknown, damage.to_string())),
    }
}

/// Runs work that waits for a disk or a bucket on a thread that may block. The caller bounds the number of such threads.
///
/// # Errors
///
/// `shutting_down` if the runtime is stopping.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| Error::new(ErrorKind::ShuttingDown, "the runtime is shutting down"))
}
