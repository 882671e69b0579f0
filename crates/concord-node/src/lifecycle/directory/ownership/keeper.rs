//! Keeps the record and the sign of a directory right while a node of this process runs in it.
//!
//! It has a thread of its own, so that a program which blocks its runtime still answers other views.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use concord_core::memory::MemoryPlan;
use concord_core::{Machine as _, Store};
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;
use concord_raft::{Node, ReadConsistency};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::advance_clock;
use crate::configuration::config::Config;
use crate::lifecycle::client_writes::has_writes;
use crate::lifecycle::directory::applied::Applied;
use crate::lifecycle::directory::backup_folder::BackupFolder;
use crate::lifecycle::directory::choice::Choice;
use crate::lifecycle::directory::fence::Fence;
use crate::lifecycle::directory::guests::GuestDeclaration;
use crate::lifecycle::directory::manifest::{self, Found, Manifest, Usage};
use crate::lifecycle::directory::presence::{Finding, LOOK_INTERVAL, Presence};
use crate::lifecycle::directory::recorded::{ProgramSettings, memory_of};
use crate::lifecycle::directory::{Role, server};
use crate::lifecycle::local::{LocalNode, WeakNode};

/// The thread compares the record with the store at every this many looks.
const LOOKS_PER_REFRESH: u32 = 4;
/// The size of the store is recorded again when it has changed by this many bytes, and by a sixteenth.
const SIZE_STEP_BYTES: u64 = 1 << 20;
/// The lead of the replicated clock is recorded from this size on, and again when it has changed by half of it.
const CLOCK_STEP_MS: u64 = 1_000;
const STACK_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct Keeper {
    data_dir: PathBuf,
    is_command: bool,
    is_member: bool,
    listens: bool,
    /// The memory of this process, if it is `concord serve`.
    server_memory_bytes: Option<u64>,
    pub(super) fence: Arc<Fence>,
    pub(super) backup_folder: Option<Arc<BackupFolder>>,
    node: OnceLock<WeakNode>,
    /// `None` before the node runs, and after its end.
    kept: Mutex<Option<Kept>>,
    runtime: Handle,
}

#[derive(Debug)]
struct Kept {
    root: PathBuf,
    record: Manifest,
    /// What the file has. `None`: nothing usable.
    written: Option<Manifest>,
    has_warned: bool,
    /// Whether a server has left its socket for clients that hold no lock.
    has_old_socket: bool,
}

impl Keeper {
    pub(super) fn new(config: &Config, listens: bool, runtime: Handle) -> Self {
        let is_server = config.role().is_server();
        Self {
            data_dir: manifest::absolute(&config.data_dir),
            is_command: config.run_mode.stands_in,
            is_member: config.is_member(),
            listens,
            server_memory_bytes: is_server.then(|| memory_of(config)).flatten(),
            fence: Arc::new(Fence::new(is_server)),
            backup_folder: BackupFolder::of(config).map(Arc::new),
            node: OnceLock::new(),
            kept: Mutex::default(),
            runtime,
        }
    }

    /// Shows other views that a node runs, from the moment in which it has the lock.
    pub(super) fn take(self: &Arc<Self>) -> Result<(), String> {
        if self.fence.presence.get().is_some() {
            return Ok(());
        }
        let presence = Presence::create(&self.data_dir, self.is_command)?;
        self.fence.presence.get_or_init(|| presence);
        crate::lifecycle::directory::stamps::invalidate(&self.data_dir);
        self.fence.look();
        let (keeper, thread) = (Arc::downgrade(self), std::thread::Builder::new());
        let thread = thread.name("concord-dir".to_owned()).stack_size(STACK_BYTES);
        if let Err(error) = thread.spawn(move || run(&keeper)) {
            tracing::warn!(%error, "cannot start the thread that answers other mounts of the data directory");
        }
        Ok(())
    }

