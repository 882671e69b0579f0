//! One check of a service. Its parent module repeats it, and counts the failures.
//!
//! Each request has a connection of its own, and is written here. So no proxy or token can come into play, and a redirect
//! leads to no other server.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use concord_connect::dns::Resolver;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use reqwest::Url;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

const REDIRECTS_MAX: usize = 3;
const REDIRECT_STATUSES: [u16; 5] = [301, 302, 303, 307, 308];
/// How long an address may be silent before the next one is tried too, as in RFC 8305.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// How much of an answer may come before the end of its final status line, or of the location of a redirect.
const HEAD_BYTES_MAX: u64 = 64 << 10;
/// How much of the rest is read and dropped, and for how long. A server would log an error if its answer were cut off.
const REST_BYTES_MAX: u64 = 1 << 20;
const REST_TIME_MAX: Duration = Duration::from_secs(1);
/// The most answers whose rest is being read. A further one is cut off.
const RESTS_MAX: usize = 32;

/// Asks one service.
#[derive(Debug)]
pub(super) struct Probe {
    /// With the scheme `tcp`, an accepted connection is a success.
    url: Url,
    /// `HOST:PORT`
    address: String,
    timeout: Duration,
    resolver: Resolver,
    rests: Arc<Semaphore>,
}

/// What a check needs of an answer.
#[derive(Debug)]
struct Head {
    status: u16,
    /// Only a redirect has one.
    location: Option<String>,
}

impl Probe {
    /// The error completes the sentence "The URL ...".
    pub(super) fn new(text: &str, timeout: Duration, resolver: Resolver) -> Result<Self, &'static str> {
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
        if url.scheme() == "tcp" && !["", "/"].contains(&path_of(&url).as_str()) {
            return Err("has a path, which `tcp` cannot ask for");
        }
        let address = format!("{host}:{port}");
        Ok(Self {
            url,
            address,
            timeout,
            resolver,
            rests: Arc::new(Semaphore::new(RESTS_MAX)),
        })
    }

    /// Checks once. Returns the cause of the success or of the failure.
    pub(super) async fn ask(&self) -> Result<String, String> {
        let address = &self.address;
        // The lookup has a limit of its own, so that a slow name server is not taken for a slow service.
        let found = self.resolver.addresses(address, self.timeout).await;
        let found = found.map_err(|error| error.to_string())?;
        match timeout(self.timeout, self.ask_at(found)).await {
            Ok(Ok(cause)) => Ok(format!("{address} {cause}")),
            Ok(Err(error)) => Err(format!("{address}: {error}")),
            Err(_) => Err(format!("{address}: no answer within {:?}", self.timeout)),
        }
    }

    async fn ask_at(&self, addresses: Vec<SocketAddr>) -> io::Result<String> {
        let (mut stream, server) = self.connect(addresses).await?;
        if self.url.scheme() == "tcp" {
            return Ok("accepts connections".to_owned());
        }
        let mut url = self.url.clone();
        let mut redirects = 0;
        loop {
            let Head { status, location } = self.get(stream, &url).await?;
            if (200..300).contains(&status) {
                return Ok(format!("answers with status {status}"));
            }
            let Some(next) = location.and_then(|location| url.join(&location).ok()) else {
                return Err(io::Error::other(format!("status {status}")));
            };
            let refused = |reason: &str| {
                let shown = without_secrets(&next);
                io::Error::other(format!("status {status} redirects to {shown:.200}, {reason}"))
            };
            if next.origin() != self.url.origin() {
                return Err(refused(
                    "which has another scheme, host or port: exempt the checked path from this redirect",
                ));
            }
            if redirects == REDIRECTS_MAX {
                return Err(refused(
                    "after three other redirects: check a path that answers itself",
                ));
            }
            redirects += 1;
            url = next;
            stream = TcpStream::connect(server).await?;
        }
    }

    /// Returns the first connection that is accepted. An address that refuses or is silent gives way to the next one.
    async fn connect(&self, addresses: Vec<SocketAddr>) -> io::Result<(TcpStream, SocketAddr)> {
        let count = u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
        let pause = NEXT_ADDRESS_AFTER.min(self.timeout / count);
        let attempt = |address: SocketAddr| async move {
            let connected = TcpStream::connect(address).await;
            connected.map(|stream| (stream, address))
        };
        let mut waiting = addresses.into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut failure = io::Error::other("the name has no address");
        loop {
            if let Some(address) = waiting.next() {
                attempts.push(attempt(address));
            }
            match timeout(pause, attempts.next()).await {
                Ok(Some(Ok(connected))) => return Ok(connected),
                Ok(Some(Err(error))) => failure = error,
                Ok(None) => return Err(failure),
                Err(_) => {}
            }
        }
    }

    async fn get(&self, mut stream: TcpStream, url: &Url) -> io::Result<Head> {
        stream.write_all(self.request(url).as_bytes()).await?;
        let mut answer = BufReader::new(stream);
        let head = read_head(&mut answer).await?;
        self.discard(answer);
        Ok(head)
    }

    fn request(&self, url: &Url) -> String {
        format!(
            "GET {} HTTP/1.1\r\nHost: {}\r\nUser-Agent: concord-check\r\nAccept: */*\r\nConnection: close\r\n\r\n",
            path_of(url),
            self.url.authority()
        )
    }

    /// Reads the rest of an answer in the background, so that an endless one delays no check.
    fn discard(&self, rest: BufReader<TcpStream>) {
        let Ok(permit) = Arc::clone(&self.rests).try_acquire_owned() else {
            return;
        };
        // A server with one thread takes the next request only afterwards, and must still answer that in time.
        let limit = REST_TIME_MAX.min(self.timeout / 2);
        drop(tokio::spawn(async move {
            let mut rest = rest.take(REST_BYTES_MAX);
            let mut sink = tokio::io::sink();
            // The status has decided already.
            drop(timeout(limit, tokio::io::copy_buf(&mut rest, &mut sink)).await);
            drop(permit);
        }));
    }
}

