//! Generated configuration files, and generated requests to a node.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use concord_checks::fuzz::{Fuzz, Measure};
use concord_cli::Loader;

use crate::api_suite::cluster::Cluster;

const MEASURE: Measure = |attempt| allocation_counter::measure(attempt).bytes_max;
const MEMORY_MAX: u64 = 8 << 20;
/// How long a node may take for an answer.
const PATIENCE: Duration = Duration::from_secs(20);

#[test]
fn any_configuration_file_is_loaded_or_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("concord.toml");
    let file = File::create(&path).unwrap();
    let files = [
        "data_dir = \"data\"\nnode_id = 3\nrequest_timeout = \"5s\"\n[http]\nlisten = \"127.0.0.1:4000\"\n",
        "[peers]\nlisten = \"10.0.0.1:4100\"\nseeds = [\"10.0.0.1:4100\", \"10.0.0.2:4100\"]\nsecret = \"0123456789abcdef\"\n",
        "[log]\nsegment_bytes = \"64MiB\"\n[snapshot]\nafter_entries = 1_000\n[timing]\nheartbeat = \"100ms\"\n",
        "[traces]\nexporter = \"stdout\"\nsample = 0.01\n[logging]\nfilter = \"info\"\n[audit]\nenabled = true\n",
    ];
    let words = [
        "= ",
        "[[",
        "]",
        "\"",
        "'''",
        "0x",
        "1e999",
        "inf",
        "KiB",
        "-1",
        "true",
        "1979-05-27",
        "\\u0000",
        "profile",
    ];
    Fuzz::new("configuration files", files)
        .words(words)
        .memory(MEMORY_MAX, MEASURE)
        .run(|input| {
            // In place, because some file systems write a file to the disk at once if it was emptied first.
            file.write_all_at(input, 0).unwrap();
            file.set_len(input.len() as u64).unwrap();
            match Loader::new().file(&path).check() {
                Ok(_) => true,
                Err(errors) => {
                    assert!(errors.iter().all(|error| !error.to_string().is_empty()));
                    false
                }
            }
        });
}

/// The first line of a request is the method and the path, the rest is the body.
const REQUESTS: [&str; 18] = [
    "PUT /api/v1/kv/a%2Fb?absent&return_previous\n{\"value\": {\"n\": [1, 2.5, null]}, \"ttl\": \"1h30m\"}",
    "GET /api/v1/kv/a%2Fb?consistency=eventual&min_revision=1&with_ttl\n",
    "GET /api/v1/kv?prefix=a&limit=10&order=desc&keys_only\n",
    "POST /api/v1/kv/a/increment\n{\"delta\": -5, \"ttl\": 30}",
    "POST /api/v1/kv/bulk\n{\"operations\": [{\"key\": \"a\", \"value\": \"AAE=\", \"format\": \"binary\"}]}",
    "POST /api/v1/txn\n{\"compare\": [{\"key\": \"a\", \"version\": 1, \"op\": \">\"}], \"success\": [{\"put\": {\"key\": \"b\", \"value\": 1}}], \"failure\": [{\"get\": {\"prefix\": \"\"}}]}",
    "POST /api/v1/query\n{\"where\": \"value.n > 1\", \"order_by\": \"$.n\", \"limit\": 5, \"select\": {\"n\": \"value.n\"}}",
    "POST /api/v1/leases\n{\"ttl\": \"30s\", \"id\": 7}",
    "GET /api/v1/leases?limit=5&after=1\n",
    "POST /api/v1/indexes\n{\"name\": \"n\", \"extractor\": \"$.n[*]\", \"prefix\": \"a\", \"unique\": false}",
    "GET /api/v1/indexes/n/lookup?value=1&limit=3\n",
    "POST /api/v1/subscriptions\n{\"name\": \"s\", \"glob\": \"a*\", \"where\": \"value.n > 1\"}",
    "POST /api/v1/subscriptions/s/ack\n{\"revision\": 2}",
    "GET /api/v1/kv/a/history?limit=2&order=asc&after=1\n",
    "POST /api/v1/kv/bulk/touch\n{\"operations\": [{\"key\": \"a\", \"ttl\": \"2m\"}]}",
    "POST /api/v1/kv/bulk/get?revision=2\n{\"keys\": [\"a\", \"b\"]}",
    "PUT /api/v1/services/web/instances/one\n{\"value\": {\"port\": 80}, \"ttl\": \"10s\"}",
    "DELETE /api/v1/kv/b?return_previous\n",
];
const WORDS: [&str; 12] = [
    "&",
    "=",
    "%00",
    "\"key\": ",
    "\"\\ud800\"",
    "{",
    "}",
    "[",
    ", ",
    "1e400",
    "18446744073709551616",
    "null",
];
/// After so many requests, a new node begins. Otherwise its data would grow without a limit.
const REQUESTS_OF_A_NODE: u64 = 20_000;

