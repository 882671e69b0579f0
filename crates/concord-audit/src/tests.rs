//! Tests of the whole log: writing, recovery and verification.

mod damage;
mod lines;
mod periods;
mod pressure;
mod readers;
mod reads;
mod searches;
mod taken;

use std::path::Path;
use std::sync::Arc;

use concord_auth::{HiddenText as Secret, Principal};
use concord_core::error::ErrorKind;
use concord_core::ids::{NodeId, Revision};
use concord_core::{Command, Key};

use super::disk::OsDisk;
use super::verify::{AuditHead, AuditReport};
use super::{Recorder, files, read};
use crate::config::AuditConfig;
use crate::outcome::{RequestError, Unrecorded};

/// The error type of the requests in these tests.
#[derive(Clone, Debug)]
struct Error(ErrorKind);

impl RequestError for Error {
    fn kind(&self) -> ErrorKind {
        self.0
    }
}

impl From<Unrecorded> for Error {
    fn from(unrecorded: Unrecorded) -> Self {
        Self(unrecorded.kind())
    }
}

fn open(dir: &Path, config: &AuditConfig) -> Recorder {
    Recorder::start(config, dir.to_owned(), NodeId::new(7), Box::new(OsDisk)).unwrap()
}

fn small() -> AuditConfig {
    let mut config = AuditConfig::new();
    // Below the allowed minimum, so that a few lines fill a file.
    config.rotate_bytes = 1_500;
    config
}

fn keyed(mut config: AuditConfig) -> AuditConfig {
    config.secret = Some(Secret::new("a secret of the auditors"));
    config
}

fn delete(key: impl AsRef<[u8]>) -> Command {
    Command::Delete {
        key: Key::copy_of(key.as_ref()).unwrap(),
        condition: None,
        return_previous: false,
    }
}

fn embedder() -> Option<Arc<Principal>> {
    Some(Arc::new(Principal::embedder()))
}

/// Records a successful delete of a key.
async fn record(recorder: &Recorder, key: impl AsRef<[u8]>) -> Result<(), Error> {
    let line = recorder.begin(embedder, &delete(key))?;
    line.finish(Ok(()), |()| Some(Revision::new(3))).await
}

async fn record_many(recorder: &Recorder, count: usize) {
    for number in 0..count {
        record(recorder, format!("key:{number:03}")).await.unwrap();
        // One write per line, so that files end where the tests expect it.
        recorder.flush().await;
    }
}

/// Waits until the writer has recovered from a failure by itself.
async fn wait_for_recovery(recorder: &Recorder) {
    let began = std::time::Instant::now();
    while recorder.status().failure.is_some() {
        assert!(began.elapsed().as_secs() < 30, "the writer does not try again");
        // tidy-allow(sleep): every other way to wait would wake the writer
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

/// Creates and closes a log with this number of requests, over several files.
async fn written(dir: &Path, config: &AuditConfig, count: usize) {
    let recorder = open(dir, config);
    record_many(&recorder, count).await;
    recorder.close().await;
}

fn keys_of(config: &AuditConfig) -> Vec<super::chain::Keys> {
    let secret = config.secret.as_ref();
    secret
        .map(|secret| super::chain::Keys::derive(secret.expose().as_bytes()))
        .into_iter()
        .collect()
}

fn verify(dir: &Path, config: &AuditConfig) -> AuditReport {
    verify_noted(dir, config, Vec::new())
}

fn verify_noted(dir: &Path, config: &AuditConfig, noted: Vec<AuditHead>) -> AuditReport {
    read::verify(dir, keys_of(config), noted, false).unwrap()
}

/// Returns all lines of all files.
fn lines(dir: &Path) -> Vec<String> {
    let files = files::list(dir).unwrap();
    let texts = files.values().map(|path| std::fs::read_to_string(path).unwrap());
    texts
        .flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>())
        .collect()
}

fn parsed(dir: &Path) -> Vec<serde_json::Value> {
    let parse = |line: String| serde_json::from_str(&line).unwrap();
    lines(dir).into_iter().map(parse).collect()
}

fn of_kind(dir: &Path, kind: &str) -> Vec<serde_json::Value> {
    parsed(dir)
        .into_iter()
        .filter(|line| line["kind"] == kind)
        .collect()
}
