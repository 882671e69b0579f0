//! The state that the listener, the service and the stream of a connection share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use concord_kv::limits::{HTTP2_STREAMS_KEPT, HTTP2_STREAMS_MAX};

/// The bytes that a connection without an authenticated request may read before its memory is counted again.
const UNWEIGHED_BYTES_MAX: usize = 16 << 10;

/// The state that the service of a connection shares with the stream below the HTTP library.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Flags>);

// One task uses the stream and calls the service, so no memory ordering is needed.
#[derive(Debug, Default)]
struct Flags {
    /// Whether a request has passed the HTTP library.
    has_request: AtomicBool,
    /// Whether the client may still be sending when the connection is closed.
    lingers: AtomicBool,
    /// The number of reads.
    reads: AtomicU64,
    /// Whether anything was written.
    has_written: AtomicBool,
    /// Whether a request was authenticated, or needed no token.
    is_trusted: AtomicBool,
    /// The bytes that were read, and not yet counted against the memory for clients without a token.
    unweighed: AtomicUsize,
    /// The number of open requests of HTTP/2.
    open: AtomicUsize,
    peer: Option<(u32, Option<u32>)>,
}

impl Progress {
    pub(crate) fn of_peer(peer: Option<(u32, Option<u32>)>) -> Self {
        Self(Arc::new(Flags {
            peer,
            ..Flags::default()
        }))
    }

    /// Returns the user and the process at the other end of a Unix socket.
    pub fn peer(&self) -> Option<(u32, Option<u32>)> {
        self.0.peer
    }

    /// Records that a request has passed the HTTP library.
    pub fn set(&self) {
        self.0.has_request.store(true, Ordering::Relaxed);
    }

    /// Whether a request has passed the HTTP library.
    pub fn is_set(&self) -> bool {
        self.0.has_request.load(Ordering::Relaxed)
    }

    /// Records that a request was authenticated, or that the node asks for no token.
    pub fn trust(&self) {
        self.0.is_trusted.store(true, Ordering::Relaxed);
    }

    /// Whether [`Progress::trust`] was called.
    pub fn is_trusted(&self) -> bool {
        self.0.is_trusted.load(Ordering::Relaxed)
    }

    /// Whether the connection has so many open requests that it should take no more that stay open.
    pub fn is_crowded(&self) -> bool {
        self.open() >= (HTTP2_STREAMS_MAX - HTTP2_STREAMS_KEPT) as usize
    }

    pub(crate) fn open(&self) -> usize {
        self.0.open.load(Ordering::Relaxed)
    }

    pub(crate) fn set_open(&self, requests: usize) {
        self.0.open.store(requests, Ordering::Relaxed);
    }

    /// Whether the connection may read before its memory is counted again.
    pub(crate) fn may_read(&self) -> bool {
        self.is_trusted() || self.0.unweighed.load(Ordering::Relaxed) < UNWEIGHED_BYTES_MAX
    }

    /// Records bytes that were read.
    pub(crate) fn received(&self, bytes: usize) {
        if !self.is_trusted() {
            self.0.unweighed.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Returns the bytes that were read since the last call.
    pub(crate) fn take_unweighed(&self) -> usize {
        self.0.unweighed.swap(0, Ordering::Relaxed)
    }

    /// Counts a read.
    pub(crate) fn read(&self) {
        self.0.reads.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn reads(&self) -> u64 {
        self.0.reads.load(Ordering::Relaxed)
    }

    /// Records a write.
    pub(crate) fn wrote(&self) {
        self.0.has_written.store(true, Ordering::Relaxed);
    }

    /// Whether the connection is ready for requests of HTTP/2. Only there does the node write before the first request.
    pub(crate) fn is_http2(&self) -> bool {
        !self.is_set() && self.0.has_written.load(Ordering::Relaxed)
    }

    /// Records that the connection will be closed before a request was read completely.
    pub(crate) fn linger(&self) {
        self.0.lingers.store(true, Ordering::Relaxed);
    }

    /// Whether the client may still be sending when the connection is closed.
    pub(crate) fn lingers(&self) -> bool {
        self.0.lingers.load(Ordering::Relaxed)
    }
}
