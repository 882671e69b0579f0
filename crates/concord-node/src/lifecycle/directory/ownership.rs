//! Starts a node in a directory of this machine: with what the directory declares, and with the time since its last stop.
//!
//! Not here: keeping the record and the sign of the directory right while the node runs (`keeper`).

mod keeper;

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use concord_core::ids::Millis;
use concord_core::request::Request;
use concord_core::{Command, Store, Txn};
use concord_raft::os::OsClock;
use concord_raft::ports::{Clock as _, Disk};
use concord_raft::{Node, ReadConsistency, StopReason, StorageError};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::runtime::Handle;
use tokio::time::Instant;

use self::keeper::Keeper;
pub(super) use self::keeper::usage_of;
use super::backup_folder::{BackupFolder, CheckedDisk};
use super::choice::Choice;
use super::fence::{Fence, FencedDisk};
use super::locks::GuestLock;
use super::manifest::{self, Found};
use super::recorded::Folder;
use super::server::{self, ServerRecord};
use super::{LastOwner, Opener, Survey, presence, unused};
use crate::configuration::config::Config;
use crate::configuration::config::interface::Interface;
use crate::lifecycle::compose::{open_with, own_thread};
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::open_error::OpenError;
use crate::memory::files::FilesInMemory;
use crate::surroundings::{Surroundings, System};

/// How long a start waits for the entry that ends the leases of dead processes.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a start after a kill works off what is overdue, before it serves its first client.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens a node on this machine.
#[inline(never)]
pub fn open(mut config: Config) -> BoxFuture<'static, Result<LocalNode, OpenError>> {
    config.resolve_paths();
    open_as(config, None)
}

impl Survey {
    /// Opens the node of a shared directory with a further interface. The caller has the lock of the owner, and has checked
    /// [`Survey::to_own`].
    #[inline(never)]
    pub fn open(self, guests: Arc<dyn Interface>) -> BoxFuture<'static, Result<LocalNode, OpenError>> {
        let mut config = self.config;
        config.interfaces.push(guests);
        open_as(config, Some(self.choice))
    }
}

/// Without a `choice`, the settings are those of the process alone.
fn open_as(mut config: Config, choice: Option<Choice>) -> BoxFuture<'static, Result<LocalNode, OpenError>> {
    let has_own_thread = std::mem::take(&mut config.own_thread);
    let starting = start(config, choice).boxed();
    match has_own_thread {
        true => own_thread::run(starting).boxed(),
        false => starting,
    }
}

async fn start(config: Config, choice: Option<Choice>) -> Result<LocalNode, OpenError> {
    let runtime = Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
    config.validate()?;
    let was_killed = presence::read(&manifest::root_of(&config.data_dir)).is_some();
    let (mut config, choice) = match choice {
        Some(choice) => (config, choice),
        None => choose(config)?,
    };
    presence::check_other_views(&config.data_dir, true).await?;
    let removed = unused::remove_for(&config).boxed().await;
    removed.map_err(|error| name_owner(error, &config.data_dir))?;
    note_stop(&mut config);
    let base: Arc<dyn Surroundings> = match FilesInMemory::fit(&mut config) {
        Some(around) => Arc::new(around),
        None => Arc::new(System),
    };
    let ownership = Ownership(Arc::new(Keeper::new(&config, listens(&config), runtime)));
    let around = Guarded {
        base,
        keeper: Arc::downgrade(&ownership.0),
        fence: Arc::clone(&ownership.0.fence),
        backup_folder: ownership.0.backup_folder.clone(),
        has_backups_inside: has_backups_inside(&config),
    };
    let opened = open_with(config.clone(), Arc::new(around)).await;
    let node = opened.map_err(|error| name_owner(error, &config.data_dir))?;
    let (keeper, started) = (Arc::clone(&ownership.0), node.clone());
    *node.running().after_stop.lock() = Some(Box::new(move |node| ownership.end(node)));
    apply_time(node.service().node(), &config).await;
    // I37: a node with a listener runs for long. Any other may be that of a script.
    let may_be_brief = !listens(&config) && config.temporary.is_none();
    if may_be_brief {
        node.service()
            .await_capacity(config.run_mode.keeps_capacity)
            .await;
    }
    let has_no_client = config.run_mode.counts_downtime;
    // Without the runtime, the node has ended too.
    drop(tokio::task::spawn_blocking(move || keeper.begin(&started, &config, choice)).await);
    node.running()
        .finishes_overdue
        .store(may_be_brief, Ordering::Relaxed);
    if may_be_brief && was_killed && has_no_client {
        // This run may be killed as well, as the server in the container of a script is.
        drop(tokio::time::timeout(OVERDUE_TIMEOUT, node.finish_overdue()).await);
    }
    Ok(node)
}

/// Adds what the directory declares to the settings of a program that does not share it.
fn choose(own: Config) -> Result<(Config, Choice), OpenError> {
    let mut survey = Survey::of(&own, Opener::Program, LastOwner::default());
    if let Some(refusal) = survey.why_not_apply() {
        return Err(OpenError::Shared {
            directory: own.data_dir,
            kind: refusal.kind,
            reason: refusal.reason,
        });
    }
    // `concord start` keeps a relative path.
    survey.config.data_dir = own.data_dir;
    Ok((survey.config, survey.choice))
}

