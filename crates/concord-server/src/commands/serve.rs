//! `concord serve`: serves a data directory on a Unix socket in it, for as long as it has clients (ADR 122).
//!
//! ```text
//!   starter ─▶ server: lock the directory ── taken ─▶ open the store ─▶ bind ─▶ "ready" ─▶ no client is left ─▶ end
//!                          ▲  └─ held ─▶ connect ── accepted ─▶ exit with 0
//!                          └── refused ─────┘
//! ```
//!
//! Not here: whether the server is the owner, a guest or a stand-in (`concord-handle`), and its requests (`concord-http`).

mod detach;
mod directory;
mod log;
mod settings;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_cli::{CliError, ServeArgs};
use concord_core::memory::node_memory_bytes;
use concord_http::{DirectorySocket, HttpConfig};
use concord_kv::interface::directory::{GuestLock, stands_in};
use concord_kv::{Concord, Config, OpenError};
use concord_raft::os::{OsDisk, raise_open_files_max, usable_memory_bytes};
use concord_raft::ports::Disk as _;
use tokio::time::{Instant, sleep, timeout};
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use self::directory::{Directory, LOOK_INTERVAL};
use self::log::Log;
use super::start::{END_TIMEOUT, failed, runtime_builder, start_logging};
use crate::os::{self, StopSignals, daemon};

/// How long an open store may take to become ready. The server then starts anyway, and requests report the cause.
const READY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long running requests may delay the end. Watches never finish, and the next server waits.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn run(args: &ServeArgs) -> Result<(), CliError> {
    if !daemon::IS_SUPPORTED {
        let what = "`concord serve`, which needs Linux or macOS";
        return Err(OpenError::Unsupported { what }.into());
    }
    let given = &args.directory;
    let created = OsDisk.create_dir_all(given).and_then(|()| given.canonicalize());
    let path = created.map_err(|error| directory::unusable(given, error))?;
    if args.detached {
        daemon::leave_session();
    } else if !args.foreground {
        return detach::start(&path, args.idle);
    }
    match Directory::lock(&path)? {
        Some(directory) => run_server(args, &path, Arc::new(directory)),
        None => Ok(()),
    }
}

/// Prepares the process of the server, and runs that.
fn run_server(args: &ServeArgs, path: &Path, directory: Arc<Directory>) -> Result<(), CliError> {
    let loaded = settings::load(path)?;
    let (config, http) = settings::split(&loaded);
    // This may start the program again with the same arguments, in the new working directory.
    if args.directory.is_absolute() {
        os::fit_allocator_to(node_memory_bytes(config.memory_bytes, usable_memory_bytes()));
    }
    let log = args.detached.then(Arc::<Log>::default);
    drop(start_logging(
        &loaded.config.logging,
        log.clone().map(BoxMakeWriter::new),
    )?);
    for warning in loaded.warnings() {
        tracing::warn!("{warning}");
    }
    if Path::new(settings::FILE).exists() && stands_in(&config) {
        tracing::warn!(
            "the directory belongs to another program, whose settings for the store replace those of {}",
            settings::FILE
        );
    }
    if let Err(error) = raise_open_files_max() {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let runtime = runtime_builder(config.memory_bytes)
        .enable_all()
        .thread_name("concord")
        .build();
    let runtime = runtime.map_err(|error| CliError::io("cannot start", error))?;
    os::delay_huge_pages(&runtime, path);
    runtime.spawn(Arc::clone(&directory).exit_when_deleted());
    let served = runtime.block_on(async {
        let concord = open(config, &directory).await?;
        let served = serve(&concord, &directory, &http, args.idle, log.as_deref()).await;
        let stopped = concord.shutdown().await;
        served.and(stopped.map_err(CliError::from))
    });
    runtime.shutdown_timeout(END_TIMEOUT);
    directory.remove_process_id();
    served.inspect_err(|error| {
        if args.detached {
            tracing::error!(%error, "the server has failed");
        }
    })
}

async fn open(config: Config, directory: &Directory) -> Result<Concord, CliError> {
    // Such clients count as living guests, so the start extends their leases.
    let _clients = directory
        .may_have_clients()
        .then(|| GuestLock::take(&config.data_dir));
    let concord = Concord::open(config).await?;
    if let Err(error) = concord.wait_until_ready(READY_TIMEOUT).await {
        tracing::warn!(%error, "the store is not ready");
    }
    Ok(concord)
}

/// Serves until no client is left, a signal arrives or the node fails. Only a detached server has a `log`.
async fn serve(
    concord: &Concord,
    directory: &Directory,
    http: &HttpConfig,
    idle: Duration,
    log: Option<&Log>,
) -> Result<(), CliError> {
    let mut stop = StopSignals::new().map_err(|error| CliError::io("cannot listen for signals", error))?;
    let socket = directory.listen(concord, http)?;
    tracing::info!(process = std::process::id(), "serving {}", directory::SOCKET);
    if let Some(log) = log {
        log.open();
        detach::report_ready()?;
    }
    let ended = tokio::select! {
        biased;
        // The failure of a node is reported even if the server would end anyway.
        failure = failed(concord) => Err(failure),
        () = stop.next() => Ok("a signal has arrived"),
        () = without_clients(&socket, idle) => Ok("no client is left"),
    };
    directory.exit_if_deleted();
    if !socket.take_activity() {
        directory.remove_socket();
    }
    drop(timeout(DRAIN_TIMEOUT, socket.shutdown()).await);
    ended.map(|reason| tracing::info!("stopping, because {reason}"))
}

/// Completes when the socket has had no connection for this time.
async fn without_clients(socket: &DirectorySocket, idle: Duration) {
    let mut used_at = Instant::now();
    while used_at.elapsed() < idle {
        sleep(LOOK_INTERVAL).await;
        if socket.take_activity() {
            used_at = Instant::now();
        }
    }
}
