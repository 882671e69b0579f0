//! Clients that take locks, campaign and register over HTTP. A holder reports each time that it is certain of its name.

use std::time::Duration;

use axum::http::Method;
use concord_checks::history::Acquired;
use concord_checks::interfaces::Refusal;
use concord_checks::random::Random;
use futures::future::{join, join_all};
use serde_json::{Value as Json, json};
use tokio::time::sleep;

use super::{Answer, Call, Http, TIMEOUT};
use crate::surroundings::real_ms;
use crate::workload::replica;

/// The TTL of all leases.
const TTL_MS: u64 = 2_000;
/// How long a lease certainly lasts after a request for it was sent. The replicated clock may run faster by a hundredth.
const CERTAIN_MS: u64 = TTL_MS - TTL_MS / 50;
const LOCKS: usize = 3;
const REPORT_EVERY: Duration = Duration::from_millis(5);

/// What a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    Lock(usize),
    Leadership,
    Instance(usize),
}

/// A lease that the client has granted.
#[derive(Clone, Copy, Debug)]
struct Session {
    lease: u64,
    certain_until_ms: u64,
}

impl Http {
    /// Shares each lease between concurrent requests.
    pub(super) async fn run_sessions(self, mut random: Random) {
        let work = async {
            loop {
                sleep(random.millis(1..400)).await;
                let certain_until_ms = real_ms() + CERTAIN_MS;
                let grant = Call::new(Method::POST, "leases", json!({"ttl": format!("{TTL_MS}ms")}));
                let Answer::Data(granted) = self.send(&grant).await else {
                    continue;
                };
                let session = Session {
                    lease: granted["id"].as_u64().expect("a lease has an id"),
                    certain_until_ms,
                };
                self.use_session(session, &mut random).await;
                let revoke = Call::new(Method::DELETE, format!("leases/{}", session.lease), None);
                self.send(&revoke).await;
            }
        };
        self.client.until_stopped(work).await;
    }

    /// Asks for one lock several times at once. Then releases it, and asks for another one meanwhile.
    async fn use_session(&self, session: Session, random: &mut Random) {
        let first = random.index(LOCKS);
        let (first, second) = (Subject::Lock(first), Subject::Lock((first + 1) % LOCKS));
        let requests = (0..random.within(1..4)).map(|_| self.take_with(session, first, random.fork()));
        join_all(requests).await;
        let take_next = self.take_with(session, second, random.fork());
        join(self.release(first, session.lease), take_next).await;
        let renew = Call::new(Method::POST, format!("leases/{}/keep_alive", session.lease), None);
        let is_gone = self.send(&renew).await.is_refusal("lease_not_found");
        assert!(
            !is_gone || real_ms() >= session.certain_until_ms,
            "I25: {session:?} has ended with a release"
        );
    }

    async fn take_with(&self, session: Session, subject: Subject, mut random: Random) {
        sleep(random.millis(0..20)).await;
        if let Some(held) = self.take(subject, Some(session.lease), &mut random).await {
            self.hold_until(&held, session.certain_until_ms, &mut random)
                .await;
        }
    }

    /// Sends requests that grant their own leases.
    pub(super) async fn run_applicant(self, mut random: Random) {
        let work = async {
            loop {
                sleep(random.millis(1..300)).await;
                let subject = match random.within(0..4) {
                    0 => Subject::Leadership,
                    1 => Subject::Instance(random.index(2)),
                    _ => Subject::Lock(random.index(LOCKS)),
                };
                let Some(held) = self.take(subject, None, &mut random).await else {
                    continue;
                };
                let lease = held["lease"].as_u64().expect("a holder has a lease");
                let certain_until_ms = real_ms() + CERTAIN_MS;
                let path = format!("{}/keep_alive", self.path_of(subject));
                let renew = Call::new(Method::POST, path, json!({"lease": lease}));
                let is_renewed = matches!(self.send(&renew).await, Answer::Data(_));
                // Another client may replace an instance at any time.
                if is_renewed && !matches!(subject, Subject::Instance(_)) {
                    self.hold_until(&held, certain_until_ms, &mut random).await;
                }
                self.release(subject, lease).await;
            }
        };
        self.client.until_stopped(work).await;
    }

