//! Tests the client against servers that answer, reject, disconnect, hang or are not Concord nodes.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use reqwest::header::HeaderValue;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

/// A status line and a body.
type Text = (&'static str, &'static str);

/// The reaction of a fake node to a request.
#[derive(Clone, Copy)]
enum Step {
    /// Answers like a Concord node.
    Answer(Text),
    /// Answers like another server.
    Foreign(Text),
    /// Reads the request and closes the connection.
    Vanish,
    /// Reads the request and never answers.
    Hang,
}

struct Fake {
    address: SocketAddr,
    /// The heads of the received requests.
    heads: Arc<Mutex<Vec<String>>>,
}

impl Fake {
    fn requests(&self) -> usize {
        self.heads.lock().unwrap().len()
    }

    /// Returns the received idempotency keys.
    fn names(&self) -> Vec<String> {
        let heads = self.heads.lock().unwrap();
        let names = heads.iter().flat_map(|head| head.lines());
        let names = names.filter_map(|line| line.strip_prefix("idempotency-key: "));
        names.map(str::to_owned).collect()
    }
}

/// Starts a fake node that performs these steps in order and then repeats the last one.
async fn fake(steps: &'static [Step]) -> Fake {
    fake_that(steps, false).await
}

/// Starts a fake node whose steps apply to writes only. Reads get an answer and are not counted.
async fn fake_of_writes(steps: &'static [Step]) -> Fake {
    fake_that(steps, true).await
}

async fn fake_that(steps: &'static [Step], answers_reads: bool) -> Fake {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let heads = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&heads);
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = [0_u8; 4096];
            let read = stream.read(&mut head).await.unwrap_or_default();
            let head = String::from_utf8_lossy(head.get(..read).unwrap_or_default()).into_owned();
            let step = if answers_reads && head.starts_with("GET") {
                Step::Answer(OK)
            } else {
                let mut seen = seen.lock().unwrap();
                seen.push(head);
                *steps.get(seen.len() - 1).or(steps.last()).unwrap()
            };
            let (headers, (status, body)) = match step {
                Step::Answer(text) => (NODE, text),
                Step::Foreign(text) => (OTHER, text),
                Step::Vanish => continue,
                Step::Hang => {
                    held.push(stream);
                    continue;
                }
            };
            let length = body.len();
            let answer = format!("HTTP/1.1 {status}\r\n{headers}content-length: {length}\r\n\r\n{body}");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    Fake { address, heads }
}

const NODE: &str =
    "content-type: application/json; charset=utf-8\r\nx-concord-revision: 7\r\nconnection: close\r\n";
const OTHER: &str = "content-type: text/html\r\nconnection: close\r\n";
const OK: Text = ("200 OK", "{}");
const NOT_READY: Text = (
    "503 Service Unavailable",
    r#"{"status":"error","error":{"code":"not_ready","message":"x","details":{}}}"#,
);
const TIMEOUT: Text = (
    "408 Request Timeout",
    r#"{"status":"error","error":{"code":"timeout","message":"x","details":{}}}"#,
);
const NOT_FOUND: Text = (
    "404 Not Found",
    r#"{"status":"error","error":{"code":"not_found","message":"x","details":{}}}"#,
);
const NO_PATH: Text = (
    "404 Not Found",
    r#"{"status":"error","error":{"code":"not_found","message":"x","details":{"path":"/p"}}}"#,
);
const RATE_LIMITED: Text = (
    "429 Too Many Requests",
    r#"{"status":"error","error":{"code":"rate_limited","message":"x","details":{}}}"#,
);
const EVENT: Text = ("200 OK", "event: progress\nid: 7\ndata: {}\n\n");
const LOST: Text = (
    "200 OK",
    "event: error\ndata: {\"status\":\"error\",\"error\":{\"code\":\"not_ready\",\"message\":\"x\",\"details\":{}}}\n\n",
);
const GATEWAY: Text = ("504 Gateway Timeout", "<html>");
const PAGE: Text = ("200 OK", "<h1>It works</h1>");

/// Returns an address without a listener.
fn unused_address() -> SocketAddr {
    concord_launch::free_address().unwrap()
}

