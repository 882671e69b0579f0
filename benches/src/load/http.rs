//! Loads Concord's HTTP interface: raw values, one keep-alive connection for each caller.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use h2::RecvStream;

use super::driver::{Driver, Session, Watch, Watcher};
use super::grpc::Grpc;
use super::keys::KeySpace;
use super::options::Consistency;
use super::wire::{Wire, find};

/// The HTTP interface of some nodes.
#[derive(Debug)]
pub struct Http {
    endpoints: Vec<String>,
    consistency: Consistency,
    /// The connections over HTTP/2, if watchers share them.
    shared: Option<Grpc>,
}

impl Http {
    /// Nodes at these `host:port`s.
    pub fn new(endpoints: Vec<String>, consistency: Consistency) -> Self {
        Self {
            endpoints,
            consistency,
            shared: None,
        }
    }

    /// Lets watchers use HTTP/2, with as many on each connection as over gRPC.
    #[must_use]
    pub fn with_shared_watch_connections(mut self) -> Self {
        self.shared = Some(Grpc::new(self.endpoints.clone(), self.consistency));
        self
    }
}

/// One connection.
#[derive(Debug)]
pub struct HttpSession {
    wire: Wire,
    consistency: Consistency,
    request: Vec<u8>,
    head: String,
}

impl Driver for Http {
    type Session = HttpSession;

    async fn session(&self, caller: usize) -> Result<HttpSession, String> {
        let endpoint = endpoint_of(&self.endpoints, caller)?;
        Ok(HttpSession {
            wire: Wire::new(endpoint),
            consistency: self.consistency,
            request: Vec::new(),
            head: String::new(),
        })
    }
}

/// Spreads the callers over the endpoints.
pub(super) fn endpoint_of(endpoints: &[String], caller: usize) -> Result<&str, String> {
    let endpoint = endpoints.get(caller % endpoints.len().max(1));
    endpoint
        .map(String::as_str)
        .ok_or_else(|| "--endpoints is empty".to_owned())
}

/// Returns the first value in JSON that holds it in Base64.
pub(super) fn encoded_value(json: &[u8]) -> Result<Vec<u8>, String> {
    let marker = b"\"value\":\"";
    let at = find(json, marker).ok_or("wrong answer: no value")?;
    let rest = json.get(at + marker.len()..).unwrap_or_default();
    let encoded = rest.split(|byte| *byte == b'"').next().unwrap_or_default();
    BASE64_STANDARD
        .decode(encoded)
        .map_err(|_| "wrong answer: the value is not Base64".to_owned())
}

/// What an answer that is no success says, without what changes from one to the next.
pub(super) fn failure(status: u16, body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body.get(..body.len().min(200)).unwrap_or_default());
    let code = text
        .split("\"code\":\"")
        .nth(1)
        .and_then(|rest| rest.split('"').next());
    match code {
        Some(code) => format!("status {status}: {code}"),
        None => format!("status {status}: {}", text.trim()),
    }
}

impl Session for HttpSession {
    async fn put(&mut self, keys: &KeySpace, number: usize, value: &[u8]) -> Result<(), String> {
        self.head.clear();
        let _ = write!(
            self.head,
            "PUT /api/v1/kv/{} HTTP/1.1\r\nHost: {}\r\nContent-Type: application/octet-stream\r\nContent-Length: {}\r\n\r\n",
            keys.key(number),
            self.wire.endpoint(),
            value.len(),
        );
        self.request.clear();
        self.request.extend_from_slice(self.head.as_bytes());
        self.request.extend_from_slice(value);
        let (status, body) = self.wire.exchange(&self.request).await?;
        if status != 200 {
            return Err(failure(status, body));
        }
        match find(body, b"\"revision\":") {
            Some(_) => Ok(()),
            None => Err("wrong answer: a write without a revision".to_owned()),
        }
    }

    async fn get(&mut self, keys: &KeySpace, number: usize) -> Result<(), String> {
        let value = self.read(keys, number).await?;
        keys.check(number, value)
    }
}

impl HttpSession {
    /// The body of a successful answer to a read.
    pub(super) async fn read(&mut self, keys: &KeySpace, number: usize) -> Result<&[u8], String> {
        self.head.clear();
        let _ = write!(
            self.head,
            "GET /api/v1/kv/{}?consistency={} HTTP/1.1\r\nHost: {}\r\nAccept: application/octet-stream\r\n\r\n",
            keys.key(number),
            self.consistency.name(),
            self.wire.endpoint(),
        );
        let (status, body) = self.wire.exchange(self.head.as_bytes()).await?;
        if status == 200 {
            Ok(body)
        } else {
            Err(failure(status, body))
        }
    }
}

/// Where the events of a watcher arrive.
#[derive(Debug)]
enum Source {
    /// A connection of its own, over HTTP/1.1.
    Own(Wire),
    /// A stream of HTTP/2.
    Shared(RecvStream),
}

impl Source {
    /// Appends the next part of the answer.
    async fn receive(&mut self, text: &mut Vec<u8>) -> Result<(), String> {
        match self {
            Self::Own(wire) => text.extend(wire.chunk().await?),
            Self::Shared(body) => {
                let broken = |error: h2::Error| format!("connection: {error}");
                let data = body.data().await.ok_or("the server ended the stream")?;
                let data = data.map_err(broken)?;
                body.flow_control().release_capacity(data.len()).map_err(broken)?;
                text.extend_from_slice(&data);
            }
        }
        Ok(())
    }
}

/// A stream of server-sent events.
#[derive(Debug)]
pub struct HttpWatcher {
    source: Source,
    /// Received, and not yet returned.
    text: Vec<u8>,
}

impl Watch for Http {
    type Watcher = HttpWatcher;

    async fn watcher(&self, caller: usize, keys: &KeySpace, number: usize) -> Result<HttpWatcher, String> {
        let path = format!("/api/v1/watch?key={}", keys.key(number));
        let source = match &self.shared {
            Some(shared) => {
                let connection = shared.connection(caller).await?;
                Source::Shared(connection.get(&path).await?)
            }
            None => {
                let endpoint = endpoint_of(&self.endpoints, caller)?;
                let request = format!("GET {path} HTTP/1.1\r\nHost: {endpoint}\r\n\r\n");
                let mut wire = Wire::new(endpoint);
                wire.open(request.as_bytes()).await?;
                Source::Own(wire)
            }
        };
        let mut watcher = HttpWatcher {
            source,
            text: Vec::new(),
        };
        // The first event shows where the stream begins.
        watcher.event().await?;
        Ok(watcher)
    }
}

impl HttpWatcher {
    async fn event(&mut self) -> Result<Vec<u8>, String> {
        loop {
            if let Some(end) = find(&self.text, b"\n\n") {
                let rest = self.text.split_off(end + 2);
                return Ok(std::mem::replace(&mut self.text, rest));
            }
            self.source.receive(&mut self.text).await?;
        }
    }
}

impl Watcher for HttpWatcher {
    async fn next(&mut self) -> Result<Bytes, String> {
        loop {
            let event = self.event().await?;
            if event.starts_with(b"event: changes") {
                return encoded_value(&event).map(Bytes::from);
            }
            if !event.starts_with(b"event: progress") {
                let text = String::from_utf8_lossy(&event);
                return Err(format!("the watch ended: {}", text.trim()));
            }
        }
    }
}
