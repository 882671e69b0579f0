//! Writes: the common builder [`Write`], and the options of each kind.
//!
//! ```text
//!   db.put(key, value) ── Write<Put> ── .ttl(..) .timeout(..) ── .await
//!                                                                  │
//!                          Put::command ─▶ Service::perform ─▶ Put::answer
//! ```

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use concord_core::Idempotency;
use concord_core::command::Command;
use concord_core::expr::TimeCheck;
use concord_core::idempotency::IdempotencyKey;
use concord_core::ids::{LeaseId, Millis, Revision};
use concord_core::key::Key;
use concord_core::record::{Record, StoredRecord};
use concord_core::reply::{Reply, RequestPart};
use concord_core::request::Request;
use concord_core::settings::Settings;
use concord_core::txn::extension::Extension;
use concord_core::value::Value;
use futures::FutureExt as _;
use serde::Serialize;

use super::condition::Only;
use super::convert::{IntoValue, lifetime, ttl_millis};
use super::lease::choose_lease;
use super::operation::Operation;
use super::text_times::{TimedSteps, check_before_write, with_cause};
use super::txn::{Transaction, key};
use super::write_id::identify;
use super::{Concord, by_backend, call, spans};
use crate::answer::{Deleted, Incremented, Touched, Written};
use crate::error::{Error, ErrorKind};
use crate::limits::REQUEST_TIMEOUT_MAX;
use concord_core::options::CompressionMode;
use concord_value::{Doc, ToDoc as _};

/// # More writes
impl Concord {
    /// Stores any serializable value as a document.
    ///
    /// Errors and consistency are those of [`Concord::put`], with `invalid_value` if the document contains an integer
    /// beyond 64 bits or is nested too deeply. A float that is not finite becomes null, as in JSON.
    pub fn put_doc<T: Serialize + ?Sized>(&self, key: impl AsRef<[u8]>, document: &T) -> Write<'_, Put> {
        self.put(key, Doc(document))
    }

    /// Sets a new time to live for a key, counted from now.
    ///
    /// # Errors
    ///
    /// `not_found` if the key does not exist; otherwise those of [`Concord::put`].
    pub fn touch(&self, key: impl AsRef<[u8]>, ttl: Duration) -> Write<'_, Touch> {
        self.draft(Touch {
            key: key_of(key),
            ttl: ttl_millis(ttl).map(Some),
        })
    }

    /// Removes the time to live of a key, so that it does not expire.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::touch`].
    pub fn persist(&self, key: impl AsRef<[u8]>) -> Write<'_, Touch> {
        self.draft(Touch {
            key: key_of(key),
            ttl: Ok(None),
        })
    }

    /// Adds `delta` to a 64-bit integer, atomically. A key that does not exist counts as 0.
    ///
    /// # Errors
    ///
    /// `invalid_value` if the key holds another type of value or the sum overflows; otherwise those of
    /// [`Concord::put`].
    pub fn increment(&self, key: impl AsRef<[u8]>, delta: i64) -> Write<'_, Increment> {
        self.draft(Increment {
            key: key_of(key),
            delta,
            ttl: Ok(None),
            initial_ttl: None,
        })
    }

    /// Deletes the history before `revision`. Reads at `revision` itself remain possible.
    ///
    /// # Errors
    ///
    /// `compacted` if the history is already compacted up to a later revision, `future_revision` if the store has not
    /// reached `revision`.
    pub fn compact(&self, revision: Revision) -> Write<'_, Compact> {
        self.draft(Compact { revision })
    }

    /// Replaces the settings of the cluster. This does not create a revision.
    ///
    /// # Errors
    ///
    /// `invalid_request` if a setting is out of range; `forbidden`; otherwise those of [`Concord::put`].
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let mut settings = db.settings().await?.into_inner();
    /// settings.value_bytes_max = 1 << 20;
    /// db.configure(settings).await?;
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn configure(&self, settings: Settings) -> Write<'_, Configure> {
        self.draft(Configure { settings })
    }

    /// Sends a write that is already complete, and has waited for reservations.
    pub(crate) fn send(
        &self,
        mut request: Request,
        timeout: Duration,
    ) -> Operation<'_, Result<Reply, Error>> {
        let packing = CompressionMode::Configured;
        identify(&mut request);
        let operation = spans::name_of_write(&request);
        let reply = by_backend! { self.answering(),
            local => Operation::waiting(local.service().perform(local.caller(), request, packing, timeout)),
            remote => Operation::waiting(remote.write(request, packing, timeout)),
        };
        spans::around(operation, reply)
    }

    /// Sends a write that is already complete, as a builder does.
    #[cfg(feature = "embedded")]
    pub(crate) fn send_packed(
        &self,
        mut request: Request,
        packing: CompressionMode,
        timeout: Duration,
    ) -> Operation<'_, Result<Reply, Error>> {
        identify(&mut request);
        let operation = spans::name_of_write(&request);
        spans::around(
            operation,
            Operation::waiting(perform(self, Ok(request), packing, timeout)),
        )
    }

    pub(crate) fn draft<K>(&self, kind: K) -> Write<'_, K> {
        Write {
            concord: self,
            kind,
            timeout: self.request_timeout(),
            idempotency_name: None,
            packing: CompressionMode::Configured,
            keeps_lifetime: false,
        }
    }
}

