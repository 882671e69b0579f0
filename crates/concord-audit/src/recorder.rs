//! Records requests: the service begins a line before it performs a request, and finishes the line with the
//! result.
//!
//! ```text
//!   let line = recorder.begin(principal, &request)?;     // rejected here if it cannot be recorded
//!   let outcome = authorize, then perform;
//!   line.finish(outcome, revision).await                 // strict: when the line is on disk
//! ```
//!
//! If a line is dropped because its caller went away, it is still written, with the result `outcome_unknown`.

use std::fmt;
use std::ops::{Deref, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use concord_auth::{HiddenText, Principal, Read, Request as _};
use concord_core::error::ErrorKind;
use concord_core::ids::{NodeId, Revision};
use concord_core::plural::counted;
use concord_core::reply::Reply;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::body::{Answered, Body, OK};
use super::chain::Keys;
use super::disk::{Disk, OsDisk};
use super::event::{Audited, Facts, put_target};
use super::files;
use super::filter::Filter;
use super::open_watch::OpenWatch;
use super::operation::{TURNED_AWAY, WATCH_CLOSED, WATCH_OPEN, WATCH_STATE};
use super::origin::{self, Origin};
use super::outcome::{RequestError, Unrecorded};
use super::presence::{DataDir, DirLock};
use super::read_scope::ReadScope;
use super::reader::LogFiles;
use super::recover;
use super::refusals::{Refusal, Room};
use super::status::{AuditStatus, Shared};
use super::time::Moment;
use super::writer::{Begin, Writer, now_micros};
use crate::config::{AuditConfig, AuditFailure, AuditKeyMode, AuditSync};
use crate::limits::AUDIT_BARRIER_TIMEOUT;

/// The error if the audit log of a node cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot open the audit log in {}", dir.display())]
pub struct AuditOpenError {
    /// The directory of the log.
    pub dir: PathBuf,
    /// The cause.
    #[source]
    pub source: std::io::Error,
}

/// Records requests in the audit log, if there is one.
#[derive(Debug)]
pub struct Recorder {
    active: Option<Arc<Active>>,
    /// Whether any allowed read is recorded.
    log_reads: bool,
    /// The directory and the secret of a log that this recorder does not write.
    stored: Option<(PathBuf, Option<HiddenText>)>,
}

/// What tells a log from all others. Times are in microseconds since the Unix epoch.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct LogIdentity {
    /// The random name of the log.
    pub name: u128,
    /// When its oldest file began.
    pub began: u64,
    /// When this process has opened it.
    pub opened: u64,
}

impl LogIdentity {
    fn read(dir: &Path, name: &str) -> std::io::Result<Self> {
        let opened = now_micros();
        let oldest = match files::list(dir)?.values().next() {
            Some(path) => files::read_header(path).ok().flatten(),
            None => return Ok(Self::new(name, opened, opened)),
        };
        // A file that cannot be read may be of any time, and stops no start.
        let began = oldest.and_then(|header| Moment::parse(&header.time));
        Ok(Self::new(name, began.map_or(0, |time| time.first), opened))
    }

    fn new(name: &str, began: u64, opened: u64) -> Self {
        Self {
            name: u128::from_str_radix(name, 16).unwrap_or_default(),
            began,
            opened,
        }
    }
}

/// Records refusals that come after a request was admitted, such as the end of a watch. It does not keep the log open.
#[doc(hidden)]
#[derive(Debug)]
pub struct LateRefusals {
    active: Weak<Active>,
    origin: Option<Arc<Origin>>,
}

impl LateRefusals {
    /// Records an error of a read, if it is a refusal.
    pub fn record(&self, principal: Option<&Principal>, request: &Read<'_>, kind: ErrorKind) {
        if let Some(active) = self.active.upgrade()
            && Refusal::of(kind).is_some_and(|refusal| active.log_reads || active.has_room(refusal))
        {
            let mut draft = active.line(Instant::now(), principal, request);
            draft.origin.clone_from(&self.origin);
            draft.push(kind.code(), None, None);
        }
    }
}

