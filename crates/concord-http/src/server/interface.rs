//! HTTP as an interface of a node: checks the settings, binds the addresses, and starts and stops the listeners
//! together with the node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use concord_kv::config::{ConfigError, HttpConfig, Profile, check_address, is_loopback};
use concord_kv::interface::load::Values;
use concord_kv::interface::{Bound, Interface, Server};
use concord_kv::limits::ETCD_TOKEN_TTL;
use concord_kv::{Concord, Config, OpenError};
use concord_listener::{Address, Exposure, Limits, Listener, certificates, check_certificates};
use concord_net::tls::Tls;
use futures::future::{BoxFuture, FutureExt as _};

use crate::server::serve::{Proofs, serve, serve_metrics};

/// Serves a node over HTTP. Pass it to [`concord_kv::Config::interface`].
///
/// ```
/// use concord_http::Http;
/// use concord_kv::{Concord, Config};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let db = Concord::open(Config::temporary().interface(Http::at("127.0.0.1:0"))).await?;
/// println!("http://{}/api/v1", db.http_address().expect("HTTP is served"));
/// db.shutdown().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Http {
    /// The main listener, which serves the API, the console and `/metrics`. `None`: no main listener.
    pub http: Option<HttpConfig>,
    /// `host:port` of a second listener for `/metrics` and the probes. `None`: only the main listener serves them.
    pub metrics_listen: Option<String>,
    /// Whether the metrics listener answers without a token. The program that collects the metrics then needs no
    /// rights to keys.
    pub metrics_public: bool,
    /// Whether the metrics listener uses no TLS although the main listener does, for probes without a certificate.
    pub metrics_plaintext: bool,
    /// Whether a client certificate can replace the token. A request without a token then has the rights of the token
    /// whose name equals the common name of the certificate. Requires authentication and a client CA.
    pub auth_by_certificate: bool,
    /// How long the token of a login with a password is valid after its last renewal. `None`: five minutes.
    pub login_ttl: Option<Duration>,
}

impl Http {
    /// Creates an interface that listens on `listen` (`host:port`), with the default for every limit.
    pub fn at(listen: impl Into<String>) -> Self {
        Self::new(HttpConfig::new(listen))
    }

    /// Creates an interface with this configuration of the main listener.
    pub fn new(http: HttpConfig) -> Self {
        Self {
            http: Some(http),
            ..Self::default()
        }
    }

    /// Creates the interface that the settings of the program `concord` describe.
    #[doc(hidden)]
    pub fn from_values(values: &Values) -> Self {
        Self {
            http: values.http().cloned(),
            metrics_listen: values.metrics_listen.clone(),
            metrics_public: values.metrics_public,
            metrics_plaintext: values.metrics_plaintext,
            auth_by_certificate: values.http_accepts_certificates(),
            login_ttl: values.etcd.as_ref().map(|etcd| etcd.token_ttl),
        }
    }
}

impl Interface for Http {
    fn check(&self, config: &Config) -> Result<(), ConfigError> {
        if self.auth_by_certificate {
            let tls = self.http.as_ref().and_then(|http| http.tls.as_ref());
            check_certificates(tls)?;
        }
        if let Some(http) = &self.http {
            check_http(http, config)?;
        }
        check_metrics(self, config)
    }

    fn with_resolved_paths(&self) -> Option<Arc<dyn Interface>> {
        let mut resolved = self.clone();
        resolved.http.as_mut()?.resolve_paths();
        Some(Arc::new(resolved))
    }

    fn warnings(&self, config: &Config) -> Vec<String> {
        let http = self.http.as_ref();
        let exposed = http.and_then(|http| exposure(http).warning("HTTP", config));
        let hosts = http
            .into_iter()
            .flat_map(|http| http.allowed_hosts.iter().flatten());
        let unmatched = hosts.filter_map(|name| crate::server::browsers::unmatched(name));
        exposed.into_iter().chain(unmatched).collect()
    }

    fn certificates(&self) -> Result<Option<(&'static str, Tls)>, ConfigError> {
        let tls = self.http.as_ref().map(certificates).transpose()?;
        Ok(tls.flatten().map(|tls| ("http", tls)))
    }

    fn bind(&self) -> BoxFuture<'_, Result<Box<dyn Bound>, OpenError>> {
        async move {
            let http = match &self.http {
                Some(http) => Some(Address::bind("http", &http.listen).await?),
                None => None,
            };
            let metrics = match &self.metrics_listen {
                Some(listen) => Some(Address::bind("metrics", listen).await?),
                None => None,
            };
            let interface = self.clone();
            let bound = Addresses {
                interface,
                http,
                metrics,
            };
            Ok(Box::new(bound) as Box<dyn Bound>)
        }
        .boxed()
    }
}

