//! Settings that affect apply. They are replicated state, not the configuration of a node: replicas with
//! different limits would diverge.

mod change;
mod disks;
mod limit;

pub(crate) use self::change::Scope;
#[doc(hidden)]
pub use self::change::SettingsChange;
#[doc(hidden)]
pub use self::disks::DiskReport;
pub(crate) use self::disks::Disks;
pub use self::limit::LimitChange;
pub(crate) use self::limit::{BeforeFall, StoreLimit};
use crate::ids::Millis;
use crate::limits;

/// The replicated settings. Only [`crate::Command::Configure`] changes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The maximum size of a stored value. Default [`limits::VALUE_BYTES_MAX_DEFAULT`].
    pub value_bytes_max: u64,
    /// How much history is kept.
    pub compaction: Compaction,
}

/// How much history is kept. The strictest bound applies; `None` means no bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// Compacts changes older than this, with a resolution of 1/64 of the period. Default: one hour.
    pub keep_ms: Option<Millis>,
    /// Keeps only this many revisions. Default: 100,000.
    pub keep_revisions: Option<u64>,
    /// Limits the bytes of old versions and the change log. Default: 256 MiB.
    pub keep_bytes: Option<u64>,
}

impl Settings {
    /// The settings of a new cluster.
    pub const INITIAL: Self = Self {
        value_bytes_max: limits::VALUE_BYTES_MAX_DEFAULT,
        compaction: Compaction {
            keep_ms: Some(Millis::new(limits::COMPACTION_KEEP_MS_DEFAULT)),
            keep_revisions: Some(limits::COMPACTION_KEEP_REVISIONS_DEFAULT),
            keep_bytes: Some(limits::COMPACTION_KEEP_BYTES_DEFAULT),
        },
    };
}
