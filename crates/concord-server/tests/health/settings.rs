//! The sabotage of the check `settings`: a program with an audit log becomes the guest of one without.

use std::path::PathBuf;

use concord_kv::config::AuditConfig;
use concord_kv::{Concord, Config};
use serde_json::Value;

use super::scene::{unique, within};
use super::{Checked, Line, Row, Verified};
use crate::process::{PATIENCE, concord};

/// Two programs on one directory. The second one has an audit log.
struct Programs {
    dir: PathBuf,
    first: Concord,
    audited: Concord,
}

impl Programs {
    /// Starts the first program before the second one.
    async fn start(dir: PathBuf, first_audits: bool) -> Self {
        let plain = Config::at(&dir)
            .shared()
            .own_thread()
            .request_timeout(PATIENCE)
            .declared();
        let audited = plain.clone().audit(AuditConfig::new());
        let first = Concord::open(if first_audits { audited.clone() } else { plain }).await;
        Self {
            dir,
            first: first.unwrap(),
            audited: Concord::open(audited).await.unwrap(),
        }
    }

    async fn restart(&mut self, first_audits: bool) {
        self.audited.shutdown().await.unwrap();
        self.first.shutdown().await.unwrap();
        *self = Self::start(self.dir.clone(), first_audits).await;
    }

    fn run(&self, words: &[&str]) -> String {
        let output = concord()
            .arg("--dir")
            .arg(&self.dir)
            .args(words)
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Checked for Programs {
    async fn findings(&self) -> Vec<Value> {
        let health: Value =
            serde_json::from_str(&self.run(&["health", "--output", "json"])).unwrap_or_default();
        health["findings"].as_array().cloned().unwrap_or_default()
    }
}

pub(super) async fn settings(line: Line) -> Verified {
    let root = tempfile::tempdir().unwrap();
    let mut programs = Programs::start(root.path().to_owned(), true).await;
    let row = Row {
        sabotage: async |programs: &mut Programs| programs.restart(false).await,
        finding: (
            "degraded",
            "declares the audit log, but the owner runs without that",
        ),
        promise: async |programs: &mut Programs, time| {
            let key = unique();
            programs.audited.put(&key, 1).await.unwrap();
            within(time, async || {
                programs.run(&["audit", "export"]).contains(&format!("\"{key}\""))
            })
            .await
        },
        repair: async |programs: &mut Programs| programs.restart(true).await,
    };
    let verified = line.verify(&mut programs, row).await;
    programs.audited.shutdown().await.unwrap();
    programs.first.shutdown().await.unwrap();
    verified
}
