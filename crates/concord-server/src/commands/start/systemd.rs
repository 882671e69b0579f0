//! Tells systemd what the node does, by the protocol of `sd_notify(3)`.
//!
//! ```text
//!   start: STATUS ──▶ ready: READY ──▶ SIGHUP: RELOADING, READY ──▶ stop: STOPPING
//!                     └─ WATCHDOG, while the node works ─┘
//! ```
//!
//! Sends nothing without `NOTIFY_SOCKET`. The crate `sd-notify` does not support abstract socket names, and blocks.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use concord_raft::{NodeStatus, Role};
use tokio::time::{Instant, sleep, timeout};

use crate::Concord;
use crate::os::{self, NotifySocket};
use concord_kv::cluster::Readiness;

/// How long a start waits for what the node cannot do alone. The other nodes of a new cluster may be started only after
/// `systemctl start` has returned on this one.
const HELP_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between two checks of a node that starts.
const LOOK_STARTING: Duration = Duration::from_millis(100);
/// The interval between two checks of a node that has started.
const LOOK: Duration = Duration::from_secs(5);
/// How long a message may wait until systemd accepts it.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stop may take after the node has served its last request: `TimeoutStopSec` of the unit.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of a status, so that a message stays below the 4,096 bytes that systemd accepts.
const STATUS_CHARS_MAX: usize = 500;

/// The connection to systemd.
#[derive(Debug, Default)]
pub(in crate::commands) struct Systemd {
    /// `None`: systemd expects no messages.
    socket: Option<NotifySocket>,
    /// How long systemd waits for a sign of life before it restarts the process.
    watchdog: Option<Duration>,
    /// Whether systemd knows that the node has started.
    is_started: AtomicBool,
    /// Whether the last message was not accepted.
    is_broken: AtomicBool,
}

impl Systemd {
    /// Reads the variables that systemd sets for its services.
    pub(in crate::commands) fn from_environment() -> Self {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let socket = variable("NOTIFY_SOCKET").and_then(|name| {
            let address = NotifySocket::named(&name);
            address
                .inspect_err(|error| tracing::warn!(?name, %error, "cannot notify systemd: NOTIFY_SOCKET"))
                .ok()
        });
        Self {
            socket,
            watchdog: watchdog(variable("WATCHDOG_USEC"), variable("WATCHDOG_PID")),
            ..Self::default()
        }
    }

    /// Announces that the node reads its data, which can take long.
    pub(super) async fn recovers(&self) {
        self.send("STATUS=starting: reads its data").await;
    }

    /// Announces when the node has started, and from then on whether it is ready. Does not return.
    pub(super) async fn report(self: Arc<Self>, concord: Concord) {
        if self.socket.is_none() {
            return;
        }
        let mut said = String::new();
        let mut start = Start::now();
        loop {
            let status = concord.service().node().status();
            let readiness = concord.readiness_of(&status);
            let is_over = start.is_over(readiness == Readiness::Ready, is_catching_up(&status));
            let starts = is_over && !self.is_started.load(Ordering::Relaxed);
            let line = describe(&status, readiness);
            if starts || line != said {
                let ready = if starts { "READY=1\n" } else { "" };
                // If this fails, the next round repeats it.
                if self.send(&format!("{ready}STATUS={line}")).await {
                    said = line;
                    self.is_started.fetch_or(starts, Ordering::Relaxed);
                }
            }
            let has_started = self.is_started.load(Ordering::Relaxed);
            sleep(if has_started { LOOK } else { LOOK_STARTING }).await;
        }
    }

    /// Announces that `concord serve` accepts connections.
    pub(in crate::commands) async fn serves(&self) {
        self.send("READY=1\nSTATUS=serves its directory").await;
    }

    /// Sends signs of life until the node stops. They end if the node hangs.
    pub(super) async fn prove_life(self: Arc<Self>, concord: Concord) {
        let Some(limit) = self.watchdog.filter(|_| self.socket.is_some()) else {
            return;
        };
        while concord.is_working().await {
            self.send("WATCHDOG=1").await;
            sleep(limit / 2).await;
        }
    }

    /// Runs `reload`, and announces its beginning and its end.
    pub(super) async fn reloading(&self, reload: impl Future<Output = ()>) {
        // To a service that starts, the end of a reload would mean that it has started.
        let is_started = self.is_started.load(Ordering::Relaxed);
        if is_started {
            let micros = os::monotonic_micros();
            self.send(&format!("RELOADING=1\nMONOTONIC_USEC={micros}")).await;
        }
        reload.await;
        if is_started {
            self.send("READY=1").await;
        }
    }

