//! New tokens and tenants beside the writes of a tenant. The log shows every repetition as a further request.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::time::Duration;

use concord_core::reply::{Rejection, Reply};
use concord_core::request::Request;
use concord_core::{Command, Key, Lifetime, MachineVersion, Value};
use concord_kv::testing::Cluster;
use concord_kv::{Concord, Config};
use futures::future::join_all;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn wait_for_newest_machine(db: &Concord) {
    let node = db.service().node();
    assert!(
        node.supports(MachineVersion::NEWEST, Instant::now() + TIMEOUT)
            .await
    );
}

/// Returns a put that the present policy has authorized for a token, as it travels to the log.
fn authorized_put(db: &Concord, secret: &concord_auth::Secret) -> bytes::Bytes {
    let latest = db.service().node().published();
    let policy = concord_auth::Policy::of(&latest.view);
    let principal = policy.authenticate(secret, latest.view.now()).unwrap();
    let mut request = Request::from(Command::Put {
        key: Key::new("acme:k").unwrap(),
        value: Value::text("v").into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    });
    request.guard = principal.guard(policy.revision());
    request.to_bytes()
}

/// I22: the write arrives late, after several changes of the policy.
#[tokio::test]
async fn a_write_in_flight_outlasts_new_tokens_and_tenants_but_no_revocation() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    wait_for_newest_machine(&db).await;
    db.tenants().create("acme").await.unwrap();
    let token = db.create_token().role("tenant_acme").await.unwrap();
    let put = authorized_put(&db, &token.secret);
    let arrive = async || {
        let node = db.service().node();
        node.propose(put.clone(), Instant::now() + TIMEOUT).await.unwrap()
    };

    db.tenants().create("beta").max_keys(10).await.unwrap();
    db.create_token().name("b").role("tenant_beta").await.unwrap();
    assert!(matches!(arrive().await, Reply::Written { .. }));

    db.revoke_token(&token.id.to_string()).await.unwrap();
    db.create_token().role("viewer").await.unwrap();
    assert!(matches!(
        arrive().await,
        Reply::Rejected(Rejection::PolicyChanged { .. })
    ));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn concurrent_new_tokens_repeat_neither_themselves_nor_the_writes_of_a_tenant() {
    const TOKENS: u64 = 32;
    const PUTS: u64 = 40;
    let slow_machine = |config: Config| config.request_timeout(TIMEOUT);
    let cluster = Cluster::start_with(3, slow_machine).await.unwrap();
    let number = cluster.leader().await.unwrap();
    let (leader, follower) = (cluster.node(number), cluster.node((number + 1) % 3));
    wait_for_newest_machine(leader).await;
    leader.tenants().create("acme").await.unwrap();
    let token = leader.create_token().role("tenant_acme").await.unwrap();
    let tenant = follower.as_principal(token.secret.expose());
    tenant.put("acme:k", 0).await.unwrap();

    let requests = || leader.service().node().stats().requests_an_entry.counts().sum();
    let before = requests();
    let create = async |_| leader.create_token().role("viewer").await.unwrap();
    let write = async {
        for value in 0..PUTS {
            tenant.put("acme:k", value.to_string()).await.unwrap();
        }
    };
    tokio::join!(join_all((0..TOKENS).map(create)), write);
    // The nodes also report their memory, and the use of the token.
    let further = requests() - before - TOKENS - PUTS;
    assert!(further <= 8, "{further} further requests");
    cluster.stop().await.unwrap();
}
