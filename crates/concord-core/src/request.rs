//! A command in its envelope: everything that the log keeps of one request.
//!
//! ```text
//!   trace context │ guard │ idempotency key or write id │ scope │ keeps the lifetime │ command
//! ```
//!
//! Every part but the command is optional.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::command::{Command, Lifetime};
use crate::error::Detail;
use crate::idempotency::IdempotencyKey;
use crate::ids::LogIndex;
use crate::policy::Guard;
use crate::reply::{InvalidRequestReason, Rejection};
use crate::settings::Scope;
use crate::trace::TraceContext;

/// A command with the parts that say for whom and how often it applies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Request {
    /// The trace that the request belongs to. It does not affect the result.
    pub trace: Option<TraceContext>,
    /// The principal, and the policy by which the request was authorized. Only a node sets it. If that policy no longer
    /// holds, nothing changes, and no idempotency key is used up.
    pub guard: Option<Guard>,
    /// What lets the store recognize a retry.
    pub idempotency: Option<Idempotency>,
    /// The settings to which a [`Command::Configure`] is limited, from machine version 10.
    pub(crate) scope: Option<Box<Scope>>,
    /// Whether the key keeps its deadline or lease. Only for a put with [`Lifetime::Forever`], from machine version 4.
    /// From machine version 5, also for a transaction: it then applies to each such put.
    pub keeps_lifetime: bool,
    /// Whether a put, a delete or a transaction has the wide limits: keys up to
    /// [`LONG_KEY_BYTES_MAX`](crate::limits::LONG_KEY_BYTES_MAX), and lists of any length within
    /// [`WIDE_TXN_PARTS_MAX`](crate::limits::WIDE_TXN_PARTS_MAX). It is for interfaces that have limits of their own.
    /// The log does not keep it: a command that needs these limits states machine version 4.
    pub is_wide: bool,
    /// What to do.
    pub command: Command,
}

/// What lets the store recognize a retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Idempotency {
    /// A key that the caller chose. While the store remembers it, a retry gets the first reply, even if that was a
    /// rejection, and a different request under the same key is a conflict. After that, a retry applies again. A request
    /// that cannot be decoded does not use up the key.
    Key(IdempotencyKey),
    /// An id that a remote handle chose. A retry never applies again. From machine version 4.
    Id(WriteId),
}

/// The identity of one write of a remote handle, the same in all attempts.
///
/// The store forgets ids in the order of their positions, and rejects every unknown id at or before the last position
/// that it has forgotten. An old position can therefore cause [`Rejection::WriteForgotten`], but never a second write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteId {
    /// An entry that was applied shortly before the first attempt.
    pub position: LogIndex,
    /// Random bytes.
    pub random: [u8; 16],
}

impl From<Command> for Request {
    #[inline]
    fn from(command: Command) -> Self {
        Self {
            trace: None,
            guard: None,
            idempotency: None,
            scope: None,
            keeps_lifetime: false,
            is_wide: false,
            command,
        }
    }
}

impl Request {
    /// Lifts the limits on the lists of a transaction that has ordinary keys, and at most
    /// [`FLAT_TXN_PARTS_MAX`](crate::limits::FLAT_TXN_PARTS_MAX) parts with the nested ones. Other requests keep their limits.
    pub fn admit_long_lists(&mut self) {
        self.is_wide |= matches!(&self.command, Command::Txn(txn) if crate::check::may_have_long_lists(txn));
    }

    /// Returns the arguments that a line of the audit log shows for a change of some settings. `None` for other requests.
    #[doc(hidden)]
    #[must_use]
    pub fn changed_settings(&self) -> Option<Vec<(&'static str, Detail)>> {
        let scope = self.scope.as_ref()?;
        let settings = self.command.details().into_iter().zip(0..u8::BITS);
        let changed = settings.filter_map(|(setting, bit)| scope.has(1 << bit).then_some(setting));
        let condition = scope.if_compaction.map(|_| ("conditional", Detail::Number(1)));
        Some(changed.chain(condition).collect())
    }

    /// Checks that the parts fit together, and then the command: see [`Command::check`].
    ///
    /// # Errors
    ///
    /// The rejection that apply would return under this limit on values.
    pub fn check(&self, value_bytes_max: u64) -> Result<(), Rejection> {
        let command = &self.command;
        if self.idempotency.is_some() && command.facts().is_internal && !matches!(command, Command::Undo(_))
            || self.scope.is_some() && !matches!(command, Command::Configure(_))
            || self.keeps_lifetime && !can_keep_lifetime(command)
        {
            let reason = InvalidRequestReason::Malformed;
            return Err(Rejection::InvalidRequest { reason });
        }
        command.check_within(value_bytes_max, self.is_wide)
    }
}

pub(crate) const fn can_keep_lifetime(command: &Command) -> bool {
    matches!(
        command,
        Command::Put {
            lifetime: Lifetime::Forever,
            ..
        } | Command::Txn(_)
    )
}
