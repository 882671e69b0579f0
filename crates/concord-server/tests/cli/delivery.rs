//! `concord run` and `concord mirror`, which deliver settings to programs.

mod formats;
mod mirror;
mod run;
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
async fn ten_thousand_settings_arrive_from_several_pages() {
    let setup = Setup::new().await;
    let mut lines = String::new();
    for number in 0..10_000 {
        lines.push_str(&format!("K{number:04}={number}\n"));
    }
    setup.write("in.env", &lines);
    setup.ok("import in.env --to-prefix app/ --timeout 60s");
    setup.ok("put first/k0000 replaced");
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
async fn reads_wait_for_the_rate_of_a_tenant_and_then_the_cache_serves() {
    let setup = Setup::with_tokens().await;
    setup.ok("tenant create acme");
    setup.write("token", &setup.ok("token create --role tenant_acme"));
    let mut options = "--token-file token".to_owned();
    for number in 0..8 {
        setup.ok(&format!("put acme:{number}/v{number} {number}"));
        options += &format!(" --prefix acme:{number}/");
    }
    // One read of these prefixes needs more requests than that.
    setup.ok("tenant update acme --max-ops-per-sec 20");
    let run = format!("run {options} --cache cache -- echo $V7");
    assert_eq!(setup.ok(&run), "7\n");
    let mirror = setup.start(&format!("mirror app.env {options}"));
    setup.wait_for("app.env", "V7=7\n").await;
    drop(mirror);

    setup.ok("tenant update acme --max-ops-per-sec 3");
    assert_eq!(setup.ok("export --token-file token").lines().count(), 8);

    setup.ok("tenant update acme --max-ops-per-sec 1");
    let run = run.replace("--cache", "--timeout 300ms --cache");
    let cached = setup.output(&run);
    assert_eq!(stdout(&cached), "7\n", "{cached:?}");
    assert!(stderr(&cached).contains("may be old"), "{cached:?}");
    setup.fails(&run.replace("--cache cache ", ""), 9, "rate_limited");
}

#[tokio::test]
async fn a_node_without_a_free_watch_still_tells_the_rights_of_a_token() {
    let setup = Setup::with_tokens_and(&[("CONCORD_LIMITS_WATCHES_MAX", "1")]).await;
    setup.ok("put app/a 1");
    setup.ok("role create web read --at app/*");
    setup.write("token", &setup.ok("token create --role web"));
    let _watching = setup.start("mirror app.env --prefix app/");
    setup.wait_for("app.env", "A=1\n").await;
    setup.fails("watch app/", 7, "overloaded");
    assert!(setup.ok("export app/ --token-file token").contains("app/a"));
    setup.fails("export --token-file token", 6, "may not read every key");
}
