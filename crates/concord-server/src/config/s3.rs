//! The settings of an S3 bucket for backups.

use std::collections::BTreeMap;
use std::fmt;

use concord_kv::config::{S3Config, S3Credentials};

use super::ConfigError;
use super::load::{credential_of, unused};
use super::settings::Draft;
use super::{Place, Secret};

const URL: &str = "backup.s3.url";
const ENDPOINT: &str = "backup.s3.endpoint";
/// The standard variables of S3 tools, which are accepted as well.
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const KEY: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];

/// The kind of credentials that a setting names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CredentialsName {
    Keys,
    Platform,
}

impl CredentialsName {
    pub(super) const ALL: [(&'static str, Self); 2] = [("keys", Self::Keys), ("platform", Self::Platform)];
}

/// The settings of a bucket from the file, the environment and the flags.
#[derive(Default)]
pub(super) struct S3Draft {
    pub(super) url: Option<String>,
    pub(super) endpoint: Option<String>,
    pub(super) region: Option<String>,
    pub(super) path_style: Option<bool>,
    pub(super) allow_http: Option<bool>,
    pub(super) credentials: Option<CredentialsName>,
    pub(super) access_key_id: Option<String>,
    pub(super) secret_access_key: Option<Secret>,
    pub(super) secret_access_key_file: Option<String>,
    pub(super) session_token_file: Option<String>,
    /// Standard variables of S3 tools, by name.
    environment: BTreeMap<String, Secret>,
}

impl fmt::Debug for S3Draft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Draft")
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

impl S3Draft {
    /// Stores a standard variable of S3 tools, if it may be needed.
    pub(super) fn hear(&mut self, name: &str, value: &str) {
        let is_known = [KEY_ID, KEY, SESSION_TOKEN].contains(&name) || REGIONS.contains(&name);
        if is_known && !value.is_empty() {
            self.environment.insert(name.to_owned(), Secret::new(value));
        }
    }

    fn heard(&self, name: &str) -> Option<&Secret> {
        self.environment.get(name)
    }

    fn region(&self) -> Option<String> {
        let heard = || REGIONS.iter().find_map(|name| self.heard(name));
        let region = self.region.clone();
        region.or_else(|| heard().map(|region| region.expose().to_owned()))
    }

    fn credentials(&self, places: &BTreeMap<&'static str, Place>) -> Result<S3Credentials, ConfigError> {
        let of_keys = [
            "backup.s3.access_key_id",
            "backup.s3.secret_access_key",
            "backup.s3.secret_access_key_file",
            "backup.s3.session_token_file",
        ];
        let [id_key, secret_key, file_key, _] = of_keys;
        if self.credentials == Some(CredentialsName::Platform) {
            let unused = of_keys.into_iter().find(|key| places.contains_key(key));
            let refused = |key| {
                ConfigError::contradiction(
                    key,
                    "has no effect unless keys is set in",
                    "backup.s3.credentials",
                )
            };
            return unused.map_or(Ok(S3Credentials::Platform), |key| Err(refused(key)));
        }
        let secret = match (&self.secret_access_key, &self.secret_access_key_file) {
            (Some(_), Some(_)) => {
                return Err(ConfigError::contradiction(
                    file_key,
                    "cannot be combined with",
                    secret_key,
                ));
            }
            (Some(secret), None) => Some(secret.clone()),
            (None, Some(path)) => Some(credential_of(path)?),
            (None, None) => None,
        };
        let token = self
            .session_token_file
            .as_deref()
            .map(credential_of)
            .transpose()?;
        match (self.access_key_id.clone(), secret) {
            (Some(id), Some(secret)) => Ok(S3Credentials::Keys {
                id,
                secret,
                session_token: token,
            }),
            (None, Some(_)) => Err(ConfigError::missing(id_key, "a secret access key needs an id")),
            (Some(_), None) => Err(ConfigError::missing(
                file_key,
                "an access key id needs a secret, here or in backup.s3.secret_access_key",
            )),
            (None, None) => self.keys_heard(token),
        }
    }

    fn keys_heard(&self, token: Option<Secret>) -> Result<S3Credentials, ConfigError> {
        let (Some(id), Some(secret)) = (self.heard(KEY_ID), self.heard(KEY)) else {
            let reason = format!(
                "a bucket needs credentials. Set it with backup.s3.secret_access_key_file, \
                 or the variables {KEY_ID} and {KEY}, or backup.s3.credentials = \"platform\""
            );
            return Err(ConfigError::missing("backup.s3.access_key_id", reason));
        };
        Ok(S3Credentials::Keys {
            id: id.expose().to_owned(),
            secret: secret.clone(),
            session_token: token.or_else(|| self.heard(SESSION_TOKEN).cloned()),
        })
    }
}

/// Builds the configuration. Rejects settings without an effect.
pub(super) fn build(
    draft: &Draft,
    places: &BTreeMap<&'static str, Place>,
) -> Result<Option<S3Config>, ConfigError> {
    let s3 = &draft.s3;
    let Some(url) = &s3.url else {
        unused(places, "backup.s3.", URL, "has no effect without")?;
        return Ok(None);
    };
    if draft.backup_dir.is_some() {
        return Err(ConfigError::contradiction(
            URL,
            "cannot be combined with",
            "backup.dir",
        ));
    }
    // Checks the URL first, because credentials are useless without a valid one.
    let mut config = S3Config::new(url, S3Credentials::Platform)?;
    config.credentials = s3.credentials(places)?;
    config.endpoint.clone_from(&s3.endpoint);
    if let Some(region) = s3.region() {
        config.region = region;
    }
    let by_path = s3.endpoint.is_some() || config.path_style;
    config.path_style = s3.path_style.unwrap_or(by_path);
    config.allow_http = s3.allow_http.unwrap_or(false);
    let is_http = |endpoint: &String| endpoint.starts_with("http://");
    if config.allow_http && !config.endpoint.as_ref().is_some_and(is_http) {
        let reason = "has no effect without an http:// address in";
        return Err(ConfigError::contradiction(
            "backup.s3.allow_http",
            reason,
            ENDPOINT,
        ));
    }
    Ok(Some(config))
}
