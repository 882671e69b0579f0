//! Encodes the calls of a remote handle, and decodes their answers.
//!
//! Not here: connections, failover and retries (`concord-remote`).

mod watch;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::mutant;
use concord_core::opaque::Opaque;
use concord_core::options::{CompressionMode, ReadConsistency, ReadPlan};
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::wire::Wire;
use concord_core::{Idempotency, IdempotencyKey, LogIndex, WriteId};
#[cfg(feature = "remote")]
use concord_remote::RemoteConfig;
use concord_remote::{Calls, Effect};
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::time::Instant;

pub(super) use self::watch::RemoteWatcher;
use super::background::Background;
use super::call::{self, Kind, WRITE};
#[cfg(feature = "embedded")]
use super::shared::GuestHandle;
use super::write::is_repeated_as_it_is;
use super::{Backend, Concord};
use crate::error::{Error, ErrorKind};
use crate::limits;

/// # Remote servers
#[cfg(feature = "remote")]
impl Concord {
    /// Returns a handle for the servers of one cluster. Each endpoint is `http://host:port`, `https://host:port`, or
    /// `host:port`. The handle connects at its first operation.
    ///
    /// If a server fails, the handle uses another one. It repeats a write until its outcome is known, and the cluster
    /// applies it once. If the cluster no longer remembers the write, or has no machine version 4 yet, the result is
    /// `outcome_unknown`. A watch continues on another server where it was.
    ///
    /// # Errors
    ///
    /// `invalid_request` if the list is empty or an endpoint is invalid.
    pub fn connect(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, Error> {
        Self::connect_with(RemoteConfig::new(endpoints))
    }

    /// Does the same as [`Concord::connect`], with a token, certificates or another timeout.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::connect`], and if a certificate or the token is unusable.
    pub fn connect_with(config: RemoteConfig) -> Result<Self, Error> {
        Calls::connect(config).map(Self::from)
    }
}

impl From<Calls> for Concord {
    fn from(calls: Calls) -> Self {
        Self(Backend::Remote(Remote::new(calls)))
    }
}

/// The servers of a remote handle.
#[derive(Clone, Debug)]
pub(super) struct Remote {
    pub(super) calls: Calls,
    pub(super) background: Arc<Opaque<Background>>,
    /// The caller's idempotency key for a change of the policy.
    once: Option<IdempotencyKey>,
    position: Arc<Mutex<Option<Position>>>,
    /// Set if the server is the owner of a shared directory.
    #[cfg(feature = "embedded")]
    pub(super) guest: Option<Arc<Opaque<GuestHandle>>>,
}

/// A remote handle that ends with its background state. Its owner must not outlast that for long, because it keeps the
/// connections.
#[derive(Debug)]
pub(super) struct WeakRemote {
    calls: Calls,
    background: std::sync::Weak<Opaque<Background>>,
    position: Arc<Mutex<Option<Position>>>,
    #[cfg(feature = "embedded")]
    guest: Option<Arc<Opaque<GuestHandle>>>,
}

impl WeakRemote {
    pub(super) fn upgrade(&self) -> Option<Concord> {
        Some(Concord(Backend::Remote(Remote {
            calls: self.calls.clone(),
            background: self.background.upgrade()?,
            once: None,
            position: Arc::clone(&self.position),
            #[cfg(feature = "embedded")]
            guest: self.guest.clone(),
        })))
    }
}

/// The position of the log that the ids of writes contain.
#[derive(Debug)]
struct Position {
    /// `None` if the cluster's machine version has no write ids.
    index: Option<LogIndex>,
    read_at: Instant,
    /// Tells the cluster from which the position was read.
    cluster_changes: u64,
    /// Whether a write is fetching the next position.
    is_renewed: bool,
    /// The rest of the last id, and the runtime that drew it. A forked process has another runtime.
    last: (u128, Option<Id>),
}

impl Position {
    /// Returns a new id. Only the first one is random: consecutive ids change fewer leaves of a node's tree.
    fn next_id(&mut self, calls: &Calls) -> Result<Option<WriteId>, Error> {
        let Some(position) = self.index else {
            return Ok(None);
        };
        let runtime = Handle::try_current().ok().map(|runtime| runtime.id());
        let number = match self.last {
            (last, drawn_in) if drawn_in.is_some() && drawn_in == runtime => last.wrapping_add(1),
            _ => u128::from_be_bytes(calls.random()?),
        };
        self.last = (number, runtime);
        let random = number.to_be_bytes();
        Ok(Some(WriteId { position, random }))
    }
}

impl Remote {
    fn new(calls: Calls) -> Self {
        Self {
            calls,
            once: None,
            position: Arc::default(),
            background: Arc::default(),
            #[cfg(feature = "embedded")]
            guest: None,
        }
    }

