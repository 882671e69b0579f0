//! A client over HTTP that enqueues a job, claims it and completes it.

use serde_json::{Value, json};

use super::call::call;
use crate::load::wire::Wire;

const QUEUE: &str = "queues/counted";
/// Longer than a count, so that the worker needs no renewal.
const TTL_SECONDS: u64 = 600;

/// The only producer and worker of a queue.
#[derive(Debug)]
pub(super) struct Worker {
    wire: Wire,
    path: String,
}

impl Worker {
    /// Registers a worker at this `host:port`.
    pub(super) async fn start(endpoint: &str) -> Result<Self, String> {
        let (mut wire, workers) = (Wire::new(endpoint), format!("{QUEUE}/workers"));
        let started = post(&mut wire, &workers, &json!({ "ttl": TTL_SECONDS })).await?;
        let id = started.pointer("/data/worker").and_then(Value::as_str);
        let path = format!("{workers}/{}", id.ok_or("wrong answer: no worker")?);
        Ok(Self { wire, path })
    }

    /// Runs so many jobs, one after the other.
    pub(super) async fn run(&mut self, jobs: u64) -> Result<(), String> {
        let Self { wire, path } = self;
        for number in 0..jobs {
            post(wire, &format!("{QUEUE}/jobs"), &json!({ "value": number })).await?;
            let claimed = post(wire, &format!("{path}/claim"), &json!({ "wait": 60 })).await?;
            if claimed.pointer("/data/jobs/0/value") != Some(&json!(number)) {
                return Err(format!("wrong answer: not job {number}: {claimed}"));
            }
            let claim = claimed.pointer("/data/jobs/0/claim");
            post(wire, &format!("{path}/complete"), &json!({ "claim": claim })).await?;
        }
        Ok(())
    }
}

async fn post(wire: &mut Wire, path: &str, body: &Value) -> Result<Value, String> {
    call(wire, "POST", path, Some(body)).await
}
