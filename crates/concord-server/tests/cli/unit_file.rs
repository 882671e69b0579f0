//! A node under the rules of the systemd unit that Concord ships: `deploy/systemd/concord.service`.
//!
//! The filter of system calls belongs to a process for the rest of its life. The test therefore starts its own program
//! once more, which puts the filter on itself and then becomes the node.

mod systemd;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::str::FromStr;

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};
use syscalls::Sysno;

use self::systemd::Systemd;
use crate::process::{Cluster, run};

const UNIT: &str = include_str!("../../../../deploy/systemd/concord.service");
const SETTINGS: &str = include_str!("../../../../deploy/concord.toml");
const GROUPS: &str = include_str!("../testdata/system-calls.txt");
/// Has the command line that the filtered process becomes, one word a line.
const BECOME: &str = "UNIT_FILE_TEST_BECOMES";
const TEST: &str = "cli::unit_file::a_node_under_the_unit_takes_snapshots_and_backups";

/// The values of a setting of the unit, in order.
fn values(name: &str) -> impl Iterator<Item = &'static str> {
    UNIT.lines()
        .filter_map(move |line| line.strip_prefix(name)?.strip_prefix('='))
}

/// The calls that a word of a filter names: a call, or a group of them.
fn named(word: &str) -> BTreeSet<&str> {
    if !word.starts_with('@') {
        return BTreeSet::from([word]);
    }
    let mut blocks = GROUPS.split("\n\n");
    let calls = blocks.find_map(|block| block.strip_prefix(word)?.strip_prefix('\n'));
    calls
        .unwrap_or_else(|| panic!("the calls of {word} are not in testdata/system-calls.txt"))
        .split_whitespace()
        .collect()
}

/// What the unit allows, by the rules of `SystemCallFilter=`: the first line is a list of what is allowed, later ones
/// add to it or, behind `~`, take from it. What every program needs is always allowed.
fn allowed() -> BTreeSet<&'static str> {
    let mut allowed = named("@default");
    allowed.extend([
        "execve",
        "exit",
        "exit_group",
        "getrlimit",
        "rt_sigreturn",
        "arch_prctl",
    ]);
    for (number, line) in values("SystemCallFilter").enumerate() {
        let (takes, words) = line
            .strip_prefix('~')
            .map_or((false, line), |words| (true, words));
        assert!(number > 0 || !takes, "the filter begins with what is allowed");
        for word in words.split_whitespace() {
            let calls = named(word);
            if takes {
                allowed.retain(|call| !calls.contains(call));
            } else {
                allowed.extend(calls);
            }
        }
    }
    allowed
}

/// Puts the unit's filter on this process and becomes the program that `words` name.
fn become_filtered(words: &str) -> ! {
    let numbers = allowed()
        .into_iter()
        .filter_map(|name| Sysno::from_str(name).ok());
    let rules: BTreeMap<_, _> = numbers.map(|call| (i64::from(call.id()), Vec::new())).collect();
    // A call that is not allowed ends the process here, whatever the unit says: nothing that Concord does may need one.
    let arch = std::env::consts::ARCH.try_into().unwrap();
    let filter = SeccompFilter::new(rules, SeccompAction::KillProcess, SeccompAction::Allow, arch).unwrap();
    let program: BpfProgram = filter.try_into().unwrap();
    seccompiler::apply_filter(&program).unwrap();
    let mut words = words.lines();
    let error = Command::new(words.next().unwrap())
        .args(words)
        .env_remove(BECOME)
        .exec();
    panic!("{error}");
}

#[tokio::test]
async fn a_node_under_the_unit_takes_snapshots_and_backups() {
    if let Ok(words) = std::env::var(BECOME) {
        become_filtered(&words);
    }
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1);
    let plain = node.command();
    let words: Vec<_> = std::iter::once(plain.get_program())
        .chain(plain.get_args())
        .map(|word| word.to_str().unwrap())
        .collect();
    let mut filtered = Command::new(std::env::current_exe().unwrap());
    filtered
        .args(["--exact", TEST, "--nocapture"])
        .env(BECOME, words.join("\n"));
    for (name, _) in plain.get_envs().filter(|(_, value)| value.is_none()) {
        filtered.env_remove(name);
    }
    filtered.env("CONCORD_CONTEXTS", "");
    let mut systemd = Systemd::listen();
    systemd.supervise(&mut filtered);
    node.start_as(filtered);
    systemd.hears("READY=1").await;
    let node = cluster.node(1);
    for words in [
        ["put", "a", "1"].as_slice(),
        &["cluster", "snapshot"],
        &["backup", "create"],
    ] {
        let output = run(node, words);
        assert!(output.status.success(), "{words:?}: {output:?}");
    }
    node.terminate();
    assert!(node.exited().await.success(), "it stops in order");
}

/// With these settings, a node that systemd started is one that answers, and a start may take as long as it needs.
#[test]
fn the_unit_waits_for_what_the_node_reports() {
    let value = |name| values(name).next();
    assert_eq!(value("Type"), Some("notify"));
    assert_eq!(value("TimeoutStartSec"), Some("infinity"));
    assert!(value("WatchdogSec").is_some());
}

/// The unit gives the node one directory to write to.
#[test]
fn the_settings_beside_the_unit_have_a_node_write_where_it_may() {
    let settings: toml::Table = SETTINGS.parse().unwrap();
    let state = values("StateDirectory")
        .next()
        .map(|name| format!("/var/lib/{name}"))
        .unwrap();
    let data_dir = settings.get("data_dir").unwrap().as_str().unwrap();
    assert!(data_dir.starts_with(&state), "{data_dir} is not below {state}");
    // The operator creates the root token. It must outlast the loss of the data directory.
    let token = settings.get("auth").unwrap().get("root_token_file").unwrap();
    assert!(!token.as_str().unwrap().starts_with(&state), "{token}");
    assert!(values("ProtectSystem").any(|value| value == "strict"));
}
