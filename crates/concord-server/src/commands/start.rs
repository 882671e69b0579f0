//! `concord start` and `concord etcd`: runs a node as a process.
//!
//! The first Ctrl-C or SIGTERM stops the node gracefully: it answers the requests in flight, transfers leadership and
//! closes the log. The second one stops the process immediately. No acknowledged write is lost in either case.

mod again;
mod announce;
mod reload;
mod signals;
pub(super) mod systemd;

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use concord_cli::{CliError, EtcdCommand, Loaded, StartCommand};
use concord_core::memory::{MemoryPlan, node_memory_bytes};
use concord_kv::config::RootToken;
use concord_kv::interface::load::{LogFormat, LoggingConfig, Values};
use concord_kv::{Concord, Error};
use concord_raft::StopReason;
use concord_raft::os::{raise_open_files_max, usable_memory_bytes};
use concord_raft::tasks::spawn_alone;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use self::reload::{Load, SetFilter, Settings};
use self::systemd::Systemd;
use crate::os::{self, Hangups, StopSignals};

/// How long the process waits for unfinished background work after its node has stopped.
pub(super) const END_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a node until the process receives a signal to stop, or the node fails.
pub(super) fn run(command: &Arc<StartCommand>, loaded: Loaded) -> Result<(), CliError> {
    let for_reload = Arc::clone(command);
    let prepare = |config: &mut Values| {
        command.prepare(config);
        Ok(())
    };
    run_with(loaded, Box::new(move || for_reload.load()), prepare, &|_| {})
}

/// Does the same for the command line of etcd.
pub(super) fn run_as_etcd(command: &Arc<EtcdCommand>, loaded: Loaded) -> Result<(), CliError> {
    let for_reload = Arc::clone(command);
    let prepare = |config: &mut Values| command.prepare(config);
    let prepare_again = |config: &mut Values| command.prepare_again(config);
    run_with(
        loaded,
        Box::new(move || for_reload.load()),
        prepare,
        &prepare_again,
    )
    .inspect_err(|_| command.clean_up())
}

/// Runs a node with these settings. `load` reads them again on SIGHUP.
/// `prepare` runs after the log has started, and before the node opens its data. `prepare_again` runs before each
/// further start of the node in this process.
fn run_with(
    loaded: Loaded,
    load: Load,
    prepare: impl FnOnce(&mut Values) -> Result<(), CliError>,
    prepare_again: &dyn Fn(&mut Values),
) -> Result<(), CliError> {
    let stated_memory = loaded.values.node.memory_bytes;
    os::fit_allocator_to(stated_memory);
    let set_filter = start_logging(&loaded.values.logging, None)?;
    for warning in loaded.warnings() {
        tracing::warn!("{warning}");
    }
    let mut config = loaded.values.clone();
    let format = config.logging.format;
    prepare(&mut config).map_err(|error| announce::failure(error, format))?;
    // Any other output ends in a log, which more people can read.
    if !std::io::stdout().is_terminal() {
        config.node.root_token.get_or_insert(RootToken::Saved);
    }
    if cfg!(debug_assertions) {
        tracing::info!(
            "this program was built without optimization, so it is slow; `--release` optimizes it"
        );
    }
    if let Err(error) = raise_open_files_max() {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let huge_pages = os::delay_huge_pages(&config.node.data_dir);
    let runtime = runtime_builder(stated_memory)
        .enable_all()
        .thread_name("concord")
        .build()
        .map_err(|e| CliError::io("cannot start", e))?;
    runtime.spawn(huge_pages);
    let settings = Settings::new(&loaded, config, load, set_filter);
    // It has the secrets of the start, which a reload may withdraw.
    drop(loaded);
    let served = runtime.block_on(again::serve(&settings, prepare_again));
    // All acknowledged writes are on disk. A thread may still wait for a server or a disk that does not respond.
    runtime.shutdown_timeout(END_TIMEOUT);
    served.map_err(|error| announce::failure(error, format))
}

/// Returns a runtime with a thread for each processor, unless the memory is too small for so many.
pub(super) fn runtime_builder(stated_memory: Option<u64>) -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let memory = node_memory_bytes(stated_memory, usable_memory_bytes());
    let threads = memory.map_or(usize::MAX, |bytes| MemoryPlan::of(bytes).threads);
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    if threads < processors && std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(threads);
    }
    builder
}

