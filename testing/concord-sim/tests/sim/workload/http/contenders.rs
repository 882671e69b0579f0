//! Clients that take locks, campaign and register over HTTP. A holder reports each time that it is certain of its name.

use std::time::Duration;

use axum::http::Method;
use concord_checks::history::Acquired;
use concord_checks::interfaces::{Refusal, Tenure};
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
/// How long a client waits for the answer to a release, before it tries another node.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(300);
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

/// A name that a client has got.
struct Held {
    holder: Acquired,
    lease: u64,
    /// The value of the request, if that has an idempotency key or a write id.
    value: Option<String>,
}

impl Http {
    /// Shares each lease between concurrent requests.
    pub(super) async fn run_sessions(self, mut random: Random) {
        let work = async {
            loop {
                sleep(random.millis(1..400)).await;
                let Some(session) = self.begin_session().await else {
                    continue;
                };
                self.use_session(session, &mut random).await;
                self.end_session(session).await;
            }
        };
        self.client.until_stopped(work).await;
    }

    /// Takes one lock again and again with one lease. Copies of its earlier requests arrive meanwhile.
    pub(super) async fn run_returning_holder(self, mut random: Random) {
        // The other locks are seldom free, and two of these clients share one.
        let subject = Subject::Lock(LOCKS + self.link.from % 2);
        let work = async {
            loop {
                sleep(random.millis(1..200)).await;
                let Some(session) = self.begin_session().await else {
                    continue;
                };
                let mut is_release_late = false;
                while real_ms() < session.certain_until_ms {
                    sleep(random.millis(1..100)).await;
                    let Some(held) = self.take(subject, Some(session.lease), &mut random).await else {
                        break;
                    };
                    if is_release_late {
                        self.client.trace.mark("http: lease reused after a late release");
                    }
                    self.hold_until(&held, session.certain_until_ms, &mut random)
                        .await;
                    is_release_late = random.chance(50);
                    if !self
                        .release_for_certain(subject, &held, is_release_late, &mut random)
                        .await
                    {
                        break;
                    }
                }
                self.end_session(session).await;
            }
        };
        self.client.until_stopped(work).await;
    }

    /// Returns whether an answer shows that the key is gone. Until then, the next acquisition could get the same token.
    async fn release_for_certain(
        &self,
        subject: Subject,
        held: &Held,
        is_late: bool,
        random: &mut Random,
    ) -> bool {
        let path = format!(
            "{}?lease={}&token={}",
            self.path_of(subject),
            held.lease,
            held.holder.token
        );
        let call = Call::new(Method::DELETE, path, None);
        if is_late {
            self.send_late(&call, random);
        }
        for _ in 0..self.link.seats {
            let answer = self
                .send_to(random.index(self.link.seats), &call, RELEASE_TIMEOUT)
                .await;
            if matches!(answer, Answer::Data(_)) || answer.is_refusal("lease_not_found") {
                return true;
            }
        }
        false
    }

    async fn begin_session(&self) -> Option<Session> {
        let certain_until_ms = real_ms() + CERTAIN_MS;
        let grant = Call::new(Method::POST, "leases", json!({"ttl": format!("{TTL_MS}ms")}));
        let Answer::Data(granted) = self.send(&grant).await else {
            return None;
        };
        Some(Session {
            lease: granted["id"].as_u64().expect("a lease has an id"),
            certain_until_ms,
        })
    }

    async fn end_session(&self, session: Session) {
        let revoke = Call::new(Method::DELETE, format!("leases/{}", session.lease), None);
        self.send(&revoke).await;
    }

    /// Asks for one lock several times at once. Then releases it, and asks for another one meanwhile.
    async fn use_session(&self, session: Session, random: &mut Random) {
        let first = random.index(LOCKS);
        let (first, second) = (Subject::Lock(first), Subject::Lock((first + 1) % LOCKS));
        let requests = (0..random.within(1..4)).map(|_| self.take_with(session, first, random.fork()));
        let token = join_all(requests).await.into_iter().flatten().next();
        let take_next = self.take_with(session, second, random.fork());
        join(self.release(first, session.lease, token), take_next).await;
        let renew = Call::new(Method::POST, format!("leases/{}/keep_alive", session.lease), None);
        let is_gone = self.send(&renew).await.is_refusal("lease_not_found");
        assert!(
            !is_gone || real_ms() >= session.certain_until_ms,
            "I25: {session:?} has ended with a release"
        );
    }

