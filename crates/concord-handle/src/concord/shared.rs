//! Many processes on one data directory: one owns it and runs the node, and the others are its guests (ADR 106).
//!
//! ```text
//!   open ─▶ connect ── greeted ──▶ guest ── the connection ends ─┐
//!              ▲  └─ failed ─▶ lock ── taken ─▶ open the node ─▶ owner
//!              └──── held ──────┘ ◀──────────────────────────────┘
//! ```
//!
//! Only the lock decides who owns the directory. Not here: retries and the ids that make a write apply once, which are
//! those of every remote handle.

mod connection;
mod directory;
mod owner;
mod second;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use concord_node::authorizer::Caller;
use concord_node::config::Config;
use concord_node::{LocalNode, OpenError, OpenErrorKind};
use concord_raft::StopReason;
use concord_remote::socket::SocketLink;
use concord_remote::{Calls, Link as _};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::sync::{SetOnce, watch};
use tokio::time::{Instant, sleep, timeout_at};

use self::directory::Directory;
use super::remote::Remote;
use super::{Backend, Concord};
use crate::error::{Error, ErrorKind};
use crate::limits::SETUP_READY_TIMEOUT;
use crate::os;

/// The first pause between two searches for the owner. Each further one is twice as long, up to the limit.
const PAUSE_FIRST: Duration = Duration::from_millis(2);
const PAUSE_LAST: Duration = Duration::from_millis(40);
/// The pause after a failed takeover or a refusal, in which other guests can take the lock.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);
/// How long a command leaves the lock to programs, and how long a process that cannot own waits for one that can.
const PROGRAMS_FIRST: Duration = Duration::from_secs(1);
/// The shortest wait for an owner. It needs a second to replace a socket that was deleted.
const OPEN_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// The buffer between a guest and the node in its own process.
const PIPE_BYTES: usize = 64 << 10;

/// What opens a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// It stays the owner until it ends.
    Program,
    /// It creates no store, and owns a directory only until a program wants it.
    Command,
}

/// What all handles of a guest share. Dropping it ends the connection, but not a node that the guest has started.
#[derive(Debug)]
struct Guest {
    must_stop: watch::Sender<bool>,
    progress: Arc<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The node of a program that has taken the directory over.
    node: SetOnce<LocalNode>,
    ended: SetOnce<(StopReason, Result<(), Error>)>,
}

/// The guest behind the handles with one token.
#[derive(Debug)]
pub(super) struct GuestHandle {
    guest: Arc<Guest>,
    caller: Caller,
    /// The embedded handle for this caller, after a takeover.
    local: OnceLock<Concord>,
}

impl GuestHandle {
    pub(super) fn with_token(&self, token: &str) -> Self {
        Self {
            guest: Arc::clone(&self.guest),
            caller: Caller::showing(token),
            local: OnceLock::new(),
        }
    }

    /// Returns the embedded handle, once this process runs the node and that has all that `calls` has seen.
    pub(super) fn local(&self, calls: &Calls) -> Option<&Concord> {
        self.local.get().or_else(|| {
            let node = self.guest.progress.node.get()?;
            let local = || node.on_behalf_of(self.caller.clone()).into();
            (node.service().revision() >= calls.revision()).then(|| self.local.get_or_init(local))
        })
    }

    /// Ends the connection, or stops the node of this process.
    pub(super) async fn stop(&self) -> Result<(), Error> {
        self.guest.must_stop.send_replace(true);
        self.guest.progress.ended.wait().await.1.clone()
    }

    pub(super) async fn stopped(&self) -> StopReason {
        self.guest.progress.ended.wait().await.0.clone()
    }
}

/// # A shared data directory
impl Concord {
    /// Opens a directory for a command. It is a guest if a process runs, and otherwise runs the node until a program
    /// wants the directory. It creates no store, upgrades none, and never runs the member of a cluster.
    #[doc(hidden)]
    pub async fn open_for_command(mut config: Config) -> Result<Self, OpenError> {
        (config.allow_new_cluster, config.replace_damaged) = (false, false);
        config.keeps_machine_version = true;
        open_as(config.shared(), Role::Command).await
    }

    /// Returns whether this handle is a guest: another process runs the node of its shared directory. See
    /// [`Config::shared()`].
    pub fn is_guest(&self) -> bool {
        self.guest()
            .is_some_and(|it| it.guest.progress.node.get().is_none())
    }

    /// Waits until this process owns the directory, and returns the handle of its node: for interfaces.
    #[doc(hidden)]
    pub async fn into_owner(self) -> Self {
        match self.guest() {
            Some(it) => it.guest.progress.node.wait().await.clone().into(),
            None => self,
        }
    }

    pub(super) fn guest(&self) -> Option<&GuestHandle> {
        match &self.0 {
            Backend::Local(_) => None,
            Backend::Remote(remote) => remote.guest.as_deref().map(|guest| &**guest),
        }
    }
}

