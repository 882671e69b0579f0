//! HTTP/2 by hand, for requests that a library would not send: streams without a message, or without an end.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
/// The flag that ends a request, and the one that answers a ping.
const END: u8 = 1;
const END_HEADERS: u8 = 4;
/// The header `:status: 200`, compressed.
const STATUS_200: u8 = 0x88;

pub(super) struct Connection {
    socket: TcpStream,
    /// The frames that are not sent yet.
    output: Vec<u8>,
    streams: u32,
    /// The token of the requests.
    pub(super) token: &'static str,
}

impl Connection {
    pub(super) async fn open(address: SocketAddr) -> Self {
        let mut connection = Self {
            socket: TcpStream::connect(address).await.unwrap(),
            output: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            streams: 0,
            token: "",
        };
        connection.frame(SETTINGS, 0, 0, &[]);
        connection.send().await.unwrap();
        connection
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: u32, content: &[u8]) {
        let length = u32::try_from(content.len()).unwrap().to_be_bytes();
        let parts: [&[u8]; 4] = [&length[1..], &[kind, flags], &stream.to_be_bytes(), content];
        self.output.extend(parts.concat());
    }

    /// Adds the head of a request, and returns its stream. The body of a `POST` never begins.
    pub(super) fn request(&mut self, method: &str, path: &str) -> u32 {
        let mut block = Vec::new();
        for (name, value) in [
            (":method", method),
            (":scheme", "http"),
            (":authority", "localhost"),
            (":path", path),
            ("content-type", "application/grpc"),
            ("token", self.token),
        ] {
            block.push(0);
            for text in [name, value] {
                block.push(u8::try_from(text.len()).unwrap());
                block.extend_from_slice(text.as_bytes());
            }
        }
        let stream = 2 * self.streams + 1;
        self.streams += 1;
        let end = if method == "POST" { 0 } else { END };
        self.frame(HEADERS, END_HEADERS | end, stream, &block);
        stream
    }

    pub(super) async fn send(&mut self) -> io::Result<()> {
        self.socket.write_all(&std::mem::take(&mut self.output)).await
    }

    /// Returns the stream of the next answer, and whether its status is 200. Fails if the connection is closed.
    pub(super) async fn answer(&mut self) -> io::Result<(u32, bool)> {
        loop {
            self.send().await?;
            let mut head = [0; 9];
            self.socket.read_exact(&mut head).await?;
            let [l0, l1, l2, kind, flags, stream @ ..] = head;
            let mut content = vec![0; u32::from_be_bytes([0, l0, l1, l2]) as usize];
            self.socket.read_exact(&mut content).await?;
            match kind {
                HEADERS => return Ok((u32::from_be_bytes(stream), content[0] == STATUS_200)),
                PING if flags & END == 0 => self.frame(PING, END, 0, &content),
                _ => {}
            }
        }
    }
}
