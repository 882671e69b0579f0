//! Drained and failing instances: of the handles, and of clients over HTTP.

use std::time::Duration;

use concord_kv::recipes::{InstanceState, Registration};
use concord_kv::{Error, ErrorKind};
use concord_server::Concord;
use serde_json::{Value as Json, json};

use super::{LONG, open, soon, until};
use crate::api_suite::access::paths::{ask, root};
use crate::api_suite::access::{READ, confined};
use crate::api_suite::cluster::{Cluster, ROOT};
use crate::api_suite::wire::send;

async fn register(db: &Concord, instance: &str) -> Registration {
    let registry = db.registry().ttl(LONG);
    registry.register("web", instance, "address").await.unwrap()
}

async fn listed(db: &Concord) -> Vec<String> {
    let instances = db.registry().instances("web").await.unwrap();
    instances.into_iter().map(|one| one.instance).collect()
}

async fn states(db: &Concord) -> Vec<String> {
    let all = db.registry().states("web").await.unwrap();
    all.iter()
        .map(|one| format!("{} {}", one.instance, one.state))
        .collect()
}

async fn until_in(registration: &Registration, state: InstanceState) {
    until(state.name(), async || registration.state() == Some(state)).await;
}

fn fact(error: &Error, name: &str) -> Option<String> {
    let found = error.details().find(|(other, _)| *other == name);
    found.map(|(_, detail)| detail.to_string())
}

pub(crate) async fn a_drain_outlasts_a_restart_and_ends_no_process(db: &Concord, peer: &Concord) {
    let operator = peer.registry();
    let old = register(db, "a").await;
    let other = register(db, "b").await;
    let fence = old.fence().unwrap();
    operator.drain("web", "a").reason("<b>disk</b>").await.unwrap();
    assert_eq!(listed(peer).await, ["b"]);
    until_in(&old, InstanceState::Drained).await;
    assert!(old.check().is_ok() && old.fence().is_none());
    old.update("moved").await.unwrap();
    let shown = operator.states("web").await.unwrap().remove(0);
    assert_eq!(shown.mark.unwrap().reason, "<b>disk</b>");
    assert_eq!(
        (shown.value.unwrap().as_text(), shown.token),
        (Some("moved"), None)
    );

    assert!(operator.undrain("web", "a").await.unwrap());
    until_in(&old, InstanceState::Serving).await;
    let again = operator.instances("web").await.unwrap().remove(0);
    assert!(again.token > fence.token && again.value.as_text() == Some("moved"));

    operator.drain("web", "a").await.unwrap();
    let new = register(db, "a").await;
    assert_eq!(new.state(), Some(InstanceState::Drained));
    assert_eq!(states(peer).await, ["a drained", "b serving"]);
    old.deregister().await.unwrap();
    assert!(operator.undrain("web", "a").await.unwrap());
    until_in(&new, InstanceState::Serving).await;
    assert_eq!(listed(peer).await, ["a", "b"]);

    operator.drain("web", "a").await.unwrap();
    new.deregister().await.unwrap();
    assert_eq!(states(peer).await, ["a absent", "b serving"]);
    assert!(operator.undrain("web", "a").await.unwrap());
    assert!(!operator.undrain("web", "a").await.unwrap());
    let unknown = operator.drain("web", "a").await.unwrap_err();
    assert_eq!(unknown.kind(), ErrorKind::NotFound);
    other.deregister().await.unwrap();
}

pub(crate) async fn a_failing_instance_stays_visible_and_replaces_nobody(db: &Concord, peer: &Concord) {
    let old = register(db, "a").await;
    let registry = db.registry().ttl(LONG);
    let new = registry
        .register_failing("web", "a", "new", "starts")
        .await
        .unwrap();
    assert_eq!(states(peer).await, ["a serving"]);
    assert!(old.fence().is_some());
    new.set_serving().await.unwrap();
    soon("the old process ends", old.ended()).await;

    new.set_failing(&"€".repeat(1_000)).await.unwrap();
    let state = format!("@service:web#state#a#{:016x}", new.lease().unwrap().get());
    let written = async || db.scan().prefix(&state).await.unwrap().records[0].mod_revision;
    let before = written().await;
    new.set_failing("another cause").await.unwrap();
    assert!(listed(peer).await.is_empty());
    assert_eq!(written().await, before);
    let shown = peer.registry().states("web").await.unwrap().remove(0);
    assert_eq!(shown.state, InstanceState::Failing);
    assert_eq!(shown.cause, Some("€".repeat(341)));
    assert!(shown.since.is_some_and(|since| since.get() > 0));
    assert!(peer.registry().services().await.unwrap().is_empty());
    let summary = peer.registry().summaries("").await.unwrap().remove(0);
    assert_eq!(
        (summary.instances, summary.serving, summary.failing),
        (0, 0, Some(1))
    );

    // It does not serve, so it is not the last one that does.
    peer.registry().drain("web", "a").await.unwrap();
    new.set_serving().await.unwrap();
    assert_eq!(new.state(), Some(InstanceState::Drained));
    assert!(listed(peer).await.is_empty());
    new.deregister().await.unwrap();
}

