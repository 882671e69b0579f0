//! Compares Concord with other stores on one machine: the same client, keys and operations, one store after the other.
//!
//! ```text
//!   programs ── cluster ── drivers ── engine ── table
//!   (found)     (started)  (crate::load, also for running stores)
//! ```
//!
//! Each store syncs every write to the disk before it answers. With three nodes, all requests go to the leader.

pub(crate) mod cluster;
mod limits;
mod options;
pub(crate) mod program;
mod table;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, fs, io};

use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

pub use self::options::{CompareOptions, StoreKind};

use self::cluster::Cluster;
use self::program::Program;
use self::table::{BASES, Measurement};
use crate::load::driver::{Driver, Session, Watch};
use crate::load::fan_out::FanOut;
use crate::load::grpc::{Grpc, leader};
use crate::load::http::Http;
use crate::load::redis::Redis;
use crate::load::{Consistency, DriverKind, KeySpace, Options, Row, Workload, preload, run};

/// The keys that each store has.
const KEYS: usize = 10_000;
/// The callers of each measurement of writes.
const WRITERS: [usize; 3] = [1, 64, 512];
/// The callers of the measurement of reads.
const READERS: usize = 64;
/// The watchers that get each event.
const WATCHERS: usize = 1_000;

/// The results.
#[derive(Debug)]
pub struct Comparison {
    /// The tables.
    pub text: String,
    /// What failed. Each one is a reason to exit with an error.
    pub errors: Vec<String>,
}

/// Runs the comparison. After Ctrl-C and similar signals, it ends the stores and removes their data.
///
/// # Errors
///
/// When it cannot begin, or was interrupted. Failures of one store are in the result.
pub async fn compare(options: &CompareOptions) -> Result<Comparison, String> {
    unless_interrupted(begin(options)).await
}

/// Performs the work until it ends, or until Ctrl-C or a similar signal.
pub(crate) async fn unless_interrupted<T>(
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let failed = |error: io::Error| format!("cannot wait for signals: {error}");
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(failed)?;
    // The branch that loses is dropped, and its processes with it.
    tokio::select! {
        biased;
        _ = interrupt.recv() => Err("interrupted".to_owned()),
        _ = terminate.recv() => Err("terminated".to_owned()),
        _ = hangup.recv() => Err("the terminal was closed".to_owned()),
        result = work => result,
    }
}

async fn begin(options: &CompareOptions) -> Result<Comparison, String> {
    let directory = directory(options.dir.as_deref())?;
    allow_connections();
    let mut notes = Vec::new();
    let mut programs = Vec::new();
    for &kind in &options.stores {
        match Program::find(kind, options.named(kind))? {
            Some(program) => programs.push(program),
            None => notes.push(format!(
                "{} is not installed: no {} on PATH, and no {}",
                kind.name(),
                kind.program(),
                kind.flag()
            )),
        }
    }
    if programs.is_empty() {
        return Err(format!("nothing to measure. {}", notes.join(". ")));
    }
    let mut bench = Bench {
        directory,
        keys: Arc::new(KeySpace::new(KEYS, 100, 1)),
        options: Options {
            seconds: options.length(),
            // Every caller must have its connection before the measurement.
            warmup_seconds: (options.length() / 6.0).clamp(0.2, 1.0),
            ..Options::of(DriverKind::Nothing)
        },
        measurements: Vec::new(),
        errors: Vec::new(),
    };
    let limits = limits::measure(&bench.directory, &bench.options).await?;
    let mut text = table::limits(&limits);
    for nodes in [1, 3] {
        for program in &programs {
            // Redis has no replicas that must confirm a write.
            if nodes == 1 || program.kind != StoreKind::Redis {
                bench.store(program, nodes).await;
            }
        }
        if bench.measurements.iter().any(|found| found.nodes == nodes) {
            let title = table::count(nodes);
            let rows = table::stores(&bench.measurements, nodes);
            text.push_str(&format!("\n{title}:\n\n{rows}"));
        }
    }
    if !notes.is_empty() {
        text.push_str(&format!("\n{}\n", notes.join("\n")));
    }
    bench.errors.extend(table::errors(&bench.measurements));
    Ok(Comparison {
        text,
        errors: bench.errors,
    })
}

