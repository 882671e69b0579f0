//! Jobs over HTTP, and the transactions that come with them.

mod both_kinds;
mod claims;
mod commits;
mod delivery;
mod rights;

use concord_kv::Concord;
use serde_json::{Value, json};

use crate::api_suite::cluster::Cluster;
use crate::workers::Api;

async fn start(size: usize) -> (Cluster, Concord, Api) {
    let cluster = Cluster::start(size).await;
    let db = Concord::connect([cluster.url(0)]).unwrap();
    let api = Api::new((0..size).map(|node| cluster.url(node)));
    (cluster, db, api)
}

async fn enqueue(api: &Api, job: Value) -> Value {
    api.write("POST queues/q/jobs", job).await.unwrap()
}

/// Sends a write twice with one id, and checks that both get the same answer.
async fn twice(api: &Api, request: &str, body: Value) -> Result<Value, String> {
    let id = api.write_id().await;
    let first = api.send(request, &body, Some(&id)).await;
    assert_eq!(
        api.send(request, &body, Some(&id)).await,
        first,
        "{request} {body}"
    );
    first
}

/// A worker of the queue `q` that a test steers.
#[derive(Clone)]
struct Worker {
    api: Api,
    path: String,
}

impl Worker {
    async fn start(api: &Api, ttl_s: u64) -> Self {
        let started = api
            .write("POST queues/q/workers", json!({"ttl": ttl_s, "backoff": 0}))
            .await;
        Self {
            api: api.clone(),
            path: format!(
                "queues/q/workers/{}",
                started.unwrap()["worker"].as_str().unwrap()
            ),
        }
    }

    fn request(&self, action: &str) -> String {
        format!("POST {}/{action}", self.path)
    }

    async fn post(&self, action: &str, body: Value) -> Result<Value, String> {
        self.api.write(&self.request(action), body).await
    }

    async fn claim(&self, max: usize, wait_s: u64) -> Vec<Value> {
        let claimed = self.post("claim", json!({"max": max, "wait": wait_s})).await;
        claimed.unwrap()["jobs"].as_array().unwrap().clone()
    }

    async fn claim_one(&self) -> Value {
        self.claim(1, 0).await[0]["claim"].clone()
    }
}