struct Active {
    shared: Arc<Shared>,
    dir: PathBuf,
    keys: Option<Keys>,
    /// If set, keys of requests are recorded as hashes with these secrets.
    hide: Option<Keys>,
    sync: AuditSync,
    on_failure: AuditFailure,
    /// Whether every read and every renewal is recorded.
    log_reads: bool,
    reads: ReadScope,
    identity: LogIdentity,
    retention_days: u64,
    /// The rate limit for lines about denied reads.
    room: Room,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Recorder {
    /// Returns a second recorder that writes to the same log.
    #[doc(hidden)]
    #[must_use]
    pub fn share(&self) -> Self {
        Self {
            active: self.active.clone(),
            log_reads: self.log_reads,
            stored: self.stored.clone(),
        }
    }

    /// Lowers the size of the lines that may wait. Returns a gauge of their memory, which does not keep the log open.
    #[doc(hidden)]
    pub fn limit_queue(&self, bytes_max: u64) -> impl Fn() -> u64 + Send + Sync + use<> {
        let shared = self.active.as_ref().map_or_else(Weak::new, |active| {
            active
                .shared
                .queue
                .limit_bytes(usize::try_from(bytes_max).unwrap_or(usize::MAX));
            Arc::downgrade(&active.shared)
        });
        move || {
            shared
                .upgrade()
                .map_or(0, |shared| shared.queue.held_bytes() as u64)
        }
    }

    /// Returns a recorder without an audit log. It records nothing and costs nothing.
    pub const fn off() -> Self {
        Self {
            active: None,
            log_reads: false,
            stored: None,
        }
    }

    /// Returns a recorder that records nothing, and whose [`Recorder::files`] are those of a stopped node.
    #[doc(hidden)]
    pub fn only_reading(config: &AuditConfig, data_dir: &Path) -> Self {
        let dir = config.dir.clone().unwrap_or_else(|| data_dir.join("audit"));
        Self {
            stored: Some((dir, config.secret.clone())),
            ..Self::off()
        }
    }

    /// Opens the log and starts the thread that writes it. Blocks.
    pub fn open(config: &AuditConfig, data_dir: &Path, node: NodeId) -> Result<Self, AuditOpenError> {
        let dir = config.dir.clone().unwrap_or_else(|| data_dir.join("audit"));
        let data_dir = dir.starts_with(data_dir).then_some(data_dir);
        Self::start_in(data_dir, config, dir.clone(), node, Box::new(OsDisk))
            .map_err(|source| AuditOpenError { dir, source })
    }

    #[cfg(test)]
    pub(super) fn start(
        config: &AuditConfig,
        dir: PathBuf,
        node: NodeId,
        disk: Box<dyn Disk>,
    ) -> std::io::Result<Self> {
        Self::start_in(None, config, dir, node, disk)
    }

    fn start_in(
        data_dir: Option<&Path>,
        config: &AuditConfig,
        dir: PathBuf,
        node: NodeId,
        disk: Box<dyn Disk>,
    ) -> std::io::Result<Self> {
        let keys = config
            .secret
            .as_ref()
            .map(|secret| Keys::derive(secret.expose().as_bytes()));
        let lock = DirLock::take(&dir)?;
        let found = recover::recover(&dir, node.get(), keys.as_ref(), random_name()?)?;
        if let Some(damage) = &found.opening.damage {
            tracing::error!(
                dir = %dir.display(), damage, "the audit log is damaged; it continues after the damage"
            );
        }
        tracing::info!(
            dir = %dir.display(), last_seq = found.chain.seq, last_hash = %found.chain.head, "opened the audit log"
        );
        let identity = LogIdentity::read(&dir, &found.chain.log)?;
        let reads = ReadScope::new(config.log_reads, config.log_reads_of.iter().map(String::as_str));
        let shared = Arc::new(Shared::new(config.queue_lines));
        let hide = match config.key_mode {
            AuditKeyMode::Plain => None,
            AuditKeyMode::Hash => keys.clone(),
        };
        let writer = Writer::begin(Begin {
            shared: Arc::clone(&shared),
            config: config.clone(),
            dir: dir.clone(),
            disk,
            chain: found.chain,
            opening: found.opening,
            next_file: found.next_file,
            lock,
            data_dir: data_dir.map(DataDir::at).transpose()?,
        })?;
        let thread = thread::Builder::new()
            .name("concord-audit".to_owned())
            .spawn(move || writer.run())?;
        Ok(Self {
            log_reads: !matches!(reads, ReadScope::Nothing),
            stored: None,
            active: Some(Arc::new(Active {
                shared,
                dir,
                keys,
                hide,
                sync: config.sync,
                on_failure: config.on_failure,
                log_reads: config.log_reads,
                reads,
                identity,
                retention_days: config.retention_days,
                room: Room::new(Instant::now()),
                thread: Mutex::new(Some(thread)),
            })),
        })
    }

    /// Begins the line of a request. `who` is called only if there is an audit log.
    ///
    /// # Errors
    ///
    /// `overloaded` if lines cannot be written and the configuration rejects requests in this case.
    pub fn begin<W: Deref<Target = Principal>>(
        &self,
        who: impl FnOnce() -> Option<W>,
        request: &impl Audited,
    ) -> Result<Line<'_>, Unrecorded> {
        if self.active.is_none() {
            return Ok(Line(None));
        }
        self.begin_at(Instant::now(), who, request)
    }

