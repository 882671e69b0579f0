//! A command that keeps running gets no huge pages, and the programs that it starts get the original setting.

use std::fs;

use super::Setup;
use crate::cli::stdout;
use crate::process::eventually;

const SHOW: &str = "grep -h THP_enabled /proc/self/status";

/// Returns the text after the name of a field in a file of `/proc`. `None`: this system does not report it.
fn field(path: &str, name: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(rest.trim().to_owned())
}

#[tokio::test]
async fn a_started_program_has_the_setting_of_the_caller() {
    let Some(own) = field("/proc/self/status", "THP_enabled:") else {
        return;
    };
    let setup = Setup::new().await;
    setup.ok("put app/a 1");
    for words in [
        "run --prefix app/",
        "run --prefix app/ --cache mirror",
        "lock name",
        "mirror app.json --prefix app/ --once",
    ] {
        let line = format!("{words} -- {SHOW}");
        assert_eq!(setup.ok(&line), format!("THP_enabled:\t{own}\n"), "{words}");
        let mut command = setup.command(&line);
        let output = command.env("MIMALLOC_ALLOW_THP", "0").output().unwrap();
        assert_eq!(stdout(&output), "THP_enabled:\t0\n", "{words}");
    }
    let mut command = setup.command("mirror new.json --prefix app/ --once --validate");
    let output = command.arg(format!("{SHOW} {{}}")).output().unwrap();
    assert_eq!(stdout(&output), format!("THP_enabled:\t{own}\n"), "{output:?}");
}

#[tokio::test]
async fn a_mirror_takes_no_huge_page_also_after_a_reload() {
    let setup = Setup::new().await;
    setup.ok("put app/a first");
    let mirror = setup.start("mirror app.json --prefix app/ -- echo ran > reloads");
    setup.wait_for("reloads", "ran").await;
    let folder = format!("/proc/{}", mirror.0.id());
    // The setting is the original one for the moment of a start.
    eventually("huge pages are off", async || {
        let setting = field(&format!("{folder}/status"), "THP_enabled:");
        setting.is_none_or(|setting| setting == "0").then_some(())
    })
    .await;
    // The allocator takes one before `main`. With `always`, the system may have added others by then.
    let mode = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled").unwrap_or_default();
    if mode.contains("[madvise]") {
        let size = field(&format!("{folder}/smaps_rollup"), "AnonHugePages:");
        assert!(matches!(size.as_deref(), Some("0 kB" | "2048 kB")), "{size:?}");
    }
}