fn client(addresses: &[SocketAddr], timeout: Duration) -> Client {
    Client::new(addresses.iter().map(ToString::to_string), timeout).unwrap()
}

async fn code_of(client: &Client, request: Request) -> String {
    client.send(&request).await.unwrap_err().code().to_owned()
}

const PATIENT: Duration = Duration::from_secs(20);
const SHORT: Duration = Duration::from_millis(400);

#[tokio::test]
async fn the_next_node_is_asked_when_nothing_was_written() {
    for request in [Request::put("/x"), Request::put("/x").idempotent(None)] {
        let (away, waiting, good) = (
            unused_address(),
            fake_of_writes(&[Step::Answer(NOT_READY)]).await,
            fake_of_writes(&[Step::Answer(OK)]).await,
        );
        let client = client(&[away, waiting.address, good.address], PATIENT);
        let answer = client.send(&request).await.unwrap();
        assert_eq!(answer.endpoint, format!("http://{}", good.address));
        assert_eq!(answer.media_type(), "application/json");
        assert_eq!(answer.header("x-concord-revision"), Some("7"));

        client.send(&request).await.unwrap();
        assert_eq!(
            waiting.requests(),
            1,
            "the node that answered is asked first from then on"
        );
    }
}

#[tokio::test]
async fn a_client_accepts_any_timeout() {
    let node = fake(&[Step::Answer(OK)]).await;
    let client = client(&[node.address], Duration::MAX);
    client.send(&Request::put("/x")).await.unwrap();
}

#[tokio::test]
async fn a_write_that_may_have_happened_is_not_sent_twice() {
    let (gone, good) = (
        fake_of_writes(&[Step::Vanish]).await,
        fake_of_writes(&[Step::Answer(OK)]).await,
    );
    let client = client(&[gone.address, good.address], PATIENT);
    let error = client.send(&Request::put("/x")).await.unwrap_err();
    assert_eq!(error.code(), "outcome_unknown");
    assert!(error.may_have_happened());
    assert_eq!(good.requests(), 0);
    client.send(&Request::put("/x").harmless()).await.unwrap();
    assert_eq!(good.requests(), 1, "what does no harm twice is sent again");
}

#[tokio::test]
async fn a_silent_node_costs_a_part_of_the_time_and_is_remembered() {
    let harmless = Request::post("/x").harmless();
    let requests = [Request::get("/x"), Request::put("/x").idempotent(None), harmless];
    futures::future::join_all(requests.map(async |request| {
        let (silent, good) = (fake(&[Step::Hang]).await, fake(&[Step::Answer(OK)]).await);
        let client = client(&[silent.address, good.address], PATIENT);
        let asked = Instant::now();
        client.send(&request).await.unwrap();
        assert!(asked.elapsed() < PATIENT / 2, "{request:?}");
        client.send(&request).await.unwrap();
        assert_eq!((silent.requests(), good.requests()), (1, 2));
    }))
    .await;
}

#[tokio::test]
async fn what_cannot_be_sent_twice_goes_to_a_node_that_answers() {
    let (silent, good) = (fake(&[Step::Hang]).await, fake(&[Step::Answer(OK)]).await);
    let some = client(&[silent.address, good.address], PATIENT);
    some.send(&Request::post("/x")).await.unwrap();
    assert!(
        !silent
            .heads
            .lock()
            .unwrap()
            .iter()
            .any(|head| head.starts_with("POST"))
    );
    let none = client(&[silent.address, unused_address()], SHORT);
    assert_eq!(
        code_of(&none, Request::post("/x")).await,
        "unreachable",
        "nothing was sent"
    );
}

#[tokio::test]
async fn a_named_write_is_sent_again_under_its_name_until_its_outcome_is_known() {
    let (gone, slow) = (
        fake(&[Step::Vanish]).await,
        fake(&[Step::Vanish, Step::Vanish, Step::Answer(OK)]).await,
    );
    let client = client(&[gone.address, slow.address], PATIENT);
    client.send(&Request::put("/x").idempotent(None)).await.unwrap();
    let names = slow.names();
    assert_eq!(names.len(), 3);
    assert!(
        names.iter().all(|name| name.len() == 32 && *name == names[0]),
        "{names:?}"
    );

    let given = HeaderValue::from_static("mine");
    client
        .send(&Request::put("/x").idempotent(Some(&given)))
        .await
        .unwrap();
    assert_eq!(slow.names().last().unwrap(), "mine");
    client.send(&Request::put("/x").idempotent(None)).await.unwrap();
    assert_ne!(*slow.names().last().unwrap(), names[0], "each has its own");
}