    /// Begins the line of a request that started at the time `began`.
    ///
    /// # Errors
    ///
    /// As for [`Recorder::begin`].
    pub fn begin_at<W: Deref<Target = Principal>>(
        &self,
        began: Instant,
        who: impl FnOnce() -> Option<W>,
        request: &impl Audited,
    ) -> Result<Line<'_>, Unrecorded> {
        let Some(active) = &self.active else {
            return Ok(Line(None));
        };
        active.check()?;
        Ok(Line(Some(Box::new(active.line(
            began,
            who().as_deref(),
            request,
        )))))
    }

    /// Begins the line of a routine request, such as the renewal of a lease. Unless reads are recorded too, the line is
    /// written only if the request fails.
    ///
    /// # Errors
    ///
    /// As for [`Recorder::begin`], if reads are recorded.
    #[doc(hidden)]
    pub fn begin_routine<W: Deref<Target = Principal>>(
        &self,
        who: impl FnOnce() -> Option<W>,
        request: &impl Audited,
    ) -> Result<Line<'_>, Unrecorded> {
        match &self.active {
            Some(active) if !active.log_reads => {
                let mut draft = active.line(Instant::now(), who().as_deref(), request);
                draft.is_open = false;
                Ok(Line(Some(Box::new(draft))))
            }
            Some(_) | None => self.begin(who, request),
        }
    }

    /// Returns whether requests are rejected now, because their lines cannot be written.
    #[doc(hidden)]
    pub fn blocks_requests(&self) -> bool {
        let blocks =
            |active: &Arc<Active>| active.on_failure == AuditFailure::Block && active.shared.is_failing();
        self.active.as_ref().is_some_and(blocks)
    }

    /// Returns whether there is an audit log.
    pub const fn is_on(&self) -> bool {
        self.active.is_some()
    }

    /// Returns whether lines show keys in plain text. `None` if there is no audit log.
    pub fn shows_keys(&self) -> Option<bool> {
        self.active.as_ref().map(|active| active.hide.is_none())
    }

    /// Returns whether this read is recorded if it is allowed.
    #[inline]
    pub fn records(&self, request: &Read<'_>) -> bool {
        self.log_reads
            && self
                .active
                .as_ref()
                .is_some_and(|active| active.reads.includes(request))
    }

    /// Returns the identity of the log that this recorder writes.
    #[doc(hidden)]
    pub fn identity(&self) -> Option<LogIdentity> {
        self.active.as_ref().map(|active| active.identity)
    }

    /// Returns the period that a search must cover, in microseconds since the Unix epoch.
    #[doc(hidden)]
    pub fn period_of(&self, filter: &Filter) -> RangeInclusive<u64> {
        let retention_days = self.active.as_ref().map_or(0, |active| active.retention_days);
        let covered = filter.covered(retention_days, now_micros());
        covered.from.unwrap_or(0)..=covered.upto.unwrap_or(u64::MAX)
    }

    /// Records that a watch is open, until the result is dropped. `None` if its opening has no line.
    #[doc(hidden)]
    pub fn open_watch(&self, principal: &Principal, request: &Read<'_>) -> Option<Box<OpenWatch>> {
        if !self.records(request) {
            return None;
        }
        let active = self.active.as_ref()?;
        let origin = origin::current();
        let line = |state: &str| {
            let facts: Facts = vec![(WATCH_STATE, state.to_owned().into())];
            let about = |bytes: &mut Vec<u8>| put_target(bytes, request, active.hide.as_ref());
            let mut body = Body::new(request.action().name(), about, Some(principal), &facts);
            let (event, bytes) = body.answered(&Answered {
                time: 0,
                result: OK,
                revision: None,
                took_micros: 0,
                origin: origin.as_deref(),
            });
            (event, bytes.to_vec())
        };
        let watch = OpenWatch::new(&active.shared, line(WATCH_OPEN), line(WATCH_CLOSED));
        Some(Box::new(watch))
    }

    /// Returns the recorder for later refusals of the current request.
    #[doc(hidden)]
    pub fn refusals(&self) -> LateRefusals {
        LateRefusals {
            active: self.active.as_ref().map_or_else(Weak::new, Arc::downgrade),
            origin: origin::current(),
        }
    }

    /// Returns the line of a read that was just authorized or denied. The line is empty if the read is not
    /// recorded. Reads are recorded if the configuration says so. Denied reads are always recorded, up to a
    /// rate limit.
    ///
    /// # Errors
    ///
    /// `overloaded` if lines cannot be written and the configuration rejects requests in this case.
    pub fn read<T, E: RequestError, W: Deref<Target = Principal>>(
        &self,
        who: impl FnOnce() -> Option<W>,
        request: &Read<'_>,
        outcome: &Result<T, E>,
    ) -> Result<Line<'_>, Unrecorded> {
        let Some(active) = &self.active else {
            return Ok(Line(None));
        };
        let refusal = outcome.as_ref().err().and_then(|error| Refusal::of(error.kind()));
        match refusal {
            // Unauthenticated callers are always subject to the rate limit, because their number is
            // unlimited.
            Some(Refusal::Unauthorized) if !active.has_room(Refusal::Unauthorized) => Ok(Line(None)),
            Some(Refusal::Forbidden) if !active.log_reads && !active.has_room(Refusal::Forbidden) => {
                Ok(Line(None))
            }
            // The request is rejected in any case, so the state of the log does not matter.
            Some(_) => Ok(Line(Some(Box::new(active.line(
                Instant::now(),
                who().as_deref(),
                request,
            ))))),
            None if self.records(request) => {
                active.check()?;
                Ok(Line(Some(Box::new(active.line(
                    Instant::now(),
                    who().as_deref(),
                    request,
                )))))
            }
            None => Ok(Line(None)),
        }
    }

    /// Records that an unauthenticated caller was rejected before its request was read.
    pub fn turned_away(&self, error: &impl RequestError) {
        if let Some(active) = &self.active
            && Refusal::of(error.kind()).is_some()
            // Whatever the error is, such callers must not use up the lines of known principals.
            && active.has_room(Refusal::Unauthorized)
        {
            let body = Body::new(TURNED_AWAY, |_| false, None, &Vec::new());
            active
                .draft(Instant::now(), body)
                .push(error.kind().code(), None, None);
        }
    }

    /// Records that a login was rejected, for its password or before that was checked. `user` is the name of a user
    /// that exists. Other names are not recorded, because people type passwords in their place.
    pub fn login_refused(&self, user: Option<&str>, error: &impl RequestError) {
        if let Some(active) = &self.active
            && active.has_room(Refusal::Unauthorized)
        {
            let facts = user
                .map(|name| ("user", name.to_owned().into()))
                .into_iter()
                .collect();
            let body = Body::new(TURNED_AWAY, |_| false, None, &facts);
            active
                .draft(Instant::now(), body)
                .push(error.kind().code(), None, None);
        }
    }

    /// Returns the status of the log.
    pub fn status(&self) -> AuditStatus {
        self.active
            .as_ref()
            .map(|active| active.shared.status())
            .unwrap_or_default()
    }

    /// Tries the log, and returns its status. The writer checks that all its files are in the directory, begins a new
    /// file if necessary, and writes and syncs `head.json`. This adds no line about a request. If it takes longer than
    /// `timeout`, the status has a failure.
    pub async fn probe(&self, timeout: Duration) -> AuditStatus {
        // A failing writer already tries every second.
        let Some(active) = self.active.as_ref().filter(|active| !active.shared.is_failing()) else {
            return self.status();
        };
        let (waiter, done) = oneshot::channel();
        active.shared.ask_for_probe();
        active.shared.queue.barrier(waiter);
        let is_done = matches!(tokio::time::timeout(timeout, done).await, Ok(Ok(true)));
        let mut status = self.status();
        if !is_done && status.failure.is_none() {
            let dir = active.dir.display();
            status.failure = Some(format!("{dir}: a write did not succeed within {timeout:?}"));
        }
        status
    }

    /// Returns a warning for operators, if lines cannot be written or were lost.
    pub fn warning(&self) -> Option<String> {
        let status = self.active.as_ref()?.shared.status();
        match (status.failure, status.lost) {
            (Some(failure), _) => Some(format!("the audit log cannot be written: {failure}")),
            (None, 0) => status.missing.map(|missing| format!("the audit file {missing}")),
            (None, lost) => Some(format!(
                "the audit log has lost {} since this node started",
                counted(lost, "line")
            )),
        }
    }

    #[cfg(test)]
    pub(super) fn shared(&self) -> Option<&Arc<Shared>> {
        self.active.as_ref().map(|active| &active.shared)
    }

    /// Returns the files of the log. `None` if there is no audit log.
    pub fn files(&self) -> Option<LogFiles> {
        if let Some((dir, secret)) = &self.stored {
            return Some(LogFiles::new(dir, secret.as_slice()));
        }
        let active = self.active.as_ref()?;
        let writer = Arc::clone(&active.shared);
        Some(LogFiles::written_by(
            writer,
            active.dir.clone(),
            active.keys.clone(),
            active.retention_days,
        ))
    }

    /// Waits until all lines that are finished by now are in the file. Gives up after
    /// [`AUDIT_BARRIER_TIMEOUT`], for example if the disk fails.
    pub async fn flush(&self) {
        if let Some(active) = &self.active {
            let (waiter, done) = oneshot::channel();
            active.shared.queue.barrier(waiter);
            // After a timeout, the newest lines are missing from the answer. There is no other effect.
            let _ = tokio::time::timeout(AUDIT_BARRIER_TIMEOUT, done).await;
        }
    }

    /// Writes the remaining lines and closes the log. Later requests are not recorded.
    pub async fn close(&self) {
        let Some(active) = &self.active else { return };
        active.shared.queue.close();
        let thread = active.thread.lock().take();
        if let Some(thread) = thread {
            // A panic of the thread was already reported.
            let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        }
    }
}

