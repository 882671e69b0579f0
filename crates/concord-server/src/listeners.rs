//! The configured listeners of a node, except the peer listener.

use std::time::Duration;

use concord_kv::config::{EtcdConfig, HttpConfig};
use concord_kv::interface::Interface;

#[cfg(feature = "http")]
pub(crate) fn http(
    http: Option<HttpConfig>,
    metrics_listen: Option<String>,
    (metrics_public, metrics_plaintext): (bool, bool),
    auth_by_certificate: bool,
    login_ttl: Option<Duration>,
) -> impl Interface + 'static {
    let mut interface = concord_http::Http::default();
    interface.http = http;
    interface.metrics_listen = metrics_listen;
    interface.metrics_public = metrics_public;
    interface.metrics_plaintext = metrics_plaintext;
    interface.auth_by_certificate = auth_by_certificate;
    interface.login_ttl = login_ttl;
    interface
}

#[cfg(not(feature = "http"))]
pub(crate) fn http(
    _: Option<HttpConfig>,
    _: Option<String>,
    _: (bool, bool),
    _: bool,
    _: Option<Duration>,
) -> impl Interface + 'static {
    missing::Missing("HTTP interface (feature `http`)")
}

#[cfg(feature = "etcd")]
pub(crate) fn etcd(etcd: EtcdConfig) -> impl Interface + 'static {
    concord_etcd::Etcd::new(etcd)
}

#[cfg(not(feature = "etcd"))]
pub(crate) fn etcd(_: EtcdConfig) -> impl Interface + 'static {
    missing::Missing("etcd API (feature `etcd`)")
}

/// Without the feature of a configured listener, opening a node fails.
#[cfg(not(all(feature = "http", feature = "etcd")))]
mod missing {
    use concord_kv::config::ConfigError;
    use concord_kv::interface::{Bound, Interface};
    use concord_kv::{Config, OpenError};
    use concord_net::tls::Tls;
    use futures::future::{self, BoxFuture, FutureExt as _};

    #[derive(Debug)]
    pub(super) struct Missing(pub(super) &'static str);

    impl Interface for Missing {
        fn check(&self, _: &Config) -> Result<(), ConfigError> {
            Ok(())
        }

        fn warnings(&self, _: &Config) -> Vec<String> {
            Vec::new()
        }

        fn certificates(&self) -> Result<Option<(&'static str, Tls)>, ConfigError> {
            Ok(None)
        }

        fn bind(&self) -> BoxFuture<'_, Result<Box<dyn Bound>, OpenError>> {
            future::ready(Err(OpenError::Unsupported { what: self.0 })).boxed()
        }
    }
}
