//! The backups and the archive of a program: how they are recorded, and how another process continues them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Folder, Group, Location, Means, Setting, Value, absolute, millis, text_of};
use crate::configuration::config::{BackupConfig, S3Config, S3Credentials};

const DIR: &str = "backup.dir";
const URL: &str = "backup.s3.url";
const ALLOW_HTTP: &str = "backup.s3.allow_http";
const KEY: &str = "backup.encryption_key_file";
/// Stands for the id of a key that cannot be read.
pub(in crate::lifecycle::directory) const UNKNOWN_KEY: &str = "unknown";

/// The settings of backups, without their keys and credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(in crate::lifecycle::directory) struct BackupSettings {
    /// Without this and a bucket, the backups are in the data directory.
    pub(in crate::lifecycle::directory) dir: Option<Folder>,
    bucket: Option<Bucket>,
    pub(in crate::lifecycle::directory) key_id: Option<String>,
    key_file: Option<String>,
    pub(in crate::lifecycle::directory) continuous: bool,
    pub(in crate::lifecycle::directory) interval_ms: Option<u64>,
    keep_count: Option<usize>,
    keep_days: Option<u64>,
    archive_keep_ms: Option<u64>,
    archive_interval_ms: Option<u64>,
    archive_check_interval_ms: Option<u64>,
    archive_bytes_max: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
struct Bucket {
    url: String,
    endpoint: Option<String>,
    region: String,
    path_style: bool,
    allow_http: bool,
    has_platform_credentials: bool,
}

impl BackupSettings {
    /// Blocks.
    pub(super) fn of(backup: &BackupConfig, data_dir: &Path) -> Self {
        // This pattern has no `..`, so a new setting does not compile until it is recorded.
        let BackupConfig {
            dir,
            s3,
            interval,
            keep_count,
            keep_days,
            continuous,
            archive_keep,
            archive_interval,
            archive_check_interval,
            archive_bytes_max,
            encryption_key_file,
            encryption_key,
        } = backup;
        Self {
            dir: dir.as_ref().map(|dir| Folder::of(dir, data_dir)),
            bucket: s3.as_ref().map(Bucket::of),
            key_id: key_id_of(backup).or(encryption_key.as_ref().map(|_| UNKNOWN_KEY.to_owned())),
            key_file: encryption_key_file.as_ref().map(|file| text_of(&absolute(file))),
            continuous: *continuous,
            interval_ms: interval.map(millis),
            keep_count: *keep_count,
            keep_days: *keep_days,
            archive_keep_ms: archive_keep.map(millis),
            archive_interval_ms: archive_interval.map(millis),
            archive_check_interval_ms: archive_check_interval.map(millis),
            archive_bytes_max: *archive_bytes_max,
        }
    }

    pub(in crate::lifecycle::directory) const fn has_key(&self) -> bool {
        self.key_id.is_some() || self.key_file.is_some()
    }

    pub(in crate::lifecycle::directory) const fn has_location(&self) -> bool {
        self.dir.is_some() || self.bucket.is_some()
    }

    /// Returns whether a node with these settings writes to their location by itself.
    pub(in crate::lifecycle::directory) const fn is_regular(&self) -> bool {
        self.continuous || self.interval_ms.is_some()
    }

    pub(in crate::lifecycle::directory) fn has_location_of(&self, other: &Self) -> bool {
        let folder = |settings: &Self| {
            settings
                .dir
                .clone()
                .unwrap_or_else(|| Folder::inside(super::BACKUPS))
        };
        self.bucket_url() == other.bucket_url() && folder(self).is_same(&folder(other))
    }

    pub(in crate::lifecycle::directory) fn bucket_url(&self) -> Option<&str> {
        self.bucket.as_ref().map(|bucket| bucket.url.as_str())
    }

