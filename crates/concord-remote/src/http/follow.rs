//! A stream of server-sent events that continues after its connection breaks.
//!
//! Each event has an id. After a new connection to any node, the stream continues behind the last id. No event is lost
//! or repeated, however often the connection breaks.

use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::error::ClientError;
use super::request::{Effect, Request};
use super::{ANSWER_BYTES_MAX, Answer, Client, WATCH_PROGRESS, refusal};
use crate::api::header::{LAST_EVENT_ID, REVISION};
use crate::failover::{PAUSE_FIRST, PAUSE_LAST};
use crate::link::TokenVersion;

/// How late a progress notification may be before the stream counts as broken.
const DELAY_MAX: Duration = Duration::from_secs(3);
/// The interval of progress notifications that the client requests where the route supports this.
const PROGRESS: Duration = Duration::from_secs(2);

/// An event of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The kind of the event, such as `changes` or `progress`.
    pub name: String,
    /// The position from which the stream continues after this event.
    pub id: Option<String>,
    /// The data, as JSON.
    pub data: String,
}

/// A stream of events from any node of the cluster. See [`Client::follow`].
#[derive(Debug)]
pub struct Follow {
    client: Client,
    request: Request,
    /// The index of the endpoint to try first.
    place: usize,
    last_id: Option<String>,
    connection: Option<Connection>,
    /// The longest time without data before the stream counts as broken.
    silence_max: Duration,
}

#[derive(Debug)]
struct Connection {
    endpoint: String,
    response: reqwest::Response,
    received: Vec<u8>,
    /// How many of these bytes were already searched for the end of an event.
    searched: usize,
    silence_max: Duration,
    token_version: TokenVersion,
}

impl Client {
    /// Follows a stream of events. Connects when the first event is requested.
    pub fn follow(&self, request: Request) -> Follow {
        Follow {
            client: self.clone(),
            request,
            place: 0,
            last_id: None,
            connection: None,
            silence_max: WATCH_PROGRESS + DELAY_MAX,
        }
    }

    /// Follows a stream whose route supports `progress`. The client then detects a silent node within seconds.
    pub fn follow_closely(&self, request: Request) -> Follow {
        let progress = format!("{}ms", PROGRESS.as_millis());
        Follow {
            silence_max: PROGRESS + DELAY_MAX,
            ..self.follow(request.query("progress", Some(progress)))
        }
    }
}

impl Follow {
    /// Returns the next event. If the stream breaks, or its node stops or loses its cluster, the client continues from
    /// the next node. It tries this for as long as its timeout.
    ///
    /// # Errors
    ///
    /// The error of a node, or that no node can be reached.
    pub async fn next(&mut self) -> Result<Event, ClientError> {
        let deadline = Instant::now() + self.client.timeout;
        let mut lost_at: Option<Instant> = None;
        let (mut pause, mut previous) = (PAUSE_FIRST, None);
        loop {
            let Some(connection) = &mut self.connection else {
                // After a broken stream, a node may take a while until it serves requests again. If the first attempt
                // reaches no node, the error is returned immediately, as for any other request.
                let until = lost_at.map_or(deadline, |at| at + self.client.timeout);
                let is_first = lost_at.is_none() && self.last_id.is_none();
                self.connection = Some(self.connect(until, is_first, previous.take()).await?);
                continue;
            };
            let error = match connection.event().await {
                Ok(Some(event)) if event.name == "error" => {
                    let error = connection.refusal(event.data);
                    let is_renewed = self.client.has_newer_token(&error, connection.token_version);
                    if !is_renewed && !error.is_safe_elsewhere() {
                        return Err(error);
                    }
                    error
                }
                Ok(Some(event)) => {
                    if event.id.is_some() {
                        self.last_id.clone_from(&event.id);
                    }
                    return Ok(event);
                }
                Ok(None) => ClientError::Unreachable {
                    tried: vec![format!("{}: the stream ended", connection.endpoint)],
                },
                Err(error @ ClientError::Garbled { .. }) => return Err(error),
                Err(error) => error,
            };
            self.connection = None;
            self.place = self.place.wrapping_add(1);
            let Some(lost_at) = lost_at else {
                lost_at = Some(Instant::now());
                continue;
            };
            // The new stream has ended without an event. A node accepts a stream even if it has lost its cluster.
            if Instant::now() + pause >= lost_at + self.client.timeout {
                return Err(error);
            }
            previous = Some(error);
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_LAST);
        }
    }

    /// `previous` is the error of the round before. The deadline can cut off the last round, which then has no answer.
    async fn connect(
        &mut self,
        until: Instant,
        is_first: bool,
        mut previous: Option<ClientError>,
    ) -> Result<Connection, ClientError> {
        self.request.check_path()?;
        let mut pause = PAUSE_FIRST;
        loop {
            let mut failure: Option<ClientError> = None;
            for others in (0..self.client.endpoints.len()).rev() {
                let attempt = || self.attempt(share(until, others));
                let attempted = self.client.with_present_token(attempt).await;
                match attempted {
                    Ok(connection) => return Ok(connection),
                    Err(error) if error.is_safe_elsewhere() => {
                        self.place = self.place.wrapping_add(1);
                        failure = Some(combined(failure, error));
                    }
                    Err(error) => return Err(error),
                }
            }
            match failure {
                Some(error) if is_first || Instant::now() + pause >= until => {
                    return Err(combined(previous, error));
                }
                _ => previous = failure,
            }
            // All nodes have failed. They need time to restart or to elect a leader.
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_LAST);
        }
    }

    async fn attempt(&self, patience: Duration) -> Result<Connection, ClientError> {
        let endpoints = &self.client.endpoints;
        let at = self.place.checked_rem(endpoints.len()).unwrap_or_default();
        let endpoint = endpoints.get(at).cloned().unwrap_or_default();
        let token_version = self.client.token_version();
        let credentials = self.client.prepare(&endpoint, &self.request, patience).await?;
        let mut request = self
            .request
            .build(&self.client.http, &endpoint, None)
            .headers(credentials);
        if let Some(id) = &self.last_id {
            request = request.header(LAST_EVENT_ID, id);
        }
        let silent = |reason: &str| ClientError::Unreachable {
            tried: vec![format!("{endpoint}: {reason}")],
        };
        let sent = tokio::time::timeout(patience, request.send())
            .await
            .map_err(|_| silent("timed out"))?;
        let response = sent.map_err(|error| ClientError::transport(&endpoint, &error, Effect::Reads))?;
        if !response.status().is_success() || !response.headers().contains_key(REVISION) {
            return Err(refusal(&endpoint, response, Effect::Reads).await);
        }
        Ok(Connection {
            endpoint,
            response,
            received: Vec::new(),
            searched: 0,
            silence_max: self.silence_max,
            token_version,
        })
    }
}

