//! Clients of the HTTP routes. They drop requests midway, repeat them at other nodes, and have a rate limit. A first attempt
//! can arrive after its retry.

mod contenders;
mod followers;

use std::time::Duration;

use axum::http::{Method, Request};
use bytes::Bytes;
use concord_checks::interfaces::{End, Wait};
use concord_checks::random::Random;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use serde_json::Value as Json;
use tokio::time::{sleep, timeout};

use super::Client;
use crate::link::SimLink;
use crate::surroundings::real_ms;

/// The prefixes of the keys that these clients write, besides those of locks and elections.
pub(crate) const KEYS: [&str; 3] = ["service:", "rate-limiter:", "busy:"];
/// The tenant with a rate limit.
const TENANT: &str = "busy";
const OPS_PER_SEC: u64 = 6;
/// How long a client waits for the next part of an answer. This is longer than a node that is cut off may be silent.
const TIMEOUT: Duration = Duration::from_secs(8);
/// How long a node works on a delayed request, before it notices that the connection is closed.
const LATE_REQUEST_LASTS: Duration = Duration::from_millis(200);

/// A client of the routes.
#[derive(Clone)]
pub(super) struct Http {
    client: Client,
    link: SimLink,
    /// The token of the tenant. `None`: the client has all rights, and no limit.
    token: Option<String>,
}

/// A request below `/api/v1/`.
#[derive(Clone, Debug)]
struct Call {
    method: Method,
    path: String,
    body: Option<Json>,
    /// The header by which the nodes recognize a retry.
    identity: Option<(&'static str, String)>,
}

impl Call {
    fn new(method: Method, path: impl Into<String>, body: impl Into<Option<Json>>) -> Self {
        Self {
            method,
            path: path.into(),
            body: body.into(),
            identity: None,
        }
    }
}

/// The outcome of a request.
#[derive(Debug)]
enum Answer {
    Data(Json),
    /// An error with `may_have_written: false`.
    Refusal(Json),
    /// Another error.
    Unknown,
    /// No answer.
    Lost,
}

impl Answer {
    fn of(body: &[u8]) -> Self {
        let mut answer: Json = serde_json::from_slice(body).expect("an answer is JSON in one part");
        let error = answer["error"].take();
        match error["details"]["may_have_written"].as_bool() {
            None => Self::Data(answer["data"].take()),
            Some(false) => Self::Refusal(error),
            Some(true) => Self::Unknown,
        }
    }

    fn is_refusal(&self, code: &str) -> bool {
        matches!(self, Self::Refusal(error) if error["code"] == code)
    }

    fn end(&self) -> End {
        match self {
            Self::Data(_) => End::Answer,
            Self::Refusal(_) if self.is_refusal("condition_failed") => End::Answer,
            Self::Refusal(_) | Self::Unknown => End::Outage,
            Self::Lost => End::Silence,
        }
    }
}

impl Http {
    /// Starts the clients of one node.
    pub(super) fn start(client: &Client, link: &SimLink, mut random: Random) {
        let http = Self {
            client: client.clone(),
            link: link.clone(),
            token: None,
        };
        tokio::spawn(http.clone().run_sessions(random.fork()));
        tokio::spawn(http.clone().run_applicant(random.fork()));
        tokio::spawn(http.clone().run_returning_holder(random.fork()));
        for _ in 0..2 {
            tokio::spawn(http.clone().run_follower(random.fork()));
        }
        tokio::spawn(async move {
            let tenant = http.of_tenant().await;
            tokio::spawn(tenant.clone().run_sessions(random.fork()));
            tenant.run_applicant(random).await;
        });
    }

    /// Returns a client of the tenant, and creates that if necessary.
    async fn of_tenant(mut self) -> Self {
        let db = &self.client.local;
        while self.token.is_none() && !self.client.are_stopped() {
            // The token is refused unless the tenant exists.
            drop(db.tenants().create(TENANT).max_ops_per_sec(OPS_PER_SEC).await);
            let token = db.create_token().role(format!("tenant_{TENANT}")).await;
            self.token = token.ok().map(|token| token.secret.expose().to_owned());
            sleep(Duration::from_millis(50)).await;
        }
        self
    }

    /// Returns a name that this client may use, as a part of a path.
    fn name(&self, name: impl std::fmt::Display) -> String {
        match self.token {
            Some(_) => format!("{TENANT}%23{name}"),
            None => name.to_string(),
        }
    }

    /// Returns a value that no other request writes.
    fn new_value(&self) -> String {
        format!("request-{}", self.client.new_value())
    }

    fn open(&self, node: usize, call: &Call) -> BoxStream<'static, Bytes> {
        let mut request = Request::builder()
            .method(&call.method)
            .uri(format!("/api/v1/{}", call.path));
        if call.body.is_some() {
            request = request.header("content-type", "application/json");
        }
        if let Some((name, value)) = &call.identity {
            request = request.header(*name, value);
        }
        let body = call.body.as_ref().map(Json::to_string).unwrap_or_default();
        let request = request.body(body).expect("a valid request");
        self.link.request(node, self.token.as_deref(), request)
    }

    /// Sends a request to a node, and drops it after `limit`.
    async fn send_to(&self, node: usize, call: &Call, limit: Duration) -> Answer {
        let began_ms = real_ms();
        let body = timeout(limit, self.open(node, call).next()).await;
        let answer = body.ok().flatten().map_or(Answer::Lost, |body| Answer::of(&body));
        self.record_wait(node, call, began_ms, answer.end());
        if answer.is_refusal("rate_limited") {
            self.client.trace.mark("http: rate limited");
        }
        answer
    }

    /// Sends a request to the node on its own machine.
    async fn send(&self, call: &Call) -> Answer {
        self.send_to(self.link.from, call, TIMEOUT).await
    }

    /// Sends a request that the network delays. Its client gives up at once, and never sees the answer.
    fn send_late(&self, call: &Call, random: &mut Random) {
        let (http, call) = (self.clone(), call.clone());
        let node = random.index(self.link.seats);
        let delay = random.millis(1..600);
        self.client.trace.mark("http: first attempt delayed");
        tokio::spawn(async move {
            let deliver = async {
                sleep(delay).await;
                drop(timeout(LATE_REQUEST_LASTS, http.open(node, &call).next()).await);
            };
            http.client.until_stopped(deliver).await;
        });
    }

    fn record_wait(&self, node: usize, call: &Call, began_ms: u64, end: End) {
        // The network may lose what a client sends to another machine.
        if node == self.link.from {
            self.client.experience.lock().waits.push(Wait {
                path: call.path.clone(),
                node,
                ms: began_ms..real_ms(),
                end,
            });
        }
    }
}
