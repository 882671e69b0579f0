//! Runs the real cargo against a registry on loopback, because the step depends on the words of cargo's errors.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::*;
use crate::files::{self, Staging};

const NAMES: [&str; 2] = ["first", "second"];

#[derive(Default)]
struct Registry {
    /// The line of the index for each crate.
    index: BTreeMap<String, Value>,
    /// The statuses of the next uploads. Later ones succeed.
    statuses: VecDeque<u16>,
    accepted: Vec<String>,
}

impl Registry {
    fn serve(&mut self, mut stream: &TcpStream) {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map(|line| line.unwrap().to_lowercase());
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).unwrap();
        let url = format!("http://{}", stream.local_addr().unwrap());
        let (status, answer) = match head[0].split(' ').nth(1).unwrap().rsplit('/').next().unwrap() {
            "config.json" => (200, json!({"dl": url, "api": url})),
            "new" => self.upload(&body),
            name => self
                .index
                .get(name)
                .map_or((404, json!({})), |line| (200, line.clone())),
        };
        let answer = answer.to_string();
        let length = answer.len();
        write!(
            stream,
            "HTTP/1.1 {status} \r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{answer}"
        )
        .unwrap();
    }

    fn upload(&mut self, body: &[u8]) -> (u16, Value) {
        let status = self.statuses.pop_front().unwrap_or(200);
        if status != 200 {
            return (status, json!({"errors": [{"detail": "refused"}]}));
        }
        let metadata: Value = serde_json::Deserializer::from_slice(&body[4..])
            .into_iter()
            .next()
            .unwrap()
            .unwrap();
        let name = metadata["name"].as_str().unwrap();
        let line =
            json!({"name": name, "vers": "1.0.0", "deps": [], "features": {}, "cksum": "0".repeat(64)});
        self.index.insert(name.into(), line);
        self.accepted.push(name.into());
        (200, json!({}))
    }
}

/// Two crates that can only be published to the mock.
struct Workspace {
    directory: Staging,
    registry: Arc<Mutex<Registry>>,
    pauses: usize,
}

impl Workspace {
    fn new(statuses: &[u16]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let directory = Staging::inside(&std::env::temp_dir()).unwrap();
        let write = |path: &str, text: &str| files::write(&directory.path().join(path), text).unwrap();
        write("Cargo.toml", &format!("workspace.members = {NAMES:?}"));
        write(
            "home/config.toml",
            &format!(
                "http.proxy = ''\nregistries.mock = {{ index = 'sparse+http://{address}/', token = 'mock' }}"
            ),
        );
        let mut lock = "version = 4\n".to_owned();
        for name in NAMES {
            let package = format!("name = '{name}'\nversion = '1.0.0'\n");
            write(
                &format!("{name}/Cargo.toml"),
                &format!("[package]\n{package}publish = ['mock']"),
            );
            write(&format!("{name}/src/lib.rs"), "");
            lock.push_str(&format!("[[package]]\n{package}"));
        }
        write("Cargo.lock", &lock);
        let registry = Arc::new(Mutex::new(Registry {
            statuses: statuses.iter().copied().collect(),
            ..Registry::default()
        }));
        let shared = Arc::clone(&registry);
        std::thread::spawn(move || {
            listener
                .incoming()
                .for_each(|stream| shared.lock().unwrap().serve(&stream.unwrap()))
        });
        Self {
            directory,
            registry,
            pauses: 0,
        }
    }

    fn publish(&mut self) -> Result<(), Failure> {
        let path = self.directory.path();
        let remote: Remote = &mut |cargo| {
            cargo
                .env("CARGO_HOME", path.join("home"))
                .env("CARGO_TARGET_DIR", path.join("target"));
            shell::output(
                cargo
                    .env("CARGO_REGISTRY_DEFAULT", "mock")
                    .env_remove("CARGO_NET_OFFLINE")
                    .current_dir(path),
            )
        };
        publish(NAMES.map(String::from).into(), remote, &mut || self.pauses += 1)
    }

    fn accepted(&self) -> Vec<String> {
        self.registry.lock().unwrap().accepted.clone()
    }
}

#[test]
fn a_second_run_publishes_only_the_missing_crates() {
    let mut workspace = Workspace::new(&[200, 403]);
    let failure = workspace.publish().unwrap_err();
    assert!(failure.contains("403"), "{failure}");
    assert_eq!(workspace.accepted(), ["first"]);
    workspace.publish().unwrap();
    assert_eq!(workspace.accepted(), NAMES);
    assert_eq!(workspace.pauses, 0);
}

#[test]
fn a_limit_of_the_rate_is_waited_for_but_not_forever() {
    let mut workspace = Workspace::new(&[429; PAUSES_PER_CRATE_MAX + 2]);
    let failure = workspace.publish().unwrap_err();
    assert_eq!(workspace.pauses, PAUSES_PER_CRATE_MAX, "{failure}");
    assert!(workspace.accepted().is_empty());
    workspace.publish().unwrap();
    assert_eq!(workspace.accepted(), NAMES);
}
