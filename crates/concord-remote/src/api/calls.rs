//! The bodies of `POST /api/v1/calls`: a batch of calls, and the frames that answer them.
//!
//! ```text
//!   request    version: u8, then for each call    id: u32 │ timeout in ms: u32 │ length: u32 │ call
//!   response   for each answer, in any order      id: u32 │ kind: u8 │ revision: u64 │ length: u32 │ answer
//! ```
//!
//! Numbers are big-endian. The response has the version of its request. Not here: what a call or an answer contains
//! (`concord_core::wire`).

use std::fmt;
use std::time::Duration;

use concord_core::Revision;
use concord_core::error::{Error, ErrorKind};

/// The path of the route.
pub const PATH: &str = "/api/v1/calls";
/// The media type of both bodies.
pub const MEDIA_TYPE: &str = "application/octet-stream";
/// The first byte of a request.
pub const VERSION: u8 = 1;
/// The largest number of calls in a request.
pub const BATCH_CALLS_MAX: usize = 256;
/// The largest request with several calls. A larger call has a request of its own.
pub const BATCH_BYTES_MAX: usize = 64 << 10;
/// The bytes in front of each call.
pub const CALL_HEAD_BYTES: usize = 12;
/// The bytes in front of each answer.
pub const FRAME_HEAD_BYTES: usize = 17;

/// One call of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Call<'a> {
    /// Chosen by the client, and repeated in the frames of the answer.
    pub id: u32,
    /// How long the node may work on the call.
    pub timeout: Duration,
    /// The encoded call.
    pub bytes: &'a [u8],
}

/// Does not show the call, which may contain secret values.
impl fmt::Debug for Call<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl<'a> Call<'a> {
    /// Appends the call to a request that begins with [`VERSION`].
    pub fn write(&self, out: &mut Vec<u8>) {
        let millis = u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX);
        for number in [self.id, millis.max(1), length(self.bytes.len())] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        out.extend_from_slice(self.bytes);
    }

    /// Reads all calls of a request.
    ///
    /// # Errors
    ///
    /// `unsupported` for another version, `batch_too_large` beyond the limits of a batch, otherwise `invalid_request`.
    pub fn read_all(body: &'a [u8]) -> Result<Vec<Self>, Error> {
        let mut rest = match body.split_first() {
            Some((&VERSION, rest)) if !rest.is_empty() => rest,
            Some((&VERSION, _)) | None => return Err(Error::invalid_request("the request contains no call")),
            Some((version, _)) => {
                let message =
                    format!("this server reads calls of version {VERSION}, not of version {version}");
                return Err(Error::new(ErrorKind::Unsupported, message));
            }
        };
        let mut calls = Vec::new();
        while !rest.is_empty() {
            if calls.len() == BATCH_CALLS_MAX || (!calls.is_empty() && body.len() > BATCH_BYTES_MAX) {
                let message = format!("a batch may have {BATCH_CALLS_MAX} calls and {BATCH_BYTES_MAX} bytes");
                return Err(Error::new(ErrorKind::BatchTooLarge, message));
            }
            let ended =
                || Error::invalid_request(format!("the request ends within call {}", calls.len() + 1));
            calls.push(Self::read(&mut rest).ok_or_else(ended)?);
        }
        Ok(calls)
    }

    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        let mut number = || take(rest).map(u32::from_be_bytes);
        let (id, millis, length) = (number()?, number()?, number()?);
        Some(Self {
            id,
            timeout: Duration::from_millis(millis.into()),
            bytes: rest.split_off(..usize::try_from(length).ok()?)?,
        })
    }
}

/// What stands in front of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHead {
    /// The id of the call. A watch has many frames, and every other call has one.
    pub id: u32,
    /// Whether the answer is an error (kind 1) or a result (kind 0). An error ends a watch.
    pub is_error: bool,
    /// The revision of the node after the call.
    pub revision: Revision,
    /// The length of the answer.
    pub length: usize,
}

impl FrameHead {
    /// Appends the head.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.to_be_bytes());
        out.push(self.is_error.into());
        out.extend_from_slice(&self.revision.get().to_be_bytes());
        out.extend_from_slice(&length(self.length).to_be_bytes());
    }

    /// Reads a head. Returns `None` if these bytes are not one.
    pub fn read(bytes: &[u8; FRAME_HEAD_BYTES]) -> Option<Self> {
        let rest = &mut bytes.as_slice();
        Some(Self {
            id: u32::from_be_bytes(take(rest)?),
            is_error: take(rest).filter(|[kind]| *kind <= 1)? == [1],
            revision: Revision::new(u64::from_be_bytes(take(rest)?)),
            length: usize::try_from(u32::from_be_bytes(take(rest)?)).ok()?,
        })
    }
}

/// The receiver rejects a length that does not fit, because it is beyond every limit.
fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

fn take<const SIZE: usize>(rest: &mut &[u8]) -> Option<[u8; SIZE]> {
    rest.split_off(..SIZE)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(sizes: &[usize]) -> Vec<u8> {
        let mut body = vec![VERSION];
        for (id, size) in (7..).zip(sizes) {
            let (timeout, bytes) = (Duration::from_secs(5), &vec![b'x'; *size]);
            Call { id, timeout, bytes }.write(&mut body);
        }
        body
    }

    /// Released clients and servers exchange these bytes.
    #[test]
    fn the_bytes_of_version_1_stay() {
        let body = b"\x01\0\0\0\x07\0\0\x13\x88\0\0\0\x02xx\0\0\0\x08\0\0\x13\x88\0\0\0\0";
        assert_eq!(request(&[2, 0]), body);
        let calls = Call::read_all(body).unwrap();
        let read: Vec<_> = calls
            .iter()
            .map(|call| (call.id, call.timeout.as_secs(), call.bytes))
            .collect();
        assert_eq!(read, [(7, 5, &b"xx"[..]), (8, 5, b"")]);

        let mut bytes = *b"\0\0\0\x07\x01\0\0\0\0\0\0\x01\x02\0\0\0\x03";
        let head = FrameHead {
            id: 7,
            is_error: true,
            revision: Revision::new(258),
            length: 3,
        };
        let mut written = Vec::new();
        head.write(&mut written);
        assert_eq!((FrameHead::read(&bytes), &written[..]), (Some(head), &bytes[..]));
        bytes[4] = 2;
        assert_eq!(FrameHead::read(&bytes), None);
    }

    #[test]
    fn a_request_is_refused_as_a_whole_if_it_is_cut_or_over_a_limit() {
        let code = |body: &[u8]| Call::read_all(body).err().map(|error| error.code());
        let body = request(&[2]);
        for end in 0..body.len() {
            assert_eq!(code(&body[..end]), Some("invalid_request"), "{end}");
        }
        assert_eq!(code(&[2]), Some("unsupported"));
        assert_eq!(code(&request(&[0; BATCH_CALLS_MAX])), None);
        assert_eq!(code(&request(&[0; BATCH_CALLS_MAX + 1])), Some("batch_too_large"));
        assert_eq!(code(&request(&[2 * BATCH_BYTES_MAX])), None);
        assert_eq!(code(&request(&[BATCH_BYTES_MAX, 0])), Some("batch_too_large"));
    }
}
