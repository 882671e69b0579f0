//! Starts the node of this process again if it has stopped for a repair.
//!
//! A node repairs its data directory when it starts. So one that finds damage or an outdated directory while it runs needs
//! another start, also if no supervisor watches the process.
//! So does a node in the place of etcd to which the life cycle gives another cluster or id, or `member update` another
//! address. Any other node takes that step behind its handle.

use std::sync::Arc;
use std::time::{Duration, Instant};

use concord_cli::CliError;
use concord_kv::Concord;
use concord_kv::interface::load::Values;
use concord_raft::StopReason;

use super::reload::Settings;

/// The time after which the process starts its node again a further time. Before, it ends: the disk is probably failing.
const PAUSE: Duration = Duration::from_secs(10 * 60);

/// The most starts for another cluster, id or address. Each one leads on, unless the directory cannot be written.
const RESTARTS_MAX: u32 = 8;

/// Runs the node until it stops for another reason than a repair.
pub(super) async fn serve(
    settings: &Arc<Settings>,
    prepare_again: &dyn Fn(&mut Values),
) -> Result<(), CliError> {
    let mut config = settings.in_use().await;
    let mut again = Again::new(&config);
    loop {
        let served = super::serve(settings, config, &mut again).await;
        if !again.take() {
            return served;
        }
        config = settings.in_use().await;
        prepare_again(&mut config);
    }
}

/// The further starts of the node in this process.
#[derive(Debug)]
pub(super) struct Again {
    is_allowed: bool,
    is_due: bool,
    last: Option<Instant>,
    restarts: u32,
}

impl Again {
    fn new(config: &Values) -> Self {
        // systemd expects the end of a process that has announced its stop, and then restarts it.
        let has_systemd = std::env::var_os("NOTIFY_SOCKET").is_some_and(|name| !name.is_empty());
        Self {
            is_allowed: config.node.replace_damaged && config.node.peers.is_some() && !has_systemd,
            is_due: false,
            last: None,
            restarts: 0,
        }
    }

    /// Records that the node has stopped by itself.
    pub(super) fn note_failure(&mut self, concord: &Concord) {
        let reason = concord
            .node()
            .ok()
            .and_then(|node| node.stopped().borrow().clone());
        if matches!(reason, Some(StopReason::Restart { .. })) {
            self.restarts += 1;
            self.is_due = self.restarts <= RESTARTS_MAX;
            return;
        }
        let is_early = self.last.is_some_and(|last| last.elapsed() < PAUSE);
        self.is_due = self.is_allowed && !is_early && concord.service().node().needs_repair();
        if self.is_due {
            tracing::warn!("starting this node again, so that it repairs its data directory");
            self.last = Some(Instant::now());
        }
    }

    /// Returns whether the process continues after its node has stopped.
    pub(super) const fn is_due(&self) -> bool {
        self.is_due
    }

    /// Returns whether to start the node again now.
    fn take(&mut self) -> bool {
        std::mem::take(&mut self.is_due)
    }
}
