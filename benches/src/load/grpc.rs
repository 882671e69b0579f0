//! Loads etcd's v3 API over gRPC. Concord serves it, too, so both are measured with the same client.

pub(crate) mod constant;
mod messages;
pub(crate) mod pages;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use prost::Message;
use tokio::sync::Mutex;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{Request, StatusCode, Version};
use tonic::{Code, Status};

use super::driver::{Driver, Session, Watch, Watcher};
use super::http::endpoint_of;
use super::keys::KeySpace;
use super::options::Consistency;
use super::wire;

/// The callers or watchers that share a connection, as the tasks of a program do. etcd's own benchmark has the same ratio.
const CALLERS_A_CONNECTION: usize = 10;

/// The gRPC interface of some members.
#[derive(Debug)]
pub struct Grpc {
    endpoints: Vec<String>,
    consistency: Consistency,
    connections: Arc<Connections>,
}

/// Open connections by endpoint and number.
type Connections = Mutex<BTreeMap<(String, usize), Connection>>;

impl Grpc {
    /// Members at these `host:port`s.
    pub fn new(endpoints: Vec<String>, consistency: Consistency) -> Self {
        Self {
            endpoints,
            consistency,
            connections: Arc::default(),
        }
    }

    /// Returns the connection that this watcher shares with others.
    pub(super) async fn connection(&self, watcher: usize) -> Result<Connection, String> {
        self.session(watcher).await?.connection().await
    }
}

/// An HTTP/2 connection. A general client would cost as much as the servers that are measured with it.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    requests: SendRequest<Bytes>,
    /// The URI without the path.
    origin: String,
}

/// The bytes before a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// The window of HTTP/2. The default of 64 KiB would limit a list.
const WINDOW_BYTES: u32 = 8 << 20;
/// The largest response.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

impl Connection {
    pub(crate) async fn open(endpoint: &str) -> Result<Self, String> {
        let stream = wire::connect(endpoint).await?;
        let (requests, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .handshake(stream)
            .await
            .map_err(|error| format!("connect: {error}"))?;
        // Ends with its last request. Requests report its errors.
        tokio::spawn(connection);
        Ok(Self {
            requests,
            origin: format!("http://{endpoint}"),
        })
    }

    /// Sends a plain `GET`, and returns the body of its successful answer.
    pub(super) async fn get(&self, path: &str) -> Result<RecvStream, String> {
        let request = Request::get(format!("{}{path}", self.origin))
            .version(Version::HTTP_2)
            .body(())
            .map_err(|error| format!("{path}: {error}"))?;
        let broken = |error: h2::Error| format!("connection: {error}");
        let mut requests = self.requests.clone().ready().await.map_err(broken)?;
        let (response, _) = requests.send_request(request, true).map_err(broken)?;
        let response = response.await.map_err(broken)?;
        if response.status() != StatusCode::OK {
            return Err(format!("HTTP status {}", response.status()));
        }
        Ok(response.into_body())
    }

    /// Begins a call with its first message.
    pub(crate) async fn begin(
        &self,
        path: &str,
        message: &impl Message,
        is_last: bool,
    ) -> Result<(SendStream<Bytes>, Responses), String> {
        let request = Request::post(format!("{}{path}", self.origin))
            .version(Version::HTTP_2)
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers")
            .body(())
            .map_err(|error| format!("{path}: {error}"))?;
        let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.encoded_len());
        frame.put_u8(0);
        frame.put_u32(u32::try_from(message.encoded_len()).map_err(|_| "the request is too large")?);
        message.encode(&mut frame).map_err(|error| error.to_string())?;
        let broken = |error: h2::Error| format!("connection: {error}");
        let mut requests = self.requests.clone().ready().await.map_err(broken)?;
        let (response, mut sender) = requests.send_request(request, false).map_err(broken)?;
        sender.send_data(frame.freeze(), is_last).map_err(broken)?;
        let response = response.await.map_err(broken)?;
        if response.status() != StatusCode::OK {
            return Err(format!("HTTP status {}", response.status()));
        }
        check(Status::from_header_map(response.headers()))?;
        let responses = Responses {
            body: response.into_body(),
            received: BytesMut::new(),
        };
        Ok((sender, responses))
    }

