//! Workers over HTTP, beside those of a remote handle. One node serves both on loopback.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use concord_kv::{Concord, Config};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::concord::{completed, fill};
use crate::{JOBS, Outcome, ROUNDS, Runs, median};

const WORKERS: usize = 64;
const SAMPLES: usize = 300;

static WRITES: AtomicU64 = AtomicU64::new(0);

/// A connection of HTTP/1.1. Each write has a write id, as those of a remote handle have.
struct Client {
    stream: BufReader<TcpStream>,
    position: Option<u64>,
}

impl Client {
    async fn connect(address: SocketAddr) -> Outcome<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut client = Self {
            stream: BufReader::new(stream),
            position: None,
        };
        client.position = client.send("GET", "write-position", json!({})).await?["position"].as_u64();
        Ok(client)
    }

    async fn send(&mut self, method: &str, path: &str, body: Value) -> Outcome<Value> {
        let body = body.to_string();
        let mut request = format!("{method} /api/v1/{path} HTTP/1.1\r\nhost: localhost\r\n");
        if let Some(position) = self.position {
            let number = WRITES.fetch_add(1, Ordering::Relaxed);
            request += &format!("x-concord-write-id: {position}-{number:032x}\r\n");
        }
        request += &format!(
            "content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        self.stream.write_all(request.as_bytes()).await?;
        let mut line = String::new();
        let mut answer = Vec::new();
        while self.stream.read_line(&mut line).await? > 2 {
            if let Some(length) = line.strip_prefix("content-length:") {
                answer.resize(length.trim().parse()?, 0);
            }
            line.clear();
        }
        self.stream.read_exact(&mut answer).await?;
        let mut answer: Value = serde_json::from_slice(&answer)?;
        match answer["status"] == "ok" {
            true => Ok(answer["data"].take()),
            false => Err(answer.to_string().into()),
        }
    }
}

/// Runs one job at a time. Reports when it has got each, after its completion.
async fn work(address: SocketAddr, report: impl Fn(Instant)) -> Outcome<()> {
    let mut client = Client::connect(address).await?;
    let started = client
        .send("POST", "queues/q/workers", json!({"ttl": 600}))
        .await?;
    let worker = started["worker"].as_str().ok_or("the worker has no id")?;
    let [claim, complete] = ["claim", "complete"].map(|action| format!("queues/q/workers/{worker}/{action}"));
    loop {
        let claimed = client.send("POST", &claim, json!({"wait": 600})).await?;
        let claimed_at = Instant::now();
        client
            .send("POST", &complete, json!({"claim": claimed["jobs"][0]["claim"]}))
            .await?;
        report(claimed_at);
    }
}

async fn start(directory: &std::path::Path) -> Outcome<(Concord, SocketAddr)> {
    let db = Concord::open(Config::at(directory).interface(concord_http::Http::at("127.0.0.1:0"))).await?;
    let address = db.http_address().ok_or("the node has no listener")?;
    Ok((db, address))
}

/// Runs a measurement, unless a worker ends first.
async fn beside<T>(
    mut workers: JoinSet<Outcome<()>>,
    measurement: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    tokio::select! {
        biased;
        ended = workers.join_next() => Err(format!("a worker has ended: {ended:?}").into()),
        measured = measurement => measured,
    }
}

async fn rate(is_http: bool) -> Outcome<f64> {
    let directory = tempfile::tempdir()?;
    let (db, address) = start(directory.path()).await?;
    fill(&db, JOBS, Duration::ZERO).await?;
    let remote = Concord::connect([address.to_string()])?;
    let mut workers = JoinSet::new();
    let (runs, began) = (Runs::default(), Instant::now());
    for _ in 0..WORKERS {
        let runs = runs.clone();
        if is_http {
            workers.spawn(work(address, move |_| runs.add()));
        } else {
            let worker = remote
                .queue::<u32>("q")
                .worker()
                .concurrency(1)
                .run(async move |_| {
                    runs.add();
                    Ok(())
                });
            workers.spawn(async { Ok(worker.await?) });
        }
    }
    beside(workers, completed(&db, &runs)).await?;
    let rate = JOBS as f64 / began.elapsed().as_secs_f64();
    try_join_all([remote.shutdown(), db.shutdown()]).await?;
    runs.check().map(|()| rate)
}

/// Prints the time from the start of an enqueue to the answer of a waiting claim, and that of a put.
async fn latency(idle: u64) -> Outcome<()> {
    let directory = tempfile::tempdir()?;
    let (db, address) = start(directory.path()).await?;
    let (report, mut reports) = mpsc::unbounded_channel();
    let mut workers = JoinSet::new();
    for _ in 0..idle {
        let report = report.clone();
        workers.spawn(work(address, move |at| _ = report.send(at)));
    }
    let measurement = async {
        while db.queue::<u32>("q").status().await?.workers < idle {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let mut client = Client::connect(address).await?;
        let mut micros = [Vec::new(), Vec::new()];
        for _ in 0..SAMPLES {
            let began = Instant::now();
            client.send("PUT", "kv/k", json!({"value": 0})).await?;
            micros[0].push(began.elapsed().as_secs_f64() * 1e6);
            let began = Instant::now();
            client.send("POST", "queues/q/jobs", json!({"value": 0})).await?;
            let claimed_at = reports.recv().await.ok_or("no worker is left")?;
            micros[1].push((claimed_at - began).as_secs_f64() * 1e6);
        }
        Ok(micros.map(median))
    };
    let [put, job] = beside(workers, measurement).await?;
    println!(
        "{idle} waiting claims: {job:.0} µs from an enqueue to the claim, {:.1} times a put",
        job / put
    );
    Ok(db.shutdown().await?)
}

pub(crate) async fn compare() -> Outcome<()> {
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        rates[0].push(rate(true).await?);
        rates[1].push(rate(false).await?);
    }
    let [http, remote] = rates.map(median);
    println!(
        "{WORKERS} x 1 at a time: HTTP {http:.0}, remote handle {remote:.0}, ratio {:.2}",
        http / remote
    );
    latency(1).await?;
    latency(1_000).await
}
