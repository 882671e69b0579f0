//! `concord-bench features`: the cases of the Rust handle for `cargo xtask bench features`.
//!
//! The driver in `benches/python/features` fills the store, reads the processor clocks and prints the results. This
//! program only repeats operations and checks their answers. The two exchange lines:
//!
//! ```text
//!   driver                      this program
//!                          <──  http listening on ADDRESS       only with a node of its own
//!   the facts of the fill   ──>
//!                          <──  {"reads":[NAME, ...],"writes":[NAME, ...]}
//!   COUNT NAME              ──>
//!                          <──  {"items":SIZE} or {"error":TEXT}
//! ```

mod cases;
mod filled;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Parser};
use concord_handle::RemoteConfig;
use concord_handle::config::AuditConfig;
use concord_server::{Concord, Config};
use serde_json::json;

use self::cases::{Case, READS, READS_OF_12, Store, WRITES, WRITES_OF_12};
use self::filled::Filled;
use crate::writers::Failure;

/// How long the start of a node, or one remote call, may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs operations of the Rust handle for `cargo xtask bench features`, which starts this command.
#[derive(Clone, Debug, Parser)]
#[command(name = "concord-bench features", bin_name = "concord-bench features")]
#[command(group = ArgGroup::new("handle").required(true))]
pub struct FeaturesOptions {
    /// The size to which the store is filled.
    #[arg(long)]
    pub size: usize,
    /// Uses a remote handle to the server at this `host:port`.
    #[arg(long, group = "handle")]
    pub endpoint: Option<String>,
    /// Uses an embedded node in this directory.
    #[arg(long, group = "handle")]
    pub data_dir: Option<PathBuf>,
    /// Uses a guest of the server that shares this directory.
    #[arg(long, group = "handle")]
    pub guest_of: Option<PathBuf>,
}

/// Answers the driver until standard input ends. It blocks its thread, so run it in `block_on` and not in a task.
///
/// # Errors
///
/// If the handle cannot be made, or a line cannot be read. The failure of a case is an answer.
pub async fn features(options: &FeaturesOptions, print: &dyn Fn(&str)) -> Result<(), Failure> {
    let node = match &options.data_dir {
        Some(directory) => Some(embedded(directory, print).await?),
        None => None,
    };
    let filled = Filled::parse(&read_line()?.ok_or("the driver has ended")?)?;
    let root = match node {
        Some(node) => node,
        None => connect(options, &filled.root_token).await?,
    };
    let has_12 = filled.machine >= 12;
    let store = Store::new(root, options.size, filled);
    let mut reads = names(READS);
    let mut writes = names(WRITES);
    if has_12 {
        store.create_tenant_index().await?;
        reads.extend(names(READS_OF_12));
        writes.extend(names(WRITES_OF_12));
    }
    print(&json!({"reads": reads, "writes": writes}).to_string());
    while let Some(line) = read_line()? {
        let answer = match repeat(&store, &line).await {
            Ok(items) => json!({"items": items}),
            Err(error) => json!({"error": error.to_string()}),
        };
        print(&answer.to_string());
    }
    Ok(())
}

/// Starts a node for the driver to fill. Its audit log has small files, as that of the servers has.
async fn embedded(directory: &Path, print: &dyn Fn(&str)) -> Result<Concord, Failure> {
    let mut audit = AuditConfig::new();
    audit.rotate_bytes = 64 << 10;
    let config = concord_handle::Config::at(directory).audit(audit);
    let node = Concord::open(Config::from(config).http("127.0.0.1:0")).await?;
    node.wait_until_ready(TIMEOUT).await?;
    let address = node.http_address().ok_or("the node has no HTTP listener")?;
    print(&format!("http listening on {address}"));
    Ok(node)
}

/// Returns a handle of a node in another process.
async fn connect(options: &FeaturesOptions, token: &str) -> Result<Concord, Failure> {
    let Some(directory) = &options.guest_of else {
        let config = RemoteConfig::new(&options.endpoint).token(token.to_owned());
        return Ok(Concord::connect_with(config.timeout(TIMEOUT))?);
    };
    let config = concord_handle::Config::at(directory).stand_in();
    let guest = Concord::open(config.request_timeout(TIMEOUT)).await?;
    if !guest.is_guest() {
        return Err("no other process runs the node of the directory".into());
    }
    Ok(guest)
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
    let mut cases = [READS, READS_OF_12, WRITES, WRITES_OF_12].into_iter().flatten();
    let found = cases.find(|(name, _)| *name == wanted);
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
        let facts = json!({
            "machine": 12, "root_token": "", "limited_token": null, "tenant_token": "", "backup": "", "audited_ms": [0, 0],
        });
        let store = Store::new(db.clone(), 1, Filled::parse(&facts.to_string()).unwrap());
        assert!(repeat(&store, "1 scan of texts").await.is_err());
        db.put("app/text/000000", "0".repeat(100)).await.unwrap();
        assert_eq!(repeat(&store, "2 scan of texts").await.unwrap(), 1);
        db.put("app/text/000000", "1".repeat(100)).await.unwrap();
        assert!(repeat(&store, "1 scan of texts").await.is_err());
        assert!(repeat(&store, "1 no such case").await.is_err());
        db.shutdown().await.unwrap();
    }
}
