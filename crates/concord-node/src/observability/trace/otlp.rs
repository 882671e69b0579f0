//! OTLP over HTTP, in its JSON form.

use std::error::Error as _;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_net::tls::{Trust, client_config};
use parking_lot::Mutex;
use reqwest::header::{CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Response, StatusCode};
use tokio::time::Instant;

use super::export::ExportError;
use super::json;
use super::otlp_variables::Variables;
use super::span::Span;

/// The timeout of a request to the collector.
const PATIENCE: Duration = Duration::from_secs(10);
/// The number of attempts to send a batch while the collector asks to retry later, or closes the connection.
const ATTEMPTS: u32 = 3;
/// The longest pause that a collector can ask for. Meanwhile, new spans wait in a bounded queue.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// The pause after the first attempt, if the collector names none.
const PAUSE_FIRST: Duration = Duration::from_millis(200);
/// The largest response body that is read.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// A client of one collector.
#[derive(Debug)]
pub(super) struct Otlp {
    http: reqwest::Client,
    url: String,
    headers: HeaderMap,
    resource: Vec<(String, String)>,
    /// The end of the last pause. It also holds for the next batch.
    resumes_at: Mutex<Instant>,
}

impl Otlp {
    /// Creates a client without connecting. Servers of `https://` are verified against the authorities of the system.
    pub(super) fn new(endpoint: &str, service: &str, node_id: NodeId) -> Result<Self, ExportError> {
        let variables = Variables(|name: &str| std::env::var(name).ok());
        let url = variables.url(endpoint);
        let authorities = match url.starts_with("https://") {
            true => rustls_native_certs::load_native_certs().certs,
            // The library requires a TLS configuration, although plain HTTP does not use it.
            false => Vec::new(),
        };
        let tls = client_config(Trust::Authorities(authorities), None)
            .map_err(|error| ExportError(error.to_string()))?;
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .no_proxy()
            // The headers may contain an API key, which is for this collector only.
            .redirect(Policy::none())
            .timeout(PATIENCE)
            .build()
            .map_err(|error| ExportError(error.to_string()))?;
        Ok(Self {
            http,
            url,
            headers: variables.headers()?,
            resource: variables.resource(service, node_id),
            resumes_at: Mutex::new(Instant::now()),
        })
    }

    /// Sends spans. Returns how many of them the collector rejected.
    pub(super) async fn send(&self, spans: &[Span]) -> Result<u64, ExportError> {
        let body = json::request(&self.resource, spans).to_string();
        let mut attempt = 1;
        loop {
            let resumes_at = *self.resumes_at.lock();
            tokio::time::sleep_until(resumes_at).await;
            let request = self.http.post(&self.url).headers(self.headers.clone());
            let request = request
                .header(CONTENT_TYPE, "application/json")
                .body(body.clone());
            let (error, pause) = match request.send().await {
                Ok(answer) if answer.status().is_success() => return Ok(rejected(answer).await),
                Ok(answer) => {
                    let error = ExportError(format!("the collector answered {}", answer.status()));
                    (error, pause(&answer, attempt))
                }
                Err(error) => (
                    unanswered(&error),
                    is_closed(&error).then(|| PAUSE_FIRST * attempt),
                ),
            };
            let Some(pause) = pause else {
                return Err(error);
            };
            *self.resumes_at.lock() = Instant::now() + pause;
            if attempt == ATTEMPTS {
                return Err(error);
            }
            attempt += 1;
        }
    }
}

/// Returns whether an open connection has ended without an answer, as when a collector closes an idle one.
fn is_closed(error: &reqwest::Error) -> bool {
    error.is_request() && !error.is_connect() && !error.is_timeout()
}

/// Describes an error without an answer. Its first cause says most, for example that the connection was refused.
fn unanswered(error: &reqwest::Error) -> ExportError {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    let cause = causes.last().map(|cause| format!(": {cause}"));
    ExportError(format!("{error}{}", cause.unwrap_or_default()))
}

/// Returns how long to wait before the next attempt. `None`: a retry would not help.
fn pause(answer: &Response, attempt: u32) -> Option<Duration> {
    let may_pass = matches!(
        answer.status(),
        StatusCode::TOO_MANY_REQUESTS
            | StatusCode::BAD_GATEWAY
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT
    );
    let asked = answer.headers().get(RETRY_AFTER);
    let asked = asked.and_then(|value| value.to_str().ok()?.trim().parse().ok());
    let pause = asked.map_or(PAUSE_FIRST * attempt, Duration::from_secs);
    may_pass.then_some(pause.min(PAUSE_MAX))
}

/// Returns how many spans a successful response reports as rejected.
async fn rejected(mut answer: Response) -> u64 {
    let mut body = Vec::new();
    while let Ok(Some(piece)) = answer.chunk().await {
        if body.len() + piece.len() > ANSWER_BYTES_MAX {
            return 0;
        }
        body.extend_from_slice(&piece);
    }
    let answer: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    match answer.pointer("/partialSuccess/rejectedSpans") {
        Some(serde_json::Value::String(number)) => number.parse().unwrap_or(0),
        Some(number) => number.as_u64().unwrap_or(0),
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_error_names_its_first_cause() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let otlp = Otlp::new(&endpoint, "test", NodeId::new(1)).unwrap();
        let answer = async {
            let mut streams = Vec::new();
            for _ in 0..ATTEMPTS {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                stream
                    .write_all(b"220 this is a mail server\r\n\r\n")
                    .await
                    .unwrap();
                streams.push(stream);
            }
            streams
        };
        let (sent, _streams) = tokio::join!(otlp.send(&[]), answer);
        let error = sent.unwrap_err().to_string();
        assert!(error.contains("invalid HTTP version"), "{error}");
    }

    #[tokio::test]
    async fn a_batch_outlasts_a_closed_connection_and_the_pause_that_the_collector_asks_for() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let otlp = Otlp::new(&endpoint, "test", NodeId::new(1)).unwrap();
        let collector = async {
            let mut arrivals = Vec::new();
            for status in [None, Some("429 Busy\r\nretry-after: 1"), Some("200 OK")] {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                arrivals.push(Instant::now());
                if let Some(status) = status {
                    let answer =
                        format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
                    stream.write_all(answer.as_bytes()).await.unwrap();
                }
            }
            arrivals
        };
        let (sent, arrivals) = tokio::join!(otlp.send(&[]), collector);
        assert_eq!(sent, Ok(0));
        assert!(arrivals[2] - arrivals[1] >= Duration::from_secs(1));
    }
}
