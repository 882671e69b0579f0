//! The owner of a shared directory: the interface that accepts guests, and keeps the socket and the record right.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, io};

use concord_audit::Origin;
use concord_core::memory::MemoryPlan;
use concord_input::path::FileId;
use concord_node::config::{Config, ConfigError};
use concord_node::directory::{GuestLock, Role, Survey};
use concord_node::interface::{Bound, Interface, Server, Tls};
use concord_node::{LocalNode, OpenError, OpenErrorKind};
use concord_raft::StopReason;
use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use super::connection::Handover;
use super::directory::{Lock, SOCKET};
use super::stamps::Issuing;
use super::{connection, unless_stopped, upload};
use crate::error::{Error, ErrorKind};
use crate::limits::{GUEST_BYTES, GUESTS_MAX};
use crate::os;

/// How often the owner checks its socket and its record.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the calls in flight may delay a handover. Their guests repeat the others with the next owner.
const CALLS_BEFORE_CLOSING: Duration = Duration::from_millis(500);
/// The pause after a failed accept, for example because the process has no descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Opens the node of a directory whose lock this process has taken.
pub(super) async fn open(
    survey: Survey,
    role: Role,
    handover: Handover,
    lock: Lock,
) -> Result<LocalNode, OpenError> {
    lock.change_record(|record| {
        record.is_starting = true;
        if !role.stands_in() {
            record.is_on_demand = role.is_server();
        }
    });
    let (directory, lock) = (lock.directory.clone(), Arc::new(Mutex::new(Some(lock))));
    upload::remove_all(directory.path());
    #[cfg(test)]
    super::stamps::planted::before_takeover(directory.path());
    let opened = survey.open(Arc::new(Guests(Arc::clone(&lock), handover))).await;
    if let Some(unused) = lock.lock().take() {
        unused.change_record(|record| record.is_starting = false);
    }
    opened.map_err(|error| match (role.stands_in(), &error) {
        (true, OpenError::PeersMissing { .. }) => {
            let reason =
                "it belongs to the member of a cluster, which a command never runs: start its program";
            directory.error(OpenErrorKind::Refused, reason)
        }
        _ => error,
    })
}

/// Returns to whom this owner hands its directory over.
pub(super) fn handover(config: &Config, role: Role) -> Handover {
    if role.stands_in() {
        return Handover::Always;
    }
    // I34: the handle of an application is its node, so only the server can stop being the program.
    if !role.is_server() {
        return Handover::Never;
    }
    if config.declares() {
        return Handover::ToDeclared(config.data_dir.clone());
    }
    Handover::Always
}

/// Waits until a node has stopped for good.
pub(super) async fn stopped(node: &LocalNode) -> StopReason {
    let mut stopped = node.stopped();
    let reason = stopped.wait_for(Option::is_some).await.ok();
    reason
        .and_then(|reason| reason.clone())
        .unwrap_or(StopReason::Shutdown)
}

/// The interface for guests. It binds only when the node runs, and so holds both locks.
#[derive(Clone, Debug)]
struct Guests(Arc<Mutex<Option<Lock>>>, Handover);

impl Interface for Guests {
    fn check(&self, _: &Config) -> Result<(), ConfigError> {
        Ok(())
    }

    fn warnings(&self, _: &Config) -> Vec<String> {
        Vec::new()
    }

    fn certificates(&self) -> Result<Option<(&'static str, Tls)>, ConfigError> {
        Ok(None)
    }

    fn bind(&self) -> BoxFuture<'_, Result<Box<dyn Bound>, OpenError>> {
        std::future::ready(Ok(Box::new(self.clone()) as Box<dyn Bound>)).boxed()
    }
}

impl Bound for Guests {
    fn serve(
        self: Box<Self>,
        node: &LocalNode,
        config: &Config,
        _: Option<Arc<Tls>>,
    ) -> Result<Vec<Box<dyn Server>>, OpenError> {
        let mut held = self.0.lock();
        let lock = held.as_ref().expect("a node starts its interfaces once");
        let socket = bind(lock).map_err(|source| OpenError::Listen {
            purpose: "guests",
            address: lock.directory.path().join(SOCKET).display().to_string(),
            source,
        })?;
        GuestLock::prepare(lock.directory.path());
        if let Some(warning) = lock.directory.openness() {
            tracing::warn!("{warning}");
        }
        let (must_close, closing) = watch::channel(false);
        let listening = Listening {
            must_close,
            guests: Arc::default(),
            guests_max: guests_max(node),
        };
        let owner = Owner {
            // I6: the store of a member can change on another node, which clears no stamp here.
            stamps: (!config.is_member()).then(|| Issuing::start(node, lock.directory.path())),
            node: node.clone(),
            handover: self.1.clone(),
            is_member: config.is_member(),
            socket,
            lock: held.take().expect("it was there a moment ago"),
            guests: Arc::clone(&listening.guests),
            guests_max: listening.guests_max,
        };
        owner.write_record();
        concord_raft::tasks::spawn_alone(owner.run(closing));
        Ok(vec![Box::new(listening)])
    }
}

/// Replaces whatever an earlier owner has left.
fn bind(lock: &Lock) -> io::Result<(os::Listener, Option<FileId>)> {
    // If the file stays, the next step reports that.
    drop(fs::remove_file(lock.directory.path().join(SOCKET)));
    let listener = os::Listener::bind(lock.directory.path(), SOCKET)?;
    Ok((listener, lock.directory.file(SOCKET)))
}

