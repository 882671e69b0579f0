//! One node as a child process, and what it says about itself over HTTP.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use concord_launch::{Process, Seat};
use serde_json::Value;

use super::{http, logs, pasteable};
use crate::Failure;

/// A node that was started here.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) seat: Seat,
    pub(super) process: Process,
    binary: PathBuf,
    /// Whether [`Node::newly_exited`] has reported its end.
    pub(super) has_exited: bool,
}

impl Node {
    /// Starts it.
    pub(super) fn start(binary: &Path, seat: Seat) -> Result<Self, Failure> {
        let mut command = seat.start(Command::new(binary));
        // A group of its own: Ctrl-C in the terminal is this program's to answer.
        let mut process = Process::spawn(command.process_group(0), Stdio::piped(), Stdio::piped())
            .map_err(|e| format!("cannot start node {}: {e}", seat.id))?;
        if let (Some(stdout), Some(stderr)) = process.take_output() {
            logs::copy(seat.id, stdout);
            logs::copy(seat.id, stderr);
        }
        Ok(Self {
            seat,
            process,
            binary: binary.to_owned(),
            has_exited: false,
        })
    }

    /// Starts it once more, after its end.
    pub(super) fn start_again(&mut self) -> Result<(), Failure> {
        Self::start(&self.binary, self.seat.clone()).map(|node| *self = node)
    }

    /// How to start it by hand.
    pub(super) fn command_line(&self) -> String {
        pasteable(&self.seat.start(Command::new(&self.binary)))
    }

    /// How it ended, the first time that this is asked after its end.
    pub(super) fn newly_exited(&mut self) -> Option<ExitStatus> {
        let exit = self.process.ended()?;
        (!std::mem::replace(&mut self.has_exited, true)).then_some(exit)
    }

    /// Whether it has a leader and has caught up.
    pub(super) fn is_ready(&self) -> bool {
        http::get(self.seat.http, "/ready").is_ok_and(|answer| answer.status == 200)
    }

    /// In words.
    pub(super) fn why_not_ready(&self) -> String {
        match http::get(self.seat.http, "/ready") {
            Ok(answer) => format!(
                "node {} answers {} {}",
                self.seat.id,
                answer.status,
                answer.body.trim()
            ),
            Err(e) => format!("node {} does not answer on {}: {e}", self.seat.id, self.seat.http),
        }
    }

    /// Whom it follows.
    pub(super) fn known_leader(&self) -> Option<u64> {
        let answer = http::get(self.seat.http, "/api/v1/status").ok()?;
        leader_in(&answer.body)
    }
}

fn leader_in(status: &str) -> Option<u64> {
    let status: Value = serde_json::from_str(status).ok()?;
    status.pointer("/data/leader")?.as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_is_read_from_a_status() {
        assert_eq!(leader_in(r#"{"status": "ok", "data": {"leader": 2}}"#), Some(2));
        assert_eq!(leader_in(r#"{"status": "ok", "data": {"leader": null}}"#), None);
        assert_eq!(leader_in("not json"), None);
    }
}