#[tokio::test]
async fn an_open_outcome_stays_open_whatever_others_say_who_do_not_know() {
    let (gone, waiting) = (
        fake(&[Step::Vanish]).await,
        fake(&[Step::Answer(NOT_READY)]).await,
    );
    for others in [vec![unused_address()], vec![waiting.address], vec![]] {
        let addresses: Vec<_> = [gone.address].into_iter().chain(others).collect();
        let client = client(&addresses, SHORT);
        let code = code_of(&client, Request::put("/x").idempotent(None)).await;
        assert_eq!(code, "outcome_unknown", "{addresses:?}");
    }
    // An error for the same idempotency key is the outcome of the first attempt.
    let refusing = fake(&[Step::Vanish, Step::Answer(NOT_FOUND)]).await;
    let client = client(&[refusing.address], PATIENT);
    assert_eq!(
        code_of(&client, Request::put("/x").idempotent(None)).await,
        "not_found"
    );
}

/// A node limits the rate of a tenant before it looks for an earlier attempt.
#[tokio::test]
async fn a_refusal_does_not_decide_an_attempt_elsewhere() {
    for first in [&[Step::Vanish], &[Step::Hang]] {
        let (open, refusing) = (fake(first).await, fake(&[Step::Answer(RATE_LIMITED)]).await);
        let client = client(&[open.address, refusing.address], SHORT);
        let write = Request::put("/x").idempotent(None);
        assert_eq!(code_of(&client, write).await, "outcome_unknown");
    }
    let refusing = fake(&[Step::Answer(RATE_LIMITED)]).await;
    let client = client(&[refusing.address, unused_address()], PATIENT);
    let write = Request::put("/x").idempotent(None);
    assert_eq!(code_of(&client, write).await, "rate_limited");
    assert_eq!(refusing.requests(), 1);
}

