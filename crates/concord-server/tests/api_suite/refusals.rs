//! Bad input gets the same error from an embedded node and from a server, and so does what only a node can do.

use std::time::Duration;

use concord_kv::RemoteConfig;
use concord_kv::access::{Permission, Permissions};
use concord_kv::backup::RestoreOptions;
use concord_kv::index::IndexCursor;
use concord_kv::lease::LeaseId;
use concord_kv::query::QueryCursor;
use concord_kv::read::Cursor;
use concord_kv::recipes::Rate;
use concord_kv::txn::key;
use concord_kv::{Error, Revision};
use concord_server::Concord;
use futures::FutureExt as _;
use serde_json::json;

use crate::api_suite::cases::{put, refusal};
use crate::api_suite::cluster::{Cluster, ROOT};
use crate::api_suite::indexes::filled;
use crate::api_suite::patience::PATIENCE;

const SECOND: Duration = Duration::from_secs(1);
const FUTURE: Revision = Revision::new(1 << 40);
const READ: Permissions = Permissions::of(&[Permission::Read]);

/// The code that a request must get, the request, and its error.
type Refused = Vec<(&'static str, &'static str, Option<Error>)>;

macro_rules! refused {
    ($($code:ident: $($request:expr),+;)+) => {
        vec![$($((stringify!($code), stringify!($request), $request.await.err()),)+)+]
    };
}

/// What the requests refer to.
struct Prepared {
    cursors: (Cursor, QueryCursor, IndexCursor),
    /// The secret of a member of the tenant `full`.
    member: String,
}

async fn prepare(db: &Concord) -> Prepared {
    db.tenants()
        .create("full")
        .max_keys(1)
        .max_leases(0)
        .await
        .unwrap();
    let token = db
        .create_token()
        .name("member")
        .role("tenant_full")
        .await
        .unwrap();
    db.create_index("unique", "$.n").unique().await.unwrap();
    filled(db, "unique").await;
    db.put_many([("n:1", json!({"n": 1})), ("n:2", json!({"n": 2}))])
        .await
        .unwrap();
    db.create_subscription("taken", db.watch()).await.unwrap();
    db.put("rate-limiter:broken#500000us", "x")
        .idempotency_key("used")
        .await
        .unwrap();
    put(db, "semaphore:two", "2").await;
    db.compact(put(db, "full:1", "text").await).await.unwrap();
    let cursors = (
        db.scan().prefix("n:").limit(1).await.unwrap().cursor.unwrap(),
        db.query()
            .prefix("n:")
            .limit(1)
            .pairs()
            .await
            .unwrap()
            .cursor
            .unwrap(),
        db.lookup("unique").limit(1).await.unwrap().cursor.unwrap(),
    );
    let member = token.secret.expose().to_owned();
    Prepared { cursors, member }
}

async fn of_keys(db: &Concord) -> Refused {
    let (long, missing) = ("k".repeat(1_025), LeaseId::new(4_242));
    refused! {
        invalid_key: db.get(""), db.get(&long), db.exists(""), db.ttl(""), db.history(""), db.put("", 1),
            db.put(&long, 1), db.delete(""), db.increment("", 1), db.persist(""), db.watch().key("");
        invalid_ttl: db.put("k", 1).ttl(Duration::ZERO), db.put("k", 1).ttl(Duration::MAX),
            db.touch("n:1", Duration::from_micros(999)), db.lease_grant(Duration::ZERO), db.lease(Duration::MAX);
        invalid_value: db.increment("full:1", 1), db.get_doc::<u32>("n:1");
        invalid_request: db.put("k", 1).if_absent().if_present(), db.put("k", 1).if_true("value >"),
            db.put("k", 1).ttl(SECOND).lease(missing), db.put("k", 1).idempotency_key("");
        not_found: db.touch("absent", SECOND);
        lease_not_found: db.put("k", 1).lease(missing), db.lease_keep_alive(missing), db.lease_revoke(missing),
            db.lease_info(missing), db.hold_lease(missing);
        condition_failed: db.put("n:1", 1).if_absent(), db.delete("absent").if_version(1);
        unique_violation: db.put("n:3", json!({"n": 1}));
        idempotency_conflict: db.put("k", 1).idempotency_key("used");
    }
}

