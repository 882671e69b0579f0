//! The JSON routes: each parameter and field reaches its operation, and each answer has its status and its form.
//!
//! What the operations do is the subject of [`crate::api_suite::cases`].

use reqwest::Method;
use serde_json::Value as Json;

use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::{PATIENCE, eventually};
use crate::api_suite::wire::send;

/// An error of a route.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) code: String,
    pub(crate) may_have_written: bool,
}

pub(crate) type Outcome<T> = Result<T, Refusal>;

/// The routes of a cluster: reads go to one node, and all other requests to another.
pub(crate) struct Routes {
    pub(crate) write: String,
    pub(crate) read: String,
}

impl Routes {
    pub(crate) async fn fetch(&self, path: &str) -> Outcome<Json> {
        self.send(Method::GET, path, None).await
    }

    pub(crate) async fn send(&self, method: Method, path: &str, body: Option<Json>) -> Outcome<Json> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        match self.exchange(method.as_str(), path, &body).await {
            (200..300, data) => Ok(data),
            (_, error) => Err(Refusal {
                code: error["code"].as_str().unwrap().to_owned(),
                may_have_written: error["details"]["may_have_written"].as_bool().unwrap(),
            }),
        }
    }

    /// Returns the status, and the data or the error.
    async fn exchange(&self, method: &str, path: &str, body: &str) -> (u16, Json) {
        let base = if method == "GET" { &self.read } else { &self.write };
        let headers = if body.is_empty() {
            ""
        } else {
            "content-type: application/json"
        };
        let reply = send(base, method, &format!("/api/v1/{path}"), headers, body.as_bytes()).await;
        let revision = reply.header("x-concord-revision").unwrap();
        assert!(revision.parse::<u64>().is_ok(), "every answer says its revision");
        if method == "HEAD" {
            return (reply.status, Json::Null);
        }
        let mut answer = reply.json();
        if reply.status < 300 {
            assert_eq!(answer["status"], "ok");
            return (reply.status, answer["data"].take());
        }
        reply.code();
        (reply.status, answer["error"].take())
    }
}

pub(crate) fn number(json: &Json) -> u64 {
    json.as_u64().unwrap_or_else(|| panic!("not a number: {json}"))
}

/// A stream of server-sent events.
pub(crate) struct Sse {
    response: reqwest::Response,
    text: String,
    pub(crate) last_id: String,
}

impl Sse {
    pub(crate) async fn open(base: &str, path: &str, last_id: Option<&str>) -> Self {
        let mut request = crate::api_suite::http_client().get(format!("{base}/api/v1/{path}"));
        if let Some(id) = last_id {
            request = request.header("last-event-id", id);
        }
        let response = request.send().await.unwrap();
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Self {
            response,
            text: String::new(),
            last_id: String::new(),
        }
    }

    /// Returns the name and the data of the next message, or `None` at the end.
    pub(crate) async fn message(&mut self) -> Option<(String, Json)> {
        loop {
            if let Some((message, rest)) = self.text.split_once("\n\n") {
                let (mut name, mut data) = (String::new(), Json::Null);
                for line in message.lines() {
                    match line.split_once(": ").unwrap() {
                        ("event", text) => text.clone_into(&mut name),
                        ("id", text) => text.clone_into(&mut self.last_id),
                        ("data", text) => data = serde_json::from_str(text).unwrap(),
                        other => panic!("{other:?}"),
                    }
                }
                self.text = rest.to_owned();
                return Some((name, data));
            }
            let chunk = tokio::time::timeout(PATIENCE, self.response.chunk()).await;
            self.text
                .push_str(std::str::from_utf8(&chunk.unwrap().unwrap()?).unwrap());
        }
    }

    /// Returns the next message that is not about progress.
    pub(crate) async fn news(&mut self) -> (String, Json) {
        loop {
            let message = self.message().await.unwrap();
            if message.0 != "progress" {
                return message;
            }
        }
    }
}

/// Returns whether an answer has all that is expected. It may have further fields, but no further items. `"*"` stands
/// for anything but null.
fn fits(expected: &Json, found: &Json) -> bool {
    match (expected, found) {
        (Json::Object(fields), Json::Object(_)) => {
            fields.iter().all(|(name, field)| fits(field, &found[name]))
        }
        (Json::Array(items), Json::Array(all)) => {
            items.len() == all.len() && items.iter().zip(all).all(|(item, one)| fits(item, one))
        }
        _ => expected == found || (expected == "*" && !found.is_null()),
    }
}

/// Runs the requests of `json/routes.txt`, which describes its own format.
async fn follow_the_script(routes: &Routes) {
    let (mut wrong, mut cursor) = (Vec::new(), String::new());
    let script = include_str!("json/routes.txt");
    for line in script
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (request, expected) = line.split_once(" => ").unwrap();
        let request = request.replace("CURSOR", &cursor);
        let mut words = request.splitn(3, ' ');
        let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        let (status, expected) = expected.split_once(' ').unwrap_or((expected, "null"));
        let (status, expected): (u16, Json) =
            (status.parse().unwrap(), serde_json::from_str(expected).unwrap());
        let is_right = |answer: &(u16, Json)| answer.0 == status && fits(&expected, &answer.1);
        let answer = match method {
            "UNTIL" => {
                eventually(line, async || {
                    Some(routes.exchange("GET", path, "").await).filter(is_right)
                })
                .await
            }
            "STREAM" => (200, Sse::open(&routes.read, path, None).await.news().await.1),
            _ => routes.exchange(method, path, body).await,
        };
        if let Some(next) = answer.1["next_cursor"]
            .as_str()
            .or(answer.1["details"]["cursor"].as_str())
        {
            next.clone_into(&mut cursor);
        }
        if !is_right(&answer) {
            wrong.push(format!("{line}\n    got {} {}", answer.0, answer.1));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn the_json_routes_answer_as_written() {
    let cluster = Cluster::start(1).await;
    let (write, read) = (cluster.url(0), cluster.url(0));
    follow_the_script(&Routes { write, read }).await;
    cluster.stop().await;
}