    fn path_of(&self, subject: Subject) -> String {
        match subject {
            Subject::Lock(number) => format!("locks/{}", self.name(number)),
            Subject::Leadership => format!("elections/{}", self.name("one")),
            Subject::Instance(number) => format!("services/{}/instances/{number}", self.name("web")),
        }
    }

    async fn release(&self, subject: Subject, lease: u64) {
        let path = format!("{}?lease={lease}", self.path_of(subject));
        self.send(&Call::new(Method::DELETE, path, None)).await;
    }

    /// Returns a request that writes `value`.
    fn application(&self, subject: Subject, lease: Option<u64>, value: &str, random: &mut Random) -> Call {
        let (method, mut body) = match subject {
            Subject::Lock(_) => (Method::POST, json!({"owner": value})),
            Subject::Leadership => (Method::POST, json!({"value": value})),
            Subject::Instance(_) => (Method::PUT, json!({"value": value})),
        };
        match lease {
            Some(lease) => body["lease"] = lease.into(),
            None => body["ttl"] = format!("{TTL_MS}ms").into(),
        }
        if method == Method::POST && random.chance(50) {
            body["wait"] = (*random.pick(&["1ms", "30ms", "500ms", "20s"])).into();
        }
        let mut call = Call::new(method, self.path_of(subject), body);
        let position = replica(&self.client.local).status().applied_index.get();
        call.identity = match random.within(0..4) {
            // A registration ignores this key.
            0 if call.method == Method::POST => Some(("idempotency-key", value.to_owned())),
            1 => Some(("x-concord-write-id", format!("{position}-{:032x}", random.bits()))),
            _ => None,
        };
        call
    }

    /// Asks for a name. Returns the answer if the client has got it.
    async fn take(&self, subject: Subject, lease: Option<u64>, random: &mut Random) -> Option<Json> {
        let value = self.new_value();
        let call = self.application(subject, lease, &value, random);
        let limit = match random.chance(15) {
            true => random.millis(0..40),
            false => TIMEOUT,
        };
        match self.send_to(self.link.from, &call, limit).await {
            Answer::Data(held) => return Some(held),
            Answer::Refusal(error) => {
                self.record_refusal(&call, value, &error).await;
                return None;
            }
            Answer::Unknown | Answer::Lost if lease.is_none() && call.identity.is_none() => return None,
            Answer::Unknown | Answer::Lost => {}
        }
        // The first attempt may have written, so a refusal of the second one says nothing.
        let Answer::Data(held) = self.send_to(random.index(self.link.seats), &call, TIMEOUT).await else {
            return None;
        };
        self.client.trace.mark("http: retry succeeded");
        Some(held)
    }

    async fn record_refusal(&self, call: &Call, value: String, error: &Json) {
        // The error says that the lease of the client keeps its place.
        if error["details"]["queued"].is_u64() {
            return;
        }
        let waits = call.body.as_ref().is_some_and(|body| body["wait"].is_string());
        let since = if waits || call.identity.is_some() {
            let Ok(now) = self.client.local.settings().await else {
                return;
            };
            now.revision.get()
        } else {
            0
        };
        let error = error.to_string();
        let refusal = Refusal { value, since, error };
        self.client.experience.lock().refusals.push(refusal);
    }

    async fn hold_until(&self, held: &Json, certain_until_ms: u64, random: &mut Random) {
        let key = held["key"].as_str().expect("a holder has a key");
        let holder = Acquired {
            lock: key.split_inclusive('#').take(1).collect::<String>().into(),
            key: key.into(),
            token: held["token"].as_u64().expect("a holder has a token"),
        };
        self.client.trace.mark("http: name acquired");
        let until_ms = certain_until_ms.min(real_ms() + random.within(1..150));
        while real_ms() < until_ms {
            self.client.history.acquire(holder.clone());
            sleep(REPORT_EVERY).await;
        }
    }
}
