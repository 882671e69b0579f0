//! An S3 server in memory, with the operations that backups need.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::{Body, to_bytes};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG, IF_MATCH, LAST_MODIFIED, LOCATION, RANGE};
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use sha2::{Digest as _, Sha256};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::s3::signature::fault;

pub(crate) const KEY_ID: &str = "AKIDFORTESTSONLY";
pub(crate) const SECRET_KEY: &str = "a-secret-key-for-tests-only/+";
pub(crate) const REGION: &str = "here-1";
const BUCKET: &str = "backups";
const BODY_BYTES_MAX: usize = 64 << 20;
/// Objects on a page of a list: few, so that there are many pages.
const PAGE: usize = 2;

/// What the server does wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Closes the connection instead of answering what this is true of, so many times.
    Cut(&'static str, usize),
    /// Sends half of what it announced, so many times.
    Half(usize),
    /// Answers like this, always.
    Refuse(&'static str),
    /// Denies what this is true of.
    Deny(&'static str),
    /// Answers 501 to what this is true of.
    Unimplemented(&'static str),
    /// Takes every request, and answers none.
    Silent,
    /// Writes an object although the request requires a new name.
    IgnoreConditions,
    /// Performs each first write of a name that has this text, and answers with an error.
    LoseAnswer(&'static str),
    /// Gives this status and body to every request, as a server that is no S3 server does.
    Answer(u16, &'static str),
    /// Omits unfinished uploads from a list with a prefix, as MinIO does.
    HideUploads,
    /// Takes every request, and performs it when this fault has ended.
    Pause,
    /// Never answers the next request that has both texts, and does not perform it.
    Swallow([&'static str; 2]),
    /// Checks the condition of a write some time before it performs the write.
    Race,
    /// Takes three seconds for each write of a name that has this text. Answers 409 to another write of the name meanwhile.
    SlowWrite(&'static str),
    /// Never answers a write of a name that has this text.
    StalledWrite(&'static str),
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// By key.
    pub(crate) objects: BTreeMap<String, Bytes>,
    /// By id: the key, and the parts.
    pub(crate) uploads: BTreeMap<String, (String, BTreeMap<usize, Bytes>)>,
    pub(crate) fault: Option<Fault>,
    /// What was asked: method, path and query.
    pub(crate) asked: Vec<String>,
    /// The largest body that came.
    pub(crate) body_bytes: usize,
    drawn: u64,
    /// The keys of slow writes in progress.
    writing: BTreeSet<String>,
    fault_changed: watch::Sender<()>,
}

#[derive(Debug)]
pub(crate) struct Server {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    is_cut_off: Arc<AtomicBool>,
}

impl Server {
    pub(crate) async fn start() -> Self {
        Self::listen(Arc::default()).await
    }

    /// Returns the same server at another address, which can fail alone.
    pub(crate) async fn second_address(&self) -> Self {
        Self::listen(Arc::clone(&self.state)).await
    }

    /// Leaves all further requests to this address without an answer.
    pub(crate) fn cut_off(&self) {
        self.is_cut_off.store(true, Ordering::Relaxed);
    }

    async fn listen(state: Arc<Mutex<State>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let is_cut_off = Arc::<AtomicBool>::default();
        let shared = (Arc::clone(&state), Arc::clone(&is_cut_off));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, shared.clone()));
            }
        });
        Self {
            address,
            state,
            is_cut_off,
        }
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// The keys of what is there.
    pub(crate) fn keys(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }

    pub(crate) fn fail(&self, fault: impl Into<Option<Fault>>) {
        let mut state = self.state();
        state.fault = fault.into();
        state.fault_changed.send_replace(());
    }

    /// Adds an unfinished upload.
    pub(crate) fn leave(&self, id: &str, key: &str) {
        let parts = BTreeMap::from([(1, Bytes::from_static(b"part"))]);
        self.state()
            .uploads
            .insert(id.to_owned(), (key.to_owned(), parts));
    }
}

async fn serve(stream: TcpStream, (state, is_cut_off): (Arc<Mutex<State>>, Arc<AtomicBool>)) {
    let service =
        service_fn(move |request| answer(Arc::clone(&state), request, is_cut_off.load(Ordering::Relaxed)));
    // A connection that was cut ends with an error.
    let _ = hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

async fn answer(
    state: Arc<Mutex<State>>,
    request: Request<Incoming>,
    is_cut_off: bool,
) -> io::Result<Response<Body>> {
    let (head, body) = request.into_parts();
    let body = to_bytes(Body::new(body), BODY_BYTES_MAX)
        .await
        .map_err(io::Error::other)?;
    let (fault, mut fault_changed) = {
        let mut state = state.lock().unwrap();
        let line = format!("{} {}", head.method, head.uri);
        let swallows = |fault: &mut Fault| matches!(fault, Fault::Swallow(texts) if texts.iter().all(|text| line.contains(text)));
        let swallowed = state.fault.take_if(swallows).map(|_| Fault::Silent);
        state.asked.push(line);
        (
            swallowed.or_else(|| state.fault.clone()),
            state.fault_changed.subscribe(),
        )
    };
    let key = head.uri.path().trim_start_matches("/backups/");
    let is_stalled =
        matches!(fault, Some(Fault::StalledWrite(text)) if head.method == Method::PUT && key.contains(text));
    if is_cut_off || is_stalled || fault == Some(Fault::Silent) {
        std::future::pending::<()>().await;
    }
    if fault == Some(Fault::Race)
        && head.method == Method::PUT
        && !state.lock().unwrap().objects.contains_key(key)
    {
        // tidy-allow(sleep): the fault is this delay
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        state.lock().unwrap().objects.remove(key);
    }
    if matches!(fault, Some(Fault::SlowWrite(text)) if head.method == Method::PUT && key.contains(text)) {
        if !state.lock().unwrap().writing.insert(key.to_owned()) {
            return Ok(refusal(StatusCode::CONFLICT, "ConditionalRequestConflict"));
        }
        // tidy-allow(sleep): the fault is this delay
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        state.lock().unwrap().writing.remove(key);
    }
    if fault == Some(Fault::Pause) {
        fault_changed.changed().await.unwrap();
    }
    let (answered, is_half) = state.lock().unwrap().take(&head, body)?;
    Ok(match is_half {
        true => cut_in_half(answered).await,
        false => answered,
    })
}

/// The length of all of it, and the first half of the bytes.
async fn cut_in_half(whole: Response<Body>) -> Response<Body> {
    let (mut head, body) = whole.into_parts();
    let bytes = to_bytes(body, BODY_BYTES_MAX).await.unwrap();
    head.headers.insert(CONTENT_LENGTH, bytes.len().into());
    let first = bytes.slice(..bytes.len() / 2);
    let pieces = [Ok(first), Err(io::Error::other("cut"))];
    Response::from_parts(head, Body::from_stream(futures::stream::iter(pieces)))
}

fn refusal(status: StatusCode, code: &str) -> Response<Body> {
    let body = format!(
        "<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>no</Message><AWSAccessKeyId>{KEY_ID}</AWSAccessKeyId></Error>"
    );
    let mut answer = Response::new(body.into());
    *answer.status_mut() = status;
    answer
}

/// Whether a body comes with its SHA-256 in the header that is for it.
fn is_sealed(head: &Parts, body: &[u8]) -> bool {
    let sealed = head
        .headers
        .get("x-amz-checksum-sha256")
        .map(|seal| seal.as_bytes());
    sealed == Some(BASE64_STANDARD.encode(Sha256::digest(body)).as_bytes())
}

/// Acts as the metadata service of an AWS instance, which provides credentials.
fn lend(head: &Parts) -> Option<String> {
    let rest = head.uri.path().strip_prefix("/latest/")?;
    Some(match rest {
        "api/token" => "a-token".to_owned(),
        "meta-data/iam/security-credentials/" => "a-role".to_owned(),
        _ => format!(
            "{{\"Code\":\"Success\",\"AccessKeyId\":\"{KEY_ID}\",\"SecretAccessKey\":\"{SECRET_KEY}\",\
             \"Token\":\"lent\",\"Expiration\":\"2099-01-01T00:00:00Z\"}}"
        ),
    })
}

/// Other bytes have another tag, as far as these tests go: it is asked for with every range.
fn tag(bytes: &[u8]) -> String {
    let sample: u64 = bytes.iter().step_by(4_099).map(|byte| u64::from(*byte)).sum();
    format!("\"{:x}-{sample:x}\"", bytes.len())
}

fn tagged(bytes: &[u8]) -> Response<Body> {
    let mut answer = Response::new(Body::empty());
    answer.headers_mut().insert(ETAG, tag(bytes).parse().unwrap());
    answer
}

impl State {
    /// The answer to a request, and whether only half of it shall arrive.
    fn take(&mut self, head: &Parts, body: Bytes) -> io::Result<(Response<Body>, bool)> {
        let line = format!("{} {}", head.method, head.uri);
        self.body_bytes = self.body_bytes.max(body.len());
        let mut is_half = false;
        match self.fault.clone() {
            Some(Fault::Cut(what, times)) if line.contains(what) => {
                self.fault = (times > 1).then_some(Fault::Cut(what, times - 1));
                return Err(io::Error::other("cut"));
            }
            Some(Fault::Half(times)) if head.method == Method::GET && head.headers.contains_key(RANGE) => {
                self.fault = (times > 1).then_some(Fault::Half(times - 1));
                is_half = true;
            }
            Some(Fault::Deny(what)) if line.contains(what) => {
                return Ok((refusal(StatusCode::FORBIDDEN, "AccessDenied"), false));
            }
            Some(Fault::Unimplemented(what)) if line.contains(what) => {
                return Ok((refusal(StatusCode::NOT_IMPLEMENTED, "NotImplemented"), false));
            }
            Some(Fault::Refuse(code)) => return Ok((refusal(StatusCode::SERVICE_UNAVAILABLE, code), false)),
            Some(Fault::Answer(status, body)) => {
                let mut answer = Response::builder().status(status);
                if status / 100 == 3 {
                    answer = answer.header(LOCATION, "https://elsewhere.invalid/");
                }
                return Ok((answer.body(body.into()).unwrap(), false));
            }
            _ => {}
        }
        if let Some(lent) = lend(head) {
            return Ok((Response::new(lent.into()), false));
        }
        if let Some(code) = fault(head, &body, (KEY_ID, SECRET_KEY), REGION) {
            return Ok((refusal(StatusCode::FORBIDDEN, code), false));
        }
        let path = head.uri.path().trim_start_matches('/');
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        if bucket != BUCKET {
            return Ok((refusal(StatusCode::NOT_FOUND, "NoSuchBucket"), false));
        }
        Ok((self.answer(head, key, body), is_half))
    }

    fn answer(&mut self, head: &Parts, key: &str, body: Bytes) -> Response<Body> {
        let query: BTreeMap<String, String> = head
            .uri
            .query()
            .unwrap_or("")
            .split('&')
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .map(|(name, value)| (name.to_owned(), value.replace("%2F", "/")))
            .collect();
        let asked = |name: &str| query.get(name).cloned();
        match (head.method.clone(), asked("uploadId")) {
            (Method::GET, None) if asked("list-type").is_some() => self.list(&query),
            (Method::GET, None) if asked("uploads").is_some() => self.list_uploads(&query),
            (Method::POST, None) => self.begin(key),
            // As a bucket with Object Lock has it.
            (Method::PUT, _) if !is_sealed(head, &body) => refusal(StatusCode::BAD_REQUEST, "InvalidRequest"),
            (Method::PUT, None)
                if head.headers.contains_key("if-none-match")
                    && self.objects.contains_key(key)
                    && self.fault != Some(Fault::IgnoreConditions) =>
            {
                refusal(StatusCode::PRECONDITION_FAILED, "PreconditionFailed")
            }
            (Method::PUT, None) => {
                let answer = tagged(&body);
                self.objects.insert(key.to_owned(), body);
                match self.fault {
                    Some(Fault::LoseAnswer(what)) if key.contains(what) => {
                        refusal(StatusCode::SERVICE_UNAVAILABLE, "SlowDown")
                    }
                    _ => answer,
                }
            }
            (Method::PUT, Some(id)) => {
                self.take_part(&id, asked("partNumber").unwrap().parse().unwrap(), body)
            }
            (Method::POST, Some(id)) => self.complete(&id),
            (Method::DELETE, Some(id)) => match self.uploads.remove(&id) {
                Some(_) => status(StatusCode::NO_CONTENT),
                None => refusal(StatusCode::NOT_FOUND, "NoSuchUpload"),
            },
            (Method::DELETE, None) => {
                self.objects.remove(key);
                status(StatusCode::NO_CONTENT)
            }
            (method, _) => self.read(head, &method, key),
        }
    }

    fn begin(&mut self, key: &str) -> Response<Body> {
        self.drawn += 1;
        let id = format!("upload.{}", self.drawn);
        self.uploads.insert(id.clone(), (key.to_owned(), BTreeMap::new()));
        xml(
            "InitiateMultipartUploadResult",
            &format!("<UploadId>{id}</UploadId>"),
        )
    }

    fn take_part(&mut self, id: &str, number: usize, body: Bytes) -> Response<Body> {
        let Some((_, parts)) = self.uploads.get_mut(id) else {
            return refusal(StatusCode::NOT_FOUND, "NoSuchUpload");
        };
        let answer = tagged(&body);
        parts.insert(number, body);
        answer
    }

    fn complete(&mut self, id: &str) -> Response<Body> {
        let Some((key, parts)) = self.uploads.remove(id) else {
            return refusal(StatusCode::NOT_FOUND, "NoSuchUpload");
        };
        assert!(parts.keys().copied().eq(1..=parts.len()), "parts without gaps");
        let whole: Bytes = parts.into_values().flatten().collect();
        let answer = format!("<ETag>{}</ETag>", tag(&whole));
        self.objects.insert(key, whole);
        xml("CompleteMultipartUploadResult", &answer)
    }

    fn list(&self, query: &BTreeMap<String, String>) -> Response<Body> {
        let prefix = query.get("prefix").map_or("", String::as_str);
        let after = query.get("continuation-token").or(query.get("start-after"));
        let after = after.cloned().unwrap_or_default();
        assert!(
            after.is_empty() || after.starts_with(prefix),
            "SeaweedFS lists nothing after {after}"
        );
        let folder = |key: &str| Some(key.strip_prefix(prefix)?.split_once('/')?.0.to_owned());
        let folders = self.objects.keys().filter_map(|key| folder(key));
        let folders: std::collections::BTreeSet<_> = folders.filter(|_| after.is_empty()).collect();
        let found: Vec<_> = self
            .objects
            .iter()
            .filter(|(key, _)| {
                key.strip_prefix(prefix).is_some_and(|rest| !rest.contains('/')) && **key > after
            })
            .collect();
        let page = found.get(..PAGE).unwrap_or(&found);
        let mut body: String = page
            .iter()
            .map(|(key, bytes)| {
                format!(
                    "<Contents><Key>{key}</Key><LastModified>2026-11-22T12:00:00.000Z</LastModified><ETag>{}</ETag><Size>{}</Size></Contents>",
                    tag(bytes),
                    bytes.len()
                )
            })
            .collect();
        for folder in folders.iter().filter(|_| query.contains_key("delimiter")) {
            body.push_str(&format!(
                "<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"
            ));
        }
        if let Some((key, _)) = page.last().filter(|_| found.len() > PAGE) {
            body.push_str(&format!("<NextContinuationToken>{key}</NextContinuationToken>"));
        }
        xml("ListBucketResult", &body)
    }

    fn list_uploads(&self, query: &BTreeMap<String, String>) -> Response<Body> {
        let prefix = query.get("prefix").map_or("", String::as_str);
        let is_hidden = self.fault == Some(Fault::HideUploads) && !prefix.is_empty();
        let uploads = self
            .uploads
            .iter()
            .filter(|(_, (key, _))| key.starts_with(prefix) && !is_hidden);
        let body: String = uploads
            .map(|(id, (key, _))| format!("<Upload><Key>{key}</Key><UploadId>{id}</UploadId></Upload>"))
            .collect();
        xml("ListMultipartUploadsResult", &body)
    }

    fn read(&self, head: &Parts, method: &Method, key: &str) -> Response<Body> {
        let Some(bytes) = self.objects.get(key) else {
            return refusal(StatusCode::NOT_FOUND, "NoSuchKey");
        };
        let mut answer = tagged(bytes);
        let wanted = head.headers.get(IF_MATCH).map(|wanted| wanted.to_str().unwrap());
        if wanted.is_some_and(|wanted| wanted != tag(bytes)) {
            return refusal(StatusCode::PRECONDITION_FAILED, "PreconditionFailed");
        }
        let headers = answer.headers_mut();
        headers.insert(LAST_MODIFIED, "Sun, 22 Nov 2026 12:00:00 GMT".parse().unwrap());
        if *method == Method::HEAD {
            headers.insert(CONTENT_LENGTH, bytes.len().into());
            return answer;
        }
        let range = head.headers.get(RANGE).unwrap().to_str().unwrap();
        let (start, end) = range.strip_prefix("bytes=").unwrap().split_once('-').unwrap();
        let (start, end): (usize, usize) = (start.parse().unwrap(), end.parse::<usize>().unwrap() + 1);
        let Some(part) = bytes
            .get(start..end.min(bytes.len()))
            .filter(|part| !part.is_empty())
        else {
            return refusal(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange");
        };
        let told = format!("bytes {start}-{}/{}", start + part.len() - 1, bytes.len());
        headers.insert(CONTENT_RANGE, told.parse().unwrap());
        // `rclone serve s3` sends ranges with the status 200. Here the first range of each object has it.
        if start > 0 {
            *answer.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        *answer.body_mut() = Body::from(bytes.slice_ref(part));
        answer
    }
}

fn status(status: StatusCode) -> Response<Body> {
    let mut answer = Response::new(Body::empty());
    *answer.status_mut() = status;
    answer
}

fn xml(name: &str, body: &str) -> Response<Body> {
    Response::new(format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?><{name}>{body}</{name}>").into())
}
