//! The TLS settings of a client: trusted authorities, and its own certificate.

use std::path::{Path, PathBuf};
use std::time::Duration;

use concord_connect::tls::{Trust, client_config};

use super::connection::Connector;
use super::error::ClientError;

/// The certificates of a client. The client always verifies servers of `https://` endpoints: by their names, and
/// against these authorities or, without any, those of the system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTls {
    /// A PEM file with the trusted authorities. The client then trusts no others.
    pub ca_cert: Option<PathBuf>,
    /// PEM files with the client's certificate and its key, for servers that require one.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl ClientTls {
    /// Whether any setting is present.
    pub(super) fn is_set(&self) -> bool {
        self.ca_cert.is_some() || self.identity.is_some()
    }

    /// Returns the configuration for the HTTP library, and a connector that has it. `is_secure` means that at least one
    /// endpoint uses TLS.
    pub(super) fn configure(
        &self,
        is_secure: bool,
        resolver: &concord_connect::dns::Resolver,
        connect_timeout: Duration,
    ) -> Result<(impl std::any::Any + Clone + Send + Sync + use<>, Connector), ClientError> {
        let trust = match &self.ca_cert {
            Some(path) => Trust::File(path),
            None if is_secure => Trust::Authorities(rustls_native_certs::load_native_certs().certs),
            // The library requires a TLS configuration, although plain HTTP does not use it.
            None => Trust::Authorities(Vec::new()),
        };
        let identity = self
            .identity
            .as_ref()
            .map(|(certificate, key)| (Path::new(certificate), Path::new(key)));
        let config = client_config(trust, identity).map_err(|error| {
            let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
            ClientError::Certificates {
                reason: format!("{error}{}", cause.unwrap_or_default()),
            }
        })?;
        let connector = Connector::new(|tcp| (tcp, config.clone()).into(), resolver, connect_timeout);
        Ok((config, connector))
    }
}
