//! Clients of HTTP, a remote handle and `concord lock` contend for one lock.
//!
//! Each holder appends its key and its token to one file while it is certain of the lock. The order of the lines is the
//! order in time, across processes.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use concord_checks::history::Acquired;
use concord_checks::interfaces::{Experience, Refusal};
use concord_checks::ledger::Ledger;
use concord_checks::locks;
use concord_remote::http::{Client as Http, ClientError, Request};
use concord_server::Concord;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::task::JoinHandle;

use super::clients::Shared;
use crate::process::{client, concord, eventually};

const NAME: &str = "chaos";
const PATH: &str = "/api/v1/locks/chaos";
const TTL: Duration = Duration::from_secs(4);
const WAIT: Duration = Duration::from_secs(3);
/// How long a holder keeps the lock, and how long a client pauses between its attempts.
const HOLD: Duration = Duration::from_millis(30);
const JOB: &str =
    r#"for pause in 0.03 0; do echo "$CONCORD_LOCK_KEY $CONCORD_LOCK_TOKEN" >> "$0"; sleep $pause; done"#;

const BY_HTTP: &str = "lock held over HTTP";
const BY_HANDLE: &str = "lock held by a remote handle";
const BY_COMMAND: &str = "lock held by a command";

/// What the contenders of a run share.
pub(super) struct Contenders {
    shared: Arc<Shared>,
    nodes: Vec<SocketAddr>,
    holders: NamedTempFile,
    experience: Mutex<Experience>,
}

async fn pause() {
    // tidy-allow(sleep): the pause is the load that a run wants.
    tokio::time::sleep(HOLD).await;
}

impl Contenders {
    pub(super) fn new(shared: &Arc<Shared>, nodes: Vec<SocketAddr>) -> Arc<Self> {
        Arc::new(Self {
            shared: Arc::clone(shared),
            nodes,
            holders: NamedTempFile::new().unwrap(),
            experience: Mutex::default(),
        })
    }

    /// Starts all contenders. They end when the clients are stopped.
    pub(super) fn start(self: &Arc<Self>) -> Vec<JoinHandle<()>> {
        let by_http = |node: &SocketAddr| tokio::spawn(Arc::clone(self).run_http(client(&[*node])));
        let mut tasks: Vec<_> = self.nodes.iter().map(by_http).collect();
        tasks.push(tokio::spawn(Arc::clone(self).run_handle()));
        let contenders = Arc::clone(self);
        tasks.push(tokio::spawn(contenders.run_commands()));
        tasks
    }

    /// Waits until each interface has held the lock, and a request was refused. Faults may have prevented that so far.
    pub(super) async fn wait_for_all(&self) {
        eventually("each interface has held the lock", async || {
            let have_held = [BY_HTTP, BY_HANDLE, BY_COMMAND].map(|kind| self.shared.tally.of(kind) > 0);
            (have_held == [true; 3] && !self.experience.lock().refusals.is_empty()).then_some(())
        })
        .await;
    }

    /// Checks that the lock had one holder at a time, and that no refusal has left a key.
    pub(super) fn check(&self, ledger: &Ledger) -> Result<(), String> {
        let holder = |line: &str| {
            let (key, token) = line.split_once(' ').unwrap();
            Acquired {
                lock: format!("{}{NAME}#", locks::LOCK).into(),
                key: key.into(),
                token: token.parse().unwrap(),
            }
        };
        let holders: Vec<_> = fs::read_to_string(&self.holders)
            .unwrap()
            .lines()
            .map(holder)
            .collect();
        let tally = &self.shared.tally;
        tally.add(
            "checked: lock changed its holder",
            locks::check(&holders, true, ledger)?,
        );
        tally.add(
            "checked: definite refusal",
            self.experience.lock().check_refusals(ledger)?,
        );
        Ok(())
    }

    fn is_stopped(&self) -> bool {
        self.shared.stopped.load(Ordering::Relaxed)
    }

    fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(ToString::to_string).collect()
    }

    async fn hold(&self, key: &str, token: u64, is_certain: impl Fn() -> bool) {
        let mut file = File::options().append(true).open(&self.holders).unwrap();
        let line = format!("{key} {token}\n");
        let mut report = || is_certain().then(|| file.write_all(line.as_bytes()).unwrap());
        report();
        pause().await;
        report();
    }

    /// Sends two requests at once with each lease: one that waits, and one that does not.
    async fn run_http(self: Arc<Self>, http: Http) {
        let send = async |request: Request| http.send(&request).await?.data::<Value>();
        while !self.is_stopped() {
            pause().await;
            let sent_at = Instant::now();
            let grant = Request::post("/api/v1/leases").json(&json!({"ttl": TTL.as_secs()}));
            let Ok(granted) = send(grant).await else { continue };
            let lease = &granted["id"];
            let owner = format!("lease {lease} does not wait");
            let waiting = json!({"lease": lease, "wait": format!("{}ms", WAIT.as_millis())});
            let (tried, waited) = tokio::join!(
                send(Request::post(PATH).json(&json!({"lease": lease, "owner": owner}))),
                send(Request::post(PATH).json(&waiting)),
            );
            if let Err(error) = &tried {
                self.record_refusal(owner, error);
            }
            if let Ok(held) = tried.or(waited) {
                self.shared.tally.count(BY_HTTP);
                let (key, token) = (held["key"].as_str().unwrap(), held["token"].as_u64().unwrap());
                self.hold(key, token, || sent_at.elapsed() < TTL / 2).await;
                let release = Request::delete(PATH).query("lease", Some(lease));
                drop(send(release.query("token", Some(token))).await);
            }
            // If this fails, the lease expires.
            drop(send(Request::delete(format!("/api/v1/leases/{lease}"))).await);
        }
    }

    fn record_refusal(&self, value: String, error: &ClientError) {
        // With `queued`, the error says that the lease keeps its place.
        if !error.may_have_happened() && !error.details()["queued"].is_u64() {
            let error = error.to_string();
            let refusal = Refusal {
                value,
                since: 0,
                error,
            };
            self.experience.lock().refusals.push(refusal);
        }
    }

    async fn run_handle(self: Arc<Self>) {
        let lock = Concord::connect(self.endpoints()).unwrap().lock(NAME).ttl(TTL);
        while !self.is_stopped() {
            pause().await;
            if let Ok(Some(guard)) = lock.acquire_within(WAIT).await {
                self.shared.tally.count(BY_HANDLE);
                self.hold(&guard.key().to_string(), guard.token().get(), || guard.is_held())
                    .await;
                drop(guard.release().await);
            }
        }
    }

    async fn run_commands(self: Arc<Self>) {
        while !self.is_stopped() {
            pause().await;
            let mut command = concord();
            command
                .env("CONCORD_ENDPOINTS", self.endpoints().join(","))
                .args(["lock", NAME, "--ttl", &format!("{}s", TTL.as_secs())])
                .args(["--wait", &format!("{}s", WAIT.as_secs())])
                .args(["--", "sh", "-c", JOB])
                .arg(self.holders.path());
            let output = tokio::task::spawn_blocking(move || command.output()).await;
            if output.unwrap().unwrap().status.success() {
                self.shared.tally.count(BY_COMMAND);
            }
        }
    }
}
