//! Reads the certificates that a configuration names.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::configuration::certificates::Certificates;
use crate::configuration::config::interface::Interface;
use crate::configuration::config::{Config, ConfigError, peer_tls};

/// Returns a sentence for each problem that the certificates of a configuration have or will have soon. Reads their
/// files; blocks.
///
/// # Errors
///
/// Names the setting whose file is unusable, or belongs to another node than the configured one.
pub fn warnings(config: &Config) -> Result<Vec<String>, ConfigError> {
    let certificates = read(config)?;
    if let Some(node_id) = config.node_id {
        certificates.check_owner(node_id)?;
    }
    Ok(certificates.warnings())
}

/// Reads the configured files, and logs warnings about them. Blocks.
pub(super) fn open(config: &Config) -> Result<Certificates, ConfigError> {
    let certificates = read(config)?;
    certificates.remind();
    Ok(certificates)
}

fn read(config: &Config) -> Result<Certificates, ConfigError> {
    let of = |interface: &Arc<dyn Interface>| {
        let certificates = interface.certificates()?;
        Ok(certificates.map(|(name, tls)| (name, Arc::new(tls))))
    };
    Ok(Certificates {
        interfaces: config
            .interfaces
            .iter()
            .map(of)
            .collect::<Result<_, ConfigError>>()?,
        peers: peer_tls(config)?.map(Arc::new),
        reminded: Mutex::default(),
    })
}
