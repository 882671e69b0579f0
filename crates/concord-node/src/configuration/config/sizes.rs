//! Tells the sizes of the log that a user has stated from those that follow the state (ADR 141).

use concord_raft::config::{LogConfig, SnapshotConfig, StatedSizes};

use super::Config;

/// What the values of the sizes do not show.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SizeOrigins {
    /// The sizes that a file, a variable or a flag names. They count as stated, also with their default values.
    named: Option<StatedSizes>,
    /// The stated sizes, from before the node has lowered some by itself.
    fixed: Option<StatedSizes>,
}

impl Config {
    /// Returns the settings of the log and of snapshots, as consensus takes them.
    const fn raft_sizes(&self) -> (LogConfig, SnapshotConfig) {
        let log = LogConfig {
            segment_bytes: self.log.segment_bytes,
        };
        let snapshot = SnapshotConfig {
            after_entries: self.snapshot.after_entries,
            after_bytes: self.snapshot.after_bytes,
            log_entries_kept: self.snapshot.log_entries_kept,
            log_bytes_kept: self.snapshot.log_bytes_kept,
        };
        (log, snapshot)
    }

    /// Returns the sizes that are named, or that differ from their defaults.
    pub(crate) fn stated_sizes(&self) -> StatedSizes {
        let (log, snapshot) = self.raft_sizes();
        let mut stated = StatedSizes::of(log, snapshot);
        if let Some(named) = self.size_origins.named {
            stated.segment_bytes |= named.segment_bytes;
            stated.after_bytes |= named.after_bytes;
            stated.log_kept |= named.log_kept;
        }
        self.size_origins.fixed.unwrap_or(stated)
    }

    /// Records which sizes the sources of this configuration name.
    pub(crate) fn note_named_sizes(&mut self, is_named: impl Fn(&str) -> bool) {
        let mut named = self.stated_sizes();
        named.segment_bytes = is_named("log.segment_bytes");
        named.after_bytes = is_named("snapshot.after_bytes");
        named.log_kept = is_named("snapshot.log_entries_kept") || is_named("snapshot.log_bytes_kept");
        self.size_origins.named = Some(named);
    }

    /// Makes later changes of the sizes count as upper limits, and not as stated.
    pub(crate) fn fix_stated_sizes(&mut self) {
        self.size_origins.fixed = Some(self.stated_sizes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stated(config: &Config) -> [bool; 3] {
        let stated = config.stated_sizes();
        [stated.segment_bytes, stated.after_bytes, stated.log_kept]
    }

    #[test]
    fn a_size_is_stated_if_it_is_named_or_changed_by_the_user() {
        let mut config = Config::at("data");
        assert_eq!(stated(&config), [false; 3]);
        config.note_named_sizes(|key| key == "snapshot.log_bytes_kept");
        config.snapshot.after_bytes = 1 << 30;
        assert_eq!(stated(&config), [false, true, true]);
        config.fix_stated_sizes();
        config.log.segment_bytes = 4 << 20;
        assert_eq!(stated(&config), [false, true, true]);
    }
}