    #[cfg(feature = "embedded")]
    pub(super) fn of_guest(calls: Calls, guest: GuestHandle) -> Self {
        Self {
            guest: Some(Arc::new(guest.into())),
            ..Self::new(calls)
        }
    }

    /// Returns the embedded handle of a guest that has taken over. An idempotency key travels only with a call.
    pub(super) fn local(&self) -> Option<&Concord> {
        #[cfg(feature = "embedded")]
        if let (Some(guest), None) = (&self.guest, &self.once) {
            return guest.local(&self.calls);
        }
        None
    }

    /// Reads a key at the servers. Only a guest has a cache, and this build has no guests.
    #[cfg(not(feature = "embedded"))]
    pub(super) fn get_cached<'a>(
        &'a self,
        db: &'a Concord,
        plan: ReadPlan,
        key: concord_core::key::Key,
        _: super::read::Needs,
    ) -> super::Operation<'a, Result<crate::answer::Answer<Option<crate::answer::Entry>>, Error>> {
        call::get(db, plan, key, None)
    }

    pub(super) fn downgrade(&self) -> WeakRemote {
        WeakRemote {
            calls: self.calls.clone(),
            background: Arc::downgrade(&self.background),
            position: Arc::clone(&self.position),
            #[cfg(feature = "embedded")]
            guest: self.guest.clone(),
        }
    }

    pub(super) fn with_token(&self, token: &str) -> Concord {
        Concord(Backend::Remote(Self {
            calls: self.calls.with_token(token),
            background: Arc::clone(&self.background),
            once: None,
            position: Arc::default(),
            #[cfg(feature = "embedded")]
            guest: (self.guest.as_ref()).map(|guest| Arc::new(guest.with_token(token).into())),
        }))
    }

    pub(super) fn once(&self, key: IdempotencyKey) -> Concord {
        Concord(Backend::Remote(Self {
            once: Some(key),
            ..self.clone()
        }))
    }

    pub(super) async fn close(&self) -> Result<(), Error> {
        #[cfg(feature = "embedded")]
        if let Some(guest) = &self.guest {
            return guest.stop().await;
        }
        self.calls.close();
        Ok(())
    }

    fn new_key(&self) -> Result<IdempotencyKey, Error> {
        let key = IdempotencyKey::new(self.calls.random::<16>()?.to_vec());
        Ok(key.expect("16 bytes are a valid key"))
    }

    /// Returns the bytes of a call.
    pub(super) fn encode(
        &self,
        number: u64,
        kind: Kind,
        arguments: &dyn Fn(&mut Vec<u8>),
    ) -> Result<Bytes, Error> {
        let mut out = Vec::with_capacity(call::USUAL_BYTES);
        number.write(&mut out);
        if kind == Kind::Keyed {
            let key = self.once.clone().map_or_else(|| self.new_key(), Ok)?;
            Bytes::copy_from_slice(key.as_bytes()).write(&mut out);
        }
        arguments(&mut out);
        Ok(out.into())
    }

    /// Sends a call with this timeout, or with the default of its kind.
    pub(super) async fn send<T: Wire>(
        &self,
        call: Result<Bytes, Error>,
        kind: Kind,
        timeout: Option<Duration>,
    ) -> Result<T, Error> {
        let (effect, default) = match kind {
            Kind::Reads => (Effect::Reads, self.calls.timeout()),
            Kind::Keyed => (Effect::WritesOnce, self.calls.timeout()),
            Kind::Change => (Effect::Writes, self.calls.timeout().max(limits::CHANGE_TIMEOUT)),
        };
        let answer = self.calls.call(call?, effect, timeout.unwrap_or(default)).await?;
        decode(&answer, effect)
    }

    /// Returns an id with a recent position, and shortens `timeout` by any wait for it. While one write fetches the next
    /// position, the others continue with the last one.
    async fn write_id(&self, timeout: &mut Duration) -> Result<Option<WriteId>, Error> {
        let began = Instant::now();
        if let Some(known) = self.position.lock().as_mut()
            && known.cluster_changes == self.calls.cluster_changes()
        {
            let (age, age_max) = (
                began.saturating_duration_since(known.read_at),
                limits::WRITE_POSITION_AGE_MAX,
            );
            if age < age_max / 2 || age < age_max && std::mem::replace(&mut known.is_renewed, true) {
                return known.next_id(&self.calls);
            }
        }
        let concord = Concord(Backend::Remote(self.clone()));
        let index = call::write_position(&concord, ReadPlan::new(ReadConsistency::Leader, *timeout)).await?;
        *timeout = timeout.saturating_sub(began.elapsed());
        let position = Position {
            index,
            read_at: Instant::now(),
            cluster_changes: self.calls.cluster_changes(),
            is_renewed: false,
            last: (0, None),
        };
        self.position.lock().insert(position).next_id(&self.calls)
    }

    /// I21: a write is sent again only if the cluster can recognize it, by the caller's key or by a write id.
    pub(super) async fn write(
        &self,
        mut request: Request,
        packing: CompressionMode,
        mut timeout: Duration,
    ) -> Result<Reply, Error> {
        // A server cannot decode some commands that are over a limit. The limit of values is its own setting.
        if let Err(rejection) = request.check(u64::MAX)
            && rejection.kind() != ErrorKind::ValueTooLarge
        {
            return Err(rejection.into());
        }
        let mut effect = Effect::WritesOnce;
        if request.idempotency.is_none() && !is_repeated_as_it_is(&request.command) {
            match self.write_id(&mut timeout).await? {
                Some(_) if mutant!("remote-write-is-repeated-without-an-id") => {}
                Some(id) => request.idempotency = Some(Idempotency::Id(id)),
                None => effect = Effect::Writes,
            }
        }
        let call = call::encoded(&(WRITE, (packing, request.to_bytes())));
        let answer = self.calls.call(call, effect, timeout).await;
        if answer
            .as_ref()
            .is_err_and(|error| error.kind().may_have_written())
        {
            // The position may belong to a cluster that was replaced, or be older than the cluster remembers.
            *self.position.lock() = None;
        }
        decode(&answer?, effect)
    }

    /// Sends a transaction that only reads. A repetition does no harm, so it needs no id.
    pub(super) async fn read_txn(
        &self,
        request: &Request,
        packing: CompressionMode,
        timeout: Duration,
    ) -> Result<Reply, Error> {
        request.check(u64::MAX)?;
        let call = call::encoded(&(WRITE, (packing, request.to_bytes())));
        self.send(Ok(call), Kind::Reads, Some(timeout)).await
    }

    pub(super) async fn wait_until_ready(&self, timeout: Duration) -> Result<(), Error> {
        let (began, concord) = (Instant::now(), Concord::from(self.calls.clone()));
        let mut failure = Error::new(ErrorKind::NotReady, "no server has answered");
        loop {
            let left = timeout.saturating_sub(began.elapsed());
            match tokio::time::timeout(left.max(limits::REMOTE_WATCH_PAUSE), call::ready(&concord)).await {
                Ok(Err(error)) if error.kind().is_retryable() && !self.calls.is_closed() => failure = error,
                Ok(ready) => return ready,
                Err(_) => {}
            }
            if began.elapsed() >= timeout {
                let is_not_ready = failure.kind() == ErrorKind::NotReady;
                let other = Error::new(ErrorKind::NotReady, failure.message());
                return Err(if is_not_ready { failure } else { other });
            }
            tokio::time::sleep(limits::READY_POLL_INTERVAL).await;
        }
    }
}

