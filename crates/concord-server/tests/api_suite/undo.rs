//! Rollback, revert, and the times and authors of revisions.

use std::time::Duration;

use concord_kv::config::AuditConfig;
use concord_kv::undo::{Action, Counts, Skip};
use concord_kv::{Concord, Config, ErrorKind, Key, Revision, Value};
use serde_json::{Value as Json, json};

use crate::api_suite::access::confined;
use crate::api_suite::cases::{put, refusal};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::indexes::{filled, found};
use crate::api_suite::patience::{PATIENCE, eventually};
use crate::api_suite::watches::{take, told};
use crate::api_suite::wire::send;

async fn content(db: &Concord, prefix: &str, revision: Revision) -> Vec<(Key, Value)> {
    let page = db
        .scan()
        .prefix(prefix)
        .revision(revision)
        .timeout(PATIENCE)
        .await
        .unwrap();
    page.records
        .into_iter()
        .map(|record| (record.key, record.value))
        .collect()
}

pub(crate) async fn a_rollback_is_previewed_confirmed_and_watched(db: &Concord, other: &Concord) {
    db.put_many([("u/changed", "old"), ("u/deleted", "old"), ("u/same", "old")])
        .await
        .unwrap();
    let good = put(db, "beside", 1).await;
    db.put_many([("u/changed", "new"), ("u/created", "new")])
        .await
        .unwrap();
    db.delete("u/deleted").await.unwrap();
    let outdated = other.rollback("u/", good).dry_run().await.unwrap();
    let actions: Vec<_> = outdated.keys.iter().map(|(_, action)| *action).collect();
    assert_eq!(actions, [Action::Change, Action::Delete, Action::Create]);

    let repaired = db.put("u/changed", "newer").await.unwrap().revision;
    let refused = refusal(other.rollback("u/", good).confirm(outdated.plan).await);
    assert_eq!(refused.kind(), ErrorKind::ConditionFailed);
    let preview = other.rollback("u/", good).dry_run().await.unwrap();
    assert_eq!(preview.revision, repaired, "nothing was written");
    let mut watcher = db.watch().prefix("u/").await.unwrap();
    let done = other.rollback("u/", good).confirm(preview.plan).await.unwrap();
    assert_eq!((done.revision, done.counts), (repaired.next(), preview.counts));
    let events = told(&take(&mut watcher, 3).await);
    assert_eq!(
        events,
        [
            "put u/changed \"old\"",
            "delete u/created",
            "put u/deleted \"old\""
        ]
    );

    // An undo is a revision like any other, so it can be undone.
    let listed = db
        .changes("u/")
        .limit(1)
        .await
        .unwrap()
        .into_inner()
        .revisions
        .remove(0);
    assert_eq!((listed.revision, listed.counts), (done.revision, done.counts));
    assert!(db.revision_at(listed.time.unwrap()).await.unwrap() >= done.revision);
    db.put("u/deleted", "later").await.unwrap();
    let refused = refusal(db.revert(done.revision).await);
    assert_eq!(refused.number("changed_later"), Some(1), "{refused}");
    let reverted = db.revert(done.revision).partial().await.unwrap();
    assert_eq!(
        reverted.skipped_keys,
        [(Key::new("u/deleted").unwrap(), Skip::ChangedLater)]
    );
    assert_eq!(
        db.get("u/changed").await.unwrap().as_ref().unwrap().text(),
        Some("newer")
    );

    assert_eq!(
        refusal(db.rollback("", good).await).kind(),
        ErrorKind::InvalidRequest
    );
    assert_eq!(
        refusal(db.revert(Revision::new(1 << 60)).await).kind(),
        ErrorKind::FutureRevision
    );
    db.compact(repaired).await.unwrap();
    let too_old = [
        refusal(db.rollback("u/", good).await),
        refusal(db.revision_at(Duration::from_secs(86_400)).await),
    ];
    for error in too_old {
        assert_eq!(error.compact_revision(), Some(repaired), "{error}");
        assert!(error.message().contains("the oldest time is"), "{error}");
    }
}

