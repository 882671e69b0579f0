//! Applies the settings that change without a restart, on SIGHUP: the filter of the log, the cluster secrets and the
//! access key of the bucket.
//!
//! The configuration is loaded as at the start. If that fails, or a change is rejected, the old values stay in use.

use std::collections::BTreeMap;
use std::sync::Arc;

use concord_cli::{CliError, Loaded};
use concord_kv::config::SettingSource;
use concord_kv::interface::load::Values;
use concord_kv::{Concord, Config};
use tokio::sync::Mutex;

/// Loads the configuration again, from the sources of the start.
pub(super) type Load = Box<dyn Fn() -> Result<Loaded, CliError> + Send + Sync>;
/// Replaces the filter of the log.
pub(super) type SetFilter = Box<dyn Fn(&str) -> Result<(), CliError> + Send + Sync>;

/// The settings that a reload applies.
const APPLIED: [&str; 2] = ["logging.filter", "peers.secret"];
/// The settings that it applies to a bucket that keeps its server.
const BUCKET_KEYS: [&str; 4] = [
    "backup.s3.access_key_id",
    "backup.s3.secret_access_key",
    "backup.s3.secret_access_key_file",
    "backup.s3.session_token_file",
];

/// The settings of a running process.
pub(super) struct Settings {
    load: Load,
    set_filter: SetFilter,
    /// The values at the start, as text.
    started_with: BTreeMap<&'static str, String>,
    /// The configuration in use. A node that starts again in this process gets it.
    in_use: Mutex<Values>,
}

impl Settings {
    /// `config` is `loaded.values` with the changes of the start.
    pub(super) fn new(loaded: &Loaded, config: Values, load: Load, set_filter: SetFilter) -> Arc<Self> {
        Arc::new(Self {
            load,
            set_filter,
            started_with: loaded.texts().collect(),
            in_use: Mutex::new(config),
        })
    }

    pub(super) async fn in_use(&self) -> Values {
        self.in_use.lock().await.clone()
    }

    /// Loads the configuration, applies its changes, and logs the outcome.
    pub(super) async fn reload(self: Arc<Self>, concord: &Concord) {
        let own = Arc::clone(&self);
        let loaded = match tokio::task::spawn_blocking(move || (own.load)()).await {
            Ok(Ok(loaded)) => loaded,
            Ok(Err(error)) => {
                tracing::error!(%error, "cannot reload the settings; the old ones stay in use");
                return;
            }
            // The process ends.
            Err(_) => return,
        };
        let mut in_use = self.in_use.lock().await;
        self.apply_filter(&mut in_use, &loaded);
        for warning in loaded.warnings() {
            tracing::warn!("{warning}");
        }
        if let Err(error) = apply_secrets(&mut in_use.node, &loaded.values.node, concord).await {
            tracing::error!(%error, "cannot change the cluster secrets; the old ones stay in use");
        }
        let buckets = in_use
            .node
            .backup
            .s3
            .as_ref()
            .zip(loaded.values.node.backup.s3.as_ref());
        let bucket_keys = buckets.is_some_and(|(in_use, loaded)| in_use.renew_keys(loaded));
        let is_applied = |key: &str| APPLIED.contains(&key) || (bucket_keys && BUCKET_KEYS.contains(&key));
        let now: BTreeMap<_, _> = loaded.texts().collect();
        let keys = now
            .keys()
            .chain(self.started_with.keys().filter(|key| !now.contains_key(*key)));
        let changed = keys.filter(|key| now.get(*key) != self.started_with.get(*key));
        let changed: Vec<&str> = changed.copied().filter(|key| !is_applied(key)).collect();
        if !changed.is_empty() {
            tracing::warn!(settings = changed.join(", "), "these changes need a restart");
        }
        // A flag or a variable overrides the file, and cannot change.
        let filter_from = loaded.source("logging.filter").unwrap_or(&SettingSource::Code);
        let second_secret = in_use
            .node
            .peers
            .as_ref()
            .is_some_and(|peers| peers.second_secret.is_some());
        tracing::info!(filter = in_use.logging.filter, %filter_from, second_secret, bucket_keys, "reloaded the settings");
    }

    fn apply_filter(&self, in_use: &mut Values, loaded: &Loaded) {
        let filter = &loaded.values.logging.filter;
        if *filter != in_use.logging.filter {
            match (self.set_filter)(filter) {
                Ok(()) => in_use.logging.filter.clone_from(filter),
                Err(error) => {
                    tracing::error!(%error, "cannot change the filter of the log; the old one stays in use")
                }
            }
        }
    }
}

async fn apply_secrets(in_use: &mut Config, wanted: &Config, concord: &Concord) -> Result<(), CliError> {
    let (Some(in_use), Some(wanted)) = (&mut in_use.peers, &wanted.peers) else {
        return Ok(());
    };
    if (&in_use.secret, &in_use.second_secret) == (&wanted.secret, &wanted.second_secret) {
        return Ok(());
    }
    let (Some(_), Some(secret)) = (&in_use.secret, &wanted.secret) else {
        return Err(CliError::Usage(
            "adding a first cluster secret, or removing it, needs a restart".to_owned(),
        ));
    };
    concord
        .change_cluster_secret(secret, wanted.second_secret.as_ref())
        .await?;
    let change = match (in_use.secret == wanted.secret, &wanted.second_secret) {
        (false, _) => "swapped the two cluster secrets",
        (true, Some(_)) => "accepting a second cluster secret",
        (true, None) => "no longer accepting a second cluster secret",
    };
    tracing::info!("{change}");
    in_use.secret.clone_from(&wanted.secret);
    in_use.second_secret.clone_from(&wanted.second_secret);
    Ok(())
}