    /// Returns the settings that continue these backups, or why this process cannot. Blocks.
    pub(in crate::lifecycle::directory) fn reach(&self, means: Means<'_>) -> Result<BackupConfig, String> {
        let dir = self.dir.as_ref().map(|dir| {
            // The node checks a folder that has existed before each use, and so continues when it is back.
            if means.repeated.contains(&DIR) || (means.starts_program && dir.exists()) {
                return Ok(means.data_dir.join(&dir.path));
            }
            dir.reach(DIR, means.data_dir)
        });
        let dir = dir.transpose()?;
        let s3 = self
            .bucket
            .as_ref()
            .map(|bucket| bucket.reach(means))
            .transpose()?;
        let keys = self.keys(means)?;
        let length = |millis: Option<u64>| millis.map(Duration::from_millis);
        // This names each field, so a new setting does not compile until it is continued.
        Ok(BackupConfig {
            dir,
            s3,
            interval: length(self.interval_ms),
            keep_count: self.keep_count,
            keep_days: self.keep_days,
            continuous: self.continuous,
            archive_keep: length(self.archive_keep_ms),
            archive_interval: length(self.archive_interval_ms),
            archive_check_interval: length(self.archive_check_interval_ms),
            archive_bytes_max: self.archive_bytes_max,
            encryption_key_file: keys.encryption_key_file,
            encryption_key: keys.encryption_key,
        })
    }

    /// Returns settings that have the key of these backups: one with its id, or else the one in its file.
    fn keys(&self, means: Means<'_>) -> Result<BackupConfig, String> {
        if !self.has_key() {
            return Ok(BackupConfig::default());
        }
        if means.repeated.contains(&KEY) {
            return Ok(means.own.backup.clone());
        }
        let in_file = BackupConfig {
            encryption_key_file: self.key_file.as_ref().map(PathBuf::from),
            ..BackupConfig::default()
        };
        let mut all = [&in_file]
            .into_iter()
            .chain(means.configs().map(|config| &config.backup));
        let with_id = all.find(|backup| self.key_id.is_some() && key_id_of(backup) == self.key_id);
        let found = with_id.or_else(|| key_id_of(&in_file).map(|_| &in_file));
        found.cloned().ok_or_else(|| match (&self.key_id, &self.key_file) {
            (None, Some(file)) => format!("{KEY} ({file}) is missing, unreadable or has no key: correct that file"),
            (id, file) => format!(
                "the program encrypts its backups with the key {}, which this process lacks ({}): name its file in \
                 CONCORD_BACKUP_ENCRYPTION_KEY_FILE",
                id.as_deref().unwrap_or(UNKNOWN_KEY),
                file.as_ref().map_or("backup.encryption_key".to_owned(), |file| format!("{KEY} = {file}"))
            ),
        })
    }
}

/// Returns the id of the key that encrypts, if it can be read. Blocks.
fn key_id_of(backup: &BackupConfig) -> Option<String> {
    // A pipe can be read only once, and opening it could block.
    if backup
        .encryption_key_file
        .as_ref()
        .is_some_and(|file| !file.is_file())
    {
        return None;
    }
    backup
        .encryption_keys()
        .ok()?
        .ids()
        .first()
        .map(ToString::to_string)
}

impl Group for BackupSettings {
    const NAME: &'static str = "the backups";
    const PREFIX: &'static str = "backup.";

    fn settings(&self) -> Vec<Setting> {
        // This pattern has no `..`, so a new field does not compile until it has a row.
        let Self {
            dir,
            bucket,
            key_id,
            key_file,
            continuous,
            interval_ms,
            keep_count,
            keep_days,
            archive_keep_ms,
            archive_interval_ms,
            archive_check_interval_ms,
            archive_bytes_max,
        } = self;
        let keep_count = keep_count.and_then(|count| u64::try_from(count).ok());
        let mut settings = bucket.as_ref().map(Bucket::settings).unwrap_or_default();
        settings.extend(Setting::all([
            (DIR, dir.clone().map(Value::Folder)),
            (KEY, Value::of_secret(key_id.as_ref(), key_file.as_ref())),
            ("backup.interval", interval_ms.map(Value::Millis)),
            ("backup.keep_count", keep_count.map(Value::Number)),
            ("backup.keep_days", keep_days.map(Value::Number)),
            ("backup.continuous", continuous.then_some(Value::True)),
            ("backup.archive_keep", archive_keep_ms.map(Value::Millis)),
            ("backup.archive_bytes_max", archive_bytes_max.map(Value::Number)),
            ("backup.archive_interval", archive_interval_ms.map(Value::Millis)),
            (
                "backup.archive_check_interval",
                archive_check_interval_ms.map(Value::Millis),
            ),
        ]));
        settings
    }

