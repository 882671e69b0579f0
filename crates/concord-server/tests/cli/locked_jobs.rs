//! `concord lock` and the processes that its command starts, with and without a terminal.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, geteuid, getsid, kill_process, kill_process_group};

use super::recipes::{Running, shown};
use super::registrations::{SERVER, lifetime_variable, server_program};
use super::{fails, ok, top};
use crate::process::{Cluster, Node, concord, eventually, retry, run_with_input};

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

/// What ends a job.
#[derive(Clone, Copy, Debug)]
enum Cause {
    Signal(Signal),
    LostLock,
    HolderKilled,
    GroupKilled,
    GuardKilled,
}

/// Returns a command that runs a script as `su` does: in a new session, and with a parent that waits.
fn su() -> &'static str {
    let su = "su -s /bin/sh nobody -c";
    let works = || {
        let output = Command::new("sh").args(["-c", &format!("{su} true")]).output();
        output.is_ok_and(|output| output.status.success())
    };
    // Other users would need a password.
    match geteuid().is_root() && works() {
        true => su,
        false => "setsid --fork --wait sh -c",
    }
}

#[tokio::test]
async fn no_process_outlives_a_signal_or_the_lock() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let signals = [
        Signal::HUP,
        Signal::INT,
        Signal::QUIT,
        Signal::TERM,
        Signal::USR1,
        Signal::USR2,
        Signal::ALARM,
    ];
    let others = [
        Cause::LostLock,
        Cause::HolderKilled,
        Cause::GroupKilled,
        Cause::GuardKilled,
    ];
    let causes = signals.map(Cause::Signal).into_iter().chain(others);
    let starters = [su(), "setsid sh -c", "setsid --fork sh -c", "nohup sh -c"];
    let cases = causes.flat_map(|cause| starters.map(|starter| (cause, starter)));
    for (number, (cause, starter)) in cases.enumerate() {
        // Only SIGKILL or the end of the test ends this worker.
        let worker = r#"trap "" HUP INT QUIT TERM USR1 USR2 ALRM; echo $$; read x"#;
        let script = format!("ulimit -c 0; echo $PPID; exec 3<&0; {starter} '{worker}' <&3 & exec cat");
        let name = format!("job{number}");
        let words = [
            "lock", &name, "--ttl", "1h", "--grace", "20ms", "--", "sh", "-c", &script,
        ];
        // `setsid` gives the holder a process group of its own.
        let mut held = Running::start_through(&["setsid"], node, &words);
        let (guard, worker) = (held.line(), held.line());
        assert!(exists(&worker), "{cause:?}, {starter}");
        let code = match cause {
            Cause::Signal(signal) => {
                held.signal(signal);
                Some(128 + signal.as_raw())
            }
            Cause::LostLock => {
                let key = shown(node, &format!("locks/{name}")).await["holder"]["key"].clone();
                ok(node, &["delete", key.as_str().unwrap()]);
                Some(3)
            }
            Cause::HolderKilled => {
                held.signal(Signal::KILL);
                None
            }
            Cause::GroupKilled => {
                let has_left = || getsid(Some(pid(&guard))) == Ok(pid(&guard));
                eventually("the guard leaves the group", async || has_left().then_some(())).await;
                kill_process_group(held.pid(), Signal::KILL).unwrap();
                None
            }
            Cause::GuardKilled => {
                kill_process(pid(&guard), Signal::KILL).unwrap();
                Some(137)
            }
        };
        assert_eq!(held.exit_code().await, code, "{cause:?}, {starter}");
        let is_gone = || !exists(&worker);
        if code.is_none() {
            eventually(&format!("{cause:?}, {starter}"), async || is_gone().then_some(())).await;
        }
        assert!(is_gone(), "{cause:?}, {starter}");
        let holder = &shown(node, &format!("locks/{name}")).await["holder"];
        assert_eq!(holder.is_null(), code.is_some(), "{cause:?}, {starter}");
    }
}

#[tokio::test]
async fn the_whole_job_stops_and_continues_with_the_holder() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for starter in [su(), "timeout 600 sh -c"] {
        let mut held = start(
            node,
            "1s",
            &format!("{starter} 'echo $$; read x; exit 0'; exit 0"),
        );
        let stat = Path::new("/proc").join(held.line()).join("stat");
        let is_stopped = || std::fs::read_to_string(&stat).unwrap().contains(") T ");
        held.signal(Signal::STOP);
        eventually("the job stops", async || is_stopped().then_some(())).await;
        held.signal(Signal::CONT);
        eventually("the job continues", async || (!is_stopped()).then_some(())).await;
        held.end_input();
        assert_eq!(held.exit_code().await, Some(0), "{starter}");
    }
}