/// Returns how many guests fit into the node's memory for requests, and into half of the files of the process.
fn guests_max(node: &LocalNode) -> usize {
    let memory = node.service().budget().memory_bytes();
    let by_memory = memory.map(|bytes| MemoryPlan::of(bytes).requests_bytes / GUEST_BYTES as u64);
    let by_files = concord_raft::os::open_files_max().map(|files| files / 2);
    let limits = by_memory.into_iter().chain(by_files);
    limits
        .filter_map(|limit| limit.try_into().ok())
        .fold(GUESTS_MAX, usize::min)
}

/// The running interface, as the node sees it.
struct Listening {
    /// Its receiver is dropped when the last connection has ended.
    must_close: watch::Sender<bool>,
    guests: Arc<AtomicUsize>,
    guests_max: usize,
}

impl Server for Listening {
    fn name(&self) -> &'static str {
        "guests"
    }

    fn local_addr(&self) -> SocketAddr {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    }

    fn drain(&self) -> Option<Duration> {
        None
    }

    fn connections(&self) -> Option<(usize, usize)> {
        Some((self.guests.load(Ordering::Relaxed), self.guests_max))
    }

    fn shutdown(self: Box<Self>) -> BoxFuture<'static, ()> {
        self.must_close.send_replace(true);
        async move { self.must_close.closed().await }.boxed()
    }
}

struct Owner {
    /// The first field, so that the stamps end before the lock does.
    stamps: Option<Issuing>,
    node: LocalNode,
    handover: Handover,
    is_member: bool,
    socket: (os::Listener, Option<FileId>),
    lock: Lock,
    guests: Arc<AtomicUsize>,
    guests_max: usize,
}

impl Owner {
    /// Serves guests until the node stops, for whatever reason, and then hands the directory over.
    async fn run(mut self, mut closing: watch::Receiver<bool>) {
        let (node, mut connections) = (self.node.clone(), JoinSet::new());
        let must_close = watch::Sender::new(false);
        tokio::select! {
            biased;
            // A node that has failed serves no further guest.
            _ = stopped(&node) => {}
            _ = unless_stopped(&mut closing, self.accept(&mut connections, &must_close)) => {}
        }
        // The next owner is waiting, or the stop has finished that work already.
        node.leave_overdue();
        let Self {
            stamps, socket, lock, ..
        } = self;
        drop(stamps);
        if lock.is_current() && lock.directory.file(SOCKET) == socket.1 {
            // The next owner removes a socket that stays.
            drop(fs::remove_file(lock.directory.path().join(SOCKET)));
        }
        drop(socket);
        must_close.send_replace(true);
        drop(timeout(CALLS_BEFORE_CLOSING, must_close.closed()).await);
        connections.shutdown().await;
        drop(closing);
        // The handles of the node report its error.
        drop(node.shutdown().await);
        drop(lock);
    }

    /// Accepts guests. Ends when this owner hands the directory over.
    async fn accept(&mut self, connections: &mut JoinSet<connection::End>, must_close: &watch::Sender<bool>) {
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.guests.store(connections.len(), Ordering::Relaxed);
            let accepted = tokio::select! {
                biased;
                // Guests that have left make room first. A flood of connections does not delay the checks.
                Some(end) = connections.join_next() => match end {
                    Ok(connection::End::ProgramArrived) => return,
                    Ok(connection::End::Closed) | Err(_) => continue,
                },
                _ = checks.tick() => {
                    self.check();
                    continue;
                }
                accepted = self.socket.0.accept() => accepted,
            };
            match accepted {
                Ok(mut stream) if connections.len() >= self.guests_max => {
                    let most = self.guests_max;
                    let message =
                        format!("its owner has {most} guests, which is the limit of its memory and files");
                    connection::refuse(&mut stream, &Error::new(ErrorKind::Overloaded, message)).await;
                }
                Ok(stream) => {
                    let origin = os::peer(&stream).map(|(user, process)| Origin::of_guest(user, process));
                    let (node, handover) = (self.node.clone(), self.handover.clone());
                    let serve = connection::serve(node, stream, handover, must_close.subscribe(), None);
                    connections.spawn(concord_audit::scope(origin, serve));
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a guest");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Replaces files that were deleted, and follows changes of the permissions and of the machine version.
    fn check(&mut self) {
        if !self.lock.is_current() {
            return;
        }
        if let Some(stamps) = &self.stamps {
            stamps.repair();
        }
        self.write_record();
        let directory = &self.lock.directory;
        let checked = match directory.file(SOCKET) == self.socket.1 {
            true => os::follow_permissions(directory.path(), SOCKET),
            false => bind(&self.lock).map(|socket| {
                tracing::warn!(directory = %directory.path().display(), "replaced the missing socket for guests");
                self.socket = socket;
            }),
        };
        if let Err(error) = checked {
            tracing::debug!(%error, "cannot repair the socket for guests");
        }
    }

    fn write_record(&self) {
        let status = self.node.service().node().status();
        self.lock.change_record(|record| {
            (record.is_starting, record.is_member) = (false, self.is_member);
            record.node_id = Some(status.node_id.get());
            record.machine_version = status.machine.version.get();
        });
    }
}
