//! The log of a detached server: two files of a bounded size in the working directory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::os::daemon;

const FILE: &str = "concord.log";
const EARLIER_FILE: &str = "concord.log.1";
/// The size of each file, and of the lines that wait in memory.
const BYTES_MAX: usize = 1 << 20;

/// Keeps the lines of a start in memory, so that a process which may not use the directory writes nothing there.
#[derive(Debug, Default)]
pub(super) struct Log(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    file: Option<File>,
    waiting: Vec<u8>,
}

impl Log {
    /// Begins to write the file. The server also works without it.
    pub(super) fn open(&self) {
        let mut state = self.state();
        // The file may belong to another user.
        state.file = daemon::open_log(FILE).or_else(|_| rotate()).ok();
        let waiting = std::mem::take(&mut state.waiting);
        drop(state.append(&waiting));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let lines = lines.get(..BYTES_MAX).unwrap_or(lines);
        let Some(file) = &mut self.file else {
            if self.waiting.len() + lines.len() <= BYTES_MAX {
                self.waiting.extend_from_slice(lines);
            }
            return Ok(());
        };
        if file.metadata()?.len() > (BYTES_MAX - lines.len()) as u64 {
            *file = rotate()?;
        }
        file.write_all(lines)
    }
}

fn rotate() -> io::Result<File> {
    match fs::rename(FILE, EARLIER_FILE) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => daemon::open_log(FILE),
    }
}

impl Write for &Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.state().append(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
