//! `concord run` and `concord mirror`, which deliver settings to programs.

mod files;
mod formats;
mod huge_pages;
mod mirror;
mod revisions;
mod run;
mod service;
mod shapes;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Output};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{stderr, stdout};
use crate::process::{Cluster, concord, eventually, retry, succeeded};

/// One node, and the folder in which the commands run.
struct Setup {
    cluster: Cluster,
    folder: TempDir,
}

impl Setup {
    async fn new() -> Self {
        Self {
            cluster: Cluster::start(1).await,
            folder: TempDir::new().unwrap(),
        }
    }

    /// Turns access control on. A command without a token of its own has the root token.
    async fn with_tokens() -> Self {
        Self::with_tokens_and(&[]).await
    }

    async fn with_tokens_and(variables: &[(&str, &str)]) -> Self {
        let mut setup = Self {
            cluster: Cluster::of(1),
            folder: TempDir::new().unwrap(),
        };
        let mut start = setup.cluster.node(1).command();
        start.envs(variables.iter().copied());
        start.env("CONCORD_AUTH_MODE", "on");
        start.env("CONCORD_AUTH_ROOT_TOKEN_FILE", setup.path("root"));
        setup.cluster.node(1).start_as(start);
        retry("the root token works", async || {
            succeeded(setup.output("token list --token-file root"))
        })
        .await;
        setup
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns the text of a file, which is empty if it does not exist.
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// What follows ` -- ` in the line is a script for `sh`.
    fn command(&self, line: &str) -> Command {
        let mut command = concord();
        command.current_dir(self.folder.path());
        let node = self.cluster.nodes.first().unwrap();
        command.env("CONCORD_ENDPOINTS", node.http.to_string());
        if self.path("root").exists() {
            command.env("CONCORD_TOKEN_FILE", self.path("root"));
        }
        match line.split_once(" -- ") {
            Some((words, script)) => command.args(words.split(' ')).args(["--", "sh", "-c", script]),
            None => command.args(line.split(' ')),
        };
        command
    }

    fn output(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.output(line);
        assert!(output.status.success(), "{line}: {}", stderr(&output));
        stdout(&output).to_owned()
    }

    /// Expects an exit code and a part of the error, and that the error does not have the value `hunter2`.
    #[track_caller]
    fn fails(&self, line: &str, exit: i32, said: &str) {
        let output = self.output(line);
        let error = stderr(&output);
        assert_eq!(output.status.code(), Some(exit), "{line}: {error}");
        assert!(
            error.contains(said) && !error.contains("hunter2"),
            "{line}: {error}"
        );
        assert_eq!(stdout(&output), "", "{line}");
    }

    /// Starts a command whose standard error goes to the file `notes`.
    fn start(&self, line: &str) -> Background {
        let notes = File::create(self.path("notes")).unwrap();
        Background(self.command(line).stderr(notes).spawn().unwrap())
    }

    /// Waits until a file contains a text.
    async fn wait_for(&self, name: &str, text: &str) {
        retry(&format!("{name} has {text:?}"), async || {
            let found = self.read(name);
            match found.contains(text) {
                true => Ok(()),
                false => Err((found, self.read("notes"))),
            }
        })
        .await;
    }
}

/// A command that is killed at the end of its test.
struct Background(Child);

impl Background {
    /// Sends SIGTERM, and returns the exit code.
    async fn terminate(mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        let status = eventually("it ends", async || self.0.try_wait().unwrap()).await;
        status.code()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Both fail only if it has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn ten_thousand_settings_arrive() {
    let setup = Setup::new().await;
    let mut lines = String::new();
    for number in 0..10_000 {
        lines.push_str(&format!("K{number:04}={number}\n"));
    }
    setup.write("in.env", &lines);
    setup.ok("import in.env --to-prefix app/ --timeout 60s");
    setup.ok("put first/K0000 replaced");
    let prefixes = "--prefix first/ --prefix app/ --timeout 60s";
    assert_eq!(
        setup.ok(&format!("run {prefixes} -- echo $K0000 $K9999")),
        "0 9999\n"
    );
    setup.ok(&format!("mirror out.env {prefixes} --once"));
    assert!(setup.read("out.env") == lines);
}

#[tokio::test]
async fn what_is_obviously_wrong_starts_nothing_and_writes_nothing() {
    let setup = Setup::new().await;
    for key in [
        "twice/a-b",
        "twice/a/b",
        "system/path",
        "digit/2fa",
        "own/",
        "own/a",
    ] {
        setup.ok(&format!("put {key} hunter2"));
    }
    setup.write("nul.json", r#"{"key": "nul/a", "value": "hunter2\u0000"}"#);
    setup.ok("import nul.json");
    for (prefix, exit, said) in [
        ("twice", 2, "`twice/`"),
        ("none/", 3, "`none/`"),
        ("twice/", 4, "`twice/a-b`"),
        ("system/", 4, "`system/path`"),
        ("digit/", 4, "`digit/2fa`"),
        ("own/", 4, "`own/`"),
        ("nul/", 4, "`nul/a`"),
    ] {
        setup.fails(
            &format!("run --prefix {prefix} --cache cache -- echo started"),
            exit,
            said,
        );
        setup.fails(
            &format!("mirror a.env --prefix {prefix} --once -- echo started"),
            exit,
            said,
        );
    }
    setup.ok("put twice/a hunter2");
    setup.fails("mirror a.json --prefix twice/ --once", 4, "`twice/a/b`");
    setup.fails("mirror a.conf --prefix twice/", 2, "gives no format");
    for name in ["cache", "a.env", "a.json", "a.conf"] {
        assert!(!setup.path(name).exists(), "{name}");
    }
}

#[tokio::test]
async fn a_start_is_one_request_and_a_spent_rate_is_no_outage() {
    let setup = Setup::with_tokens().await;
    setup.ok("tenant create acme");
    setup.write("token", &setup.ok("token create --role tenant_acme"));
    let mut options = "--token-file token".to_owned();
    for number in 0..8 {
        setup.ok(&format!("put acme:{number}/V{number} {number}"));
        options += &format!(" --prefix acme:{number}/");
    }
    setup.ok("tenant update acme --max-ops-per-sec 1");
    let run = format!("run {options} --cache cache -- echo $V7");
    for _ in 0..2 {
        assert_eq!(setup.ok(&run), "7\n");
    }
    setup.ok("tenant update acme --max-ops-per-sec 3");
    assert_eq!(setup.ok("export --token-file token").lines().count(), 8);

    setup.ok("tenant update acme --max-ops-per-sec 20");
    let _mirror = setup.start(&format!("mirror app.env {options}"));
    setup.ok("put acme:7/V7 followed");
    setup.wait_for("app.env", "V7=followed\n").await;
    setup.ok("put acme:0/V0 followed");
    setup.wait_for("app.env", "V0=followed\n").await;

    // A change needs no request, so it arrives although the rate admits none.
    setup.ok("tenant update acme --max-ops-per-sec 0");
    setup.ok("put acme:7/V7 last");
    setup.wait_for("app.env", "V7=last\n").await;
    setup.fails(&run, 9, "rate_limited");
}

#[tokio::test]
async fn a_prefix_needs_a_setting_unless_it_is_optional() {
    let setup = Setup::new().await;
    setup.ok("put a/X a");
    setup.ok("put b/X b");
    // The folders of Consul.
    for folder in ["a/", "a/db/", "folders/", "folders/db/"] {
        setup.ok(&format!("put {folder} "));
    }
    for (prefixes, value) in [
        ("--prefix a/ --optional-prefix b/ --optional-prefix none/", "b\n"),
        ("--optional-prefix b/ --prefix a/", "a\n"),
        ("--optional-prefix none/", "\n"),
    ] {
        assert_eq!(setup.ok(&format!("run {prefixes} -- echo $X${{DB_+set}}")), value);
    }
    for empty in ["none/", "folders/"] {
        let prefixes = format!("--prefix a/ --prefix {empty}");
        setup.fails(&format!("run {prefixes} --cache cache -- echo started"), 3, empty);
        setup.fails(
            &format!("mirror a.json {prefixes} --once"),
            3,
            "--optional-prefix",
        );
    }
    assert!(!setup.path("cache").exists() && !setup.path("a.json").exists());
    setup.fails("run -- echo started", 2, "--prefix");
}

#[tokio::test]
async fn large_files_and_values_are_read_or_refused_with_little_memory() {
    let setup = Setup::new().await;
    // The cap also counts the code, which is about 70 MiB larger without optimization.
    let cap_kib = (256 + if cfg!(debug_assertions) { 70 } else { 0 }) << 10;
    let capped = |line: &str| {
        let script = format!("ulimit -v {cap_kib}; exec \"$0\" {line} --timeout 60s > /dev/null");
        let mut command = Command::new("sh");
        command.args(["-c", &script]).arg(concord().get_program());
        command.env("CONCORD_ENDPOINTS", setup.cluster.nodes[0].http.to_string());
        command.current_dir(setup.folder.path()).output().unwrap()
    };
    let names: String = (0..230_000)
        .map(|number| format!("\"{number:05x}\":1,"))
        .collect();
    for (name, text) in [
        ("braces.yaml", format!("{{{names}}}")),
        ("escapes.yaml", format!("a: \"{}\"", "\\0".repeat(4_000_000))),
        ("controls.properties", format!("a={}", "\u{1}".repeat(8_000_000))),
    ] {
        setup.write(name, &text);
        let output = capped(&format!("import {name} --dry-run"));
        assert!(matches!(output.status.code(), Some(0 | 4)), "{name}: {output:?}");
    }
    setup.write("large", &format!("{}\n", "x".repeat(1_023)).repeat(15 << 10));
    setup.write("small", "a\n");
    for key in ["files/a", "files/b"] {
        setup.ok(&format!("put {key} --file large --timeout 60s"));
    }
    for (line, exits) in [
        ("import large --to-prefix new/", [0, 4].as_slice()),
        ("diff now large --prefix new/ --to-prefix ''", [0, 4].as_slice()),
        ("diff now small --prefix files/ --to-prefix ''", [1].as_slice()),
        (
            "diff now small --prefix files/ --to-prefix '' --output json",
            [1].as_slice(),
        ),
        (
            "import small --to-prefix files/ --prune --dry-run",
            [0].as_slice(),
        ),
    ] {
        let output = capped(&format!("{line} --format file"));
        let is_expected = output.status.code().is_some_and(|exit| exits.contains(&exit));
        assert!(is_expected, "{line}: {output:?}");
    }
    let record = serde_json::json!({"key": "record", "value": "x".repeat(15 << 20), "format": "text"});
    setup.write("record.jsonl", &format!("{record}\n"));
    let output = capped("import record.jsonl");
    assert!(matches!(output.status.code(), Some(0 | 4)), "{output:?}");
    setup.write("list", &format!("[{}0]", r#"{"a":1},"#.repeat(400_000)));
    setup.ok("put app/list --json --file list --timeout 60s");
    for (line, exit) in [
        ("get app/list", 0),
        ("mirror a.json --key app/list --once", 0),
        ("mirror a.json --prefix app/ --once", 4),
    ] {
        let output = capped(line);
        assert_eq!(output.status.code(), Some(exit), "{line}: {output:?}");
    }
}

#[tokio::test]
async fn a_node_without_a_free_watch_still_tells_the_rights_of_a_token() {
    let setup = Setup::with_tokens_and(&[("CONCORD_LIMITS_WATCHES_MAX", "1")]).await;
    setup.ok("put app/a 1");
    setup.ok("role create web read --at app/*");
    setup.write("token", &setup.ok("token create --role web"));
    let _watching = setup.start("mirror app.env --prefix app/");
    // The watch opens after the first file.
    setup.wait_for("app.env", "A=1\n").await;
    setup.ok("put app/a 2");
    setup.wait_for("app.env", "A=2\n").await;
    setup.fails("watch app/", 7, "overloaded");
    assert!(setup.ok("export app/ --token-file token").contains("app/a"));
    setup.fails("export --token-file token", 6, "may not read every key");
}
