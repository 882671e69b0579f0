//! Sends requests to the KV service and compares the answers with those of etcd 3.5, which `testdata/kv-answers.txt`
//! contains.
//!
//! If `ETCD_BIN` names an etcd program, its answers are compared, too. `CONCORD_RECORD` replaces the file by them, for
//! example after adding requests:
//!
//! ```sh
//! ETCD_BIN=etcd CONCORD_RECORD=1 cargo xtask test etcd kv_answers::
//! ```

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::{env, fs, thread};

use bytes::{Buf as _, BufMut as _};
use concord_etcd::Etcd;
use concord_kv::{Concord, Config};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, Value};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

/// Sends and receives messages that are described only at run time.
struct Messages(MessageDescriptor);

impl Codec for Messages {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self(self.0.clone())
    }

    fn decoder(&mut self) -> Self {
        Self(self.0.clone())
    }
}

impl Encoder for Messages {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&message.encode_to_vec());
        Ok(())
    }
}

impl Decoder for Messages {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let bytes = from.copy_to_bytes(from.remaining());
        let message = DynamicMessage::decode(self.0.clone(), bytes);
        message
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

struct Client {
    pool: DescriptorPool,
    channel: Grpc<Channel>,
}

impl Client {
    async fn connect(address: &str) -> Self {
        let descriptor = include_bytes!("../src/pb/descriptor.bin");
        let channel = Endpoint::from_shared(format!("http://{address}")).expect("an address");
        Self {
            pool: DescriptorPool::decode(&descriptor[..]).expect("the descriptor is valid"),
            channel: Grpc::new(channel.connect().await.expect("a connection")),
        }
    }

    /// Sends a request in the text format, with the name of its method in front, and returns the answer.
    async fn ask(&mut self, request: &str) -> String {
        let (method, message) = request.split_once(' ').unwrap_or((request, ""));
        let services = self.pool.services();
        let mut methods = services.flat_map(|service| service.methods().collect::<Vec<_>>());
        let method = methods.find(|found| found.name() == method).expect("a method");
        let message = DynamicMessage::parse_text_format(method.input(), message).expect(request);
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        self.channel.ready().await.expect("a connection");
        let path = path.parse().expect("a path");
        let answer = self
            .channel
            .unary(Request::new(message), path, Messages(method.output()))
            .await;
        match answer {
            Ok(answer) => {
                let mut answer = answer.into_inner();
                keep_revision(&mut answer);
                format!("< {answer}").trim_end().to_owned()
            }
            Err(refused) => format!("! {:?} {}", refused.code(), refused.message()),
        }
    }
}

/// Removes the ids and the term from the header of an answer.
fn keep_revision(answer: &mut DynamicMessage) {
    let header = answer.get_field_by_name_mut("header");
    let header = header
        .and_then(Value::as_message_mut)
        .expect("each answer has a header");
    for name in ["cluster_id", "member_id", "raft_term"] {
        let number = header.get_field_by_name(name).and_then(|value| value.as_u64());
        assert_ne!(number, Some(0), "{name}");
        header.clear_field_by_name(name);
    }
}

/// An etcd that runs until this is dropped.
struct Etcd35 {
    process: Child,
    address: String,
    _data: tempfile::TempDir,
}

impl Etcd35 {
    fn start(program: &OsStr) -> Self {
        let data = tempfile::tempdir().expect("a directory");
        let free = "http://127.0.0.1:0";
        let mut process = Command::new(program)
            .arg("--data-dir")
            .arg(data.path())
            .args(["--listen-client-urls", free, "--advertise-client-urls", free])
            .args(["--listen-peer-urls", free, "--initial-advertise-peer-urls", free])
            .args(["--initial-cluster", &format!("default={free}")])
            .stderr(Stdio::piped())
            .spawn()
            .expect("ETCD_BIN names a program");
        let log = BufReader::new(process.stderr.take().expect("the log is piped"));
        let mut lines = log.lines().map_while(Result::ok);
        let address = lines
            .find_map(|line| address_in(&line))
            .expect("etcd serves clients");
        // It would wait if nothing read its log.
        thread::spawn(move || lines.for_each(drop));
        Self {
            process,
            address,
            _data: data,
        }
    }
}

impl Drop for Etcd35 {
    fn drop(&mut self) {
        self.process.kill().expect("etcd still runs");
        self.process.wait().expect("etcd ends");
    }
}

/// Returns the address that etcd serves, if this line of its log has it.
fn address_in(line: &str) -> Option<String> {
    let (_, address) = line
        .contains("this is strongly discouraged")
        .then(|| line.split_once("127.0.0.1:"))??;
    let port: String = address.chars().take_while(char::is_ascii_digit).collect();
    Some(format!("127.0.0.1:{port}"))
}

/// Returns the requests in `recorded` with the answers of a server without keys.
async fn answers(address: &str, recorded: &str) -> String {
    let mut client = Client::connect(address).await;
    client.ask("LeaseGrant ID:7 TTL:600").await;
    let mut found = String::new();
    for line in recorded.lines().filter(|line| !line.starts_with(['<', '!'])) {
        found.push_str(line);
        found.push('\n');
        if let Some(request) = line.strip_prefix("> ") {
            found.push_str(&client.ask(request).await);
            found.push('\n');
        }
    }
    found
}

fn compare(found: &str, recorded: &str) {
    assert_eq!(found.lines().count(), recorded.lines().count());
    let mut request = "";
    for (found, recorded) in found.lines().zip(recorded.lines()) {
        assert_eq!(found, recorded, "{request}");
        request = found;
    }
}

#[tokio::test]
async fn the_answers_are_those_of_etcd() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/kv-answers.txt");
    let recorded = fs::read_to_string(&file).expect("the file is readable");
    if let Some(program) = env::var_os("ETCD_BIN") {
        let etcd = Etcd35::start(&program);
        let found = answers(&etcd.address, &recorded).await;
        if env::var_os("CONCORD_RECORD").is_some() {
            fs::write(&file, &found).expect("the file is writable");
            return;
        }
        compare(&found, &recorded);
    }
    let db = Concord::open(Config::temporary().interface(Etcd::at("127.0.0.1:0"))).await;
    let db = db.expect("a node starts");
    let address = db.etcd_address().expect("the interface listens");
    compare(&answers(&address.to_string(), &recorded).await, &recorded);
    db.shutdown().await.expect("the node stops");
}

#[tokio::test]
async fn a_large_answer_arrives_whole() {
    let db = Concord::open(Config::temporary().interface(Etcd::at("127.0.0.1:0"))).await;
    let db = db.expect("a node starts");
    let address = db.etcd_address().expect("the interface listens");
    let mut client = Client::connect(&address.to_string()).await;
    let value = "0123456789".repeat(100_000);
    client.ask(&format!("Put key:\"large\" value:\"{value}\"")).await;
    let expected = format!(
        "< header{{revision:2}},kvs:[{{key:\"large\",create_revision:2,mod_revision:2,version:1,value:\"{value}\"}}],count:1"
    );
    assert!(client.ask("Range key:\"large\"").await == expected);
    db.shutdown().await.expect("the node stops");
}
