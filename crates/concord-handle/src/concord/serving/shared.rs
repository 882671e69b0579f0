//! Many processes on one data directory: one owns it and runs the node, and the others are its guests (ADR 143).
//!
//! ```text
//!   open ─▶ connect ── greeted ──▶ guest ── the connection ends ─┐
//!              ▲  └─ failed ─▶ lock ── taken ─▶ open the node ─▶ owner
//!              └──── held ──────┘ ◀──────────────────────────────┘
//! ```
//!
//! Only the lock decides who owns the directory. A command that only reads takes none, and loads the store itself. Not
//! here: whether a process may own or read (`concord_node::directory`), and retries and the ids that make a write apply
//! once, which are those of every remote handle.

mod client;
mod command;
mod connection;
mod directory;
mod discovery;
mod follow;
mod owner;
mod second;
mod stamps;
#[cfg(test)]
mod tests;
mod upload;

use std::sync::{Arc, OnceLock};

use concord_node::authorizer::Caller;
use concord_node::config::Config;
use concord_node::directory::{Opener, Role};
use concord_node::{LocalNode, OpenError};
use concord_raft::StopReason;
use concord_remote::Calls;
use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use tokio::sync::{SetOnce, watch};

use self::client::Client;
pub use self::client::{StartServer, ask_server_to_stay};
pub use self::command::{Opened, check_server, forget_cluster, note_restore, stands_in, survey};
use self::directory::Directory;
use self::discovery::{Discovery, Found};
use self::stamps::Cache;
pub(in crate::concord) use self::stamps::Issuer;
pub use self::upload::GuestUpload;
pub(in crate::concord) use self::upload::path_of_upload;
use crate::concord::{Backend, Concord};
use crate::error::Error;
use crate::os;

/// What all handles of a guest share. Dropping it ends the connection, but not a node that the guest has started.
#[derive(Debug)]
struct Guest {
    must_stop: watch::Sender<bool>,
    progress: Arc<Progress>,
}

#[derive(Debug)]
struct Progress {
    /// The node of a program that has taken the directory over.
    node: SetOnce<LocalNode>,
    /// The node of a command, while it owns the directory.
    interim_node: Mutex<Option<LocalNode>>,
    ended: SetOnce<(StopReason, Result<(), Error>)>,
    cache: Cache,
}

impl Progress {
    fn new(directory: &Directory) -> Self {
        Self {
            node: SetOnce::new(),
            interim_node: Mutex::default(),
            ended: SetOnce::new(),
            cache: Cache::new(directory.path()),
        }
    }
}

/// The guest behind the handles with one token.
#[derive(Debug)]
pub(in crate::concord) struct GuestHandle {
    guest: Arc<Guest>,
    caller: Caller,
    /// The embedded handle for this caller, after a takeover.
    local: OnceLock<Concord>,
}

impl GuestHandle {
    pub(in crate::concord) fn with_token(&self, token: &str) -> Self {
        Self {
            guest: Arc::clone(&self.guest),
            caller: Caller::showing(token),
            local: OnceLock::new(),
        }
    }

    /// Returns whether these handles have the rights of a token.
    pub(in crate::concord) const fn is_restricted(&self) -> bool {
        self.caller.is_restricted()
    }

    /// Returns the embedded handle, once this process runs the node and that has all that `calls` has seen.
    pub(in crate::concord) fn local(&self, calls: &Calls) -> Option<&Concord> {
        self.local.get().or_else(|| {
            let node = self.guest.progress.node.get()?;
            let local = || node.on_behalf_of(self.caller.clone()).into();
            (node.service().revision() >= calls.revision()).then(|| self.local.get_or_init(local))
        })
    }

    /// Ends the connection, or stops the node of this process.
    pub(in crate::concord) async fn stop(&self) -> Result<(), Error> {
        self.guest.must_stop.send_replace(true);
        self.guest.progress.ended.wait().await.1.clone()
    }

    pub(in crate::concord) async fn stopped(&self) -> StopReason {
        self.guest.progress.ended.wait().await.0.clone()
    }
}

/// # A shared data directory
impl Concord {
    /// Opens a directory for a command. It is a guest if a process runs. Otherwise a command that writes runs the node
    /// until a program wants the directory. It creates no store, upgrades none, and never runs the member of a cluster.
    /// A command that only reads changes no file.
    #[doc(hidden)]
    pub async fn open_as(config: Config, opener: Opener) -> Result<Opened, OpenError> {
        open_as(config.shared(), opener, None).await
    }

