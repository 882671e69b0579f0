//! The backups and the archive of a program: how they are recorded, and how another process continues them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Folder, Here, absolute, millis, of_original, text_of};
use crate::configuration::config::{BackupConfig, Config, S3Config, S3Credentials};
use crate::configuration::settings::run_mode::FromFile;

/// The settings of backups, without their keys and credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(in crate::lifecycle::directory) struct BackupNeeds {
    /// Without this and a bucket, the backups are in the data directory.
    pub(super) dir: Option<Folder>,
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

impl BackupNeeds {
    pub(super) fn of(backup: &BackupConfig, key_id: Option<String>, data_dir: &Path) -> Self {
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
            // The key is a secret. `key_id` stands for it.
            encryption_key: _,
        } = backup;
        Self {
            dir: dir.as_ref().map(|dir| Folder::of(dir, data_dir)),
            bucket: s3.as_ref().map(Bucket::of),
            key_id,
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

    /// Keeps the settings of the program that a guest lacks, because it could not reach their location or key.
    pub(super) fn continue_from(&mut self, program: &Self) {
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
        } = program.with_retention_for(self);
        self.continuous |= continuous;
        self.interval_ms = self.interval_ms.or(interval_ms);
        self.keep_count = self.keep_count.or(keep_count);
        self.keep_days = self.keep_days.or(keep_days);
        self.archive_keep_ms = self.archive_keep_ms.or(archive_keep_ms);
        self.archive_interval_ms = self.archive_interval_ms.or(archive_interval_ms);
        self.archive_check_interval_ms = self.archive_check_interval_ms.or(archive_check_interval_ms);
        self.archive_bytes_max = self.archive_bytes_max.or(archive_bytes_max);
        if !self.has_location() {
            self.dir = dir;
            self.bucket = bucket;
        }
        // A process that could not reach the key still knows its id.
        if self.key_id.is_none() || (self.key_id == key_id && self.key_file.is_none()) {
            self.key_id = key_id;
            self.key_file = key_file;
        }
    }

    /// Returns the part of these settings that a start continues. `from_file` says which of them `concord.toml` had added.
    pub(super) fn left_by(&self, start: &Config, from_file: FromFile, here: Here<'_>) -> Self {
        let own = Self::of(&start.backup, None, here.data_dir);
        let names_schedule = own.interval_ms.is_some() || start.names("backup.interval");
        let names_archive = own.continuous || start.names("backup.continuous");
        let mut left = self.clone();
        if names_schedule || from_file.schedule {
            left.interval_ms = None;
        }
        left.continuous &= !names_archive && !from_file.archive;
        let is_off = (names_schedule || names_archive) && !own.is_regular();
        // A copy that turns its backups off has no use for the location of its original.
        let has_left = own.leaves(self) || (is_off && self.has_location() && !here.is_original);
        // The location and the key of the file stay with the file, unless this start has its own backups there.
        let is_of_file = from_file.location || from_file.has_backups();
        let has_own_there =
            own.has_location_of(self) && !start.run_mode.from_file.has_backups() && own.is_regular();
        if !left.is_regular() && (has_left || (is_of_file && !has_own_there)) {
            return Self::default();
        }
        if left.interval_ms.is_none() {
            left.end_retention_of_backups();
        }
        if !left.continuous {
            left.archive_interval_ms = None;
            left.archive_check_interval_ms = None;
            left.end_short_retention_of_archive();
        }
        left
    }

    /// Returns these settings without a retention that would delete what the settings `own` keep, or files of another location.
    fn with_retention_for(&self, own: &Self) -> Self {
        let mut kept = self.clone();
        if own.leaves(self) || own.keep_count.is_some() || own.keep_days.is_some() {
            kept.end_retention_of_backups();
        }
        if own.archive_keep_ms.is_some() {
            kept.archive_bytes_max = None;
        } else if own.leaves(self) || own.archive_bytes_max.is_some() {
            kept.end_short_retention_of_archive();
        }
        kept
    }

    /// Raises the retention that a start states to that of these settings.
    pub(in crate::lifecycle::directory) fn raise_retention(
        &self,
        stated: &BackupConfig,
        backup: &mut BackupConfig,
    ) {
        // `None` means no limit.
        fn higher<T: Ord>(stated: Option<T>, recorded: Option<T>) -> Option<T> {
            Some(stated?.max(recorded?))
        }
        if stated.keep_count.is_some() || stated.keep_days.is_some() {
            backup.keep_count = higher(stated.keep_count, self.keep_count);
            backup.keep_days = higher(stated.keep_days, self.keep_days);
        }
        if stated.archive_bytes_max.is_some() {
            backup.archive_bytes_max = higher(stated.archive_bytes_max, self.archive_bytes_max);
        }
        if let Some(keep) = stated.archive_keep {
            let recorded = self.archive_keep_ms.map(Duration::from_millis);
            backup.archive_keep = Some(keep.max(recorded.unwrap_or(BackupConfig::ARCHIVE_KEEP_DEFAULT)));
        }
    }

    const fn end_retention_of_backups(&mut self) {
        self.keep_count = None;
        self.keep_days = None;
    }

    /// A retention above the default stays, with its size limit, because the default would delete what it has kept.
    fn end_short_retention_of_archive(&mut self) {
        if self.archive_keep_ms <= Some(millis(BackupConfig::ARCHIVE_KEEP_DEFAULT)) {
            self.archive_keep_ms = None;
            self.archive_bytes_max = None;
        }
    }