    fn location(&self) -> Option<Location> {
        match &self.dir {
            Some(dir) => dir.is_outside().then(|| Location::Folder(DIR, dir.clone())),
            None => self.bucket_url().map(|url| Location::Bucket(url.to_owned())),
        }
    }

    fn excludes(&self, setting: &str) -> bool {
        let Some(bucket) = &self.bucket else {
            return self.dir.is_some() && setting.starts_with("backup.s3.");
        };
        let uses_tls = bucket
            .endpoint
            .as_ref()
            .is_some_and(|endpoint| !endpoint.starts_with("http://"));
        setting == DIR || (setting == ALLOW_HTTP && uses_tls)
    }

    fn refresh(&mut self, start: &Self, repeated: &[&str]) {
        if repeated.contains(&DIR) {
            self.dir.clone_from(&start.dir);
        }
        if repeated.contains(&KEY) {
            self.key_id = start.key_id.clone().or(self.key_id.take());
            self.key_file = start.key_file.clone().or(self.key_file.take());
        }
        if let (Some(bucket), Some(of_start)) = (&mut self.bucket, &start.bucket)
            && repeated.contains(&URL)
        {
            bucket.has_platform_credentials = of_start.has_platform_credentials;
        }
    }

    fn remember(&mut self, earlier: &Self) {
        if let (Some(dir), Some(seen)) = (&mut self.dir, &earlier.dir) {
            dir.remember(seen);
        }
        if self.key_id.is_none() && self.key_file.is_some() && self.key_file == earlier.key_file {
            self.key_id.clone_from(&earlier.key_id);
        }
    }
}

impl Bucket {
    fn of(s3: &S3Config) -> Self {
        Self {
            url: format!("s3://{}/{}", s3.bucket, s3.prefix),
            endpoint: s3.endpoint.clone(),
            region: s3.region.clone(),
            path_style: s3.path_style,
            allow_http: s3.allow_http,
            has_platform_credentials: s3.credentials == S3Credentials::Platform,
        }
    }

    fn settings(&self) -> Vec<Setting> {
        let has_region = self.region != S3Config::REGION_DEFAULT;
        Setting::all([
            (URL, Some(Value::Text(self.url.clone()))),
            ("backup.s3.endpoint", self.endpoint.clone().map(Value::Text)),
            (
                "backup.s3.region",
                has_region.then(|| Value::Text(self.region.clone())),
            ),
            ("backup.s3.path_style", self.path_style.then_some(Value::True)),
            (ALLOW_HTTP, self.allow_http.then_some(Value::True)),
        ])
    }

    fn reach(&self, means: Means<'_>) -> Result<S3Config, String> {
        let setting = format!("{URL} ({})", self.url);
        if !cfg!(feature = "s3") {
            return Err(format!(
                "the program has {setting}, and this build lacks the feature `s3`"
            ));
        }
        let mut s3 = S3Config::new(&self.url, S3Credentials::Platform).map_err(|error| error.to_string())?;
        match means.configs().find_map(|config| config.backup.s3.clone()) {
            // This keeps the files of its access key, which the node reads again.
            Some(supplied) => {
                s3 = S3Config {
                    bucket: s3.bucket,
                    prefix: s3.prefix,
                    ..supplied
                };
            }
            None if self.has_platform_credentials => {}
            None if let Some(access_key) = &means.own.access_key => s3.credentials = access_key.clone(),
            None => {
                return Err(format!(
                    "this process has no credentials for {setting}: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
                     or name the settings of the program in CONCORD_CONFIG"
                ));
            }
        }
        s3.endpoint.clone_from(&self.endpoint);
        s3.region.clone_from(&self.region);
        s3.path_style = self.path_style;
        s3.allow_http = self.allow_http;
        Ok(s3)
    }
}
