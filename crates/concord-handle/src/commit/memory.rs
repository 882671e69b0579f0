//! Reserves the memory that the node derives from a client's transaction: the keys of its jobs, and its compares.

use concord_core::txn::{Compare, Keys};
use concord_node::limits::BODY_SMALL_BYTES;
use concord_node::room;

use super::{Commit, CommitOptions, Step};
use crate::error::Error;

/// The keys that a job needs, with their copies: its reads, writes and compares.
const KEYS_PER_JOB: usize = 10;
/// A compare without its keys: in a list that grows, in the request, and in the copy for an attempt.
const COMPARE_BYTES: usize = 4 * size_of::<Compare>();

/// What one request has derived so far, and what it has reserved for that.
pub(super) struct Reservation {
    used: usize,
    reserved: usize,
}

impl Reservation {
    pub(super) async fn for_jobs(commit: &Commit<'_>, options: &CommitOptions) -> Result<Self, Error> {
        let steps = commit.success.iter().filter_map(|step| match step {
            Step::Job(job) => Some(job.prefix_bytes()),
            Step::Plain(_) | Step::Keeping(_) | Step::Add { .. } | Step::Nested(_) => None,
        });
        let claims = options.claims().map(|(worker, _)| worker.prefix_bytes());
        let mut reservation = Self { used: 0, reserved: 0 };
        reservation
            .add(steps.chain(claims).sum::<usize>() * KEYS_PER_JOB)
            .await?;
        Ok(reservation)
    }

    /// Reserves the memory for `count` compares like these, before they are made. So the request can wait for it.
    pub(super) async fn expect(&mut self, count: usize, like: &[Compare]) -> Result<(), Error> {
        self.cover(self.used + bytes_of(like) / like.len().max(1) * count)
            .await
    }

    pub(super) async fn add_compares(&mut self, compares: &[Compare]) -> Result<(), Error> {
        self.add(bytes_of(compares)).await
    }

    async fn add(&mut self, bytes: usize) -> Result<(), Error> {
        self.used += bytes;
        self.cover(self.used).await
    }

    async fn cover(&mut self, total: usize) -> Result<(), Error> {
        let missing = total.saturating_sub(self.reserved);
        if missing > BODY_SMALL_BYTES {
            Box::pin(room::reserve_work(missing, || false)).await?;
            self.reserved = total;
        }
        Ok(())
    }
}

fn bytes_of(compares: &[Compare]) -> usize {
    let key_bytes = |compare: &Compare| match &compare.keys {
        Keys::One(key) => key.as_bytes().len(),
        Keys::Range(range) => range.start().len() + range.end().map_or(0, <[u8]>::len),
    };
    compares
        .iter()
        .map(|compare| COMPARE_BYTES + key_bytes(compare))
        .sum()
}
