//! Which settings are a declaration: a statement about the directory, which defaults never replace (I34).

use super::{AuthMode, BackupConfig, Config, Start};

/// The content of `concord.toml` in a data directory. Only the program `concord` reads that format.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SettingsFile {
    /// Its settings, with absolute paths.
    pub config: Config,
    /// The id of its text.
    pub id: String,
    /// Whether the process has its own settings from this file.
    pub is_own: bool,
}

impl SettingsFile {
    /// The name of the file.
    pub const NAME: &'static str = "concord.toml";

    /// Returns the settings of a file with this id.
    pub const fn new(config: Config, id: String, is_own: bool) -> Self {
        Self { config, id, is_own }
    }
}

impl Config {
    /// Makes these settings replace those that the last program has recorded in the directory, even if they are all
    /// defaults. Use it to turn off scheduled backups, the archive or the audit log.
    ///
    /// Without this, a program without peers continues each of these that it does not set.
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
            || !self.named_safeguards.is_empty()
            || self.memory_bytes.is_some()
            || self.store_bytes_max.is_some()
    }

    /// Returns whether a variable, a flag or a file has this setting of the audit log or the backups.
    pub(crate) fn names(&self, setting: &str) -> bool {
        self.named_safeguards.contains(&setting)
    }

    /// Returns whether these settings turn off each safeguard of the last program that they lack.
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
    pub(crate) fn is_of_file(&self) -> bool {
        self.settings_file.as_ref().is_some_and(|file| file.is_own)
    }
}
