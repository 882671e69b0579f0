//! Runs something while the command holds a lock or a leadership: renews the lease, and reacts if the lease
//! or the name is lost.

use std::process::ExitStatus;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::process::Child;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

use crate::args::HoldArgs;
use crate::error::CliError;
use crate::session::Session;
use concord_client::HeldLease;
use concord_client::http::{Client, ClientError, Follow, Request, encode};

/// How long one request waits for a name. The next request can then reach another node, if this one no longer
/// answers.
const WAIT: Duration = Duration::from_secs(5);
/// The pause before a request is retried that no node could accept.
const PAUSE: Duration = Duration::from_millis(200);

/// The held name of a lock or an election.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) token: u64,
    client: Client,
    /// Reports when the key is deleted or expires.
    ended: Follow,
}

/// The reason why a wait ended.
#[derive(Debug)]
pub(crate) enum Ended<T> {
    Done(T),
    Lost,
    Interrupted(SignalKind),
}

/// Grants the lease that keeps the name.
pub(crate) async fn take(session: &Session, args: &HoldArgs) -> Result<HeldLease, CliError> {
    let lease = HeldLease::grant_text(&session.client, &args.ttl).await;
    Ok(lease.map_err(ClientError::from)?)
}

/// Grants a new lease.
pub(crate) async fn grant(client: &Client, ttl: &str) -> Result<Value, ClientError> {
    let request = Request::post("/api/v1/leases").json(&json!({ "ttl": ttl, "id": HeldLease::new_id() }));
    client.send(&request.idempotent(None)).await?.data()
}

/// Revokes a lease. If this fails, the lease expires after its TTL.
pub(crate) async fn revoke(client: &Client, id: u64) {
    let request = Request::delete(format!("/api/v1/leases/{id}")).idempotent(None);
    client.send(&request).await.ok();
}

