//! A server on demand, and its clients.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{run, stderr};
use crate::process::{PATIENCE, concord, eventually};

/// The header of a client that holds the lock of `GUESTS`, as the Python package does.
pub(super) const HOLDS_LOCK: &str = "x-concord-holds-lock: 1\r\n";

pub(super) fn command(dir: &Path, idle: &str) -> Command {
    let mut command = concord();
    command.arg("serve").arg(dir).args(["--idle", idle]);
    command
}

pub(super) fn connect(dir: &Path) -> UnixStream {
    let open = File::open(dir).unwrap();
    let stream = UnixStream::connect(format!("/proc/self/fd/{}/http.sock", open.as_raw_fd())).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

/// A detached server with one silent client. It ends when the test deletes its directory.
pub(super) struct Server {
    pub(super) dir: PathBuf,
    pub(super) process: Pid,
    pub(super) client: Option<UnixStream>,
}

impl Server {
    pub(super) fn start(dir: &Path) -> Self {
        Self::start_by(&mut command(dir, "3s"), dir)
    }

    pub(super) fn start_by(starter: &mut Command, dir: &Path) -> Self {
        let output = starter.output().unwrap();
        assert!(output.status.success(), "{}", stderr(&output));
        Self::running(dir)
    }

    pub(super) fn running(dir: &Path) -> Self {
        let id = fs::read_to_string(dir.join("http.pid")).unwrap();
        Self {
            dir: dir.to_owned(),
            process: Pid::from_raw(id.trim().parse().unwrap()).unwrap(),
            client: Some(connect(dir)),
        }
    }

    /// Sends `METHOD PATH [BODY]`.
    pub(super) fn send(&self, headers: &str, line: &str) -> UnixStream {
        let (mut parts, mut stream) = (line.splitn(3, ' '), connect(&self.dir));
        let (method, path) = (
            parts.next().unwrap(),
            Path::new("/api/v1").join(parts.next().unwrap()),
        );
        let (path, body) = (path.display(), parts.next().unwrap_or_default());
        let head = format!("{method} {path} HTTP/1.0\r\ncontent-type: application/json\r\n{headers}");
        let request = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).unwrap();
        stream
    }

    /// Returns a field of the answer to a request.
    pub(super) fn ask(&self, line: &str, field: &str) -> Value {
        answer(self.send("", line), field)
    }

    /// Does the same for a client that says that it holds the lock.
    pub(super) fn ask_visibly(&self, line: &str, field: &str) -> Value {
        answer(self.send(HOLDS_LOCK, line), field)
    }

    /// Ends as the container of a script does: the script waits for overdue work, and the server is killed.
    pub(super) async fn end_with_container(&self) {
        let is_finished = async || {
            text(self.send("", "POST /finish"))
                .contains(" 204 ")
                .then_some(())
        };
        eventually("overdue work is done", is_finished).await;
        self.kill().await;
    }

    pub(super) async fn kill(&self) {
        self.signal(Signal::KILL);
        self.ended().await;
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(self.process, signal).unwrap();
    }

    pub(super) fn in_proc(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.process.as_raw_nonzero()).into()
    }

    pub(super) async fn ended(&self) {
        // Nobody may reap it, and its first thread can end before the others.
        let has_ended = || {
            fs::read_dir(self.in_proc("task")).map_or(0, Iterator::count) <= 1
                && fs::read_link(self.in_proc("cwd")).is_err()
        };
        eventually("the server ends", async || has_ended().then_some(())).await;
    }
}

pub(super) fn text(mut stream: UnixStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

/// Returns a field of the `data` or the `error` of an answer.
pub(super) fn answer(stream: UnixStream, field: &str) -> Value {
    let body: Value = serde_json::from_str(text(stream).split_once("\r\n\r\n").unwrap().1).unwrap();
    let found = body
        .get("data")
        .or(body.get("error"))
        .and_then(|part| part.get(field));
    found.unwrap_or_else(|| panic!("no {field}: {body}")).clone()
}

/// Lets time pass in which nothing may happen, or in which no process runs.
pub(super) async fn pass(seconds: u64) {
    let end = Instant::now() + Duration::from_secs(seconds);
    eventually("the time passes", async || (Instant::now() > end).then_some(())).await;
}

/// Returns `concord serve` for a starter with this memory.
pub(super) fn small_command(dir: &Path, memory_mib: u64) -> Command {
    let (mut shell, script) = (
        Command::new("sh"),
        r#"ulimit -d "$2" && exec "$0" serve "$1" --idle 1m"#,
    );
    shell.args(["-c", script]).arg(concord().get_program());
    shell.arg(dir).arg((memory_mib << 10).to_string());
    shell
}

/// Returns the program for another user. `None` unless this test is root, and that user can run the program.
pub(super) fn concord_as(user: u32) -> Option<Command> {
    let program = || {
        let mut command = concord();
        command.uid(user).gid(user).current_dir("/");
        command
    };
    program().arg("--version").output().ok().map(|_| program())
}

/// Runs `concord serve DIR FLAG`.
#[track_caller]
pub(super) fn control(dir: &Path, flag: &str) {
    let output = concord().arg("serve").arg(dir).arg(flag).output().unwrap();
    assert!(output.status.success(), "{flag}: {}", stderr(&output));
}

/// Takes the lock by which a client shows that it lives.
pub(super) fn hold_lock(dir: &Path) -> File {
    let file = File::open(dir.join("GUESTS")).unwrap();
    file.lock_shared().unwrap();
    file
}

/// Returns the exit code of `health`, and the findings of one check: their levels and messages.
pub(super) fn health(dir: &Path, check: &str) -> (i32, String) {
    let output = run(dir, "health --output json");
    let health: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let findings = health.get("findings").unwrap().as_array().unwrap().iter();
    let text = |found: &Value, field| found.get(field).unwrap().as_str().unwrap_or_default().to_owned();
    let own = findings.filter(|found| text(found, "check") == check);
    let lines = own.map(|found| {
        ["level", "message", "advice"]
            .map(|field| text(found, field))
            .join(": ")
    });
    (
        output.status.code().unwrap(),
        lines.collect::<Vec<_>>().join("\n"),
    )
}

/// Copies a directory as `cp -a` does.
pub(super) fn copy(from: &Path, to: &Path) {
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

/// Returns the names and the bytes of all files below a folder.
pub(super) fn files(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths: Vec<_> = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .map(|it| it.unwrap().path())
        .collect();
    paths.sort();
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => vec![(path.clone(), fs::read(path).unwrap_or_default())],
    };
    paths.into_iter().flat_map(read).collect()
}
