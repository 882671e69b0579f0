//! A node that reports itself as ready can be used at once.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use crate::process::{Cluster, PATIENCE, free_address};

const TOKEN: &str = "sk_concord_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// Returns whether a request with the token succeeds.
fn succeeds(address: SocketAddr, path: &str) -> bool {
    let Ok(mut stream) = TcpStream::connect(address) else {
        return false;
    };
    let token = match path {
        "/ready" => String::new(),
        _ => format!("authorization: Bearer {TOKEN}\r\n"),
    };
    write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\n{token}\r\n").unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).is_ok() && status.ends_with(b"200")
}

#[test]
fn a_ready_node_knows_its_first_token_and_serves_on_all_ports() {
    for _ in 0..3 {
        let (mut cluster, etcd) = (Cluster::of(1), free_address());
        let node = cluster.node(1);
        let mut command = node.command();
        command.args(["--etcd", &etcd.to_string()]);
        command
            .env("CONCORD_AUTH_MODE", "on")
            .env("CONCORD_ROOT_TOKEN", TOKEN);
        node.start_as(command);
        // Asks without a pause, because the last steps of a start take only milliseconds.
        let began = Instant::now();
        while !succeeds(node.http, "/ready") {
            assert!(began.elapsed() < PATIENCE, "the node is not ready");
            std::thread::yield_now();
        }
        assert!(TcpStream::connect(etcd).is_ok(), "the etcd port is closed");
        assert!(succeeds(node.http, "/api/v1/kv"), "the token is refused");
    }
}
