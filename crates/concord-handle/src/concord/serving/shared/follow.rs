//! Carries the calls of a handle to each owner in turn, and to the node of its own process.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use concord_audit::Origin;
use concord_node::LocalNode;
use concord_node::authorizer::Caller;
use concord_node::directory::{Fingerprint, GuestLock, Opener};
use concord_raft::StopReason;
use concord_remote::Calls;
use tokio::sync::watch;

use super::connection::Handover;
use super::discovery::{Discovery, Found};
use super::{End, Guest, GuestHandle, Progress, client, connection, owner, unless_stopped};
use crate::concord::remote::Remote;
use crate::concord::{Backend, Concord};
use crate::error::{Error, ErrorKind};
use crate::os;

/// The buffer between a guest and the node in its own process.
const PIPE_BYTES: usize = 64 << 10;
/// How often a reader with a watch looks for a later owner.
const READER_INTERVAL: Duration = Duration::from_millis(100);

impl Discovery {
    /// Returns a handle whose calls go to each owner in turn.
    pub(super) fn follow(self, found: Found) -> Concord {
        if let (Opener::Program, Err(unable)) = (self.opener, self.survey(true).to_own()) {
            tracing::warn!(
                reason = unable.reason,
                "this process is a guest, and cannot take the directory over"
            );
        }
        let name = self.directory.path().display().to_string();
        let calls = Calls::over_socket(self.link.clone(), name, self.config.request_timeout);
        let (must_stop, stop) = watch::channel(false);
        let progress = Arc::new(Progress::new(&self.directory));
        let end = End(Arc::clone(&progress), calls.clone());
        concord_raft::tasks::spawn_alone(async move {
            let ended = self.run(found, stop, &end.0).await;
            end.1.close();
            if let Some(client) = &self.client {
                client.end_server(self.directory.path()).await;
            }
            drop(end.0.ended.set(ended));
        });
        let guest = GuestHandle {
            guest: Arc::new(Guest { must_stop, progress }),
            caller: Caller::Embedder,
            local: OnceLock::new(),
        };
        Concord(Backend::Remote(Remote::of_guest(calls, guest)))
    }

    async fn run(
        &self,
        mut found: Found,
        mut must_stop: watch::Receiver<bool>,
        progress: &Progress,
    ) -> (StopReason, Result<(), Error>) {
        let may_hold_leases = matches!(self.opener, Opener::Program | Opener::Command);
        let mut is_alive = None;
        loop {
            if may_hold_leases && is_alive.is_none() {
                is_alive = GuestLock::take(self.directory.path());
            }
            match found {
                Found::Owner(stream) => self.use_owner(stream, &mut must_stop).await,
                Found::Node(node) => {
                    if let Some(ended) = self.own(&node, &mut must_stop, progress).await {
                        return ended;
                    }
                }
                Found::Reader(node, fingerprint, _) => {
                    let reading = self.use_node(&node, self.opener.follows().then_some(fingerprint));
                    let reason = unless_stopped(&mut must_stop, reading).await;
                    let stopped = node.shutdown().await;
                    if reason != Some(StopReason::Shutdown) {
                        return (reason.unwrap_or(StopReason::Shutdown), stopped);
                    }
                }
            }
            match self.next(&mut must_stop).await {
                Ok(Some(next)) => found = next,
                Ok(None) => return (StopReason::Shutdown, Ok(())),
                Err(error) => {
                    let error = Error::new(ErrorKind::NotReady, error.to_string());
                    return (StopReason::Shutdown, Err(error));
                }
            }
        }
    }

    /// Carries calls to another process, until that or this handle ends.
    async fn use_owner(&self, stream: os::Stream, must_stop: &mut watch::Receiver<bool>) {
        let path = self.directory.path();
        let is_client = self.needed_client().is_some();
        // A backup is one stream, which no other owner can continue. It starts no server, but keeps one that runs.
        let mut kept = match matches!(self.opener, Opener::Backup { .. }) {
            true => client::hold_server(path).await,
            false => None,
        };
        let calls = unless_stopped(must_stop, self.link.run(stream));
        if !is_client && kept.is_none() {
            calls.await;
            return;
        }
        let is_stopped = tokio::select! {
            biased;
            // The second future has no end.
            ended = calls => ended.is_none(),
            () = client::keep_server(path, &mut kept) => false,
        };
        if !is_stopped {
            return;
        }
        if is_client {
            client::await_overdue(path).await;
        }
        if let Some(connection) = kept {
            client::close(connection).await;
        }
    }

    /// Runs the node of this process. Returns `None` if a command has given it to a program.
    async fn own(
        &self,
        node: &LocalNode,
        must_stop: &mut watch::Receiver<bool>,
        progress: &Progress,
    ) -> Option<(StopReason, Result<(), Error>)> {
        let is_program = !self.opener.is_command();
        if is_program {
            tracing::info!(directory = %self.directory.path().display(), "this process is now the owner");
            drop(progress.node.set(node.clone()));
            progress.cache.release();
        } else {
            *progress.interim_node.lock() = Some(node.clone());
        }
        // The audit log names the user of a command, as it does while the program runs.
        let origin = os::user().filter(|_| !is_program);
        let origin = origin.map(|user| Origin::of_guest(user, Some(std::process::id())));
        let reason = unless_stopped(must_stop, concord_audit::scope(origin, self.use_node(node, None))).await;
        progress.interim_node.lock().take();
        if is_program && reason.is_none() && !*must_stop.borrow() {
            // All handles were dropped. The node continues for its guests.
            return Some((StopReason::Shutdown, Ok(())));
        }
        let stopped = node.shutdown().await;
        (is_program || reason != Some(StopReason::Shutdown))
            .then(|| (reason.unwrap_or(StopReason::Shutdown), stopped))
    }

    /// Carries calls to the node of this process until it stops: those in flight, and the watches that are open. A reader
    /// ends as soon as the files no longer have its fingerprint.
    async fn use_node(&self, node: &LocalNode, fingerprint: Option<Fingerprint>) -> StopReason {
        self.link.set_peer("the node of this process".to_owned());
        let is_current = || fingerprint.as_ref().is_none_or(Fingerprint::is_current);
        let carry = async {
            while is_current() {
                let (mut near, far) = tokio::io::duplex(PIPE_BYTES);
                let (_open, closing) = watch::channel(false);
                let serve =
                    connection::serve(node.clone(), far, Handover::Never, closing, fingerprint.clone());
                let call = async move {
                    if let Ok(Ok(())) = self.link.greet(&mut near, false).await {
                        self.link.run(near).await;
                    }
                };
                tokio::join!(serve, call);
            }
        };
        let outdated = async {
            let mut looks = tokio::time::interval(READER_INTERVAL);
            while is_current() {
                looks.tick().await;
            }
        };
        tokio::select! {
            biased;
            // The connection to a current node has no end.
            reason = owner::stopped(node) => reason,
            () = carry => StopReason::Shutdown,
            () = outdated, if fingerprint.is_some() => StopReason::Shutdown,
        }
    }
}
