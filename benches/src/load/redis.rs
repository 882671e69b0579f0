//! Loads Redis over its own protocol: a connection for each caller, one command at a time.

use std::io::Write;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::driver::{Driver, Session};
use super::http::endpoint_of;
use super::keys::KeySpace;
use super::wire::{connect, fill, find};

/// Some Redis servers.
#[derive(Debug)]
pub struct Redis {
    endpoints: Vec<String>,
}

impl Redis {
    /// Servers at these `host:port`s.
    pub fn new(endpoints: Vec<String>) -> Self {
        Self { endpoints }
    }
}

/// A connection that is made when it is needed.
#[derive(Debug)]
pub struct RedisSession {
    endpoint: String,
    stream: Option<TcpStream>,
    command: Vec<u8>,
    received: Vec<u8>,
}

/// A successful reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply<'a> {
    Done(&'a str),
    Value(&'a [u8]),
    Missing,
}

impl Driver for Redis {
    type Session = RedisSession;

    async fn session(&self, caller: usize) -> Result<RedisSession, String> {
        Ok(RedisSession {
            endpoint: endpoint_of(&self.endpoints, caller)?.to_owned(),
            stream: None,
            command: Vec::new(),
            received: Vec::new(),
        })
    }
}

impl RedisSession {
    /// Sends a command and receives the whole reply.
    async fn exchange(&mut self, words: &[&[u8]]) -> Result<Reply<'_>, String> {
        self.command.clear();
        encode(words, &mut self.command);
        if let Err(error) = self.receive().await {
            self.stream = None;
            return Err(error);
        }
        reply(&self.received)?.ok_or_else(|| "wrong answer: a part of a reply".to_owned())
    }

    async fn receive(&mut self) -> Result<(), String> {
        if self.stream.is_none() {
            self.stream = Some(connect(&self.endpoint).await?);
        }
        let stream = self.stream.as_mut().ok_or("no connection")?;
        stream
            .write_all(&self.command)
            .await
            .map_err(|error| format!("send: {error}"))?;
        self.received.clear();
        // An error is a whole reply, too.
        while matches!(reply(&self.received), Ok(None)) {
            fill(stream, &mut self.received).await?;
        }
        Ok(())
    }
}

/// Appends a command.
pub(super) fn encode(words: &[&[u8]], out: &mut Vec<u8>) {
    // Writing to a vector cannot fail.
    let _ = Write::write_fmt(out, format_args!("*{}\r\n", words.len()));
    for word in words {
        let _ = Write::write_fmt(out, format_args!("${}\r\n", word.len()));
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// Reads a reply. `None` if it is not whole yet.
fn reply(bytes: &[u8]) -> Result<Option<Reply<'_>>, String> {
    Ok(first_reply(bytes)?.map(|(reply, _)| reply))
}

/// Reads a reply, and returns it with its length.
pub(super) fn first_reply(bytes: &[u8]) -> Result<Option<(Reply<'_>, usize)>, String> {
    let Some(line_end) = find(bytes, b"\r\n") else {
        return Ok(None);
    };
    let (line, after) = bytes.split_at(line_end);
    let line = std::str::from_utf8(line).map_err(|_| "wrong answer: not text")?;
    if let Some(error) = line.strip_prefix('-') {
        return Err(error.to_owned());
    }
    if let Some(text) = line.strip_prefix('+') {
        return Ok(Some((Reply::Done(text), line_end + 2)));
    }
    let length = line
        .strip_prefix('$')
        .ok_or("wrong answer: another kind of reply")?;
    if length == "-1" {
        return Ok(Some((Reply::Missing, line_end + 2)));
    }
    let length: u32 = length
        .parse()
        .map_err(|_| "wrong answer: a value without a length")?;
    let end = usize::try_from(length).unwrap_or(usize::MAX).saturating_add(2);
    let is_whole = after.len() >= end.saturating_add(2);
    Ok(after
        .get(2..end)
        .filter(|_| is_whole)
        .map(|value| (Reply::Value(value), line_end + end + 2)))
}

impl Reply<'_> {
    /// Checks the reply to a write.
    pub(super) fn written(self) -> Result<(), String> {
        match self {
            Self::Done("OK") => Ok(()),
            other @ (Self::Done(_) | Self::Value(_) | Self::Missing) => {
                Err(format!("wrong answer to a write: {other:?}"))
            }
        }
    }

    /// Checks the reply to a read of key `number`.
    pub(super) fn read(self, keys: &KeySpace, number: usize) -> Result<(), String> {
        match self {
            Self::Value(value) => keys.check(number, value),
            Self::Missing => Err("wrong answer: no value".to_owned()),
            other @ Self::Done(_) => Err(format!("wrong answer to a read: {other:?}")),
        }
    }
}

impl Session for RedisSession {
    async fn put(&mut self, keys: &KeySpace, number: usize, value: &[u8]) -> Result<(), String> {
        self.exchange(&[b"SET", keys.key(number).as_bytes(), value])
            .await?
            .written()
    }

    async fn get(&mut self, keys: &KeySpace, number: usize) -> Result<(), String> {
        self.exchange(&[b"GET", keys.key(number).as_bytes()])
            .await?
            .read(keys, number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_is_read_when_it_is_whole() {
        let whole = b"$7\r\na\r\nb\0\r\xff\r\n";
        for cut in 0..whole.len() {
            assert_eq!(reply(&whole[..cut]), Ok(None), "{cut}");
        }
        assert_eq!(reply(whole), Ok(Some(Reply::Value(b"a\r\nb\0\r\xff"))));
        assert_eq!(reply(b"+OK\r\n"), Ok(Some(Reply::Done("OK"))));
        assert_eq!(reply(b"$-1\r\n"), Ok(Some(Reply::Missing)));
    }

    #[test]
    fn error_and_nonsense_are_no_success() {
        let loading = reply(b"-LOADING Redis is loading the dataset in memory\r\n");
        assert!(loading.is_err_and(|error| error.starts_with("LOADING")));
        for nonsense in ["HTTP/1.1 400 Bad Request\r\n", "\r\n", "$many\r\n", ":1\r\n"] {
            assert!(reply(nonsense.as_bytes()).is_err(), "{nonsense}");
        }
    }
}
