//! Which settings are a declaration: a statement about the directory, which defaults never replace (I34).

use super::{AuthMode, BackupConfig, Config, Start};

impl Config {
    /// Makes these settings replace the backups and the audit log that the directory has recorded. They may omit anything,
    /// so this ends a schedule, an archive, a retention, a key or an audit log. If they have no setting of the backups or of
    /// the audit log, those of `concord.toml` apply.
    ///
    /// Without this, a start without peers continues what it omits or repeats. To change a value, it must state all
    /// settings of the backups, or all of the audit log.
    #[must_use]
    pub fn declared(mut self) -> Self {
        self.is_declared = true;
        self
    }

    /// Returns whether these settings say anything about their directory.
    #[doc(hidden)]
    pub fn declares(&self) -> bool {
        self.auth != AuthMode::Unset || self.declares_more_than_mode()
    }

    /// Returns whether these settings say more about their directory than an `auth.mode`.
    pub(crate) fn declares_more_than_mode(&self) -> bool {
        self.is_complete()
            || self.audit.is_some()
            || self.backup != BackupConfig::default()
            || self.named_settings.iter().any(|named| !named.is_empty())
            || self.memory_bytes.is_some()
            || self.store_bytes_max.is_some()
    }

    /// Returns whether these settings replace the record of the directory, and may omit anything.
    pub(crate) const fn is_complete(&self) -> bool {
        self.is_declared || self.is_member()
    }

    /// Returns whether a node with these settings can belong to a cluster with other nodes.
    #[doc(hidden)]
    pub const fn is_member(&self) -> bool {
        self.peers.is_some() || self.from_archive
    }

    /// Returns the setting by which the store must be that of other nodes, or of a bucket. A first member that starts
    /// alone has none: it makes a cluster of the store that it finds.
    #[doc(hidden)]
    pub fn cluster_setting(&self) -> Option<&'static str> {
        match self.peers.as_ref().map(|peers| &peers.start) {
            _ if self.from_archive => Some("cluster.from_archive"),
            None => None,
            Some(Start::Alone) => (self.allow_new_cluster == Some(false)).then_some("cluster.allow_new"),
            Some(Start::Seeds(_)) => Some("peers.seeds"),
            Some(Start::Join(_)) => Some("peers.join"),
            Some(Start::Discover) => Some("peers.discover"),
            Some(Start::Wait) => Some("peers"),
        }
    }

    /// Returns whether these are the settings of `concord.toml` in the directory.
    #[doc(hidden)]
    pub const fn is_of_file(&self) -> bool {
        self.settings_id.is_some()
    }
}
