//! The load generator's command line. With `compare`, `capacity` or `instructions` as the first word, it starts the
//! stores that it measures.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "its output is the point"
)]

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use concord_benches::capacity::{CapacityOptions, capacity};
use concord_benches::compare::{CompareOptions, compare};
use concord_benches::far::{FarOptions, far};
use concord_benches::features::{FeaturesOptions, features};
use concord_benches::instructions::{InstructionsOptions, instructions};
use concord_benches::load::constant::Constant;
use concord_benches::load::driver::{Driver, Nothing, Watch};
use concord_benches::load::embedded::Embedded;
use concord_benches::load::etcd::Etcd;
use concord_benches::load::fan_out::FanOut;
use concord_benches::load::grpc::Grpc;
use concord_benches::load::http::Http;
use concord_benches::load::pipelined::Pipelined;
use concord_benches::load::redis::Redis;
use concord_benches::load::{DriverKind, KeySpace, Options, Report, Row, Workload, constant, preload, run};
use concord_benches::past::{PastOptions, past};

/// As in the server's binary: the embedded driver is measured with what Concord ships with.
#[global_allocator]
static ALLOCATOR: concord_allocator::MiMalloc = concord_allocator::MiMalloc;

fn main() -> ExitCode {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    let is_clean = if words.get(1).is_some_and(|word| word == "compare") {
        words.remove(1);
        compare_stores(&CompareOptions::parse_from(words))
    } else if words.get(1).is_some_and(|word| word == "far") {
        words.remove(1);
        block_on(0, far(&FarOptions::parse_from(words))).map(|table| {
            print!("{table}");
            true
        })
    } else if words.get(1).is_some_and(|word| word == "features") {
        words.remove(1);
        run_features(&FeaturesOptions::parse_from(words))
    } else if words.get(1).is_some_and(|word| word == "past") {
        words.remove(1);
        let options = PastOptions::parse_from(words);
        block_on(0, async {
            past(&options).await.map_err(|error| error.to_string())
        })
        .map(|table| {
            print!("{table}");
            true
        })
    } else if words.get(1).is_some_and(|word| word == "capacity") {
        words.remove(1);
        measure_capacity(&CapacityOptions::parse_from(words))
    } else if words.get(1).is_some_and(|word| word == "instructions") {
        words.remove(1);
        let options = InstructionsOptions::parse_from(words);
        block_on(0, instructions(&options, &|line| println!("{line}"))).map(|()| true)
    } else {
        load_store(&Options::parse_from(words))
    };
    match is_clean {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("concord-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn block_on<T>(threads: usize, work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if threads > 0 {
        builder.worker_threads(threads);
    }
    let runtime = builder.enable_all().build().map_err(|error| error.to_string())?;
    runtime.block_on(work)
}

/// Returns whether every operation succeeded.
fn compare_stores(options: &CompareOptions) -> Result<bool, String> {
    let comparison = block_on(0, compare(options))?;
    print!("{}", comparison.text);
    for error in &comparison.errors {
        eprintln!("concord-bench: {error}");
    }
    Ok(comparison.errors.is_empty())
}

/// The driver judges the cases, so only a failure of this program counts here.
fn run_features(options: &FeaturesOptions) -> Result<bool, String> {
    block_on(0, async {
        let ended = features(options, &|line| println!("{line}")).await;
        ended.map(|()| true).map_err(|error| error.to_string())
    })
}

/// Returns whether every part succeeded.
fn measure_capacity(options: &CapacityOptions) -> Result<bool, String> {
    let errors = block_on(0, capacity(options, &|line| println!("{line}")))?;
    for error in &errors {
        eprintln!("concord-bench: {error}");
    }
    Ok(errors.is_empty())
}

/// Returns whether every operation succeeded.
fn load_store(options: &Options) -> Result<bool, String> {
    let report = block_on(options.threads, load(options))?;
    show(&report, options.json.as_deref())?;
    Ok(report.is_clean())
}

fn show(report: &Report, json: Option<&Path>) -> Result<(), String> {
    let Some(path) = json else {
        print!("{}", report.to_table());
        return Ok(());
    };
    let text = format!("{:#}\n", report.to_json());
    if path == Path::new("-") {
        eprint!("{}", report.to_table());
        print!("{text}");
        return Ok(());
    }
    print!("{}", report.to_table());
    std::fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}

async fn load(options: &Options) -> Result<Report, String> {
    let endpoints = || {
        if options.endpoints.is_empty() {
            return Err("--endpoints is needed for this driver".to_owned());
        }
        Ok(options.endpoints.clone())
    };
    match options.driver {
        DriverKind::Http => {
            measure_or_watch(Http::new(endpoints()?, options.read_consistency), options).await
        }
        DriverKind::Grpc => {
            measure_or_watch(Grpc::new(endpoints()?, options.read_consistency), options).await
        }
        DriverKind::Handle => {
            measure(
                &Embedded::connect(&endpoints()?, options.read_consistency)?,
                options,
            )
            .await
        }
        DriverKind::Pipelined => measure(&Pipelined::connect(&endpoints()?).await?, options).await,
        DriverKind::Redis => measure(&Redis::new(endpoints()?), options).await,
        DriverKind::Etcd => measure(&Etcd::new(endpoints()?, options.read_consistency), options).await,
        DriverKind::Constant => {
            let body = br#"{"status":"ok","data":{"revision":123456}}"#;
            let address = constant::serve(body).await.map_err(|error| error.to_string())?;
            measure(&Constant::new(address, options.read_consistency), options).await
        }
        DriverKind::Nothing => measure(&Nothing, options).await,
        DriverKind::Embedded => {
            let (nodes, directory) = (options.nodes, options.data_dir.clone());
            let driver = Embedded::start(nodes, directory, options.read_consistency).await?;
            let report = measure(&driver, options).await;
            driver.stop().await?;
            report
        }
    }
}

async fn measure_or_watch<D: Watch>(driver: D, options: &Options) -> Result<Report, String> {
    if options.workload != Workload::Watch {
        return measure(&driver, options).await;
    }
    let keys = keys(options);
    rows(
        &FanOut::new(driver, Arc::clone(&keys), options.watchers),
        &keys,
        options,
    )
    .await
}

async fn measure<D: Driver>(driver: &D, options: &Options) -> Result<Report, String> {
    if options.workload == Workload::Watch {
        return Err("--workload watch needs --driver http or grpc".to_owned());
    }
    let keys = keys(options);
    if !options.no_preload {
        preload(driver, &keys, options).await?;
    }
    rows(driver, &keys, options).await
}

fn keys(options: &Options) -> Arc<KeySpace> {
    Arc::new(KeySpace::new(options.keys, options.value_bytes, options.seed))
}

async fn rows<D: Driver>(driver: &D, keys: &Arc<KeySpace>, options: &Options) -> Result<Report, String> {
    let mut rows = Vec::new();
    for &callers in &options.callers {
        rows.push(Row {
            callers,
            outcome: run(driver, keys, options, callers.max(1)).await?,
        });
    }
    Ok(Report {
        options: options.clone(),
        rows,
    })
}
