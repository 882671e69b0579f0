//! Runs programs under Callgrind, and switches its count on and off from outside.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::profile::Counts;

/// The operations of each caller before the count. They open connections and fill caches.
const FIRST_OPERATIONS: u64 = 16;

/// The files of one count.
#[derive(Debug)]
pub(super) struct Callgrind {
    name: &'static str,
    files: TempDir,
    /// Where the profiles are kept.
    profiles: Option<PathBuf>,
}

impl Callgrind {
    /// Prepares the count with this name, with temporary files below `directory`.
    pub(super) fn new(name: &'static str, directory: &Path, profiles: Option<&Path>) -> Result<Self, String> {
        let files = tempfile::tempdir_in(directory);
        Ok(Self {
            name,
            files: files.map_err(|error| format!("{}: {error}", directory.display()))?,
            profiles: profiles.map(Path::to_owned),
        })
    }

    /// Returns a command that runs this one under Callgrind, which counts nothing yet.
    pub(super) fn around(&self, program: &Command) -> Command {
        let mut valgrind = Command::new("valgrind");
        valgrind
            .args(["--tool=callgrind", "--quiet", "--instr-atstart=no"])
            .args(["--collect-systime=yes", "--separate-recs=1"])
            .args(["--compress-strings=no", "--compress-pos=no"])
            .arg(format!("--callgrind-out-file={}/%p", self.files.path().display()))
            .arg(self.pipes())
            .arg(program.get_program())
            .args(program.get_args());
        for (name, value) in program.get_envs() {
            match value {
                Some(value) => valgrind.env(name, value),
                None => valgrind.env_remove(name),
            };
        }
        valgrind
    }

    /// Returns what these processes do together while `work` repeats its operation so many times.
    pub(super) async fn count(
        &self,
        processes: &[u32],
        repeats: u64,
        mut work: impl AsyncFnMut(u64) -> Result<(), String>,
    ) -> Result<Counts, String> {
        self.tell(processes, &["instrumentation", "on"])?;
        work(FIRST_OPERATIONS).await?;
        self.tell(processes, &["zero"])?;
        work(repeats).await?;
        self.tell(processes, &["dump"])?;
        let mut counts = Counts::default();
        for (number, process) in (1..).zip(processes) {
            let file = self.files.path().join(format!("{process}.1"));
            let profile =
                fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
            counts.add(&profile)?;
            if let Some(profiles) = &self.profiles {
                let kept = profiles.join(format!("{}-{number}.callgrind", self.name));
                fs::write(&kept, profile).map_err(|error| format!("{}: {error}", kept.display()))?;
            }
        }
        Ok(counts)
    }

    fn tell(&self, processes: &[u32], words: &[&str]) -> Result<(), String> {
        for process in processes {
            let mut vgdb = Command::new("vgdb");
            vgdb.arg(format!("--pid={process}")).arg(self.pipes()).args(words);
            let output = vgdb
                .output()
                .map_err(|error| format!("cannot run vgdb: {error}"))?;
            if !output.status.success() {
                return Err(format!(
                    "vgdb: {}",
                    String::from_utf8_lossy(&output.stderr).trim()
                ));
            }
        }
        Ok(())
    }

    /// Returns the option that names the pipes between `vgdb` and valgrind.
    fn pipes(&self) -> String {
        format!("--vgdb-prefix={}/vgdb", self.files.path().display())
    }
}
