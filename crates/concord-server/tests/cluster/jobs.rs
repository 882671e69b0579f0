//! Rust workers and HTTP workers drain one queue while nodes are killed and connections are cut (I29).

use std::net::SocketAddr;
use std::time::Duration;

use concord_kv::Concord;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::alone;
use crate::process::{Cluster, eventually, retry};
use crate::workers::{Api, Runs, run_http_worker, run_rust_worker};

const TTL: Duration = Duration::from_secs(4);

/// Forwards connections, and cuts each in the middle of an answer, after a few others.
async fn cutting_proxy(listener: TcpListener, node: SocketAddr) {
    for bytes in (900..6_000).step_by(731).cycle() {
        let (mut client, _) = listener.accept().await.unwrap();
        tokio::spawn(async move {
            let mut server = TcpStream::connect(node).await?;
            let (mut requests, mut to_client) = client.split();
            let (answers, mut to_server) = server.split();
            let mut answers = answers.take(bytes);
            tokio::select! {
                biased;
                ended = tokio::io::copy(&mut requests, &mut to_server) => ended,
                ended = tokio::io::copy(&mut answers, &mut to_client) => ended,
            }
        });
    }
}

/// Waits until the queue has no job. One that has met three crashes is retried.
async fn drained(db: &Concord) {
    let queue = db.queue::<Value>("q");
    let mut left = u64::MAX;
    while left > 0 {
        let fewer = eventually("the queue gets shorter", async || {
            for job in queue.dead_jobs(None).await.ok()?.jobs {
                queue.retry_dead(&job.id).await.ok()?;
            }
            let jobs = db.scan().prefix("@queue:q#job#").count().await.ok()?.count;
            (jobs < left).then_some(jobs)
        });
        left = fewer.await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_kinds_of_worker_lose_no_job_and_commit_none_twice() {
    let _alone = alone().await;
    let mut cluster = Cluster::start(3).await;
    let mut tasks = JoinSet::new();
    let mut urls = Vec::new();
    for node in &cluster.nodes {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        urls.push(format!("http://{}", listener.local_addr().unwrap()));
        tasks.spawn(cutting_proxy(listener, node.http));
    }
    let db = Concord::connect(cluster.nodes.iter().map(|node| node.http.to_string())).unwrap();
    let api = Api::new(urls);
    let (by_rust, by_http) = (Runs::default(), Runs::default());
    tasks.spawn(run_rust_worker(db.clone(), TTL, by_rust.clone()));
    for _ in 0..3 {
        tasks.spawn(run_http_worker(api.clone(), TTL, by_http.clone()));
    }
    let rule = json!({"every": 1, "value": []});
    api.write("PUT queues/q/schedules/tick", rule).await.unwrap();
    let mut ids = Vec::new();
    for round in 0..4 {
        let leader = cluster.leader().await;
        let victim = if round == 1 { leader % 3 + 1 } else { leader };
        for batch in 0..4 {
            let jobs = json!({"jobs": vec![json!({"value": []}); 10]});
            let added = api.write("POST queues/q/bulk", jobs).await.unwrap();
            ids.extend(
                added["jobs"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|job| job["id"].as_str().unwrap().to_owned()),
            );
            if batch == 2 {
                cluster.node(victim).kill();
            }
        }
        cluster.node(victim).start();
        cluster.ready().await;
    }
    let ticks = db.table::<i64>("done:tick@");
    eventually("a tick", async || {
        ticks.count().await.ok().filter(|count| *count > 0)
    })
    .await;
    api.write("DELETE queues/q/schedules/tick", Value::Null)
        .await
        .unwrap();
    drained(&db).await;
    let done = retry("the completions", async || db.table::<i64>("done:").list().await).await;
    assert!(done.iter().all(|commits| commits.value == 1), "{done:?}");
    let (ticks, jobs): (Vec<_>, Vec<_>) = done
        .into_iter()
        .map(|row| row.id)
        .partition(|id| id.starts_with("tick@"));
    ids.sort();
    assert_eq!(jobs, ids);
    let [by_rust, by_http] = [by_rust, by_http].map(|runs| runs.0.lock().unwrap().len());
    assert!(!ticks.is_empty() && by_rust > 0 && by_http > 0);
    assert!(tasks.try_join_next().is_none());
}