async fn of_sizes_and_revisions(db: &Concord) -> Refused {
    let keys = |count: usize| (0..count).map(|number| number.to_string());
    let steps = |count| keys(count).fold(db.txn(), |txn, name| txn.then(key(name).put(1)));
    let old = Revision::new(1);
    refused! {
        value_too_large: db.put("k", vec![0; (16 << 20) + 1]);
        batch_too_large: db.put_many(keys(501).map(|key| (key, 1))), db.delete_many(keys(501)),
            db.persist_many(keys(501)), db.get_many(keys(501)), db.get_many(keys(20_000)),
            db.delete_many(keys(20_000)), steps(129);
        invalid_request: db.scan().limit(0), db.scan().limit(10_001), db.scan().limit(usize::MAX),
            db.query().limit(0).pairs(), db.query().limit(10_001).pairs(), db.query().max_scanned(0).pairs(),
            db.lookup("unique").limit(0), db.lookup("unique").limit(10_001), db.set_store_limit(Some(1));
        future_revision: db.get("k").revision(FUTURE), db.scan().revision(FUTURE), db.compact(FUTURE),
            db.query().revision(FUTURE).count(), db.lookup("unique").revision(FUTURE),
            db.watch().from_revision(FUTURE), db.ack("taken", FUTURE),
            db.create_subscription("new", db.watch().from_revision(FUTURE));
        compacted: db.get("k").revision(old), db.scan().revision(old), db.compact(old),
            db.watch().from_revision(old), db.consume("taken");
    }
}

async fn of_expressions_and_cursors(db: &Concord, prepared: &Prepared) -> Refused {
    let (scan, query, lookup) = prepared.cursors.clone();
    refused! {
        invalid_request: db.query().filter("value.").pairs(), db.query().filter("value == NaN").pairs(),
            db.query().filter(&"(".repeat(1 << 20)).pairs(), db.query().pattern("(a{1000}){1000}").pairs(),
            db.query().pattern(&"(".repeat(5_000)).pairs(), db.query().pattern("(?=a)").pairs(),
            db.query().glob("a\\").pairs(), db.query().order_by("ttl").pairs(),
            db.query().prefix("nobody").order_by("$.age").delete_where(),
            db.create_index("i", "$.a["), db.create_index("i", "ttl"), db.create_index("i", ""),
            db.create_index("i", "value.matches('a')"), db.lookup("unique").equal(f64::NAN),
            db.watch().only_if("value +"), db.watch().only_if("ttl < 5"), db.watch().between("b", "a"),
            db.watch().kinds(&[]), db.watch().progress(Duration::ZERO),
            db.create_subscription("new", db.watch().only_if("ttl < 5")),
            db.scan().prefix("other:").cursor(scan.clone()), db.scan().prefix("n:").count().cursor(scan),
            db.query().prefix("n").cursor(query).pairs(), db.lookup("unique").equal(2).cursor(lookup);
    }
}

async fn of_names(db: &Concord) -> Refused {
    refused! {
        invalid_request: db.create_index("", "$.a"), db.create_index("n".repeat(256), "$.a"),
            db.create_subscription("", db.watch()), db.create_role("a b", READ), db.tenants().create("A B"),
            db.create_token().name("").role("viewer"), db.add_learner("");
        already_exists: db.create_index("unique", "$.b"), db.create_subscription("taken", db.watch()),
            db.tenants().create("full"), db.create_token().name("member").role("viewer");
        not_found: db.drop_index("missing"), db.reindex("missing"), db.index("missing"), db.lookup("missing"),
            db.ack("missing", Revision::new(1)), db.reset_subscription("missing"), db.delete_subscription("missing"),
            db.subscription("missing"), db.consume("missing"), db.token("missing"), db.revoke_token("missing"),
            db.role("missing"), db.grant_role("member", "missing"), db.tenants().get("missing"), db.promote(4_242),
            db.remove_member(4_242), db.replace_member(4_242, 4_243);
    }
}

async fn of_recipes(db: &Concord) -> Refused {
    let limiter = |name| db.rate_limiter(name, Rate::new(2, SECOND).unwrap());
    refused! {
        invalid_request: db.lock("").acquire(), db.lock("a#b#c").try_acquire(), db.lock("lock#b").holder(),
            db.election("a\nb").campaign("me"), db.semaphore("two", 2).acquire(3), db.sequence("s").take(0),
            db.double_barrier("b", 0).enter(), db.registry().register("web", "a#b", "x"),
            limiter("l").try_acquire(0), limiter("l").try_acquire(3);
        invalid_ttl: db.lock("a").ttl(Duration::ZERO).acquire();
        invalid_value: limiter("broken").try_acquire(1);
        condition_failed: db.semaphore("two", 5).acquire(1);
    }
}

