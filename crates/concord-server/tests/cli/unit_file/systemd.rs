//! What a node tells systemd, which listens on a datagram socket.

use std::ffi::OsString;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;
use tokio::sync::mpsc;

use crate::process::{Cluster, PATIENCE, eventually, run, status};

/// How long a node may wait for others before its start counts as done.
const HELP_TIMEOUT: Duration = Duration::from_secs(10);

/// The part of systemd that receives messages of a service.
pub(super) struct Systemd {
    name: OsString,
    heard: mpsc::UnboundedReceiver<String>,
    _directory: Option<TempDir>,
}

impl Systemd {
    /// Listens in a temporary directory.
    pub(super) fn listen() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        Self::receive(path.into(), &socket, Some(directory))
    }

    /// Listens on a name without a file.
    fn listen_abstract() -> Self {
        let name = format!("concord-test-{}", std::process::id());
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        Self::receive(format!("@{name}").into(), &socket, None)
    }

    fn receive(name: OsString, socket: &UnixDatagram, directory: Option<TempDir>) -> Self {
        let socket = socket.try_clone().unwrap();
        socket.set_nonblocking(true).unwrap();
        let socket = tokio::net::UnixDatagram::from_std(socket).unwrap();
        let (hear, heard) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut buffer = [0; 4_096];
            while let Ok(length) = socket.recv(&mut buffer).await {
                let message = String::from_utf8(buffer.get(..length).unwrap().to_vec()).unwrap();
                if hear.send(message).is_err() {
                    return;
                }
            }
        });
        Self {
            name,
            heard,
            _directory: directory,
        }
    }

    /// Has a program report to this listener, every 50 ms if it works.
    pub(super) fn supervise(&self, program: &mut Command) {
        program
            .env("NOTIFY_SOCKET", &self.name)
            .env("WATCHDOG_USEC", "100000");
    }

    /// Waits for a message with this line, and returns the whole message.
    pub(super) async fn hears(&mut self, line: &str) -> String {
        let hear = async {
            loop {
                let message = self.heard.recv().await.unwrap();
                if message.lines().any(|found| found == line) {
                    return message;
                }
            }
        };
        let heard = tokio::time::timeout(PATIENCE, hear).await;
        heard.unwrap_or_else(|_| panic!("not within {PATIENCE:?}: {line}"))
    }

    fn forget(&mut self) {
        while self.heard.try_recv().is_ok() {}
    }
}

#[tokio::test]
async fn a_node_reports_its_start_its_reloads_its_work_and_its_stop() {
    let mut systemd = Systemd::listen();
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1);
    node.settings("[http]\ndrain = \"1s\"\n");
    let mut command = node.command();
    systemd.supervise(&mut command);
    node.start_as(command);

    assert_eq!(systemd.hears("READY=1").await, "READY=1\nSTATUS=ready, leads");
    let put = run(node, &["put", "a", "1"]);
    assert!(put.status.success(), "{put:?}");
    systemd.hears("WATCHDOG=1").await;

    node.signal(Signal::HUP);
    let reload = systemd.hears("RELOADING=1").await;
    let micros = reload.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").unwrap();
    assert!(micros.parse::<u64>().unwrap() > 0, "{reload}");
    assert_eq!(systemd.hears("READY=1").await, "READY=1");

    node.terminate();
    let stop = systemd.hears("STOPPING=1").await;
    assert!(
        stop.ends_with("\nEXTEND_TIMEOUT_USEC=31000000"),
        "it serves for another second: {stop}"
    );
    assert!(node.exited().await.success());
}

#[tokio::test]
async fn a_node_is_not_restarted_because_others_are_missing() {
    let mut systemd = Systemd::listen_abstract();
    let mut cluster = Cluster::of(3);
    let mut command = cluster.node(1).command();
    systemd.supervise(&mut command);
    let began = Instant::now();
    cluster.node(1).start_as(command);
    systemd.hears("WATCHDOG=1").await;
    cluster.start_all();
    let ready = systemd.hears("READY=1").await;
    assert!(
        ready.contains("STATUS=ready, ") || began.elapsed() >= HELP_TIMEOUT,
        "{ready}"
    );

    cluster.ready().await;
    cluster.node(2).kill();
    cluster.node(3).kill();
    let client = cluster.node(1).client();
    eventually("the node has no leader", async || {
        let status = status(&client).await.ok()?;
        status["leader"].is_null().then_some(())
    })
    .await;
    systemd.forget();
    systemd.hears("WATCHDOG=1").await;
}
