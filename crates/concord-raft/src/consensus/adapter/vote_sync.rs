//! Keeps a node out of new elections while it syncs a vote (ADR 138).
//!
//! ```text
//!   candidate   pre-vote ── syncs its vote ── asks ─────────────────────── wins
//!   voter                                      └──── syncs its vote ── answers
//! ```
//!
//! With slow disks these two syncs outlast every election timeout. Each further election begins with a pre-vote. So a node
//! neither sends nor grants one while it syncs a vote, and for a moment after that. The election in progress can then
//! finish, however long the syncs take. A failed pre-vote changes nothing, and openraft repeats it after a random pause.
//!
//! A transfer of leadership has no pre-vote, and ends the leader's lease on all voters. So they pause from its announcement on.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::Timing;
use crate::mutants::mutant;

/// The reason for which a node takes no part in a pre-vote.
pub(crate) const IN_ELECTION: &str = "this node is syncing its vote in another election";

/// The syncs until the target of a transfer asks for votes: two for its entries, one for its vote, and one in reserve.
pub(crate) const TRANSFER_SYNCS: u32 = 4;

/// The latest sync of a vote on this node.
#[derive(Debug)]
pub(crate) struct VoteSync {
    /// The longest pause after a sync. The first message of the new leader arrives within it.
    pause_max: Duration,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Syncing,
    PausedUntil(Instant),
}

impl VoteSync {
    pub(crate) fn new(timing: &Timing) -> Self {
        Self {
            pause_max: timing.election_min,
            state: Mutex::new(State::PausedUntil(Instant::now())),
        }
    }

    /// Runs the sync of a vote.
    pub(crate) async fn run<T>(&self, sync: impl Future<Output = T>) -> T {
        let began = Instant::now();
        *self.state.lock() = State::Syncing;
        let synced = sync.await;
        // The election timeout has run during the sync. The pause gives that time back, so a fast disk causes none.
        let pause = began.elapsed().min(self.pause_max);
        *self.state.lock() = State::PausedUntil(Instant::now() + pause);
        synced
    }

    /// Leaves the target of a transfer time for its syncs, if they are as slow as those of this node. Returns the end of that time.
    pub(crate) fn pause_for_transfer(&self, sync_time: Duration) -> Instant {
        let end = Instant::now() + sync_time * TRANSFER_SYNCS;
        if let State::PausedUntil(until) = &mut *self.state.lock() {
            *until = end.max(*until);
        }
        end
    }

    /// Returns whether this node must neither send nor grant a pre-vote now.
    pub(crate) fn blocks_pre_votes(&self) -> bool {
        if mutant!("pre-vote-interrupts-a-slow-election") {
            return false;
        }
        match *self.state.lock() {
            State::Syncing => true,
            State::PausedUntil(end) => Instant::now() < end,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_after_a_sync_follows_its_length_up_to_an_election_timeout() {
        let votes = VoteSync::new(&Timing::default());
        assert!(!votes.blocks_pre_votes());
        for (sync_ms, pause_ms) in [(2, 2), (400, 400), (2_000, 500)] {
            let sync = async {
                advance(Duration::from_millis(sync_ms)).await;
                assert!(votes.blocks_pre_votes());
            };
            votes.run(sync).await;
            advance(Duration::from_millis(pause_ms - 1)).await;
            assert!(votes.blocks_pre_votes(), "{sync_ms}");
            advance(Duration::from_millis(1)).await;
            assert!(!votes.blocks_pre_votes(), "{sync_ms}");
        }
    }
}
