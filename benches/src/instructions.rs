//! Counts what whole requests cost real nodes, under valgrind's Callgrind.
//!
//! ```text
//!   start under Callgrind ── warm up ── zero ── requests ── dump ── counts of all threads, for one operation
//! ```
//!
//! The client is not counted. Timers keep running while valgrind slows the nodes, so a busy machine raises the counts.

mod call;
mod callgrind;
mod jobs;
mod lists;
mod profile;

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::{Parser, ValueEnum};
use futures::future::try_join_all;

use self::callgrind::Callgrind;
use self::jobs::Worker;
use self::lists::{List, Reader};
use self::profile::Counts;
use crate::compare::cluster::Cluster;
use crate::compare::program::Program;
use crate::compare::{StoreKind, directory, unless_interrupted};
use crate::load::driver::{Driver, Session as _};
use crate::load::grpc::{Grpc, leader};
use crate::load::http::Http;
use crate::load::{Consistency, KeySpace, Random};

/// The program with an embedded node, beside this one.
const EMBEDDED: &str = "concord-task-puts";
const KEYS: usize = 100_000;
const VALUE_BYTES: usize = 100;
/// The time until a node under valgrind must serve.
const READY_WITHIN: Duration = Duration::from_mins(5);
/// Valgrind is slow, and must cause no election and no timeout.
const SETTINGS: [(&str, &str); 4] = [
    ("CONCORD_REQUEST_TIMEOUT", "60s"),
    ("CONCORD_TIMING_HEARTBEAT", "1s"),
    ("CONCORD_TIMING_ELECTION_MIN", "4s"),
    ("CONCORD_TIMING_ELECTION_MAX", "6s"),
];
const AUDIT_SETTINGS: [(&str, &str); 2] = [
    ("CONCORD_AUDIT_ENABLED", "true"),
    ("CONCORD_AUDIT_LOG_READS", "true"),
];

/// Counts the instructions, polls, wake-ups, allocations and system calls of whole requests. Needs valgrind.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "concord-bench instructions",
    bin_name = "concord-bench instructions",
    version
)]
pub struct InstructionsOptions {
    /// The operations to count.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "http,task,job,cluster,texts,documents,bulk,instances,few"
    )]
    only: Vec<Operation>,
    /// Gives the servers an audit log, which also records reads. The embedded node of `task` has none.
    #[arg(long)]
    audit: bool,
    /// The program `concord`, unless it is beside this program or on PATH.
    #[arg(long)]
    concord: Option<PathBuf>,
    /// The program `concord-task-puts`, unless it is beside this program.
    #[arg(long)]
    embedded: Option<PathBuf>,
    /// Keeps the profiles in this directory, for `callgrind_annotate`.
    #[arg(long)]
    profiles: Option<PathBuf>,
    /// The directory for temporary data. Default: the directory of this program.
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// What can be counted.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Operation {
    /// A lone put over HTTP.
    Http,
    /// A lone put in a task of a program with an embedded node.
    Task,
    /// A lone job over HTTP: its enqueue, claim and completion.
    Job,
    /// A put among 64 callers over gRPC, on three nodes together.
    Cluster,
    /// A scan of 100 texts over HTTP.
    Texts,
    /// A scan of 100 documents over HTTP.
    Documents,
    /// A bulk get of 100 texts over HTTP.
    Bulk,
    /// A lookup of a service with 100 instances over HTTP.
    Instances,
    /// A lookup of a service with 3 instances over HTTP.
    Few,
}

impl Operation {
    /// Returns its name, its callers, and the counted operations of each.
    const fn plan(self) -> (&'static str, usize, u64) {
        match self {
            Self::Http => ("http", 1, 1_000),
            Self::Task => ("task", 1, 1_000),
            Self::Job => ("job", 1, 200),
            Self::Cluster => ("cluster", 64, 40),
            Self::Texts => ("texts", 1, 200),
            Self::Documents => ("documents", 1, 200),
            Self::Bulk => ("bulk", 1, 200),
            Self::Instances => ("instances", 1, 200),
            Self::Few => ("few", 1, 1_000),
        }
    }
}

/// Counts the operations, and reports the lines of a table.
///
/// # Errors
///
/// When valgrind or a program is missing, or an operation has failed.
pub async fn instructions(options: &InstructionsOptions, report: &dyn Fn(&str)) -> Result<(), String> {
    let directory = directory(options.dir.as_deref())?;
    report("| operation | instructions | polls | wake-ups | allocations | system calls |");
    report("| --- | --- | --- | --- | --- | --- |");
    for &operation in &options.only {
        let (name, callers, repeats) = operation.plan();
        let callgrind = Callgrind::new(name, &directory, options.profiles.as_deref())?;
        let counted = unless_interrupted(count(operation, options, &directory, &callgrind)).await;
        let counts = counted.map_err(|error| format!("{name}: {error}"))?;
        report(&format!(
            "| {name} | {} |",
            counts.cells(callers as u64 * repeats)
        ));
    }
    Ok(())
}

