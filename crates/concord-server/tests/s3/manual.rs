//! Runs each command of `concord` in the examples of the pages on backups, the archive and outages.

use std::path::Path;
use std::process::Stdio;

use concord_launch::Process;

use super::instances::access;
use super::server::Server;
use crate::process::{Cluster, Node, concord, eventually, free_address, ready, run, succeeded};

/// Returns the commands in the code blocks of a page, each with its comment.
fn examples(page: &str) -> Vec<(String, String)> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs/operations")
        .join(page);
    let text = std::fs::read_to_string(path).unwrap();
    let lines = text.split("```").skip(1).step_by(2).flat_map(str::lines);
    let commands = lines.filter_map(|line| line.trim().trim_start_matches("$ ").strip_prefix("concord "));
    let split = |line: &str| {
        let (command, comment) = line.split_once('#').unwrap_or((line, ""));
        (command.trim().to_owned(), comment.to_owned())
    };
    commands.map(split).collect()
}

fn files(directory: &Path) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] })
        .collect()
}

/// A running node with an archive, a copy of that in a bucket, and the directory of a stopped node.
struct Scene {
    cluster: Cluster,
    server: Server,
    work: tempfile::TempDir,
    /// The words of the manual, each with what stands for it here.
    words: Vec<(&'static str, String)>,
}

impl Scene {
    async fn new() -> Self {
        let (work, server, mut cluster) = (
            tempfile::tempdir().unwrap(),
            Server::start().await,
            Cluster::of(1),
        );
        let (stopped, archive) = (work.path().join("stopped"), work.path().join("archive"));
        cluster.start_all();
        cluster.ready().await;
        succeeded(run(cluster.node(1), &["put", "k", "v"])).unwrap();
        cluster.node(1).kill();
        std::fs::rename(cluster.node(1).data_dir(), &stopped).unwrap();
        cluster
            .node(1)
            .settings(&format!("[backup]\ncontinuous = true\ndir = {archive:?}\n"));
        cluster.start_all();
        let node = &*cluster.node(1);
        ready(node).await;
        succeeded(run(node, &["put", "k", "v"])).unwrap();
        let request = concord_remote::http::Request::get("/api/v1/archived?revision=2");
        node.client().send(&request).await.unwrap();
        let name = succeeded(run(node, &["backup", "create"])).unwrap();
        let read = |file: std::path::PathBuf| {
            let key = format!("of/us/{}", file.strip_prefix(&archive).unwrap().display());
            Some((key, bytes::Bytes::from(std::fs::read(file).ok()?)))
        };
        let copy = async || files(&archive).into_iter().map(read).collect::<Option<Vec<_>>>();
        let objects = eventually("a copy during which no file is merged", copy).await;
        server.state().objects.extend(objects);
        std::fs::write(work.path().join("concord.toml"), "").unwrap();
        let now = concord_raft::ports::Clock::now(&concord_raft::os::OsClock);
        let words = vec![
            ("/mnt/backups/concord", archive.display().to_string()),
            ("/etc/concord/concord.toml", "concord.toml".to_owned()),
            ("/var/lib/concord", "restored".to_owned()),
            ("2026-11-22T05:49:09Z", concord_core::calendar::text_ms(now)),
            ("1200", "2".to_owned()),
            ("NAME", name.split(':').next().unwrap().to_owned()),
            ("DIR", "stopped".to_owned()),
            ("./saved", "stopped".to_owned()),
        ];
        Self {
            cluster,
            server,
            work,
            words,
        }
    }

    fn node(&self) -> &Node {
        self.cluster.nodes.first().unwrap()
    }

    /// Runs an example until it ends, or as a server until it is ready. Returns its exit code and its output.
    async fn run(&self, example: &str) -> (Option<i32>, String) {
        let (mut command, log, http) = (concord(), self.work.path().join("output"), free_address());
        let replaced = |word| {
            self.words
                .iter()
                .find(|(written, _)| *written == word)
                .map_or(word, |(_, here)| here.as_str())
        };
        command
            .args(example.split(' ').map(replaced))
            .current_dir(self.work.path());
        match example.starts_with("start") {
            true => command.env("CONCORD_HTTP_LISTEN", http.to_string()),
            false => command
                .envs(access(&self.server))
                .env("CONCORD_ENDPOINTS", self.node().http.to_string()),
        };
        drop(std::fs::remove_dir_all(self.work.path().join("restored")));
        let output = std::fs::File::create(&log).unwrap();
        let mut process = Process::spawn(
            &mut command,
            Stdio::from(output.try_clone().unwrap()),
            Stdio::from(output),
        )
        .unwrap();
        let server = crate::process::client(&[http]);
        let code = eventually(example, async || match process.ended() {
            Some(exit) => Some(exit.code()),
            None if example.starts_with("start") => server
                .send(&concord_remote::http::Request::get("/ready"))
                .await
                .ok()
                .map(|_| Some(0)),
            None => None,
        });
        (code.await, std::fs::read_to_string(log).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_of_the_pages_for_a_bad_day_works() {
    let scene = Scene::new().await;
    for page in [
        "archive.md",
        "backup.md",
        "damaged-data.md",
        "lost-quorum.md",
        "two-clusters.md",
        "outage.md",
    ] {
        let all = examples(page);
        assert!(all.len() >= 3, "{page}: {all:?}");
        for (example, comment) in all {
            let (code, output) = scene.run(&example).await;
            let is_expected = match example.as_str() {
                // `cluster/histories.rs` runs these without a quorum, and with two clusters.
                recovery if recovery.starts_with("cluster recover") => output.contains("needs no recovery"),
                choice if choice.starts_with("cluster choose") => {
                    output.contains("nothing to choose") || output.contains("is unknown")
                }
                "health" => output.contains("archive"),
                _ => code == Some(if comment.contains("exits with 2") { 2 } else { 0 }),
            };
            assert!(
                is_expected,
                "{page}: `concord {example}` has exited with {code:?}:\n{output}"
            );
        }
    }
}