pub(crate) async fn a_rollback_is_atomic_beside_a_busy_writer(db: &Concord, other: &Concord) {
    let good = db
        .put_many([("u/0", "good"), ("u/1", "good")])
        .await
        .unwrap()
        .revision;
    let wanted = content(db, "u/", good).await;
    let rollbacks = async {
        for _ in 0..5 {
            db.delete("u/0").await.unwrap();
            let done = db.rollback("u/", good).await.unwrap();
            assert_eq!(content(db, "u/", done.revision).await, wanted);
        }
    };
    let is_done = std::cell::Cell::new(false);
    let writer = async {
        for turn in (0_u64..).take_while(|_| !is_done.get()) {
            put(other, &format!("u/{}", turn % 4), turn).await;
        }
    };
    tokio::join!(writer, async {
        rollbacks.await;
        is_done.set(true);
    });
}

pub(crate) async fn indexes_and_quotas_see_an_undo_as_ordinary_writes(db: &Concord, other: &Concord) {
    let mail = |text: &str| json!({"mail": text});
    let used = async || other.tenants().usage("undone").await.unwrap().keys;
    db.tenants().create("undone").max_keys(2).await.unwrap();
    db.create_index("mail", "$.mail").unique().await.unwrap();
    filled(other, "mail").await;
    put(db, "undone:u/1", mail("x")).await;
    let good = put(db, "undone:u/2", mail("y")).await;

    // The keys exchange their unique values, so no order of single writes would pass.
    let exchanged = [("undone:u/1", mail("y")), ("undone:u/2", mail("x"))];
    db.put_many(exchanged).await.unwrap();
    db.rollback("undone:u/", good).await.unwrap();
    assert_eq!(found(other.lookup("mail").equal("x")).await, "undone:u/1");

    let mistake = db
        .query()
        .prefix("undone:u/")
        .delete_where()
        .await
        .unwrap()
        .revision;
    for (obstacle, value, code) in [
        ("beside", "y", "unique_violation"),
        ("undone:v", "z", "quota_exceeded"),
    ] {
        put(db, obstacle, mail(value)).await;
        assert_eq!(refusal(db.revert(mistake).await).code(), code);
        assert_eq!(found(other.lookup("mail")).await, obstacle, "nothing was written");
        db.delete(obstacle).await.unwrap();
    }
    assert_eq!(used().await, 0);
    db.revert(mistake).await.unwrap();
    assert_eq!(found(other.lookup("mail")).await, "undone:u/1 undone:u/2");
    assert_eq!(used().await, 2);
}

#[tokio::test]
async fn a_revert_is_whole_unless_a_part_is_allowed() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    for way in ["earlier content", "prefix", "confirm", "partial", "partial batch"] {
        db.put_many([("a", "100"), ("b", "0")]).await.unwrap();
        let transfer = db.put_many([("a", "70"), ("b", "30")]).await.unwrap().revision;
        let last = db.put("other", way).await.unwrap().revision;
        let later = db.put("b", "31").await.unwrap().revision;
        let revert = db.revert(transfer);
        for whole in [
            revert.clone(),
            revert.clone().batch(None),
            db.revert_range(transfer..=last),
        ] {
            let refused = refusal(whole.await);
            assert_eq!(
                (refused.kind(), db.revision()),
                (ErrorKind::ConditionFailed, later)
            );
            assert!(refused.message().contains("such as `b`"), "{refused}");
        }
        let preview = revert.clone().dry_run().await.unwrap();
        let (allowed, skipped) = match way {
            "earlier content" => {
                db.put("b", "0").await.unwrap();
                (revert, 0)
            }
            "prefix" => (revert.prefix("a"), 0),
            "confirm" => (revert.confirm(preview.plan), 1),
            "partial" => (revert.partial(), 1),
            _ => (revert.partial().batch(None), 1),
        };
        let done = allowed.await.unwrap();
        assert_eq!((done.counts.changed, done.skipped), (1, skipped), "{way}");
        assert_eq!(db.get("a").await.unwrap().data.unwrap().text(), Some("100"));
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_later_change_of_a_sequence_does_not_stop_a_revert() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let mistake = db.put_many([("order", 1), ("sequence:orders", 1)]).await.unwrap();
    db.put("sequence:orders", 2).await.unwrap();
    let done = db.revert(mistake.revision).await.unwrap();
    let sequence = (Key::new("sequence:orders").unwrap(), Skip::Sequence);
    assert_eq!((done.counts.deleted, done.skipped_keys), (1, vec![sequence]));
    cluster.stop().await;
}

