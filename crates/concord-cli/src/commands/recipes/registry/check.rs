//! `--check`: asks a service at intervals whether it is ready. It only reports, and leaves the listing to others.
//!
//! Each check has a connection of its own, and writes its request itself. So no proxy, redirect or token can come into play.

use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use reqwest::Url;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::args::RegisterArgs;
use crate::error::CliError;
use crate::output::note;

/// So many failures in a row deregister an instance.
const FAILURES_MAX: u32 = 3;
/// How long the first success may take before a note says why the instance is not listed.
const NOTE_AFTER: Duration = Duration::from_secs(10);
/// How much of an answer may come before the end of its final status line.
const HEAD_BYTES_MAX: u64 = 64 << 10;
/// How much of the rest is read and dropped. A server would log an error if its answer were cut off.
const REST_BYTES_MAX: u64 = 1 << 20;

/// The check of one instance.
#[derive(Debug)]
pub(super) struct Check {
    target: Target,
    interval: Duration,
    timeout: Duration,
}

#[derive(Debug, PartialEq, Eq)]
struct Target {
    /// `HOST:PORT`
    address: String,
    /// The request of HTTP. Without one, an accepted connection is a success.
    request: Option<String>,
}

/// A check that has passed.
struct Success {
    cause: String,
    /// The rest of an answer of HTTP.
    rest: Option<BufReader<TcpStream>>,
}

impl Check {
    /// Returns the check that the arguments ask for.
    pub(super) fn of(args: &RegisterArgs) -> Result<Option<Self>, CliError> {
        let Some(url) = &args.check else {
            return Ok(None);
        };
        // The message omits the URL, which may contain a password.
        let target = Target::parse(url).map_err(|reason| {
            CliError::Usage(format!(
                "the URL of `--check` {reason}: use http://HOST:PORT/PATH or tcp://HOST:PORT"
            ))
        })?;
        Ok(Some(Self {
            target,
            interval: args.check_interval,
            timeout: args.check_timeout,
        }))
    }

    /// Checks without an end. Publishes each change of the state in `is_ready`, and prints its cause.
    pub(super) async fn run(&self, instance: &str, is_ready: &watch::Sender<bool>) -> Infallible {
        // It is `None` from the first success on.
        let first_failure = RefCell::new(Some("it has had no answer yet".to_owned()));
        let note_delay = async {
            sleep(NOTE_AFTER).await;
            if let Some(cause) = first_failure.take() {
                let seconds = NOTE_AFTER.as_secs();
                note(&format!(
                    "the check has not passed in {seconds} s, so `{instance}` is not listed yet: {cause}"
                ));
            }
        };
        tokio::join!(self.repeat(instance, is_ready, &first_failure), note_delay).0
    }

    async fn repeat(
        &self,
        instance: &str,
        is_ready: &watch::Sender<bool>,
        first_failure: &RefCell<Option<String>>,
    ) -> Infallible {
        let mut failures = 0_u32;
        loop {
            let began = Instant::now();
            let was_ready = *is_ready.borrow();
            match self.ask().await {
                Ok(Success { cause, rest }) => {
                    failures = 0;
                    first_failure.take();
                    if !was_ready {
                        note(&format!(
                            "the check passes, so `{instance}` is being listed: {cause}"
                        ));
                        is_ready.send_replace(true);
                    }
                    let time_left = self.interval.min(self.timeout).saturating_sub(began.elapsed());
                    drop(timeout(time_left, discard(rest)).await);
                }
                Err(cause) => {
                    failures = failures.saturating_add(1);
                    if was_ready && failures >= FAILURES_MAX {
                        note(&format!(
                            "the check has failed {failures} times in a row, so `{instance}` is being deregistered: {cause}"
                        ));
                        is_ready.send_replace(false);
                    }
                    if let Some(last) = first_failure.borrow_mut().as_mut() {
                        *last = cause;
                    }
                }
            }
            sleep(self.interval.saturating_sub(began.elapsed())).await;
        }
    }

    /// Checks once. The error is the cause of the failure.
    async fn ask(&self) -> Result<Success, String> {
        let address = &self.target.address;
        match timeout(self.timeout, self.target.ask()).await {
            Ok(Ok(success)) => Ok(success),
            Ok(Err(error)) => Err(format!("{address}: {error}")),
            Err(_) => Err(format!("{address}: no answer within {:?}", self.timeout)),
        }
    }
}

