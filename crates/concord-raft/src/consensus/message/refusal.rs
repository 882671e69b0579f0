//! Why a peer refused a request.
//!
//! The wire has only a text, because earlier releases read nothing else. So each cause on which a decision depends has a
//! phrase, which is part of the format. Senders build their text with [`Cause::phrase`], and only [`Cause::of`] reads it.

use concord_core::codec::DecodeError;

use super::Body;
use super::wire::{self, Reader, Writer};
use crate::limits::REASON_BYTES_MAX;

/// The cause of a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The release of the peer does not know this kind of message.
    UnknownKind,
    /// The cluster has a member with the id of the sender, and another data directory.
    OtherDirectory,
    /// The directory of the sender is a copy of one that runs.
    Copy,
    /// No decision depends on the cause.
    Other,
}

impl Cause {
    /// Returns the words by which every release states this cause.
    pub(crate) const fn phrase(self) -> &'static str {
        match self {
            Self::UnknownKind => "unknown message kind",
            Self::OtherDirectory => "with another data directory",
            Self::Copy => "is a copy",
            Self::Other => "",
        }
    }

    fn of(reason: &str) -> Self {
        let mut causes = [Self::UnknownKind, Self::OtherDirectory, Self::Copy].into_iter();
        causes
            .find(|cause| reason.contains(cause.phrase()))
            .unwrap_or(Self::Other)
    }
}

/// Why a peer refused a request. The request has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct Refusal {
    /// Whether the same request may succeed later.
    pub(crate) retry: bool,
    pub(crate) cause: Cause,
    /// The reason for an operator, limited to [`REASON_BYTES_MAX`].
    pub(crate) reason: String,
}

impl Refusal {
    fn new(retry: bool, reason: String) -> Self {
        let cause = Cause::of(&reason);
        Self { retry, cause, reason }
    }

    /// Creates a refusal that a retry does not change.
    pub(crate) fn for_good(reason: impl Into<String>) -> Self {
        Self::new(false, reason.into())
    }

    /// Creates a refusal after which a retry may succeed.
    pub(crate) fn for_now(reason: impl Into<String>) -> Self {
        Self::new(true, reason.into())
    }
}

impl Body for Refusal {
    fn write(&self, out: &mut Writer) {
        out.bool(self.retry);
        out.text(wire::cut(&self.reason, REASON_BYTES_MAX));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self::new(reader.bool()?, reader.text(REASON_BYTES_MAX)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A released peer sends these texts, and searches ours for the same phrases.
    #[test]
    fn the_refusals_of_released_nodes_have_their_causes() {
        for (reason, cause) in [
            (
                "malformed message: unknown message kind at byte 2",
                Cause::UnknownKind,
            ),
            (
                "the cluster has a member 2 at b:1 with another data directory, so this one must not vote in its place",
                Cause::OtherDirectory,
            ),
            (
                "node 2 runs at b:1; the directory at c:1 is a copy of its, and must not be used",
                Cause::Copy,
            ),
            ("two nodes have the id 1; give each its own", Cause::Other),
        ] {
            assert_eq!(Refusal::for_good(reason).cause, cause, "{reason}");
        }
        assert_eq!(
            [Cause::UnknownKind, Cause::OtherDirectory, Cause::Copy].map(Cause::phrase),
            ["unknown message kind", "with another data directory", "is a copy"]
        );
    }
}
