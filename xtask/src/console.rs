//! `console`: tests the web console in headless Chromium.
//!
//! The test starts three nodes with authentication on free ports and in a temporary directory. Its steps are scripts
//! that run in the page. For what a page cannot do, such as pressing a real key, they give orders to this module. The
//! test is not part of `ci`, because `ci` needs only Rust and a C compiler, and no browser.

mod browser;

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use browser::{Browser, at};
use concord_launch::Process;
use serde_json::Value;

use crate::args::Args;
use crate::shell::say;
use crate::{Failure, cluster};

/// The tools of the steps, then the steps in their order.
const SCRIPTS: [&str; 4] = [
    include_str!("console/walk.js"),
    include_str!("console/keys.js"),
    include_str!("console/undo.js"),
    include_str!("console/operations.js"),
];
/// The root token of the test nodes, which listen only on this machine and run only during the test.
const ROOT: &str = "sk_concord_b2YtdGhlLXdhbGsgb2YtdGhlLXdhbGsgb2YtdGhlLXc";

/// The `console` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let chromium: Option<PathBuf> = args.value("--chromium")?;
    let program: Option<PathBuf> = args.value("--program")?;
    let pictures: Option<PathBuf> = args.value("--pictures")?;
    args.finish()?;
    let chromium = chromium.map_or_else(find, Ok)?;
    let program = program.map_or_else(|| cluster::build(false), Ok)?;
    let dir = std::env::temp_dir().join(format!("concord-console-{}", std::process::id()));
    let outcome = in_directory(&dir, &program, &chromium, pictures);
    // The killed browser may have left files.
    let _ = std::fs::remove_dir_all(&dir);
    outcome
}

fn find() -> Result<PathBuf, Failure> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let names = ["chromium", "chromium-browser", "google-chrome"];
    std::env::split_paths(&path)
        .flat_map(|dir| names.map(|name| dir.join(name)))
        .find(|program| program.is_file())
        .ok_or_else(|| "there is no Chromium on the PATH; name its program with --chromium PATH".to_owned())
}

fn in_directory(
    dir: &Path,
    program: &Path,
    chromium: &Path,
    pictures: Option<PathBuf>,
) -> Result<(), Failure> {
    std::fs::create_dir_all(dir).map_err(|e| e.to_string())?;
    let first = Node::start(program, dir, 1, None)?;
    let mut walk = Walk {
        browser: Browser::start(chromium, &dir.join("browser"))?,
        others: vec![
            Node::start(program, dir, 2, Some(&first.peer))?,
            Node::start(program, dir, 3, Some(&first.peer))?,
        ],
        pictures,
    };
    let script = format!("(() => {{ const ROOT = {ROOT:?};\n{} }})()", SCRIPTS.concat());
    walk.browser.open(&script)?;
    let url = format!("http://{}/console/", first.http);
    walk.browser.load(&url)?;
    let steps = walk.browser.evaluate("walk.names")?;
    for (number, step) in steps.as_array().into_iter().flatten().enumerate() {
        let step = step.as_str().unwrap_or_default();
        // Each step begins with a new page, which has only what the console has stored in the browser.
        walk.browser.load(&url)?;
        if let Err(failure) = walk.step(number) {
            walk.picture("failure")?;
            return Err(format!("failed: the console {step}: {failure}"));
        }
        say(&format!("the console {step}"));
    }
    match walk.browser.complaints() {
        [] => Ok(()),
        complaints => Err(format!("the browser reports errors: {}", complaints.join("; "))),
    }
}

struct Walk {
    browser: Browser,
    /// The nodes that do not serve the page.
    others: Vec<Node>,
    pictures: Option<PathBuf>,
}

impl Walk {
    /// Runs a step and performs its orders, until it ends.
    fn step(&mut self, number: usize) -> Result<(), Failure> {
        let mut order = self.browser.evaluate(&format!("walk.begin({number})"))?;
        while let Value::String(what) = at(&order, "/0") {
            let argument = at(&order, "/1");
            match what.as_str() {
                "picture" => self.picture(argument.as_str().unwrap_or_default())?,
                "kill a node" => drop(self.others.pop()),
                method => drop(self.browser.call(method, argument)?),
            }
            order = self.browser.evaluate("walk.resume()")?;
        }
        Ok(())
    }

    /// Writes a screenshot, for people.
    fn picture(&mut self, name: &str) -> Result<(), Failure> {
        let Some(dir) = &self.pictures else { return Ok(()) };
        let image = self.browser.screenshot()?;
        std::fs::create_dir_all(dir)
            .and_then(|()| std::fs::write(dir.join(format!("{name}.png")), image))
            .map_err(|e| format!("{}: {e}", dir.display()))
    }
}

/// A running node with its addresses. Dropping it kills the process.
struct Node {
    _process: Process,
    http: String,
    peer: String,
}

impl Node {
    /// Starts a node that joins the one at the peer address `member`, or forms a cluster.
    fn start(program: &Path, dir: &Path, id: u8, member: Option<&str>) -> Result<Self, Failure> {
        let mut command = concord_launch::isolated(program);
        command
            .args(["start", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0"])
            .args(["--node-id", &id.to_string(), "--data-dir"])
            .arg(dir.join(format!("node-{id}")))
            .args(member.into_iter().flat_map(|member| ["--join", member]))
            .env("CONCORD_PEERS_SECRET", "the secret of the console test")
            .env("CONCORD_AUTH_MODE", "on")
            .env("CONCORD_ROOT_TOKEN", ROOT)
            .env("CONCORD_AUDIT_ENABLED", "true")
            .env("CONCORD_BACKUP_DIR", dir.join("backups"))
            .env("CONCORD_BACKUP_CONTINUOUS", "true");
        let process = Process::spawn(&mut command, Stdio::piped(), Stdio::null());
        let mut process = process.map_err(|e| format!("cannot run {}: {e}", program.display()))?;
        let output = process.take_output().0.ok_or("the node has no output")?;
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        let (mut http, mut peer) = (None, None);
        while http.is_none() || peer.is_none() {
            let line = lines
                .next()
                .ok_or("a node ended before it accepted connections")?;
            match line.split_once(" listening on ") {
                Some(("http", address)) => http = Some(address.to_owned()),
                Some(("peers", address)) => peer = Some(address.to_owned()),
                Some(_) | None => {}
            }
        }
        // Reads and drops further output, so that the node does not block on a full pipe.
        std::thread::spawn(move || lines.for_each(drop));
        Ok(Self {
            _process: process,
            http: http.unwrap_or_default(),
            peer: peer.unwrap_or_default(),
        })
    }
}