impl Target {
    /// The error completes the sentence "The URL ...".
    fn parse(text: &str) -> Result<Self, &'static str> {
        let url = Url::parse(text).map_err(|_| "is invalid")?;
        if !["http", "tcp"].contains(&url.scheme()) {
            return Err("has an unsupported scheme");
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err("has a user or a password");
        }
        let host = url.host_str().ok_or("has no host")?;
        let port = url.port_or_known_default().ok_or("has no port")?;
        if port == 0 {
            return Err("has the port 0");
        }
        let address = format!("{host}:{port}");
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let path = format!("{}{query}", url.path());
        if url.scheme() == "tcp" {
            return match path.as_str() {
                "" | "/" => Ok(Self {
                    address,
                    request: None,
                }),
                _ => Err("has a path, which `tcp` cannot ask for"),
            };
        }
        let authority = url.authority();
        let request = Some(format!(
            "GET {path} HTTP/1.1\r\nHost: {authority}\r\nUser-Agent: concord-check\r\nAccept: */*\r\nConnection: close\r\n\r\n"
        ));
        Ok(Self { address, request })
    }

    async fn ask(&self) -> io::Result<Success> {
        let mut stream = TcpStream::connect(&self.address).await?;
        let Some(request) = &self.request else {
            let cause = format!("{} accepts connections", self.address);
            return Ok(Success { cause, rest: None });
        };
        stream.write_all(request.as_bytes()).await?;
        let mut answer = BufReader::new(stream);
        let status = read_status(&mut answer).await?;
        if !(200..400).contains(&status) {
            return Err(io::Error::other(format!("status {status}")));
        }
        Ok(Success {
            cause: format!("{} answers with status {status}", self.address),
            rest: Some(answer),
        })
    }
}

/// Reads an answer up to its status. It skips interim answers, such as 103.
async fn read_status(answer: impl AsyncBufRead + Unpin) -> io::Result<u16> {
    let mut head = answer.take(HEAD_BYTES_MAX);
    loop {
        let line = read_line(&mut head).await?;
        let status = status_of(&line).ok_or_else(|| io::Error::other("the answer is not HTTP"))?;
        if !(100..200).contains(&status) {
            return Ok(status);
        }
        while !read_line(&mut head).await?.trim_ascii().is_empty() {}
    }
}

async fn read_line(head: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    head.read_until(b'\n', &mut line).await?;
    if !line.ends_with(b"\n") {
        return Err(io::Error::other("the answer has no status"));
    }
    Ok(line)
}

fn status_of(line: &[u8]) -> Option<u16> {
    let status = line
        .strip_prefix(b"HTTP/1.")?
        .split(u8::is_ascii_whitespace)
        .nth(1)?;
    str::from_utf8(status).ok()?.parse().ok()
}

async fn discard(rest: Option<BufReader<TcpStream>>) {
    if let Some(rest) = rest {
        // The status has decided already.
        drop(tokio::io::copy_buf(&mut rest.take(REST_BYTES_MAX), &mut tokio::io::sink()).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_gives_an_address_and_a_request() {
        for (url, address, start) in [
            (
                "http://web:8080/up?a=b c#d",
                "web:8080",
                "GET /up?a=b%20c HTTP/1.1\r\nHost: web:8080\r\n",
            ),
            ("http://web", "web:80", "GET / HTTP/1.1\r\nHost: web\r\n"),
            (
                "http://[::1]:81/\r\nx",
                "[::1]:81",
                "GET /x HTTP/1.1\r\nHost: [::1]:81\r\n",
            ),
        ] {
            let target = Target::parse(url).unwrap();
            assert_eq!(target.address, address);
            assert!(target.request.unwrap().starts_with(start), "{url}");
        }
        for url in ["tcp://[::1]:80", "tcp://[::1]:80/"] {
            let target = Target::parse(url).unwrap();
            assert_eq!((target.address.as_str(), target.request), ("[::1]:80", None));
        }
    }

    #[tokio::test]
    async fn only_the_final_status_of_http_counts() {
        for (answer, status) in [
            ("HTTP/1.1 200 OK\r\n", Some(200)),
            ("HTTP/1.0 503\n", Some(503)),
            (
                "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 204 No Content\r\n",
                Some(204),
            ),
            ("HTTP/1.1 100 Continue\r\n\r\n", None),
            ("HTTP/1.1 200", None),
            ("220 ready\r\n", None),
            ("", None),
        ] {
            assert_eq!(read_status(answer.as_bytes()).await.ok(), status, "{answer}");
        }
    }

    #[tokio::test]
    async fn an_endless_head_is_read_only_up_to_its_limit() {
        for (start, filler) in [("", b'H'), ("HTTP/1.1 103 Early Hints\r\n", b'a')] {
            let endless = start.as_bytes().chain(tokio::io::repeat(filler));
            assert!(read_status(BufReader::new(endless)).await.is_err());
        }
    }
}
