//! `concord serve`: serves a data directory on a Unix socket in it, for as long as it has clients (ADR 143).
//!
//! ```text
//!   starter ─▶ server: lock the directory ── taken ─▶ open the store ─▶ bind ─▶ "ready" ─▶ no client is left ─▶ end
//!                          ▲  └─ held ─▶ connect ── accepted ─▶ exit with 0, or replace that server
//!                          └── refused ─────┘
//! ```
//!
//! Not here: whether the server is the owner, a guest or a stand-in (`concord-handle`), and its requests (`concord-http`).

mod check;
mod control;
mod detach;
mod directory;
mod log;
mod record;

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_cli::{CliError, DirectorySettings, ServeArgs};
use concord_core::memory::node_memory_bytes;
use concord_core::version::MachineVersion;
use concord_http::DirectorySocket;
use concord_kv::interface::directory::server::{self, SOCKET, ServerRecord};
use concord_kv::interface::directory::stands_in;
use concord_kv::{Concord, OpenError};
use concord_raft::StopReason;
use concord_raft::os::{OsDisk, raise_open_files_max, usable_memory_bytes};
use concord_raft::ports::Disk as _;
use tokio::time::{Instant, sleep, timeout};
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use self::control::Request;
use self::directory::{Directory, LOOK_INTERVAL};
use self::log::Log;
use self::record::Record;
use super::start::systemd::Systemd;
use super::start::{END_TIMEOUT, failed, runtime_builder, start_logging};
use crate::os::{self, StopSignals, daemon};

/// How long an open store may take to become ready. The server then starts anyway, and requests report the cause.
const READY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long running requests may delay the end. Watches never finish, and the next server waits.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a server that has handed over waits for the start of the program, before it opens the directory again.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a server that works ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Idle,
    /// The command that has started it ends, and is its only client.
    StarterLeft,
    Signal,
    Asked(Request),
    /// Its node has stopped, because a program wants the directory.
    Handover,
}

impl End {
    const fn reason(self) -> &'static str {
        match self {
            Self::Idle => "no client is left",
            Self::StarterLeft => "the command that has started it ends, and no other client is left",
            Self::Signal => "a signal has arrived",
            Self::Asked(Request::Stop) => "`concord serve --stop` has asked for it",
            Self::Asked(Request::Restart) => "`concord serve --restart` has asked for it",
            Self::Asked(Request::Replace) => {
                "a restart, a server with more memory, or a service replaces this one"
            }
            Self::Handover => "a program takes the directory over, whose guest this server becomes",
        }
    }
}

pub(super) fn run(args: &ServeArgs) -> Result<(), CliError> {
    if !daemon::IS_SUPPORTED {
        let what = "`concord serve`, which needs Linux or macOS";
        return Err(OpenError::Unsupported { what }.into());
    }
    let given = &args.directory;
    let created = if args.stop || args.restart {
        Ok(())
    } else {
        OsDisk.create_dir_all(given)
    };
    let path = created.and_then(|()| given.canonicalize());
    let path = path.map_err(|error| directory::unusable(given, error))?;
    if args.stop {
        return control::stop(&path);
    }
    if !args.detached && !args.foreground && !args.service {
        if !args.restart {
            return detach::start(&path, args);
        }
        let before = ServerRecord::running(&path);
        control::restart(&path)?;
        detach::start(&path, args)?;
        control::report_upgrade(&path, before.as_ref());
        return Ok(());
    }
    // This process is the server. With `--restart`, it is the one that a restart has started.
    if args.detached {
        daemon::leave_starter();
    }
    // The program may be replaced from here on, and a relative path means nothing after the next step.
    let mut record = Record::new(args)?;
    let has_asked = Cell::new(false);
    let replace = || control::replace(&path, &record, args.restart, &has_asked);
    let Some(directory) = Directory::lock(&path, args, replace)? else {
        return Ok(());
    };
    let directory = Arc::new(directory);
    let end = run_server(args, &path, &directory, &mut record);
    // The record goes before the lock, because the next server writes its own.
    let program = record.into_program();
    let is_restart = match end? {
        End::Asked(Request::Restart) => true,
        End::Handover => false,
        End::Idle | End::StarterLeft | End::Signal | End::Asked(Request::Stop | Request::Replace) => {
            // The lock ends with the process, so that whoever waits for it can then unmount the directory.
            std::mem::forget(directory);
            return Ok(());
        }
    };
    drop(directory);
    Err(detach::start_again(&program, &path, args, is_restart))
}

