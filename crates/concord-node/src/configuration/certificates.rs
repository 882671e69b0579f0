//! The certificates of a node: loaded at the start and reloaded when their files change.
//!
//! ```text
//!   Certificates ── http ──▶ its interface        at each interval, or on request:
//!        │      └── peers ─▶ peer listener, dialer   files read ── good ─▶ later connections
//!        └── status ─▶ status, logs                             └─ bad ──▶ the old ones stay, and an error is logged
//! ```
//!
//! Not here: TLS itself, and how the files are read (`concord_net::tls`).

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use concord_core::ids::NodeId;
use concord_net::tls::{Reloaded, Tls, TlsStatus};
use parking_lot::Mutex;

use crate::configuration::settings::ConfigError;

const PEERS: &str = "peers";
/// How often a certificate that expires soon is logged.
const REMIND: Duration = Duration::from_hours(24);

/// A certificate that a listener of this node uses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateStatus {
    /// The listener: `http`, `etcd` or `peers`.
    pub listener: &'static str,
    /// `certificate` for this node's certificate, or `ca` for the authority that must have signed the certificates of
    /// clients or peers. If there are several authorities, this is the one that expires first.
    pub role: &'static str,
    /// The common name, if the certificate has one.
    pub common_name: Option<String>,
    /// The end of its validity, in seconds since the Unix epoch.
    pub not_after: i64,
    /// The number of whole days until then; negative if the certificate has expired.
    pub days_left: i64,
}

/// The certificates of all listeners of a node.
#[derive(Debug, Default)]
pub struct Certificates {
    /// The certificates of each configured interface, with its name. `None`: the interface uses no TLS.
    pub(crate) interfaces: Vec<Option<(&'static str, Arc<Tls>)>>,
    pub(crate) peers: Option<Arc<Tls>>,
    /// The time and the text of the last logged warnings.
    pub(crate) reminded: Mutex<Option<(Instant, Vec<String>)>>,
}

impl Certificates {
    /// Checks that the certificate for peers does not name another node. No peer would accept it.
    pub(crate) fn check_owner(&self, node_id: NodeId) -> Result<(), ConfigError> {
        let tls = self.peers.as_ref();
        match tls.and_then(|tls| tls.status().certificate.node_id) {
            Some(named) if named != node_id => Err(ConfigError::foreign_certificate(named, node_id)),
            Some(_) | None => Ok(()),
        }
    }

    fn all(&self) -> impl Iterator<Item = (&'static str, &Arc<Tls>)> {
        let interfaces = self.interfaces.iter().flatten().map(|(name, tls)| (*name, tls));
        interfaces.chain(self.peers.iter().map(|tls| (PEERS, tls)))
    }

    /// Returns the certificates of the interface at this position of the configuration.
    pub(crate) fn of_interface(&self, place: usize) -> Option<Arc<Tls>> {
        let (_, tls) = self.interfaces.get(place)?.as_ref()?;
        Some(Arc::clone(tls))
    }

    /// Whether no listener uses TLS.
    pub(crate) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    /// Reads the files again. Returns whether any certificate has changed. Blocks.
    pub fn reload(&self) -> bool {
        let mut changed = false;
        for (listener, tls) in self.all() {
            let before = tls.status().problem;
            match tls.reload() {
                Ok(Reloaded::Changed) => {
                    changed = true;
                    let days_left = tls.status().certificate.days_left(SystemTime::now());
                    tracing::info!(listener, days_left, "using new certificates");
                }
                Ok(Reloaded::Unchanged) => {}
                Err(_) => {
                    let problem = tls.status().problem;
                    // The same problem is logged once, not after each check.
                    if problem != before {
                        let problem = problem.unwrap_or_default();
                        tracing::error!(
                            listener,
                            problem,
                            "cannot use the new certificates; the old ones stay in use"
                        );
                    }
                }
            }
        }
        self.remind();
        changed
    }

    /// Returns why the files of a listener are unusable, as the next start would find them. Blocks.
    pub(crate) fn check_files(&self) -> Result<(), String> {
        let problem =
            |(listener, tls): (&str, &Arc<Tls>)| Some(format!("{listener}: {}", tls.check_files()?));
        self.all().find_map(problem).map_or(Ok(()), Err)
    }

    /// Logs certificates that expire soon: when this becomes true, and then every day.
    pub(crate) fn remind(&self) {
        let warnings = self.warnings();
        let mut reminded = self.reminded.lock();
        let is_logged = reminded
            .as_ref()
            .is_some_and(|(when, reported)| *reported == warnings && when.elapsed() < REMIND);
        if is_logged {
            return;
        }
        for warning in &warnings {
            tracing::warn!("{warning}");
        }
        *reminded = Some((Instant::now(), warnings));
    }

    /// Returns warnings for operators, one sentence each.
    pub fn warnings(&self) -> Vec<String> {
        let now = SystemTime::now();
        let of = |(listener, tls): (&str, &Arc<Tls>)| {
            let status = tls.status();
            let mut warnings = status.warnings(now);
            if listener == PEERS && status.certificate.days_left(now) >= 0 {
                let rejected =
                    |reason| format!("peers with the authorities and rules of this node reject {reason}");
                warnings.extend(status.rejection.map(rejected));
            }
            warnings
                .into_iter()
                .map(move |warning| format!("{listener}: {warning}"))
                .collect::<Vec<_>>()
        };
        self.all().flat_map(of).collect()
    }

    /// Returns the status of each certificate in use.
    pub fn status(&self) -> Vec<CertificateStatus> {
        let now = SystemTime::now();
        let of = |(listener, tls): (&'static str, &Arc<Tls>)| {
            let TlsStatus { certificate, ca, .. } = tls.status();
            let shown = [("certificate", Some(certificate)), ("ca", ca)];
            shown.into_iter().filter_map(move |(role, facts)| {
                let facts = facts?;
                Some(CertificateStatus {
                    listener,
                    role,
                    not_after: facts.not_after,
                    days_left: facts.days_left(now),
                    common_name: facts.common_name,
                })
            })
        };
        self.all().flat_map(of).collect()
    }

    /// Reloads the files at an interval, until the task is aborted.
    pub(crate) async fn watch(self: Arc<Self>, interval: Duration) {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // The first tick is immediate, but the files have just been read.
        ticks.tick().await;
        loop {
            ticks.tick().await;
            let certificates = Arc::clone(&self);
            // This fails only if the runtime shuts down, which also ends this task.
            let _ = tokio::task::spawn_blocking(move || certificates.reload()).await;
        }
    }
}
