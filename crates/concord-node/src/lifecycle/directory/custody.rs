//! Keeps the record and the sign of a directory right while a node of this process runs in it.
//!
//! It has a thread of its own, so that a program which blocks its runtime still answers other views.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use concord_core::request::Request;
use concord_core::{Command, Machine as _, Store, Txn};
use concord_raft::ports::Disk;
use concord_raft::{Node, ReadConsistency, StopReason, StorageError};
use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::fence::{Fence, FencedDisk};
use super::locks::GuestLock;
use super::needs::Needs;
use super::presence::{self, Finding, LOOK_INTERVAL, Presence};
use super::record::{self, Found, Record, Usage};
use crate::configuration::config::{Config, Role};
use crate::lifecycle::compose::{open_with, own_thread};
use crate::lifecycle::local::{LocalNode, WeakNode};
use crate::lifecycle::open_error::OpenError;
use crate::memory::files::FilesInMemory;
use crate::surroundings::{Surroundings, System};

/// The thread compares the record with the store at every this many looks.
const LOOKS_PER_REFRESH: u32 = 4;
/// The size of the store is recorded again when it has changed by this many bytes, and by a sixteenth.
const SIZE_STEP_BYTES: u64 = 1 << 20;
const STACK_BYTES: usize = 256 << 10;
/// How long a start waits for the entry that ends the leases of dead processes.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens a node on this machine.
#[inline(never)]
pub fn open(mut config: Config) -> BoxFuture<'static, Result<LocalNode, OpenError>> {
    let has_own_thread = std::mem::take(&mut config.own_thread);
    let starting = start(config).boxed();
    match has_own_thread {
        true => own_thread::run(starting).boxed(),
        false => starting,
    }
}

async fn start(mut config: Config) -> Result<LocalNode, OpenError> {
    let runtime = Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
    config.validate()?;
    presence::check_other_views(&config.data_dir, true).await?;
    let root = record::root_of(&config.data_dir);
    config.standing.counts_downtime = !may_have_holders(&config, &Found::read(&root));
    let base: Arc<dyn Surroundings> = match FilesInMemory::fit(&mut config) {
        Some(around) => Arc::new(around),
        None => Arc::new(System),
    };
    let custody = Custody(Arc::new(Keeper {
        data_dir: record::absolute(&config.data_dir),
        role: config.standing.role,
        listens: listens(&config),
        fence: Arc::new(Fence::new(config.is_on_demand)),
        node: OnceLock::new(),
        kept: Mutex::default(),
        runtime,
    }));
    let around = Guarded {
        base,
        keeper: Arc::downgrade(&custody.0),
        fence: Arc::clone(&custody.0.fence),
    };
    let opened = open_with(config.clone(), Arc::new(around)).await;
    let node = opened.map_err(|error| name_command(error, &config.data_dir))?;
    let (keeper, started) = (Arc::clone(&custody.0), node.clone());
    *node.running().after_stop.lock() = Some(Box::new(move |node| custody.end(node)));
    if config.standing.counts_downtime && node.service().node().published().view.lease_count() > 0 {
        // A node that serves no client appends this entry when it does.
        drop(advance_clock(node.service().node()).await);
    }
    if !keeper.listens && !config.standing.counts_downtime {
        // The record must show that no earlier lease is left before this process takes one. A failure keeps the extension.
        let deadline = Instant::now() + CLOCK_TIMEOUT;
        drop(
            node.service()
                .node()
                .read(ReadConsistency::Leader, deadline)
                .boxed()
                .await,
        );
    }
    // Without the runtime, the node has ended too.
    drop(tokio::task::spawn_blocking(move || keeper.begin(&started, &config)).await);
    Ok(node)
}

/// Returns whether a process that holds a lease may have outlived the last owner.
pub(super) fn may_have_holders(config: &Config, found: &Found) -> bool {
    let has_remote_holders = match found.record() {
        Some(record) => record.has_remote_holders,
        // The settings of a command say nothing about the program.
        None => listens(config) || config.standing.role != Role::Program,
    };
    let is_member = config.peers.is_some() || config.from_archive;
    has_remote_holders || is_member || config.standing.is_takeover || GuestLock::is_held(&config.data_dir)
}

