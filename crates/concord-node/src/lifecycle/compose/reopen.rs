//! Starts the consensus node of a handle again when the life cycle asks for that: to recover its cluster, to enter another
//! one, or at a new address (ADR 90).
//!
//! ```text
//!   stays    the handles, the interfaces, the audit log, the certificates, the transport, gossip
//!   is new   the consensus node, its listener, the service, and their background tasks
//! ```
//!
//! Meanwhile requests fail with `not_ready`, and watches end with that error.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use concord_raft::tasks::spawn_alone;
use concord_raft::{StartError, StopReason};
use futures::FutureExt as _;
use tokio::time::Instant;

use super::addresses::PeerSocket;
use super::{Observers, open_directory, start_rules, start_service, start_tasks};
use crate::configuration::config::Config;
use crate::lifecycle::local::running::Running;
use crate::lifecycle::local::{LocalNode, WeakNode};
use crate::lifecycle::open_error::OpenError;
use crate::requests::service::Service;
use crate::surroundings::{Step, Surroundings};

/// The most starts within [`RESTARTS_WITHIN`]. Each one leads on, unless the directory cannot be written.
const RESTARTS_MAX: usize = 8;
const RESTARTS_WITHIN: Duration = Duration::from_secs(10 * 60);

/// Watches a node until it has stopped for good.
pub(super) fn supervise(node: &LocalNode, config: &Config, around: &Arc<dyn Surroundings>) {
    let (config, around) = (config.clone(), Arc::clone(around));
    let (weak, (ended, stopped)) = (node.downgrade(), tokio::sync::watch::channel(None));
    node.running().ended.get_or_init(|| stopped);
    // The runtime may drop this task.
    let end = End(ended, StopReason::RuntimeEnded);
    spawn_alone(async move {
        let mut end = end;
        end.1 = run(&weak, &config, &around).boxed().await;
    });
}

/// Waits until a node without peers has continued from the archive, or waits for something. Its first caller expects a store.
pub(super) async fn await_epoch(concord: &LocalNode) {
    loop {
        let node = concord.service().node();
        let is_replaced = matches!(*node.stopped().borrow(), Some(StopReason::Restart { .. }));
        let is_settled =
            node.is_waiting() || node.status().is_ready() || concord.running().trouble().is_some();
        if (is_settled && !is_replaced) || concord.stopped().borrow().is_some() {
            return;
        }
        tokio::time::sleep(crate::limits::READY_POLL_INTERVAL).await;
    }
}

/// Publishes why the node has stopped for good.
struct End(tokio::sync::watch::Sender<Option<StopReason>>, StopReason);

impl Drop for End {
    fn drop(&mut self) {
        self.0.send_replace(Some(self.1.clone()));
    }
}

async fn run(weak: &WeakNode, config: &Config, around: &Arc<dyn Surroundings>) -> StopReason {
    let mut restarts: VecDeque<Instant> = VecDeque::new();
    loop {
        let Some(mut stopped) = weak.upgrade().map(|node| node.service().node().stopped()) else {
            return StopReason::Shutdown;
        };
        let reason = stopped
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|reason| reason.clone());
        let (Some(StopReason::Restart { reason }), Some(node)) = (&reason, weak.upgrade()) else {
            return reason.unwrap_or(StopReason::Shutdown);
        };
        let _turn = node.running().reopening.lock().await;
        if node.running().is_stopping() {
            return StopReason::Shutdown;
        }
        restarts.retain(|at| at.elapsed() < RESTARTS_WITHIN);
        restarts.push_back(Instant::now());
        let failure = match restarts.len() > RESTARTS_MAX {
            true => Some(format!(
                "it has started again {RESTARTS_MAX} times without success"
            )),
            false => reopen(&node, config, around)
                .boxed()
                .await
                .err()
                .map(|error| with_cause(&error)),
        };
        if let Some(failure) = failure {
            let reason = format!("{reason}, but cannot start again: {failure}");
            tracing::error!(%reason, "this node stops");
            return StopReason::Storage { reason };
        }
    }
}

fn with_cause(error: &OpenError) -> String {
    let cause = std::error::Error::source(error).map(|cause| format!(": {cause}"));
    format!("{error}{}", cause.unwrap_or_default())
}

/// Closes the peer listener. Its connections have proven the former identity, so they end too.
async fn close_listener(running: &Running) {
    let serving = running.serving.lock().take();
    if let Some(serving) = serving {
        serving.shutdown().await;
    }
}

/// Shuts the old consensus node down, and starts the next one. Peers cannot reach that yet.
async fn replace_node(
    concord: &LocalNode,
    config: &Config,
    around: &Arc<dyn Surroundings>,
) -> Result<Service, OpenError> {
    let (old, running) = (concord.service(), concord.running());
    old.end_watches();
    old.backups().finish_archive().await;
    if !old.node().has_claim() {
        old.backups().end_waits();
    }
    if let Some(task) = running.forming.lock().take() {
        task.abort();
    }
    // A recovery takes place here. The old listener tells the other nodes that it is in progress.
    old.node().shutdown().boxed().await;
    let stopped = old.node().stopped().borrow().clone();
    if let Some(defect @ StopReason::Defect { .. }) = stopped {
        return Err(StartError::Stopped(defect).into());
    }
    let directory = open_directory(config, around).await?;
    running.identity.store(directory.identity());
    let next_address = running.next_address.lock().take();
    if let Some(address) = next_address {
        // The old listener states the old address. The new node would take it for the original, and itself for a copy.
        close_listener(running).await;
        if let Some(gossip) = &running.gossip {
            gossip.set_peer_address(address.clone());
        }
        running.peer_address.replace(Some(address));
    }
    let observers = Observers {
        audit: old.audit().share(),
        traces: old.traces().clone(),
        telemetry: old.telemetry().clone(),
    };
    start_service(config, around, directory, running, observers).await
}

async fn reopen(
    concord: &LocalNode,
    config: &Config,
    around: &Arc<dyn Surroundings>,
) -> Result<(), OpenError> {
    let (old, running) = (concord.service(), concord.running());
    let bound = running.peers_listen_on();
    let replaced = tokio::select! {
        biased; // the next node renews the claim itself
        replaced = replace_node(concord, config, around).boxed() => replaced,
        () = old.node().keep_claim() => unreachable!("it never ends"),
    };
    old.backups().end_waits();
    let service = replaced?;
    let node = service.node().clone();
    let begun = async {
        if let (Some(bound), Some(peers), Some(transport)) = (bound, &config.peers, &running.transport) {
            close_listener(running).await;
            let socket = PeerSocket::bind(peers, &bound.to_string(), transport.secret().clone()).await?;
            *running.serving.lock() = Some(socket.secured(&running.certificates).serve(node.inbound()));
        }
        around.reached(Step::Started(node.inbound()));
        *running.trouble.lock() = None;
        match start_rules::begin(config, around, node.clone(), running).await {
            // The next turn of the loop starts it once more.
            Ok(()) | Err(StartError::Stopped(StopReason::Restart { .. })) => Ok(()),
            Err(error) => Err(OpenError::from(error)),
        }
    };
    if let Err(error) = begun.await {
        node.shutdown().boxed().await;
        return Err(error);
    }
    running.comparisons.latest.send_replace(None);
    concord.replace_service(service);
    start_tasks(concord, config);
    Ok(())
}
