//! `console`: tests the web console in headless Chromium.
//!
//! The test starts `concord etcd` behind nginx, and then three nodes, on free ports and in a temporary directory. All
//! have authentication and ids of 64 bits.
//!
//! Its steps are scripts that run in the page. For what a page cannot do, such as pressing a real key, they give orders
//! to this module. The test is not part of `ci`, because `ci` needs only Rust and a C compiler, and no browser.

mod browser;
mod servers;

use std::path::{Path, PathBuf};

use browser::{Browser, at};
use serde_json::Value;
use servers::Node;

use crate::args::Args;
use crate::shell::say;
use crate::{Failure, cluster};

/// The tools of the steps.
const TOOLS: &str = include_str!("console/walk.js");
/// The steps for the cluster, in their order.
const OF_CLUSTER: [&str; 3] = [
    include_str!("console/keys.js"),
    include_str!("console/undo.js"),
    include_str!("console/operations.js"),
];
/// The steps for `concord etcd` behind nginx.
const BEHIND_PROXY: &str = include_str!("console/proxy.js");
/// Neighbours that are equal as numbers of JavaScript.
const IDS: [u64; 3] = [
    10_276_657_743_932_975_437,
    10_276_657_743_932_975_438,
    10_276_657_743_932_975_439,
];
/// The root token of the test nodes, which listen only on this machine and run only during the test.
const ROOT: &str = "sk_concord_b2YtdGhlLXdhbGsgb2YtdGhlLXdhbGsgb2YtdGhlLXc";

/// The `console` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let chromium: Option<PathBuf> = args.value("--chromium")?;
    let nginx: Option<PathBuf> = args.value("--nginx")?;
    let program: Option<PathBuf> = args.value("--program")?;
    let pictures: Option<PathBuf> = args.value("--pictures")?;
    args.finish()?;
    let browsers = ["chromium", "chromium-browser", "google-chrome"];
    let setup = Setup {
        chromium: chromium.map_or_else(|| find(&browsers, "chromium"), Ok)?,
        nginx: nginx.map_or_else(|| find(&["nginx"], "nginx"), Ok)?,
        program: program.map_or_else(|| cluster::build(false), Ok)?,
        pictures,
    };
    let dir = std::env::temp_dir().join(format!("concord-console-{}", std::process::id()));
    std::fs::create_dir_all(&dir).map_err(|e| e.to_string())?;
    let outcome = setup.behind_proxy(&dir).and_then(|()| setup.with_cluster(&dir));
    // The killed browser may have left files.
    let _ = std::fs::remove_dir_all(&dir);
    outcome
}

/// Returns the first of these programs on the `PATH`, or in the directory of programs for administrators.
fn find(names: &[&str], flag: &str) -> Result<PathBuf, Failure> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain([PathBuf::from("/usr/sbin")])
        .flat_map(|dir| names.iter().map(move |name| dir.join(name)))
        .find(|program| program.is_file())
        .ok_or_else(|| format!("there is no {flag} on the PATH; name its program with --{flag} PATH"))
}

/// The programs of the test, and the directory for its screenshots.
struct Setup {
    program: PathBuf,
    chromium: PathBuf,
    nginx: PathBuf,
    pictures: Option<PathBuf>,
}

impl Setup {
    fn with_cluster(&self, dir: &Path) -> Result<(), Failure> {
        let [first, second, third] = IDS;
        let start = |id, member| Node::start(&self.program, dir, (id, ROOT), member);
        let first = start(first, None)?;
        let others = vec![
            start(second, Some(&first.peer))?,
            start(third, Some(&first.peer))?,
        ];
        let mut walk = self.walk(&dir.join("browser"), &OF_CLUSTER.concat(), others)?;
        walk.all(&[format!("http://{}/console/", first.http)])
    }

    fn behind_proxy(&self, dir: &Path) -> Result<(), Failure> {
        let node = Node::start_as_etcd(&self.program, dir)?;
        let (_nginx, address) = servers::start_proxy(&self.nginx, dir, &node.http)?;
        let mut walk = self.walk(&dir.join("other-browser"), BEHIND_PROXY, Vec::new())?;
        // The browser remembers the password and the cookie from the first address, as if the user had signed in.
        walk.all(&[
            format!("http://proxy:secret@{address}/sign-on"),
            format!("http://{address}/console/"),
        ])
    }

    fn walk(&self, profile: &Path, steps: &str, others: Vec<Node>) -> Result<Walk, Failure> {
        let mut browser = Browser::start(&self.chromium, profile)?;
        let ids = IDS.map(|id| id.to_string());
        browser.open(&format!(
            "(() => {{ const ROOT = {ROOT:?}, IDS = {ids:?};\n{TOOLS}{steps} }})()"
        ))?;
        Ok(Walk {
            browser,
            others,
            pictures: self.pictures.clone(),
        })
    }
}

struct Walk {
    browser: Browser,
    /// The nodes that do not serve the page.
    others: Vec<Node>,
    pictures: Option<PathBuf>,
}

impl Walk {
    /// Runs all steps. Before each one, the browser loads these addresses.
    fn all(&mut self, urls: &[String]) -> Result<(), Failure> {
        let load = |browser: &mut Browser| urls.iter().try_for_each(|url| browser.load(url));
        load(&mut self.browser)?;
        let steps = self.browser.evaluate("walk.names")?;
        for (number, step) in steps.as_array().into_iter().flatten().enumerate() {
            let step = step.as_str().unwrap_or_default();
            // Each step begins with a new page, which has only what the console has stored in the browser.
            load(&mut self.browser)?;
            if let Err(failure) = self.step(number) {
                self.picture("failure")?;
                return Err(format!("failed: the console {step}: {failure}"));
            }
            say(&format!("the console {step}"));
        }
        match self.browser.complaints() {
            [] => Ok(()),
            complaints => Err(format!("the browser reports errors: {}", complaints.join("; "))),
        }
    }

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