#[test]
fn any_request_is_answered() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let mut cluster = runtime.block_on(Cluster::start(1));
    let (mut connection, mut sent) = (connect(&cluster), 0_u64);
    Fuzz::new("requests over HTTP", REQUESTS)
        .words(WORDS)
        .run(|input| {
            sent += 1;
            if sent.is_multiple_of(REQUESTS_OF_A_NODE) {
                let old = std::mem::replace(&mut cluster, runtime.block_on(Cluster::start(1)));
                connection = connect(&cluster);
                runtime.block_on(old.stop());
            }
            let request = http(input);
            // A node may close a connection after an error.
            let mut status = ask(&mut connection, &request);
            if status.is_none() {
                connection = connect(&cluster);
                status = ask(&mut connection, &request);
            }
            let status = status.expect("the node answers on a new connection");
            assert_ne!(status, 500, "a fault of the node");
            (200..300).contains(&status)
        });
    runtime.block_on(cluster.stop());
}

fn connect(cluster: &Cluster) -> BufReader<TcpStream> {
    let address: SocketAddr = cluster.url(0).trim_start_matches("http://").parse().unwrap();
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_nodelay(true).unwrap();
    BufReader::new(stream)
}

/// Returns a request with a valid head: other tests send invalid ones.
fn http(input: &[u8]) -> Vec<u8> {
    let end = input
        .iter()
        .position(|byte| *byte == b'\n')
        .unwrap_or(input.len());
    let (line, body) = input.split_at(end);
    let body = body.get(1..).unwrap_or_default();
    let (method, path) = match line.iter().position(|byte| *byte == b' ') {
        Some(space) => line.split_at(space),
        None => (&b"GET"[..], line),
    };
    let method = match method {
        b"PUT" | b"POST" | b"DELETE" => str::from_utf8(method).unwrap(),
        _ => "GET",
    };
    let mut target = String::from("/");
    for byte in path.iter().skip_while(|byte| b" /".contains(byte)).take(4_000) {
        match byte {
            b'!' | b'$'..=b';' | b'=' | b'?'..=b'Z' | b'_' | b'a'..=b'z' | b'~' => {
                target.push(char::from(*byte))
            }
            _ => target.push_str(&format!("%{byte:02X}")),
        }
    }
    let length = body.len();
    let head = format!(
        "{method} {target} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n"
    );
    [head.as_bytes(), body].concat()
}

/// Sends a request and reads the answer. `None`: the connection was closed before an answer.
fn ask(connection: &mut BufReader<TcpStream>, request: &[u8]) -> Option<u16> {
    connection.get_mut().write_all(request).ok()?;
    let mut line = String::new();
    let mut next = |line: &mut String| {
        line.clear();
        match connection.read_line(line) {
            Ok(0) => None,
            Ok(_) => Some(()),
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => None,
            Err(error) => panic!("no answer within {PATIENCE:?}: {error}"),
        }
    };
    next(&mut line)?;
    let status = line.split(' ').nth(1)?.parse().unwrap();
    let mut length = 0;
    while line != "\r\n" {
        next(&mut line)?;
        if let Some((name, value)) = line.split_once(':')
            && name.eq_ignore_ascii_case("content-length")
        {
            length = value.trim().parse().unwrap();
        }
    }
    let mut body = vec![0; length];
    connection.read_exact(&mut body).ok()?;
    Some(status)
}
