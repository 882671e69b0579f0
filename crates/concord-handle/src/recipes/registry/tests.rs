//! Tests of the registry that need an exact moment, or a node that refuses watches.

use std::sync::Arc;

use concord_remote::http::ClientError;
use concord_remote::{Attempt, Calls, Delivery, Link};
use futures::stream::BoxStream;

use super::*;
use crate::Config;
use crate::tests::link::{PATIENCE, direct};

#[tokio::test]
async fn an_entry_that_was_removed_on_purpose_is_known_without_its_history() {
    let directory = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(directory.path())).await.unwrap();
    let ttl = Duration::from_mins(1);
    let mut registrar = db
        .registry()
        .ttl(ttl)
        .registrar("web".into(), "one".into(), "x")
        .unwrap();
    registrar.advance().await.unwrap();
    let (token, _) = registrar.listed().unwrap();
    let key = registrar.entry.key.clone();
    db.delete(&key).await.unwrap();
    let later = db.put("later", 1).await.unwrap();
    db.compact(later.revision).await.unwrap();
    let start = db.watch().key(&key).from_revision(token.next()).await;
    assert_eq!(start.unwrap_err().kind(), ErrorKind::Compacted);
    assert_eq!(
        registrar.advance().await.unwrap_err().kind(),
        ErrorKind::ConditionFailed
    );
    drop(registrar);
    db.shutdown().await.unwrap();
}

/// The task that keeps an entry registered watches it.
#[tokio::test]
async fn an_instance_stays_registered_if_the_node_has_no_free_watch() {
    let db = Concord::open(Config::temporary().watches_max(1)).await.unwrap();
    let watcher = db.watch().await.unwrap();
    let registration = db.registry().register("web", "one", "x").await.unwrap();
    let ended = tokio::time::timeout(Duration::from_millis(300), registration.ended());
    assert!(ended.await.is_err(), "the instance was not removed");
    assert_eq!(db.registry().instances("web").await.unwrap().len(), 1);
    db.delete(&registration.entry.key).await.unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(10), registration.ended());
    ended.await.expect("its end was not noticed");
    drop((watcher, registration));
    db.shutdown().await.unwrap();
}

/// Like a node of 0.12.0, it cannot decode the watch of two keys.
#[derive(Debug)]
struct OlderNode(Arc<dyn Link>);

impl Link for OlderNode {
    fn send(&self, mut attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
        let keys = String::from_utf8_lossy(&attempt.call).matches("service:").count();
        if attempt.is_watch && keys == 2 {
            attempt.call.truncate(1);
        }
        self.0.send(attempt)
    }
}

#[tokio::test]
async fn an_instance_notices_its_mark_and_its_removal_on_an_older_node() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let link = Arc::new(OlderNode(direct(&db)));
    let remote = Concord::from(Calls::over(link, vec!["node".to_owned()], PATIENCE));
    let registry = remote.registry().ttl(Duration::from_mins(5));
    let mut registrar = registry.registrar("web".into(), "one".into(), "x").unwrap();
    registrar.advance().await.unwrap();
    let mark = "@service:web#drain#one";
    db.put(mark, "by hand").await.unwrap();
    registrar.advance().await.unwrap();
    assert_eq!(registrar.state(), Some(InstanceState::Drained));
    db.delete(mark).await.unwrap();
    registrar.advance().await.unwrap();
    assert_eq!(registrar.state(), Some(InstanceState::Serving));
    db.delete("service:web#one").await.unwrap();
    let ended = registrar.advance().await.unwrap_err();
    assert_eq!(ended.kind(), ErrorKind::ConditionFailed);
    drop(registrar);
    db.shutdown().await.unwrap();
}

/// The mark comes first in the history, but must not hide the end that follows it.
#[tokio::test]
async fn a_revocation_is_noticed_behind_a_mark() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let registry = db.registry().ttl(Duration::from_mins(5));
    let mut registrar = registry.registrar("web".into(), "one".into(), "x").unwrap();
    registrar.advance().await.unwrap();
    let (_, lease) = registrar.listed().unwrap();
    db.put("@service:web#drain#one", "by hand").await.unwrap();
    db.lease_revoke(lease.id).await.unwrap();
    registrar.advance().await.unwrap();
    let ended = registrar.advance().await.unwrap_err();
    assert_eq!(ended.kind(), ErrorKind::ConditionFailed);
    drop(registrar);
    db.shutdown().await.unwrap();
}

/// `deregister` first ends the task that keeps the entry, and can be cancelled after that.
#[tokio::test]
async fn an_instance_is_deregistered_although_that_was_cancelled() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let registry = db.registry().ttl(Duration::from_mins(1));
    let registration = registry.register("web", "one", "x").await.unwrap();
    registration.keeper.abort();
    while !registration.keeper.is_finished() {
        tokio::task::yield_now().await;
    }
    drop(registration);
    let mut seen = registry.watch("web").unwrap();
    let is_gone = async { while !seen.try_next().await.unwrap().unwrap().is_empty() {} };
    let gone = tokio::time::timeout(Duration::from_secs(5), is_gone).await;
    gone.expect("the instance is still registered");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn instances_have_the_order_of_their_names_and_not_of_their_keys_or_tokens() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    for (rest, value) in [("c", "4"), ("z#b", "2"), ("b", "3"), ("a", "1")] {
        db.put(format!("service:web#{rest}"), value).await.unwrap();
    }
    let instances = db.registry().instances("web").await.unwrap();
    let found: Vec<_> = instances
        .iter()
        .map(|one| (one.instance.as_str(), one.value.as_text().unwrap()))
        .collect();
    assert_eq!(found, [("a", "1"), ("b", "2"), ("b", "3"), ("c", "4")]);
    db.shutdown().await.unwrap();
}
