//! Batches: the requests of many callers in one log entry with one timestamp.
//!
//! Requests are opaque bytes here, so consensus neither parses nor copies them. The byte layout is in
//! `docs/internals/log-format.md`.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::ids::{SessionId, Timestamp};

/// The payload of one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The replicated time at which the leader proposed the entry. The replicated clock advances to it unless
    /// it is already later.
    pub proposed_at: Timestamp,
    /// The requests, grouped by proposer. An empty batch only advances the clock.
    pub groups: Vec<Group>,
}

/// Consecutive requests of one proposer's session.
///
/// Sequence numbers between groups may be skipped permanently, if a caller gave up on its request. A group or
/// a part of it may also arrive again, late and at any position. Each number applies at most once (I7). A
/// number below the `acked_below` of an earlier group never applies, whatever the session remembers of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The session of the proposer. Retries under the same session and sequence number apply once.
    pub session: SessionId,
    /// Whether to create the session if it is unknown. Otherwise requests of an unknown session are rejected,
    /// because its replies are no longer remembered.
    ///
    /// Only a group without requests sets this. A proposer sends it first, and repeats it until it gets an
    /// answer. If an opening group had requests, a late copy could bring back an expired session and apply
    /// them again (I7).
    pub opens: bool,
    /// All lower sequence numbers are answered, so their replies can be dropped.
    pub acked_below: u64,
    /// The sequence number of the first request, at least 1. The others follow without gaps.
    pub first_sequence: u64,
    /// The encoded requests.
    pub requests: Vec<Bytes>,
}

impl Group {
    /// A session id that no proposer has, because theirs are random.
    const NO_SESSION: SessionId = SessionId::new(0);

    /// Creates the first group of an entry that continues the replicated clock after the whole cluster was
    /// stopped. Clients could not renew their leases in that time, so each lease is extended by the time that
    /// the entry adds to the clock. The group has no requests. Before machine version 3 it has no effect.
    #[must_use]
    pub const fn resumption() -> Self {
        Self {
            session: Self::NO_SESSION,
            opens: false,
            acked_below: 0,
            first_sequence: 0,
            requests: Vec::new(),
        }
    }

    /// Returns whether this is a [`Group::resumption`].
    #[must_use]
    pub(crate) fn is_resumption(&self) -> bool {
        self.session == Self::NO_SESSION && !self.opens && self.requests.is_empty()
    }
}
