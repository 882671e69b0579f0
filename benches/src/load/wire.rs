//! A small HTTP/1.1 client: one keep-alive connection, one request at a time.
//!
//! A general client costs more than the servers that are measured with it; this one
//! writes prepared bytes and parses only what answers need. Not for anything else.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Largest head and largest body that an answer may have.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// A connection that is made when it is needed.
#[derive(Debug)]
pub(crate) struct Wire {
    endpoint: String,
    stream: Option<TcpStream>,
    buffer: Vec<u8>,
    body: Vec<u8>,
}

impl Wire {
    pub(crate) fn new(endpoint: &str) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            stream: None,
            buffer: Vec::new(),
            body: Vec::new(),
        }
    }

    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Sends a whole request and gives back the status and the body of the answer.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> Result<(u16, &[u8]), String> {
        let outcome = self.try_exchange(request).await;
        match outcome {
            Ok((status, keep)) => {
                if !keep {
                    self.stream = None;
                }
                Ok((status, &self.body))
            }
            Err(error) => {
                self.stream = None;
                Err(error)
            }
        }
    }

    /// Sends a request whose answer has no end. [`Wire::chunk`] returns its parts.
    pub(crate) async fn open(&mut self, request: &[u8]) -> Result<(), String> {
        let head = self.begin(request).await?;
        if head.status != 200 {
            let text = String::from_utf8_lossy(&self.body);
            return Err(format!("status {}: {}", head.status, text.trim()));
        }
        if head.chunked {
            Ok(())
        } else {
            Err("wrong answer: not a stream".to_owned())
        }
    }

    /// Returns the next part of an answer without end.
    pub(crate) async fn chunk(&mut self) -> Result<Vec<u8>, String> {
        let stream = self.stream.as_mut().ok_or("no connection")?;
        loop {
            if let Some((chunk, rest)) = split_chunk(&self.body)? {
                if chunk.is_empty() {
                    return Err("the server ended the stream".to_owned());
                }
                let (chunk, used) = (chunk.to_vec(), self.body.len() - rest.len());
                self.body.drain(..used);
                return Ok(chunk);
            }
            fill(stream, &mut self.body).await?;
        }
    }

    async fn try_exchange(&mut self, request: &[u8]) -> Result<(u16, bool), String> {
        let head = self.begin(request).await?;
        let stream = self.stream.as_mut().ok_or("no connection")?;
        if head.chunked {
            while !unchunk(&mut self.body)? {
                fill(stream, &mut self.body).await?;
            }
        } else {
            while self.body.len() < head.length {
                fill(stream, &mut self.body).await?;
            }
        }
        Ok((head.status, head.keep))
    }

    /// Sends a request and receives the head of the answer, and possibly a part of the body.
    async fn begin(&mut self, request: &[u8]) -> Result<Head, String> {
        if self.stream.is_none() {
            self.stream = Some(connect(&self.endpoint).await?);
        }
        let stream = self.stream.as_mut().ok_or("no connection")?;
        stream
            .write_all(request)
            .await
            .map_err(|error| format!("send: {error}"))?;
        self.buffer.clear();
        let head_end = loop {
            if let Some(at) = find(&self.buffer, b"\r\n\r\n") {
                break at + 4;
            }
            fill(stream, &mut self.buffer).await?;
        };
        let (head, rest) = self.buffer.split_at(head_end);
        self.body.clear();
        self.body.extend_from_slice(rest);
        Head::parse(head)
    }
}

/// Connects to a `host:port`.
pub(crate) async fn connect(endpoint: &str) -> Result<TcpStream, String> {
    let failed = |error: std::io::Error| format!("connect: {error}");
    let stream = TcpStream::connect(endpoint).await.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    Ok(stream)
}

