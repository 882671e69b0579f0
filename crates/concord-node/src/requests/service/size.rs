//! The limit of the store's size: reports the capacity of this node, lets an operator set the limit, and warns.
//!
//! ```text
//!   memory of the process ──> capacity ──> log ──> state: the smallest capacity of a voter is the default limit
//! ```
//!
//! Not here: counting the size and rejecting requests, which apply does.

use std::sync::Arc;
use std::time::Duration;

use concord_audit::{Audited, Facts};
use concord_auth::{Action, Permissions, Place, Request};
use concord_core::facts::Space;
use concord_core::ids::NodeId;
use concord_core::limits::STORE_BYTES_MIN;
use concord_core::memory::{MemoryPlan, node_memory_bytes};
use concord_core::settings::{LimitChange, Settings};
use concord_core::view::{ReadView, StoreSize};
use concord_core::{Command, Machine as _, MachineVersion, Store};
use concord_raft::NodeStatus;
use concord_raft::node::Node;
use tokio::time::{Instant, sleep, timeout};

use super::observe::Kind;
use super::{FRESH, Service, ServiceConfig};
use crate::error::{Error, ErrorKind};
use crate::limits::REQUEST_TIMEOUT;
use crate::memory::budget::{Budget, OldView};
use crate::observability::metrics::Operation;
use crate::requests::authorizer::Caller;
use crate::requests::disks::Disks;
use crate::surroundings::Surroundings;

const MIB: u64 = 1 << 20;
/// How often a node compares the reported capacities with the voters.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a start waits until the state has the capacity of its only member.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest pause between two looks.
const PAUSE: Duration = Duration::from_millis(5);
/// The shortest pause between two looks at the size of the history.
const HISTORY_LOOK: Duration = Duration::from_millis(100);
/// How often a node reads the limits of its memory, which can change while it runs.
const MEASURE_EVERY: Duration = Duration::from_secs(10);

/// Returns the size of a store that fits into this memory.
pub fn capacity_of(memory_bytes: u64) -> u64 {
    MemoryPlan::of(memory_bytes).capacity_bytes
}

/// Returns a budget that follows the size of this node's store.
pub(crate) fn budget_of(node: &Node<Store>, config: &ServiceConfig) -> Budget {
    let views = node.views();
    let store_bytes = move || views.peek(|latest| Store::size_of(&latest.view)).unwrap_or(0);
    let budget = Budget::new(None, store_bytes);
    budget.set_guarded(config.guards_memory);
    // Before the node can be ready: one that is too small for a vote is not.
    measure(node, &budget, &*config.surroundings, config.memory_bytes);
    budget
}

/// Gives the node's memory to all that follow it: the stated one, or that of the system if it is less.
fn measure(node: &Node<Store>, budget: &Budget, around: &dyn Surroundings, stated: Option<u64>) {
    let bytes = node_memory_bytes(stated, around.memory_bytes());
    budget.set_memory(bytes);
    node.announce_memory(bytes);
    node.announce_capacity(budget.capacity());
}

/// Keeps the capacities in the state up to date, bounds the history and logs warnings, until the node stops.
pub(super) fn report(
    node: Node<Store>,
    budget: Budget,
    disks: Arc<Disks>,
    config: &ServiceConfig,
) -> impl Future<Output = ()> + use<> {
    let around = Arc::clone(&config.surroundings);
    let (stated, keeps_capacity) = (config.memory_bytes, config.keeps_capacity);
    async move {
        let mut stopped = node.stopped();
        tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => {}
            () = keep_reporting(&node, &budget, &*around, stated, keeps_capacity) => {}
            () = keep_history_small(&node, &budget) => {}
            () = disks.run(&node) => {}
            () = count_old_views(&node, &budget) => {}
        }
    }
}

/// Tells the budget what snapshots, checksums and backups keep.
async fn count_old_views(node: &Node<Store>, budget: &Budget) {
    let mut bytes = node.old_views_bytes();
    loop {
        budget.set_old_views(*bytes.borrow_and_update());
        if bytes.changed().await.is_err() {
            return;
        }
    }
}

/// Compacts the history that makes the store too large to fit twice.
///
/// Apply lets history fill the whole limit. A store with little data could then be neither restored nor replayed. The
/// leader compacts, and so does the voter that sets the limit, because the leader may run an older release.
async fn keep_history_small(node: &Node<Store>, budget: &Budget) {
    let (mut views, own) = (node.views(), node.status().node_id);
    loop {
        let due = views.peek(|latest| {
            let size = latest.view.size();
            let guarded = budget
                .guarded_capacity()
                .filter(|bytes| size.limit_bytes > Some(*bytes));
            let of_voter = size.limited_by.zip(size.limit_bytes);
            let (voter, limit) = guarded.map(|bytes| (own, bytes)).or(of_voter)?;
            let copyable = Some(MemoryPlan::copyable_of(limit)).filter(|bytes| *bytes < limit)?;
            Some((voter, latest.view.compaction_within(copyable)?))
        });
        if let Some((voter, revision)) = due {
            let status = node.status();
            if status.node_id == voter || status.leader == Some(status.node_id) {
                let request = concord_core::request::Request::from(Command::Compact { revision });
                // The next look repeats what has failed.
                drop(
                    node.propose(request.to_bytes(), Instant::now() + REQUEST_TIMEOUT)
                        .await,
                );
            }
        }
        sleep(HISTORY_LOOK).await;
        if due.is_none() {
            views.changed().await;
        }
    }
}