/// Opens a shared directory as its owner or as a guest.
pub(super) fn open(config: Config) -> BoxFuture<'static, Result<Concord, OpenError>> {
    open_as(config, Role::Program)
}

/// Boxed, so that it is compiled only in this crate.
#[inline(never)]
fn open_as(config: Config, role: Role) -> BoxFuture<'static, Result<Concord, OpenError>> {
    let has_own_thread = config.own_thread;
    let start = async move {
        if !os::HAS_SOCKETS {
            let what = "shared data directories, which need Linux or macOS";
            return Err(OpenError::Unsupported { what });
        }
        tokio::runtime::Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
        config.validate()?;
        let search = Search {
            directory: Directory::open(&config.data_dir, role)?,
            link: SocketLink::default(),
            config,
            role,
        };
        Ok(match search.first().await? {
            Found::Node(node) if role == Role::Program => node.into(),
            found @ (Found::Node(_) | Found::Owner(_)) => search.follow(found),
        })
    };
    match has_own_thread {
        true => concord_node::on_own_thread(start.boxed()).boxed(),
        false => start.boxed(),
    }
}

/// The search of one handle for the owner of its directory.
struct Search {
    directory: Directory,
    link: SocketLink,
    config: Config,
    role: Role,
}

enum Found {
    /// The connection to another process.
    Owner(os::Stream),
    /// This process has taken the lock.
    Node(LocalNode),
}

impl Search {
    /// Connects to the owner. Waits for as long as that is paused. An `Err` within is its refusal.
    async fn connect(&self) -> std::io::Result<Result<os::Stream, OpenError>> {
        self.link.set_peer(self.directory.describe_owner(None));
        let mut stream = os::connect(self.directory.path(), directory::SOCKET).await?;
        let process = os::peer(&stream).and_then(|(_, process)| process);
        self.link.set_peer(self.directory.describe_owner(process));
        let can_own = self.role == Role::Program && self.check_can_own().is_ok();
        let greeted = self.link.greet(&mut stream, can_own).await?;
        Ok(greeted.map(|()| stream).map_err(|refusal| {
            let kind = match refusal.kind() == ErrorKind::Unsupported {
                true => OpenErrorKind::NewerVersion,
                false => OpenErrorKind::InUse,
            };
            self.directory.error(kind, refusal.message())
        }))
    }

    fn check_can_own(&self) -> Result<(), OpenError> {
        self.directory.check_can_own(&self.config, self.role)
    }

    /// Opens the node, unless another process has the lock.
    async fn own(&self) -> Result<Option<LocalNode>, OpenError> {
        let Some(lock) = self.directory.lock()? else {
            return Ok(None);
        };
        match owner::open(&self.config, self.role, lock).await {
            // A failed first start leaves files, but no store. The user of a command cannot change this setting.
            Err(error) if self.role == Role::Command && error.to_string().contains("cluster.allow_new") => {
                Err(self.directory.no_store())
            }
            opened => opened.map(Some),
        }
    }

    /// Finds the owner, or becomes it, within a limited time.
    async fn first(&self) -> Result<Found, OpenError> {
        let (began, mut pause) = (Instant::now(), PAUSE_FIRST);
        let open_timeout = self.config.request_timeout.max(OPEN_TIMEOUT_MIN);
        let mut deadline = began + open_timeout;
        loop {
            let failure = match timeout_at(deadline, self.connect()).await {
                Ok(Ok(greeted)) => return greeted.map(Found::Owner),
                Ok(Err(failure)) => failure,
                Err(_) => {
                    let (owner, seconds) = (self.link.peer().unwrap_or_default(), open_timeout.as_secs());
                    let reason =
                        format!("{owner} has not answered for {seconds} s: resume or stop that process");
                    return Err(self.directory.error(OpenErrorKind::InUse, reason));
                }
            };
            match self.check_can_own() {
                Ok(()) => match self.own().await? {
                    Some(node) => return Ok(Found::Node(node)),
                    // It may replay a long log.
                    None if self.directory.is_starting() && began.elapsed() < SETUP_READY_TIMEOUT => {
                        deadline = Instant::now() + open_timeout;
                    }
                    None => {}
                },
                Err(unable) if began.elapsed() >= PROGRAMS_FIRST => return Err(unable),
                Err(_) => {}
            }
            if Instant::now() + 2 * PAUSE_LAST >= deadline {
                return Err(self.directory.unreachable(&failure));
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_LAST);
        }
    }

