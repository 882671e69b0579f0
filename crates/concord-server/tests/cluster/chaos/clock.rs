//! A wall clock for one node that can be set. The library libfaketime changes the time that the node reads.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

/// The wall clock of a node. Its monotonic clocks stay as they are.
#[derive(Debug)]
pub(super) struct WrongClock {
    library: PathBuf,
    /// The file with the offset. A process reads it once a second.
    file: PathBuf,
}

impl WrongClock {
    /// Creates a clock whose file is beside a data directory, and checks that the library works.
    pub(super) fn new(library: &Path, data_dir: &Path) -> Self {
        const PROBE_SECONDS: i64 = 100_000;
        let clock = Self {
            library: library.to_owned(),
            file: data_dir.with_extension("clock"),
        };
        clock.set(PROBE_SECONDS);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let mut date = Command::new("date");
        clock.use_in(date.arg("+%s"));
        let shown = String::from_utf8(date.output().unwrap().stdout).unwrap();
        let offset = shown.trim().parse::<i64>().unwrap() - now.cast_signed();
        assert!(
            offset >= PROBE_SECONDS,
            "{} does not change the time",
            library.display()
        );
        clock.set(0);
        clock
    }

    /// Lets a program use this clock.
    pub(super) fn use_in(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library);
        command.env("FAKETIME_TIMESTAMP_FILE", &self.file);
        command.env("FAKETIME_CACHE_DURATION", "1");
        command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        command.env("NO_FAKE_STAT", "1");
    }

    /// Sets the difference from the real time.
    pub(super) fn set(&self, offset_seconds: i64) {
        let next = self.file.with_extension("next");
        fs::write(&next, format!("{offset_seconds:+}\n")).unwrap();
        fs::rename(next, &self.file).unwrap();
    }

    /// Removes the shared memory that the library leaves behind in a killed process.
    pub(super) fn clean_up_after(process: i32) {
        for name in ["faketime_shm", "sem.faketime_sem"] {
            let _ = fs::remove_file(format!("/dev/shm/{name}_{process}"));
        }
    }
}
