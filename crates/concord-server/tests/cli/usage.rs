//! What the command line does without a node: help, completions and wrong usage.

use std::process::Stdio;

use super::{stderr, stdout};
use crate::process::{concord, free_address};

#[test]
fn wrong_usage_exits_with_2_and_an_unreachable_node_with_7() {
    for words in [
        &["get"][..],
        &["get", "k", "--colour"],
        &["frobnicate"],
        &["put", "k"],
        &["incr", "k", "--by", "x"],
    ] {
        let output = concord().args(words).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{words:?}");
        assert_eq!(stdout(&output), "");
    }
    let nobody = free_address().to_string();
    let output = concord()
        .args(["ready", "--wait", "150ms", "--endpoints", &nobody])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(7), "{}", stderr(&output));
    let output = concord()
        .args(["put", "k", "v", "--endpoints", &nobody])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(7), "{}", stderr(&output));
    assert!(stderr(&output).contains("unreachable") && stderr(&output).contains(&nobody));
    let output = concord()
        .args(["watch", "--endpoints", &nobody])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(7), "{}", stderr(&output));
    let output = concord()
        .args(["get", "k", "--endpoints", "ftp://x"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(4), "{}", stderr(&output));
}

#[test]
fn errors_before_the_first_request_are_json_too() {
    let dir = tempfile::tempdir().unwrap();
    for (line, exit, text) in [
        ("get k --colour -o json", 2, "unexpected argument '--colour'"),
        ("-o json get", 2, "required arguments"),
        ("incr k --by x --output=json", 2, "invalid value 'x'"),
        ("put k --tll -o json", 2, "there is no option"),
        ("-o json man", 2, "is for commands that ask"),
        ("get k --context none -o json", 2, "there is no context"),
        ("doctor absent -o json", 3, "absent"),
    ] {
        let output = concord()
            .current_dir(&dir)
            .args(line.split(' '))
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(exit), "{line}: {output:?}");
        let answer: serde_json::Value = serde_json::from_str(stderr(&output)).unwrap_or_default();
        let message = answer["error"]["message"].as_str().unwrap_or_default();
        assert!(
            message.contains(text) && !message.contains("Usage:"),
            "{line}: {output:?}"
        );
    }
    let help = concord().args(["get", "-o", "json", "--help"]).output().unwrap();
    assert!(help.status.success() && stdout(&help).contains("Usage:"));
}

#[test]
fn configuration_errors_name_the_place_and_exit_with_2() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c.toml");
    std::fs::write(&path, "data_dir = \"d\"\nnoed_id = 1\n").unwrap();
    for command in [&["config", "check"][..], &["config", "show"], &["start"]] {
        let output = concord()
            .args(command)
            .arg("--config")
            .arg(&path)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(2));
        assert!(
            stderr(&output).contains("c.toml:2") && stderr(&output).contains("node_id"),
            "{}",
            stderr(&output)
        );
    }
    let output = concord()
        .args(["config", "show", "--node-id", "7"])
        .output()
        .unwrap();
    assert!(
        stdout(&output).contains("node_id = 7 # --node-id"),
        "{}",
        stdout(&output)
    );
    let output = concord().args(["start", "--node-id", "0"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
}

#[test]
fn completions_are_printed_and_a_closed_pipe_is_no_error() {
    let output = concord().args(["completions", "bash"]).output().unwrap();
    assert!(stdout(&output).contains("concord"));

    let mut child = concord()
        .args(["completions", "zsh"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    assert_eq!(stderr(&output), "");
}

#[test]
fn the_manual_has_a_page_for_each_command() {
    let output = concord().arg("man").output().unwrap();
    assert!(stdout(&output).starts_with(".ie"), "{}", stdout(&output));
    let directory = tempfile::tempdir().unwrap();
    let pages = directory.path().join("man/pages");
    let output = concord().args(["man", "--dir"]).arg(&pages).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    for (page, text) in [
        ("concord.1", "SUBCOMMANDS"),
        ("concord-lease-grant.1", "Grant a lease"),
    ] {
        let page = std::fs::read_to_string(pages.join(page)).unwrap();
        assert!(page.contains(text), "{page}");
    }
}

#[test]
fn a_shown_help_has_its_lines_broken() {
    for words in [&["--help"][..], &["start", "--help"], &["help", "lock"]] {
        let help = crate::process::succeeded(concord().args(words).output().unwrap()).unwrap();
        let is_text = |line: &&str| !line.starts_with("Usage:") && !line.trim_start().starts_with(['-', '[']);
        let longest = help
            .lines()
            .filter(is_text)
            .map(|line| line.chars().count())
            .max();
        assert!(matches!(longest, Some(80..=100)), "{help}");
    }
}
