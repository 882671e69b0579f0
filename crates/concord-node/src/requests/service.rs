//! The service of a node: authorizes, executes and reports the requests of all interfaces.
//!
//! It accepts only authorized requests, so an interface that omits the authorization does not compile. Not here:
//! parsing, which each interface does itself.

mod admit;
mod caching;
mod clock;
mod indexes;
mod leases;
mod login;
mod observe;
mod paths;
mod policy;
mod quota;
mod read_txn;
mod report;
mod restore;
mod settings;
mod size;
mod tenants;
mod uses;
mod write;

pub(crate) use self::size::budget_of;
pub use self::size::capacity_of as store_capacity;
pub use self::tenants::operations_left;
pub use crate::requests::authorizer::AuthorizedView;
use concord_core::opaque::Opaque;
pub use concord_core::options::ReadPlan;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use concord_auth::{AdminAction, Policy, Principal, Read, TokenHash, authorize};
use concord_core::command::Command;
use concord_core::ids::{NodeId, Revision};
use concord_core::record::PinnedRecord;
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::view::ReadView;
use concord_core::{Machine as _, Store};
use concord_raft::node::Node;
use concord_raft::ports::Entropy;
use concord_raft::tasks::spawn_alone;
use concord_raft::{NodeStatus, Published, ReadConsistency, ReadRequest, Views};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;
use zeroize::Zeroizing;

use self::login::Passwords;
use self::observe::{Kind, ObservedRead};
use self::read_txn::Gets;
use crate::backups::location::BackupPlace;
use crate::configuration::settings::{AuthMode, CompressionConfig};
use crate::error::{Error, ErrorKind};
use crate::memory::budget::Budget;
use crate::observability::metrics::Removals;
use crate::observability::metrics::{Requests, TenantRequests};
use crate::observability::slow_log::SlowLog;
use crate::observability::telemetry::Telemetry;
use crate::observability::trace::{self, Traces};
use crate::requests::authorizer::{Authorizer, Caller, Identified};
use crate::requests::compression::CompressionMode;
use crate::requests::disks::Disks;
use crate::requests::rates::ReadRates;
use crate::requests::watch::{self, Hub, WatchAccess, Watcher, WatcherStatus};
use crate::surroundings::Surroundings;
use concord_audit::{AdminRequest, Recorder, revision_of};

/// A published view that answers a read.
pub(crate) type Snapshot = Arc<Published<ReadView>>;

/// The settings of a service: see the fields of the same names in the configuration.
#[derive(Debug)]
pub(crate) struct ServiceConfig {
    pub(crate) auth: AuthMode,
    pub(crate) shared_leases: bool,
    pub(crate) bcrypt_cost: u32,
    pub(crate) value_bytes_max: usize,
    pub(crate) watches_max: usize,
    pub(crate) memory_bytes: Option<u64>,
    /// Whether the capacity in the state stays as it is, whatever the memory of this node.
    pub(crate) keeps_capacity: bool,
    /// Whether the node keeps the store within its own memory, also below the limit.
    pub(crate) guards_memory: bool,
    pub(crate) compression: CompressionConfig,
    pub(crate) slow_request: Option<Duration>,
    pub(crate) surroundings: Arc<dyn Surroundings>,
}

/// One node behind authentication and authorization.
pub struct Service {
    node: Opaque<Node<Store>>,
    views: Views<ReadView>,
    /// The last revision in the files of a node that only reads. The next owner gives later ones to other changes.
    pub(crate) stored_revision: std::sync::OnceLock<concord_core::ids::Revision>,
    budget: Budget,
    value_bytes_max: usize,
    compression: CompressionConfig,
    watches: Hub,
    audit: Recorder,
    requests: Requests,
    backups: BackupPlace,
    /// Locked while a task changes the directory of backups.
    backup_turn: Arc<tokio::sync::Mutex<()>>,
    /// Locked while this node drives a restore.
    restore_turn: tokio::sync::Mutex<()>,
    /// Locked while a change of the policy runs through this node.
    policy_changes: tokio::sync::Mutex<()>,
    removals: Removals,
    disks: Arc<Disks>,
    slow: SlowLog,
    authorizer: Arc<Authorizer>,
    /// The first token, while this node may still have to create it.
    pending_root: Receiver<Option<TokenHash>>,
    entropy: Arc<dyn Entropy>,
    passwords: Passwords,
    bcrypt_cost: u32,
    rates: ReadRates,
    tenants: TenantRequests,
    traces: Traces,
    telemetry: Telemetry,
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service")
            .field("views", &self.views)
            .finish_non_exhaustive()
    }
}

