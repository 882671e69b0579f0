//! What a signal to stop does to the node of this process, during its start and after it.
//!
//! I27: a node serves before its start has ended. So a signal gives a start up only while no node runs.

use std::pin::pin;

use concord_cli::CliError;
use concord_kv::Concord;
use concord_kv::interface::load::Values;
use futures::FutureExt as _;

use super::systemd::Systemd;
use crate::listeners;
use crate::os::StopSignals;

/// The exit code after a second Ctrl-C: 128 + SIGINT, as in shells.
const INTERRUPTED: i32 = 130;

/// Opens the node. If another process owns a shared directory, waits until this one has taken it over. Returns `None` if
/// a signal has come first, and everything has stopped.
pub(super) async fn open(
    mut config: Values,
    stop: &mut StopSignals,
    systemd: &Systemd,
) -> Result<Option<Concord>, CliError> {
    config.node.keeps_relative_paths = true;
    let (from_archive, node) = (config.node.from_archive, config.node.starting_node());
    // It has the directory, so it must outlast the shutdown of its node.
    let mut opening = pin!(Concord::open(listeners::node_of(config)));
    let running = match unless_signalled(stop, &mut opening).await.transpose()? {
        Some(concord) => {
            if concord.is_guest() {
                tracing::info!(
                    "another process owns the data directory: this one serves when that one has ended"
                );
            }
            match unless_signalled(stop, concord.clone().into_owner()).await {
                Some(owner) => return Ok(Some(owner)),
                None => Some(concord),
            }
        }
        // After a crash, the log has writes that the archive lacks, and the disk may vanish with this process.
        None if from_archive => {
            let runs = async {
                tokio::select! {
                    biased;
                    node = node => Ok(Concord::from(node)),
                    opened = &mut opening => opened,
                }
            };
            tracing::info!("this node stops when it has read its log; a second Ctrl-C stops at once");
            Some(or_exit_at_signal(stop, runs).await?)
        }
        None => node.now_or_never().map(Concord::from),
    };
    let node = running.as_ref().and_then(|concord| concord.node().ok());
    systemd
        .stopping(node.and_then(|node| node.running().drain_time()))
        .await;
    match running {
        Some(concord) => shut_down(&concord, stop, None).await?,
        None => tracing::info!("stopped before the node had started"),
    }
    Ok(None)
}

/// Stops the node gracefully. `failure` is why it has stopped by itself.
pub(super) async fn shut_down(
    concord: &Concord,
    stop: &mut StopSignals,
    failure: Option<CliError>,
) -> Result<(), CliError> {
    tracing::info!("stopping; a second Ctrl-C stops at once");
    let stopped = or_exit_at_signal(stop, concord.shutdown()).await;
    if let Some(failure) = failure {
        return Err(failure);
    }
    stopped?;
    tracing::info!("stopped");
    Ok(())
}

async fn unless_signalled<T>(stop: &mut StopSignals, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = stop.next() => None,
        done = work => Some(done),
    }
}

/// Runs a part of the stop. A further signal ends the process.
async fn or_exit_at_signal<T>(stop: &mut StopSignals, work: impl Future<Output = T>) -> T {
    unless_signalled(stop, work).await.unwrap_or_else(|| {
        tracing::warn!("stopping at once");
        // All acknowledged writes are already on disk.
        std::process::exit(INTERRUPTED)
    })
}
