//! `concord.toml` in a data directory, as this process reads it now. No other file has its content, so each edit applies.

use std::error::Error as _;
use std::io;
use std::path::Path;

use concord_audit::AuditConfig;
use concord_input::text::TextFile;
use zeroize::Zeroizing;

use super::manifest::read_small;
use super::recorded::ProgramSettings;
use crate::configuration::config::{Config, ConfigError, Secret};
use crate::configuration::load::of_directory;

/// The name of the file with the settings of a directory.
pub const SETTINGS_FILE: &str = "concord.toml";

/// The file, at one moment.
#[derive(Clone, Debug)]
pub(super) struct SettingsFile {
    /// The id of its text.
    pub(super) id: Option<String>,
    pub(super) content: Content,
    /// Whether it has a setting for the key of the backups.
    pub(super) names_key: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Absent,
    /// Its settings, and their form in the record.
    Loaded(Box<(Config, ProgramSettings)>),
    /// It has a listener for clients or peers. So it belongs to `concord start`, and says nothing to other processes.
    OfStart,
    /// Why it cannot be loaded.
    Invalid(String),
}

impl SettingsFile {
    /// Reads the file of a directory. Blocks.
    pub(super) fn read(data_dir: &Path) -> Self {
        let mut file = Self {
            id: None,
            content: Content::Absent,
            names_key: false,
        };
        if !has_file(data_dir) {
            return file;
        }
        // First, so that an edit during the load counts as a later one.
        file.id = settings_id(data_dir);
        match file.load(data_dir) {
            Ok(Some(config)) => return Self::of(file.id, config),
            Ok(None) => file.content = Content::OfStart,
            Err(error) => {
                let cause = error.source().map(|cause| format!(": {cause}"));
                file.content = Content::Invalid(format!("{error}{}", cause.unwrap_or_default()));
            }
        }
        file
    }

    /// Returns the file with these settings.
    pub(super) fn of(id: Option<String>, config: Config) -> Self {
        let settings = ProgramSettings::of_file(&config);
        Self {
            id,
            names_key: settings.backup.has_key(),
            content: Content::Loaded(Box::new((config, settings))),
        }
    }

    fn load(&mut self, data_dir: &Path) -> Result<Option<Config>, ConfigError> {
        let path = data_dir.join(SETTINGS_FILE);
        let unreadable = |source| ConfigError::Unreadable {
            path: path.clone(),
            source,
        };
        // Opening another kind of file, such as a pipe, could block.
        if !path.is_file() {
            return Err(unreadable(io::Error::other("it is no regular file")));
        }
        let file = TextFile::read(&path).map_err(unreadable)?;
        // A mistake in another line must not make the backups plain.
        let mut lines = file.text.lines().filter_map(|line| line.split('#').next());
        self.names_key = lines.any(|line| line.contains("encryption_key"));
        of_directory(&data_dir.canonicalize().map_err(unreadable)?, &path, &file.text)
    }

    pub(super) const fn exists(&self) -> bool {
        !matches!(self.content, Content::Absent)
    }

    fn loaded(&self) -> Option<&(Config, ProgramSettings)> {
        match &self.content {
            Content::Loaded(loaded) => Some(loaded),
            Content::Absent | Content::OfStart | Content::Invalid(_) => None,
        }
    }

    pub(super) fn config(&self) -> Option<&Config> {
        self.loaded().map(|(config, _)| config)
    }

    pub(super) fn settings(&self) -> Option<&ProgramSettings> {
        self.loaded().map(|(_, settings)| settings)
    }

    /// Returns why it cannot be loaded.
    pub(super) fn error(&self) -> Option<&str> {
        match &self.content {
            Content::Invalid(error) => Some(error),
            Content::Absent | Content::Loaded(_) | Content::OfStart => None,
        }
    }
}

/// Returns whether the directory has `concord.toml`.
pub(super) fn has_file(data_dir: &Path) -> bool {
    data_dir.join(SETTINGS_FILE).symlink_metadata().is_ok()
}

/// Returns the id of the text of `concord.toml`, if this process can read that. The text may contain secrets.
pub fn settings_id(data_dir: &Path) -> Option<String> {
    let path = data_dir.join(SETTINGS_FILE);
    // Opening another kind of file, such as a pipe, could block.
    let bytes = Zeroizing::new(path.is_file().then(|| read_small(&path))?.ok()?);
    let text = Secret::new(String::from_utf8_lossy(&bytes).as_ref());
    Some(AuditConfig::id_of_secret(&text))
}
