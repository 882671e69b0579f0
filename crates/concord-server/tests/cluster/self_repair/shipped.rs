//! Three nodes with the settings that the manual or a file in `deploy/` gives them. Only addresses and directories
//! are replaced by those of the test, and the segments of the log are small.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::Value;

use crate::process::{Cluster, concord, retry, succeeded};

const TUTORIAL: &str = include_str!("../../../../../docs/operations/cluster.md");
const UNIT: &str = include_str!("../../../../../deploy/systemd/concord.service");
const SETTINGS: &str = include_str!("../../../../../deploy/concord.toml");
const COMPOSE: &str = include_str!("../../../../../deploy/compose/compose.yaml");
const DOCKERFILE: &str = include_str!("../../../../../deploy/docker/Dockerfile");
/// The manifest that came before the chart. It has fixed node ids, and installations still use it.
const KUBERNETES: &str = include_str!("../../testdata/kubernetes.yaml");
const SECRET: &[u8] = b"a secret of the shipped deployments";

/// The source of the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The commands for three machines in "Run a cluster".
    Tutorial,
    Systemd,
    Compose,
    Kubernetes,
}

/// The arguments and the environment of a node.
type Start = (Vec<String>, Vec<(String, String)>);

pub(super) struct Shipped {
    pub(super) cluster: Cluster,
    source: Source,
    /// Stands for `/etc/concord`.
    etc: PathBuf,
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Returns the text between the first `start` and the next `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap();
    rest.split_once(end).unwrap().0
}

/// Returns the variables of Concord among items such as `NAME: value`.
fn variables<'a>(items: impl Iterator<Item = &'a str>, separator: &str) -> Vec<(String, String)> {
    let pairs = items.filter_map(|item| item.trim().split_once(separator));
    let ours = pairs.filter(|(name, _)| name.starts_with("CONCORD_"));
    ours.map(|(name, value)| (name.to_owned(), value.trim().trim_matches('"').to_owned()))
        .collect()
}

fn succeed(command: &mut Command) -> Vec<u8> {
    succeeded(command.output().unwrap()).unwrap().into_bytes()
}

impl Shipped {
    /// Starts the nodes, and waits until all of them serve.
    pub(super) async fn start(source: Source) -> Self {
        let cluster = Cluster::of(3);
        let etc = cluster.nodes[0].data_dir().with_file_name("etc");
        let mut shipped = Self { cluster, source, etc };
        shipped.make_secrets();
        for id in 1..=3 {
            shipped.start_node(id);
        }
        for id in 1..=3 {
            shipped.ask(id, &["ready"]).await;
        }
        shipped
    }

    fn has_tls(&self) -> bool {
        matches!(self.source, Source::Systemd | Source::Kubernetes)
    }

    fn make_secrets(&mut self) {
        for name in ["secret", "cluster-secret", "cluster/secret"] {
            write_private(self.etc.join(name), SECRET);
        }
        let token = succeed(concord().args(["token", "generate"]));
        for name in ["token/secret", "root-token"] {
            write_private(self.etc.join(name), &token);
        }
        if !self.has_tls() {
            return;
        }
        let tls = self.etc.join("tls");
        succeed(concord().args(["cert", "ca", "--out"]).arg(&tls));
        for id in 1..=3 {
            let make = format!("cert node --node-id {id} --ip 127.0.0.1 --out");
            succeed(concord().args(words(&make)).arg(&tls));
            for end in [".pem", "-key.pem"] {
                let name = |prefix| tls.join(format!("{prefix}-{id}{end}"));
                fs::copy(name("node"), name("concord")).unwrap();
            }
        }
    }

    pub(super) fn start_node(&mut self, id: u64) {
        let (arguments, environment) = match self.source {
            Source::Tutorial => Self::tutorial(id),
            Source::Systemd => self.systemd(id),
            Source::Compose => Self::compose(id),
            Source::Kubernetes => self.kubernetes(id),
        };
        let mut command = concord();
        command.args(arguments.iter().map(|argument| self.here(id, argument)));
        command.envs(
            environment
                .iter()
                .map(|(name, value)| (name, self.here(id, value))),
        );
        command.env("CONCORD_LOG_SEGMENT_BYTES", "1MiB");
        self.cluster.node(id).start_as(command);
    }

    fn tutorial(id: u64) -> Start {
        let rest = between(
            TUTORIAL,
            "concord start --data-dir /var/lib/concord --node-id 1",
            "```",
        );
        let rest = rest
            .replace('\\', " ")
            .replace("--peer 10.0.0.1", &format!("--peer 10.0.0.{id}"));
        (
            words(&format!(
                "start --data-dir /var/lib/concord --node-id {id} {rest}"
            )),
            variables(
                between(TUTORIAL, "Then run this on the first", "concord start").split_whitespace(),
                "=",
            ),
        )
    }

    fn systemd(&self, id: u64) -> Start {
        let settings = SETTINGS
            .replace("node_id = 1", &format!("node_id = {id}"))
            .replace("node-1", &format!("node-{id}"))
            .replace("advertise = \"concord-1", &format!("advertise = \"concord-{id}"));
        let file = format!("concord-{id}.toml");
        write_private(self.etc.join(&file), self.here(id, &settings).as_bytes());
        let line = between(UNIT, "\nExecStart=/usr/local/bin/concord", "\n");
        (words(&line.replace("concord.toml", &file)), Vec::new())
    }

    fn compose(id: u64) -> Start {
        let mut environment = variables(between(DOCKERFILE, "\nENV ", "\nVOLUME").split_whitespace(), "=");
        environment.extend(variables(
            between(COMPOSE, "x-settings:", "services:").lines(),
            ": ",
        ));
        let service = between(COMPOSE, &format!("\n  concord-{id}:"), "}");
        environment.extend(variables(service.split(','), ": "));
        (words("start"), environment)
    }

    fn kubernetes(&self, id: u64) -> Start {
        let manifest = KUBERNETES.replace("$(POD_NAME)", &format!("concord-{id}"));
        let settings = between(&manifest, &format!("\n  concord-{id}.toml: \""), "\"");
        write_private(
            self.etc.join(format!("nodes/concord-{id}.toml")),
            settings.as_bytes(),
        );
        let arguments = between(&manifest, "args: [", "]").replace([',', '"'], " ");
        let items = between(&manifest, " env:", " ports:").replace("\n              value: ", "=");
        (
            words(&arguments),
            variables(items.replace("- name: ", "").lines(), "="),
        )
    }

    /// Replaces the addresses and directories in the settings of a node.
    fn here(&self, id: u64, text: &str) -> String {
        let node = self.cluster.nodes.iter().find(|node| node.id == id).unwrap();
        let (data, etc) = (node.data_dir().to_str().unwrap(), self.etc.to_str().unwrap());
        let text = if text == "/data" { "/var/lib/concord" } else { text };
        let mut text = text
            .replace("/etc/concord", etc)
            .replace("/run/secrets", etc)
            .replace("/var/lib/concord", data)
            .replace("0.0.0.0:4000", &node.http.to_string())
            .replace("0.0.0.0:4100", &node.peer.to_string())
            .replace("0.0.0.0:9568", "127.0.0.1:0");
        for other in &self.cluster.nodes {
            for host in [
                "10.0.0.N",
                "concord-N.example.net",
                "concord-N.concord-peers",
                "concord-N",
            ] {
                let address = format!("{}:4100", host.replace('N', &other.id.to_string()));
                text = text.replace(&address, &other.peer.to_string());
            }
        }
        text
    }

    /// Runs a command as a client of one node.
    pub(super) fn run(&self, id: u64, words: &[&str]) -> Output {
        let node = self.cluster.nodes.iter().find(|node| node.id == id).unwrap();
        let scheme = if self.has_tls() { "https" } else { "http" };
        let mut command = concord();
        command
            .args(words)
            .env("CONCORD_ENDPOINTS", format!("{scheme}://{}", node.http));
        command.args(["--timeout", "2s"]);
        command.arg("--token-file").arg(self.etc.join("token/secret"));
        if self.has_tls() {
            command.arg("--ca-cert").arg(self.etc.join("tls/ca.pem"));
        }
        command.output().unwrap()
    }

    /// Repeats a command until it succeeds, and returns its output.
    pub(super) async fn ask(&self, id: u64, words: &[&str]) -> String {
        let ask = async || succeeded(self.run(id, words));
        retry(&format!("node {id} answers {words:?}"), ask).await
    }

    pub(super) async fn json(&self, id: u64, command: &str) -> Value {
        serde_json::from_str(&self.ask(id, &[command, "--output", "json"]).await).unwrap()
    }
}

fn write_private(path: PathBuf, content: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    concord_launch::write_private(&path, content).unwrap();
}