#[tokio::test]
async fn an_undo_needs_the_rights_of_its_writes_and_any_node_names_the_authors() {
    let cluster = Cluster::start_as(2, |config| config.audit(AuditConfig::new())).await;
    let (db, other) = (cluster.node(0), cluster.node(1));
    let good = db
        .put_many([("a:1", "x"), ("b:1", "secret")])
        .await
        .unwrap()
        .revision;
    let team = confined(db, "team", &["a:*"]).await;
    let mistake = team.delete("a:1").await.unwrap().revision;
    let viewer = db.as_principal(db.create_token().role("viewer").await.unwrap().secret.expose());
    assert_eq!(viewer.revert(mistake).dry_run().await.unwrap().counts.created, 1);
    for refused in [
        refusal(viewer.revert(mistake).await),
        refusal(team.rollback_all(good).dry_run().await),
        refusal(team.revert(good).dry_run().await),
    ] {
        assert_eq!(refused.kind(), ErrorKind::Forbidden, "{refused}");
        assert!(!refused.message().contains("b:1"), "{refused}");
    }
    let seen = team.changes("").with_authors().await.unwrap();
    assert!(
        seen.revisions
            .iter()
            .all(|it| it.counts.total() == 1 && it.author.is_none()),
        "{seen:?}"
    );
    team.rollback("a:", good).await.unwrap();

    let history = eventually("the lines are written", async || {
        let history = other.history("a:1").with_authors().await.unwrap().into_inner();
        history.authors.iter().all(Option::is_some).then_some(history)
    })
    .await;
    let authors = history
        .authors
        .iter()
        .flatten()
        .map(|it| format!("{} {}", it.name, it.operation));
    assert!(
        authors.eq(["team undo", "team delete", "embedder put_many"]),
        "{history:?}"
    );
    assert!(history.times.iter().rev().is_sorted() && history.times.iter().all(Option::is_some));
    let lines = db.audit().query().operation("undo").await.unwrap().lines;
    assert!(
        lines[0].contains("\"rollback_to\":") && lines[1].contains("forbidden"),
        "{lines:?}"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn an_undo_over_http_checks_its_input_and_applies_once() {
    let cluster = Cluster::start(1).await;
    let (db, url) = (cluster.node(0), cluster.url(0));
    put(db, "p/a", 1).await;
    db.delete("p/a").await.unwrap();
    let post = async |body: Json| {
        let headers = "content-type: application/json\r\nidempotency-key: once";
        send(
            &url,
            "POST",
            "/api/v1/rollback",
            headers,
            body.to_string().as_bytes(),
        )
        .await
    };
    for (body, cause) in [
        (json!({"prefix": "", "to_revision": 2}), "set `all`"),
        (json!({"to_revision": 2}), "one of `prefix`"),
        (json!({"prefix": "p/"}), "either `to_revision` or `to`"),
        (json!({"prefix": "p/", "to_revision": 0}), "1 or more"),
        (json!({"prefix": "p/", "to": "2026-11-22 10:00"}), "ambiguous"),
        (
            json!({"prefix": "p/", "to": "2999-01-01T00:00:00Z"}),
            "in the future",
        ),
        (
            json!({"prefix": "p/", "to_revision": 2, "confirm": "yes"}),
            "hexadecimal",
        ),
    ] {
        let reply = post(body).await;
        assert!(
            reply.status == 400 && reply.json().to_string().contains(cause),
            "{}",
            reply.json()
        );
    }
    let deleted = send(&url, "GET", "/api/v1/deleted?prefix=p/", "", b"")
        .await
        .json();
    assert_eq!(deleted["data"]["keys"][0]["key"], "p/a");
    let done = post(json!({"key": "p/a", "to_revision": 2})).await.json();
    assert_eq!(done["data"]["keys"], json!([{"key": "p/a", "action": "create"}]));
    let read = send(&url, "GET", "/api/v1/kv/p%2Fa?at=2000-01-01T00:00:00Z", "", b"").await;
    assert_eq!(read.code(), "compacted");
    let later = put(db, "p/a", 2).await;
    assert_eq!(
        post(json!({"key": "p/a", "to_revision": 2})).await.code(),
        "idempotency_conflict"
    );
    assert_eq!(db.revision(), later);
    cluster.stop().await;
}

/// Makes seeded writes below `p/`. Returns each revision with the records at it.
async fn write_history(db: &Concord, seed: u64) -> Vec<(Revision, Vec<(Key, Value)>)> {
    let (mut random, mut states) = (seed, Vec::new());
    for turn in 0..24 {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let key = format!("p/{}", (random >> 40) % 4);
        let revision = match (random >> 50) % 8 {
            0 => db.query().prefix("p/").delete_where().await.unwrap().revision,
            1 | 2 => db.delete(key).await.unwrap().revision,
            _ => put(db, &key, turn).await,
        };
        states.push((revision, content(db, "p/", revision).await));
    }
    states.dedup_by_key(|(revision, _)| *revision);
    states
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_from_the_archive_equals_a_read_at_its_revision() {
    futures::future::join_all((39..45).map(roll_back_to_each_archived_revision)).await;
}

/// After a seeded history, a rollback to each revision equals the read that was made at that revision.
async fn roll_back_to_each_archived_revision(seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config::at(dir.path().join("data"));
    config.backup.continuous = true;
    config.backup.dir = Some(dir.path().join("backups"));
    let db = Concord::open(config).await.unwrap();
    let past = db.node().unwrap().past().unwrap();
    past.wait_for(put(&db, "beside", 0).await).await;
    let states = write_history(&db, seed).await;
    let history = db.history("p/0").await.unwrap().into_inner();
    let listed = db.changes("p/").await.unwrap().into_inner().revisions;
    let newest = put(&db, "beside", 1).await;
    db.compact(newest).await.unwrap();

    let archived = db.history("p/0").timeout(PATIENCE).await.unwrap().into_inner();
    assert_eq!(
        (&archived.versions, &archived.times),
        (&history.versions, &history.times)
    );
    let first = db
        .history("p/0")
        .ascending()
        .limit(2)
        .timeout(PATIENCE)
        .await
        .unwrap();
    assert!(first.next.is_some() && first.versions.iter().eq(history.versions.iter().rev().take(2)));
    let (mut found, mut next) = (Vec::new(), Some(newest.next()));
    while let Some(before) = next {
        let page = db
            .changes("p/")
            .before(before)
            .timeout(PATIENCE)
            .await
            .unwrap()
            .into_inner();
        next = page.next;
        found.extend(page.revisions);
    }
    assert_eq!(found, listed);
    let at = db
        .revision_at(listed[5].time.unwrap())
        .timeout(PATIENCE)
        .await
        .unwrap();
    assert!(at >= listed[5].revision);
    let reverted = db.revert(listed[0].revision).timeout(PATIENCE).await.unwrap();
    assert_eq!(
        content(&db, "p/", reverted.revision).await,
        states[states.len() - 2].1
    );

    check_rollbacks(&db, states, seed).await;
    db.shutdown().await.unwrap();
}

async fn check_rollbacks(db: &Concord, states: Vec<(Revision, Vec<(Key, Value)>)>, seed: u64) {
    for (revision, wanted) in states {
        assert_eq!(
            content(db, "p/", revision).await,
            wanted,
            "seed {seed}: a read at {revision}"
        );
        let one = db.get("p/0").revision(revision).timeout(PATIENCE).await.unwrap();
        assert_eq!(
            one.is_some(),
            wanted.first().is_some_and(|(key, _)| key.as_bytes() == b"p/0")
        );
        let done = db.rollback("p/", revision).timeout(PATIENCE).await.unwrap();
        assert_eq!(
            content(db, "p/", done.revision).await,
            wanted,
            "seed {seed}: a rollback to {revision}"
        );
        assert_eq!(
            db.rollback("p/", revision).dry_run().await.unwrap().counts,
            Counts::default()
        );
    }
}