    /// Returns the token if the client has got the name.
    async fn take_with(&self, session: Session, subject: Subject, mut random: Random) -> Option<u64> {
        sleep(random.millis(0..20)).await;
        let held = self.take(subject, Some(session.lease), &mut random).await?;
        self.hold_until(&held, session.certain_until_ms, &mut random)
            .await;
        Some(held.holder.token)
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
                let lease = held.lease;
                let certain_until_ms = real_ms() + CERTAIN_MS;
                let path = format!("{}/keep_alive", self.path_of(subject));
                let renew = Call::new(Method::POST, path, json!({"lease": lease}));
                let is_renewed = matches!(self.send(&renew).await, Answer::Data(_));
                // Another client may replace an instance at any time.
                if is_renewed && !matches!(subject, Subject::Instance(_)) {
                    self.hold_until(&held, certain_until_ms, &mut random).await;
                }
                self.release(subject, lease, None).await;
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

    async fn release(&self, subject: Subject, lease: u64, token: Option<u64>) {
        let token = token.map(|token| format!("&token={token}")).unwrap_or_default();
        let path = format!("{}?lease={lease}{token}", self.path_of(subject));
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

    /// Asks for a name. Returns it if the client has got it.
    async fn take(&self, subject: Subject, lease: Option<u64>, random: &mut Random) -> Option<Held> {
        let value = self.new_value();
        let call = self.application(subject, lease, &value, random);
        let held = self.ask(&call, lease, &value, random).await?;
        // The answer about an instance has no key.
        let key = held["key"].as_str().unwrap_or_default();
        Some(Held {
            holder: Acquired {
                lock: key.split_inclusive('#').take(1).collect::<String>().into(),
                key: key.into(),
                token: held["token"].as_u64().expect("a holder has a token"),
            },
            lease: held["lease"].as_u64().expect("a holder has a lease"),
            value: call.identity.map(|_| value),
        })
    }

    /// Sends a request for a name, and repeats it once if that is safe. Returns the answer to a success.
    async fn ask(&self, call: &Call, lease: Option<u64>, value: &str, random: &mut Random) -> Option<Json> {
        let limit = match random.chance(15) {
            true => random.millis(0..40),
            false => TIMEOUT,
        };
        // A client on another machine outlasts the stop of its node.
        let node = match random.chance(30) {
            true => random.index(self.link.seats),
            false => self.link.from,
        };
        let first = if call.identity.is_some() && random.chance(30) {
            self.send_late(call, random);
            Answer::Lost
        } else {
            self.send_to(node, call, limit).await
        };
        match first {
            Answer::Data(held) => return Some(held),
            Answer::Refusal(error) => {
                self.record_refusal(call, value.to_owned(), &error).await;
                return None;
            }
            Answer::Unknown | Answer::Lost if lease.is_none() && call.identity.is_none() => return None,
            Answer::Unknown | Answer::Lost => {}
        }
        // The first attempt may have written, so a refusal of the second one says nothing.
        let Answer::Data(held) = self.send_to(random.index(self.link.seats), call, TIMEOUT).await else {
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

    async fn hold_until(&self, held: &Held, certain_until_ms: u64, random: &mut Random) {
        self.client.trace.mark("http: name acquired");
        let until_ms = certain_until_ms.min(real_ms() + random.within(1..150));
        while real_ms() < until_ms {
            self.client.history.acquire(held.holder.clone());
            sleep(REPORT_EVERY).await;
        }
        let tenure = Tenure {
            holder: held.holder.clone(),
            held_upto: self.client.local.revision().get(),
            value: held.value.clone(),
        };
        self.client.experience.lock().tenures.push(tenure);
    }
}
