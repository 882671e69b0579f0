//! The origin of a request: its address, trace and request id. A listener sets it for all work on the
//! request, so that it need not be passed through every function.

use std::net::IpAddr;
use std::sync::Arc;

use concord_auth::token::PREFIX;

use crate::limits::REQUEST_ID_BYTES_MAX;
use concord_core::trace::TraceContext;

tokio::task_local! {
    static ORIGIN: Option<Arc<Origin>>;
}

/// The origin of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The remote address of the connection: a client, or the proxy in front of it.
    pub(super) source: Option<IpAddr>,
    /// The contents of the header `traceparent` (W3C).
    pub(super) trace: Option<TraceContext>,
    pub(super) request_id: Option<Box<str>>,
    /// The user and the process of a guest of a shared directory.
    pub(super) guest: Option<(u32, Option<u32>)>,
}

impl Origin {
    /// Creates an origin from an address, a trace and an `X-Request-Id`. A malformed id is ignored.
    pub fn new(source: Option<IpAddr>, trace: Option<TraceContext>, request_id: Option<&str>) -> Self {
        Self {
            source,
            trace,
            request_id: request_id.filter(|id| is_request_id(id)).map(Into::into),
            guest: None,
        }
    }

    /// Creates the origin of a guest, with the ids that the operating system reports for it.
    pub fn of_guest(user: u32, process: Option<u32>) -> Self {
        Self {
            guest: Some((user, process)),
            ..Self::default()
        }
    }

    /// Runs the work of a request with this origin.
    pub fn scope<T>(self, work: impl Future<Output = T>) -> impl Future<Output = T> {
        scope(Some(self), work)
    }
}

/// Runs the work of a request with its origin, if it has one.
// Not `async`: that would make the future twice as large as `work`.
pub fn scope<T>(origin: Option<Origin>, work: impl Future<Output = T>) -> impl Future<Output = T> {
    ORIGIN.scope(origin.map(Arc::new), work)
}

/// The origin of a request whose answer is a stream. Work on such a request continues after its handler has returned.
#[derive(Clone, Debug)]
pub struct StreamOrigin(Option<Arc<Origin>>);

impl StreamOrigin {
    /// Returns the origin of the current work.
    pub fn current() -> Self {
        Self(current())
    }

    /// Runs a part of the work with this origin.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        ORIGIN.sync_scope(self.0.clone(), work)
    }
}

/// Keeps the current origin for work that continues in another task.
pub fn carried<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    ORIGIN.scope(current(), work)
}

/// Returns the origin of the current work.
pub(super) fn current() -> Option<Arc<Origin>> {
    ORIGIN.try_with(Clone::clone).ok().flatten()
}

/// Accepts only short, printable ids. Rejects tokens that were sent in the wrong header.
fn is_request_id(text: &str) -> bool {
    let is_short = (1..=REQUEST_ID_BYTES_MAX).contains(&text.len());
    is_short && text.bytes().all(|byte| byte.is_ascii_graphic()) && !text.contains(PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_of_a_request_is_short_and_printable_and_no_secret() {
        let id_of = |text: &str| Origin::new(None, None, Some(text)).request_id;
        assert_eq!(id_of("7f-\"x\"").as_deref(), Some("7f-\"x\""));
        for wrong in [
            "",
            "two words",
            "a\u{7f}",
            "ä",
            &"a".repeat(129),
            "xsk_concord_AAAA",
        ] {
            assert_eq!(id_of(wrong), None, "{wrong}");
        }
    }

    /// The future of every request passes here.
    #[test]
    fn a_scope_hardly_enlarges_the_future_of_its_work() {
        let large = async {
            let kept = [0_u8; 4_000];
            std::future::ready(()).await;
            kept.len()
        };
        let before = size_of_val(&large);
        let after = size_of_val(&scope(None, large));
        assert!(
            (4_000..before + 100).contains(&after),
            "{before} and then {after} bytes"
        );
    }

    #[tokio::test]
    async fn a_stream_keeps_the_origin_of_its_request() {
        let origin = Origin::new(None, None, Some("7"));
        let stream = origin.clone().scope(async { StreamOrigin::current() }).await;
        assert_eq!(stream.enter(current).as_deref(), Some(&origin));
        assert_eq!(current(), None);
        assert_eq!(StreamOrigin::current().enter(current), None);
    }
}