/// Decodes an answer.
pub(super) fn decode<T: Wire>(answer: &Bytes, effect: Effect) -> Result<T, Error> {
    T::from_wire(answer).map_err(|error| unreadable(&error, effect))
}

/// Returns the error for an answer that cannot be decoded. A write has probably been applied.
pub(super) fn unreadable(error: &dyn std::fmt::Display, effect: Effect) -> Error {
    let kind = match effect {
        Effect::Reads => ErrorKind::Unsupported,
        Effect::Writes | Effect::WritesOnce => ErrorKind::OutcomeUnknown,
    };
    Error::new(kind, format!("cannot read the answer of the server: {error}"))
}

#[cfg(test)]
mod tests {
    use concord_core::Revision;
    use concord_remote::http::ClientError;
    use concord_remote::{Attempt, Delivery, Link};
    use futures::stream::{self, BoxStream, StreamExt as _};

    use super::*;

    /// A server that loses the answer to the first write.
    #[derive(Debug)]
    struct Server {
        position: Option<LogIndex>,
        attempts: Mutex<Vec<Attempt>>,
    }

    impl Link for Server {
        fn send(&self, attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
            let revision = Revision::new(1);
            let answer = Ok(match attempt.is_write {
                true => Reply::Written {
                    revision,
                    previous: None,
                }
                .to_wire(),
                false => self.position.to_wire(),
            });
            let is_lost = attempt.is_write && self.writes().is_empty();
            if !attempt.call.is_empty() {
                self.attempts.lock().push(attempt);
            }
            stream::iter((!is_lost).then_some(Ok(Delivery { revision, answer }))).boxed()
        }
    }