impl Drop for Active {
    fn drop(&mut self) {
        // The thread writes the remaining lines and then ends.
        self.shared.queue.close();
    }
}

impl fmt::Debug for Active {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Active")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl Active {
    /// Returns an error if the request must be rejected because its line cannot be written.
    fn check(&self) -> Result<(), Unrecorded> {
        match self.on_failure {
            AuditFailure::Allow => Ok(()),
            AuditFailure::Block if self.shared.is_failing() || self.shared.queue.is_full() => {
                Err(Unrecorded::NotPerformed)
            }
            AuditFailure::Block => Ok(()),
        }
    }

    fn line(&self, began: Instant, principal: Option<&Principal>, request: &impl Audited) -> Draft<'_> {
        self.draft(began, Body::of(request, principal, self.hide.as_ref()))
    }

    fn draft(&self, began: Instant, body: Body) -> Draft<'_> {
        Draft {
            active: self,
            began,
            took: None,
            body,
            is_open: true,
            origin: origin::current(),
        }
    }

    /// Returns whether a denied request gets its own line. If not, it is counted.
    fn has_room(&self, refusal: Refusal) -> bool {
        let has_room = self.room.take(refusal, Instant::now());
        if !has_room {
            self.shared.queue.count(refusal, now_micros());
        }
        has_room
    }
}