    /// Does the same, but never runs the node of a directory that `concord serve` serves. It starts that server instead.
    #[doc(hidden)]
    pub async fn open_as_client(
        config: Config,
        opener: Opener,
        start: StartServer,
    ) -> Result<Opened, OpenError> {
        open_as(config.shared(), opener, Some(Client::new(start))).await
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

    /// Returns the handle of the node that a stand-in runs at this moment. Its calls are faster than those of this handle,
    /// but fail with `shutting_down` when a program takes the directory.
    #[doc(hidden)]
    pub fn interim_node(&self) -> Option<Self> {
        let handle = self.guest()?;
        let node = handle
            .guest
            .progress
            .interim_node
            .lock()
            .as_ref()?
            .on_behalf_of(handle.caller.clone());
        (node.service().revision() >= self.revision()).then(|| node.into())
    }

    /// Returns the node that this process runs at this moment, as the program or as a stand-in.
    #[doc(hidden)]
    pub fn running_node(&self) -> Option<LocalNode> {
        let interim = || self.guest()?.guest.progress.interim_node.lock().clone();
        self.node().ok().cloned().or_else(interim)
    }

    pub(in crate::concord) fn guest(&self) -> Option<&GuestHandle> {
        match &self.0 {
            Backend::Local(_) => None,
            Backend::Remote(remote) => remote.guest.as_deref().map(|guest| &**guest),
        }
    }
}

/// Opens a shared directory as its owner or as a guest.
pub(in crate::concord) fn open(config: Config) -> BoxFuture<'static, Result<Concord, OpenError>> {
    let is_stand_in = Role::of(&config, Opener::Program) == Role::StandIn;
    let opener = match is_stand_in || stands_in(&config) {
        true => Opener::Command,
        false => Opener::Program,
    };
    open_as(config, opener, None).map(|opened| Ok(opened?.db)).boxed()
}

/// Boxed, so that it is compiled only in this crate.
#[inline(never)]
fn open_as(
    mut config: Config,
    opener: Opener,
    client: Option<Client>,
) -> BoxFuture<'static, Result<Opened, OpenError>> {
    // A guest may take the directory over much later.
    config.resolve_paths();
    let has_own_thread = config.own_thread;
    let start = async move {
        if !os::HAS_SOCKETS {
            let what = "shared data directories, which need Linux or macOS";
            return Err(OpenError::Unsupported { what });
        }
        tokio::runtime::Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
        let is_stand_in = Role::of(&config, opener) == Role::StandIn;
        let directory = match Directory::find(&config) {
            found if opener.is_command() && (found.is_ok() || !is_stand_in) => found?,
            Ok(_) | Err(_) => {
                config.validate()?;
                Directory::create(&config.data_dir)?
            }
        };
        let discovery = Discovery::new(directory.clone(), config, opener, client);
        discovery.start_server().await?;
        let found = discovery.first().await?;
        let server = discovery.client.as_ref().and_then(Client::reached);
        let (program, mut notes) = (directory.program_state(&found), Vec::new());
        match &found {
            Found::Reader(_, _, survey) => notes = survey.reader_notes(),
            Found::Owner(_) => discovery.report_lacking().await,
            Found::Node(_) => {}
        }
        let describes_node = matches!(opener, Opener::Inspect | Opener::Health);
        notes.extend(directory.openness().filter(|_| describes_node));
        let is_reader = matches!(found, Found::Reader(..));
        let db = match found {
            Found::Node(node) if !opener.is_command() => node.into(),
            found @ (Found::Node(_) | Found::Owner(_) | Found::Reader(..)) => discovery.follow(found),
        };
        Ok(Opened {
            db,
            program,
            is_reader,
            server,
            notes,
        })
    };
    match has_own_thread {
        true => concord_node::on_own_thread(start.boxed()).boxed(),
        false => start.boxed(),
    }
}

/// Ends the calls and the waits of a guest, also if the runtime drops its task.
struct End(Arc<Progress>, Calls);

impl Drop for End {
    fn drop(&mut self) {
        self.1.close();
        self.0.cache.release();
        self.0.interim_node.lock().take();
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
