//! `concord lock` and the processes that its command starts, with and without a terminal.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::Child;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::process::Signal;

use super::recipes::{Running, shown};
use super::{fails, ok, top};
use crate::process::{Cluster, Node, concord, retry};

const TRY_LOCK: [&str; 6] = ["lock", "job", "--wait", "0s", "--", "true"];

fn start(node: &Node, grace: &str, script: &str) -> Running {
    Running::start(
        node,
        &[
            "lock", "job", "--ttl", "1h", "--grace", grace, "--", "sh", "-c", script,
        ],
    )
}

fn exists(pid: &str) -> bool {
    Path::new("/proc")
        .join(pid.parse::<u32>().unwrap().to_string())
        .exists()
}

#[tokio::test]
async fn a_signal_reaches_the_whole_job_and_the_lock_outlasts_it() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    // `timeout` moves its command into another process group.
    for starter in ["", "timeout 600"] {
        // Each signal ends one `read`, and `timeout` repeats the signal.
        let worker = r#"trap "echo asked" TERM; echo $$; read x; read x; read x; read x"#;
        let mut held = start(node, "1h", &format!("{starter} sh -c '{worker}'; echo next"));
        let worker = held.line();
        held.signal(Signal::TERM);
        assert_eq!(held.line(), "asked");
        fails(node, &TRY_LOCK, 5, "condition_failed");
        held.end_input();
        assert_eq!(held.exit_code().await, Some(143));
        assert!(!exists(&worker));
        ok(node, &TRY_LOCK);
    }
}

#[tokio::test]
async fn a_lost_lock_ends_the_whole_job() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let worker = r#"sh -c 'trap "" TERM; echo $$; read x' <&3"#;
    // A child, and an orphan whose command has exited.
    for script in [
        format!("exec 3<&0; {worker}; echo next"),
        format!("exec 3<&0; {worker} &"),
    ] {
        let mut held = start(node, "100ms", &script);
        let worker = held.line();
        let key = shown(node, "locks/job").await["holder"]["key"].clone();
        ok(node, &["delete", key.as_str().unwrap()]);
        assert_eq!(held.exit_code().await, Some(3));
        assert!(!exists(&worker));
        assert_eq!(held.line(), "");
    }
}

#[tokio::test]
async fn a_background_process_holds_the_lock_and_a_daemon_does_not() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut held = start(node, "0s", "exec 3<&0; cat <&3 & exit 7");
    assert!(held.error_line().contains("job stays held"));
    fails(node, &TRY_LOCK, 5, "condition_failed");
    held.end_input();
    assert_eq!(held.exit_code().await, Some(7));

    let mut held = start(node, "0s", "exec 3<&0; setsid cat <&3 & echo $!");
    let daemon = held.line();
    assert_eq!(held.exit_code().await, Some(0));
    assert!(exists(&daemon));
}

#[tokio::test]
async fn a_waiting_process_names_the_process_that_holds_the_lock() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut held = start(node, "0s", "echo $PPID; cat");
    let holder = format!("`process {} on ", held.line());
    fails(node, &TRY_LOCK, 5, &format!("the holder is {holder}"));
    let mut waiting = start(node, "0s", "true");
    let note = waiting.error_line();
    assert!(
        note.contains("waiting for job") && note.contains(&holder),
        "{note}"
    );
    held.end_input();
    assert_eq!(waiting.exit_code().await, Some(0));
}

/// An interactive shell on a terminal of its own.
struct Shell {
    child: Child,
    keys: File,
    screen: Arc<Mutex<String>>,
}

impl Shell {
    fn start(node: &Node) -> Self {
        let (keys, theirs) = top::terminal();
        let child = concord_launch::isolated("setsid")
            .args(["--ctty", "sh", "-i"])
            .env("PS1", "ready>")
            .env("PROGRAM", concord().get_program())
            .env("CONCORD_CONTEXTS", "")
            .env("CONCORD_ENDPOINTS", node.http.to_string())
            .stdin(theirs.try_clone().unwrap())
            .stdout(theirs.try_clone().unwrap())
            .stderr(theirs)
            .spawn()
            .unwrap();
        let screen = Arc::new(Mutex::new(String::new()));
        let (mut source, shown) = (keys.try_clone().unwrap(), Arc::clone(&screen));
        std::thread::spawn(move || {
            let mut piece = [0; 1_024];
            while let Ok(count @ 1..) = source.read(&mut piece) {
                shown
                    .lock()
                    .push_str(&String::from_utf8_lossy(piece.split_at(count).0));
            }
        });
        Self { child, keys, screen }
    }

    /// Types, and waits for a text.
    async fn enter(&mut self, keys: &str, expected: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
        retry(expected, async || {
            let mut screen = self.screen.lock();
            let start = screen.find(expected).ok_or_else(|| screen.clone())?;
            screen.drain(..start + expected.len());
            Ok::<_, String>(())
        })
        .await;
    }
}

impl Drop for Shell {
    /// The end of the shell hangs up its jobs.
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

#[tokio::test]
async fn a_job_reads_the_terminal_and_obeys_its_keys() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut shell = Shell::start(node);
    shell.enter("", "ready>").await;
    // The background process ignores Ctrl-C.
    let script = r#"timeout 600 tail -f /dev/null & while read x; do echo "got-$x"; done"#;
    let lock = "$PROGRAM lock job --ttl 1h --grace 100ms --";
    shell
        .enter(&format!("{lock} sh -c '{script}'\none\n"), "got-one")
        .await;
    shell.enter("\x1a", "ready>").await;
    fails(node, &TRY_LOCK, 5, "condition_failed");
    shell.enter("fg\ntwo\n", "got-two").await;
    shell.enter("\x03", "ready>").await;
    shell.enter("echo code-$?\n", "code-130").await;
    ok(node, &TRY_LOCK);

    // As a pager does, the next command of a pipeline reads the terminal while the job runs.
    let pager = r#"sh -c 'read first; read x </dev/tty; echo "paged-$x"'"#;
    shell
        .enter(&format!("{lock} yes | {pager}\nthree\n"), "paged-three")
        .await;
    shell.enter("", "ready>").await;
    ok(node, &TRY_LOCK);
}