async fn serve(settings: &Arc<Settings>, config: Values, again: &mut again::Again) -> Result<(), CliError> {
    let no_signals = |error| CliError::io("cannot listen for signals", error);
    let mut stop = StopSignals::new().map_err(no_signals)?;
    // Without a listener, SIGHUP ends the process, also while it still reads its log.
    let hangups = Hangups::new().map_err(no_signals)?;
    let (data_dir, format) = (config.node.data_dir.display().to_string(), config.logging.format);
    let systemd = Arc::new(Systemd::from_environment());
    systemd.recovers().await;
    let Some(concord) = signals::open(config, &mut stop, &systemd).await? else {
        return Ok(());
    };
    if let Err(error) = announce::addresses(&concord, &data_dir, format) {
        // The node serves without it, for example while the disk with the output is full.
        tracing::error!(%error, "cannot print the addresses of the node");
    }
    let renewing = renew_on_signal(
        concord.clone(),
        Arc::clone(settings),
        hangups,
        Arc::clone(&systemd),
    );
    let renewing = tokio::spawn(renewing);
    let reporting = tokio::spawn(Arc::clone(&systemd).report(concord.clone()));
    spawn_alone(Arc::clone(&systemd).prove_life(concord.clone()));
    spawn_alone(announce::root(concord.clone(), format));
    let failure = tokio::select! {
        biased;
        // The failure of a node is reported even if a signal to stop arrives at the same time.
        failure = failed(&concord) => Some(failure),
        () = stop.next() => None,
    };
    if failure.is_some() {
        again.note_failure(&concord);
    }
    renewing.abort();
    reporting.abort();
    // Nothing may be announced after the stop.
    drop(reporting.await);
    if !again.is_due() {
        systemd.stopping(concord.running().drain_time()).await;
    }
    signals::shut_down(&concord, &mut stop, failure).await
}

/// Waits until the node stops by itself, and returns the reason.
pub(super) async fn failed(concord: &Concord) -> CliError {
    failure(concord.stopped().await.unwrap_or(StopReason::Shutdown))
}

/// Converts the reason for which a node has stopped by itself.
fn failure(reason: StopReason) -> CliError {
    // The node does not run again with this data directory, so a supervisor must not take this for a temporary error.
    if matches!(reason, StopReason::Removed | StopReason::Copied { .. }) {
        return CliError::Request {
            code: "refused",
            message: reason.to_string(),
        };
    }
    Error::from(reason).into()
}

/// Reloads the settings on SIGHUP, and the certificate files in addition to their regular checks.
async fn renew_on_signal(
    concord: Concord,
    settings: Arc<Settings>,
    mut hangups: Hangups,
    systemd: Arc<Systemd>,
) {
    while hangups.next().await.is_some() {
        let certificates = Arc::clone(concord.running().certificates());
        let reload = async {
            let changed = tokio::task::spawn_blocking(move || certificates.reload()).await;
            tracing::info!(
                changed = changed.unwrap_or(false),
                "checked the certificate files"
            );
            Arc::clone(&settings).reload(&concord).await;
        };
        systemd.reloading(reload).await;
    }
}

/// Starts logging to a file, or else to standard error, so that standard output contains only the addresses.
pub(super) fn start_logging(
    config: &LoggingConfig,
    file: Option<BoxMakeWriter>,
) -> Result<SetFilter, CliError> {
    let in_colour =
        file.is_none() && std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let (filter, handle) = tracing_subscriber::reload::Layer::new(filter_of(&config.filter)?);
    let lines = tracing_subscriber::fmt::layer()
        // A failed write would be reported on standard error, where it fails again and ends the process. A node must
        // survive a full disk and the end of the program that reads its log.
        .log_internal_errors(false)
        .with_writer(file.unwrap_or_else(|| BoxMakeWriter::new(std::io::stderr)));
    let filtered = tracing_subscriber::registry().with(filter);
    match config.format {
        LogFormat::Human => {
            filtered
                .with(lines.with_ansi(in_colour).fmt_fields(OneLine))
                .init();
        }
        LogFormat::Json | _ => filtered.with(lines.json()).init(),
    }
    Ok(Box::new(move |text| {
        let changed = handle.reload(filter_of(text)?);
        changed.map_err(|error| CliError::Usage(error.to_string()))
    }))
}

/// Formats the message and the fields of a log line with control characters escaped. They may have text of users, which
/// must not begin a line of its own.
struct OneLine;

impl<'writer> FormatFields<'writer> for OneLine {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&concord_cli::shown(&text))
    }
}

fn filter_of(text: &str) -> Result<EnvFilter, CliError> {
    // By default, hides the warnings of rustls about connections from unknown hosts, and the line that openraft's timer
    // writes if the node stops while it starts.
    let filter = format!("rustls=error,openraft::core::tick=error,{text}");
    EnvFilter::try_new(concord_kv::interface::load::expanded_log_filter(&filter))
        .map_err(|e| CliError::Usage(format!("log filter `{text}`: {e}")))
}
