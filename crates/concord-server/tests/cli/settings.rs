//! `cluster settings set` beside other changes, and through a proxy without `PATCH`.

use std::net::SocketAddr;
use std::process::{Output, Stdio};

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{fails, ok, stderr};
use crate::process::{Cluster, Node, concord};

const SET: [&str; 3] = ["cluster", "settings", "set"];

fn settings(node: &Node) -> Value {
    serde_json::from_str(&ok(node, &["cluster", "settings", "--output", "json"])).unwrap()
}

/// Returns the address of a proxy that calls `intercept` with the start of each piece of a request. If that returns an
/// answer, the proxy sends it and closes the connection.
async fn proxy(
    node: &Node,
    intercept: impl Fn(&[u8]) -> Option<String> + Clone + Send + 'static,
) -> SocketAddr {
    let target = node.http;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let intercept = intercept.clone();
            tokio::spawn(async move {
                let mut far = TcpStream::connect(target).await?;
                let (mut request, mut answer) = ([0; 4096], [0; 4096]);
                loop {
                    tokio::select! {
                        read = near.read(&mut request) => {
                            let piece = request.get(..read?).unwrap();
                            if piece.is_empty() {
                                return Ok(());
                            }
                            if let Some(answer) = intercept(piece) {
                                near.write_all(answer.as_bytes()).await?;
                                near.shutdown().await?;
                                return near.read_to_end(&mut Vec::new()).await.map(drop);
                            }
                            far.write_all(piece).await?;
                        }
                        read = far.read(&mut answer) => match read? {
                            0 => return Ok(()),
                            read => near.write_all(answer.get(..read).unwrap()).await?,
                        },
                    }
                }
            });
        }
    });
    address
}

fn try_set_at(address: SocketAddr, words: &[&str]) -> Output {
    let mut command = concord();
    command.args(["--endpoints", &address.to_string()]).args(SET);
    command.args(words).stdin(Stdio::null()).output().unwrap()
}

fn set_at(address: SocketAddr, words: &[&str]) {
    let output = try_set_at(address, words);
    assert!(output.status.success(), "{}", stderr(&output));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_one_setting_does_not_undo_a_concurrent_change_of_another() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let direct = node.http;
    let late = proxy(node, move |request| {
        if request.starts_with(b"PUT ") || request.starts_with(b"PATCH ") {
            set_at(direct, &["--keep", "24h"]);
        }
        None
    });
    set_at(late.await, &["--value-bytes-max", "1000"]);
    let after = settings(node);
    assert_eq!(after["value_bytes_max"], 1000);
    assert_eq!(after["compaction"]["keep_ms"], 86_400_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_without_patch_changes_no_setting() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let before = settings(node);
    let way = proxy(node, |request| {
        let answer = "HTTP/1.1 405 \r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
        request.starts_with(b"PATCH ").then(|| answer.to_owned())
    });
    let output = try_set_at(way.await, &["--keep", "none"]);
    assert!(!output.status.success());
    assert!(
        stderr(&output).contains("a proxy must allow the method"),
        "{}",
        stderr(&output)
    );
    assert_eq!(settings(node), before);
}

#[tokio::test]
async fn a_change_of_settings_with_an_idempotency_key_applies_once() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let with_key = |keep| [&SET[..], &["--keep", keep, "--idempotency-key", "once"]].concat();
    ok(node, &with_key("2h"));
    set_at(node.http, &["--keep", "3h", "--keep-bytes", "none"]);
    ok(node, &with_key("2h"));
    fails(node, &with_key("4h"), 4, "idempotency_conflict");
    assert_eq!(settings(node)["compaction"]["keep_ms"], 10_800_000);
}