/// Waits for a name. `path` and `body` are those of the request.
pub(crate) async fn acquire(
    session: &Session,
    lease: &HeldLease,
    path: &str,
    mut body: Value,
    args: &HoldArgs,
) -> Result<Ended<Held>, CliError> {
    let deadline = args.wait.map(|wait| Instant::now() + wait);
    let mut signals = Signals::new()?;
    loop {
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let wait = left.unwrap_or(WAIT).min(WAIT);
        if let Some(body) = body.as_object_mut() {
            body.insert("lease".to_owned(), json!(lease.id().get()));
            body.insert("wait".to_owned(), json!(format!("{}ms", wait.as_millis())));
        }
        // With the same lease, a repeated request continues at the place of the previous one. It therefore
        // needs no idempotency key.
        let request = Request::post(path).json(&body).harmless().waiting(wait);
        let client = session.client.with_timeout(session.client.timeout() + wait);
        let answer = tokio::select! {
            biased;
            // Without its lease, the request can no longer succeed.
            () = lease.lost() => return Ok(Ended::Lost),
            kind = signals.next() => return Ok(Ended::Interrupted(kind)),
            answer = client.send(&request) => answer,
        };
        match answer {
            Ok(answer) => return Ok(Ended::Done(held(session, &answer.data()?))),
            Err(error) if error.code() == "condition_failed" => {
                if left.is_some_and(|left| left <= wait) {
                    return Err(error.into());
                }
            }
            Err(error) if is_passing(&error) && left.is_none_or(|left| !left.is_zero()) => sleep(PAUSE).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns whether a retry may succeed.
pub(crate) fn is_passing(error: &ClientError) -> bool {
    matches!(
        error.code(),
        "unreachable"
            | "no_quorum"
            | "not_ready"
            | "overloaded"
            | "shutting_down"
            | "timeout"
            | "outcome_unknown"
    )
}

fn held(session: &Session, answer: &Value) -> Held {
    let text = |name: &str| {
        answer
            .get(name)
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned()
    };
    let (name, key, token) = (text("name"), text("key"), number(answer, "token"));
    Held {
        ended: watch_end(&session.client, &key, token.saturating_add(1)),
        client: session.client.clone(),
        name,
        key,
        token,
    }
}

/// Watches for the removal of a key, from this revision on.
fn watch_end(client: &Client, key: &str, from: u64) -> Follow {
    let watch = Request::get("/api/v1/watch")
        .query("key", Some(key))
        .query("events", Some("delete,expire"))
        .query("from_revision", Some(from))
        .accept("text/event-stream");
    client.follow_closely(watch)
}

impl Held {
    /// Waits until the key is gone. If the watch fails for good, only the lease can report the loss.
    async fn ended(&mut self) {
        loop {
            let error = match self.ended.next().await {
                Ok(event) if event.name == "changes" => return,
                Ok(_) => continue,
                Err(error) => error,
            };
            // A restore compacts the history. The key has usually stayed, but it may also have got another token.
            let from = match error.code() {
                "compacted" => number(error.details(), "restart_revision"),
                _ if is_passing(&error) => self.token.saturating_add(1),
                _ => return std::future::pending().await,
            };
            match self.is_in_store().await {
                Ok(false) => return,
                Ok(true) => self.ended = watch_end(&self.client, &self.key, from),
                Err(error) if is_passing(&error) => {
                    self.ended = watch_end(&self.client, &self.key, self.token.saturating_add(1));
                }
                Err(_) => return std::future::pending().await,
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns whether the key exists with this token.
    async fn is_in_store(&self) -> Result<bool, ClientError> {
        let request = Request::get(format!("/api/v1/kv/{}", encode(&self.key)));
        match self.client.send(&request).await {
            Ok(answer) => Ok(number(&answer.data()?, "create_revision") == self.token),
            Err(error) if error.code() == "not_found" => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Holds the name until `done` completes.
pub(crate) async fn hold_while<T>(
    lease: &HeldLease,
    held: &mut Held,
    signals: &mut Signals,
    done: impl Future<Output = T>,
) -> Ended<T> {
    tokio::select! {
        biased;
        // A result that is ready is used, even if the name is lost at the same time.
        done = done => Ended::Done(done),
        () = lease.lost() => Ended::Lost,
        () = held.ended() => Ended::Lost,
        kind = signals.next() => Ended::Interrupted(kind),
    }
}

/// The signals that end a command or are forwarded to its child process.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: Signal,
    quit: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    pub(crate) fn new() -> Result<Self, CliError> {
        let listen = |kind| signal(kind).map_err(|error| CliError::io("cannot listen for signals", error));
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            quit: listen(SignalKind::quit())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: listen(SignalKind::hangup())?,
        })
    }

    pub(crate) async fn next(&mut self) -> SignalKind {
        tokio::select! {
            biased;
            // The order of these branches does not matter. Another pending signal is returned by the next
            // call.
            _ = self.terminate.recv() => SignalKind::terminate(),
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.hangup.recv() => SignalKind::hangup(),
            _ = self.quit.recv() => SignalKind::quit(),
        }
    }
}

/// Runs a command while a name is held. Returns its exit code.
pub(crate) async fn run(
    lease: &HeldLease,
    mut held: Held,
    command: &[std::ffi::OsString],
    variables: &str,
    grace: Duration,
) -> Result<u8, CliError> {
    let mut signals = Signals::new()?;
    let Some((program, arguments)) = command.split_first() else {
        return Err(CliError::Usage("the command to run is missing".to_owned()));
    };
    let mut child = tokio::process::Command::new(program)
        .args(arguments)
        .env(format!("CONCORD_{variables}_NAME"), &held.name)
        .env(format!("CONCORD_{variables}_KEY"), &held.key)
        .env(format!("CONCORD_{variables}_TOKEN"), held.token.to_string())
        .env(format!("CONCORD_{variables}_LEASE"), lease.id().to_string())
        .spawn()
        .map_err(|source| CliError::NotRun {
            program: program.display().to_string(),
            source,
        })?;
    loop {
        match hold_while(lease, &mut held, &mut signals, child.wait()).await {
            Ended::Done(status) => {
                let status = status.map_err(|error| CliError::io("cannot wait for the command", error))?;
                return Ok(exit_code(status));
            }
            Ended::Interrupted(kind) => hand_on(&child, kind),
            Ended::Lost => {
                stop(&mut child, grace).await;
                return Err(lost(&held));
            }
        }
    }
}

pub(crate) fn lost(held: &Held) -> CliError {
    CliError::Request {
        code: "lease_not_found",
        message: format!("{} is no longer held: its lease ended", held.name),
    }
}

/// The terminal sends its signals to the child process too, so these are not forwarded.
fn hand_on(child: &Child, kind: SignalKind) {
    use std::io::IsTerminal as _;
    let from_terminal = kind == SignalKind::interrupt() || kind == SignalKind::quit();
    if !(from_terminal && std::io::stdin().is_terminal()) {
        send(child, kind);
    }
}

fn send(child: &Child, kind: SignalKind) {
    let pid = child
        .id()
        .and_then(|id| i32::try_from(id).ok())
        .and_then(rustix::process::Pid::from_raw);
    let signal = rustix::process::Signal::from_named_raw(kind.as_raw_value());
    if let (Some(pid), Some(signal)) = (pid, signal) {
        // A process that has already exited needs no signal.
        rustix::process::kill_process(pid, signal).ok();
    }
}

/// Asks the command to exit, and kills it after the grace period.
async fn stop(child: &mut Child, grace: Duration) {
    send(child, SignalKind::terminate());
    if timeout(grace, child.wait()).await.is_err() {
        child.kill().await.ok();
    }
}

/// Returns the exit code as shells do: 128 plus the number of the signal that ended the command.
fn exit_code(status: ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt as _;
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

pub(crate) fn interrupted(kind: SignalKind) -> CliError {
    CliError::Exited(u8::try_from(128 + kind.as_raw_value()).unwrap_or(u8::MAX))
}

pub(crate) fn number(answer: &Value, name: &str) -> u64 {
    answer.get(name).and_then(Value::as_u64).unwrap_or_default()
}

/// Returns the path for requests about a name.
pub(crate) fn path(kind: &str, name: &str) -> String {
    format!("/api/v1/{kind}/{}", encode(name))
}