    /// Calls a method with one request and one response.
    pub(crate) async fn call<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
    ) -> Result<A, String> {
        let (_, mut responses) = self.begin(path, request, true).await?;
        let response = responses.next().await?.ok_or("wrong answer: no message")?;
        match responses.next::<A>().await? {
            None => Ok(response),
            Some(_) => Err("wrong answer: two messages".to_owned()),
        }
    }
}

/// The messages of a response.
#[derive(Debug)]
pub(crate) struct Responses {
    body: RecvStream,
    received: BytesMut,
}

impl Responses {
    /// Returns the next message, or `None` after a successful end.
    pub(crate) async fn next<A: Message + Default>(&mut self) -> Result<Option<A>, String> {
        let broken = |error: h2::Error| format!("connection: {error}");
        loop {
            if let Some((&[compressed, ref length @ ..], rest)) =
                self.received.split_first_chunk::<PREFIX_BYTES>()
            {
                let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
                if compressed != 0 || length > RESPONSE_BYTES_MAX {
                    return Err("wrong answer: a message of another form".to_owned());
                }
                if rest.len() >= length {
                    self.received.advance(PREFIX_BYTES);
                    let message = self.received.split_to(length).freeze();
                    return A::decode(message)
                        .map(Some)
                        .map_err(|error| format!("wrong answer: {error}"));
                }
            }
            let Some(data) = self.body.data().await else { break };
            let data = data.map_err(broken)?;
            // The window is far larger than a response.
            let _ = self.body.flow_control().release_capacity(data.len());
            self.received.extend_from_slice(&data);
        }
        let trailers = self.body.trailers().await.map_err(broken)?;
        let status = trailers.as_ref().and_then(Status::from_header_map);
        match status {
            Some(status) if status.code() == Code::Ok && self.received.is_empty() => Ok(None),
            None => Err("wrong answer: no status".to_owned()),
            Some(_) if !self.received.is_empty() => Err("wrong answer: half a message".to_owned()),
            status => check(status).map(|()| None),
        }
    }
}

fn check(status: Option<Status>) -> Result<(), String> {
    match status {
        Some(status) if status.code() != Code::Ok => Err(failure(&status)),
        Some(_) | None => Ok(()),
    }
}

fn failure(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

/// Returns the place of the leader among these members.
///
/// # Errors
///
/// When they do not agree on one.
pub async fn leader(endpoints: &[String]) -> Result<usize, String> {
    let mut members = Vec::new();
    let mut leaders = Vec::new();
    for endpoint in endpoints {
        let connection = Connection::open(endpoint).await?;
        let path = "/etcdserverpb.Maintenance/Status";
        let status: messages::StatusResponse = connection.call(path, &messages::StatusRequest {}).await?;
        members.push(status.header.unwrap_or_default().member_id);
        leaders.push(status.leader);
    }
    leaders.dedup();
    let [leader] = leaders.as_slice() else {
        return Err(format!("the members name different leaders: {leaders:?}"));
    };
    members
        .iter()
        .position(|member| member == leader && *leader != 0)
        .ok_or_else(|| "no leader".to_owned())
}

/// A caller, which connects when it needs to.
#[derive(Debug)]
pub struct GrpcSession {
    /// The endpoint and number of its connection.
    place: (String, usize),
    connection: Option<Connection>,
    consistency: Consistency,
    connections: Arc<Connections>,
}

impl Driver for Grpc {
    type Session = GrpcSession;

    async fn session(&self, caller: usize) -> Result<GrpcSession, String> {
        let endpoint = endpoint_of(&self.endpoints, caller)?.to_owned();
        Ok(GrpcSession {
            place: (endpoint, caller / self.endpoints.len() / CALLERS_A_CONNECTION),
            connection: None,
            consistency: self.consistency,
            connections: Arc::clone(&self.connections),
        })
    }
}

impl GrpcSession {
    /// Returns the shared connection. Opens it if there is none.
    async fn connection(&self) -> Result<Connection, String> {
        let mut connections = self.connections.lock().await;
        if let Some(connection) = connections.get(&self.place) {
            return Ok(connection.clone());
        }
        let connection = Connection::open(&self.place.0).await?;
        connections.insert(self.place.clone(), connection.clone());
        Ok(connection)
    }

    async fn call<A: Message + Default>(&mut self, path: &str, request: &impl Message) -> Result<A, String> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connection().await?,
        };
        match connection.call(path, request).await {
            Ok(answer) => {
                self.connection = Some(connection);
                Ok(answer)
            }
            // The next request gets a new connection.
            Err(error) => {
                self.connections.lock().await.remove(&self.place);
                Err(error)
            }
        }
    }
}