/// Prepares the process of the server, and runs that.
fn run_server(
    args: &ServeArgs,
    path: &Path,
    directory: &Arc<Directory>,
    record: &mut Record,
) -> Result<End, CliError> {
    let mut settings = DirectorySettings::load(path)?;
    settings.config.keeps_machine_version = !record::upgrades(args);
    let stated_memory = settings.config.memory_bytes;
    // This may start the program again with the same arguments, in the new working directory.
    if args.directory.is_absolute() {
        os::fit_allocator_to(node_memory_bytes(stated_memory, usable_memory_bytes()));
    }
    let log = args.detached.then(Arc::<Log>::default);
    drop(start_logging(
        &settings.loaded.values.logging,
        log.clone().map(BoxMakeWriter::new),
    )?);
    for warning in settings.loaded.warnings() {
        tracing::warn!("{warning}");
    }
    if let Err(error) = raise_open_files_max() {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let huge_pages = os::delay_huge_pages(path);
    let runtime = runtime_builder(stated_memory)
        .enable_all()
        .thread_name("concord")
        .build();
    let runtime = runtime.map_err(|error| CliError::io("cannot start", error))?;
    runtime.spawn(huge_pages);
    runtime.spawn(Arc::clone(directory).exit_when_deleted());
    let served = runtime.block_on(async {
        let concord = Concord::open(settings.config.clone()).await?;
        if let Err(error) = concord.wait_until_ready(READY_TIMEOUT).await {
            tracing::warn!(%error, "the store is not ready");
        }
        if record::upgrades(args) {
            drop(timeout(READY_TIMEOUT, upgraded(&concord)).await);
        }
        let server = Server {
            args,
            path,
            concord: &concord,
            directory,
            settings: &settings,
        };
        let served = server.serve(record, log.as_deref()).await;
        server.stop(served).await
    });
    runtime.shutdown_timeout(END_TIMEOUT);
    directory.remove_process_id();
    served.inspect_err(|error| {
        if args.detached {
            tracing::error!(%error, "the server has failed");
        }
    })
}

/// Completes when the store has the newest machine version, so that `--restart` returns only then. A guest leaves the version
/// to its application.
async fn upgraded(concord: &Concord) {
    let Ok(node) = concord.node() else { return };
    while node.service().node().status().machine.version < MachineVersion::NEWEST {
        sleep(LOOK_INTERVAL / 10).await;
    }
}

/// A server whose store is open.
struct Server<'a> {
    args: &'a ServeArgs,
    path: &'a Path,
    concord: &'a Concord,
    directory: &'a Directory,
    settings: &'a DirectorySettings,
}

