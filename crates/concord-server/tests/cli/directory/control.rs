//! Managing the server of a directory: its stop, its restart, its service, its metrics, and a restore.

use std::fs;
use std::io::Write as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};

use concord_kv::Concord;
use concord_kv::interface::directory::server::ServerRecord;
use rustix::process::Signal;

use super::server::{Server, command, control, files, health, hold_lock};
use super::{Running, config, fails, ok, stderr};
use crate::process::{PATIENCE, concord, eventually, free_address};

const UNIT: &str = include_str!("../../../../../deploy/systemd/concord-serve.service");

#[tokio::test]
async fn a_restart_loads_new_settings_and_a_new_program_and_clients_keep_their_locks() {
    let root = tempfile::tempdir().unwrap();
    let (dir, installed) = (&root.path().join("data"), root.path().join("concord"));
    let install = || {
        let next = root.path().join("next");
        // Another process writes it, so that no child of this one inherits the open file.
        assert!(
            Command::new("cp")
                .arg(concord().get_program())
                .arg(&next)
                .status()
                .unwrap()
                .success()
        );
        fs::rename(next, &installed).unwrap();
    };
    install();
    fs::File::open(&installed)
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH)
        .unwrap();
    let server = Server::start_by(
        Command::new(&installed)
            .arg("serve")
            .arg(dir)
            .args(["--idle", "1m"]),
        dir,
    );
    let (_alive, lease) = (
        hold_lock(dir),
        server.ask_visibly(r#"POST locks/l {"ttl":600}"#, "lease"),
    );
    assert!(health(dir, "settings").1.starts_with("ok"));

    fs::write(dir.join("concord.toml"), "unknown = 1").unwrap();
    let refused = concord().arg("serve").arg(dir).arg("--restart").output().unwrap();
    assert!(stderr(&refused).contains("unknown") && health(dir, "settings").0 == 1);
    fs::write(dir.join("concord.toml"), "audit.enabled = true").unwrap();
    install();
    let reports_both = async || {
        let found = health(dir, "settings").1;
        (found.contains("present concord.toml") && found.contains("installed program")).then_some(())
    };
    eventually("health names what is not loaded", reports_both).await;

    control(dir, "--restart");
    assert!(health(dir, "settings").1.starts_with("ok") && dir.join("audit").exists());
    let refused = concord()
        .args(["start", "--http", "127.0.0.1:0", "--data-dir"])
        .arg(dir)
        .output()
        .unwrap();
    assert!(stderr(&refused).contains("`concord serve`"), "{refused:?}");
    control(dir, "--stop");
    server.ended().await;
    control(dir, "--stop");
    assert_eq!(
        Server::start(dir).ask("GET locks/l", "holder").get("lease"),
        Some(&lease)
    );
    let examined = concord().arg("doctor").arg(dir).output().unwrap();
    assert!(!super::stdout(&examined).contains("not part of"), "{examined:?}");
}

/// Runs the command of the shipped unit on a directory, and waits until it has told systemd that it serves.
pub(super) fn start_service(dir: &Path, systemd: &UnixDatagram) -> Running {
    let line = UNIT
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/concord "))
        .unwrap();
    let words = line.split(' ').map(|word| {
        if word.starts_with('/') {
            dir.as_os_str()
        } else {
            word.as_ref()
        }
    });
    let (mut service, address) = (concord(), systemd.local_addr().unwrap());
    service
        .args(words)
        .env("NOTIFY_SOCKET", address.as_pathname().unwrap());
    let (service, mut message) = (Running(service.stderr(Stdio::null()).spawn().unwrap()), [0; 256]);
    systemd.recv(&mut message).unwrap();
    assert!(message.starts_with(b"READY=1"));
    service
}

#[tokio::test]
async fn the_refusal_of_an_interrupted_restart_does_not_keep_a_service_from_starting() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let systemd = UnixDatagram::bind(root.path().join("notify")).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    let server = Server::start(dir);
    let start = ServerRecord::running(dir).unwrap().start;
    fs::write(
        dir.join("http.stop"),
        format!("refused {start}\na wrong setting\n"),
    )
    .unwrap();
    let _service = start_service(dir, &systemd);
    server.ended().await;
}

