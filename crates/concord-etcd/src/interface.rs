//! The etcd API as an interface of a node: checks the settings, binds the address, starts and stops the listener.

mod places;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use concord_kv::config::{ConfigError, EtcdConfig, check_address};
use concord_kv::interface::{Bound, Interface, Server};
use concord_kv::{Concord, Config, OpenError, limits};
use concord_listener::{Address, Limits, Listener, SocketFile, certificates, check_certificates};
use concord_net::tls::Tls;
use concord_raft::tasks::spawn_alone;
use futures::future::{BoxFuture, FutureExt as _};

use self::places::Place;
use crate::cluster;
use crate::limits::RequestLimits;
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
}

impl Interface for Etcd {
    fn check(&self, config: &Config) -> Result<(), ConfigError> {
        for place in Place::all(&self.config)? {
            let exposure = place.exposure(&self.config);
            exposure.check(place.setting, config)?;
            if place.has_services {
                exposure.check_mode(place.setting, config)?;
            }
        }
        places::check_member(&self.config)?;
        Limits::check(&self.config.http)?;
        RequestLimits::of(&self.config).check()?;
        if self.config.auth_by_certificate {
            check_certificates(self.config.http.tls.as_ref())?;
        }
        let advertise = self.config.advertise.as_deref();
        advertise.map_or(Ok(()), |address| check_address("etcd.advertise", address))
    }

    fn with_resolved_paths(&self) -> Option<Arc<dyn Interface>> {
        let mut resolved = self.clone();
        resolved.config.http.resolve_paths();
        Some(Arc::new(resolved))
    }

    fn warnings(&self, config: &Config) -> Vec<String> {
        let places = Place::all(&self.config).unwrap_or_default();
        let for_clients = places.iter().filter(|place| place.has_services);
        let warning = |place: &Place| place.exposure(&self.config).warning("the etcd API", config);
        for_clients.filter_map(warning).collect()
    }

    fn certificates(&self) -> Result<Option<(&'static str, Tls)>, ConfigError> {
        Ok(certificates(&self.config.http)?.map(|tls| ("etcd", tls)))
    }

    fn bind(&self) -> BoxFuture<'_, Result<Box<dyn Bound>, OpenError>> {
        async move {
            let mut addresses = Vec::new();
            for place in Place::all(&self.config)? {
                let socket = match place.is_file {
                    true => Socket::File(SocketFile::bind("etcd", &place.address).await?),
                    false => Socket::Port(Address::bind("etcd", &place.address).await?),
                };
                addresses.push((socket, place));
            }
            let config = self.config.clone();
            Ok(Box::new(Reserved { addresses, config }) as Box<dyn Bound>)
        }
        .boxed()
    }
}

enum Socket {
    Port(Address),
    File(SocketFile),
}

/// The bound addresses, before the listeners accept connections.
struct Reserved {
    addresses: Vec<(Socket, Place)>,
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
        let Self {
            addresses,
            config: own,
        } = *self;
        Limits::set_budget(&own.http);
        let mut limits = Limits::new(&own.http).within_open_files(config, "etcd");
        limits.streams_max = limits::ETCD_STREAMS_MAX;
        limits.ping_timeout = Some(crate::limits::PING_TIMEOUT);
        limits.cancelled_max = Some(limits::ETCD_CANCELLED_MAX);
        let member = Node::new(node.clone())
            .with_config(&own)
            .with_token_ttl(own.token_ttl)
            .election_timeout(config.timing.election_max)
            .progress_every(own.watch_progress);
        // The addresses for clients share the limit.
        limits.connections_max = limits.connections_max.div_ceil(own.listen_urls.len().max(1));
        let mut few = limits;
        few.connections_max = limits::METRICS_CONNECTIONS_MAX;
        let is_secure = addresses.first().is_some_and(|(_, place)| place.is_secure);
        let served = router::build(&member, &own, is_secure);
        let mut servers: Vec<Box<dyn Server>> = Vec::new();
        for (address, place) in addresses {
            let tls = tls.clone().filter(|_| place.is_secure);
            let (name, served, limits) = match place.has_services {
                true => ("etcd", served.clone(), &limits),
                false => ("etcd metrics", served.only_probes(), &few),
            };
            let services = served.services.clone();
            let listener = match address {
                Socket::Port(port) => port.serve(|socket| Listener::start(socket, served, limits, tls))?,
                Socket::File(file) => file.serve(served, limits, tls),
            };
            if servers.is_empty() {
                cluster::announce(&member, listener.local_addr().port(), is_secure);
                spawn_alone(log_readiness(member.unauthenticated()));
            }
            if place.is_file {
                tracing::info!("{name} listening on the Unix socket {}", place.address);
            } else if !servers.is_empty() {
                tracing::info!("{name} listening on {}", listener.local_addr());
            }
            servers.push(Box::new(Running {
                name,
                node: member.clone(),
                listener,
                services,
                drain: own.http.drain,
            }));
        }
        Ok(servers)
    }
}

/// Logs the line that launchers of etcd wait for, when the node is first ready.
async fn log_readiness(concord: Concord) {
    let stopped = concord.service().node().stopped();
    while stopped.borrow().is_none() {
        if concord.readiness().reason().is_none() {
            tracing::info!("ready to serve client requests");
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A running listener.
struct Running {
    name: &'static str,
    node: Node,
    listener: Listener,
    services: Services,
    drain: Option<Duration>,
}

impl Server for Running {
    fn name(&self) -> &'static str {
        self.name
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

    fn alarms(&self) -> Option<Vec<String>> {
        Some(crate::node::alarms::described(&self.node))
    }

    fn shutdown(self: Box<Self>) -> BoxFuture<'static, ()> {
        self.services.stop();
        self.listener.shutdown().boxed()
    }
}
