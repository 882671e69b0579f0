//! Clients that restore backups into the cluster while others write. A restore must take effect completely and at once, or
//! not at all (I23).
//!
//! In these runs every write sets all keys to one value, and so does every backup. The store therefore acts as one
//! register, and a restore is a write to it. A view in which the keys differ shows a partial restore.

use std::ops::ControlFlow;

use bytes::Bytes;
use concord_checks::history::{Action, Outcome};
use concord_checks::random::Random;
use concord_core::batch::{Batch, Group};
use concord_core::ids::{LogIndex, SessionId, Term, Timestamp};
use concord_core::machine::{Machine as _, Meta};
use concord_core::{
    Command, Key, Keys, Lifetime, Operation, PutItem, Rejection, Reply, RestoreId, RestoreStep, Store, Txn,
    Value,
};
use concord_raft::proposer::ProposeError;
use tokio::time::{Instant, sleep};

use super::{Client, key_bytes, replica};
use crate::checks::restores::{LIVE, PARTS, RESTORED, WHOLE};

/// The size of a piece, so small that a backup needs many entries.
const PIECE_BYTES: usize = 61;
/// The number of attempts for a step without an answer.
const ATTEMPTS: usize = 12;

/// The outcome of a step.
struct Stepped {
    /// `None`: no attempt was answered.
    reply: Option<Reply>,
    /// Whether an earlier attempt may have been applied.
    is_doubtful: bool,
}

fn put(key: impl Into<Bytes>, value: i64) -> Operation {
    Operation::Put {
        item: PutItem {
            key: Key::new(key).expect("a short key"),
            value: Value::text(value.to_string()).into(),
            lifetime: Lifetime::Forever,
        },
        return_previous: false,
    }
}

/// Sets all keys to one value, creates the key `present`, and deletes the key `absent`.
fn all_keys(value: i64, present: &str, absent: &str) -> Command {
    let mut success = vec![put(key_bytes(0), value), put(format!("{WHOLE}{present}"), value)];
    success.extend((0..PARTS).map(|part| put(format!("{WHOLE}{part}"), value)));
    success.push(Operation::Delete {
        keys: Keys::One(Key::new(format!("{WHOLE}{absent}")).expect("a short key")),
        return_previous: false,
    });
    Command::Txn(Txn {
        compares: Vec::new(),
        success,
        failure: Vec::new(),
        extension: None,
    })
}

/// Returns a write for these runs.
pub(crate) fn write(value: i64) -> Command {
    all_keys(value, LIVE, RESTORED)
}

/// Returns a store after these commands.
pub(crate) fn store_after(commands: &[Command]) -> Store {
    let mut store = Store::empty();
    let group = |requests: Vec<Bytes>| Group {
        session: SessionId::new(1),
        opens: requests.is_empty(),
        acked_below: 1,
        first_sequence: 1,
        requests,
    };
    let batch = Batch {
        proposed_at: Timestamp::new(1),
        groups: vec![
            group(Vec::new()),
            group(commands.iter().map(Command::to_bytes).collect()),
        ],
    };
    let meta = Meta {
        index: LogIndex::new(1),
        term: Term::new(1),
    };
    store.apply(meta, &batch);
    store
}

/// Returns the pieces of a backup in which all keys have this value.
fn pieces(value: i64) -> Vec<RestoreStep> {
    let store = store_after(&[all_keys(value, RESTORED, LIVE)]);
    let mut pieces = Vec::new();
    for mut chunk in Store::snapshot(&store.view()) {
        while !chunk.is_empty() {
            let bytes = chunk.split_to(chunk.len().min(PIECE_BYTES));
            pieces.push(RestoreStep::Piece {
                number: pieces.len() as u64,
                ends_chunk: chunk.is_empty(),
                bytes,
            });
        }
    }
    pieces
}

impl Client {
    /// Runs one client that restores backups, until its node stops or all clients are stopped.
    pub(super) async fn run_restorer(self, mut random: Random) {
        while !self.are_stopped() {
            sleep(random.millis(0..1_500)).await;
            if self.restore(&mut random).await.is_break() {
                return;
            }
        }
    }

    async fn restore(&self, random: &mut Random) -> ControlFlow<()> {
        let value = self.new_value();
        let restore = RestoreId::new(u128::from(random.bits()) << 64 | u128::from(random.bits()));
        let pieces = pieces(value);
        // Some clients abandon the restore, at any piece. A stopped node has the same effect.
        let abandons_at = random.chance(40).then(|| random.index(pieces.len() + 1));
        let begin = RestoreStep::Begin { keep_policy: false };
        for (number, step) in [begin].into_iter().chain(pieces).enumerate() {
            let stepped = self.step(restore, step).await?;
            match stepped.reply {
                Some(Reply::Restoring { .. }) => {}
                None | Some(Reply::Rejected(Rejection::RestoreNotFound)) => {
                    self.trace.mark("restore replaced by another");
                    return ControlFlow::Continue(());
                }
                Some(other) => panic!("an intact backup got the answer {other:?}"),
            }
            if abandons_at == Some(number) {
                self.trace.mark("restore abandoned");
                if random.chance(30) {
                    self.step(restore, RestoreStep::Abort).await?;
                }
                return ControlFlow::Continue(());
            }
            sleep(random.millis(0..20)).await;
        }
        self.commit(restore, value).await
    }

    /// Commits a restore. Only from here on may a view show it, so the history contains it from here on.
    async fn commit(&self, restore: RestoreId, value: i64) -> ControlFlow<()> {
        let ticket = self.history.begin(self.seat, 0, Action::Put { value });
        let mut is_doubtful = false;
        loop {
            let stepped = self.step(restore, RestoreStep::Commit).await?;
            is_doubtful |= stepped.is_doubtful;
            match stepped.reply {
                Some(Reply::Restoring { .. }) => {}
                Some(Reply::Restored { revision }) => {
                    self.trace.mark("restored");
                    self.history.end(ticket, Outcome::Stored, Some(revision.get()));
                    return ControlFlow::Continue(());
                }
                // Without an answer, the commit may have been applied, or may still be.
                None | Some(Reply::Rejected(_)) if is_doubtful => {
                    self.trace.mark("restore unknown");
                    return ControlFlow::Continue(());
                }
                None | Some(Reply::Rejected(_)) => {
                    self.history.end(ticket, Outcome::Never, None);
                    return ControlFlow::Continue(());
                }
                Some(other) => panic!("a commit got the answer {other:?}"),
            }
        }
    }

    /// Sends one step to the replica: a restore of the handle reads a real file. Every step can be repeated.
    async fn step(&self, restore: RestoreId, step: RestoreStep) -> ControlFlow<(), Stepped> {
        let request = Command::Restore { restore, step }.to_bytes();
        let mut is_doubtful = false;
        for _ in 0..ATTEMPTS {
            let deadline = Instant::now() + self.workload.patience;
            match replica(&self.local).propose(request.clone(), deadline).await {
                Ok(reply) => {
                    let reply = Some(reply);
                    return ControlFlow::Continue(Stepped { reply, is_doubtful });
                }
                Err(ProposeError::ShuttingDown) => return ControlFlow::Break(()),
                Err(ProposeError::OutcomeUnknown { .. }) => is_doubtful = true,
                Err(_) => {}
            }
            if self.are_stopped() {
                break;
            }
        }
        let reply = None;
        ControlFlow::Continue(Stepped { reply, is_doubtful })
    }
}
