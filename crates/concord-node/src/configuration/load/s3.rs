//! Decides whether backups go to an S3 bucket, and with which credentials.

use super::environment::{AWS_KEY, AWS_KEY_ID, AWS_REGIONS, AWS_SESSION_TOKEN};
use super::layers::Layers;
use super::named_files;
use super::raw::{CredentialsName, Raw};
use crate::configuration::config::{ConfigError, S3Config, S3Credentials, Secret};

const URL: &str = "backup.s3.url";
const ENDPOINT: &str = "backup.s3.endpoint";
const ALLOW_HTTP: &str = "backup.s3.allow_http";
const CREDENTIALS: &str = "backup.s3.credentials";
const KEY_ID: &str = "backup.s3.access_key_id";
const KEY: &str = "backup.s3.secret_access_key";
const KEY_FILE: &str = "backup.s3.secret_access_key_file";
const TOKEN_FILE: &str = "backup.s3.session_token_file";

pub(super) fn create(layers: &Layers) -> Result<Option<S3Config>, ConfigError> {
    let Some(url) = layers.get(URL, Raw::text) else {
        layers.reject_unused("backup.s3.", URL)?;
        return Ok(None);
    };
    layers.reject_both(URL, "backup.dir")?;
    // Checks the URL first, because credentials are useless without a valid one.
    let mut config = S3Config::new(&url, S3Credentials::Platform)?;
    config.credentials = credentials(layers)?;
    config.key_files.secret = layers.get(KEY_FILE, Raw::path);
    config.key_files.token = layers.get(TOKEN_FILE, Raw::path);
    if let Some(region) = AWS_REGIONS.iter().find_map(|name| layers.credential(name)) {
        config.region = region.expose().to_owned();
    }
    let endpoint = layers.get(ENDPOINT, Raw::text);
    config.path_style |= endpoint.is_some();
    let is_http = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
    if layers.get(ALLOW_HTTP, Raw::boolean) == Some(true) && !is_http {
        layers.reject(
            ALLOW_HTTP,
            "has no effect without an http:// address in",
            ENDPOINT,
        )?;
    }
    Ok(Some(config))
}

fn credentials(layers: &Layers) -> Result<S3Credentials, ConfigError> {
    if layers.get(CREDENTIALS, Raw::choice) == Some(CredentialsName::Platform) {
        for key in [KEY_ID, KEY, KEY_FILE, TOKEN_FILE] {
            layers.reject(key, "has no effect unless keys is set in", CREDENTIALS)?;
        }
        return Ok(S3Credentials::Platform);
    }
    layers.reject_both(KEY_FILE, KEY)?;
    let secret = named_files::credential(layers, KEY_FILE)?.or(layers.get(KEY, Raw::secret));
    let session_token = named_files::credential(layers, TOKEN_FILE)?;
    match (layers.get(KEY_ID, Raw::text), secret) {
        (Some(id), Some(secret)) => Ok(S3Credentials::Keys {
            id,
            secret,
            session_token,
        }),
        (None, Some(_)) => Err(ConfigError::missing(KEY_ID, "a secret access key needs an id")),
        (Some(_), None) => Err(ConfigError::missing(
            KEY_FILE,
            format!("an access key id needs a secret, here or in {KEY}"),
        )),
        (None, None) => keys_of_environment(layers, session_token),
    }
}

pub(super) fn keys_of_environment(
    layers: &Layers,
    token: Option<Secret>,
) -> Result<S3Credentials, ConfigError> {
    let (Some(id), Some(secret)) = (layers.credential(AWS_KEY_ID), layers.credential(AWS_KEY)) else {
        let reason = format!(
            "a bucket needs credentials. Set it with {KEY_FILE}, or the variables {AWS_KEY_ID} and {AWS_KEY}, or \
             {CREDENTIALS} = \"platform\""
        );
        return Err(ConfigError::missing(KEY_ID, reason));
    };
    Ok(S3Credentials::Keys {
        id: id.expose().to_owned(),
        secret: secret.clone(),
        session_token: token.or_else(|| layers.credential(AWS_SESSION_TOKEN).cloned()),
    })
}