/// Receives what has arrived, at least a byte.
pub(crate) async fn fill(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Result<(), String> {
    if buffer.len() > ANSWER_BYTES_MAX {
        return Err("answer is too long".to_owned());
    }
    match stream.read_buf(buffer).await {
        Ok(0) => Err("the server ended the connection".to_owned()),
        Ok(_) => Ok(()),
        Err(error) => Err(format!("receive: {error}")),
    }
}

/// Where `needle` begins.
pub(crate) fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    // The first byte alone, because a comparison of slices is a call of a function.
    let mut windows = bytes.windows(needle.len());
    windows.position(|window| window.first() == needle.first() && window == needle)
}

struct Head {
    status: u16,
    length: usize,
    chunked: bool,
    keep: bool,
}

impl Head {
    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(bytes).map_err(|_| "head is not text")?;
        let mut lines = text.lines();
        let status = lines
            .next()
            .and_then(|line| line.split(' ').nth(1))
            .and_then(|code| code.parse().ok());
        let mut head = Self {
            status: status.ok_or("head has no status")?,
            length: 0,
            chunked: false,
            keep: true,
        };
        for line in lines {
            let Some((name, value)) = line.split_once(':') else {
                continue;
            };
            let value = value.trim();
            if name.eq_ignore_ascii_case("content-length") {
                head.length = value.parse().map_err(|_| "content-length is no number")?;
            } else if name.eq_ignore_ascii_case("transfer-encoding") {
                head.chunked = value.eq_ignore_ascii_case("chunked");
            } else if name.eq_ignore_ascii_case("connection") {
                head.keep = !value.eq_ignore_ascii_case("close");
            }
        }
        Ok(head)
    }
}

/// Takes the chunk marks out of a whole chunked body; false when it is not whole yet.
fn unchunk(body: &mut Vec<u8>) -> Result<bool, String> {
    let mut plain = Vec::new();
    let mut rest = body.as_slice();
    while let Some((chunk, next)) = split_chunk(rest)? {
        if chunk.is_empty() {
            *body = plain;
            return Ok(true);
        }
        plain.extend_from_slice(chunk);
        rest = next;
    }
    Ok(false)
}

/// The content of a chunk, and the bytes after the chunk.
type Chunk<'a> = (&'a [u8], &'a [u8]);

/// Splits the first chunk from a chunked body. `None` if the chunk is not whole yet.
fn split_chunk(body: &[u8]) -> Result<Option<Chunk<'_>>, String> {
    let Some(line_end) = find(body, b"\r\n") else {
        return Ok(None);
    };
    let (line, after) = body.split_at(line_end);
    let size = std::str::from_utf8(line)
        .ok()
        .and_then(|hex| usize::from_str_radix(hex.trim(), 16).ok())
        .ok_or("chunk has no size")?;
    if size > ANSWER_BYTES_MAX {
        return Err("answer is too long".to_owned());
    }
    Ok(after.get(2..2 + size).zip(after.get(2 + size + 2..)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_joined_when_all_are_there() {
        let whole = b"5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n";
        for cut in 0..whole.len() {
            let mut body = whole[..cut].to_vec();
            assert_eq!(unchunk(&mut body), Ok(false), "{cut}");
        }
        let mut body = whole.to_vec();
        assert_eq!(unchunk(&mut body), Ok(true));
        assert_eq!(body, b"hello world");
    }

    #[test]
    fn chunk_of_impossible_size_is_an_error() {
        assert!(unchunk(&mut b"ffffffffffffffff\r\n".to_vec()).is_err());
        assert!(unchunk(&mut b"many\r\n".to_vec()).is_err());
    }

    #[test]
    fn head_is_read() {
        let head =
            Head::parse(b"HTTP/1.1 503 Busy\r\nContent-Length: 12\r\nConnection: close\r\n\r\n").unwrap();
        assert_eq!(
            (head.status, head.length, head.chunked, head.keep),
            (503, 12, false, false)
        );
        assert!(Head::parse(b"nonsense\r\n\r\n").is_err());
    }
}
