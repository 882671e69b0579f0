//! The pages beside the services: the JSON gateway, the version, health checks and metrics.

use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, on};
use concord_kv::interface::{Caller, computing};
use concord_listener::Traffic;
use concord_raft::{NodeStatus, Role};
use tower::Service as _;

use crate::error::status;
use crate::metrics::Reading;
use crate::node::{Node, alarms};
use crate::pb::etcdserverpb::AlarmType;
use crate::services::Services;
use crate::{authenticate, gateway};

const PLAIN: (axum::http::HeaderName, &str) = (CONTENT_TYPE, "text/plain; charset=utf-8");

/// The methods of a probe. Some load balancers check with `OPTIONS`.
const PROBE: MethodFilter = MethodFilter::GET.or(MethodFilter::OPTIONS);

#[derive(Clone, Debug)]
struct Pages {
    node: Node,
    services: Services,
    traffic: Arc<Traffic>,
}

/// Adds the JSON gateway of these services to the probes.
pub(crate) fn all(probes: Router, services: Option<&Services>) -> Router {
    probes
        .merge(services.cloned().map(gateway::router).unwrap_or_default())
        .fallback(async || (StatusCode::NOT_FOUND, "404 page not found\n"))
        .method_not_allowed_fallback(async || (StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n"))
}

/// Returns the router of the probes and the metrics. `traffic` are the bytes of the listener.
pub(crate) fn probes(node: &Node, services: &Services, traffic: Arc<Traffic>, is_public: bool) -> Router {
    let pages = Pages {
        node: node.clone(),
        services: services.clone(),
        traffic,
    };
    // The metrics need the same right as those over HTTP.
    let metrics = Router::new().route("/metrics", on(MethodFilter::GET, metrics));
    let metrics = match is_public {
        true => metrics
            .with_state(pages.clone())
            .layer(axum::Extension(Caller::Public)),
        false => authenticate::add(metrics.with_state(pages.clone()), node),
    };
    let metrics = async move |request: Request| {
        let Ok(answer) = metrics.clone().call(gateway::translated(request)).await;
        gateway::readable(answer)
    };
    Router::new()
        .route("/version", on(PROBE, version))
        .route("/health", on(PROBE, health))
        .route("/livez", on(PROBE, checks))
        .route("/livez/{check}", on(PROBE, checks))
        .route("/readyz", on(PROBE, checks))
        .route("/readyz/{check}", on(PROBE, checks))
        .with_state(pages)
        .route("/metrics", on(MethodFilter::GET, metrics))
}

async fn version(State(pages): State<Pages>) -> Response {
    let (server, cluster) = (pages.node.version(), pages.node.cluster_version());
    let text = format!(r#"{{"etcdserver":"{server}","etcdcluster":"{cluster}"}}"#);
    ([(CONTENT_TYPE, "application/json")], text).into_response()
}

async fn health(State(pages): State<Pages>, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    let has = |parameter: &str| query.split('&').any(|given| given == parameter);
    let concord = pages.node.unauthenticated();
    let status = concord.service().node().status();
    let reason = concord.readiness_of(&status).reason();
    let reason = reason.and_then(|reason| problem(&status, has("serializable=true"), reason));
    let mut alarms = alarms::all(&pages.node, status.disk_full || concord.service().is_store_full())
        .into_iter()
        .map(|found| found.alarm().as_str_name());
    let alarm = alarms.find(|name| !has(&format!("exclude={name}")));
    let reason = alarm.map(|name| format!("ALARM {name}")).or(reason);
    let (code, is_healthy) = match reason {
        None => (StatusCode::OK, true),
        Some(_) => (StatusCode::SERVICE_UNAVAILABLE, false),
    };
    let reason = serde_json::Value::from(reason.unwrap_or_default());
    (
        code,
        [PLAIN],
        format!(r#"{{"health":"{is_healthy}","reason":{reason}}}"#),
    )
        .into_response()
}

/// Returns why a node that is not ready is unhealthy, in the words of etcd. `None`: the client does not ask for this.
fn problem(status: &NodeStatus, is_local: bool, reason: String) -> Option<String> {
    let is_running = status.stopped.is_none();
    match status.leader {
        _ if is_local && is_running => None,
        None => Some("RAFT NO LEADER".to_owned()),
        // The alarm reports a full disk, unless the client excludes it.
        Some(_) if status.disk_full && is_running => None,
        Some(_) => Some(format!("RANGE ERROR:{reason}")),
    }
}

/// Answers `/livez` and `/readyz`, and one of their checks below them.
async fn checks(State(pages): State<Pages>, uri: Uri) -> Response {
    let path = uri.path().trim_start_matches('/');
    let (page, only) = path
        .split_once('/')
        .map_or((path, None), |(page, only)| (page, Some(only)));
    let names: &[&str] = match page {
        "livez" => &["serializable_read"],
        _ => &[
            "data_corruption",
            "linearizable_read",
            "non_learner",
            "serializable_read",
        ],
    };
    if only.is_some_and(|only| !names.contains(&only)) {
        return (StatusCode::NOT_FOUND, "404 page not found\n").into_response();
    }
    let parameters = || uri.query().unwrap_or_default().split('&');
    let is_asked = |name: &&&str| match only {
        Some(only) => only == **name,
        // A learner serves all requests, so it is ready.
        None => {
            **name != "non_learner" && !parameters().any(|given| given.strip_prefix("exclude=") == Some(name))
        }
    };
    let results: Vec<_> = names
        .iter()
        .filter(is_asked)
        .map(|name| (name, failure(&pages.node, name)))
        .collect();
    let line = |(name, failure): &(_, Option<String>)| match failure {
        Some(reason) => format!("[-]{name} failed: {reason}\n"),
        None => format!("[+]{name} ok\n"),
    };
    let lines: String = results.iter().map(line).collect();
    if results.iter().any(|(_, failure)| failure.is_some()) {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{lines}{page} check failed\n"),
        )
            .into_response();
    }
    match parameters().any(|given| given.split('=').next() == Some("verbose")) {
        true => format!("{lines}ok\n").into_response(),
        false => "ok\n".into_response(),
    }
}

/// Returns why a check of etcd fails.
fn failure(node: &Node, check: &str) -> Option<String> {
    let concord = node.unauthenticated();
    match check {
        "data_corruption" => {
            alarms::is_raised(node, AlarmType::Corrupt).then(|| "alarm activated: CORRUPT".to_owned())
        }
        "linearizable_read" => concord.readiness().reason(),
        "non_learner" => {
            let is_learner = concord.service().node().status().role == Role::Learner;
            is_learner.then(|| "not supported for learner".to_owned())
        }
        // A read of local data needs only the process.
        _ => None,
    }
}

async fn metrics(State(pages): State<Pages>, request: Request) -> Response {
    let concord = pages.node.of(request.extensions());
    let rendered = async {
        let reading = Reading::take(&pages.node, &concord, pages.traffic)?;
        computing(move || reading.render(pages.services.calls())).await
    };
    match rendered.await {
        Ok(text) => ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response(),
        Err(error) => status(&error).into_http(),
    }
}

#[cfg(test)]
mod tests {
    use concord_kv::{Concord, Config};
    use concord_raft::StopReason;

    use super::*;

    #[tokio::test]
    async fn a_client_that_ignores_a_full_disk_sees_all_other_problems() {
        let db = Concord::open(Config::temporary()).await.unwrap();
        let mut status = db.service().node().status();
        db.shutdown().await.unwrap();
        let unhealthy = |status: &NodeStatus, is_local| {
            problem(status, is_local, "reason".to_owned()).unwrap_or_default()
        };
        status.disk_full = true;
        status.leader = Some(status.node_id);
        assert_eq!(unhealthy(&status, false), "");
        status.leader = None;
        assert_eq!(unhealthy(&status, false), "RAFT NO LEADER");
        assert_eq!(unhealthy(&status, true), "");
        status.stopped = Some(StopReason::Shutdown);
        assert_eq!(unhealthy(&status, true), "RAFT NO LEADER");
    }
}