/// A helper process that stops before it has loaded its program would keep the holder from stopping.
#[tokio::test]
async fn the_holder_stops_while_it_starts_a_helper_process() {
    let cluster = Cluster::start(1).await;
    let endpoint = cluster.nodes[0].http.to_string();
    // The guard is the first child, and the idle shell is the second.
    let cases = [Signal::TSTP, Signal::TTIN, Signal::TTOU].map(|signal| [(signal, 1), (signal, 2)]);
    for (signal, count) in cases.concat().repeat(3) {
        let mut holder = concord_launch::isolated("env")
            .arg("--default-signal")
            .arg(concord().get_program())
            .args(["lock", "job", "--ttl", "1h", "--", "cat"])
            .env("CONCORD_CONTEXTS", "")
            .env("CONCORD_ENDPOINTS", &endpoint)
            .stdin(Stdio::piped())
            // The system drops these signals for a group in a session of its own.
            .process_group(0)
            .spawn()
            .unwrap();
        let (id, group) = (holder.id(), Pid::from_child(&holder));
        let read = |name| std::fs::read_to_string(format!("/proc/{id}/task/{id}/{name}")).unwrap();
        // The moment is shorter than a pause. If the loop misses it, the signal comes later.
        let deadline = Instant::now() + Duration::from_secs(2);
        while read("children").split_whitespace().count() < count && Instant::now() < deadline {}
        kill_process_group(group, signal).unwrap();
        let is_stopped = async || read("stat").contains(") T ").then_some(());
        eventually(
            &format!("{signal:?} stops the holder at child {count}"),
            is_stopped,
        )
        .await;
        kill_process_group(group, Signal::CONT).unwrap();
        holder.stdin = None;
        let status = eventually("the holder exits", async || holder.try_wait().unwrap()).await;
        assert!(status.success(), "{signal:?}, {count}: {status}");
    }
}

#[tokio::test]
async fn a_job_starts_with_no_blocked_signal() {
    let cluster = Cluster::start(1).await;
    let words = ["lock", "job", "--", "grep", "SigBlk", "/proc/self/status"];
    assert_eq!(ok(&cluster.nodes[0], &words), "SigBlk:\t0000000000000000\n");
}

#[tokio::test]
async fn one_stop_signal_arrives_once() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    // Each signal ends one `read`.
    let script = r#"for name in HUP INT TERM USR1; do trap "echo $name; again=1" $name; done
        echo $PPID; while again=; read x || [ "$again" ]; do :; done"#;
    let words = ["lock", "job", "--ttl", "1h", "--", "sh", "-c", script];
    for receivers in ["holder", "guard", "group", "all"] {
        let mut held = Running::start_through(&["setsid"], node, &words);
        let guard = pid(&held.line());
        // The guard and the holder pass this signal on after all others.
        let assert_no_more = |held: &mut Running| {
            kill_process(guard, Signal::USR1).unwrap();
            assert_eq!(held.line(), "USR1", "{receivers}");
        };
        assert_no_more(&mut held);
        for (signal, name) in [(Signal::TERM, "TERM"), (Signal::INT, "INT"), (Signal::HUP, "HUP")] {
            match receivers {
                "holder" => held.signal(signal),
                "guard" => kill_process(guard, signal).unwrap(),
                _ => kill_process_group(held.pid(), signal).unwrap(),
            }
            if receivers == "all" {
                kill_process(guard, signal).unwrap();
            }
            assert_eq!(held.line(), name, "{receivers}");
            assert_no_more(&mut held);
        }
        held.end_input();
        assert_eq!(held.line(), "", "{receivers}");
        assert_eq!(held.exit_code().await, Some(0));
    }
}

fn pid(text: &str) -> Pid {
    Pid::from_raw(text.parse().unwrap()).unwrap()
}

#[tokio::test]
async fn a_job_keeps_its_lock_through_signals_that_it_handles_or_ignores() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    // `cat` would die of each of these signals. Each signal ends one `wait`.
    let script = r#"for name in USR1 USR2 ALRM; do trap "echo $name" $name; done
        exec 3<&0; cat <&3 & kill -HUP $$; kill -USR1 $PPID; while kill -0 $!; do wait; done; true"#;
    let words = ["lock", "job", "--ttl", "1h", "--", "sh", "-c", script];
    let mut held = Running::start_through(&["setsid", "nohup"], node, &words);
    assert_eq!(held.line(), "USR1");
    kill_process_group(held.pid(), Signal::HUP).unwrap();
    for (signal, name) in [
        (Signal::USR1, "USR1"),
        (Signal::USR2, "USR2"),
        (Signal::ALARM, "ALRM"),
    ] {
        held.write("alive\n");
        assert_eq!(held.line(), "alive");
        held.signal(signal);
        assert_eq!(held.line(), name);
    }
    fails(node, &TRY_LOCK, 5, "condition_failed");
    held.end_input();
    assert_eq!(held.exit_code().await, Some(0));
}