    impl Server {
        fn start(position: Option<LogIndex>) -> (Arc<Self>, Concord) {
            let server = Arc::new(Self {
                position,
                attempts: Mutex::default(),
            });
            let calls = Calls::over(server.clone(), vec!["server".to_owned()], Duration::from_secs(60));
            (server, Concord::from(calls))
        }

        fn writes(&self) -> Vec<Bytes> {
            let attempts = self.attempts.lock();
            attempts
                .iter()
                .filter(|attempt| attempt.is_write)
                .map(|attempt| attempt.call.clone())
                .collect()
        }

        fn reads(&self) -> usize {
            self.attempts
                .lock()
                .iter()
                .filter(|attempt| !attempt.is_write)
                .count()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_write_has_one_id_with_a_recent_position() {
        let (server, db) = Server::start(Some(LogIndex::new(7)));
        for _ in 0..2 {
            db.clone().put("k", "v").await.unwrap();
        }
        let writes = server.writes();
        assert!(writes.len() == 3 && writes[0] == writes[1] && writes[1] != writes[2]);
        assert_eq!(server.reads(), 1);
        tokio::time::advance(limits::WRITE_POSITION_AGE_MAX).await;
        db.put("k", "v").await.unwrap();
        assert_eq!(server.reads(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn before_machine_version_4_only_a_write_with_a_key_is_repeated() {
        let (server, db) = Server::start(None);
        assert_eq!(
            db.put("k", "v").await.unwrap_err().kind(),
            ErrorKind::OutcomeUnknown
        );
        assert_eq!(server.writes().len(), 1);
        let (server, db) = Server::start(None);
        db.put("k", "v").idempotency_key("key").await.unwrap();
        assert_eq!((server.writes().len(), server.reads()), (2, 0));
    }
}
