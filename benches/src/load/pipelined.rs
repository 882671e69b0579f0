//! Loads Redis as a multiplexing client does: the commands of all callers are in flight on one connection.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

use super::driver::{Driver, Session};
use super::http::endpoint_of;
use super::keys::KeySpace;
use super::redis::{Reply, encode, first_reply};
use super::wire::connect;

/// The commands that wait to be sent, at most.
const QUEUED_MAX: usize = 4_096;
/// The room for replies that one read of the socket has.
const READ_BYTES: usize = 16 << 10;

type Command = (Vec<u8>, oneshot::Sender<Bytes>);

/// One connection to Redis. Clones share it.
#[derive(Clone, Debug)]
pub struct Pipelined(mpsc::Sender<Command>);

impl Pipelined {
    /// Connects to the first of these `host:port`s.
    ///
    /// # Errors
    ///
    /// Why there is no connection.
    pub async fn connect(endpoints: &[String]) -> Result<Self, String> {
        let stream = connect(endpoint_of(endpoints, 0)?).await?;
        let (commands, queue) = mpsc::channel(QUEUED_MAX);
        tokio::spawn(carry(stream, queue));
        Ok(Self(commands))
    }

    async fn exchange(
        &self,
        words: &[&[u8]],
        check: impl FnOnce(Reply<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        const ENDED: &str = "the connection has ended, or Redis has reported an error";
        let mut command = Vec::with_capacity(words.iter().map(|word| word.len() + 16).sum());
        encode(words, &mut command);
        let (caller, answer) = oneshot::channel();
        self.0.send((command, caller)).await.map_err(|_| ENDED)?;
        let answer = answer.await.map_err(|_| ENDED)?;
        check(first_reply(&answer)?.ok_or(ENDED)?.0)
    }
}

/// Sends all commands that wait in one write, and hands out the replies. The first failure ends all calls.
async fn carry(mut stream: TcpStream, mut queue: mpsc::Receiver<Command>) -> Option<()> {
    let (mut commands, mut callers) = (Vec::new(), VecDeque::<oneshot::Sender<Bytes>>::new());
    let (mut sent, mut received) = (Vec::new(), BytesMut::new());
    loop {
        received.reserve(READ_BYTES);
        tokio::select! {
            biased; // replies first: their callers add more commands
            read = stream.read_buf(&mut received) => {
                read.ok().filter(|&count| count > 0)?;
                while let Some((_, length)) = first_reply(&received).ok()? {
                    let _ = callers.pop_front()?.send(received.split_to(length).freeze());
                }
                tokio::task::yield_now().await;
            }
            count = queue.recv_many(&mut commands, QUEUED_MAX) => {
                (count > 0).then_some(())?;
                sent.clear();
                for (command, caller) in commands.drain(..) {
                    sent.extend_from_slice(&command);
                    callers.push_back(caller);
                }
                stream.write_all(&sent).await.ok()?;
            }
        }
    }
}

impl Driver for Pipelined {
    type Session = Self;

    async fn session(&self, _: usize) -> Result<Self, String> {
        Ok(self.clone())
    }
}

impl Session for Pipelined {
    async fn put(&mut self, keys: &KeySpace, number: usize, value: &[u8]) -> Result<(), String> {
        self.exchange(&[b"SET", keys.key(number).as_bytes(), value], |reply| {
            reply.written()
        })
        .await
    }

    async fn get(&mut self, keys: &KeySpace, number: usize) -> Result<(), String> {
        self.exchange(&[b"GET", keys.key(number).as_bytes()], |reply| {
            reply.read(keys, number)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn each_caller_gets_its_own_reply() {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let redis = Pipelined::connect(&[socket.local_addr().unwrap().to_string()])
            .await
            .unwrap();
        let server = async {
            let (mut stream, _) = socket.accept().await.unwrap();
            let mut commands = [0; 3 * b"*1\r\n$1\r\na\r\n".len()];
            stream.read_exact(&mut commands).await.unwrap();
            stream.write_all(b"+OK\r\n$-1\r\n-ERR no\r\n").await.unwrap();
            stream
        };
        let call = || redis.exchange(&[b"a"], |reply| reply.written());
        let (_stream, (first, second, third)) =
            tokio::join!(server, futures::future::join3(call(), call(), call()));
        assert_eq!(first, Ok(()));
        assert!(second.unwrap_err().contains("Missing"));
        assert!(third.unwrap_err().contains("error"));
    }
}