async fn count(
    operation: Operation,
    options: &InstructionsOptions,
    directory: &Path,
    callgrind: &Callgrind,
) -> Result<Counts, String> {
    let (_, callers, repeats) = operation.plan();
    let start = async |nodes| start(nodes, options, directory, callgrind).await;
    match operation {
        Operation::Texts => count_list(List::Texts, start(1).await?.0, repeats, callgrind).await,
        Operation::Documents => count_list(List::Documents, start(1).await?.0, repeats, callgrind).await,
        Operation::Bulk => count_list(List::Bulk, start(1).await?.0, repeats, callgrind).await,
        Operation::Instances => count_list(List::Instances(100), start(1).await?.0, repeats, callgrind).await,
        Operation::Few => count_list(List::Instances(3), start(1).await?.0, repeats, callgrind).await,
        Operation::Task => count_task(options, directory, callgrind, repeats).await,
        Operation::Http => {
            let (cluster, _) = start(1).await?;
            let driver = Http::new(cluster.http.clone(), Consistency::Leader);
            count_puts(&driver, callers, repeats, &cluster, callgrind).await
        }
        Operation::Cluster => {
            let (cluster, leader) = start(3).await?;
            let driver = Grpc::new(
                Vec::from_iter(cluster.clients.get(leader).cloned()),
                Consistency::Leader,
            );
            count_puts(&driver, callers, repeats, &cluster, callgrind).await
        }
        Operation::Job => {
            let (cluster, _) = start(1).await?;
            let mut worker = Worker::start(cluster.http.first().ok_or("no node")?).await?;
            let jobs = async |count| worker.run(count).await;
            callgrind.count(&cluster.process_ids(), repeats, jobs).await
        }
    }
}

/// Starts so many nodes under Callgrind. Returns them with the position of their leader.
async fn start(
    nodes: usize,
    options: &InstructionsOptions,
    directory: &Path,
    callgrind: &Callgrind,
) -> Result<(Cluster, usize), String> {
    let program = Program::find(StoreKind::Concord, options.concord.as_ref())?;
    let program = program.ok_or("concord is not installed: name it with --concord")?;
    let configure = |command: &mut Command| {
        if options.audit {
            command.envs(AUDIT_SETTINGS);
        }
        *command = callgrind.around(command.envs(SETTINGS));
    };
    let mut cluster = Cluster::start_with(&program, nodes, directory, &configure)?;
    let clients = cluster.clients.clone();
    let leader = cluster
        .ready_within(READY_WITHIN, async || leader(&clients).await)
        .await?;
    Ok((cluster, leader))
}

async fn count_puts(
    driver: &impl Driver,
    callers: usize,
    repeats: u64,
    cluster: &Cluster,
    callgrind: &Callgrind,
) -> Result<Counts, String> {
    let keys = KeySpace::new(KEYS, VALUE_BYTES, 1);
    let sessions = try_join_all((0..callers).map(|caller| driver.session(caller))).await?;
    let mut callers: Vec<_> = sessions.into_iter().zip((1..).map(Random::new)).collect();
    let puts = async |count| {
        let keys = &keys;
        let each = callers.iter_mut().map(|(session, random)| async move {
            let mut value = Vec::new();
            for _ in 0..count {
                let number = keys.any(random);
                keys.value(number, random, &mut value);
                session.put(keys, number, &value).await?;
            }
            Ok::<_, String>(())
        });
        try_join_all(each).await.map(drop)
    };
    callgrind.count(&cluster.process_ids(), repeats, puts).await
}

async fn count_list(
    list: List,
    cluster: Cluster,
    repeats: u64,
    callgrind: &Callgrind,
) -> Result<Counts, String> {
    let mut reader = Reader::start(cluster.http.first().ok_or("no node")?, list).await?;
    let reads = async |count| reader.run(count).await;
    callgrind.count(&cluster.process_ids(), repeats, reads).await
}

async fn count_task(
    options: &InstructionsOptions,
    directory: &Path,
    callgrind: &Callgrind,
    repeats: u64,
) -> Result<Counts, String> {
    let failed = |error: std::io::Error| format!("{EMBEDDED}: {error}");
    let beside = std::env::current_exe().map_err(failed)?.with_file_name(EMBEDDED);
    let data = tempfile::tempdir_in(directory).map_err(failed)?;
    let mut command =
        callgrind.around(Command::new(options.embedded.as_ref().unwrap_or(&beside)).arg(data.path()));
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    let (mut orders, answers) = child.stdin.take().zip(child.stdout.take()).ok_or("no pipes")?;
    let mut answers = BufReader::new(answers).lines();
    let mut answer = || match answers.next() {
        Some(line) => line.map(drop).map_err(failed),
        None => Err(format!("{EMBEDDED} has ended")),
    };
    let counted = async {
        answer()?;
        let puts = async |count| {
            writeln!(orders, "{count}")
                .map_err(failed)
                .and_then(|()| answer())
        };
        callgrind.count(&[child.id()], repeats, puts).await
    };
    let counts = counted.await;
    // The program ends with its input.
    drop(orders);
    child.wait().map_err(failed)?;
    counts
}