impl Session for GrpcSession {
    async fn put(&mut self, keys: &KeySpace, number: usize, value: &[u8]) -> Result<(), String> {
        let request = messages::PutRequest {
            key: key(keys, number),
            value: Bytes::copy_from_slice(value),
        };
        let answer: messages::PutResponse = self.call("/etcdserverpb.KV/Put", &request).await?;
        match answer.header {
            Some(header) if header.revision > 1 => Ok(()),
            _ => Err("wrong answer: a write without a revision".to_owned()),
        }
    }

    async fn get(&mut self, keys: &KeySpace, number: usize) -> Result<(), String> {
        let request = messages::RangeRequest {
            key: key(keys, number),
            // etcd has no level between a quorum and the member's own state.
            serializable: self.consistency == Consistency::Eventual,
            ..Default::default()
        };
        let answer: messages::RangeResponse = self.call("/etcdserverpb.KV/Range", &request).await?;
        let found = answer.kvs.first().ok_or("wrong answer: no value")?;
        keys.check(number, &found.value)
    }
}

fn key(keys: &KeySpace, number: usize) -> Bytes {
    Bytes::copy_from_slice(keys.key(number).as_bytes())
}

/// A watch on a shared connection.
#[derive(Debug)]
pub struct GrpcWatcher {
    responses: Responses,
    /// The stream of requests stays open: etcd ends a watch whose client has nothing more to say.
    _requests: SendStream<Bytes>,
}

impl Watch for Grpc {
    type Watcher = GrpcWatcher;

    async fn watcher(&self, caller: usize, keys: &KeySpace, number: usize) -> Result<GrpcWatcher, String> {
        let connection = self.connection(caller).await?;
        let create = messages::WatchCreate {
            key: key(keys, number),
        };
        let request = messages::WatchRequest { create: Some(create) };
        let path = "/etcdserverpb.Watch/Watch";
        let (requests, responses) = connection.begin(path, &request, false).await?;
        let mut watcher = GrpcWatcher {
            responses,
            _requests: requests,
        };
        if watcher.response().await?.created {
            Ok(watcher)
        } else {
            Err("wrong answer: a watch that was not created".to_owned())
        }
    }
}

impl GrpcWatcher {
    async fn response(&mut self) -> Result<messages::WatchResponse, String> {
        let response: Option<messages::WatchResponse> = self.responses.next().await?;
        let response = response.ok_or("the server ended the stream")?;
        if response.canceled {
            return Err(format!("the watch was canceled: {}", response.cancel_reason));
        }
        Ok(response)
    }
}

impl Watcher for GrpcWatcher {
    async fn next(&mut self) -> Result<Bytes, String> {
        let mut response = self.response().await?;
        let event = response
            .events
            .pop()
            .filter(|_| response.events.is_empty())
            .ok_or("wrong answer: not one event for a write")?;
        Ok(event.kv.unwrap_or_default().value)
    }
}
