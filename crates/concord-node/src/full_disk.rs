//! Selects the commands that a node with a full disk accepts.
//!
//! The space that is left for the log is a reserve. Commands that free space may always use it. Renewals and logins may
//! use it at a limited rate: without them, all locks would end, and no user could delete anything.

use concord_core::{Command, Lifetime, Operation, RestoreStep, Txn};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::{Error, ErrorKind};

/// The renewals that a node with a full disk accepts at any rate. They take a few MiB of the log.
const RENEWALS_MAX: u64 = 50_000;
/// The same for logins, which are larger.
const LOGINS_MAX: u64 = 5_000;

/// What a command does with the space on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    /// It deletes data, or allows it to be deleted earlier.
    Frees,
    /// It keeps a lease or a key alive.
    Renews,
    /// It stores a login, or another record that the node keeps beside the policy.
    LogsIn,
    /// It adds data.
    Adds,
}

/// The renewals and logins that may still use the reserve. They are counted apart, so that renewals block no login.
#[derive(Debug)]
pub(crate) struct Reserve {
    renewals: Mutex<Allowance>,
    logins: Mutex<Allowance>,
}

/// A token bucket that gains one request a second.
#[derive(Debug)]
struct Allowance {
    left: u64,
    most: u64,
    filled_at: Instant,
}

impl Allowance {
    fn new(most: u64) -> Mutex<Self> {
        Mutex::new(Self {
            left: most,
            most,
            filled_at: Instant::now(),
        })
    }

    fn take(&mut self) -> bool {
        let seconds = self.filled_at.elapsed().as_secs();
        self.filled_at += std::time::Duration::from_secs(seconds);
        self.left = self.left.saturating_add(seconds).min(self.most);
        self.left
            .checked_sub(1)
            .inspect(|left| self.left = *left)
            .is_some()
    }
}

impl Reserve {
    pub(crate) fn new() -> Self {
        Self {
            renewals: Allowance::new(RENEWALS_MAX),
            logins: Allowance::new(LOGINS_MAX),
        }
    }

    /// Checks that a command may use the reserve of a full disk, and counts it.
    pub(crate) fn admit(&self, command: &Command) -> Result<(), Error> {
        let (message, reason) = match use_of(command) {
            Use::Frees => return Ok(()),
            Use::Renews if self.renewals.lock().take() => return Ok(()),
            Use::LogsIn if self.logins.lock().take() => return Ok(()),
            Use::Renews | Use::LogsIn => (
                "the disk of this node is full, and its reserve for renewals and logins is used up: use another node",
                "disk_reserve",
            ),
            Use::Adds => (
                "the disk of this node is full: it accepts no new data, only deletes, compaction, renewals and logins",
                "disk_full",
            ),
        };
        Err(Error::new(ErrorKind::Overloaded, message).with("reason", reason.to_owned()))
    }
}

fn use_of(command: &Command) -> Use {
    match command {
        Command::Idempotent { command, .. } | Command::Guarded { command, .. } => use_of(command),
        Command::Delete { .. }
        | Command::DeleteMany { .. }
        | Command::DeleteWhere { .. }
        | Command::LeaseRevoke { .. }
        | Command::DropIndex { .. }
        | Command::DeleteSubscription { .. }
        | Command::Compact { .. }
        | Command::Configure(_)
        // Aborting a restore deletes all data that it has brought.
        | Command::Restore { step: RestoreStep::Abort, .. } => Use::Frees,
        // Rights can always be revoked.
        Command::EditPolicy(change) if change.edits.iter().any(|edit| edit.record.is_none()) => Use::Frees,
        Command::EditPolicy(change) if change.expected.is_none() => Use::LogsIn,
        Command::Txn(txn) if only_deletes(txn) => Use::Frees,
        Command::LeaseKeepAlive { .. } | Command::Touch { lifetime: Lifetime::Ttl(_), .. } => Use::Renews,
        Command::Put { .. }
        | Command::Touch { .. }
        | Command::Increment { .. }
        | Command::PutMany { .. }
        | Command::TouchMany { .. }
        | Command::Txn(_)
        | Command::LeaseGrant { .. }
        | Command::EditPolicy(_)
        | Command::Restore { .. }
        | Command::CreateSubscription { .. }
        | Command::AckSubscription { .. }
        | Command::ResetSubscription { .. }
        | Command::CreateIndex { .. }
        | Command::Reindex { .. } => Use::Adds,
    }
}

/// Whether both branches of a transaction only delete keys.
fn only_deletes(txn: &Txn) -> bool {
    txn.success
        .iter()
        .chain(&txn.failure)
        .all(|operation| match operation {
            Operation::Get { .. } | Operation::Delete { .. } => true,
            Operation::Put { .. } | Operation::Touch(_) => false,
            Operation::Txn(inner) => only_deletes(inner),
        })
}

#[cfg(test)]
mod tests {
    use concord_core::{IdempotencyKey, Key, Keys, LeaseId, PolicyChange, TouchItem};

    use super::*;

    fn delete() -> Operation {
        Operation::Delete {
            keys: Keys::One(Key::try_from("a").unwrap()),
            return_previous: false,
        }
    }

    fn touch() -> Operation {
        Operation::Touch(TouchItem {
            key: Key::try_from("a").unwrap(),
            lifetime: Lifetime::Forever,
        })
    }

    fn txn(success: Vec<Operation>) -> Txn {
        Txn {
            compares: vec![],
            success,
            failure: vec![],
        }
    }

    #[test]
    fn only_what_takes_data_away_goes_on() {
        let nested = |inner| Command::Txn(txn(vec![delete(), Operation::Txn(txn(vec![inner]))]));
        let once = |command| Command::Idempotent {
            key: IdempotencyKey::new("once").unwrap(),
            command: Box::new(command),
        };
        let lease = LeaseId::new(1);
        let goes_on = [
            nested(delete()),
            once(nested(delete())),
            Command::LeaseRevoke { lease },
        ];
        let is_refused = [nested(touch()), once(nested(touch()))];
        for command in &goes_on {
            assert_eq!(use_of(command), Use::Frees, "{command:?}");
        }
        for command in &is_refused {
            assert_eq!(use_of(command), Use::Adds, "{command:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn renewals_and_logins_each_have_a_limited_share_of_the_reserve() {
        let (reserve, lease) = (Reserve::new(), LeaseId::new(1));
        let login = Command::EditPolicy(PolicyChange::unjudged(Vec::new()));
        let admitted = |command: &Command| {
            (0..100_000)
                .take_while(|_| reserve.admit(command).is_ok())
                .count()
        };
        assert_eq!(admitted(&Command::LeaseKeepAlive { lease }), 50_000);
        assert_eq!(admitted(&login), 5_000);
        assert!(reserve.admit(&Command::LeaseRevoke { lease }).is_ok());
        tokio::time::advance(std::time::Duration::from_secs(3)).await;
        assert_eq!(admitted(&login), 3);
    }
}
