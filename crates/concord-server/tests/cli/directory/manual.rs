//! Runs the page "One machine" from its top to its end: each line of its shell blocks, and each of its settings.
//!
//! The test takes the place of systemd, and runs the commands of the shipped unit.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::control::start_service;
use super::server::control;
use super::{Running, stdout};
use crate::process::{PATIENCE, concord, free_address};

const PAGE: &str = include_str!("../../../../../docs/guide/one-machine.md");

/// Returns the page for the user of this test, with free addresses, and with its disks below a folder.
fn page_in(root: &Path) -> String {
    let addresses = (1..=3).flat_map(|host| [4_000, 4_100].map(|port| format!("10.0.0.{host}:{port}")));
    let page = PAGE.replace("/mnt/", &format!("{}/mnt/", root.display()));
    let page = page.replace("sudo ", "").replace(" -o app -g app", "");
    let page = page.replace("/etc/systemd/system/", "installed.service");
    let addresses = addresses.chain(["127.0.0.1:9568".to_owned()]);
    addresses.fold(page, |page, address| {
        page.replace(&address, &free_address().to_string())
    })
}

fn shell(root: &Path, line: &str) -> Command {
    let program = concord();
    let folder = Path::new(program.get_program()).parent().unwrap().display();
    let mut shell = Command::new("sh");
    shell
        .args(["-c", line])
        .current_dir(root)
        .stdin(Stdio::null())
        .env_clear();
    shell.env("PATH", format!("{folder}:{}", std::env::var("PATH").unwrap()));
    shell
}

/// Does what `systemctl` does with these words.
fn manage(root: &Path, words: &str, service: &mut Option<Running>) {
    let dir = &root.join("data");
    match words.strip_suffix(" concord-serve").unwrap() {
        "enable --now" | "start" => {
            let folder = tempfile::tempdir().unwrap();
            let systemd = UnixDatagram::bind(folder.path().join("notify")).unwrap();
            systemd.set_read_timeout(Some(PATIENCE)).unwrap();
            *service = Some(start_service(dir, &systemd));
        }
        "disable --now" | "stop" => {
            let mut service = service.take().unwrap();
            kill_process(Pid::from_child(&service.0), Signal::TERM).unwrap();
            assert!(service.0.wait().unwrap().success());
        }
        "reload" => control(dir, "--restart"),
        other => panic!("{other}"),
    }
}

#[test]
fn the_page_on_one_machine_runs_as_written() {
    let work = tempfile::tempdir().unwrap();
    let (root, mut nodes, mut checked) = (work.path(), Vec::new(), 0);
    let (page, settings) = (page_in(root), root.join("data/concord.toml"));
    let mut service = None;
    fs::write(root.join("concord-serve.service"), "").unwrap();
    for block in page.split("```").skip(1).step_by(2) {
        if let Some(lines) = block.strip_prefix("toml\n") {
            fs::write(
                &settings,
                fs::read_to_string(&settings).unwrap_or_default() + lines,
            )
            .unwrap();
        }
        for line in block.strip_prefix("sh\n").unwrap_or_default().lines() {
            if let Some(words) = line.strip_prefix("systemctl ") {
                manage(root, words, &mut service);
                continue;
            }
            if line.starts_with("concord start") {
                let mut node = shell(root, &format!("exec {line}"));
                let mut node = Running(node.stdout(Stdio::piped()).spawn().unwrap());
                assert!(node.line().contains("runs as node"), "{line}");
                nodes.push(node);
                continue;
            }
            let output = shell(root, line).output().unwrap();
            assert!(output.status.success(), "{line}: {output:?}");
            if let Some((_, printed)) = line.split_once("# prints ") {
                assert!(stdout(&output).contains(printed), "{line}: {output:?}");
                checked += 1;
            }
        }
    }
    assert!(nodes.len() == 3 && checked >= 5, "{checked}");
}
