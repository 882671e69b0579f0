//! The S3 bucket for backups.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use super::error::ConfigError;
use crate::limits;
use concord_auth::HiddenText as Secret;

/// The default region, also for servers that have no regions.
const REGION: &str = "us-east-1";
const SCHEME: &str = "s3://";
const URL: &str = "backup.s3.url";
const ENDPOINT: &str = "backup.s3.endpoint";

/// An S3 bucket for backups. Requires the feature `s3`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct S3Config {
    /// The name of the bucket.
    pub bucket: String,
    /// The prefix of the keys of backups, without a slash at either end. May be empty.
    pub prefix: String,
    /// The server, as `https://host` or `https://host:port`. `None`: Amazon S3 in the configured region.
    pub endpoint: Option<String>,
    /// The region for which requests are signed.
    pub region: String,
    /// Puts the name of the bucket in the path instead of the host name. This is the default for names with dots, which
    /// the certificates of S3 servers do not cover.
    pub path_style: bool,
    /// Whether the endpoint may use `http://`.
    pub allow_http: bool,
    /// The credentials for the bucket.
    pub credentials: S3Credentials,
    pub(crate) key_files: KeyFiles,
    pub(crate) renewal: Renewal,
}

/// The files from which an access key was read. Like the renewal, they do not count in a comparison.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyFiles {
    pub(crate) secret: Option<PathBuf>,
    pub(crate) token: Option<PathBuf>,
}

impl PartialEq for KeyFiles {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for KeyFiles {}

/// The access key of the last reload. All clones of a configuration share it, and so do their buckets.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renewal(Arc<Mutex<Option<Reloaded>>>);

#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "s3"), expect(dead_code, reason = "only a bucket reads it"))]
pub(crate) struct Reloaded {
    pub(crate) credentials: S3Credentials,
    pub(crate) files: KeyFiles,
    /// Counts the reloads, from 1.
    pub(crate) number: u64,
}

impl Renewal {
    /// Returns the last reload, if it is later than this one.
    #[cfg(feature = "s3")]
    pub(crate) fn after(&self, number: u64) -> Option<Reloaded> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.as_ref().filter(|last| last.number > number).cloned()
    }
}

impl PartialEq for Renewal {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Renewal {}

/// The credentials for a bucket.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum S3Credentials {
    /// An access key.
    Keys {
        /// The id of the access key.
        id: String,
        /// The secret access key.
        secret: Secret,
        /// The session token of temporary credentials.
        session_token: Option<Secret>,
    },
    /// The platform's instance, container or pod credentials, found and renewed in the same way as by Amazon's tools.
    Platform,
}

impl fmt::Debug for S3Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Keys { .. } => "Keys(hidden)",
            Self::Platform => "Platform",
        })
    }
}

impl S3Config {
    pub(crate) const REGION_DEFAULT: &str = REGION;

    /// Returns the configuration for `s3://BUCKET` or `s3://BUCKET/PREFIX`.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Invalid`] if `url` has another form.
    pub fn new(url: &str, credentials: S3Credentials) -> Result<Self, ConfigError> {
        // The message omits the text, because users sometimes put access keys into it.
        let wrong = || {
            let reason = "must be s3://BUCKET or s3://BUCKET/PREFIX: letters, digits, '.', '-', '_', and '/' between names";
            ConfigError::invalid(URL, reason)
        };
        let place = url.strip_prefix(SCHEME).ok_or_else(wrong)?;
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
        let is_name = |name: &str| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
            !name.is_empty() && name.chars().all(is_plain) && !matches!(name, "." | "..")
        };
        let fits = bucket.len() <= limits::S3_BUCKET_BYTES_MAX && prefix.len() <= limits::S3_PREFIX_BYTES_MAX;
        if !fits || !is_name(bucket) || !(prefix.is_empty() || prefix.split('/').all(is_name)) {
            return Err(wrong());
        }
        Ok(Self {
            path_style: has_dot(bucket),
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            endpoint: None,
            region: REGION.to_owned(),
            allow_http: false,
            credentials,
            key_files: KeyFiles::default(),
            renewal: Renewal::default(),
        })
    }

    /// Makes the nodes with this configuration use the access key of `reloaded`. Returns `false`, and changes nothing,
    /// unless both have access keys for the same server.
    #[doc(hidden)]
    pub fn renew_keys(&self, reloaded: &Self) -> bool {
        let has_keys = |config: &Self| config.credentials != S3Credentials::Platform;
        if !has_keys(self)
            || !has_keys(reloaded)
            || self.endpoint != reloaded.endpoint
            || check(reloaded).is_err()
        {
            return false;
        }
        let mut last = self.renewal.0.lock().unwrap_or_else(PoisonError::into_inner);
        *last = Some(Reloaded {
            credentials: reloaded.credentials.clone(),
            files: reloaded.key_files.clone(),
            number: last.as_ref().map_or(1, |last| last.number + 1),
        });
        true
    }

    /// Whether a text is the URL of a bucket rather than a path.
    pub fn is_url(text: &str) -> bool {
        text.starts_with(SCHEME)
    }

    /// Returns the URL as it is written in the settings.
    #[must_use]
    pub fn url(&self) -> String {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        format!("{SCHEME}{}{slash}{}", self.bucket, self.prefix)
    }
}

/// Whether a bucket name contains a dot. The certificates of S3 servers do not cover such a name as part of a host
/// name.
fn has_dot(bucket: &str) -> bool {
    bucket.contains('.')
}

/// How to build a program that supports S3.
pub const BUILD_S3: &str = "build it with `cargo build --release --package concord-server --features s3`";

/// Returns the error for a program that was built without S3 support.
pub(crate) fn no_s3() -> ConfigError {
    let reason = format!("needs a program with S3 support, and this one has none: {BUILD_S3}");
    ConfigError::invalid(URL, reason)
}

/// Returns whether a part of an access key can be a part of a header.
pub(crate) fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

pub(crate) fn check(config: &S3Config) -> Result<(), ConfigError> {
    if cfg!(not(feature = "s3")) {
        return Err(no_s3());
    }
    let is_region = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if config.region.is_empty() || !config.region.chars().all(is_region) {
        return Err(ConfigError::invalid(
            "backup.s3.region",
            "must be a name such as eu-central-1",
        ));
    }
    if let S3Credentials::Keys {
        id,
        secret,
        session_token,
    } = &config.credentials
    {
        let token = session_token
            .as_ref()
            .is_none_or(|token| is_plain(token.expose()));
        if !is_plain(id) || !is_plain(secret.expose()) || !token {
            let reason = "and its secret and session token must be text without spaces";
            return Err(ConfigError::invalid("backup.s3.access_key_id", reason));
        }
    }
    let Some(endpoint) = &config.endpoint else {
        return Ok(());
    };
    let is_http = endpoint.starts_with("http://");
    let address = endpoint
        .strip_prefix("https://")
        .or_else(|| endpoint.strip_prefix("http://"));
    let is_address = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | ':' | '[' | ']');
    if !address.is_some_and(|address| !address.is_empty() && address.chars().all(is_address)) {
        return Err(ConfigError::invalid(
            ENDPOINT,
            "must be https://host or https://host:port",
        ));
    }
    if is_http && !config.allow_http {
        let reason = "sends backups in plain text; use https://, or set backup.s3.allow_http = true";
        return Err(ConfigError::invalid(ENDPOINT, reason));
    }
    Ok(())
}
