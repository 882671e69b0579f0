//! An export that fails, is killed or has no room is never taken for a whole one.

use std::fs::{self, File};
use std::io::Read as _;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use super::{fails, ok, stderr, stdout};
use crate::process::{Cluster, Node, concord, eventually, free_address, run, run_with_input};

const PRUNE: [&str; 5] = ["import", "-", "--prefix", "a/", "--prune"];
const KEYS: usize = 1_200;

/// Writes two pages of records, some of which are larger than a write to a pipe. Returns their export.
fn fill(node: &Node) -> Vec<u8> {
    let line = |number: usize| {
        let bytes = if number.is_multiple_of(25) {
            9_000
        } else {
            number % 90
        };
        let record = json!({ "key": format!("a/{number:04}"), "value": "x".repeat(bytes) });
        format!("{record}\n")
    };
    let lines: String = (0..KEYS).map(line).collect();
    let imported = run_with_input(node, &["import", "-"], lines.as_bytes());
    assert!(imported.status.success(), "{imported:?}");
    ok(node, &["export", "a/"]).into_bytes()
}

fn export(mut command: Command, node: &Node, output: impl Into<Stdio>) -> Child {
    command.args(["export", "a/", "--endpoints", &node.http.to_string()]);
    command.stdout(output).stderr(Stdio::null()).spawn().unwrap()
}

/// Reads the first bytes of an export, lets `interrupt` act, and reads the rest.
fn read_around(mut child: Child, first_bytes: usize, interrupt: impl FnOnce(&mut Child)) -> Vec<u8> {
    let mut pipe = child.stdout.take().unwrap();
    let mut output = vec![0; first_bytes];
    pipe.read_exact(&mut output).unwrap();
    interrupt(&mut child);
    pipe.read_to_end(&mut output).unwrap();
    child.wait().unwrap();
    output
}

#[track_caller]
fn assert_refused(node: &Node, cut: &[u8]) {
    let output = run_with_input(node, &PRUNE, cut);
    assert_eq!(output.status.code(), Some(4), "{} bytes: {output:?}", cut.len());
    assert_eq!(ok(node, &["query", "--count"]), format!("{KEYS}\n"));
}

#[tokio::test]
async fn a_killed_export_deletes_nothing() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let whole = fill(node);
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut cuts = 0;
    for bytes in (0..whole.len()).step_by(whole.len() / 12) {
        let child = export(concord(), node, Stdio::piped());
        let piped = read_around(child, bytes, |child| child.kill().unwrap());

        let mut child = export(concord(), node, File::create(file.path()).unwrap());
        eventually("the file grows", async || {
            (file.as_file().metadata().unwrap().len() >= bytes as u64).then_some(())
        })
        .await;
        child.kill().unwrap();
        child.wait().unwrap();
        // An export can be faster than the signal.
        for output in [piped, fs::read(file.path()).unwrap()] {
            if output != whole {
                assert_refused(node, &output);
                cuts += 1;
            }
        }
    }
    assert!(cuts >= 6, "{cuts}");
    let imported = run_with_input(node, &PRUNE, &whole);
    assert_eq!(
        stdout(&imported),
        format!("wrote {KEYS} records, deleted 0 keys\n")
    );
}

#[tokio::test]
async fn an_export_without_room_deletes_nothing() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let whole = fill(node);
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |bytes_max: usize, appends: bool| {
        let mut command = concord_launch::isolated("prlimit");
        command.args(["--core=0", &format!("--fsize={bytes_max}")]);
        command.arg(concord().get_program()).env("CONCORD_CONTEXTS", "");
        file.as_file().set_len(0).unwrap();
        let output = File::options().write(true).append(appends).open(file.path());
        let status = export(command, node, output.unwrap()).wait().unwrap();
        (status.success(), fs::read(file.path()).unwrap())
    };
    let ends_of =
        |bytes: &[u8]| -> Vec<usize> { (0..bytes.len()).filter(|at| bytes[*at] == b'\n').collect() };
    for appends in [false, true] {
        // An appended record gets spaces if it would end with a page.
        let (_, written) = write(2 * whole.len(), appends);
        assert!(
            written
                .iter()
                .filter(|byte| !appends || **byte != b' ')
                .eq(&whole)
        );
        let ends = ends_of(&written);
        // The room ends with a record, without and with its line end.
        for end in [0, 1, 24, 25, 999, KEYS - 2].map(|record| ends[record]) {
            for bytes_max in [end, end + 1] {
                let (has_succeeded, output) = write(bytes_max, appends);
                assert!(!has_succeeded, "{bytes_max}");
                assert_refused(node, &output);
            }
        }
        assert!(write(written.len(), appends) == (true, written));
    }
    let ends = ends_of(&whole);
    // A full disk takes the new length of a file, but only a part of the bytes.
    for end in [ends[3] - 5, ends[3], ends[3] + 1] {
        assert_refused(node, &[&whole[..end], &[0; 100]].concat());
    }
    let full = File::options().write(true).open("/dev/full").unwrap();
    assert_eq!(export(concord(), node, full).wait().unwrap().code(), Some(1));
}

#[tokio::test]
async fn an_export_whose_source_fails_is_not_imported() {
    let mut cluster = Cluster::start(1).await;
    fill(&cluster.nodes[0]);
    let mut command = concord();
    command.args(["--timeout", "3s", "--output", "json"]);
    let child = export(command, &cluster.nodes[0], Stdio::piped());
    // The first page is larger than the pipe, so the second one has not been requested.
    let midway = read_around(child, 1, |_| cluster.node(1).kill());
    cluster.start_all();
    cluster.ready().await;
    let node = &cluster.nodes[0];
    let nowhere = free_address().to_string();
    let at_once = run(node, &["export", "--endpoints", &nowhere, "--timeout", "1s"]);
    assert_eq!(at_once.status.code(), Some(7));
    for output in [midway, at_once.stdout] {
        assert_refused(node, &output);
        let copied = run_with_input(node, &["import", "-"], &output);
        assert!(stderr(&copied).contains("the input is incomplete"), "{copied:?}");
    }
    assert_eq!(ok(node, &["export", "none/"]), "");
}

#[tokio::test]
async fn a_later_import_does_not_revive_a_key() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    ok(node, &["put", "brief", "v", "--ttl", "1h"]);
    let mut record: Value = ok(node, &["export"]).parse().unwrap();
    let ttl: Value = ok(node, &["ttl", "brief", "-o", "json"]).parse().unwrap();
    assert!(
        record["ttl_ms"].is_u64() && record["expires_at"].is_u64(),
        "{record}"
    );
    assert_eq!(record["expires_at"], ttl["expires_at"]);

    // The same export, two hours later.
    ok(node, &["delete", "brief"]);
    record["expires_at"] = json!(ttl["expires_at"].as_u64().unwrap() - 7_200_000);
    let imported = run_with_input(node, &["import", "-"], record.to_string().as_bytes());
    assert_eq!(stdout(&imported), "wrote 0 records\n");
    fails(node, &["get", "brief"], 3, "not_found");
}
