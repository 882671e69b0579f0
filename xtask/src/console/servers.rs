//! Starts the nodes and the proxy of the console test. They listen only on this machine.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use concord_launch::Process;

use crate::Failure;

/// The time limit for a server to accept requests.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The requests by which `etcdctl` turns authentication on.
const ENABLE_AUTH: [(&str, &str); 3] = [
    ("user/add", r#"{"name":"root","password":"open sesame"}"#),
    ("user/grant", r#"{"user":"root","role":"root"}"#),
    ("enable", "{}"),
];

/// A proxy that wants a password and a cookie. Without the cookie, it redirects like a service for single sign-on.
const NGINX: &str = r#"
daemon off; master_process off; pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path temporary; proxy_temp_path temporary; fastcgi_temp_path temporary;
    uwsgi_temp_path temporary; scgi_temp_path temporary;
    server {
        listen LISTEN;
        auth_basic Concord;
        auth_basic_user_file users;
        location = /favicon.ico { return 204; }
        location = /sign-on {
            add_header Set-Cookie "session=1; Path=/";
            add_header Cache-Control no-store;
            default_type text/html;
            alias PAGE;
        }
        location / {
            if ($cookie_session != 1) { return 302 /sign-on; }
            proxy_pass http://NODE;
        }
    }
}
"#;

/// A running node with its addresses. Dropping it kills the process.
pub(super) struct Node {
    _process: Process,
    pub(super) http: String,
    pub(super) peer: String,
}

impl Node {
    /// Starts a node with an id and a root token, which joins the one at the peer address `member`, or forms a cluster.
    pub(super) fn start(
        program: &Path,
        dir: &Path,
        (id, root): (u64, &str),
        member: Option<&str>,
    ) -> Result<Self, Failure> {
        let mut command = concord_launch::isolated(program);
        command
            .args(["start", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0"])
            .args(["--node-id", &id.to_string(), "--data-dir"])
            .arg(dir.join(format!("node-{id}")))
            .args(member.into_iter().flat_map(|member| ["--join", member]))
            .env("CONCORD_PEERS_SECRET", "the secret of the console test")
            .env("CONCORD_AUTH_MODE", "on")
            .env("CONCORD_ROOT_TOKEN", root)
            .env("CONCORD_AUDIT_ENABLED", "true")
            .env("CONCORD_BACKUP_DIR", dir.join("backups"))
            .env(
                "CONCORD_BACKUP_ENCRYPTION_KEY",
                "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=",
            )
            .env("CONCORD_BACKUP_CONTINUOUS", "true");
        let process = Process::spawn(&mut command, Stdio::piped(), Stdio::null());
        let mut process = process.map_err(|e| format!("cannot run {}: {e}", program.display()))?;
        let output = process.take_output().0.ok_or("the node has no output")?;
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        let (mut http, mut peer) = (None, None);
        while http.is_none() || peer.is_none() {
            let line = lines
                .next()
                .ok_or("a node ended before it accepted connections")?;
            match line.split_once(" listening on ") {
                Some(("http", address)) => http = Some(address.to_owned()),
                Some(("peers", address)) => peer = Some(address.to_owned()),
                Some(_) | None => {}
            }
        }
        // Reads and drops further output, so that the node does not block on a full pipe.
        std::thread::spawn(move || lines.for_each(drop));
        Ok(Self {
            _process: process,
            http: http.unwrap_or_default(),
            peer: peer.unwrap_or_default(),
        })
    }

    /// Starts `concord etcd`. Its only credentials are the password of `root`, and a login lasts ten seconds.
    pub(super) fn start_as_etcd(program: &Path, dir: &Path) -> Result<Self, Failure> {
        let (clients, peer, http) = (free_address()?, free_address()?, free_address()?);
        let mut command = concord_launch::isolated(program);
        command
            .args(["etcd", "--auth-token-ttl=10", "--data-dir"])
            .arg(dir.join("etcd"))
            .args(["listen", "advertise"].map(|kind| format!("--{kind}-client-urls=http://{clients}")))
            .args(["listen", "initial-advertise"].map(|kind| format!("--{kind}-peer-urls=http://{peer}")))
            .env("CONCORD_HTTP_ENABLED", "true")
            .env("CONCORD_HTTP_LISTEN", http.to_string())
            .env("CONCORD_AUDIT_ENABLED", "true")
            .env("CONCORD_BACKUP_DIR", dir.join("etcd-backups"));
        let process = spawn(&mut command, &dir.join("etcd.log"), clients)?;
        for (path, body) in ENABLE_AUTH {
            post(clients, &format!("/v3/auth/{path}"), body)?;
        }
        Ok(Self {
            _process: process,
            http: http.to_string(),
            peer: peer.to_string(),
        })
    }
}

/// Starts nginx in front of a node. Its user is `proxy`, with the password `secret`.
pub(super) fn start_proxy(nginx: &Path, dir: &Path, node: &str) -> Result<(Process, SocketAddr), Failure> {
    let address = free_address()?;
    let config = NGINX
        .replace("LISTEN", &address.to_string())
        .replace("NODE", node)
        .replace("PAGE", &format!("\"{}\"", dir.join("sign-on").display()));
    let files = [
        ("nginx.conf", &*config),
        ("users", "proxy:{PLAIN}secret\n"),
        ("sign-on", "Signed on."),
    ];
    for (name, text) in files {
        std::fs::write(dir.join(name), text).map_err(|e| format!("cannot write {name}: {e}"))?;
    }
    let mut command = Command::new(nginx);
    command.args(["-c", "nginx.conf", "-e", "stderr", "-p"]).arg(dir);
    Ok((spawn(&mut command, &dir.join("nginx.log"), address)?, address))
}

fn free_address() -> Result<SocketAddr, Failure> {
    concord_launch::free_address().map_err(|e| format!("there is no free port: {e}"))
}

/// Starts a server, and waits until it accepts connections.
fn spawn(command: &mut Command, log: &Path, address: SocketAddr) -> Result<Process, Failure> {
    let name = command.get_program().display().to_string();
    let mut process = Process::spawn_logged(command, log).map_err(|e| format!("cannot run {name}: {e}"))?;
    let began = Instant::now();
    while TcpStream::connect(address).is_err() {
        if process.ended().is_some() || began.elapsed() > START_TIMEOUT {
            return Err(format!(
                "{name} does not start: {}",
                concord_launch::end_of_log(log, 10)
            ));
        }
        // tidy-allow(sleep): the server gives no other sign that it listens.
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(process)
}

fn post(address: SocketAddr, path: &str, body: &str) -> Result<(), Failure> {
    let mut answer = String::new();
    let exchange = TcpStream::connect(address).and_then(|mut stream| {
        stream.set_read_timeout(Some(START_TIMEOUT))?;
        let head = format!("POST {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close");
        write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
        stream.read_to_string(&mut answer)
    });
    exchange.map_err(|e| format!("{path}: {e}"))?;
    match answer.starts_with("HTTP/1.1 200") {
        true => Ok(()),
        false => Err(format!("{path}: {answer}")),
    }
}
