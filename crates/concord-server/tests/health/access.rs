//! The line `access`: a revoked root token stays revoked, also if no other administrator is left.

use std::process::Output;
use std::time::Duration;

use serde_json::Value;

use super::scene::{unique, within};
use super::{Checked, Line, Row, Verified};
use crate::process::{Cluster, concord, ready, succeeded};

const ROOT: &str = "sk_concord_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8";

struct Protected {
    cluster: Cluster,
    viewer: String,
}

impl Protected {
    async fn restart(&mut self, recovers_root: &str) {
        let node = self.cluster.node(1);
        if node.is_running() {
            node.kill();
        }
        let mut command = node.command();
        command.envs([
            ("CONCORD_AUTH_MODE", "on"),
            ("CONCORD_ROOT_TOKEN", ROOT),
            ("CONCORD_AUTH_RECOVER_ROOT", recovers_root),
        ]);
        node.start_as(command);
        ready(node).await;
    }

    fn run(&self, token: &str, words: &[&str]) -> Output {
        let mut command = concord();
        command.env("CONCORD_ENDPOINTS", self.cluster.nodes[0].http.to_string());
        command.env("CONCORD_TOKEN", token).args(words).output().unwrap()
    }
}

impl Checked for Protected {
    async fn findings(&self) -> Vec<Value> {
        let output = self.run(&self.viewer, &["health", "-o", "json"]);
        let health: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        health["findings"].as_array().cloned().unwrap_or_default()
    }
}

pub(super) async fn access(line: Line) -> Verified {
    let mut scene = Protected {
        cluster: Cluster::of(1),
        viewer: String::new(),
    };
    scene.restart("false").await;
    let viewer = succeeded(scene.run(ROOT, &["token", "create", "--role", "viewer"]));
    viewer.unwrap().trim().clone_into(&mut scene.viewer);
    let row = Row {
        sabotage: async |scene: &mut Protected| {
            succeeded(scene.run(ROOT, &["token", "revoke", "root", "--force"])).unwrap();
            scene.restart("false").await;
            let log = scene.cluster.nodes[0].log();
            assert!(
                log.contains("start one node once with auth.recover_root"),
                "{log}"
            );
        },
        finding: ("warning", "no valid token can administer"),
        promise: async |scene: &mut Protected, time: Duration| {
            let administer =
                async || scene.run(ROOT, &["role", "create", &unique(), "--permissions", "read"]);
            within(time, async || administer().await.status.success()).await
        },
        repair: async |scene: &mut Protected| scene.restart("true").await,
    };
    line.verify(&mut scene, row).await
}