/// A write, which runs when awaited. Its kind `K` determines its options.
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Write<'a, K> {
    concord: &'a Concord,
    pub(super) kind: K,
    timeout: Duration,
    idempotency_name: Option<Bytes>,
    packing: CompressionMode,
    keeps_lifetime: bool,
}

/// A kind of write: its command and its answer.
pub trait WriteKind: Send {
    /// The answer to a successful write.
    type Answer: Send;

    /// Returns the command, if all options are valid.
    ///
    /// # Errors
    ///
    /// The first invalid option. Nothing was written.
    fn command(self) -> Result<Command, Error>;

    /// Returns the answer, if the reply belongs to this kind of command.
    fn answer(reply: Reply) -> Option<Self::Answer>;

    /// If a guard fences this write, returns its error for the case that the guard is lost.
    #[doc(hidden)]
    fn fence_error(&self) -> Option<Box<Error>> {
        None
    }

    /// Returns the answer to a write with this [`WriteKind::fence_error`].
    ///
    /// # Errors
    ///
    /// That error, if the guard was lost.
    #[doc(hidden)]
    fn checked_answer(reply: Reply, _lost: Option<Box<Error>>) -> Result<Self::Answer, Error> {
        Self::answer(reply).ok_or_else(unexpected_reply)
    }

    /// Returns the key to which the puts of a transaction add. It keeps its deadline, unless a put sets one.
    #[doc(hidden)]
    fn adds_to(&self) -> Option<Key> {
        None
    }

    /// Returns the check of the record in the error of a false condition, if that condition has a `Time`.
    #[doc(hidden)]
    fn time_check(&self) -> Option<Box<TimeCheck>> {
        None
    }

    /// Returns the queries that run before the write, if its filter or its conditions have a `Time`.
    #[doc(hidden)]
    fn checking_queries(&self) -> Vec<TimedSteps> {
        Vec::new()
    }
}

impl<K> Write<'_, K> {
    /// Sets the timeout of this write, instead of the configured one: 10 minutes at most.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(REQUEST_TIMEOUT_MAX);
        self
    }

    /// Sets an idempotency key, so that the request is applied only once, even if another process retries it.
    ///
    /// A retry with the same key returns the first answer. A different request with the same key fails with
    /// `idempotency_conflict`. A key has 1 to 255 bytes. Concord remembers it for a limited time.
    pub fn idempotency_key(mut self, name: impl AsRef<[u8]>) -> Self {
        self.idempotency_name = Some(Bytes::copy_from_slice(name.as_ref()));
        self
    }
}

/// Kinds of writes that store values, and so can compress them.
pub trait Stores: WriteKind {}

impl Stores for Put {}

impl<K: Stores> Write<'_, K> {
    /// With `true`, compresses values of any size if that makes them smaller. With `false`, stores them uncompressed.
    /// Without this option, the settings of the node decide. Reads return the original value in every case.
    pub fn compress(mut self, compress: impl Into<Option<bool>>) -> Self {
        self.packing = compress.into().into();
        self
    }
}