    /// Announces that the node stops. `drain` is how long it continues to serve requests.
    pub(in crate::commands) async fn stopping(&self, drain: Option<Duration>) {
        let longer = drain.map_or_else(String::new, |drain| {
            format!("\nEXTEND_TIMEOUT_USEC={}", (drain + STOP_TIMEOUT).as_micros())
        });
        self.send(&format!("STOPPING=1\nSTATUS=stopping{longer}")).await;
    }

    /// Returns whether systemd has received the message.
    async fn send(&self, message: &str) -> bool {
        let Some(socket) = &self.socket else {
            return false;
        };
        let sent = timeout(SEND_TIMEOUT, socket.send(message)).await;
        let sent = sent.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
        let was_broken = self.is_broken.swap(sent.is_err(), Ordering::Relaxed);
        if let Err(error) = &sent
            && !was_broken
        {
            tracing::warn!(%error, "cannot notify systemd");
        }
        sent.is_ok()
    }
}

/// A node that starts.
struct Start {
    needs_help_since: Instant,
}

impl Start {
    fn now() -> Self {
        Self {
            needs_help_since: Instant::now(),
        }
    }

    /// Whether the start is over. A node that catches up with a leader may take as long as it needs.
    fn is_over(&mut self, is_ready: bool, is_catching_up: bool) -> bool {
        if is_catching_up {
            self.needs_help_since = Instant::now();
        }
        is_ready || self.needs_help_since.elapsed() >= HELP_TIMEOUT
    }
}

/// Returns the time limit of the watchdog, if it watches this process and not its parent.
fn watchdog(micros: Option<OsString>, process: Option<OsString>) -> Option<Duration> {
    let number = |text: OsString| text.to_str()?.parse::<u64>().ok();
    if process.is_some_and(|process| number(process) != Some(std::process::id().into())) {
        return None;
    }
    number(micros?)
        .filter(|micros| *micros > 0)
        .map(Duration::from_micros)
}

/// Whether a node that is not ready will be without the help of others.
fn is_catching_up(status: &NodeStatus) -> bool {
    let reaches_leader = status.members.iter().any(|member| {
        // `None`: the node has not asked it yet.
        Some(member.node_id) == status.leader && member.answers != Some(false)
    });
    status.unready.is_some() && reaches_leader && !status.disk_full
}

/// Describes the node in one line.
fn describe(status: &NodeStatus, readiness: Readiness) -> String {
    let line = match (readiness.reason(), status.leader) {
        (Some(reason), _) => format!("not ready: {reason}"),
        (None, _) if status.role == Role::Leader => "ready, leads".to_owned(),
        (None, Some(leader)) => format!("ready, follows node {leader}"),
        (None, None) => "ready, without a leader at the moment".to_owned(),
    };
    one_line(&line)
}

/// A reason may contain text of another node. Each line of a message is a command to systemd.
fn one_line(text: &str) -> String {
    let visible = |c: char| if c.is_control() { ' ' } else { c };
    text.chars().take(STATUS_CHARS_MAX).map(visible).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_start_waits_for_data_but_not_long_for_other_nodes() {
        let mut start = Start::now();
        for _ in 0..100 {
            tokio::time::advance(HELP_TIMEOUT).await;
            assert!(!start.is_over(false, true), "it catches up");
        }
        tokio::time::advance(HELP_TIMEOUT / 2).await;
        assert!(!start.is_over(false, false));
        assert!(start.is_over(true, false));
        tokio::time::advance(HELP_TIMEOUT / 2).await;
        assert!(start.is_over(false, false), "the others may start later");
    }

    #[test]
    fn a_status_is_one_short_line() {
        assert_eq!(one_line("no\nWATCHDOG=trigger"), "no WATCHDOG=trigger");
        assert!(one_line(&"ß".repeat(5_000)).len() < 4_000);
    }

    #[test]
    fn the_watchdog_may_watch_another_process() {
        let text = |text: &str| Some(OsString::from(text));
        let own = std::process::id().to_string();
        let second = Some(Duration::from_secs(1));
        assert_eq!(watchdog(text("1000000"), None), second);
        assert_eq!(watchdog(text("1000000"), text(&own)), second);
        assert_eq!(watchdog(text("1000000"), text("1")), None);
        for invalid in [None, text("0"), text("soon")] {
            assert_eq!(watchdog(invalid, None), None);
        }
    }
}