/// Returns the path with its query.
fn path_of(url: &Url) -> String {
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("{}{query}", url.path())
}

/// Returns a location for a note. Its user and its query may contain credentials.
fn without_secrets(url: &Url) -> String {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    let host = url.host_str().unwrap_or_default();
    format!("{}://{host}{port}{}", url.scheme(), url.path())
}

/// Reads an answer up to its status, or a redirect up to its location. It skips interim answers, such as 103.
async fn read_head(answer: impl AsyncBufRead + Unpin) -> io::Result<Head> {
    let mut head = answer.take(HEAD_BYTES_MAX);
    loop {
        let line = read_line(&mut head).await?;
        let status = status_of(&line).ok_or_else(|| io::Error::other("the answer is not HTTP"))?;
        if (100..200).contains(&status) {
            while !read_line(&mut head).await?.trim_ascii().is_empty() {}
            continue;
        }
        let location = match REDIRECT_STATUSES.contains(&status) {
            true => read_location(&mut head).await?,
            false => None,
        };
        return Ok(Head { status, location });
    }
}

async fn read_location(head: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Option<String>> {
    loop {
        let line = read_line(head).await?;
        let line = String::from_utf8_lossy(line.trim_ascii());
        if line.is_empty() {
            return Ok(None);
        }
        if let Some((name, value)) = line.split_once(':')
            && name.eq_ignore_ascii_case("location")
        {
            return Ok(Some(value.trim().to_owned()));
        }
    }
}

async fn read_line(head: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    head.read_until(b'\n', &mut line).await?;
    if !line.ends_with(b"\n") {
        return Err(io::Error::other("the head of the answer is incomplete"));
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn probe(url: &str) -> Probe {
        Probe::new(url, TIMEOUT, Resolver::default()).unwrap()
    }

    async fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    /// Answers one request. Returns its path and its connection.
    async fn answer(listener: &TcpListener, text: &str) -> (String, BufReader<TcpStream>) {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
        }
        stream.write_all(text.as_bytes()).await.unwrap();
        (head.split(' ').nth(1).unwrap().to_owned(), stream)
    }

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
            let probe = probe(url);
            assert_eq!(probe.address, address);
            assert!(probe.request(&probe.url).starts_with(start), "{url}");
        }
        for url in ["tcp://[::1]:80", "tcp://[::1]:80/"] {
            assert_eq!(probe(url).address, "[::1]:80");
        }
    }

    #[tokio::test]
    async fn only_the_final_status_of_http_counts() {
        for (text, status) in [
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
            let head = read_head(text.as_bytes()).await;
            assert_eq!(head.ok().map(|head| head.status), status, "{text}");
        }
    }

    #[tokio::test]
    async fn an_endless_head_is_read_only_up_to_its_limit() {
        for start in ["", "HTTP/1.1 103 Early Hints\r\n", "HTTP/1.1 301 Moved\r\n"] {
            let endless = start.as_bytes().chain(tokio::io::repeat(b'a'));
            assert!(read_head(BufReader::new(endless)).await.is_err());
        }
    }

    #[tokio::test]
    async fn the_answer_behind_three_redirects_to_the_same_server_decides() {
        let (listener, address) = listen().await;
        let (_other, elsewhere) = listen().await;
        let probe = probe(&format!("http://{address}/up"));
        let to = |location: &str| format!("HTTP/1.1 301 X\r\nServer: a\r\nlocation: {location}\r\n\r\n");
        let status = |status: u16| format!("HTTP/1.1 {status} X\r\n\r\n");
        let three = [to("/up/"), to("a?b=c"), to(&format!("http://{address}/d"))];
        let behind_three = |last: String| [&three[..], &[last]].concat();
        for (answers, passes, cause) in [
            (behind_three(status(200)), true, "status 200".to_owned()),
            (behind_three(status(500)), false, "status 500".to_owned()),
            (behind_three(to("/e")), false, "/e, after three".to_owned()),
            (vec![status(302)], false, "status 302".to_owned()),
            (vec![status(304)], false, "status 304".to_owned()),
            (
                vec![to(&format!("https://{address}/up"))],
                false,
                format!("to https://{address}/up, which"),
            ),
            (
                vec![to(&format!("http://me:secret@{elsewhere}/in?token=secret"))],
                false,
                format!("to http://{elsewhere}/in, which"),
            ),
        ] {
            let serve = async {
                for (text, path) in answers.iter().zip(["/up", "/up/", "/up/a?b=c", "/d"]) {
                    assert_eq!(answer(&listener, text).await.0, path);
                }
            };
            let (outcome, ()) = tokio::join!(probe.ask(), serve);
            assert_eq!(outcome.is_ok(), passes, "{outcome:?}");
            assert!(format!("{outcome:?}").contains(&cause), "{outcome:?}");
        }
    }

    #[tokio::test]
    async fn each_of_the_last_addresses_of_a_name_is_tried() {
        let (_listener, address) = listen().await;
        let has_answered = AtomicBool::new(false);
        let resolver = Resolver::over(move |_| match has_answered.swap(true, Ordering::Relaxed) {
            true => Err(io::Error::other("the name server is down")),
            // The service listens only at the second address.
            false => Ok(vec![SocketAddr::from(([127, 0, 0, 2], 0)), address]),
        });
        let probe = Probe::new(&format!("tcp://web:{}", address.port()), TIMEOUT, resolver).unwrap();
        for _ in 0..3 {
            assert!(probe.ask().await.unwrap().ends_with("accepts connections"));
        }
    }

    #[tokio::test]
    async fn the_rest_is_read_after_any_status_and_delays_no_check() {
        let (listener, address) = listen().await;
        let probe = probe(&format!("http://{address}/"));
        for status in [200, 503] {
            let text = format!("HTTP/1.1 {status} X\r\n\r\n");
            let (outcome, (_, mut stream)) = tokio::join!(probe.ask(), answer(&listener, &text));
            assert_eq!(outcome.is_ok(), status == 200);
            for _ in 0..3 {
                stream.write_all(&[b'x'; 1_000]).await.unwrap();
            }
            stream.shutdown().await.unwrap();
            // A connection that is closed with unread bytes is reset.
            assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        }
    }
}