impl<'a, K: WriteKind + 'a> IntoFuture for Write<'a, K> {
    type Output = Result<K::Answer, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self {
            concord,
            kind,
            timeout,
            idempotency_name,
            packing,
            keeps_lifetime,
        } = self;
        let lost = kind.fence_error();
        let adds_to = kind.adds_to();
        let time_check = kind.time_check();
        let checking_queries = kind.checking_queries();
        let mut request = kind
            .command()
            .and_then(|command| request(concord, command, idempotency_name, keeps_lifetime));
        if let (Some(key), Ok(request)) = (adds_to, &mut request)
            && let Command::Txn(txn) = &mut request.command
        {
            let extension = Extension::new(Revision::EMPTY, Vec::new(), Vec::new(), vec![key]);
            txn.extension = Some(Box::new(extension));
            request.keeps_lifetime = true;
        }
        let operation = request.as_ref().ok().and_then(spans::name_of_write);
        let reply = perform(concord, request, packing, timeout);
        let answer = Operation::waiting(reply.map(move |reply| {
            let reply = reply.map_err(|error| with_cause(error, time_check.as_deref()))?;
            K::checked_answer(reply, lost)
        }));
        let answer = spans::around(operation, answer);
        if checking_queries.is_empty() {
            return answer;
        }
        let mut plan = concord.read_plan();
        plan.timeout = timeout;
        let checked = check_before_write(concord, plan, checking_queries);
        checked.and_then(|checked| call::checked(checked, |()| answer))
    }
}

#[expect(
    clippy::manual_async_fn,
    reason = "with `Send` in the signature, generic callers compile much faster"
)]
fn perform(
    concord: &Concord,
    request: Result<Request, Error>,
    packing: CompressionMode,
    mut timeout: Duration,
) -> impl Future<Output = Result<Reply, Error>> + Send {
    async move {
        if let Ok(request) = &request
            && !concord.reservations().is_empty()
        {
            timeout = Box::pin(concord.reservations().delay(&request.command, timeout)).await;
        }
        by_backend! { concord.answering(),
            local => local.service().perform(local.caller(), request?, packing, timeout).await,
            // Boxed, so that the future of a local write does not grow.
            remote => Box::pin(remote.write(request?, packing, timeout)).await,
        }
    }
}

/// Puts a command into its envelope.
#[inline]
fn request(
    concord: &Concord,
    command: Command,
    key: Option<Bytes>,
    keeps_lifetime: bool,
) -> Result<Request, Error> {
    let mut request = Request::from(command);
    let key = key.map(IdempotencyKey::new).transpose();
    match key.map_err(|error| Error::invalid_request(error.to_string()))? {
        None => choose_lease(&mut request.command, concord)?,
        Some(_) if is_repeated_as_it_is(&request.command) => {}
        Some(key) => request.idempotency = Some(Idempotency::Key(key)),
    }
    if keeps_lifetime && request.command.facts().shape.has_ttl {
        return Err(Error::invalid_request(
            "keep_ttl cannot be combined with a ttl or a lease",
        ));
    }
    request.keeps_lifetime = keeps_lifetime;
    identify(&mut request);
    Ok(request)
}

/// A keep-alive is sent without an idempotency key or a write id: each repetition has to renew the lease, and a
/// remembered answer could report an expired lease as alive. Applying a keep-alive twice does no harm.
pub(super) const fn is_repeated_as_it_is(command: &Command) -> bool {
    matches!(command, Command::LeaseKeepAlive { .. })
}

pub(super) fn key_of(key: impl AsRef<[u8]>) -> Result<Key, Error> {
    Ok(Key::copy_of(key.as_ref())?)
}

/// Returns all parts of a request, or the error of the first invalid one with its position.
pub(super) fn parts<T>(
    part: RequestPart,
    all: impl Iterator<Item = Result<T, Error>>,
) -> Result<Vec<T>, Error> {
    all.enumerate()
        .map(|(place, one)| one.map_err(|error| error.in_part(part, place)))
        .collect()
}