impl Service {
    pub(crate) fn new(
        node: Node<Store>,
        budget: Budget,
        config: &ServiceConfig,
        audit: Recorder,
        (traces, telemetry): (Traces, Telemetry),
        backups: BackupPlace,
        pending_root: Receiver<Option<TokenHash>>,
    ) -> Self {
        let disks = Arc::new(Disks::new());
        if !node.only_reads() {
            spawn_alone(size::report(
                node.clone(),
                budget.clone(),
                Arc::clone(&disks),
                config,
            ));
        }
        let views = node.views();
        let watches = Hub::new(
            views.clone(),
            node.stopped(),
            config.watches_max,
            telemetry.clone(),
        );
        Self {
            removals: Removals(node.removals()),
            node: node.into(),
            authorizer: Arc::new(Authorizer::new(
                views.clone(),
                config.auth,
                config.shared_leases,
                config.surroundings.clock(),
            )),
            pending_root,
            entropy: config.surroundings.entropy(),
            passwords: Passwords::new(),
            bcrypt_cost: config.bcrypt_cost,
            views,
            stored_revision: std::sync::OnceLock::new(),
            budget,
            value_bytes_max: config.value_bytes_max,
            compression: config.compression,
            watches,
            audit,
            requests: Requests::new(),
            backups,
            backup_turn: Arc::default(),
            restore_turn: tokio::sync::Mutex::new(()),
            policy_changes: tokio::sync::Mutex::new(()),
            disks,
            slow: SlowLog::new(config.slow_request),
            rates: ReadRates::new(),
            tenants: TenantRequests::default(),
            traces,
            telemetry,
        }
    }

    /// Returns the members that this node has removed automatically.
    pub(crate) const fn removals(&self) -> &Removals {
        &self.removals
    }

    /// Returns random bytes for an id or a secret.
    pub fn random<const SIZE: usize>(&self) -> Zeroizing<[u8; SIZE]> {
        let mut bytes = Zeroizing::new([0; SIZE]);
        self.entropy.fill(bytes.as_mut_slice());
        bytes
    }

    /// Returns the budget for work whose memory grows with the data.
    pub const fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Returns what this node knows about full disks.
    pub(crate) const fn disks(&self) -> &Arc<Disks> {
        &self.disks
    }

    /// Returns the log of slow requests.
    pub(crate) const fn slow(&self) -> &SlowLog {
        &self.slow
    }

    /// Returns the location of this node's backups.
    pub const fn backups(&self) -> &BackupPlace {
        &self.backups
    }