/// A node without its cluster accepts a client that reconnects, and then ends the stream. Its reason is also reported if
/// the timeout cuts off the last attempt.
#[tokio::test]
async fn a_stream_without_events_is_given_up_after_the_timeout() {
    use self::Step::{Answer, Hang, Vanish};
    let cases: [(&'static [Step], &str); 4] = [
        (&[Answer(EVENT), Answer(LOST)], "not_ready"),
        (&[Answer(EVENT), Answer(LOST), Hang], "not_ready"),
        (&[Answer(EVENT), Answer(NOT_READY), Hang], "not_ready"),
        (&[Answer(EVENT), Answer(LOST), Vanish], "unreachable"),
    ];
    futures::future::join_all(cases.map(async |(steps, code)| {
        let node = fake(steps).await;
        let mut follow = client(&[node.address], Duration::from_secs(3)).follow(Request::get("/x"));
        assert_eq!(follow.next().await.unwrap().id.as_deref(), Some("7"));
        let next = tokio::time::timeout(PATIENT, follow.next()).await;
        let error = next.expect("it is still followed").unwrap_err();
        assert_eq!(error.code(), code, "after {} steps: {error}", steps.len());
        assert!(node.requests() < 10, "{} requests", node.requests());
    }))
    .await;
}

#[tokio::test]
async fn the_node_gives_up_before_the_client_and_its_certain_answer_counts() {
    let node = fake(&[Step::Answer(TIMEOUT)]).await;
    for (timeout, expected) in [(PATIENT, 5_000..=5_000), (Duration::from_secs(2), 1_000..=1_600)] {
        let client = client(&[node.address, unused_address()], timeout);
        assert_eq!(
            code_of(&client, Request::put("/x").idempotent(None)).await,
            "timeout"
        );
        let head = node.heads.lock().unwrap().last().unwrap().clone();
        let rest = head.split_once("?timeout=").unwrap().1;
        let millis: u64 = rest.split_once("ms ").unwrap().0.parse().unwrap();
        assert!(expected.contains(&millis), "{head}");
    }
    assert_eq!(node.requests(), 2, "what is certain is not asked again");
}

#[tokio::test]
async fn silence_ends_with_the_timeout() {
    let silent = fake(&[Step::Hang]).await;
    let client = client(&[silent.address], SHORT);
    assert_eq!(code_of(&client, Request::delete("/x")).await, "outcome_unknown");
    let error = client.send(&Request::get("/x")).await.unwrap_err();
    assert_eq!(error.code(), "unreachable");
    assert!(!error.may_have_happened());
}

#[tokio::test]
async fn refusals_keep_their_name_and_stop_the_search() {
    let (refusing, good) = (
        fake(&[Step::Answer(NOT_FOUND)]).await,
        fake(&[Step::Answer(OK)]).await,
    );
    let client = client(&[refusing.address, good.address], PATIENT);
    assert_eq!(code_of(&client, Request::get("/x")).await, "not_found");
    assert_eq!(good.requests(), 0);
}

/// Older nodes and mock servers may leave them out.
#[tokio::test]
async fn answers_need_no_status_and_errors_no_details() {
    const DATA: Text = ("200 OK", r#"{"data":7}"#);
    const REFUSED: Text = (
        "400 Bad Request",
        r#"{"status":"error","error":{"code":"invalid_ttl","message":"x"}}"#,
    );
    let node = fake(&[Step::Answer(DATA), Step::Answer(REFUSED)]).await;
    let client = client(&[node.address], PATIENT);
    let answer = client.send(&Request::get("/x")).await.unwrap();
    assert_eq!(answer.data::<u64>().unwrap(), 7);
    assert_eq!(code_of(&client, Request::get("/x")).await, "invalid_ttl");
}

#[tokio::test]
async fn an_answer_of_a_gateway_does_not_say_what_became_of_a_write() {
    let gateway = fake(&[Step::Foreign(GATEWAY), Step::Foreign(PAGE), Step::Answer(OK)]).await;
    let named = client(&[gateway.address], PATIENT);
    named.send(&Request::put("/x").idempotent(None)).await.unwrap();
    let names = gateway.names();
    assert!(
        names.len() == 3 && names.iter().all(|name| *name == names[0]),
        "{names:?}"
    );

    for step in [&[Step::Foreign(GATEWAY)], &[Step::Foreign(PAGE)]] {
        let gateway = fake(step).await;
        let client = client(&[gateway.address], SHORT);
        assert_eq!(code_of(&client, Request::put("/x")).await, "outcome_unknown");
        assert_eq!(
            code_of(&client, Request::put("/x").idempotent(None)).await,
            "outcome_unknown"
        );
    }
}

#[tokio::test]
async fn only_a_node_can_say_what_there_is() {
    for (step, code) in [
        (&[Step::Foreign(PAGE)], "garbled_answer"),
        (&[Step::Foreign(GATEWAY)], "unreachable"),
        (&[Step::Foreign(("404 Not Found", ""))], "garbled_answer"),
        (&[Step::Foreign(NOT_FOUND)], "garbled_answer"),
        (&[Step::Answer(NO_PATH)], "unsupported"),
        (&[Step::Answer(NOT_FOUND)], "not_found"),
    ] {
        let server = fake(step).await;
        let client = client(&[server.address], PATIENT);
        assert_eq!(code_of(&client, Request::get("/x")).await, code);
    }
}

/// Without this check, `token take .. ROLE` would delete the role.
#[tokio::test]
async fn a_name_that_leads_elsewhere_is_not_sent() {
    let node = fake(&[Step::Answer(OK)]).await;
    let client = client(&[node.address], PATIENT);
    for name in [".", ".."] {
        let path = format!("/api/v1/tokens/{}/roles/r", encode(name));
        assert_eq!(code_of(&client, Request::delete(&path)).await, "invalid_request");
        let error = client.follow(Request::get(&path)).next().await.unwrap_err();
        assert!(error.to_string().contains(&format!("`{name}`")), "{error}");
        assert!(client.download(&Request::get(&path)).await.is_err());
    }
    assert_eq!(node.requests(), 0);
    client.send(&Request::get("/api/v1/roles/..r")).await.unwrap();
}

#[tokio::test]
async fn every_node_that_failed_is_named() {
    let (a, b) = (unused_address(), unused_address());
    let error = client(&[a, b], PATIENT)
        .send(&Request::put("/x"))
        .await
        .unwrap_err();
    let text = error.to_string();
    assert_eq!(error.code(), "unreachable");
    assert!(
        text.contains(&a.to_string()) && text.contains(&b.to_string()),
        "{text}"
    );
}

#[test]
fn lists_of_endpoints_may_end_with_a_comma() {
    let client = Client::new(["a:1", " b:2", ""], PATIENT).unwrap();
    assert_eq!(client.endpoints(), ["http://a:1", "http://b:2"]);
    for none in [vec![], vec!["", " "]] {
        assert!(Client::new(none, PATIENT).is_err());
    }
}

#[test]
fn queries_are_encoded() {
    let request = Request::get("/kv")
        .query("prefix", Some("a&b=ü"))
        .query("limit", None::<u32>)
        .query("all", Some(true));
    assert_eq!(
        request.url("http://h", None),
        "http://h/kv?prefix=a%26b%3D%C3%BC&all=true"
    );
}

const LOGIN: Text = (
    "200 OK",
    r#"{"status":"ok","data":{"token":"first","ttl_ms":3600000}}"#,
);
const BRIEF_LOGIN: Text = ("200 OK", r#"{"status":"ok","data":{"token":"brief","ttl_ms":0}}"#);

fn with_password(nodes: &[&Fake]) -> Client {
    let endpoints = nodes.iter().map(|node| node.address.to_string());
    Client::new(endpoints, Duration::from_secs(30))
        .unwrap()
        .with_password("joe", "secret")
}

#[tokio::test]
async fn a_client_logs_in_again_only_when_its_login_is_due() {
    let node = fake(&[
        Step::Answer(BRIEF_LOGIN),
        Step::Answer(OK),
        Step::Answer(LOGIN),
        Step::Answer(OK),
    ])
    .await;
    let (client, request) = (with_password(&[&node]), Request::get("/api/v1/whoami"));
    client.send(&request).await.unwrap();
    tokio::try_join!(client.send(&request), client.send(&request)).unwrap();
    let heads = node.heads.lock().unwrap();
    let tokens: Vec<_> = heads
        .iter()
        .map(|head| {
            head.lines()
                .find_map(|line| line.strip_prefix("authorization: Bearer "))
        })
        .collect();
    assert_eq!(tokens, [None, Some("brief"), None, Some("first"), Some("first")]);
}

#[tokio::test]
async fn a_login_passes_nodes_that_fail() {
    let gone = fake(&[Step::Vanish]).await;
    let node = fake(&[Step::Answer(LOGIN), Step::Answer(OK)]).await;
    let read = Request::get("/api/v1/whoami");
    with_password(&[&gone, &node]).send(&read).await.unwrap();
    let write = Request::put("/api/v1/kv/a");
    assert!(
        !with_password(&[&gone])
            .send(&write)
            .await
            .unwrap_err()
            .may_have_happened()
    );
}

#[tokio::test]
async fn a_probe_needs_no_login() {
    let node = fake(&[Step::Answer(OK)]).await;
    with_password(&[&node])
        .send(&Request::get("/ready"))
        .await
        .unwrap();
    assert_eq!(node.requests(), 1);
}

#[tokio::test]
async fn the_password_of_a_proxy_leaves_room_for_the_token() {
    let node = fake(&[Step::Answer(OK)]).await;
    let (endpoint, timeout) = (format!("http://a:b@{}", node.address), Duration::from_secs(30));
    let client = Client::secured([endpoint], timeout, &ClientTls::default(), Some("mine")).unwrap();
    client.send(&Request::get("/api/v1/whoami")).await.unwrap();
    assert_eq!(
        client.endpoints(),
        [format!("http://{}", node.address)],
        "errors show the endpoint"
    );
    let head = node.heads.lock().unwrap().concat();
    assert!(
        head.contains("authorization: Basic YTpi\r\n") && head.contains("x-api-key: mine\r\n"),
        "{head}"
    );
}
