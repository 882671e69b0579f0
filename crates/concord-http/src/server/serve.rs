//! Builds the listeners from their parts.

use std::io;
use std::sync::Arc;

use concord_kv::config::{Config, HttpConfig, is_loopback};
use concord_kv::{Concord, limits};
use concord_listener::{Limits, Listener};
use concord_net::tls::Tls;
use tokio::net::TcpListener;

use crate::extract::app::Common;
use crate::prometheus::HttpStats;
use crate::routes::handlers::Handlers;
use crate::server::authenticate::Authenticator;
pub(crate) use crate::server::authenticate::Proofs;
use crate::server::browsers::{Browsers, Hosts};
use crate::server::intake::Intake;
use crate::server::pipeline::Pipeline;
use crate::server::traced::Tracer;
use crate::templates::Routes;
use crate::{routes as router, server::cors};

/// Starts the main listener for `concord`, and returns it with its metrics.
pub(crate) fn serve(
    concord: &Concord,
    (config, node): (&HttpConfig, &Config),
    socket: TcpListener,
    proofs: Proofs,
    tls: Option<Arc<Tls>>,
) -> io::Result<(Listener, Arc<HttpStats>)> {
    let common = Arc::new(Common {
        body_bytes_max: config.body_bytes_max,
    });
    let (router, tables) = router::build(common, config).map_err(io::Error::other)?;
    let names = tables.methods.iter().map(|(route, _)| route.clone());
    let routes = Arc::new(Routes::new(names.collect()));
    Limits::set_budget(config);
    let limits = Limits::new(config).within_open_files(node, "http");
    let stats = HttpStats::new(Arc::clone(&routes), &tables.methods, limits.connections_max);
    let stats = Arc::new(stats);
    let intake = Intake::new(Arc::clone(&routes), tables.without_body);
    let hosts = match &config.allowed_hosts {
        Some(names) => Hosts::Only(names.clone()),
        None => hosts_of(&config.listen),
    };
    let pages = cors::layer(&config.allowed_origins).map_err(io::Error::other)?;
    let counted = Some(Arc::clone(&stats));
    let authenticator =
        Authenticator::new(concord, proofs, config.body_bytes_max, intake, counted).showing(pages);
    let tracer = Tracer::new(concord.service().traces(), routes, tls.is_some());
    let browsers = Browsers::new(hosts, &config.allowed_origins);
    let pipeline =
        Pipeline::new(Handlers::all(router), authenticator, browsers, tracer).counted(Arc::clone(&stats));
    Ok((Listener::start(socket, pipeline, &limits, tls)?, stats))
}

/// Starts the listener that serves only the metrics of `concord`. It uses the same TLS settings as the main listener.
/// It also needs the same tokens, unless `proofs` says otherwise. `stats` are the metrics of the main listener.
pub(crate) fn serve_metrics(
    concord: &Concord,
    listen: &str,
    socket: TcpListener,
    proofs: Proofs,
    tls: Option<Arc<Tls>>,
    stats: Option<Arc<HttpStats>>,
) -> io::Result<Listener> {
    let config = HttpConfig::new(listen);
    let common = Arc::new(Common {
        body_bytes_max: config.body_bytes_max,
    });
    let authenticator = Authenticator::new(concord, proofs, config.body_bytes_max, Intake::default(), stats);
    let pipeline = Pipeline::new(
        Handlers::without_keys(router::only_metrics(common)),
        authenticator,
        Browsers::new(hosts_of(listen), &[]),
        Tracer::off(),
    );
    let mut limits = Limits::new(&config);
    limits.connections_max = limits::METRICS_CONNECTIONS_MAX;
    Listener::start(socket, pipeline, &limits, tls)
}

/// Returns the host names that a listener accepts if `http.allowed_hosts` is not set: on a loopback address only IP
/// addresses and `localhost`, otherwise any.
fn hosts_of(listen: &str) -> Hosts {
    if is_loopback(listen) {
        Hosts::Only(Vec::new())
    } else {
        Hosts::Any
    }
}
