//! Runs the quick starts for Rust and for the server, and the page of the service. One shell gets each command of their
//! console blocks, and must print what the page shows. The Python tests run the third quick start.

#[expect(dead_code, reason = "the test passes the arguments itself, without `main`")]
#[path = "../../examples/fleet.rs"]
mod fleet;
#[path = "../../examples/settings.rs"]
mod settings;

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::process::{PATIENCE, concord, free_address};

const RUST: &str = include_str!("../../../../docs/guide/start-rust.md");
const SERVER: &str = include_str!("../../../../docs/guide/tutorial.md");
const SERVICE: &str = include_str!("../../../../docs/guide/service.md");
/// Set in a copy of this test program that is to run the example. It has the arguments of the command.
const IS_EXAMPLE: &str = "RUNS_THE_EXAMPLE";
/// The start of the line that follows the output of a command.
const STATUS: &str = "status ";

/// A shell with the programs of a folder. Dropping it kills all that it has started.
struct Shell {
    process: Child,
    lines: Receiver<String>,
}

impl Shell {
    fn start(work: &Path) -> Self {
        let path = format!("{}:{}", work.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("sh");
        command.current_dir(work).process_group(0).env_clear();
        command.env("PATH", path).stdin(Stdio::piped());
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            let mut printed = output.lines().map_while(Result::ok);
            printed.try_for_each(|line| sender.send(line))
        });
        Self { process, lines }
    }

    fn send(&mut self, line: &str) {
        writeln!(self.process.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Returns the next line, without those of the test harness around the example.
    fn line(&self) -> String {
        loop {
            let line = self.lines.recv_timeout(PATIENCE).unwrap();
            if !["", ".", "running 1 test"].contains(&line.as_str()) && !line.starts_with("test ") {
                return line.trim_end().to_owned();
            }
        }
    }

    fn follow(&mut self, page: &str) {
        let blocks = page.split("```console\n").skip(1);
        let session = String::from_iter(blocks.map(|rest| rest.split("```").next().unwrap()));
        assert!(session.contains("$ kill -9"));
        for step in format!("\n{session}").split("\n$ ").skip(1) {
            let mut lines = step.lines();
            let command = lines.next().unwrap();
            self.check(command, &Vec::from_iter(lines));
        }
    }

    fn check(&mut self, command: &str, expected: &[&str]) {
        if command.ends_with('&') {
            self.send(command);
            for line in expected {
                assert_eq!(self.line(), *line, "{command}");
            }
            return;
        }
        // A person needs longer for the next command than the process needs to end.
        let wait = match command.strip_prefix("kill ") {
            Some(words) => format!(" && {{ wait {} 2>/dev/null || true; }}", words.replace("-9 ", "")),
            None => String::new(),
        };
        // The empty line ends an output that lacks its own end.
        self.send(&format!(
            "{{ {command}{wait}; }} 2>&1; printf '\\n{STATUS}%s\\n' $?"
        ));
        let mut printed = Vec::new();
        let status = loop {
            match self.line() {
                line if line.starts_with(STATUS) => break line,
                line => printed.push(line),
            }
        };
        // A process in the background can answer the command after its end.
        while status == "status 0" && printed.len() < expected.len() {
            printed.push(self.line());
        }
        assert_eq!(printed.len(), expected.len(), "{command}: {printed:?}");
        for (line, shown) in printed.iter().zip(expected) {
            // Dots stand for an end that differs in each run.
            let is_start = shown
                .strip_suffix("...")
                .is_some_and(|start| line.starts_with(start));
            assert!(is_start || line == shown, "{command}: {line}");
        }
        let is_error = expected.iter().any(|line| line.starts_with("concord: "));
        assert_eq!(status != "status 0", is_error, "{command}: {status}");
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let killed = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        drop((killed, self.process.wait()));
    }
}

/// Writes a script that becomes the example of a test, as `cargo run` does. With the argument `build`, it does nothing.
fn write_launcher(path: &Path, test: &str) {
    let script = format!(
        "#!/bin/sh\n[ \"$1\" = build ] || {IS_EXAMPLE}=\"$*\" exec '{}' --exact cli::starts::{test} --nocapture --quiet\n",
        std::env::current_exe().unwrap().display()
    );
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, script).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn the_service_for_tenants_runs_as_one_process_and_as_three() {
    if std::env::var_os(IS_EXAMPLE).is_some() {
        return settings::main().unwrap();
    }
    let work = tempfile::tempdir().unwrap();
    for path in ["cargo", "target/debug/settings"] {
        write_launcher(
            &work.path().join(path),
            "the_service_for_tenants_runs_as_one_process_and_as_three",
        );
    }
    // In two steps, because a free port can contain the digits of a shown one.
    let shown = ["8080", "8081", "8082", "8083", "4101", "4102", "4103"];
    let mut page = SERVICE.to_owned();
    for port in shown {
        page = page.replace(port, &format!("<{port}>"));
    }
    for port in shown {
        page = page.replace(&format!("<{port}>"), &free_address().port().to_string());
    }
    let mut shell = Shell::start(work.path());
    // A request after a kill waits for the election, which is slow on a busy machine.
    shell.send("export CONCORD_REQUEST_TIMEOUT=50s");
    shell.follow(&page);
}

#[test]
fn the_start_with_rust_follows_its_setting_and_its_instances() {
    if let Ok(arguments) = std::env::var(IS_EXAMPLE) {
        let arguments = Vec::from_iter(arguments.split(' ').skip_while(|word| *word != "--").skip(1));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(fleet::run(&arguments)).unwrap();
        // The report of the test harness could split a line of the proxy.
        std::process::exit(0);
    }
    let work = tempfile::tempdir().unwrap();
    let test = "the_start_with_rust_follows_its_setting_and_its_instances";
    write_launcher(&work.path().join("cargo"), test);
    Shell::start(work.path()).follow(RUST);
}

#[test]
fn the_start_with_rust_shows_the_program_of_the_example() {
    let example = include_str!("../../examples/fleet.rs").replace("pub(crate) ", "");
    let (_, program) = example.split_once(")]\n\n").unwrap();
    assert!(RUST.contains(&format!("```rust,no_run\n{program}```")));
}

#[test]
fn the_start_with_the_server_keeps_its_job_and_its_lock_after_the_kill() {
    let work = tempfile::tempdir().unwrap();
    symlink(concord().get_program(), work.path().join("concord")).unwrap();
    let address = free_address().to_string();
    let page = SERVER.replace("127.0.0.1:4000", &address);
    let mut shell = Shell::start(work.path());
    shell.send(&format!("export CONCORD_ENDPOINTS={address} CONCORD_TIMEOUT=60s"));
    shell.follow(&page.replace("$ concord start", &format!("$ concord start --http {address}")));
}