async fn keep_reporting(
    node: &Node<Store>,
    budget: &Budget,
    around: &dyn Surroundings,
    stated: Option<u64>,
    keeps_capacity: bool,
) {
    let (mut views, mut measured, mut level) = (node.views(), Instant::now(), Level::Low);
    let mut kept = None;
    loop {
        if measured.elapsed() >= MEASURE_EVERY {
            measure(node, budget, around, stated);
            measured = Instant::now();
        }
        let status = node.status();
        budget.set_members(status.members.len());
        let (is_supported, change) = {
            let view = &views.load().view;
            level = level.log_change(view);
            let is_supported = view.version().version >= MachineVersion::FOURTH;
            // I30, I35: a stand-in or a server reports its own capacity only if the store has none.
            kept = recorded_capacity(view, &status)
                .or(kept)
                .filter(|_| keeps_capacity);
            let capacity = kept.or(budget.capacity());
            (
                is_supported,
                is_supported
                    .then(|| correction(view, &status, capacity))
                    .flatten(),
            )
        };
        let is_settled = match change {
            Some(change) => {
                let proposed = node
                    .propose(change.to_bytes(), Instant::now() + REQUEST_TIMEOUT)
                    .await;
                tracing::debug!(
                    ?change,
                    is_done = proposed.is_ok(),
                    "reported the capacity of a voter"
                );
                false
            }
            // Without a leader, no correction is possible yet.
            None if status.leader.is_none() => false,
            None => is_supported && views.peek(|latest| latest.view.capacities().next().is_some()),
        };
        if is_settled || budget.capacity().is_none() {
            sleep(LOOK_EVERY).await;
        } else {
            // A new cluster gets its limit with its first entries.
            sleep(PAUSE).await;
            drop(timeout(LOOK_EVERY, views.changed()).await);
        }
    }
}

/// Returns the capacity that the state has for this node. A restored store has that of the node of its backup.
fn recorded_capacity(view: &ReadView, status: &NodeStatus) -> Option<u64> {
    let own = view.capacities().find(|(id, _)| *id == status.node_id);
    let smallest = view.capacities().map(|(_, bytes)| bytes).min();
    own.map(|(_, bytes)| bytes)
        .or(smallest.filter(|_| status.members.len() == 1))
}

/// Returns what this node must correct in the reported capacities. Each voter reports its own, and the leader removes
/// those of other nodes.
fn correction(view: &ReadView, status: &NodeStatus, bytes: Option<u64>) -> Option<LimitChange> {
    let is_voter = |node: NodeId| status.voters().any(|voter| voter.node_id == node);
    let (leader, own) = (status.leader?, status.node_id);
    let mut nodes = view.capacities().map(|(node, _)| node);
    let former = nodes.find(|node| leader == own && !is_voter(*node));
    let removal = former.map(|node| LimitChange::Capacity { node, bytes: None });
    let reported = view.capacities().find(|(node, _)| *node == own);
    let report = (is_voter(own) && reported.map(|(_, bytes)| bytes) != bytes)
        .then_some(LimitChange::Capacity { node: own, bytes });
    match status.members.len() == 1 {
        // A kill between the two must not leave a restored store without its capacity.
        true => report.or(removal),
        false => removal.or(report),
    }
}

/// How full the store is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Low,
    High,
    Full,
}

impl Level {
    fn of(size: &StoreSize) -> Self {
        match (size.is_full(), size.is_nearly_full()) {
            (true, _) => Self::Full,
            (false, true) => Self::High,
            (false, false) => Self::Low,
        }
    }

    /// Logs a change of the level, and returns the new level.
    fn log_change(self, view: &ReadView) -> Self {
        let size = view.size();
        let level = Self::of(&size);
        if level > self {
            tracing::warn!("{}", fullness(&size).unwrap_or_default());
        } else if self == Self::Full && level < self {
            tracing::info!("the store accepts new data again");
        }
        level
    }
}

