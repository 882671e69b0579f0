//! The etcd API as an interface of a node: checks the settings, binds the address, starts and stops the listener.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use concord_kv::config::{ConfigError, EtcdConfig, check_address};
use concord_kv::interface::{Bound, Interface, Server};
use concord_kv::{Concord, Config, OpenError, limits};
use concord_listener::{Address, Exposure, Limits, Listener, certificates, check_certificates};
use concord_net::tls::Tls;
use futures::future::{BoxFuture, FutureExt as _};

use crate::cluster;
use crate::node::Node;
use crate::router;
use crate::services::Services;

/// Serves the etcd v3 API of a node. Pass it to [`concord_kv::Config::interface`].
///
/// ```
/// use concord_etcd::Etcd;
/// use concord_kv::{Concord, Config};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let db = Concord::open(Config::temporary().interface(Etcd::at("127.0.0.1:0"))).await?;
/// println!("etcdctl --endpoints {}", db.etcd_address().expect("the etcd API is served"));
/// db.shutdown().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Etcd {
    config: EtcdConfig,
}

impl Etcd {
    /// Creates an interface that listens at `host:port`.
    pub fn at(listen: impl Into<String>) -> Self {
        Self::new(EtcdConfig::new(listen))
    }

    /// Creates an interface with these settings.
    pub const fn new(config: EtcdConfig) -> Self {
        Self { config }
    }

    fn exposure(&self) -> Exposure<'_> {
        Exposure {
            listen: &self.config.listen,
            tls: self.config.http.tls.as_ref(),
            plaintext: self.config.http.plaintext,
        }
    }
}

impl Interface for Etcd {
    fn check(&self, config: &Config) -> Result<(), ConfigError> {
        self.exposure().check("etcd.listen", config)?;
        Limits::check(&self.config.http)?;
        if self.config.auth_by_certificate {
            check_certificates(self.config.http.tls.as_ref())?;
        }
        let advertise = self.config.advertise.as_deref();
        advertise.map_or(Ok(()), |address| check_address("etcd.advertise", address))
    }

    fn warnings(&self, config: &Config) -> Vec<String> {
        self.exposure()
            .warning("the etcd API", config)
            .into_iter()
            .collect()
    }

    fn certificates(&self) -> Result<Option<(&'static str, Tls)>, ConfigError> {
        let Some(tls) = self.config.http.tls.clone() else {
            return Ok(None);
        };
        Ok(Some(("etcd", certificates(tls)?)))
    }

    fn bind(&self) -> BoxFuture<'_, Result<Box<dyn Bound>, OpenError>> {
        async move {
            let address = Address::bind("etcd", &self.config.listen).await?;
            let config = self.config.clone();
            Ok(Box::new(Reserved { address, config }) as Box<dyn Bound>)
        }
        .boxed()
    }
}

/// The bound address, before the listener accepts connections.
struct Reserved {
    address: Address,
    config: EtcdConfig,
}

impl Bound for Reserved {
    fn serve(
        self: Box<Self>,
        node: &concord_kv::interface::LocalNode,
        config: &Config,
        tls: Option<Arc<Tls>>,
    ) -> Result<Vec<Box<dyn Server>>, OpenError> {
        let node = &Concord::from(node.clone());
        let Self { address, config: own } = *self;
        Limits::set_budget(&own.http);
        let mut limits = Limits::new(&own.http).within_open_files(config, "etcd");
        limits.streams_max = limits::ETCD_STREAMS_MAX;
        limits.cancelled_max = Some(limits::ETCD_CANCELLED_MAX);
        let services = Node::new(node.clone())
            .with_token_ttl(own.token_ttl)
            .election_timeout(config.timing.election_max)
            .progress_every(own.watch_progress);
        let is_secure = tls.is_some();
        let served = router::build(&services, &own, is_secure);
        let services = served.services.clone();
        let listener = address.serve(|socket| Listener::start(socket, served, &limits, tls))?;
        cluster::announce(node, &own, listener.local_addr().port(), is_secure);
        Ok(vec![Box::new(Running {
            listener,
            services,
            drain: own.http.drain,
        })])
    }
}

/// The running listener.
struct Running {
    listener: Listener,
    services: Services,
    drain: Option<Duration>,
}

impl Server for Running {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    fn drain(&self) -> Option<Duration> {
        self.drain
    }

    fn connections(&self) -> Option<(usize, usize)> {
        Some(self.listener.connections())
    }

    fn shutdown(self: Box<Self>) -> BoxFuture<'static, ()> {
        self.services.stop();
        self.listener.shutdown().boxed()
    }
}