    /// Waits until no other task changes the directory of backups. The task itself keeps the result, because it
    /// continues after its caller has left.
    pub(crate) async fn backup_turn(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.backup_turn).lock_owned().await
    }

    /// Returns the consensus node, which does not authorize requests.
    pub fn node(&self) -> &Node<Store> {
        &self.node
    }

    /// Returns the revision that this node has applied. Every answer contains it.
    pub fn revision(&self) -> Revision {
        self.views.peek(|latest| latest.view.revision())
    }

    /// Returns the revision of the last write of a client. In later ones, keys have only expired.
    pub(crate) fn last_write(&self) -> Revision {
        Store::contents_of(&self.views.load().view).written
    }

    /// Returns whether the store rejects new data, as far as this node knows.
    pub fn is_store_full(&self) -> bool {
        self.views.peek(|latest| latest.view.size().is_full())
    }

    /// Returns whether this node has released its data to load a snapshot.
    pub(crate) fn is_loading_snapshot(&self) -> bool {
        self.views.peek(|latest| !Store::has_data(&latest.view))
    }

    /// Returns the record that this node has applied for a key, so that a recipe can find the key that it has written.
    pub fn own_key(&self, key: &[u8]) -> (Option<PinnedRecord>, Revision) {
        let latest = self.views.load();
        if !Store::has_data(&latest.view) {
            // While a snapshot is loaded, the node knows no more than an empty one.
            return (None, Revision::EMPTY);
        }
        (latest.view.get_pinned(key), latest.view.revision())
    }

    /// Returns whether a caller may make a read. Nothing is recorded, because the caller has not asked for it.
    #[doc(hidden)]
    pub fn permits(&self, caller: &Caller, request: &Read<'_>) -> bool {
        self.authorizer
            .authorize(caller, request, &self.views.load().view)
            .is_ok()
    }

    /// Checks that a caller may stop this node. It needs no quorum, because a node without one must be able to stop.
    ///
    /// # Errors
    ///
    /// `unauthorized`, or `forbidden` without the permission `admin`.
    #[doc(hidden)]
    pub fn check_may_stop(&self, caller: &Caller) -> Result<(), Error> {
        let action = AdminAction::ChangeMembers;
        self.views
            .peek(|latest| self.authorizer.authorize(caller, action, &latest.view).map(drop))
    }

    /// Authorizes a request and returns the latest view of this node, without waiting.
    pub fn view_now(&self, caller: &Caller, request: &Read<'_>) -> Result<AuthorizedView, Error> {
        let authorized = self.authorized(caller, request, self.views.load());
        self.finish_local_read(caller, request, authorized)
    }

    /// Returns the view for a plan if the caller may make the `request` for the subject. If a possibly stale view
    /// denies the request, a current view is checked once, so a new token works on every node immediately.
    pub async fn view<S>(
        &self,
        caller: &Caller,
        subject: S,
        request: fn(&S) -> Read<'_>,
        plan: &ReadPlan,
    ) -> Result<(S, AuthorizedView), Error> {
        let read = request(&subject);
        let mut observed = self.observe_read(caller, &read, plan.consistency);
        let outcome = self.wait_for_view(&mut observed, plan).await;
        let seen = observed.finish(outcome).await?;
        Ok((subject, seen))
    }

    async fn wait_for_view(
        &self,
        observed: &mut ObservedRead<'_>,
        plan: &ReadPlan,
    ) -> Result<AuthorizedView, Error> {
        let (caller, request, deadline) = (observed.caller, observed.read, observed.began + plan.timeout);
        let read = self.node.read(plan, deadline).await.map_err(Error::from);
        observed.waited(&read);
        let authorized = self.authorized(caller, request, read?);
        if plan.consistency == ReadConsistency::Eventual
            && let Err(refused) = &authorized
        {
            // Boxed, because this case is rare and its future would enlarge every read.
            return match Box::pin(self.view_after_refusal(caller, refused.clone(), deadline)).await {
                Ok(snapshot) => self.authorized(caller, request, snapshot),
                // The caller accepts what this node knows, and may go on with the keys that it may read.
                Err(_) if refused.kind() == ErrorKind::Forbidden => authorized,
                Err(outage) => Err(outage),
            };
        }
        authorized
    }

    /// Returns a current view to authorize a request again, after a possibly stale view has refused it.
    ///
    /// Fails with `refused` if no policy can change that. Without a current view it fails with the outage, because a
    /// client takes a refusal as final, and its token or role may be newer than the policy of this node.
    async fn view_after_refusal(
        &self,
        caller: &Caller,
        refused: Error,
        deadline: Instant,
    ) -> Result<Snapshot, Error> {
        if !is_refusal(&refused) || !caller.may_become_known() {
            return Err(refused);
        }
        let unread = match self.node.read(FRESH, deadline).await {
            Ok(snapshot) => return Ok(snapshot),
            Err(_) if matches!(caller, Caller::Anonymous) => return Err(refused),
            Err(unread) => self.error_for(caller, unread.into()),
        };
        if refused.kind() == ErrorKind::Unauthorized {
            return Err(self.undecided(unread));
        }
        let message = format!(
            "this node knows no permission for the request, and cannot ask the leader: {}",
            unread.message()
        );
        Err(unread.with_message(message))
    }

    /// Authenticates the caller, before any part of the request is processed.
    pub async fn authenticate(&self, caller: &Caller, timeout: Duration) -> Result<(), Error> {
        self.identify(caller, timeout).await.map(drop)
    }

    /// Returns the principal of a caller, before any part of the request is processed.
    async fn identify(&self, caller: &Caller, timeout: Duration) -> Result<Identified<'_>, Error> {
        let refused = match self
            .views
            .peek(|latest| self.authorizer.identify(caller, &latest.view))
        {
            Ok(principal) => return Ok(principal),
            Err(refused) => refused,
        };
        let known = if caller.may_become_known() {
            let deadline = Instant::now() + timeout;
            let is_pending =
                matches!(caller, Caller::Token(hash) if *self.pending_root.borrow() == Some(*hash));
            match self.node.read(FRESH, deadline).await {
                // Boxed, because its future would enlarge every request.
                Ok(_) if is_pending => Box::pin(self.identify_root(caller, deadline)).await,
                Ok(snapshot) => self.authorizer.identify(caller, &snapshot.view),
                Err(_) if matches!(caller, Caller::Anonymous) => Err(refused),
                Err(unread) => Err(self.undecided(self.error_for(caller, unread.into()))),
            }
        } else {
            Err(refused)
        };
        known.inspect_err(|refused| self.audit.turned_away(refused))
    }

    /// Returns the principal of a caller with the first token, after this node has decided whether to create it.
    async fn identify_root(&self, caller: &Caller, deadline: Instant) -> Result<Identified<'_>, Error> {
        let mut pending = self.pending_root.clone();
        let decided = tokio::time::timeout_at(deadline, pending.wait_for(Option::is_none));
        if decided.await.is_err() {
            return Err(Error::new(
                ErrorKind::NotReady,
                "the first token does not exist yet",
            ));
        }
        let read = self.node.read(FRESH, deadline).await;
        let snapshot = read.map_err(|unread| self.undecided(self.error_for(caller, unread.into())))?;
        self.authorizer.identify(caller, &snapshot.view)
    }

    /// Returns the error for credentials that this node does not know while it cannot ask the leader. They may be valid.
    fn undecided(&self, unread: Error) -> Error {
        let message = if self.node.status().cluster_id.is_none() {
            "this node belongs to no cluster yet, so it cannot check credentials: its log and `/ready` say why".to_owned()
        } else {
            format!(
                "this node does not know these credentials, and cannot ask the leader: {}",
                unread.message()
            )
        };
        unread.with_message(message)
    }

    /// Returns about how long ago this node last had all writes.
    ///
    /// # Errors
    ///
    /// `unauthorized`.
    #[doc(hidden)]
    pub fn staleness(&self, caller: &Caller) -> Result<Duration, Error> {
        let proposed = self.views.peek(|latest| {
            let principal = self.authorizer.identify(caller, &latest.view)?;
            authorize(&principal, Read::Whoami)?;
            Ok::<_, Error>(latest.view.now())
        })?;
        // A node that has not reached a leader since its start knows only when its last entry was proposed.
        let since_last_entry = || Duration::from_millis(self.authorizer.wall_clock().since(proposed).get());
        Ok(self.node.staleness().unwrap_or_else(since_last_entry))
    }

    /// Returns the recorder of the audit log.
    pub const fn audit(&self) -> &Recorder {
        &self.audit
    }

    /// Writes the audit line of a command that is rejected before it is proposed, because it would change nothing.
    /// Returns the reason.
    pub fn refuse(&self, caller: &Caller, command: &Command, reason: Error) -> Error {
        match self.audit.begin(|| self.identified(caller), command) {
            Ok(line) => line.finish_now(&Err::<(), _>(reason.clone()), |()| Revision::EMPTY),
            Err(unwritten) => return unwritten.into(),
        }
        reason
    }

    /// Authorizes a request, applies it once and reports the outcome. All writes of callers use this function, and
    /// so do transactions that only read.
    ///
    /// # Errors
    ///
    /// The rejection of the request, or the reason why it was not applied. Only `outcome_unknown` may have written.
    pub async fn perform(
        &self,
        caller: &Caller,
        request: impl Into<Request>,
        packing: CompressionMode,
        timeout: Duration,
    ) -> Result<Reply, Error> {
        let mut observed;
        // In a block, so that the future of this function reuses the memory of the write for the report.
        let outcome = {
            // Boxed, because each future on its way would have room for a copy.
            let mut request = Box::new(request.into());
            if let Some(gets) = Gets::of(&request) {
                // Boxed, because its future would enlarge every write.
                return Box::pin(self.read_txn(caller, request, gets, timeout)).await;
            }
            self.choose_lease_id(&mut request);
            observed = self.observe_write(caller, &request)?;
            let writing = pin!(self.write(caller, request, packing, observed.began + timeout));
            trace::within(observed.span.as_ref(), writing).await
        };
        observed.note(&outcome);
        observed.finish(outcome, revision_of).await
    }

    /// Authorizes a change of the cluster by the current policy of the whole cluster, makes the change and records the
    /// outcome. All changes of the cluster use this function.
    pub async fn administer<T>(
        &self,
        caller: &Caller,
        request: AdminRequest,
        timeout: Duration,
        change: impl AsyncFnOnce(Node<Store>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let observed = self.observe(caller, Kind::Administration(request.action), &request)?;
        if request.action != AdminAction::Backup {
            self.check_writable()?;
        }
        let outcome = match self.permit(caller, request.action, timeout).await {
            Ok(()) => change(self.node.clone()).await,
            Err(refused) => Err(refused),
        };
        observed.finish(outcome, |_| None).await
    }

    /// Does the same by the last policy that this node has applied, for the requests that must work without a quorum.
    pub(crate) async fn administer_without_quorum<T>(
        &self,
        caller: &Caller,
        request: AdminRequest,
        change: impl AsyncFnOnce(Node<Store>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let observed = self.observe(caller, Kind::Administration(request.action), &request)?;
        self.check_writable()?;
        // A new directory may replay a time at which a revoked token was still valid.
        let permitted = match caller.is_restricted() && !self.node.has_caught_up() {
            true => Err(Error::new(
                ErrorKind::NotReady,
                "this node has not caught up, so it cannot check a token: ask a node that has data. If there is none, look for \
                 the folder `damaged` in the data directories",
            )),
            false => self.views.peek(|latest| {
                self.authorizer
                    .authorize(caller, request.action, &latest.view)
                    .map(drop)
            }),
        };
        let outcome = match permitted {
            Ok(()) => change(self.node.clone()).await,
            Err(refused) => Err(refused),
        };
        observed.finish(outcome, |_| None).await
    }

    /// Rejects a change on a node that only reads its directory.
    fn check_writable(&self) -> Result<(), Error> {
        match self.node.only_reads() {
            true => Err(Error::new(
                ErrorKind::Unsupported,
                "no program runs, and this process only reads the data directory: start the program",
            )),
            false => Ok(()),
        }
    }

    /// Authorizes a change of the cluster.
    pub(crate) async fn permit(
        &self,
        caller: &Caller,
        action: AdminAction,
        timeout: Duration,
    ) -> Result<(), Error> {
        // A new directory may replay a time before tokens were required.
        let replays = !self.node.has_caught_up() && self.node.status().cluster_id.is_some();
        let snapshot = if caller.is_restricted() || (replays && caller.depends_on_policy()) {
            self.node.read(FRESH, Instant::now() + timeout).await?
        } else {
            self.known_to_require(caller, timeout).await
        };
        self.authorizer.authorize(caller, action, &snapshot.view)?;
        Ok(())
    }

    /// Returns the view that decides whether a caller without a token needs one. Without a leader, it is the last one
    /// that this node has, because such a caller may have to repair the cluster.
    async fn known_to_require(&self, caller: &Caller, timeout: Duration) -> Snapshot {
        let latest = self.views.load();
        if !caller.depends_on_policy() {
            return latest;
        }
        let deadline = Instant::now() + timeout.min(ANONYMOUS_CHECK_TIMEOUT);
        self.node.read(FRESH, deadline).await.unwrap_or(latest)
    }

    /// Returns the principal that a log line names, or `None` if the caller is unknown.
    fn who(&self, caller: &Caller) -> Option<Arc<Principal>> {
        self.views
            .peek(|latest| self.authorizer.principal(caller, &latest.view))
            .ok()
    }

    /// Returns the same for an audit line, as a short-lived value.
    fn identified(&self, caller: &Caller) -> Option<Identified<'_>> {
        match self.authorizer.fixed_principal(caller) {
            Some(principal) => Some(Identified::Fixed(principal)),
            None => self
                .views
                .peek(|latest| self.authorizer.identify(caller, &latest.view).ok()),
        }
    }

    /// Opens a watch for a caller who was authorized to do so.
    pub fn watch(&self, seen: &AuthorizedView, caller: Caller, plan: watch::Plan) -> Result<Watcher, Error> {
        let access = WatchAccess::new(&self.authorizer, caller, seen, &plan, self.audit.refusals());
        let access = access.counted(&self.watches, seen.view())?;
        Watcher::open(&self.watches, plan, access.recorded(&self.audit))
    }

    /// Returns the metrics of requests to this node.
    pub fn requests(&self) -> &Requests {
        &self.requests
    }

    /// Returns the open watches, for metrics.
    pub fn open_watches(&self) -> Vec<WatcherStatus> {
        self.watches.list()
    }

    /// Returns the open watches, if the caller may see the watches of others.
    pub fn watchers(&self, caller: &Caller) -> Result<Vec<WatcherStatus>, Error> {
        self.view_now(caller, &Read::ListWatches)?;
        Ok(self.watches.list())
    }

    /// Returns whether the task that routes changes runs.
    #[cfg(feature = "testing")]
    pub fn is_routing(&self) -> bool {
        self.watches.is_routing()
    }

    /// Waits until the node ends every watch because it stops. An interface then ends its other streams, too.
    pub fn watches_ended(&self) -> impl Future<Output = ()> + Send + use<> {
        self.watches.ended()
    }

    /// Ends every watch, so that no client waits for a node that stops.
    pub(crate) fn end_watches(&self) {
        self.watches.close();
    }

    /// Returns the status of the node, with the view by which the request was authorized.
    ///
    /// # Errors
    ///
    /// `forbidden`, if the caller lacks the right.
    pub fn status(&self, caller: &Caller) -> Result<(NodeStatus, AuthorizedView), Error> {
        let seen = self.view_now(caller, &Read::Status)?;
        let mut status = self.node.status();
        status
            .warnings
            .extend(size::warnings(seen.view(), self.budget.capacity()));
        let now = self.backups.clock.now();
        status.warnings.extend(self.disks.warnings(seen.view(), now));
        status.warnings.extend(self.audit.warning());
        let archive = self.backups.archive();
        status
            .warnings
            .extend(archive.and_then(|archive| archive.warning()));
        status.warnings.extend(self.openness(seen.view()));
        Ok((status, seen))
    }

    /// Returns a warning if the cluster has tokens, but this node, unlike others perhaps, needs none.
    fn openness(&self, view: &ReadView) -> Option<String> {
        let is_open = !self.authorizer.requires_tokens(view) && Policy::of(view).has_no_tokens() == Ok(false);
        is_open.then(|| {
            "this node requires no token, although the cluster has tokens: every client is an administrator \
             here (auth.mode)"
                .to_owned()
        })
    }
}

/// How long the change of the cluster by a caller without a token waits for the newest policy.
const ANONYMOUS_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A request for a view that is not stale.
const FRESH: ReadRequest = ReadRequest {
    consistency: ReadConsistency::Leader,
    min_revision: None,
};

/// Whether the policy caused this error, so that a newer policy could permit the request.
fn is_refusal(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Unauthorized | ErrorKind::Forbidden)
}

/// Returns bytes from the system's source of randomness.
pub fn random<const SIZE: usize>() -> Result<Zeroizing<[u8; SIZE]>, Error> {
    let mut bytes = Zeroizing::new([0; SIZE]);
    getrandom::fill(bytes.as_mut_slice())
        .map_err(|_| Error::new(ErrorKind::Unsupported, "the system provides no random bytes"))?;
    Ok(bytes)
}

fn number(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

/// Converts a node id from outside.
pub(crate) fn node_id(id: u64) -> Result<NodeId, Error> {
    if id == 0 {
        return Err(Error::invalid_request("node id must be 1 or more"));
    }
    Ok(NodeId::new(id))
}

/// Returns the same error as apply for a batch that is too large.
pub fn batch_too_large(count: usize) -> Error {
    Error::batch_too_large(count)
}
