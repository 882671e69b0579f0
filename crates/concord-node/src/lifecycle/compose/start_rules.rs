//! Gives the settings of a node to the life cycle of `concord-raft`, which alone decides how the node gets its cluster.

use std::sync::Arc;
use std::time::Duration;

use concord_auth::Policy;
use concord_core::Store;
use concord_core::ids::NodeId;
use concord_net::gossip::Gossip;
use concord_raft::config::StartRules;
use concord_raft::offline::SurvivorFacts;
use concord_raft::{Node, StartError, StartMode, StopReason};
use futures::future::{BoxFuture, FutureExt as _};

use crate::configuration::config::{AuthMode, Config, ConfigError, Start, peer_tls};
use crate::lifecycle::client_writes::has_writes;
use crate::lifecycle::local::running::Running;
use crate::surroundings::{Step, Surroundings};

/// How long a node waits after a rejection before it tries again.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);

pub(super) fn rules(config: &Config) -> StartRules {
    let mut rules = StartRules::default();
    rules.forms_no_cluster = config.allow_new_cluster == Some(false);
    rules.keeps_machine_version = config.keeps_machine_version;
    rules.counts_downtime = config.run_mode.counts_downtime;
    rules.clock_ahead = config.run_mode.clock_ahead;
    rules.only_reads = config.run_mode.only_reads;
    rules.stated_sizes = Some(config.stated_sizes());
    rules.cluster_name.clone_from(&config.cluster_name);
    (rules.from_archive, rules.takeover_after) = (config.from_archive, config.takeover_after);
    rules.close_timeout = config.close_timeout;
    let Some(peers) = &config.peers else { return rules };
    rules.rejoins = config.wanted_voters().is_some() && !peers.members_only;
    rules.founders = peers.founders.or(config.voters).map(usize::from);
    rules.resolves_seeds = config.resolves_seeds();
    rules.has_fixed_address = peers.advertise.is_some() || !peers.listen.ends_with(":0");
    rules.listens = rules.has_fixed_address
        && !config.from_archive
        && peers
            .founder
            .as_ref()
            .is_none_or(|founder| founder.may_have_peers);
    rules.members_only = peers.members_only;
    if config.node_id.is_none() {
        rules.takes_member_id = peers.members_only;
        rules
            .founder_ids
            .extend(peers.founder.iter().flat_map(|founder| &founder.ids));
    }
    rules.token = peers.founder.as_ref().map(|founder| founder.token);
    rules
}

/// Returns the id of a new directory without a configured one.
pub(super) fn first_id(config: &Config) -> Option<NodeId> {
    config.peers.as_ref()?.founder.as_ref()?.ids.first().copied()
}

/// Returns `None` if the node waits until an administrator adds it.
fn mode(config: &Config, node: &Node<Store>, gossip: Option<&Gossip>) -> Option<StartMode> {
    match config.peers.as_ref().map_or(&Start::Alone, |peers| &peers.start) {
        Start::Alone => Some(StartMode::Alone),
        // It knows the addresses of its cluster from its lost data.
        Start::Wait => node.has_returned().then_some(StartMode::Alone),
        Start::Seeds(seeds) => Some(StartMode::Seeds(seeds.clone())),
        Start::Join(member) => Some(StartMode::Join(member.clone())),
        Start::Discover => gossip.map(|gossip| StartMode::Discover(gossip.discovery())),
    }
}

/// Tells a node how it was started, before it answers peers.
pub(super) fn prepare(config: &Config, node: &Node<Store>, gossip: Option<&Gossip>) {
    if config.peers.as_ref().is_some_and(|peers| peers.learner) {
        node.stay_learner();
    }
    node.prepare(mode(config, node, gossip), has_writes);
    node.require_tokens_by(match config.auth {
        AuthMode::Off => |view| Policy::of(view).requires_tokens(),
        AuthMode::On | AuthMode::Unset => |view| {
            let policy = Policy::of(view);
            policy.requires_tokens() || policy.is_protected()
        },
    });
}

/// Makes the decisions that must precede the first client. Waits for peers in the background, because they may start after
/// this node.
pub(super) async fn begin(
    config: &Config,
    around: &Arc<dyn Surroundings>,
    node: Node<Store>,
    running: &Running,
) -> Result<(), StartError> {
    node.begin().boxed().await?;
    let Some(mode) = mode(config, &node, running.gossip.as_ref()) else {
        return Ok(());
    };
    let (trouble, around) = (Arc::clone(&running.trouble), Arc::clone(around));
    let task = tokio::spawn(async move {
        loop {
            let formed = node.form(mode.clone()).boxed().await;
            if matches!(formed, Err(StartError::Stopped(StopReason::Restart { .. }))) {
                // The next consensus node continues, so a caller that waits for it must not give up.
                return;
            }
            around.reached(Step::Formed(formed.as_ref().copied()));
            *trouble.lock() = formed.as_ref().err().map(ToString::to_string);
            match formed {
                // The node has logged why it stops.
                Ok(()) | Err(StartError::Stopped(_)) => return,
                // Another node may release its id or address, or the cluster may be upgraded.
                Err(error @ StartError::Refused { .. }) => {
                    tracing::error!(%error, again_in = ?REFUSED_PAUSE, "cannot form or join the cluster");
                }
                Err(error) => return tracing::error!(%error, "cannot form or join the cluster"),
            }
            tokio::time::sleep(REFUSED_PAUSE).await;
        }
    });
    *running.forming.lock() = Some(task);
    Ok(())
}

/// Asks the other members of a stopped node. Returns the addresses of those that answer, if they can continue without it.
///
/// # Errors
///
/// Names the setting whose secret or certificate is unusable.
#[inline(never)]
pub fn running_majority<'a>(
    config: &'a Config,
    survivor: &'a SurvivorFacts,
) -> BoxFuture<'a, Result<Option<Vec<String>>, ConfigError>> {
    async move {
        let Some(peers) = &config.peers else {
            return Ok(None);
        };
        let (identity, tls) = (survivor.identity, peer_tls(config)?.map(Arc::new));
        let transport = super::transport(Arc::new(move || identity), super::addresses::secret(peers)?, tls);
        Ok(survivor.running_majority(&transport).await)
    }
    .boxed()
}
