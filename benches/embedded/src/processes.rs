//! Several processes on one directory: Concord with `shared()`, and SQLite with a busy timeout.
//!
//! Each process is this program, started again. It opens the store, says so, and then runs one measurement for each
//! line of its input. The first one owns Concord's directory.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::options::{Kind, Options};
use crate::stores::{concord, sqlite};
use crate::workload::{Outcome, Row, Store, gets, puts, shuffled_rows, together};

/// The first argument of such a process.
pub(crate) const WORKER: &str = "worker";
const PROCESSES: usize = 8;
/// The name of each measurement, its command, and the processes that take part.
const OPERATIONS: [(&str, &str, std::ops::Range<usize>); 7] = [
    ("first get, 1 caller in the third process", "first 1", 2..3),
    (
        "repeated get (hits), 1 caller in the second process",
        "get 1",
        1..2,
    ),
    (
        "get and put of each row, 1 caller in the second process",
        "rewrite 1",
        1..2,
    ),
    ("put, 8 processes with 2 callers each", "put 2", 0..PROCESSES),
    ("put, 8 processes with 8 callers each", "put 8", 0..PROCESSES),
    (
        "update of one row, 8 processes with 1 caller each",
        "update 1",
        0..PROCESSES,
    ),
    (
        "update of one row, 8 processes with 8 callers each",
        "update 8",
        0..PROCESSES,
    ),
];

struct Worker(Child, BufReader<ChildStdout>);

impl Worker {
    fn start(kind: &Kind, directory: &Path, number: usize, length: Duration) -> Outcome<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args([
            WORKER,
            kind.name(),
            &number.to_string(),
            &length.as_secs_f64().to_string(),
        ]);
        let mut child = command
            .arg(directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(child.stdout.take().ok_or("no output")?);
        let mut worker = Self(child, output);
        worker.read().map(|_| worker)
    }

    fn send(&mut self, line: &str) -> Outcome<()> {
        Ok(writeln!(self.0.stdin.as_mut().ok_or("no input")?, "{line}")?)
    }

