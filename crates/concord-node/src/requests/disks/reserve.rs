//! Selects the commands that may use the reserve of full disks.
//!
//! The space that is left for the log is a reserve. Commands that free space may always use it. Renewals and logins may
//! use it at a limited rate: without them, all locks would end, and no user could delete anything.

use std::time::Duration;

use concord_core::facts::Space;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::{Error, ErrorKind};

/// The renewals that a node with a full disk accepts at any rate. They take a few MiB of the log.
const RENEWALS_MAX: u64 = 50_000;
/// The same for logins, which are larger.
const LOGINS_MAX: u64 = 5_000;

/// The renewals and logins that may still use the reserve. They are counted apart, so that renewals block no login.
#[derive(Debug)]
pub(super) struct Reserve {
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
        self.filled_at += Duration::from_secs(seconds);
        self.left = self.left.saturating_add(seconds).min(self.most);
        self.left
            .checked_sub(1)
            .inspect(|left| self.left = *left)
            .is_some()
    }
}

impl Reserve {
    pub(super) fn new() -> Self {
        Self {
            renewals: Allowance::new(RENEWALS_MAX),
            logins: Allowance::new(LOGINS_MAX),
        }
    }

    /// Counts a renewal or a login. New data gets nothing of the reserve: it waits for space.
    pub(super) fn take(&self, space: Space) -> Result<(), Error> {
        match space {
            Space::Frees | Space::Adds => Ok(()),
            Space::Renews if self.renewals.lock().take() => Ok(()),
            Space::LogsIn if self.logins.lock().take() => Ok(()),
            Space::Renews | Space::LogsIn => {
                let message = "a disk is full, and the reserve of this node for renewals and logins is used up: use another node";
                Err(Error::new(ErrorKind::Overloaded, message).with("reason", "disk_reserve".to_owned()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use concord_core::{Command, Key, Keys, LeaseId, Lifetime, Operation, PolicyChange, TouchItem, Txn};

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
            extension: None,
        }
    }

    #[test]
    fn only_what_takes_data_away_goes_on() {
        let nested = |inner| Command::Txn(txn(vec![delete(), Operation::Txn(txn(vec![inner]))]));
        let lease = LeaseId::new(1);
        let goes_on = [nested(delete()), Command::LeaseRevoke { lease }];
        for command in &goes_on {
            assert_eq!(command.facts().space, Space::Frees, "{command:?}");
        }
        assert_eq!(nested(touch()).facts().space, Space::Adds);
    }

    #[tokio::test(start_paused = true)]
    async fn renewals_and_logins_each_have_a_limited_share_of_the_reserve() {
        let (reserve, lease) = (Reserve::new(), LeaseId::new(1));
        let login = Command::EditPolicy(PolicyChange::unjudged(Vec::new()));
        let admitted = |command: &Command| {
            (0..100_000)
                .take_while(|_| reserve.take(command.facts().space).is_ok())
                .count()
        };
        assert_eq!(admitted(&Command::LeaseKeepAlive { lease }), 50_000);
        assert_eq!(admitted(&login), 5_000);
        assert!(reserve.take(Space::Frees).is_ok());
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(admitted(&login), 3);
    }
}
