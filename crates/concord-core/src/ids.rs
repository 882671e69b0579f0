//! The identifiers and numbers that functions exchange. Each has its own type, so that they cannot be
//! confused.

use core::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
        pub struct $name(u64);

        impl $name {
            /// Wraps a raw number.
            pub const fn new(raw: u64) -> Self {
                Self(raw)
            }

            /// Returns the raw number.
            pub const fn get(self) -> u64 {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// The cluster-wide change counter: 1 when empty, +1 for each request that changed something.
    Revision
}
number! {
    /// A position in the Raft log. Entries apply in this order, without gaps.
    LogIndex
}
number! {
    /// A Raft term. At most one leader exists in each.
    Term
}
number! {
    /// The identity of a node, stored with its data. It is never reused after the node is removed. 0 is not a
    /// valid id.
    NodeId
}
number! {
    /// The id of a lease. 0 is not a valid id.
    LeaseId
}
number! {
    /// A length of time in milliseconds.
    Millis
}
number! {
    /// A point in replicated time: milliseconds since the Unix epoch, set by a leader.
    Timestamp
}

impl Revision {
    /// The revision of an empty store.
    pub const EMPTY: Self = Self(1);

    /// Returns the next revision. Saturates, but no log can reach that limit.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// The error for text that is not a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a revision must be a whole number, such as 41")]
pub struct InvalidRevision;

/// Reads the decimal number that `Display` writes.
impl core::str::FromStr for Revision {
    type Err = InvalidRevision;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self).map_err(|_| InvalidRevision)
    }
}

impl LogIndex {
    /// Returns the next log index. Saturates, but no log can reach that limit.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl Timestamp {
    /// Returns this time plus `length`. Saturates at the greatest time.
    #[must_use]
    pub const fn plus(self, length: Millis) -> Self {
        Self(self.0.saturating_add(length.0))
    }

    /// Returns the time since `earlier`, or zero if `earlier` is not before this time.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }
}

/// The session of a proposer. A retry under the same session applies once.
///
/// The id consists of 128 random bits, drawn when the proposer starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(u128);

impl SessionId {
    /// Wraps raw random bits.
    pub const fn new(raw: u128) -> Self {
        Self(raw)
    }

    /// Returns the raw bits.
    pub const fn get(self) -> u128 {
        self.0
    }
}