/// Returns whether other machines can get leases from a node. The socket for guests is an interface too.
fn listens(config: &Config) -> bool {
    config.interfaces.len() > usize::from(config.shared) || config.peers.is_some() || config.from_archive
}

/// Appends an entry without an effect of its own. What is due by its time expires.
pub(super) async fn advance_clock(node: &Node<Store>) -> Result<(), concord_raft::ProposeError> {
    let request = Request::from(Command::Txn(Txn::default())).to_bytes();
    node.advance_clock(request, Instant::now() + CLOCK_TIMEOUT)
        .boxed()
        .await
}

/// Says so if a command is what keeps a program from its directory.
fn name_command(error: OpenError, data_dir: &Path) -> OpenError {
    let is_locked = matches!(error, OpenError::Storage(StorageError::Locked { .. }));
    match presence::read(&record::root_of(data_dir)).filter(|owner| is_locked && owner.is_command) {
        Some(owner) => presence::in_use(
            data_dir,
            format!(
                "process {} has it open, which is a command with `--dir` or a stand-in: wait for its end, or stop it. \
                 It hands the directory over to a program with `Config::shared()` or CONCORD_SHARED=true",
                owner.process
            ),
        ),
        None => error,
    }
}

/// The duties of a running node towards its directory. Dropping it ends them.
#[derive(Debug)]
struct Custody(Arc<Keeper>);

impl Custody {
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

impl Drop for Custody {
    fn drop(&mut self) {
        self.0.end(None, !std::thread::panicking());
    }
}

#[derive(Debug)]
struct Keeper {
    data_dir: PathBuf,
    role: Role,
    listens: bool,
    fence: Arc<Fence>,
    node: OnceLock<WeakNode>,
    /// `None` before the node runs, and after its end.
    kept: Mutex<Option<Kept>>,
    runtime: Handle,
}

#[derive(Debug)]
struct Kept {
    root: PathBuf,
    record: Record,
    /// What the file has. `None`: nothing usable.
    written: Option<Record>,
    has_warned: bool,
}

impl Keeper {
    /// Shows other views that a node runs, from the moment in which it has the lock.
    fn take(self: &Arc<Self>) -> Result<(), String> {
        if self.fence.presence.get().is_some() {
            return Ok(());
        }
        let presence = Presence::create(&self.data_dir, self.role == Role::Command)?;
        self.fence.presence.get_or_init(|| presence);
        self.fence.look();
        let (keeper, thread) = (Arc::downgrade(self), std::thread::Builder::new());
        let thread = thread.name("concord-dir".to_owned()).stack_size(STACK_BYTES);
        if let Err(error) = thread.spawn(move || run(&keeper)) {
            tracing::warn!(%error, "cannot start the thread that answers other mounts of the data directory");
        }
        Ok(())
    }

    /// Writes the record of a node that has started. Blocks.
    fn begin(&self, node: &LocalNode, config: &Config) {
        let root = record::root_of(&self.data_dir);
        let written = Found::read(&root).record().cloned();
        let mut record = written.clone().unwrap_or_default();
        record.has_remote_holders |= self.listens || (written.is_none() && self.role == Role::Command);
        if self.role != Role::Command {
            let own = Needs::of(config, node.service().backups().key_id());
            record.program = Some(match &record.program {
                Some(program) if self.role == Role::Guest => own.continuing(program),
                Some(program) => {
                    warn_of_dropped(&program.dropped_by(&own));
                    own
                }
                None => own,
            });
            record.is_running = true;
        }
        self.node.get_or_init(|| node.downgrade());
        let mut kept = self.kept.lock();
        let kept = kept.insert(Kept {
            root,
            record,
            written,
            has_warned: false,
        });
        self.refresh(kept, Some(node.service().node()));
    }

