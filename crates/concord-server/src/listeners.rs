//! The configured listeners of a node, except the peer listener.

use concord_kv::Config;
use concord_kv::interface::load::Values;

/// Returns the configuration of the node with its listeners.
pub(crate) fn node_of(values: Values) -> Config {
    #[cfg(feature = "http")]
    let http = concord_http::Http::from_values;
    #[cfg(not(feature = "http"))]
    let http = |_: &Values| missing::Missing("HTTP interface (feature `http`)");
    #[cfg(feature = "etcd")]
    let etcd = concord_etcd::Etcd::new;
    #[cfg(not(feature = "etcd"))]
    let etcd = |_: concord_kv::config::EtcdConfig| missing::Missing("etcd API (feature `etcd`)");
    values.into_node(http, etcd)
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