/// The unfinished line of a request. It costs nothing if there is no audit log.
#[derive(Debug)]
#[must_use = "the line of a request must be finished with its outcome"]
// Boxed, because every request has a line, and most nodes have no audit log.
pub struct Line<'a>(Option<Box<Draft<'a>>>);

#[derive(Debug)]
struct Draft<'a> {
    active: &'a Active,
    began: Instant,
    /// The duration of the request, if the caller has measured it.
    took: Option<Duration>,
    body: Body,
    /// Whether the line must still be written, whatever the outcome. A line of a routine request is never open.
    is_open: bool,
    origin: Option<Arc<Origin>>,
}

impl Line<'_> {
    /// Sets the duration of the request, which saves another look at the clock.
    pub fn took(mut self, took: Duration) -> Self {
        if let Some(draft) = &mut self.0 {
            draft.took = Some(took);
        }
        self
    }

    /// Adds the facts that only the reply to a write has.
    pub fn note(&mut self, reply: &Reply) {
        if let Some(draft) = &mut self.0 {
            draft.body.add_facts(&super::reply::facts_of(reply));
        }
    }

    /// Finishes the line with the outcome of the request. With [`AuditSync::Strict`], waits until the line is
    /// on disk.
    ///
    /// # Errors
    ///
    /// The error in `outcome`. `outcome_unknown` if the request was performed, its line could not be written,
    /// and the configuration rejects requests in this case.
    pub async fn finish<T, E: RequestError>(
        mut self,
        outcome: Result<T, E>,
        revision: impl FnOnce(&T) -> Option<Revision>,
    ) -> Result<T, E> {
        let Some(draft) = self.0.take() else {
            return outcome;
        };
        if outcome.is_ok() && !draft.is_open {
            return outcome;
        }
        let active = draft.active;
        let (result, revision) = match &outcome {
            Ok(answer) => (OK, revision(answer)),
            Err(error) => (error.kind().code(), None),
        };
        let is_written = match active.sync {
            AuditSync::Async | AuditSync::Batch => {
                draft.push(result, revision, None);
                // If this line is lost, the next request is rejected before it is performed.
                true
            }
            // Lines cannot be written now, so the request does not wait for a failure.
            AuditSync::Strict if active.shared.is_failing() => {
                draft.push(result, revision, None);
                false
            }
            AuditSync::Strict => {
                let (waiter, written) = oneshot::channel();
                draft.push(result, revision, Some(waiter)) && written.await.unwrap_or(false)
            }
        };
        if is_written || active.on_failure == AuditFailure::Allow || outcome.is_err() {
            return outcome;
        }
        Err(Unrecorded::Performed.into())
    }

    /// Finishes the line without waiting for the disk.
    pub fn finish_now<T, E: RequestError>(
        mut self,
        outcome: &Result<T, E>,
        revision: impl FnOnce(&T) -> Revision,
    ) {
        if let Some(draft) = self.0.take() {
            match outcome {
                Ok(answer) => draft.push(OK, Some(revision(answer)), None),
                Err(error) => draft.push(error.kind().code(), None, None),
            };
        }
    }

    /// Discards the line, because the request had no effect and is started again.
    pub fn withdraw(self) {
        if let Some(mut draft) = self.0 {
            draft.is_open = false;
        }
    }
}

