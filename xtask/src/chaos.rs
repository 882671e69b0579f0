//! `chaos`: real nodes under faults (`crates/concord-server/tests/cluster/chaos.rs`).
//!
//! The tests receive the settings in variables: `CONCORD_CHAOS_MINUTES` makes runs for that long, with seeds that count up
//! from `CONCORD_CHAOS_SEED`. `CONCORD_CHAOS_SMALL_DISKS=true` gives each node a small disk. `CONCORD_CHAOS_FAKETIME` is the
//! library that changes their clocks. `CONCORD_TEST_PROGRAM` is the program under test.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::args::Args;
use crate::crates::Crates;
use crate::{Failure, cluster, shell};

/// The `chaos` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let minutes: Option<u64> = args.value("--minutes")?;
    let seed: Option<u64> = args.value("--seed")?;
    let program: Option<PathBuf> = args.value("--program")?;
    let has_small_disks = args.flag("--small-disks");
    let has_clocks = args.flag("--clocks");
    args.finish()?;
    let faketime = has_clocks.then(faketime).transpose()?;
    // Without a duration there is one run.
    let minutes = minutes.unwrap_or(0);
    let seed = seed.unwrap_or_else(|| {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        since.map_or(1, |since| since.as_secs())
    });
    let program = match program {
        Some(program) => program
            .canonicalize()
            .map_err(|error| format!("--program {}: {error}", program.display()))?,
        None => cluster::build(true)?,
    };
    let mut command = shell::cargo(&["test", "--locked", "--test=processes"]);
    command.args(Crates::one("concord-server").arguments());
    command.args(["chaos::", "--", "--nocapture"]);
    command.env("CONCORD_CHAOS_MINUTES", minutes.to_string());
    command.env("CONCORD_CHAOS_SEED", seed.to_string());
    command.env("CONCORD_CHAOS_SMALL_DISKS", has_small_disks.to_string());
    command.env("CONCORD_TEST_PROGRAM", program);
    command.envs(faketime.map(|library| ("CONCORD_CHAOS_FAKETIME", library)));
    shell::run(&mut command)
}

/// Finds the library that changes the clock of a process.
fn faketime() -> Result<PathBuf, Failure> {
    let of_debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let directories = [&of_debian, "/usr/lib64", "/usr/lib", "/usr/local/lib"];
    let paths = directories.map(|directory| PathBuf::from(directory).join("faketime/libfaketimeMT.so.1"));
    let found = paths.into_iter().find(|path| path.is_file());
    found.ok_or_else(|| "--clocks needs the package libfaketime".to_owned())
}