#[tokio::test]
async fn a_script_needs_no_interpreter_line() {
    let cluster = Cluster::start(1).await;
    let (node, desk) = (&cluster.nodes[0], tempfile::tempdir().unwrap());
    let file = desk.path().join("a job");
    let path = file.to_str().unwrap();
    // If this process wrote the file, a child of another test could still have it open, and it could not be run.
    let write = ["-c", r#"echo 'echo "$CONCORD_LOCK_NAME $1"' > "$0""#, path];
    assert!(Command::new("sh").args(write).status().unwrap().success());
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o700)).unwrap();
    assert_eq!(ok(node, &["lock", "job", "--", path, "$a; b"]), "job $a; b\n");
}

#[tokio::test]
async fn a_full_store_names_the_ttl_that_works() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    // The store would compress a regular value.
    let (random, mut value) = (File::open("/dev/urandom").unwrap(), Vec::new());
    random.take(2 << 20).read_to_end(&mut value).unwrap();
    let filled = run_with_input(node, &["put", "large", "-"], &value);
    assert!(filled.status.success(), "{filled:?}");
    ok(node, &["cluster", "limit", "1MiB"]);
    fails(
        node,
        &["lock", "job", "--ttl", "601s", "--", "true"],
        9,
        "--ttl 10m",
    );
    ok(node, &["lock", "job", "--ttl", "10m", "--", "true"]);
}

#[tokio::test]
async fn a_signal_passes_through_shells_and_the_lock_outlasts_it() {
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
async fn the_workers_of_a_server_get_a_signal_only_if_the_lock_is_lost() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let folder = tempfile::tempdir().unwrap();
    let server = server_program(folder.path());
    let words = [
        "lock", "job", "--ttl", "1h", "--grace", "1m", "--", &server, "-c", SERVER,
    ];
    let start = || {
        let mut held = Running::start_through(&["env", &lifetime_variable()], node, &words);
        assert_eq!(held.line(), "in");
        held
    };
    let mut held = start();
    held.signal(Signal::TERM);
    assert_eq!(held.line(), "server");
    // The request takes longer than a worker needs to report a signal.
    fails(node, &TRY_LOCK, 5, "condition_failed");
    held.write("stop\n");
    assert_eq!([held.line(), held.line()], ["end", ""]);
    assert_eq!(held.exit_code().await, Some(0));

    let mut held = start();
    let key = shown(node, "locks/job").await["holder"]["key"].clone();
    ok(node, &["delete", key.as_str().unwrap()]);
    let mut signalled = [held.line(), held.line()];
    signalled.sort();
    assert_eq!(signalled, ["server", "worker"]);
    held.write("stop\n");
    assert_eq!(held.exit_code().await, Some(3));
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

    let mut held = start(node, "0s", "exec 3<&0; setsid cat <&3 & echo $PPID");
    let guard = held.line();
    assert_eq!(held.exit_code().await, Some(0));
    assert!(!exists(&guard));
    held.write("the daemon lives\n");
    assert_eq!(held.line(), "the daemon lives");
}

#[tokio::test]
async fn a_waiting_process_names_the_process_that_holds_the_lock() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let mut held = start(node, "0s", "echo in; cat");
    assert_eq!(held.line(), "in");
    let holder = format!("`process {} on ", held.pid().as_raw_pid());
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
        let child = concord_launch::isolated("env")
            .args(["--default-signal", "setsid", "--ctty", "sh", "-i"])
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

#[tokio::test]
async fn keys_reach_a_job_that_does_not_read_the_terminal() {
    let cluster = Cluster::start(1).await;
    let mut shell = Shell::start(&cluster.nodes[0]);
    shell.enter("", "ready>").await;
    // SIGUSR1 returns through the holder, after any second SIGINT.
    let script = concat!(
        r#"n=0; trap "n=\$((n+1)); kill -USR1 $PPID" INT; trap "echo count-\$n" USR1; "#,
        r#"timeout 600 tail -f /dev/null & echo $! >"$0"; kill -USR1 $PPID; while kill -0 $!; do wait; done"#,
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display();
    let line = format!("$PROGRAM lock job --ttl 1h -- sh -c '{script}' {path} </dev/null\n");
    shell.enter(&line, "count-0").await;
    shell.enter("\x03", "count-1").await;
    shell.enter("\x03", "count-2").await;
    // `timeout` has left the foreground group.
    let worker = std::fs::read_to_string(file.path()).unwrap();
    let stat = format!("/proc/{}/stat", worker.trim());
    shell.enter("\x1a", "ready>").await;
    let is_stopped = async || {
        std::fs::read_to_string(&stat)
            .unwrap()
            .contains(") T ")
            .then_some(())
    };
    eventually("the job stops", is_stopped).await;
    kill_process(pid(worker.trim()), Signal::TERM).unwrap();
    shell.enter("fg; echo code-$?\n", "code-0").await;
}