async fn of_rights_and_quotas(db: &Concord, prepared: &Prepared) -> Refused {
    let (member, nobody) = (
        db.as_principal(&prepared.member),
        db.as_principal("sk_concord_unknown"),
    );
    refused! {
        unauthorized: nobody.get("k"), nobody.put("k", 1), nobody.watch(), nobody.whoami(),
            nobody.lock("l").acquire();
        forbidden: member.get("n:1"), member.put("k", 1), member.txn().then(key("n:1").get()),
            member.watch().key("n:1"), member.lock("l").acquire(), member.settings(), member.indexes(),
            member.compact(FUTURE), member.tokens(None), member.create_token().role("admin"),
            member.tenants().create("own"), member.snapshot(), member.transfer_leadership(None);
        quota_exceeded: member.put("full:2", 1), member.lease(SECOND), member.lock("full#l").acquire();
    }
}

/// Makes every bad request, and checks its code.
async fn all(db: &Concord, prepared: &Prepared) -> Refused {
    let mut all = Vec::new();
    for list in [
        of_keys(db).boxed_local(),
        of_sizes_and_revisions(db).boxed_local(),
        of_expressions_and_cursors(db, prepared).boxed_local(),
        of_names(db).boxed_local(),
        of_recipes(db).boxed_local(),
        of_rights_and_quotas(db, prepared).boxed_local(),
    ] {
        all.extend(list.await);
    }
    check(&all);
    all
}

fn check(all: &Refused) {
    let wrong = all
        .iter()
        .filter(|(code, _, error)| error.as_ref().map(Error::code) != Some(code));
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

pub(crate) async fn bad_input_is_refused_and_writes_nothing(db: &Concord, other: &Concord) {
    let prepared = prepare(db).await;
    let before = put(other, "before", 0).await;
    all(other, &prepared).await;
    let late = db
        .get("k")
        .min_revision(FUTURE)
        .timeout(Duration::from_millis(50));
    assert!(refusal(late.await).kind().is_retryable());
    assert_eq!(put(db, "after", 0).await, before.next());
}

#[tokio::test]
async fn both_handles_refuse_with_the_same_kind_text_and_facts() {
    let cluster = Cluster::start_with_auth(1).await;
    let embedded = cluster.node(0).as_principal(ROOT);
    let config = RemoteConfig::new([cluster.url(0)]).token(ROOT).timeout(PATIENCE);
    let remote = Concord::connect_with(config).unwrap();
    let prepared = prepare(&embedded).await;
    let whole = |error: Option<Error>| {
        let error = error.unwrap();
        format!(
            "{error:?} at {:?} with {:?}",
            error.revision(),
            error.current_record()
        )
    };
    let both = all(&embedded, &prepared)
        .await
        .into_iter()
        .zip(all(&remote, &prepared).await);
    let both = both.map(|((_, request, here), (_, _, there))| (request, whole(here), whole(there)));
    let different: Vec<_> = both.filter(|(_, here, there)| here != there).collect();
    assert!(different.is_empty(), "{different:#?}");
    cluster.stop().await;
}

#[tokio::test]
async fn what_needs_a_node_is_unsupported_or_empty_on_a_remote_handle() {
    let cluster = Cluster::start(1).await;
    let db = Concord::connect([cluster.url(0)]).unwrap();
    let (backups, audit, options) = (db.backups(), db.audit(), RestoreOptions::default());
    let file = cluster.dir(0).join("missing");
    check(&refused! {
        unsupported: async { db.node() }, async { db.status() }, async { db.statistics() }, db.metrics(),
            async { db.certificates() }, async { db.watchers() }, async { audit.status() },
            audit.query().export(), audit.verify(), backups.open("b"), backups.restore_file(&file, options);
    });
    let addresses = [
        db.http_address(),
        db.etcd_address(),
        db.metrics_address(),
        db.gossip_address(),
    ];
    assert_eq!(
        (addresses, db.peer_address(), db.node_id().get()),
        ([None; 4], None, 0)
    );
    assert!(db.root_token().await.is_none());
    assert!(db.readiness().reason().unwrap().contains("remote"));
    cluster.stop().await;
}