#[tokio::test]
async fn drains_at_the_same_time_leave_one_instance_that_serves() {
    let (db, _dir) = open().await;
    let registry = db.registry();
    let names = ["a", "b", "c", "d"];
    let _all = futures::future::join_all(names.map(|name| register(&db, name))).await;
    let drains = names.map(|name| registry.drain("web", name).into_future());
    let results = futures::future::join_all(drains).await;
    let refused: Vec<Error> = results.into_iter().filter_map(Result::err).collect();
    assert_eq!(refused.len(), 1, "{refused:?}");
    assert_eq!(fact(&refused[0], "reason").as_deref(), Some("last_instance"));
    assert!(!refused[0].may_have_written());
    let [last] = <[String; 1]>::try_from(listed(&db).await).unwrap();
    registry.drain("web", last).allow_last().await.unwrap();
    assert!(listed(&db).await.is_empty());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_drain_mark_with_a_ttl_ends_by_itself_and_a_long_reason_is_refused() {
    let (db, _dir) = open().await;
    let one = register(&db, "a").await;
    let drain = db.registry().drain("web", "a").allow_last();
    let refused = drain.clone().reason("x".repeat(1_025)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidRequest);
    let token = one.fence().unwrap().token;
    drain.ttl(LONG).await.unwrap();
    // A drain with so short a TTL could end before the instance has seen it.
    let shorten = db.put("@service:web#drain#a", "");
    shorten.ttl(Duration::from_millis(20)).await.unwrap();
    until("it is back", async || {
        one.fence().is_some_and(|fence| fence.token > token)
    })
    .await;
    assert_eq!(states(&db).await, ["a serving"]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_second_drain_keeps_the_reason_and_never_shortens_the_first() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let (db, _dir) = open().await;
    let _one = register(&db, "a").await;
    let drain = || db.registry().drain("web", "a").allow_last();
    let mark = async || db.registry().states("web").await.unwrap().remove(0).mark.unwrap();
    drain().reason("disk").ttl(HOUR * 2).await.unwrap();
    let first = mark().await;
    drain().reason("disk").ttl(HOUR).await.unwrap();
    let second = mark().await;
    assert_eq!((second.reason.as_str(), second.since), ("disk", first.since));
    assert!(first.expires_at.is_some() && second.expires_at >= first.expires_at);
    drain().reason("kernel").ttl(HOUR * 3).await.unwrap();
    assert!(mark().await.expires_at > second.expires_at);

    drain().await.unwrap();
    drain().ttl(HOUR).await.unwrap();
    let refused = drain().reason("x".repeat(1_024)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidRequest);
    let last = mark().await;
    assert_eq!((last.reason.as_str(), last.expires_at), ("disk; kernel", None));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_token_without_rights_for_states_registers_as_ever_and_cannot_be_drained() {
    let (db, _dir) = open().await;
    let old = confined(&db, "old", &["service:web#*"]).await;
    let new = confined(&db, "new", &["service:web#*", "@service:web#*"]).await;
    let plain = register(&old, "a").await;
    let _with_state = register(&new, "b").await;
    let refused = new.registry().drain("web", "a").await.unwrap_err();
    assert_eq!(fact(&refused, "reason").as_deref(), Some("no_state"));
    assert!(refused.message().contains("`@service:web#*`"), "{refused}");

    db.create_role("reader", READ).await.unwrap();
    let token = db.create_token().role("reader").await.unwrap();
    let reader = db.as_principal(token.secret.expose());
    assert_eq!(states(&reader).await, ["a serving", "b serving"]);
    for caller in [&reader, &old] {
        let registry = caller.registry();
        let errors = [
            registry.drain("web", "b").await.unwrap_err(),
            registry.drain("web", "unknown").await.unwrap_err(),
            registry.undrain("web", "b").await.unwrap_err(),
        ];
        assert_eq!(errors.map(|error| error.kind()), [ErrorKind::Forbidden; 3]);
    }
    let hidden = old.registry().states("web").await.unwrap_err();
    assert_eq!(fact(&hidden, "keys").as_deref(), Some("@service:web#*"));

    new.registry().drain("web", "b").await.unwrap();
    let summary = old.registry().summaries("").await.unwrap().remove(0);
    assert_eq!(summary.serving, 1);
    assert_eq!([summary.failing, summary.drained, summary.absent], [None; 3]);
    let summary = reader.registry().summaries("").await.unwrap().remove(0);
    assert_eq!((summary.failing, summary.drained), (Some(0), Some(1)));
    plain.set_failing("sick").await.unwrap();
    assert_eq!(states(&db).await, ["b drained"]);
    plain.set_serving().await.unwrap();
    assert_eq!(listed(&old).await, ["a"]);
    db.shutdown().await.unwrap();
}

/// Waits until the watches of a node have exactly these selectors.
async fn until_watched(db: &Concord, expected: &[&str]) {
    until("the keys are watched", async || {
        let watchers = db.watchers().unwrap();
        watchers
            .iter()
            .map(|one| one.selector.as_str())
            .eq(expected.iter().copied())
    })
    .await;
}

#[tokio::test]
async fn the_one_watch_of_an_instance_needs_the_rights_for_both_keys() {
    const PATTERNS: [&str; 2] = ["service:web#*", "@service:web#*"];
    const BOTH: &str = "keys service:web#a and @service:web#drain#a";
    let (db, _dir) = open().await;
    let one = register(&confined(&db, "one", &PATTERNS).await, "a").await;
    until_watched(&db, &[BOTH]).await;
    db.delete_acl("one", "@service:web#*").await.unwrap();
    until_watched(&db, &["key service:web#a"]).await;
    assert_eq!(one.state(), Some(InstanceState::Serving));

    let other = register(&confined(&db, "other", &PATTERNS).await, "a").await;
    soon("the replaced instance ends", one.ended()).await;
    until_watched(&db, &[BOTH]).await;
    db.delete_acl("other", "service:web#*").await.unwrap();
    soon("the instance without rights ends", other.ended()).await;
    assert_eq!(other.check().unwrap_err().kind(), ErrorKind::Forbidden);
    db.shutdown().await.unwrap();
}

/// A remote handle has only a few watches of its own.
#[tokio::test]
async fn an_instance_notices_its_drain_mark_on_a_shared_watch() {
    let cluster = Cluster::start(1).await;
    let db = Concord::connect([cluster.url(0)]).unwrap();
    let mut all = Vec::new();
    for number in 0..40 {
        all.push(register(&db, &number.to_string()).await);
    }
    let registry = cluster.node(0).registry();
    registry.drain("web", "39").await.unwrap();
    until_in(&all[39], InstanceState::Drained).await;
    registry.undrain("web", "39").await.unwrap();
    until_in(&all[39], InstanceState::Serving).await;
    db.shutdown().await.unwrap();
    cluster.stop().await;
}

/// An instance of a client over HTTP.
struct Client<'a> {
    url: &'a str,
    lease: Json,
}

const INSTANCE: &str = "/services/web/instances/a";

impl<'a> Client<'a> {
    async fn register(url: &'a str, mut body: Json) -> (Self, Json) {
        body["ttl"] = json!("5m");
        let answer = root(url, "PUT", INSTANCE, &body.to_string()).await;
        let lease = answer["lease"].clone();
        (Self { url, lease }, answer)
    }

    /// Returns the state in the answer, or the code of the error.
    async fn post(&self, route: &str, mut body: Json) -> Json {
        body["lease"] = self.lease.clone();
        let path = format!("{INSTANCE}/{route}");
        let reply = ask(self.url, ROOT, "POST", &path, &body.to_string()).await;
        match reply.status {
            200 => reply.json()["data"]["state"].clone(),
            _ => json!(reply.code()),
        }
    }

    async fn renew(&self) -> Json {
        self.post("keep_alive", json!({})).await
    }
}

#[tokio::test]
async fn the_node_applies_a_drain_mark_at_the_renewal_of_a_client() {
    let cluster = Cluster::start_with_auth(1).await;
    let (db, url) = (cluster.node(0), &cluster.url(0));
    let value = json!({"address": "a:1", "weight": 0.5});
    let (client, first) = Client::register(url, json!({"value": value, "state": "serving"})).await;
    let revision = db.revision();
    assert_eq!(client.renew().await, "serving");
    assert_eq!(db.revision(), revision, "only a change writes");

    let drain = format!("{INSTANCE}/drain");
    let late = ask(
        url,
        ROOT,
        "PUT",
        &drain,
        r#"{"allow_last":true,"wait":"1ms","reason":"disk"}"#,
    )
    .await;
    let error = &late.json()["error"];
    assert_eq!(
        (&error["code"], &error["details"]["mark"]),
        (&json!("timeout"), &json!("stays"))
    );
    assert!(!error.to_string().contains("nothing was written"), "{error}");
    assert_eq!(states(db).await, ["a draining"]);
    tokio::join!(root(url, "PUT", &drain, r#"{"reason":"secret words"}"#), async {
        assert_eq!(client.renew().await, "drained");
    });
    let shown = root(url, "GET", "/services/web?states=true", "").await["instances"][0].take();
    assert_eq!((&shown["state"], &shown["value"]), (&json!("drained"), &value));
    assert_eq!(shown["mark"]["reason"], "disk; secret words");
    assert_eq!(root(url, "GET", "/services", "").await["services"], json!([]));
    assert_eq!(
        root(url, "GET", "/services?states=true", "").await["services"],
        json!([{"service": "web", "instances": 0, "serving": 0, "failing": 0, "drained": 1, "absent": 0}])
    );
    let authorized = format!("authorization: Bearer {ROOT}");
    let metrics = String::from_utf8(send(url, "GET", "/metrics", &authorized, b"").await.body).unwrap();
    assert!(metrics.contains("\nconcord_service_instances{service=\"web\",state=\"drained\"} 1"));
    assert!(metrics.contains("\nconcord_services_unavailable 1") && !metrics.contains("secret words"));

    assert_eq!(root(url, "DELETE", &drain, "").await["removed"], true);
    assert_eq!(client.renew().await, "serving");
    let again = root(url, "GET", "/services/web", "").await["instances"][0].take();
    assert!(again["value"] == value && again["token"].as_u64() > first["token"].as_u64());

    let deregister = format!("{INSTANCE}?lease={}", client.lease);
    assert_eq!(ask(url, ROOT, "DELETE", &deregister, "").await.status, 400);
    root(
        url,
        "DELETE",
        &format!("{deregister}&token={}", first["token"]),
        "",
    )
    .await;
    assert!(db.scan().await.unwrap().records.is_empty() && db.leases().await.unwrap().is_empty());
    cluster.stop().await;
}

#[tokio::test]
async fn a_failing_client_replaces_another_one_only_when_it_is_listed() {
    let cluster = Cluster::start_with_auth(1).await;
    let (db, url) = (cluster.node(0), &cluster.url(0));
    let (plain, answer) = Client::register(url, json!({"value": "plain"})).await;
    assert!(answer.get("state").is_none());
    assert_eq!(
        db.scan().await.unwrap().records.len(),
        1,
        "it has not asked for a state"
    );
    assert_eq!(
        plain.post("update", json!({"state": "failing"})).await,
        "invalid_request"
    );
    let polite = r#"{"value":1,"state":"serving","replace":false}"#;
    let refused = ask(url, ROOT, "PUT", INSTANCE, polite).await;
    assert_eq!(refused.json()["error"]["details"]["lease"], plain.lease);

    let (old, _) = Client::register(url, json!({"value": "old", "state": "serving"})).await;
    let (new, _) = Client::register(
        url,
        json!({"value": "new", "state": "failing", "cause": "starts"}),
    )
    .await;
    assert_eq!(
        (old.renew().await, new.renew().await),
        (json!("serving"), json!("failing"))
    );
    assert_eq!(new.post("update", json!({"state": "serving"})).await, "serving");
    assert_eq!(
        old.post("update", json!({"state": "serving"})).await,
        "lease_not_found"
    );
    assert_eq!(
        db.leases().await.unwrap().len(),
        1,
        "the lease has ended with its state key"
    );

    let failing = json!({"state": "failing", "cause": "full", "value": "newer"});
    assert_eq!(new.post("update", failing).await, "failing");
    let shown = db.registry().states("web").await.unwrap().remove(0);
    assert_eq!(shown.cause.as_deref(), Some("full"));
    assert_eq!(shown.value.unwrap().as_text(), Some("newer"));
    // A process that has been listed does not take the name back from its successor.
    let _successor = register(db, "a").await;
    assert_eq!(
        new.post("update", json!({"state": "serving"})).await,
        "lease_not_found"
    );
    assert_eq!(states(db).await, ["a serving"]);
    cluster.stop().await;
}