    /// Finds the next owner, or becomes it. `None`: the handle has ended. A node that has begun to open is not abandoned.
    async fn next(&self, must_stop: &mut watch::Receiver<bool>) -> Option<Found> {
        let (began, mut pause, mut reported) = (Instant::now(), PAUSE_FIRST, String::new());
        loop {
            let found = match unless_stopped(must_stop, self.connect()).await? {
                Ok(greeted) => greeted.map(|stream| Some(Found::Owner(stream))),
                Err(_) if self.role == Role::Command && began.elapsed() < PROGRAMS_FIRST => Ok(None),
                Err(_) => match self.check_can_own() {
                    Ok(()) => self.own().await.map(|node| node.map(Found::Node)),
                    Err(unable) => {
                        self.report(&unable, &mut reported);
                        Ok(None)
                    }
                },
            };
            pause = match found {
                Ok(Some(found)) => return Some(found),
                Ok(None) => (pause * 2).min(PAUSE_LAST),
                Err(error) => {
                    self.report(&error, &mut reported);
                    PAUSE_AFTER_FAILURE
                }
            };
            unless_stopped(must_stop, sleep(pause)).await?;
        }
    }

    /// Puts the reason for which this guest has no owner into the errors of its calls, and logs a new one.
    fn report(&self, error: &OpenError, reported: &mut String) {
        let reason = format!("{error:?}");
        self.link.set_peer(format!("the guest has no owner ({reason})"));
        if *reported != reason {
            tracing::warn!(%reason, "this guest has no owner, and waits for one");
            *reported = reason;
        }
    }

    /// Returns a handle whose calls go to each owner in turn.
    fn follow(self, found: Found) -> Concord {
        if let (Role::Program, Err(unable)) = (self.role, self.check_can_own()) {
            tracing::warn!(reason = %unable, "this process is a guest, and cannot take the directory over");
        }
        let name = self.directory.path().display().to_string();
        let calls = Calls::over_socket(self.link.clone(), name, self.config.request_timeout);
        let ((must_stop, stop), progress) = (watch::channel(false), Arc::<Progress>::default());
        let end = End(Arc::clone(&progress), calls.clone());
        concord_raft::tasks::spawn_alone(async move {
            let ended = self.run(found, stop, &end.0).await;
            end.1.close();
            drop(end.0.ended.set(ended));
        });
        let guest = GuestHandle {
            guest: Arc::new(Guest { must_stop, progress }),
            caller: Caller::Embedder,
            local: OnceLock::new(),
        };
        Concord(Backend::Remote(Remote::of_guest(calls, guest)))
    }

    async fn run(
        &self,
        mut found: Found,
        mut must_stop: watch::Receiver<bool>,
        progress: &Progress,
    ) -> (StopReason, Result<(), Error>) {
        loop {
            match found {
                Found::Owner(stream) => drop(unless_stopped(&mut must_stop, self.link.run(stream)).await),
                Found::Node(node) => {
                    let is_program = self.role == Role::Program;
                    if is_program {
                        tracing::info!(directory = %self.directory.path().display(), "this process is now the owner");
                        drop(progress.node.set(node.clone()));
                    }
                    let reason = unless_stopped(&mut must_stop, self.use_node(&node)).await;
                    if is_program && reason.is_none() && !*must_stop.borrow() {
                        // All handles were dropped. The node continues for its guests.
                        return (StopReason::Shutdown, Ok(()));
                    }
                    let stopped = node.shutdown().await;
                    if is_program || reason != Some(StopReason::Shutdown) {
                        return (reason.unwrap_or(StopReason::Shutdown), stopped);
                    }
                }
            }
            match self.next(&mut must_stop).await {
                Some(next) => found = next,
                None => return (StopReason::Shutdown, Ok(())),
            }
        }
    }

    /// Carries calls to the node of this process until it stops: those in flight, and the watches that are open.
    async fn use_node(&self, node: &LocalNode) -> StopReason {
        self.link.set_peer("the node of this process".to_owned());
        let carry = async {
            loop {
                let (mut near, far) = tokio::io::duplex(PIPE_BYTES);
                let (_open, closing) = watch::channel(false);
                let serve = connection::serve(node.clone(), far, Role::Program, closing);
                let call = async move {
                    if let Ok(Ok(())) = self.link.greet(&mut near, false).await {
                        self.link.run(near).await;
                    }
                };
                tokio::join!(serve, call);
            }
        };
        tokio::select! {
            biased;
            // The connection itself has no end.
            reason = owner::stopped(node) => reason,
            never = carry => never,
        }
    }
}

/// Ends the calls and the waits of a guest, also if the runtime drops its task.
struct End(Arc<Progress>, Calls);

impl Drop for End {
    fn drop(&mut self) {
        self.1.close();
        drop(self.0.ended.set((StopReason::RuntimeEnded, Ok(()))));
    }
}

/// Runs `work` until the flag is set or its sender is dropped.
async fn unless_stopped<T>(
    must_stop: &mut watch::Receiver<bool>,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        // No new work begins after a stop.
        _ = must_stop.wait_for(|must_stop| *must_stop) => None,
        done = work => Some(done),
    }
}