impl Server<'_> {
    /// Serves until the end, or until the node fails. Only a detached server has a `log`.
    async fn serve(&self, record: &mut Record, log: Option<&Log>) -> Result<End, CliError> {
        let mut stop =
            StopSignals::new().map_err(|error| CliError::io("cannot listen for signals", error))?;
        let systemd = if self.args.service {
            Systemd::from_environment()
        } else {
            Systemd::default()
        };
        self.directory.exit_if_deleted();
        if self.args.service {
            let marked = server::mark_service(Path::new(directory::HERE));
            marked.map_err(|error| CliError::io(format!("cannot write {}", server::SERVICE), error))?;
        }
        record.refresh(self.concord, self.settings);
        let socket = self.directory.listen(self.concord, &self.settings.http)?;
        if !self.args.for_command {
            socket.keep();
        }
        tracing::info!(process = std::process::id(), "serving {SOCKET}");
        if let Some(log) = log {
            log.open();
            detach::report_ready()?;
        }
        systemd.serves().await;
        let ended = tokio::select! {
            biased;
            // The failure of a node is reported even if the server would end anyway.
            stopped = self.concord.stopped() => match stopped {
                Ok(StopReason::Shutdown) => Ok(End::Handover),
                Ok(_) | Err(_) => Err(failed(self.concord).await),
            },
            () = stop.next() => Ok(End::Signal),
            end = self.look(&socket, record) => Ok(end),
        };
        if matches!(ended, Ok(End::Signal | End::Asked(Request::Stop))) {
            systemd.stopping(None).await;
        }
        self.directory.exit_if_deleted();
        // I36: only clients without the lock need the socket as their sign.
        if !socket.take_activity() || !server::has_invisible_clients(Path::new(directory::HERE)) {
            self.directory.remove_socket();
        }
        drop(timeout(DRAIN_TIMEOUT, socket.shutdown()).await);
        ended.inspect(|end| tracing::info!("stopping, because {}", end.reason()))
    }

    /// Keeps the record right. Completes when the socket has had no connection for long enough and no index fills, or a
    /// request asks for it. After the loss of the log, only a stop ends it.
    async fn look(&self, socket: &DirectorySocket, record: &mut Record) -> End {
        let mut used_at = Instant::now();
        loop {
            tokio::select! {
                biased;
                // I37: that command has waited for the overdue work.
                () = socket.only_client_leaves(), if self.args.detached => return End::StarterLeft,
                () = sleep(LOOK_INTERVAL) => {}
            }
            self.directory.exit_if_deleted();
            record.refresh(self.concord, self.settings);
            let request = self.take_request(socket, record);
            if socket.take_activity() || self.args.service {
                used_at = Instant::now();
            }
            let end = match request {
                Some(request @ (Request::Restart | Request::Replace)) => return End::Asked(request),
                Some(Request::Stop) => End::Asked(Request::Stop),
                None if used_at.elapsed() < self.args.idle
                    || socket.is_filling_index()
                    || socket.has_lost_log() =>
                {
                    continue;
                }
                None => End::Idle,
            };
            // I37: clients that come meanwhile are served, and do not wait for the next server.
            if let Some(node) = self.concord.running_node() {
                node.finish_overdue().await;
            }
            match end == End::Idle && socket.take_activity() {
                true => used_at = Instant::now(),
                false => return end,
            }
        }
    }

    /// Returns the request to this server. It refuses one that would leave the clients without a server.
    fn take_request(&self, socket: &DirectorySocket, record: &Record) -> Option<Request> {
        let request = control::take_request(record.start())?;
        if request != Request::Stop && socket.has_lost_log() {
            let message = "a file of the log was deleted, moved or replaced, so the running server may have the only copy of \
                           the data: run `concord health` before you stop it";
            let cause = CliError::Request {
                code: "refused",
                message: message.to_owned(),
            };
            control::refuse(record.start(), &cause);
            return None;
        }
        if request != Request::Restart {
            return Some(request);
        }
        // This blocks only the main thread, which answers no client.
        let has_node = self.concord.running_node().is_some();
        if let Err(cause) = check::restart(self.path, self.settings, record, has_node) {
            control::refuse(record.start(), &cause);
            return None;
        }
        Some(request)
    }

    /// Stops the store.
    async fn stop(&self, served: Result<End, CliError>) -> Result<End, CliError> {
        // The next server is waiting, or the work is done.
        if let Some(node) = self
            .concord
            .running_node()
            .filter(|_| !matches!(served, Ok(End::Signal)))
        {
            node.leave_overdue();
        }
        let stopped = self.concord.shutdown().await;
        let end = served.and_then(|end| stopped.map(|()| end).map_err(CliError::from))?;
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        while end == End::Handover && !stands_in(&self.settings.config) && Instant::now() < deadline {
            sleep(LOOK_INTERVAL / 5).await;
        }
        Ok(end)
    }
}
