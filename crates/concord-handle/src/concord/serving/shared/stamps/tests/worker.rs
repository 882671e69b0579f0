//! A process for the test of histories: this test program, started again. It performs one request for each line.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::backup::RestoreOptions;
use crate::concord::shared::stamps::planted::{BEHAVIOUR, Behaviour};
use crate::concord::shared::tests::config;
use crate::concord::{Concord, Get};
use crate::error::ErrorKind;

const VARIABLE: &str = "STAMPS_WORKER";
/// The test that calls [`serve_if_worker`].
const ENTRY: &str = "i6_histories_with_hits_are_linearizable_under_all_faults";

#[derive(Debug, Deserialize, Serialize)]
pub(super) enum Request {
    Get {
        key: usize,
        token: Option<String>,
    },
    Put {
        key: usize,
        value: i64,
        ttl: Option<Duration>,
    },
    /// Reads as a table does. The revision of the reply means nothing.
    GetRecord(usize),
    IsOwner,
    CreateToken,
    Revoke(String),
    Backup,
    Restore(String),
    Stop,
}

#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Reply {
    pub(super) value: Option<i64>,
    pub(super) revision: Option<u64>,
    /// The secret of a token, or the name of a backup.
    pub(super) text: String,
    pub(super) is_hit: bool,
    pub(super) is_owner: bool,
    pub(super) is_refused: bool,
}

pub(super) struct Worker {
    child: Child,
    socket: BufReader<UnixStream>,
}

impl Worker {
    /// Returns when the process has opened the directory.
    pub(super) fn start(directory: &Path, behaviour: Behaviour) -> Self {
        let (near, far) = UnixStream::pair().unwrap();
        let child = Command::new(std::env::current_exe().unwrap())
            .args([ENTRY, "--nocapture"])
            .env(VARIABLE, serde_json::to_string(&(directory, behaviour)).unwrap())
            .stdin(OwnedFd::from(far))
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let mut worker = Self {
            child,
            socket: BufReader::new(near),
        };
        worker.ask(&Request::IsOwner);
        worker
    }

    pub(super) fn ask(&mut self, request: &Request) -> Reply {
        send(self.socket.get_ref(), request);
        let mut line = String::new();
        self.socket.read_line(&mut line).unwrap();
        serde_json::from_str(&line).expect("the worker has not failed")
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn send(mut socket: &UnixStream, message: &impl Serialize) {
    let line = serde_json::to_string(message).unwrap() + "\n";
    socket.write_all(line.as_bytes()).unwrap();
}

/// Returns false at once in the process of the test. A worker serves until the test has ended.
pub(super) fn serve_if_worker() -> bool {
    let Ok(settings) = std::env::var(VARIABLE) else {
        return false;
    };
    let (directory, behaviour): (PathBuf, Behaviour) = serde_json::from_str(&settings).unwrap();
    BEHAVIOUR.set(behaviour).unwrap();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build().unwrap();
    let db = runtime
        .block_on(Concord::open(config(&directory).with_auth()))
        .unwrap();
    let socket = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned().unwrap());
    for line in BufReader::new(&socket).lines() {
        let request = serde_json::from_str(&line.unwrap()).unwrap();
        send(&socket, &runtime.block_on(perform(&db, request)));
    }
    true
}

async fn perform(db: &Concord, request: Request) -> Reply {
    let mut reply = Reply::default();
    match request {
        Request::Get { key, token: None } => return get(db, db.get(key.to_string())).await,
        Request::GetRecord(key) => return get(db, db.get(key.to_string()).only_record()).await,
        Request::Get {
            key,
            token: Some(token),
        } => return get(db, db.as_principal(&token).get(key.to_string())).await,
        Request::Put { key, value, ttl } => {
            let mut put = db.put(key.to_string(), value);
            if let Some(ttl) = ttl {
                put = put.ttl(ttl);
            }
            reply.revision = Some(put.await.unwrap().revision.get());
        }
        Request::IsOwner => reply.is_owner = !db.is_guest(),
        Request::CreateToken => {
            let token = db.create_token().role("viewer").await.unwrap();
            reply.text = token.secret.expose().to_owned();
        }
        Request::Revoke(token) => reply.revision = Some(db.revoke_token(&token).await.unwrap().get()),
        Request::Backup => reply.text = db.backups().create().await.unwrap().name.to_string(),
        Request::Restore(name) => {
            let restored = db.backups().restore(&name, RestoreOptions::default()).await;
            reply.revision = Some(restored.unwrap().revision.get());
        }
        Request::Stop => db.shutdown().await.unwrap(),
    }
    reply
}

async fn get(db: &Concord, read: Get<'_, String>) -> Reply {
    let read = read.into_future();
    let is_hit = read.answer().is_some() && db.is_guest();
    match read.await {
        Ok(found) => Reply {
            value: found.data.map(|entry| entry.to_doc().unwrap()),
            revision: Some(found.revision.get()),
            is_hit,
            ..Reply::default()
        },
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Unauthorized, "{error}");
            Reply {
                is_refused: true,
                ..Reply::default()
            }
        }
    }
}