fn fullness(size: &StoreSize) -> Option<String> {
    let state = match Level::of(size) {
        Level::Low => return None,
        Level::High => "the store is nearly full",
        Level::Full => "the store is full and rejects new data",
    };
    let remedy = match size.limited_by {
        Some(node) => format!("give node {node} and the other voters more memory"),
        None => "raise the limit with `concord cluster limit`".to_owned(),
    };
    let (data, limit) = (size.data_bytes / MIB, size.limit_bytes? / MIB);
    Some(format!(
        "{state}: its data takes {data} MiB, and its limit is {limit} MiB. Delete data, or {remedy}"
    ))
}

/// Returns the warnings about the size of the store, for the status.
pub(super) fn warnings(view: &ReadView, capacity: Option<u64>) -> impl Iterator<Item = String> {
    let size = view.size();
    // A default limit follows a voter by itself, so only data that already exists can be too much for it.
    let expected = size.limit_bytes.filter(|_| size.limited_by.is_none());
    let expected = expected.unwrap_or(0).max(size.data_bytes - size.data_bytes / 8);
    let shortage = capacity.filter(|capacity| expected > *capacity).map(|capacity| {
        format!(
            "the memory of this node is sufficient for a store of {} MiB, but the store or its limit is larger: the \
             node may run out of memory",
            capacity / MIB
        )
    });
    fullness(&size).into_iter().chain(shortage)
}

/// The request to set the limit. It is a change of the cluster's settings for rights, metrics and the audit log.
struct SetLimit(Option<u64>);

const CONFIGURE: Command = Command::Configure(Settings::INITIAL);

impl Request for SetLimit {
    fn action(&self) -> Action {
        Action::Configure
    }

    fn demands(&self, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
        CONFIGURE.demands(ask);
    }
}

impl Audited for SetLimit {
    fn facts(&self) -> Facts {
        let limit = self.0.map_or_else(|| "default".to_owned().into(), Into::into);
        vec![("store_limit_bytes", limit)]
    }
}

impl Service {
    /// Waits until the state has the capacity of the only member. A short run could otherwise end without it.
    pub(crate) async fn await_capacity(&self, keeps_capacity: bool) {
        let (status, mut views) = (self.node.status(), self.node.views());
        let Some(capacity) = self.budget.capacity().filter(|_| status.members.len() == 1) else {
            return;
        };
        let is_own = |(id, bytes)| id == status.node_id && (keeps_capacity || bytes == capacity);
        let is_settled = |view: &ReadView| {
            view.version().version < MachineVersion::FOURTH
                || (view.capacities().next().is_some() && view.capacities().all(is_own))
        };
        let settled =
            async { while !views.peek(|latest| is_settled(&latest.view)) && views.changed().await {} };
        drop(timeout(REPORT_TIMEOUT, settled).await);
    }

    /// I35: rejects new data that the limit of the store allows, but the memory of this server does not.
    pub(super) fn check_own_memory(&self, command: &Command) -> Result<(), Error> {
        let Some(capacity) = self.budget.guarded_capacity() else {
            return Ok(());
        };
        let size = self.views.peek(|latest| latest.view.size());
        let is_full = size.limit_bytes > Some(capacity) && size.data_bytes >= capacity && !size.is_full();
        if !is_full || command.facts().space != Space::Adds {
            return Ok(());
        }
        let message = format!(
            "the limit of the store is {} MiB, but the memory of this server holds only {} MiB: delete data, or run \
             `concord serve` with more memory, which replaces this server",
            size.limit_bytes.unwrap_or_default() / MIB,
            capacity / MIB
        );
        Err(Error::new(ErrorKind::Overloaded, message).with("reason", "server_memory".to_owned()))
    }

    /// Begins to count the memory of a view that `work` keeps while the store moves on.
    pub fn old_view(&self, work: &'static str, view: &ReadView) -> OldView {
        OldView::new(&self.budget, work, self.views.clone(), view)
    }

    /// Sets the limit of the store's size, and returns the size afterwards.
    pub(crate) async fn set_store_limit(
        &self,
        caller: &Caller,
        bytes: Option<u64>,
        timeout: Duration,
    ) -> Result<StoreSize, Error> {
        let observed = self.observe(
            caller,
            Kind::Write(Operation(CONFIGURE.facts().kind), None),
            &SetLimit(bytes),
        )?;
        let deadline = observed.began + timeout;
        let change = async {
            let fresh = self.node.read(FRESH, deadline).await?;
            self.authorizer.authorize(caller, SetLimit(bytes), &fresh.view)?;
            if bytes.is_some_and(|bytes| bytes < STORE_BYTES_MIN) {
                let message = format!("the limit of the store must be at least {STORE_BYTES_MIN} bytes");
                return Err(Error::invalid_request(message));
            }
            let request = LimitChange::Configure(bytes).to_bytes();
            self.node.propose(request, deadline).await?.into_result()?;
            // The limit is set, even if this node does not catch up in time.
            let after = self.node.read(FRESH, deadline).await;
            Ok(after.unwrap_or_else(|_| self.views.load()).view.size())
        };
        observed.finish(change.await, |_| None).await
    }
}