impl Draft<'_> {
    /// Returns `false` if the line is lost.
    fn push(
        mut self,
        result: &'static str,
        revision: Option<Revision>,
        waiter: Option<oneshot::Sender<bool>>,
    ) -> bool {
        self.is_open = false;
        self.hand_over(result, revision, waiter)
    }

    fn hand_over(
        &mut self,
        result: &'static str,
        revision: Option<Revision>,
        waiter: Option<oneshot::Sender<bool>>,
    ) -> bool {
        let took = self.took.unwrap_or_else(|| self.began.elapsed());
        let (event, bytes) = self.body.answered(&Answered {
            time: now_micros(),
            result,
            revision,
            took_micros: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            origin: self.origin.as_deref(),
        });
        let shared = &self.active.shared;
        if shared.queue.push(event, bytes, waiter) {
            return true;
        }
        // A request that the stopped node has refused had no effect, so the closed log lacks nothing.
        if !shared.queue.is_closed() {
            shared.lost_one("lines arrive faster than they can be written");
        } else if result != ErrorKind::ShuttingDown.code() {
            shared.lost_one("its request has ended after the shutdown of the node");
        }
        false
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        // The caller no longer waits for the answer, so the result is unknown here.
        if self.is_open {
            self.hand_over(ErrorKind::OutcomeUnknown.code(), None, None);
        }
    }
}

/// Returns a random name for a new log, from the operating system's random source.
fn random_name() -> std::io::Result<String> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(std::io::Error::other)?;
    Ok(format!("{:016x}", u64::from_be_bytes(bytes)))
}