/// Returns the record of a reply, whose value is already decompressed here.
fn plain(record: Option<StoredRecord>) -> Option<Option<Record>> {
    match record {
        Some(record) => record.into_plain().map(Some),
        None => Some(None),
    }
}

/// The error for a reply that does not belong to the command: two versions disagree. The command was applied, but its
/// effect is unknown.
pub(crate) fn unexpected_reply() -> Error {
    Error::new(
        ErrorKind::OutcomeUnknown,
        "the state machine returned an unexpected kind of reply. If the request has a write id, another one has used it",
    )
}

/// The options of [`Concord::put`].
#[derive(Debug)]
pub struct Put {
    key: Result<Key, Error>,
    value: Result<Value, Error>,
    ttl: Result<Option<Millis>, Error>,
    lease: Option<LeaseId>,
    pub(super) only: Only,
    return_previous: bool,
}

impl Put {
    pub(crate) fn draft(concord: &Concord, key: impl AsRef<[u8]>, value: impl IntoValue) -> Write<'_, Self> {
        concord.draft(Self {
            key: key_of(key),
            value: value.into_value(),
            ttl: Ok(None),
            lease: None,
            only: Only::ALWAYS,
            return_previous: false,
        })
    }
}

impl Write<'_, Put> {
    /// Rejects a row that a unique index of its table would ignore.
    #[inline]
    pub(crate) fn of_row(mut self, row: &impl serde::Serialize) -> Self {
        if let (Ok(key), Ok(value)) = (&self.kind.key, &self.kind.value)
            && let Err(error) = self.concord.check_row(key, value, row)
        {
            self.kind.value = Err(error);
        }
        self
    }

    /// Sets the time to live of the key, in whole milliseconds of the cluster's clock.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.kind.ttl = ttl_millis(ttl).map(Some);
        self
    }

    /// Attaches the key to a lease, instead of a time to live: Concord deletes the key when the lease expires or is
    /// revoked. Fails with `lease_not_found` if the lease does not exist.
    pub fn lease(mut self, lease: LeaseId) -> Self {
        self.kind.lease = Some(lease);
        self
    }

    /// Keeps the deadline or the lease that the key has when the write applies. A new key gets neither. Fails with
    /// `invalid_request` together with [`Write::ttl`] or [`Write::lease`], and with `unsupported` until the cluster has
    /// machine version 4.
    pub fn keep_ttl(mut self) -> Self {
        self.keeps_lifetime = true;
        self
    }

    /// Returns the replaced record in the answer.
    pub fn return_previous(mut self) -> Self {
        self.kind.return_previous = true;
        self
    }
}

impl WriteKind for Put {
    type Answer = Written;

    fn time_check(&self) -> Option<Box<TimeCheck>> {
        self.only.time_check()
    }

    fn checking_queries(&self) -> Vec<TimedSteps> {
        self.only.checking_queries(&self.key)
    }

    fn command(self) -> Result<Command, Error> {
        Ok(Command::Put {
            key: self.key?,
            value: self.value?.into(),
            lifetime: lifetime(self.ttl, self.lease)?,
            condition: self.only.into_condition()?,
            return_previous: self.return_previous,
        })
    }

    fn answer(reply: Reply) -> Option<Written> {
        let Reply::Written { revision, previous } = reply else {
            return None;
        };
        Some(Written {
            revision,
            previous: plain(previous)?,
        })
    }
}

/// The options of [`Concord::delete`].
#[derive(Debug)]
pub struct Delete {
    key: Result<Key, Error>,
    pub(super) only: Only,
    return_previous: bool,
}

impl Delete {
    pub(crate) fn draft(concord: &Concord, key: impl AsRef<[u8]>) -> Write<'_, Self> {
        concord.draft(Self {
            key: key_of(key),
            only: Only::ALWAYS,
            return_previous: false,
        })
    }
}

impl Write<'_, Delete> {
    /// Returns the deleted record in the answer.
    pub fn return_previous(mut self) -> Self {
        self.kind.return_previous = true;
        self
    }
}

impl WriteKind for Delete {
    type Answer = Deleted;

    fn time_check(&self) -> Option<Box<TimeCheck>> {
        self.only.time_check()
    }