    /// Writes the record of a node that has started. Blocks.
    pub(super) fn begin(&self, node: &LocalNode, config: &Config, choice: Choice) {
        let root = manifest::root_of(&self.data_dir);
        // Release 0.12 would take an outdated copy of `concord.toml` from this file. Most directories do not have it.
        drop(std::fs::remove_file(self.data_dir.join("declared.json")));
        GuestDeclaration::remove_ended(&self.data_dir);
        let found = Found::read(&root);
        let written = found.record().cloned();
        let mut record = written.clone().unwrap_or_default();
        record.has_remote_holders |= self.listens || (written.is_none() && self.is_command);
        record.program = choice.program(
            config,
            node.service().backups().key_id(),
            found.program(),
            &self.data_dir,
        );
        record.is_running |= !self.is_command;
        if let (Some(earlier), Some(program)) = (found.program(), &record.program) {
            warn_of_dropped(&earlier.dropped_by(program));
        }
        choice.log_continued();
        let applied = Applied::new(config, choice, self.backup_folder.clone());
        self.node.get_or_init(|| node.downgrade());
        let mut kept = self.kept.lock();
        let kept = kept.insert(Kept {
            root,
            record,
            written,
            has_warned: false,
            has_old_socket: !config.role().is_server() && server::has_invisible_clients(&self.data_dir),
        });
        self.refresh(kept, Some(node.service().node()));
        for problem in applied.problems(None).into_iter().flatten() {
            tracing::warn!("{}: {}", problem.message, problem.advice);
        }
        applied.show_to(node);
    }

    fn follow_store(&self, kept: &mut Kept, node: &Node<Store>) {
        let record = &mut kept.record;
        let has_no_lease = node
            .read_now(ReadConsistency::Leader)
            .is_some_and(|it| it.view.lease_count() == 0);
        record.has_remote_holders &= self.listens || !has_no_lease;
        if has_no_lease && std::mem::take(&mut kept.has_old_socket) {
            server::forget_clients(&self.data_dir);
        }
        let Some(store) = usage_of(node) else { return };
        if differs(store, record.store) {
            record.store = store;
        }
        let ahead_ms = clock_ahead_ms(node).filter(|_| !self.is_member);
        if ahead_ms.unwrap_or(0).abs_diff(record.clock_ahead_ms.unwrap_or(0)) > CLOCK_STEP_MS / 2 {
            record.clock_ahead_ms = ahead_ms;
        }
        let Some(program) = &mut record.program else {
            return;
        };
        record.is_used = program.is_of_script() && (record.is_used || has_writes(&node.published().view));
        // A store with a higher limit has outgrown the server that has created it, which must not load it any more.
        let is_outgrown = |bytes| store.data_bytes > MemoryPlan::of(bytes).stores_bytes;
        if program.role() == Role::Server && program.memory_bytes.is_some_and(is_outgrown) {
            program.memory_bytes = program.memory_bytes.max(self.server_memory_bytes);
        }
    }

    fn follow_folders(&self, program: &mut ProgramSettings) {
        // The record of a copy keeps the folders of its original.
        if !program.is_of(&self.data_dir) {
            return;
        }
        // A node records the folder of its backups, and not whatever it finds at that path.
        if let Some(known) = self.backup_folder.as_deref().map(BackupFolder::known)
            && let Some(recorded) = program.backup_folder()
            && recorded.path == known.path
        {
            *recorded = known;
        }
        program.find_folders();
    }

    /// Writes the record if it has changed. Blocks.
    fn refresh(&self, kept: &mut Kept, node: Option<&Node<Store>>) {
        if let Some(node) = node {
            self.follow_store(kept, node);
        }
        if let Some(program) = &mut kept.record.program {
            self.follow_folders(program);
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
                tracing::warn!(%error, "cannot write {}: trying again", manifest::NAME);
            }
            Some(Err(_)) | None => {}
        }
    }

    pub(super) fn end(&self, node: Option<&Node<Store>>, is_orderly: bool) {
        if let Some(mut kept) = self.kept.lock().take() {
            kept.record.is_running &= self.is_command || !is_orderly;
            self.refresh(&mut kept, node);
        }
        self.fence.leave();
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

/// Returns how far the replicated clock is ahead of the wall clock, if that is far.
fn clock_ahead_ms(node: &Node<Store>) -> Option<u64> {
    let views = node.views();
    let (shown, age) = (views.peek(|latest| latest.view.now()), views.clock_age());
    let present_ms = shown.get().saturating_add(u64::try_from(age.as_millis()).ok()?);
    Some(present_ms.saturating_sub(OsClock.now().get())).filter(|ahead| *ahead > CLOCK_STEP_MS)
}

/// Returns the figures of a node, unless it has released its state.
pub(in crate::lifecycle::directory) fn usage_of(node: &Node<Store>) -> Option<Usage> {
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
            "this start turns off what the last program of this data directory had: {}",
            settings.join(", ")
        );
    }
}