fn combined(earlier: Option<ClientError>, later: ClientError) -> ClientError {
    match earlier {
        Some(earlier) => earlier.and(later),
        None => later,
    }
}

/// Returns the part of the remaining time for one endpoint, if `others` more are to be tried after it.
fn share(until: Instant, others: usize) -> Duration {
    let left = until.saturating_duration_since(Instant::now());
    left / u32::try_from(others.saturating_add(1)).unwrap_or(u32::MAX)
}

impl Connection {
    /// Returns the next event, or `None` if the stream has ended.
    async fn event(&mut self) -> Result<Option<Event>, ClientError> {
        loop {
            if let Some(event) = self.take()? {
                return Ok(Some(event));
            }
            if self.received.len() > ANSWER_BYTES_MAX {
                return Err(self.garbled(format!("an event is over {ANSWER_BYTES_MAX} bytes")));
            }
            let chunk = match tokio::time::timeout(self.silence_max, self.response.chunk()).await {
                Ok(Ok(Some(chunk))) => chunk,
                Ok(Ok(None)) | Err(_) => return Ok(None),
                Ok(Err(error)) => {
                    return Err(ClientError::transport(&self.endpoint, &error, Effect::Reads));
                }
            };
            self.received.extend_from_slice(&chunk);
        }
    }

    /// Takes the next complete event from the buffer. Ignores comments and unknown fields.
    fn take(&mut self) -> Result<Option<Event>, ClientError> {
        loop {
            let from = self.searched.saturating_sub(1);
            let searched = self.received.get(from..).unwrap_or_default();
            let Some(found) = searched.windows(2).position(|pair| pair == b"\n\n") else {
                self.searched = self.received.len();
                return Ok(None);
            };
            let rest = self
                .received
                .split_off(from.saturating_add(found).saturating_add(2));
            let message = std::mem::replace(&mut self.received, rest);
            self.searched = 0;
            let text = String::from_utf8(message).map_err(|error| self.garbled(error.to_string()))?;
            if let Some(event) = parse(&text) {
                return Ok(Some(event));
            }
        }
    }

    /// Converts an error event, which ends the stream. Its data has the usual format of errors.
    fn refusal(&self, data: String) -> ClientError {
        let answer = Answer {
            endpoint: self.endpoint.clone(),
            status: self.response.status().as_u16(),
            headers: self.response.headers().clone(),
            body: Bytes::from(data),
        };
        ClientError::from_answer(&answer, Effect::Reads)
    }

    fn garbled(&self, reason: String) -> ClientError {
        ClientError::Garbled {
            endpoint: self.endpoint.clone(),
            status: 200,
            reason,
        }
    }
}

fn parse(message: &str) -> Option<Event> {
    let mut event = Event {
        name: String::new(),
        id: None,
        data: String::new(),
    };
    for line in message.lines() {
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "event" => value.clone_into(&mut event.name),
            "id" => event.id = Some(value.to_owned()),
            "data" => event.data.push_str(value),
            _ => {}
        }
    }
    (!event.data.is_empty()).then_some(event)
}

impl Event {
    /// Parses the data of the event.
    ///
    /// # Errors
    ///
    /// If the data has an unexpected format, because the node has another version.
    pub fn data<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        super::json::read(self.data.as_bytes()).map_err(|error| ClientError::Garbled {
            endpoint: String::new(),
            status: 200,
            reason: error.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_an_event_are_read_and_comments_passed_over() {
        let event = parse(": hello\nevent: changes\nid: 41\nretry: 5\ndata: {\"a\":\ndata: 1}\n\n").unwrap();
        assert_eq!(
            (event.name.as_str(), event.id.as_deref()),
            ("changes", Some("41"))
        );
        assert_eq!(event.data, "{\"a\":1}");
        assert_eq!(parse(": keep-alive\n\n"), None);
    }
}
