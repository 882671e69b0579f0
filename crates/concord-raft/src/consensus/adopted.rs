//! The positions at which the members of an adopted cluster begin their logs.
//!
//! Each member has converted its own data, so the members can differ. No two positions are equal, and every member
//! replaces its data by a snapshot of the first leader. [`crate::lifecycle::offline::adopt`] describes the election.

use std::ops::Range;

use crate::limits::VOTERS_MAX;
use crate::types::LogId;

/// The bits of a position for the former term, for the former index, and for the rank of the member among the voters.
const TERM_BITS: u32 = 21;
const INDEX_BITS: u32 = 36;
const RANK_BITS: u32 = 4;
const _: () = assert!(VOTERS_MAX < 1 << RANK_BITS);

/// The positions of members that were restored from a backup: term 1, and no entry. All others are higher.
pub(crate) const RESTORED: Range<u64> = 1 << (INDEX_BITS + RANK_BITS)..((1 << INDEX_BITS) + 1) << RANK_BITS;

/// Returns the position of a voter, by its last former entry. `None` if a number is too large.
pub(crate) fn position(term: u64, index: u64, rank: u64) -> Option<u64> {
    (term >> TERM_BITS == 0 && index >> INDEX_BITS == 0)
        .then_some((term << INDEX_BITS | index) << RANK_BITS | rank)
}

/// Returns whether this log id stands for converted data, and not for an entry that a cluster has committed.
pub(crate) const fn is_position(id: &LogId) -> bool {
    id.leader_id.term == 1 && id.index >= RESTORED.start
}

/// Returns whether only one of two entries is from a restored cluster. The other cluster has the same ids then: it is the
/// adopted one that the restore has replaced. No log grows from the positions of one former term to those of the next.
pub(crate) const fn differ_by_restore(one: &LogId, other: &LogId) -> bool {
    matches!(
        (one.index / RESTORED.start, other.index / RESTORED.start),
        (1, 2..) | (2.., 1)
    )
}
