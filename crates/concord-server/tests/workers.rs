//! A Rust worker and an HTTP worker that behave alike, so that one test runs on both.
//!
//! The value of a job lists what its runs do: `fail`, `wait`, `give_up` or `hang`. After the list, a run completes the job,
//! and adds 1 to the key `done:ID`.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use concord_kv::Concord;
use concord_kv::jobs::{GiveUp, Snooze};
use serde_json::{Value, json};

const ATTEMPTS: u32 = 3;

/// The numbers of the attempts that each job has started.
#[derive(Clone, Default)]
pub(crate) struct Runs(pub(crate) Arc<Mutex<HashMap<String, Vec<u64>>>>);

impl Runs {
    /// Returns what this run does.
    fn begin(&self, id: &str, attempt: u64, script: &Value) -> String {
        let mut all = self.0.lock().unwrap();
        let attempts = all.entry(id.to_owned()).or_default();
        attempts.push(attempt);
        script[attempts.len() - 1]
            .as_str()
            .unwrap_or("complete")
            .to_owned()
    }
}

/// A client that sends each request to the next node.
#[derive(Clone)]
pub(crate) struct Api {
    client: reqwest::Client,
    urls: Vec<String>,
    next: Arc<AtomicUsize>,
    pub(crate) token: Option<String>,
}

impl Api {
    pub(crate) fn new(urls: impl IntoIterator<Item = String>) -> Self {
        let trust = concord_net::tls::Trust::Authorities(Vec::new());
        let tls = concord_net::tls::client_config(trust, None).unwrap();
        Self {
            client: reqwest::Client::builder()
                .tls_backend_preconfigured(tls)
                .no_proxy()
                .build()
                .unwrap(),
            urls: urls.into_iter().collect(),
            next: Arc::default(),
            token: None,
        }
    }

    /// Sends a request such as `POST txn` once. Returns its data, or the code of its error.
    pub(crate) async fn send(&self, request: &str, body: &Value, id: Option<&str>) -> Result<Value, String> {
        let (method, path) = request.split_once(' ').unwrap();
        let url = &self.urls[self.next.fetch_add(1, Ordering::Relaxed) % self.urls.len()];
        let mut request = self
            .client
            .request(method.parse().unwrap(), format!("{url}/api/v1/{path}"));
        if !body.is_null() {
            request = request.json(body);
        }
        if let Some(id) = id {
            request = request.header("x-concord-write-id", id);
        }
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let answer = async { request.send().await?.json::<Value>().await };
        let mut answer = answer.await.map_err(|_| "disconnected")?;
        match answer["error"]["code"].as_str() {
            Some(code) => Err(code.to_owned()),
            None => Ok(answer["data"].take()),
        }
    }

    pub(crate) async fn write_id(&self) -> String {
        let answer = self.repeat("GET write-position", &Value::Null, None).await;
        format!(
            "{}-{:032x}",
            answer.unwrap()["position"],
            RandomState::new().hash_one(0)
        )
    }

    /// Repeats a write under one id until its outcome is known.
    pub(crate) async fn write(&self, request: &str, body: Value) -> Result<Value, String> {
        self.repeat(request, &body, Some(&self.write_id().await)).await
    }

    async fn repeat(&self, request: &str, body: &Value, id: Option<&str>) -> Result<Value, String> {
        let passing = [
            "disconnected",
            "timeout",
            "no_quorum",
            "not_ready",
            "shutting_down",
            "outcome_unknown",
        ];
        loop {
            match self.send(request, body, id).await {
                Err(code) if passing.contains(&code.as_str()) => {
                    // tidy-allow(sleep): the pause of a client between two attempts.
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                answer => return answer,
            }
        }
    }
}

pub(crate) async fn run_rust_worker(db: Concord, ttl: Duration, runs: Runs) {
    let done = db.table::<i64>("done:");
    let worker = db.queue::<Value>("q").worker().attempts(ATTEMPTS).ttl(ttl);
    let worker = worker.backoff(Duration::ZERO, Duration::ZERO);
    let ended =
        worker.run(
            async move |job| match runs.begin(&job.id, job.attempt.into(), &job.value).as_str() {
                "fail" => Err("broken".into()),
                "wait" => Err(Snooze::new(Duration::from_millis(20)).into()),
                "give_up" => Err(GiveUp::new("broken").into()),
                "hang" => std::future::pending().await,
                _ => job.complete(async |tx| Ok(tx.add(&done, &job.id, 1)?)).await,
            },
        );
    ended.await.unwrap();
}

pub(crate) async fn run_http_worker(api: Api, ttl: Duration, runs: Runs) {
    loop {
        let options = json!({"ttl": ttl.as_secs(), "attempts": ATTEMPTS, "backoff": 0});
        let Ok(started) = api.write("POST queues/q/workers", options).await else {
            continue;
        };
        let worker = format!("POST queues/q/workers/{}", started["worker"].as_str().unwrap());
        let held = Mutex::new(BTreeSet::new());
        let ended = tokio::try_join!(renew(&api, &worker, &held), work(&api, &worker, &held, &runs));
        assert_eq!(ended.unwrap_err(), "lease_not_found");
    }
}

async fn renew(api: &Api, worker: &str, held: &Mutex<BTreeSet<String>>) -> Result<(), String> {
    let mut renewals = tokio::time::interval(Duration::from_millis(500));
    loop {
        renewals.tick().await;
        let body = json!({"claims": *held.lock().unwrap()});
        api.repeat(&format!("{worker}/renew"), &body, None).await?;
    }
}

async fn work(api: &Api, worker: &str, held: &Mutex<BTreeSet<String>>, runs: &Runs) -> Result<(), String> {
    let claim_of = |job: &Value| job["claim"].as_str().unwrap().to_owned();
    loop {
        let claimed = api
            .write(&format!("{worker}/claim"), json!({"max": 4, "wait": 60}))
            .await?;
        let jobs = claimed["jobs"].as_array().unwrap();
        held.lock().unwrap().extend(jobs.iter().map(claim_of));
        for job in jobs {
            let id = job["id"].as_str().unwrap();
            let end = runs.begin(id, job["attempt"].as_u64().unwrap(), &job["value"]);
            let mut body = match end.as_str() {
                "fail" | "give_up" => json!({"error": "broken"}),
                "wait" => json!({"after": "20ms"}),
                "hang" => continue,
                _ => json!({"success": [{"add": {"key": format!("done:{id}"), "delta": 1}}]}),
            };
            body["claim"] = job["claim"].clone();
            if let Err(code) = api.write(&format!("{worker}/{end}"), body).await {
                assert_eq!(code, "condition_failed");
            }
            held.lock().unwrap().remove(&claim_of(job));
        }
    }
}
