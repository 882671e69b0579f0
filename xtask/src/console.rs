//! `console`: tests the web console in headless Chromium.
//!
//! The test starts a node with authentication on a free port and in a temporary directory. It is not part of `ci`,
//! because `ci` needs only Rust and a C compiler, and no browser.

mod browser;

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use browser::Browser;
use concord_launch::Process;

use crate::args::Args;
use crate::shell::say;
use crate::{Failure, cluster};

const WALK: &str = include_str!("console/walk.js");
/// The root token of the test node, which listens only on this machine and runs only during the test.
const ROOT: &str = "sk_concord_b2YtdGhlLXdhbGsgb2YtdGhlLXdhbGsgb2YtdGhlLXc";
const STEPS: [&str; 8] = [
    "asks for a token",
    "shows the cluster",
    "says when the node does not answer",
    "creates, changes and shows keys as they are",
    "stores what was not edited as it was",
    "follows changes",
    "makes and revokes tokens",
    "makes and removes tenants",
];

/// The `console` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let chromium: Option<PathBuf> = args.value("--chromium")?;
    let pictures: Option<PathBuf> = args.value("--pictures")?;
    args.finish()?;
    let chromium = chromium.map_or_else(find, Ok)?;
    let binary = cluster::build(false)?;
    let dir = std::env::temp_dir().join(format!("concord-console-{}", std::process::id()));
    let outcome = in_directory(&dir, &binary, &chromium, pictures.as_deref());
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

fn in_directory(dir: &Path, binary: &Path, chromium: &Path, pictures: Option<&Path>) -> Result<(), Failure> {
    let token_file = dir.join("root");
    let as_failure = |e: std::io::Error| e.to_string();
    std::fs::create_dir_all(dir).map_err(as_failure)?;
    concord_launch::write_private(&token_file, ROOT.as_bytes()).map_err(as_failure)?;
    let (_node, address) = start_node(binary, dir, &token_file)?;
    let mut browser = Browser::start(chromium, &dir.join("browser"))?;
    browser.open(&format!("http://{address}/console/"))?;
    browser.evaluate(WALK)?;
    for (number, step) in STEPS.iter().enumerate() {
        let expression = format!("walk[{step:?}]({ROOT:?})");
        let walked = browser.evaluate(&expression);
        if let Some(pictures) = pictures {
            picture(&mut browser, pictures, number)?;
        }
        walked.map_err(|failure| format!("failed: the console {step}: {failure}"))?;
        say(&format!("the console {step}"));
    }
    match browser.complaints() {
        [] => Ok(()),
        complaints => Err(format!("the browser reports errors: {}", complaints.join("; "))),
    }
}

/// Writes a screenshot, for people.
fn picture(browser: &mut Browser, dir: &Path, number: usize) -> Result<(), Failure> {
    let image = browser.screenshot()?;
    std::fs::create_dir_all(dir)
        .and_then(|()| std::fs::write(dir.join(format!("{number}.png")), image))
        .map_err(|e| format!("{}: {e}", dir.display()))
}

/// Starts a node, and returns it with its address.
fn start_node(binary: &Path, dir: &Path, token_file: &Path) -> Result<(Process, String), Failure> {
    let mut command = concord_launch::isolated(binary);
    command
        .args(["start", "--http", "127.0.0.1:0", "--data-dir"])
        .arg(dir.join("data"))
        .env("CONCORD_AUTH_MODE", "on")
        .env("CONCORD_AUTH_ROOT_TOKEN_FILE", token_file);
    let mut node = Process::spawn(&mut command, Stdio::piped(), Stdio::null()).map_err(|e| e.to_string())?;
    let output = node.take_output().0.ok_or("the node has no output")?;
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    let address = lines.find_map(|line| line.strip_prefix("http listening on ").map(str::to_owned));
    let address = address.ok_or("the node ended before it accepted connections")?;
    // Reads and drops further output, so that the node does not block on a full pipe.
    std::thread::spawn(move || lines.for_each(drop));
    Ok((node, address))
}
