//! `bench compare --sync-delay MS`: simulates a slower disk, with a pause after each sync of all stores.
//!
//! A library replaces `fsync` and `fdatasync` of the C library, in the comparison and in all that it starts.

use std::path::Path;
use std::process::Command;
use std::str::FromStr;
use std::time::Duration;

use crate::args::Args;
use crate::{Failure, shell};

const SOURCE: &str = "benches/sync_delay.c";
/// With a longer pause, the stores would not be filled in time.
const DELAY_MAX: Duration = Duration::from_millis(100);

/// The pause after each sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SyncDelay(Duration);

impl FromStr for SyncDelay {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let delay = text
            .parse()
            .ok()
            .and_then(|ms: f64| Duration::try_from_secs_f64(ms / 1e3).ok());
        let delay = delay.filter(|delay| *delay <= DELAY_MAX).map(Self);
        let most = DELAY_MAX.as_millis();
        delay
            .ok_or_else(|| format!("--sync-delay: `{text}` is not a number of milliseconds from 0 to {most}"))
    }
}

impl SyncDelay {
    /// Takes the option.
    pub(super) fn take(args: &mut Args) -> Result<Option<Self>, Failure> {
        args.value::<String>("--sync-delay")?
            .map(|text| text.parse())
            .transpose()
    }

    /// Builds the library in `directory`, and loads it into the program.
    pub(super) fn add_to(self, program: &mut Command, directory: &Path) -> Result<(), Failure> {
        let library = directory.join(format!("sync-delay-{}.so", self.0.as_nanos()));
        // The loader would split the path there, and continue without the library.
        if library.to_string_lossy().contains([' ', ':']) {
            return Err(format!(
                "--sync-delay: {} has a space or a colon",
                directory.display()
            ));
        }
        shell::run(
            Command::new("cc")
                .args([
                    "-shared",
                    "-fPIC",
                    "-O2",
                    &format!("-DDELAY_NS={}L", self.0.as_nanos()),
                ])
                .arg(shell::root().join(SOURCE))
                .arg("-o")
                .arg(&library),
        )?;
        shell::say(&format!("SIMULATED DISK: each sync takes {:?} longer.", self.0));
        program.env("LD_PRELOAD", library);
        Ok(())
    }
}

/// Returns the servers to compare with a delay. etcd calls the kernel without the C library, so it would keep the fast disk.
pub(super) fn servers(named: Option<String>) -> Result<String, Failure> {
    match named {
        Some(stores) if stores.contains("etcd") => {
            Err("--sync-delay cannot delay the syncs of etcd: remove it from --stores".to_owned())
        }
        Some(stores) => Ok(stores),
        None => Ok("concord,redis".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn delay_is_a_bounded_number_of_milliseconds() {
        assert_eq!("0.5".parse(), Ok(SyncDelay(Duration::from_micros(500))));
        for wrong in ["-1", "101", "NaN", "1ms", ""] {
            let failure = wrong.parse::<SyncDelay>().unwrap_err();
            assert!(failure.ends_with("from 0 to 100"), "{failure}");
        }
    }

    #[test]
    fn etcd_is_not_compared_with_a_delay() {
        assert_eq!(servers(None).unwrap(), "concord,redis");
        assert_eq!(servers(Some("redis".to_owned())).unwrap(), "redis");
        assert!(servers(Some("concord,etcd".to_owned())).is_err());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn both_kinds_of_sync_are_delayed() {
        let directory = std::env::temp_dir().join(format!("xtask-sync-delay-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        for kind in ["conv=fsync", "conv=fdatasync"] {
            let mut dd = Command::new("dd");
            dd.args(["if=/dev/null", "of=file", "status=none", kind])
                .current_dir(&directory);
            SyncDelay(DELAY_MAX).add_to(&mut dd, &directory).unwrap();
            let began = Instant::now();
            assert!(dd.status().unwrap().success());
            assert!(began.elapsed() >= DELAY_MAX, "{kind}");
        }
        shell::remove(&directory).unwrap();
    }
}
