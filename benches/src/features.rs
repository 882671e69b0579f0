//! `concord-bench features`: the cases of the Rust handle for `cargo xtask bench features`.
//!
//! The driver in `benches/python/features` fills the store, reads the processor clocks and prints the results. This
//! program only repeats operations and checks their answers. The two exchange lines:
//!
//! ```text
//!   driver                      this program
//!                          <──  http listening on ADDRESS       only with a node of its own
//!   TOKEN, or an empty line ──>
//!                          <──  {"reads":[NAME, ...],"writes":[NAME, ...]}
//!   COUNT NAME              ──>
//!                          <──  {"items":SIZE} or {"error":TEXT}
//! ```

mod cases;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use concord_handle::RemoteConfig;
use concord_server::{Concord, Config};
use serde_json::json;

use self::cases::{Case, READS, Store, WRITES};
use crate::writers::Failure;

/// How long the start of a node, or one remote call, may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs operations of the Rust handle for `cargo xtask bench features`, which starts this command.
#[derive(Clone, Debug, Parser)]
#[command(name = "concord-bench features", bin_name = "concord-bench features")]
pub struct FeaturesOptions {
    /// The size to which the store is filled.
    #[arg(long)]
    pub size: usize,
    /// Uses a remote handle to the server at this `host:port`.
    #[arg(long, required_unless_present = "data_dir", conflicts_with = "data_dir")]
    pub endpoint: Option<String>,
    /// Uses an embedded node in this directory.
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
}

/// Answers the driver until standard input ends. It blocks its thread, so run it in `block_on` and not in a task.
///
/// # Errors
///
/// If the handle cannot be made, or a line cannot be read. The failure of a case is an answer.
pub async fn features(options: &FeaturesOptions, print: &dyn Fn(&str)) -> Result<(), Failure> {
    let db = match &options.data_dir {
        Some(directory) => embedded(directory, print).await?,
        None => {
            let token = read_line()?.ok_or("no token")?;
            let config = RemoteConfig::new(&options.endpoint).token(token);
            Concord::connect_with(config.timeout(TIMEOUT))?
        }
    };
    let store = Store::new(db, options.size);
    print(&json!({"reads": names(READS), "writes": names(WRITES)}).to_string());
    while let Some(line) = read_line()? {
        let answer = match repeat(&store, &line).await {
            Ok(items) => json!({"items": items}),
            Err(error) => json!({"error": error.to_string()}),
        };
        print(&answer.to_string());
    }
    Ok(())
}

/// Starts a node, and waits until the driver has filled it.
async fn embedded(directory: &Path, print: &dyn Fn(&str)) -> Result<Concord, Failure> {
    let node = Concord::open(Config::at(directory).http("127.0.0.1:0")).await?;
    node.wait_until_ready(TIMEOUT).await?;
    let address = node.http_address().ok_or("the node has no HTTP listener")?;
    print(&format!("http listening on {address}"));
    let token = read_line()?.ok_or("no token")?;
    if token.is_empty() {
        return Ok(node);
    }
    Ok(node.as_principal(&token))
}

fn read_line() -> io::Result<Option<String>> {
    io::stdin().lines().next().transpose()
}

fn names(cases: &[Case]) -> Vec<&'static str> {
    cases.iter().map(|(name, _)| *name).collect()
}

/// Runs a line of the form `COUNT NAME`, and returns the number of items in one result.
async fn repeat(store: &Store, line: &str) -> Result<usize, Failure> {
    let (count, wanted) = line.split_once(' ').ok_or("expected a count and a name")?;
    let count: u64 = count.parse()?;
    let found = READS.iter().chain(WRITES).find(|(name, _)| *name == wanted);
    let (_, run) = found.ok_or("no case has this name")?;
    let mut items = 0;
    for _ in 0..count {
        items = run(store).await?;
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrong_answer_fails_its_case() {
        let db = Concord::open(concord_handle::Config::temporary()).await.unwrap();
        let store = Store::new(db.clone(), 1);
        assert!(repeat(&store, "1 scan of texts").await.is_err());
        db.put("app/text/000000", "0".repeat(100)).await.unwrap();
        assert_eq!(repeat(&store, "2 scan of texts").await.unwrap(), 1);
        db.put("app/text/000000", "1".repeat(100)).await.unwrap();
        assert!(repeat(&store, "1 scan of texts").await.is_err());
        assert!(repeat(&store, "1 no such case").await.is_err());
        db.shutdown().await.unwrap();
    }
}