    /// Keeps backups that a start could not continue. It has written nothing, so its own location does not count.
    pub(super) fn keep_unreached(&mut self, left: &Self) {
        self.dir = None;
        self.bucket = None;
        self.continue_from(left);
    }

    pub(in crate::lifecycle::directory) const fn has_location(&self) -> bool {
        self.dir.is_some() || self.bucket.is_some()
    }

    /// Returns whether these settings name another location than that of `earlier`.
    fn leaves(&self, earlier: &Self) -> bool {
        self.has_location() && !self.has_location_of(earlier)
    }

    /// Returns whether a node with these settings writes to their location by itself.
    pub(in crate::lifecycle::directory) const fn is_regular(&self) -> bool {
        self.continuous || self.interval_ms.is_some()
    }

    pub(in crate::lifecycle::directory) fn has_location_of(&self, other: &Self) -> bool {
        let folder = |needs: &Self| {
            needs
                .dir
                .clone()
                .unwrap_or_else(|| Folder::inside(super::BACKUPS))
        };
        self.bucket_url() == other.bucket_url() && folder(self).is_same(&folder(other))
    }

    pub(in crate::lifecycle::directory) fn bucket_url(&self) -> Option<&str> {
        self.bucket.as_ref().map(|bucket| bucket.url.as_str())
    }

    /// Fills in each setting that `backup` lacks, or returns why this process cannot. `supplied` may have the key, and
    /// the credentials of the bucket. `access_key` is for a bucket that has no others.
    pub(in crate::lifecycle::directory) fn complete(
        &self,
        mut backup: BackupConfig,
        supplied: &BackupConfig,
        access_key: Option<&S3Credentials>,
        here: Here<'_>,
    ) -> Result<BackupConfig, String> {
        let retention = self.with_retention_for(&Self::of(&backup, None, here.data_dir));
        if backup.dir.is_none() && backup.s3.is_none() {
            let (dir, bucket) = (self.dir.as_ref(), self.bucket.as_ref());
            backup.dir = dir.map(|dir| dir.reach("backup.dir", here)).transpose()?;
            backup.s3 = bucket
                .map(|bucket| bucket.reach(supplied.s3.as_ref(), access_key, here))
                .transpose()?;
        }
        if let (Some(id), None, None) = (&self.key_id, &backup.encryption_key_file, &backup.encryption_key) {
            let keys = self.keys(id, supplied)?;
            backup.encryption_key_file = keys.encryption_key_file;
            backup.encryption_key = keys.encryption_key;
        }
        let length = |millis: Option<u64>| millis.map(Duration::from_millis);
        // This names each field, so a new setting does not compile until it is continued.
        Ok(BackupConfig {
            dir: backup.dir,
            s3: backup.s3,
            interval: backup.interval.or(length(self.interval_ms)),
            keep_count: backup.keep_count.or(retention.keep_count),
            keep_days: backup.keep_days.or(retention.keep_days),
            continuous: backup.continuous || self.continuous,
            archive_keep: backup.archive_keep.or(length(retention.archive_keep_ms)),
            archive_interval: backup.archive_interval.or(length(self.archive_interval_ms)),
            archive_check_interval: backup
                .archive_check_interval
                .or(length(self.archive_check_interval_ms)),
            archive_bytes_max: backup.archive_bytes_max.or(retention.archive_bytes_max),
            encryption_key_file: backup.encryption_key_file,
            encryption_key: backup.encryption_key,
        })
    }

    /// Returns the settings whose first key is that of the program.
    fn keys(&self, id: &str, supplied: &BackupConfig) -> Result<BackupConfig, String> {
        let recorded = BackupConfig {
            // Opening another kind of file, such as a pipe, could block.
            encryption_key_file: self
                .key_file
                .as_ref()
                .map(PathBuf::from)
                .filter(|file| file.is_file()),
            ..BackupConfig::default()
        };
        let encrypts_alike = |backup: &&BackupConfig| {
            let keys = backup.encryption_keys();
            keys.is_ok_and(|keys| keys.ids().first().is_some_and(|first| first.to_string() == id))
        };
        let found = [&recorded, supplied].into_iter().find(encrypts_alike);
        found.cloned().ok_or_else(|| {
            let setting = match &self.key_file {
                Some(file) => format!("backup.encryption_key_file = {file}"),
                None => "backup.encryption_key".to_owned(),
            };
            format!(
                "the program encrypts its backups with the key {id}, which this process lacks ({setting}): name its \
                 file in CONCORD_BACKUP_ENCRYPTION_KEY_FILE"
            )
        })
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

    fn reach(
        &self,
        supplied: Option<&S3Config>,
        access_key: Option<&S3Credentials>,
        here: Here<'_>,
    ) -> Result<S3Config, String> {
        let setting = format!("backup.s3.url ({})", self.url);
        if !here.is_original {
            return Err(of_original(&setting));
        }
        if !cfg!(feature = "s3") {
            return Err(format!(
                "the program has {setting}, and this build lacks the feature `s3`"
            ));
        }
        let credentials = match supplied {
            Some(supplied) => supplied.credentials.clone(),
            None if self.has_platform_credentials => S3Credentials::Platform,
            None if let Some(access_key) = access_key => access_key.clone(),
            None => {
                return Err(format!(
                    "this process has no credentials for {setting}: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
                     or name the settings of the program in CONCORD_CONFIG"
                ));
            }
        };
        let mut s3 = S3Config::new(&self.url, credentials).map_err(|error| error.to_string())?;
        s3.endpoint.clone_from(&self.endpoint);
        s3.region.clone_from(&self.region);
        s3.path_style = self.path_style;
        s3.allow_http = self.allow_http;
        Ok(s3)
    }
}
