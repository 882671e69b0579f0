//! Decides which sections a configuration has, and rejects the settings of the others.
//!
//! A section starts with its defaults. The rows of the table then write their fields.

use super::environment::ROOT_TOKEN;
use super::layers::Layers;
use super::raw::{ExporterName, Raw};
use super::values::{LogFormat, OTLP_ENDPOINT, Values};
use super::{listeners, named_files, peers, s3};
use crate::configuration::config::{
    AuditConfig, AuditSync, AuthMode, Config, ConfigError, Profile, RootToken, TraceExporter, TracesConfig,
};

pub(super) fn create(layers: &Layers) -> Result<Values, ConfigError> {
    let mut values = Values::new(Config::dev());
    let is_prod = layers.get("profile", Raw::choice) == Some(Profile::Prod);
    if is_prod {
        if !layers.has("data_dir") {
            return Err(ConfigError::missing(
                "data_dir",
                "the prod profile has no default",
            ));
        }
        values.node.auth = AuthMode::On;
        values.logging.format = LogFormat::Json;
    }
    values.node.backup.s3 = s3::create(layers)?;
    values.node.audit = audit(layers, is_prod)?;
    values.node.traces = traces(layers)?;
    listeners::create(layers, &mut values)?;
    values.node.peers = peers::create(layers)?;
    if values.tls_rules().is_none() {
        let reason = "has no effect without `peers.tls.certificate` or";
        layers.reject("tls.", reason, "http.tls.certificate")?;
    }
    values.node.root_token = root_token(layers)?;
    Ok(values)
}

fn root_token(layers: &Layers) -> Result<Option<RootToken>, ConfigError> {
    let key = "auth.root_token_file";
    let Some(secret) = layers.credential(ROOT_TOKEN) else {
        return Ok(layers.get(key, Raw::path).map(RootToken::File));
    };
    layers.reject(key, "cannot be combined with", ROOT_TOKEN)?;
    Ok(Some(RootToken::Given(secret.clone())))
}

fn audit(layers: &Layers, is_default: bool) -> Result<Option<AuditConfig>, ConfigError> {
    if !layers.get("audit.enabled", Raw::boolean).unwrap_or(is_default) {
        layers.reject_unused("audit.", "audit.enabled")?;
        return Ok(None);
    }
    let mut audit = AuditConfig::new();
    audit.secret = match named_files::shared_secret(layers, "audit.secret_file") {
        // The owner then runs without the audit log of `concord.toml`, and says so. Its backups still apply.
        Err(_) if layers.directory.is_some() => None,
        read => read?,
    };
    audit.secret_file = layers.get("audit.secret_file", Raw::path);
    (audit.log_reads, audit.log_reads_of) = layers.get("audit.log_reads", Raw::reads).unwrap_or_default();
    if layers.get("audit.retention_bytes", Raw::bytes_or_none) == Some(audit.retention_bytes) {
        audit.retention_bytes_min = audit.retention_bytes;
    }
    if layers.get("audit.sync", Raw::choice).unwrap_or(audit.sync) != AuditSync::Async {
        layers.reject(
            "audit.sync_interval",
            "has no effect unless async is set in",
            "audit.sync",
        )?;
    }
    Ok(Some(audit))
}

fn traces(layers: &Layers) -> Result<Option<TracesConfig>, ConfigError> {
    let (key, endpoint) = ("traces.exporter", "traces.endpoint");
    let exporter = match layers.get(key, Raw::choice) {
        None | Some(ExporterName::None) => {
            layers.reject_unused("traces.", key)?;
            return Ok(None);
        }
        Some(ExporterName::Stdout) => {
            layers.reject(endpoint, "has no effect unless otlp is set in", key)?;
            TraceExporter::Stdout
        }
        Some(ExporterName::Otlp) => TraceExporter::Otlp {
            endpoint: layers
                .get(endpoint, Raw::text)
                .unwrap_or_else(|| OTLP_ENDPOINT.to_owned()),
        },
    };
    Ok(Some(TracesConfig::new(exporter)))
}