    fn read(&mut self) -> Outcome<Vec<u64>> {
        let mut line = String::new();
        self.1.read_line(&mut line)?;
        Ok(serde_json::from_str(&line).map_err(|_| "a process has failed")?)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

/// Measures both stores in turns, and prints the medians.
pub(crate) fn compare(options: &Options) -> Outcome<()> {
    let (mut rates, mut pauses) = ([Vec::new(), Vec::new()], Vec::new());
    for round in 1..=options.rounds.get() {
        for (kind, rounds) in [Kind::Shared, Kind::Sqlite].iter().zip(&mut rates) {
            eprintln!("{} in {PROCESSES} processes, turn {round}", kind.name());
            let directory = tempfile::tempdir_in(&options.directory)?;
            let start = |number| Worker::start(kind, directory.path(), number, options.length);
            let mut workers = (0..PROCESSES).map(start).collect::<Outcome<Vec<_>>>()?;
            rounds.push(measure(&mut workers)?);
            if matches!(kind, Kind::Shared) {
                pauses.push(takeover(workers)?.as_secs_f64());
            }
        }
    }
    println!("\n| rows per second | Concord, shared | SQLite | ratio |\n| --- | --- | --- | --- |");
    for (at, (name, ..)) in OPERATIONS.iter().enumerate() {
        let [ours, theirs] =
            [0, 1].map(|store| crate::median(rates[store].iter().map(|round| round[at]).collect()));
        println!("| {name} | {ours:.0} | {theirs:.0} | {:.2} |", ours / theirs);
    }
    let longest = pauses.iter().copied().fold(0.0, f64::max);
    let usual = crate::median(pauses);
    println!(
        "\nAfter kill -9 of the owner, all guests have written again in {usual:.2} s, and at most in {longest:.2} s."
    );
    Ok(())
}

fn measure(workers: &mut [Worker]) -> Outcome<Vec<f64>> {
    let mut rates = Vec::new();
    for (name, command, range) in OPERATIONS {
        let (workers, start) = (&mut workers[range], Instant::now());
        workers.iter_mut().try_for_each(|worker| worker.send(command))?;
        let mut numbers = workers
            .iter_mut()
            .map(Worker::read)
            .collect::<Outcome<Vec<_>>>()?
            .concat();
        let seconds = start.elapsed().as_secs_f64();
        numbers.sort_unstable();
        let count = match command.starts_with("update") {
            true if numbers.windows(2).any(|pair| pair[0] + 1 != pair[1]) => {
                return Err(format!("{name}: an update was lost or repeated").into());
            }
            true => numbers.len() as u64,
            false => numbers.iter().sum(),
        };
        eprintln!("  {name}: {count} rows in {seconds:.2} s");
        rates.push(count as f64 / seconds);
        workers
            .iter_mut()
            .try_for_each(|worker| worker.send("check 1").and_then(|()| worker.read().map(drop)))?;
    }
    Ok(rates)
}

/// Kills the owner, and returns the time until each guest has completed a write.
fn takeover(mut workers: Vec<Worker>) -> Outcome<Duration> {
    let start = Instant::now();
    drop(workers.remove(0));
    workers.iter_mut().try_for_each(|worker| worker.send("once 1"))?;
    workers
        .iter_mut()
        .try_for_each(|worker| worker.read().map(drop))?;
    let pause = start.elapsed();
    workers
        .iter_mut()
        .try_for_each(|worker| worker.send("check 1").and_then(|()| worker.read().map(drop)))?;
    Ok(pause)
}

/// Runs as one of the processes.
pub(crate) async fn work(words: &[String]) -> Outcome<()> {
    let [kind, number, seconds, directory] = words else {
        return Err("a worker has four arguments".into());
    };
    let (number, length, directory) = (
        number.parse()?,
        Duration::from_secs_f64(seconds.parse()?),
        Path::new(directory),
    );
    match kind == Kind::Sqlite.name() {
        true => serve(sqlite::Users::open(directory)?, number, length).await,
        false => serve(concord::Users::shared(directory).await?, number, length).await,
    }
}

async fn serve<S: Store>(store: S, number: usize, length: Duration) -> Outcome<()> {
    let (store, rows) = (Arc::new(store), shuffled_rows());
    for batch in rows.chunks(500).filter(|_| number == 0) {
        store.put_many(batch).await?;
    }
    // All processes update the first row. Each has its own part of the others.
    let mut own: Vec<Row> = rows.iter().skip(1 + number).step_by(PROCESSES).cloned().collect();
    println!("[]");
    for line in std::io::stdin().lines() {
        let (line, end) = (line?, Instant::now() + length);
        let (command, callers) = line.split_once(' ').ok_or("no callers")?;
        let update = |_| {
            let (store, id) = (Arc::clone(&store), rows[0].0.clone());
            async move {
                let mut sums = Vec::new();
                while Instant::now() < end {
                    sums.push(store.update(&id).await?);
                }
                Ok(sums)
            }
        };
        let numbers = match command {
            "get" => vec![gets(&*store, &own, end).await? as u64],
            "first" => vec![check(&*store, &rows).await?],
            "rewrite" => vec![rewrite(&*store, &mut own, end).await?],
            "put" => vec![puts(&store, &mut own, callers.parse()?, end).await? as u64],
            "once" => vec![puts(&store, &mut own, 1, Instant::now()).await? as u64],
            "update" => together::<S, _>((0..callers.parse()?).map(update).collect())
                .await?
                .concat(),
            _ => vec![check(&*store, &own).await?],
        };
        println!("{numbers:?}");
    }
    Ok(())
}

/// Reads each row once, and returns their number.
async fn check(store: &impl Store, rows: &[Row]) -> Outcome<u64> {
    for (id, user) in rows {
        if store.get(id).await?.as_ref() != Some(user) {
            return Err(format!("the row {id} differs from what was written").into());
        }
    }
    Ok(rows.len() as u64)
}

/// The worst case for the cache of a guest: no get is a hit, and each put has a stamp to clear.
async fn rewrite(store: &impl Store, rows: &mut [Row], end: Instant) -> Outcome<u64> {
    let mut count = 0;
    while Instant::now() < end {
        let at = count % rows.len();
        check(store, &rows[at..=at]).await?;
        rows[at].1.visits += 1;
        store.put(&rows[at]).await?;
        count += 1;
    }
    Ok(count as u64)
}