    fn checking_queries(&self) -> Vec<TimedSteps> {
        self.only.checking_queries(&self.key)
    }

    fn command(self) -> Result<Command, Error> {
        Ok(Command::Delete {
            key: self.key?,
            condition: self.only.into_condition()?,
            return_previous: self.return_previous,
        })
    }

    fn answer(reply: Reply) -> Option<Deleted> {
        let Reply::Deleted {
            revision,
            existed,
            previous,
        } = reply
        else {
            return None;
        };
        Some(Deleted {
            revision,
            existed,
            previous: plain(previous)?,
        })
    }
}

/// The options of [`Concord::touch`] and [`Concord::persist`].
#[derive(Debug)]
pub struct Touch {
    key: Result<Key, Error>,
    ttl: Result<Option<Millis>, Error>,
}

impl WriteKind for Touch {
    type Answer = Touched;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::Touch {
            key: self.key?,
            lifetime: self.ttl?.into(),
        })
    }

    fn answer(reply: Reply) -> Option<Touched> {
        let Reply::Touched { revision, expires_at } = reply else {
            return None;
        };
        Some(Touched { revision, expires_at })
    }
}

/// The options of [`Concord::increment`].
#[derive(Debug)]
pub struct Increment {
    key: Result<Key, Error>,
    delta: i64,
    ttl: Result<Option<Millis>, Error>,
    initial_ttl: Option<Duration>,
}

impl Write<'_, Increment> {
    /// Lets the write fail with this error instead.
    pub(crate) fn rejected(mut self, error: Error) -> Self {
        self.kind.key = Err(error);
        self
    }

    /// Sets the time to live of the key. Without this option, an existing deadline does not change.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.kind.ttl = ttl_millis(ttl).map(Some);
        self
    }

    /// Sets a time to live that applies only if this write creates the key, as for a counter of a fixed window. Fails with
    /// `invalid_request` together with `ttl`, and with `unsupported` until the cluster has machine version 6.
    pub fn initial_ttl(mut self, ttl: Duration) -> Self {
        self.kind.initial_ttl = Some(ttl);
        self
    }
}

impl WriteKind for Increment {
    type Answer = Incremented;

    fn command(self) -> Result<Command, Error> {
        let (name, delta, ttl) = (self.key?, self.delta, self.ttl?);
        let Some(initial_ttl) = self.initial_ttl else {
            return Ok(Command::Increment {
                key: name,
                delta,
                ttl,
            });
        };
        if ttl.is_some() {
            return Err(Error::invalid_request("initial_ttl cannot be combined with ttl"));
        }
        ttl_millis(initial_ttl)?;
        Transaction::new()
            .when(key(&name).is_absent())
            .then(key(&name).put(delta).ttl(initial_ttl))
            .then(key(&name).get())
            .otherwise(key(&name).put(delta))
            .otherwise(key(&name).get())
            .command()
    }

    fn adds_to(&self) -> Option<Key> {
        self.initial_ttl.and_then(|_| self.key.clone().ok())
    }

    fn answer(reply: Reply) -> Option<Incremented> {
        if let Reply::Incremented { revision, value } = reply {
            return Some(Incremented { revision, value });
        }
        let done = Transaction::answer(reply)?;
        let (revision, value) = (done.revision, done.records(1).first()?.value.parse().ok()?);
        Some(Incremented { revision, value })
    }
}

/// The options of [`Concord::compact`].
#[derive(Debug)]
pub struct Compact {
    revision: Revision,
}

impl WriteKind for Compact {
    type Answer = Revision;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::Compact {
            revision: self.revision,
        })
    }

    fn answer(reply: Reply) -> Option<Revision> {
        let Reply::Compacted { revision } = reply else {
            return None;
        };
        Some(revision)
    }
}

/// The options of [`Concord::configure`].
#[derive(Debug)]
pub struct Configure {
    settings: Settings,
}

impl WriteKind for Configure {
    type Answer = Revision;

    fn command(self) -> Result<Command, Error> {
        Ok(Command::Configure(self.settings))
    }

    fn answer(reply: Reply) -> Option<Revision> {
        let Reply::Configured { revision } = reply else {
            return None;
        };
        Some(revision)
    }
}
