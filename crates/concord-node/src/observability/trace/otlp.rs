//! OTLP over HTTP, in its JSON form.

use std::error::Error as _;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_input::value::{Origin, clean};
use concord_net::tls::{Trust, client_config};
use percent_encoding::percent_decode_str;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Response, StatusCode};

use super::export::ExportError;
use super::json;
use super::span::Span;

/// The timeout of a request to the collector.
const PATIENCE: Duration = Duration::from_secs(10);
/// The number of attempts to send a batch while the collector asks to retry later.
const ATTEMPTS: u32 = 3;
/// The longest pause between two attempts. Meanwhile, new spans wait in a bounded queue.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The largest response body that is read.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Headers for the collector, such as its API key, as `name=value,name=value`. This is the standard variable of OTLP
/// exporters.
const HEADERS: &str = "OTEL_EXPORTER_OTLP_HEADERS";

/// A client of one collector.
#[derive(Debug)]
pub(super) struct Otlp {
    http: reqwest::Client,
    url: String,
    headers: HeaderMap,
    service: String,
    node_id: NodeId,
}

impl Otlp {
    /// Creates a client without connecting. Servers of `https://` are verified against the authorities of the system.
    pub(super) fn new(endpoint: &str, service: String, node_id: NodeId) -> Result<Self, ExportError> {
        let authorities = match endpoint.starts_with("https://") {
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
            url: format!("{}/v1/traces", endpoint.trim_end_matches('/')),
            headers: headers(&std::env::var(HEADERS).unwrap_or_default())?,
            service,
            node_id,
        })
    }

    /// Sends spans. Returns how many of them the collector rejected.
    pub(super) async fn send(&self, spans: &[Span]) -> Result<u64, ExportError> {
        let body = json::request(&self.service, self.node_id, spans).to_string();
        let mut attempt = 1;
        loop {
            let request = self.http.post(&self.url).headers(self.headers.clone());
            let answer = request
                .header(CONTENT_TYPE, "application/json")
                .body(body.clone())
                .send()
                .await
                .map_err(|error| unanswered(&error))?;
            let status = answer.status();
            if status.is_success() {
                return Ok(rejected(answer).await);
            }
            let Some(pause) = pause(&answer, attempt).filter(|_| attempt < ATTEMPTS) else {
                return Err(ExportError(format!("the collector answered {status}")));
            };
            tokio::time::sleep(pause).await;
            attempt += 1;
        }
    }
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
    let pause = asked.map_or(Duration::from_millis(200) * attempt, Duration::from_secs);
    (may_pass && pause <= PAUSE_MAX).then_some(pause)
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

/// Parses `name=value,name=value`, with percent-encoding in the values. The error omits the values, because they may be
/// secret.
fn headers(text: &str) -> Result<HeaderMap, ExportError> {
    let mut headers = HeaderMap::new();
    let text = clean(text, Origin::Variable);
    for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name: Result<HeaderName, _> = name.trim().parse();
        let value = HeaderValue::from_bytes(&percent_decode_str(value.trim()).collect::<Vec<_>>());
        let (Ok(name), Ok(mut value)) = (name, value) else {
            return Err(ExportError(format!("{HEADERS} must be name=value,name=value")));
        };
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Ok(headers)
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
        let otlp = Otlp::new(&endpoint, "test".to_owned(), NodeId::new(1)).unwrap();
        let answer = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            stream
                .write_all(b"220 this is a mail server\r\n\r\n")
                .await
                .unwrap();
            stream
        };
        let (sent, _stream) = tokio::join!(otlp.send(&[]), answer);
        let error = sent.unwrap_err().to_string();
        assert!(error.contains("invalid HTTP version"), "{error}");
    }

    #[test]
    fn values_of_headers_are_percent_decoded() {
        let read = headers("\"Authorization=Basic%20a+b%3D,x-list=1%2C2,x-part=5%\"\r").unwrap();
        assert_eq!(read["authorization"], "Basic a+b=");
        assert_eq!(read["x-list"], "1,2");
        assert_eq!(read["x-part"], "5%");
        assert!(headers("a=b%0D%0Ac").is_err());
    }

    #[test]
    fn headers_are_read_as_pairs_and_kept_out_of_debug_texts() {
        let read = headers(" x-api-key=secret=1 , x-team=a,").unwrap();
        assert_eq!(read.get("x-api-key").unwrap(), "secret=1");
        assert_eq!(read.len(), 2);
        assert!(!format!("{read:?}").contains("secret"));
        assert!(headers("").unwrap().is_empty());
        assert!(headers("a b=c").is_err());
    }
}