/// The bound addresses, before the listeners accept connections.
struct Addresses {
    interface: Http,
    http: Option<Address>,
    metrics: Option<Address>,
}

impl Bound for Addresses {
    fn serve(
        self: Box<Self>,
        node: &concord_kv::interface::LocalNode,
        config: &Config,
        tls: Option<Arc<Tls>>,
    ) -> Result<Vec<Box<dyn Server>>, OpenError> {
        let node = &Concord::from(node.clone());
        let mut servers: Vec<Box<dyn Server>> = Vec::new();
        let mut stats = None;
        let login_ttl = self.interface.login_ttl.unwrap_or(ETCD_TOKEN_TTL);
        let proofs = Proofs::new(self.interface.auth_by_certificate, login_ttl);
        if let (Some(http), Some(reserved)) = (&self.interface.http, self.http) {
            let tls = tls.clone();
            let (server, counted) =
                reserved.serve(|socket| serve(node, (http, config), socket, proofs, tls))?;
            stats = Some(counted);
            servers.push(Box::new(Running {
                name: "http",
                drain: http.drain,
                server,
            }));
        }
        if let (Some(listen), Some(reserved)) = (&self.interface.metrics_listen, self.metrics) {
            let proofs = match self.interface.metrics_public {
                true => proofs.without_tokens(),
                false => proofs,
            };
            let tls = tls.filter(|_| !self.interface.metrics_plaintext);
            let server = reserved.serve(|socket| serve_metrics(node, listen, socket, proofs, tls, stats))?;
            servers.push(Box::new(Running {
                name: "metrics",
                drain: None,
                server,
            }));
        }
        Ok(servers)
    }
}

/// A running listener.
struct Running {
    name: &'static str,
    drain: Option<Duration>,
    server: Listener,
}

impl Server for Running {
    fn name(&self) -> &'static str {
        self.name
    }

    fn local_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    fn drain(&self) -> Option<Duration> {
        self.drain
    }

    fn shutdown(self: Box<Self>) -> BoxFuture<'static, ()> {
        self.server.shutdown().boxed()
    }
}

fn exposure(http: &HttpConfig) -> Exposure<'_> {
    Exposure {
        listen: &http.listen,
        tls: http.tls.as_ref(),
        plaintext: http.plaintext,
    }
}

fn check_http(http: &HttpConfig, config: &Config) -> Result<(), ConfigError> {
    exposure(http).check("http.listen", config)?;
    exposure(http).check_mode("http.listen", config)?;
    Limits::check(http)?;
    if http.body_bytes_max < config.value_bytes_max {
        return Err(ConfigError::contradiction(
            "http.body_bytes_max",
            "must be at least",
            "limits.value_bytes_max",
        ));
    }
    if http
        .allowed_hosts
        .as_ref()
        .is_some_and(|hosts| hosts.iter().any(|host| host.contains([':', '/', ' '])))
    {
        return Err(ConfigError::invalid(
            "http.allowed_hosts",
            "must be host names without port",
        ));
    }
    if let Some(other) = http.allowed_origins.iter().find(|origin| !is_origin(origin)) {
        let reason = format!(
            "{other:?} is not an origin as browsers send it: `http://` or `https://`, a host name in lower \
             case, a port only if it is not the default one, and nothing after it"
        );
        return Err(ConfigError::invalid("http.allowed_origins", reason));
    }
    Ok(())
}

/// Returns whether a browser could send `text` as `Origin`. `*` is not accepted: with authentication off, any web
/// page could then write.
fn is_origin(text: &str) -> bool {
    let (name, usual) = match (text.strip_prefix("https://"), text.strip_prefix("http://")) {
        (Some(rest), _) => (rest, ":443"),
        (_, Some(rest)) => (rest, ":80"),
        _ => return false,
    };
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-:[]_".contains(&byte);
    !name.is_empty() && name.bytes().all(fits) && !name.ends_with(usual) && !name.starts_with(':')
}

/// Checks the metrics listener. Metrics reveal less than data, but plaintext still exposes them to the network.
fn check_metrics(interface: &Http, config: &Config) -> Result<(), ConfigError> {
    let Some(listen) = &interface.metrics_listen else {
        return Ok(());
    };
    check_address("metrics.listen", listen)?;
    // The metrics listener uses the certificates of the main listener, if there are any.
    let is_fine = |http: &HttpConfig| http.plaintext || http.tls.is_some();
    let is_fine = interface.metrics_plaintext || interface.http.as_ref().is_some_and(is_fine);
    if config.profile == Profile::Prod && !is_fine && !is_loopback(listen) {
        let reason = "would serve plaintext to other machines; listen on a loopback address, or set \
                      `metrics.plaintext = true` or `http.plaintext = true`";
        return Err(ConfigError::invalid("metrics.listen", reason));
    }
    Ok(())
}