/// Makes the state show the time since the last stop, before the record is written and a client gets a lease.
async fn apply_time(node: &Node<Store>, config: &Config) {
    let (has_leases, is_ahead) = {
        let view = &node.published().view;
        (view.lease_count() > 0, view.now() > OsClock.now())
    };
    if (config.run_mode.counts_downtime && has_leases) || (is_ahead && !config.is_member()) {
        // A node that serves no client appends this entry when it does.
        drop(advance_clock(node).await);
    }
    if !listens(config) && !config.run_mode.counts_downtime {
        // The record must show that no earlier lease is left. A failure keeps the extension.
        let deadline = Instant::now() + CLOCK_TIMEOUT;
        drop(node.read(ReadConsistency::Leader, deadline).boxed().await);
    }
}

/// Tells a node how to treat the time since the last owner has ended.
pub(super) fn note_stop(config: &mut Config) {
    let found = Found::read(&manifest::root_of(&config.data_dir));
    if may_have_holders(config, &found) {
        config.run_mode.counts_downtime = false;
    }
    let ahead_ms = found.record().and_then(|record| record.clock_ahead_ms);
    config.run_mode.clock_ahead = Millis::new(ahead_ms.filter(|_| !config.is_member()).unwrap_or(0));
}

/// I36: returns whether a process that holds a lease may have outlived the last owner. Every owner asks this.
fn may_have_holders(config: &Config, found: &Found) -> bool {
    let has_remote_holders = match found.record() {
        Some(record) => record.has_remote_holders,
        // The settings of a command say nothing about the program.
        None => listens(config) || config.run_mode.stands_in,
    };
    has_remote_holders
        || config.is_member()
        || GuestLock::is_held(&config.data_dir)
        || server::has_invisible_clients(&config.data_dir)
}

/// Returns whether other machines can get leases from a node. The socket for guests is an interface too, and the only
/// port of `concord serve` is that of its metrics.
fn listens(config: &Config) -> bool {
    let has_listener = config.interfaces.len() > usize::from(config.shared) && !config.role().is_server();
    has_listener || config.is_member()
}

fn has_backups_inside(config: &Config) -> bool {
    let dir = config.backup.dir.as_deref();
    dir.is_none_or(|dir| !Folder::of(dir, &manifest::absolute(&config.data_dir)).is_outside())
}

/// Appends an entry without an effect of its own. What is due by its time expires.
pub(super) async fn advance_clock(node: &Node<Store>) -> Result<(), concord_raft::ProposeError> {
    let request = Request::from(Command::Txn(Txn::default())).to_bytes();
    node.advance_clock(request, Instant::now() + CLOCK_TIMEOUT)
        .boxed()
        .await
}

/// Says so if a command or a server is what keeps a program from its directory.
fn name_owner(error: OpenError, data_dir: &Path) -> OpenError {
    if !matches!(error, OpenError::Storage(StorageError::Locked { .. })) {
        return error;
    }
    let server = ServerRecord::running(data_dir);
    let (process, advice) = match presence::read(&manifest::root_of(data_dir)) {
        Some(owner) if server.is_some_and(|server| server.process == owner.process) => (
            owner.process,
            "`concord serve`: stop its clients, and run `concord serve --stop` on the directory",
        ),
        Some(owner) if owner.is_command => (
            owner.process,
            "a command with `--dir` or a stand-in: wait for its end, or stop it",
        ),
        Some(_) | None => return error,
    };
    let reason = format!(
        "process {process} has it open, which is {advice}. It shares the directory with a program that has \
         `Config::shared()` or CONCORD_SHARED=true"
    );
    presence::in_use(data_dir, reason)
}

/// The duties of a running node towards its directory. Dropping it ends them.
#[derive(Debug)]
struct Ownership(Arc<Keeper>);

impl Ownership {
    /// Records the end of a node that has stopped. Blocks.
    fn end(&self, node: &Node<Store>) {
        let reason = node.stopped().borrow().clone();
        let has_failed = !matches!(
            reason,
            None | Some(StopReason::Shutdown | StopReason::RuntimeEnded | StopReason::Restart { .. })
        );
        self.0.end(Some(node), !has_failed);
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        self.0.end(None, !std::thread::panicking());
    }
}

/// The machine of a node, with the fence before its data directory.
#[derive(Debug)]
struct Guarded {
    base: Arc<dyn Surroundings>,
    keeper: Weak<Keeper>,
    fence: Arc<Fence>,
    backup_folder: Option<Arc<BackupFolder>>,
    has_backups_inside: bool,
}

impl Surroundings for Guarded {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(FencedDisk {
            disk: self.base.disk(),
            fence: Arc::clone(&self.fence),
        })
    }

    fn backup_disk(&self) -> Arc<dyn Disk> {
        let disk = self.base.backup_disk();
        if self.has_backups_inside {
            let fence = Arc::clone(&self.fence);
            return Arc::new(FencedDisk { disk, fence });
        }
        match self.backup_folder.clone() {
            Some(folder) => Arc::new(CheckedDisk { disk, folder }),
            None => disk,
        }
    }

    fn archive_backlog_bytes(&self) -> u64 {
        self.base.archive_backlog_bytes()
    }

    fn memory_bytes(&self) -> Option<u64> {
        self.base.memory_bytes()
    }

    fn take_directory(&self) -> Result<(), String> {
        self.keeper.upgrade().map_or(Ok(()), |keeper| keeper.take())
    }
}
