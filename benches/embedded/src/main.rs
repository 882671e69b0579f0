//! Compares a table of Concord with other embedded stores: the same rows and operations, and the stores in turns.

mod options;
mod processes;
mod stores;
mod threads;
mod workload;

use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use crate::options::{HELP, Kind, Options, PROCESSES, THREADS};
use crate::stores::{concord, redb, sqlite};
use crate::workload::{Outcome, measure, operations};

#[tokio::main]
async fn main() -> ExitCode {
    if std::env::args().any(|word| word == "--help") {
        println!("{HELP}");
    } else if let Err(error) = compare().await {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn compare() -> Outcome<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if words.first().is_some_and(|word| word == processes::WORKER) {
        return processes::work(&words[1..]).await;
    }
    let options = Options::parse(words.into_iter())?;
    if options.only == THREADS {
        return threads::compare(&options).await;
    }
    if options.only != PROCESSES {
        compare_in_one_process(&options).await?;
    }
    if options.has_processes() {
        processes::compare(&options)?;
    }
    Ok(())
}

async fn compare_in_one_process(options: &Options) -> Outcome<()> {
    // For each store and turn, the rate of each operation.
    let mut rates = vec![Vec::new(); options.stores.len()];
    for round in 1..=options.rounds.get() {
        for (kind, turns) in options.stores.iter().zip(&mut rates) {
            eprintln!("{}, turn {round}", kind.name());
            let directory = tempfile::tempdir_in(&options.directory)?;
            let measured = turn(kind, directory.path(), options).await;
            turns.push(measured.map_err(|error| format!("{}: {error}", kind.name()))?);
        }
    }
    print_table(options, &rates);
    Ok(())
}

async fn turn(kind: &Kind, directory: &Path, options: &Options) -> Outcome<Vec<f64>> {
    let (only, length) = (options.only.as_str(), options.length);
    match kind {
        Kind::Concord { nodes } => {
            let nodes = concord::start(directory, *nodes).await?;
            let rates = measure(concord::Users::at_leader(&nodes).await?, only, length).await;
            for node in nodes {
                node.shutdown().await?;
            }
            rates
        }
        Kind::Shared => {
            let users = concord::Users::shared(directory).await?;
            let db = users.db.clone();
            let rates = measure(users, only, length).await;
            db.shutdown().await?;
            rates
        }
        Kind::Redb => measure(redb::Users::open(directory)?, only, length).await,
        Kind::Sqlite => measure(sqlite::Users::open(directory)?, only, length).await,
        Kind::SqliteAsync => measure(sqlite::AsyncUsers::open(directory)?, only, length).await,
        Kind::Hiqlite { program } => {
            let output = Command::new(program)
                .arg(directory)
                .args([only, &length.as_secs_f64().to_string()])
                .stderr(Stdio::inherit())
                .output()?;
            if !output.status.success() {
                return Err(format!("its program failed with {}", output.status).into());
            }
            Ok(serde_json::from_slice(&output.stdout)?)
        }
    }
}

/// Prints rows per second, and the ratio of the first store to each of the others.
fn print_table(options: &Options, rates: &[Vec<Vec<f64>>]) {
    let names = options.stores.iter().map(Kind::name);
    let mut titles: Vec<String> = names.clone().map(str::to_owned).collect();
    titles.extend(names.skip(1).map(|name| format!("ratio to {name}")));
    println!("| rows per second | {} |", titles.join(" | "));
    println!("|{}", " --- |".repeat(titles.len() + 1));
    for (place, (name, _)) in operations(&options.only).enumerate() {
        let of_store = |turns: &Vec<Vec<f64>>| median(turns.iter().map(|turn| turn[place]).collect());
        let medians: Vec<f64> = rates.iter().map(of_store).collect();
        let mut cells: Vec<String> = medians.iter().map(|rate| format!("{rate:.0}")).collect();
        cells.extend(
            medians[1..]
                .iter()
                .map(|rate| format!("{:.2}", medians[0] / rate)),
        );
        println!("| {name} | {} |", cells.join(" | "));
    }
}

fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_by(f64::total_cmp);
    (numbers[(numbers.len() - 1) / 2] + numbers[numbers.len() / 2]) / 2.0
}
