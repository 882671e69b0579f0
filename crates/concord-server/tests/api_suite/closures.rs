//! Transactions as closures through remote handles, in a handler of axum, and without a runtime.

use std::time::Duration;

use axum::extract::State;
use axum::handler::Handler as _;
use concord_kv::blocking::{self, Wait as _};
use concord_kv::{Concord, Error, RemoteConfig};

use crate::api_suite::cluster::{Cluster, ROOT};
use crate::api_suite::patience::PATIENCE;

fn connect(cluster: &Cluster, place: usize) -> RemoteConfig {
    RemoteConfig::new([cluster.url(place)]).timeout(PATIENCE)
}

/// Adds a row to a group that may have three.
async fn join(State(db): State<Concord>, name: String) {
    let (members, group) = (db.table::<bool>("member:"), "team/");
    let joined = db.transaction(async |tx| {
        if tx.list(&members).prefix(group).await?.len() < 3 {
            tx.insert(&members, format!("{group}{name}"), &true)?;
        }
        Ok::<_, Error>(())
    });
    joined.await.unwrap();
}

#[tokio::test]
async fn handlers_on_different_servers_see_no_phantoms() {
    let cluster = Cluster::start(3).await;
    cluster
        .node(0)
        .put("member:other/0", true)
        .timeout(PATIENCE)
        .await
        .unwrap();
    let requests = (0..9).map(|number| {
        let db = Concord::connect_with(connect(&cluster, number % 3)).unwrap();
        tokio::spawn(join.call(axum::extract::Request::new(number.to_string().into()), db))
    });
    futures::future::try_join_all(requests).await.unwrap();
    assert_eq!(
        cluster
            .node(0)
            .table::<bool>("member:team/")
            .list()
            .await
            .unwrap()
            .len(),
        3
    );
    cluster.stop().await;
}

#[test]
fn a_blocking_tenant_changes_more_than_a_page_and_keeps_deadlines() {
    let cluster = Cluster::start_with_auth(1).wait();
    let root = blocking::Concord::connect_with(connect(&cluster, 0))
        .unwrap()
        .as_principal(ROOT);
    root.tenants().create("shop").wait().unwrap();
    let db = root.as_principal(
        root.create_token()
            .role("tenant_shop")
            .wait()
            .unwrap()
            .secret
            .expose(),
    );
    let counts = db.table::<u32>("shop:").keyed::<u32>();
    db.transaction(async |tx| (1..1_010).try_for_each(|id| tx.insert(&counts, id, &0)))
        .wait()
        .unwrap();
    db.put(counts.key(0), "5")
        .ttl(Duration::from_secs(3_600))
        .wait()
        .unwrap();
    let before = counts.query().filter("value == 5").wait().unwrap().remove(0);
    let add = db.transaction(async |tx| {
        tx.list(&counts)
            .await?
            .iter()
            .try_for_each(|(id, count)| tx.put(&counts, id, &(count + 1)))
    });
    add.wait().unwrap();
    let foreign = db.transaction(async |tx| {
        tx.delete(&counts, 0)?;
        tx.put(&root.table("other:"), 1, &1)
    });
    assert_eq!(foreign.wait().unwrap_err().code(), "forbidden");
    let rows = counts.list().wait().unwrap();
    assert_eq!(rows.iter().map(|row| row.value).sum::<u32>(), 1_015);
    assert!(before.expires_at.is_some() && rows[0].expires_at == before.expires_at);
    cluster.stop().wait();
}

#[test]
fn blocking_clients_of_different_servers_see_no_phantoms_in_an_index() {
    let cluster = Cluster::start(3).wait();
    let clients = [0, 1, 2].map(|place| blocking::Concord::connect_with(connect(&cluster, place)).unwrap());
    let (owners, taken) = (
        clients[0].table::<String>("seat:"),
        clients[0].table::<u64>("taken:"),
    );
    owners.ensure_index("owner", "value").wait().unwrap();
    let book = |seat: usize| {
        let db = &clients[seat % 3];
        db.transaction_sync(|tx| {
            if tx.lookup(&owners, "owner").equal("ada").wait()?.len() < 2 {
                tx.insert(&owners, seat, &"ada".to_owned())?;
                tx.add(&taken, "ada", 1)?;
            }
            Ok::<_, Error>(())
        })
        .unwrap();
        let write = db.transaction_with_revision(async |tx| tx.add(&taken, "requests", 1));
        assert!(write.wait().unwrap().revision <= db.revision());
    };
    std::thread::scope(|scope| (0..6).for_each(|seat| drop(scope.spawn(move || book(seat)))));
    let counted = clients[1]
        .transaction_sync(|tx| Ok::<_, Error>((tx.count(&owners).wait()?, tx.list(&taken).wait()?)));
    assert_eq!(
        counted.unwrap(),
        (2, vec![("ada".to_owned(), 2), ("requests".to_owned(), 6)])
    );
    cluster.stop().wait();
}

#[tokio::test]
async fn the_updates_of_two_remote_handles_share_entries_and_all_count() {
    let cluster = Cluster::start(1).await;
    let tables = [(); 2].map(|()| {
        Concord::connect_with(connect(&cluster, 0))
            .unwrap()
            .table::<u64>("n:")
    });
    tables[0].put("n", &0).await.unwrap();
    let entries = || cluster.node(0).service().node().stats().applied_entries.get();
    let before = entries();
    let updates = (0..200).map(|number| tables[number % 2].update("n", |n| *n += 1));
    let rows = futures::future::try_join_all(updates).await.unwrap();
    let values: std::collections::BTreeSet<u64> = rows.iter().flatten().map(|row| row.value).collect();
    assert!(values.into_iter().eq(1..=200));
    assert!(entries() - before < 200, "{} entries", entries() - before);
    cluster.stop().await;
}