/// Returns the directory for data. It must be on a disk, or syncing would cost nothing.
pub(crate) fn directory(named: Option<&Path>) -> Result<PathBuf, String> {
    let named = named.map(Path::to_owned);
    let own = || env::current_exe().ok()?.parent().map(Path::to_owned);
    let directory = named.or_else(own).ok_or("--dir is needed here")?;
    let directory =
        fs::canonicalize(&directory).map_err(|error| format!("--dir: {}: {error}", directory.display()))?;
    // Only Linux has this list.
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    match limits::memory_disk(&mounts, &directory) {
        None => Ok(directory),
        Some(kind) => Err(format!(
            "{} is in memory ({kind}), where syncing costs nothing. Name a directory on a disk with --dir",
            directory.display()
        )),
    }
}

/// Raises the limit of open files for this process and the stores as far as allowed: each watcher has a connection.
fn allow_connections() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If this fails and the limit is too low, connections report it.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// What all measurements share, and what they found.
struct Bench {
    directory: PathBuf,
    keys: Arc<KeySpace>,
    options: Options,
    measurements: Vec<Measurement>,
    errors: Vec<String>,
}

/// One interface of a running store.
struct Subject<'a> {
    name: &'a str,
    nodes: usize,
}

impl Bench {
    /// Measures a store, and records why if it does not start.
    async fn store(&mut self, program: &Program, nodes: usize) {
        if let Err(error) = self.try_store(program, nodes).await {
            let name = program.title();
            self.errors
                .push(format!("{name}, {}: {error}", table::count(nodes)));
        }
    }

    async fn try_store(&mut self, program: &Program, nodes: usize) -> Result<(), String> {
        let name = program.title();
        eprintln!("{name}, {}: {}", table::count(nodes), program.path.display());
        let mut cluster = Cluster::start(program, nodes, &self.directory)?;
        if program.kind == StoreKind::Redis {
            let redis = Redis::new(cluster.clients.clone());
            let subject = Subject { name: &name, nodes };
            self.fill(&mut cluster, &redis).await?;
            return self.puts_and_gets(&subject, &redis).await;
        }
        let clients = cluster.clients.clone();
        let place = cluster.ready(async || leader(&clients).await).await?;
        let endpoint = |addresses: &[String]| addresses.get(place).cloned().into_iter().collect();
        let grpc = Grpc::new(endpoint(&cluster.clients), Consistency::Leader);
        self.fill(&mut cluster, &grpc).await?;
        if program.kind == StoreKind::Etcd {
            return self.all(Subject { name: &name, nodes }, grpc).await;
        }
        let http = Http::new(endpoint(&cluster.http), Consistency::Leader);
        let [over_http, over_etcd] = BASES;
        let subject = |name| Subject { name, nodes };
        self.all(subject(over_http), http).await?;
        self.all(subject(over_etcd), grpc).await?;
        cluster.stop().await;
        Ok(())
    }

    /// Waits until the store accepts a write, and then writes every key.
    async fn fill(&self, cluster: &mut Cluster, driver: &impl Driver) -> Result<(), String> {
        let mut value = Vec::new();
        self.keys.value(0, &mut crate::load::Random::new(1), &mut value);
        cluster
            .ready(async || driver.session(0).await?.put(&self.keys, 0, &value).await)
            .await?;
        preload(driver, &self.keys, &self.options).await
    }

    /// Measures every operation.
    async fn all(&mut self, subject: Subject<'_>, driver: impl Watch) -> Result<(), String> {
        self.puts_and_gets(&subject, &driver).await?;
        let watched = FanOut::new(driver, Arc::clone(&self.keys), WATCHERS);
        let operation = format!("event to {WATCHERS} watchers");
        self.measure(&subject, &watched, Workload::Watch, 1, operation)
            .await
    }

    async fn puts_and_gets(&mut self, subject: &Subject<'_>, driver: &impl Driver) -> Result<(), String> {
        for callers in WRITERS {
            let operation = format!("put, {callers} callers").replace(" 1 callers", " 1 caller");
            self.measure(subject, driver, Workload::Put, callers, operation)
                .await?;
        }
        let operation = format!("get, {READERS} callers");
        self.measure(subject, driver, Workload::Get, READERS, operation)
            .await
    }

    async fn measure(
        &mut self,
        subject: &Subject<'_>,
        driver: &impl Driver,
        workload: Workload,
        callers: usize,
        operation: String,
    ) -> Result<(), String> {
        eprintln!("  {}: {operation}", subject.name);
        let options = Options {
            workload,
            ..self.options.clone()
        };
        let outcome = run(driver, &self.keys, &options, callers)
            .await
            .map_err(|error| format!("{operation}: {error}"))?;
        self.measurements.push(Measurement {
            nodes: subject.nodes,
            operation,
            store: subject.name.to_owned(),
            row: Row { callers, outcome },
        });
        Ok(())
    }
}
