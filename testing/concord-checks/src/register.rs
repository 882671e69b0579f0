//! Requests for one key that holds a number: as the history has them, and as commands of the store.

use concord_core::{Command, Condition, Key, Lifetime, Record, Rejection, Reply, StoredRecord, Value};

use crate::history::{Action, Outcome};
use crate::model::number;

/// Returns the number in a record.
///
/// # Panics
///
/// If the record has another value.
pub fn number_of(record: &Record) -> i64 {
    number(&record.value).expect("the workload stores only numbers")
}

/// Returns the command for a write.
///
/// # Panics
///
/// If the action is a read.
pub fn command(action: Action, key: Key) -> Command {
    match action {
        Action::Put { value } => Command::Put {
            key,
            value: Value::text(value.to_string()).into(),
            lifetime: Lifetime::Forever,
            condition: None,
            return_previous: false,
        },
        Action::Delete => Command::Delete {
            key,
            condition: None,
            return_previous: false,
        },
        Action::Increment { delta } => Command::Increment {
            key,
            delta,
            ttl: None,
        },
        Action::PutIf { value, expected } => Command::Put {
            key,
            value: Value::text(value.to_string()).into(),
            lifetime: Lifetime::Forever,
            condition: Some(match expected {
                None => Condition::Absent,
                Some(number) => Condition::ValueIs(Value::text(number.to_string())),
            }),
            return_previous: false,
        },
        Action::Get => unreachable!("a get is not a write"),
    }
}

/// Returns the outcome of a write, and the revision in its reply.
///
/// # Panics
///
/// If the reply belongs to another request, or rejects a valid one.
pub fn outcome(reply: &Reply) -> (Outcome, Option<u64>) {
    match reply {
        Reply::Written { revision, .. } | Reply::Txn { revision, .. } => {
            (Outcome::Stored, Some(revision.get()))
        }
        Reply::Deleted {
            revision, existed, ..
        } => (Outcome::Deleted { existed: *existed }, Some(revision.get())),
        Reply::Incremented { revision, value } => (Outcome::Number(*value), Some(revision.get())),
        Reply::Rejected(Rejection::ConditionFailed { current }) => {
            let current = current.as_deref().cloned().map(StoredRecord::unpack);
            let current = current.transpose().expect("no value is damaged here");
            (Outcome::Unmet(current.as_ref().map(number_of)), None)
        }
        Reply::Rejected(rejection) => {
            panic!("the workload sends only valid requests, but one was rejected: {rejection}")
        }
        Reply::Touched { .. }
        | Reply::Restoring { .. }
        | Reply::RestoreFailed { .. }
        | Reply::Restored { .. }
        | Reply::Compacted { .. }
        | Reply::Configured { .. }
        | Reply::IndexChanged { .. }
        | Reply::SubscriptionChanged { .. }
        | Reply::PolicyEdited { .. }
        | Reply::WrittenMany { .. }
        | Reply::DeletedMany { .. }
        | Reply::TouchedMany { .. }
        | Reply::LeaseGranted { .. }
        | Reply::LeaseKept { .. }
        | Reply::DeletedWhere { .. }
        | Reply::Undone { .. }
        | Reply::LeaseRevoked { .. } => {
            panic!("the answer belongs to another request: {reply:?}")
        }
    }
}