    /// Writes the record if it has changed. Blocks.
    fn refresh(&self, kept: &mut Kept, node: Option<&Node<Store>>) {
        if let Some(node) = node {
            if let Some(store) = usage_of(node).filter(|store| differs(*store, kept.record.store)) {
                kept.record.store = store;
            }
            let has_no_lease = node
                .read_now(ReadConsistency::Leader)
                .is_some_and(|it| it.view.lease_count() == 0);
            kept.record.has_remote_holders &= self.listens || !has_no_lease;
        }
        if let Some(needs) = kept
            .record
            .program
            .as_mut()
            .filter(|needs| needs.here(&self.data_dir).is_original)
        {
            needs.find_folders();
        }
        if kept.written.as_ref() == Some(&kept.record) {
            return;
        }
        let is_own = match self.fence.look() {
            Finding::Unchanged | Finding::Asked => true,
            Finding::Missing => self.fence.presence.get().is_some_and(Presence::has_directory),
            Finding::Replaced | Finding::TakenOver => false,
        };
        match is_own.then(|| kept.record.write(&kept.root)) {
            Some(Ok(())) => kept.written = Some(kept.record.clone()),
            Some(Err(error)) if !std::mem::replace(&mut kept.has_warned, true) => {
                tracing::warn!(%error, "cannot write {}: trying again", record::NAME);
            }
            Some(Err(_)) | None => {}
        }
    }

    fn end(&self, node: Option<&Node<Store>>, is_orderly: bool) {
        if let Some(mut kept) = self.kept.lock().take() {
            kept.record.is_running &= self.role == Role::Command || !is_orderly;
            self.refresh(&mut kept, node);
        }
        if let Some(presence) = self.fence.presence.get() {
            presence.remove();
        }
    }

    /// Stops a node whose directory another view has taken over: its next write fails.
    fn stop_node(&self) {
        if let Some(node) = self.node.get().and_then(WeakNode::upgrade) {
            let node = node.service().node().clone();
            self.runtime
                .spawn(async move { drop(advance_clock(&node).await) });
        }
    }
}

/// Answers other views and refreshes the record, until the node is dropped.
fn run(keeper: &Weak<Keeper>) {
    for look in (0..LOOKS_PER_REFRESH).rev().cycle() {
        // tidy-allow(sleep): no system reports a change that another mount has made
        std::thread::sleep(LOOK_INTERVAL);
        let Some(keeper) = keeper.upgrade() else { return };
        if keeper.fence.look() == Finding::TakenOver {
            keeper.stop_node();
        } else if look == 0 {
            let node = keeper.node.get().and_then(WeakNode::upgrade);
            // The last handle must not be dropped under the lock, which the end of its node takes.
            let node = node.map(|node| node.service().node().clone());
            if let Some(kept) = keeper.kept.lock().as_mut() {
                keeper.refresh(kept, node.as_ref());
            }
        }
    }
}

/// Returns the figures of a node, unless it has released its state.
pub(super) fn usage_of(node: &Node<Store>) -> Option<Usage> {
    let latest = node.published();
    let size = latest.view.size();
    Store::has_data(&latest.view).then(|| Usage {
        data_bytes: size.data_bytes,
        history_bytes: size.history_bytes,
        members: node.status().members.len(),
    })
}

fn differs(now: Usage, recorded: Usage) -> bool {
    let differs = |now: u64, recorded: u64| now.abs_diff(recorded) > SIZE_STEP_BYTES.max(recorded / 16);
    now.members != recorded.members
        || differs(now.data_bytes, recorded.data_bytes)
        || differs(now.history_bytes, recorded.history_bytes)
}

fn warn_of_dropped(settings: &[&str]) {
    if !settings.is_empty() {
        tracing::warn!(
            "this start turns off what the last program of this data directory had: {}. If this process is not that \
             program, open the directory with `Config::stand_in()`",
            settings.join(", ")
        );
    }
}

/// The machine of a node, with the fence before its data directory.
#[derive(Debug)]
struct Guarded {
    base: Arc<dyn Surroundings>,
    keeper: Weak<Keeper>,
    fence: Arc<Fence>,
}

impl Surroundings for Guarded {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(FencedDisk {
            disk: self.base.disk(),
            fence: Arc::clone(&self.fence),
        })
    }

    fn backup_disk(&self) -> Arc<dyn Disk> {
        self.base.backup_disk()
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