#[test]
fn a_service_with_a_mistake_leaves_the_server_alone() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let server = Server::start(dir);
    for (settings, named) in [
        ("x = [", "concord.toml"),
        ("backup.encryption_key_file = 'missing'", "encryption_key_file"),
        (
            "audit = { enabled = true, dir = 'concord.toml/audit' }",
            "audit.dir",
        ),
    ] {
        fs::write(dir.join("concord.toml"), settings).unwrap();
        let refused = concord().arg("serve").arg(dir).arg("--service").output().unwrap();
        assert!(
            !refused.status.success() && stderr(&refused).contains(named),
            "{refused:?}"
        );
        assert!(ServerRecord::running(dir).is_some(), "{named}");
        assert!(server.ask("POST kv/n/increment", "value").is_u64());
        assert!(!dir.join("http.service").exists());
    }
}

#[tokio::test]
async fn a_service_replaces_a_guest_without_the_key_of_the_owner() {
    let root = tempfile::tempdir().unwrap();
    let dir = &root.path().join("data");
    let systemd = UnixDatagram::bind(root.path().join("notify")).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    let program = Concord::open(config(dir)).await.unwrap();
    let guest = Server::start(dir);
    fs::write(dir.join("concord.toml"), "backup.encryption_key_file = 'missing'").unwrap();
    let _service = start_service(dir, &systemd);
    guest.ended().await;
    assert_eq!(Server::running(dir).ask("POST kv/n/increment", "value"), 1);
    program.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_service_replaces_the_server_of_a_client_and_no_client_starts_one() {
    let root = tempfile::tempdir().unwrap();
    let (dir, metrics) = (&root.path().join("data"), free_address());
    let systemd = UnixDatagram::bind(root.path().join("notify")).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    let of_client = Server::start(dir);
    of_client.ask("POST kv/n/increment", "value");
    fs::write(dir.join("concord.toml"), format!("metrics.listen = '{metrics}'")).unwrap();

    let mut service = start_service(dir, &systemd);
    of_client.ended().await;
    control(dir, "--restart");
    let server = Server::start(dir);
    assert_eq!(server.process, rustix::process::Pid::from_child(&service.0));
    assert_eq!(server.ask("POST kv/n/increment", "value"), 2);
    let mut scrape = std::net::TcpStream::connect(metrics).unwrap();
    scrape
        .write_all(b"GET /metrics HTTP/1.0\r\nhost: localhost\r\n\r\n")
        .unwrap();
    assert!(std::io::read_to_string(scrape).unwrap().contains("concord_"));

    server.signal(Signal::TERM);
    assert!(service.0.wait().unwrap().success());
    let before = files(dir);
    let refused = command(dir, "1s").output().unwrap();
    assert!(
        stderr(&refused).contains("delete http.service") && files(dir) == before,
        "{refused:?}"
    );
    fs::remove_file(dir.join("http.service")).unwrap();
    assert_eq!(Server::start(dir).ask("GET kv/n", "value"), 2);
}

#[tokio::test]
async fn a_command_restores_a_backup_alone_through_a_server_and_through_a_program() {
    let root = tempfile::tempdir().unwrap();
    let (dir, saved) = (
        &root.path().join("data"),
        root.path().join("saved").display().to_string(),
    );
    fs::create_dir(dir).unwrap();
    fs::write(dir.join("concord.toml"), "audit.enabled = true").unwrap();
    let _client = Server::start_by(&mut command(dir, "1m"), dir);
    ok(dir, "put k saved");
    ok(dir, &format!("backup create --to {saved}"));
    let name = super::json(dir, "backup create")
        .get("name")
        .unwrap()
        .as_str()
        .unwrap()
        .to_owned();
    let restores = |source: &str| {
        ok(dir, "put k later");
        ok(dir, &format!("backup restore {source} --yes"));
        assert_eq!(ok(dir, "get k"), "saved\n");
    };
    restores(&saved);
    control(dir, "--stop");
    restores(&saved);
    let program = Concord::open(config(dir)).await.unwrap();
    restores(&format!("{name} --on-node"));
    let token = root.path().join("token");
    fs::write(&token, ok(dir, "token create --role editor")).unwrap();
    fails(
        dir,
        &format!("backup restore {saved} --yes --token-file {}", token.display()),
        "forbidden",
    );
    program.shutdown().await.unwrap();
    ok(dir, "audit verify");
    assert!(
        files(dir)
            .iter()
            .all(|(path, _)| !path.to_string_lossy().contains("restore-"))
    );
}
