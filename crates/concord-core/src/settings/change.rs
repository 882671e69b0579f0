//! A change of some settings. Apply keeps the others, so concurrent changes do not undo each other.

use alloc::boxed::Box;

use super::{Compaction, Settings};
use crate::command::Command;
use crate::ids::Millis;
use crate::request::Request;

/// Limits a [`Command::Configure`] to some of its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scope {
    /// A bit for each setting that changes, in the order of [`Command::details`].
    pub(crate) fields: u8,
    /// If the history has other bounds than these, nothing changes.
    pub(crate) if_compaction: Option<Compaction>,
}

impl Scope {
    const VALUE_BYTES_MAX: u8 = 1;
    const KEEP_MS: u8 = 2;
    const KEEP_REVISIONS: u8 = 4;
    const KEEP_BYTES: u8 = 8;
    pub(crate) const ALL: u8 =
        Self::VALUE_BYTES_MAX | Self::KEEP_MS | Self::KEEP_REVISIONS | Self::KEEP_BYTES;

    pub(crate) const fn has(&self, field: u8) -> bool {
        self.fields & field != 0
    }

    /// Returns `settings` with the values from `new` that are in this scope.
    pub(crate) fn merge(&self, mut settings: Settings, new: Settings) -> Settings {
        if self.if_compaction.is_some_and(|it| it != settings.compaction) {
            return settings;
        }
        if self.has(Self::VALUE_BYTES_MAX) {
            settings.value_bytes_max = new.value_bytes_max;
        }
        if self.has(Self::KEEP_MS) {
            settings.compaction.keep_ms = new.compaction.keep_ms;
        }
        if self.has(Self::KEEP_REVISIONS) {
            settings.compaction.keep_revisions = new.compaction.keep_revisions;
        }
        if self.has(Self::KEEP_BYTES) {
            settings.compaction.keep_bytes = new.compaction.keep_bytes;
        }
        settings
    }
}

/// New values of some settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct SettingsChange {
    values: Settings,
    scope: Scope,
}

impl SettingsChange {
    /// Changes nothing.
    pub const NONE: Self = Self {
        values: Settings::INITIAL,
        scope: Scope {
            fields: 0,
            if_compaction: None,
        },
    };

    /// Changes the maximum size of a value.
    pub const fn value_bytes_max(mut self, bytes: u64) -> Self {
        self.values.value_bytes_max = bytes;
        self.scope.fields |= Scope::VALUE_BYTES_MAX;
        self
    }

    /// Changes the maximum age of the history.
    pub const fn keep_ms(mut self, bound: Option<Millis>) -> Self {
        self.values.compaction.keep_ms = bound;
        self.scope.fields |= Scope::KEEP_MS;
        self
    }

    /// Changes the maximum number of revisions in the history.
    pub const fn keep_revisions(mut self, bound: Option<u64>) -> Self {
        self.values.compaction.keep_revisions = bound;
        self.scope.fields |= Scope::KEEP_REVISIONS;
        self
    }

    /// Changes the maximum size of the history.
    pub const fn keep_bytes(mut self, bound: Option<u64>) -> Self {
        self.values.compaction.keep_bytes = bound;
        self.scope.fields |= Scope::KEEP_BYTES;
        self
    }

    /// Changes all bounds of the history.
    pub const fn compaction(self, bounds: Compaction) -> Self {
        self.keep_ms(bounds.keep_ms)
            .keep_revisions(bounds.keep_revisions)
            .keep_bytes(bounds.keep_bytes)
    }

    /// Changes nothing unless the history has these bounds.
    pub const fn if_compaction(mut self, bounds: Compaction) -> Self {
        self.scope.if_compaction = Some(bounds);
        self
    }

    /// Returns what this change makes of `settings`.
    #[must_use]
    pub fn applied_to(self, settings: Settings) -> Settings {
        self.scope.merge(settings, self.values)
    }

    /// Returns the request for this change. It needs machine version 10.
    #[must_use]
    pub fn into_request(self) -> Request {
        Request {
            scope: Some(Box::new(self.scope)),
            ..Command::Configure(self.values).into()
        }
    }
}
