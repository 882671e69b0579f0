//! Clusters with unequal disks, on which other files come and go. Two rules are checked:
//!
//! - The history is shortened only if a majority was short, and a write waited.
//! - All members recover once the data is deleted, and have every acknowledged write (I5, I13).
//!
//! `CONCORD_SIM_DISK_SEEDS=n` runs `n` random histories.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod cluster;

use std::time::Duration;

use concord_checks::random::Random;
use concord_kv::{Concord, Error};
use tokio::time::sleep;

use self::cluster::{Cluster, SECOND};
use crate::workload::replica;

const LARGE_MIB: u64 = 500;

fn warnings(db: &Concord) -> String {
    db.status().unwrap().warnings.concat()
}

/// Puts new keys until one is refused.
async fn fill(cluster: &mut Cluster, through: usize) -> Error {
    for key in 0..1_000 {
        if let Err(error) = cluster.put(through, key).await {
            assert!(key > 30, "{key}: {error}");
            return error;
        }
    }
    panic!("no write was refused");
}

#[tokio::test(start_paused = true)]
async fn one_large_disk_among_three_refuses_new_data_and_keeps_deletes_and_renewals() {
    let mut cluster = Cluster::new(1, &[LARGE_MIB, 20, 20]).await;
    let db = cluster.db(0);
    let lease = db.lease_grant(Duration::from_secs(600)).await.unwrap();
    let refused = fill(&mut cluster, 0).await;
    sleep(SECOND * 30).await;
    for number in [1, 2] {
        let id = replica(&cluster.db(number)).status().node_id.to_string();
        assert!(refused.message().contains(&id), "{refused}");
    }
    assert!(refused.message().contains("concord cluster compact"), "{refused}");
    assert!(warnings(&db).contains("the cluster rejects new data"));
    db.lease_keep_alive(lease.id).await.unwrap();
    assert_eq!(cluster.compactions(), 0, "the data is the cause");

    db.txn()
        .then(concord_kv::txn::prefix("large/").delete())
        .await
        .unwrap();
    sleep(SECOND * 30).await;
    assert_eq!(cluster.compactions(), 0, "no write waits");
    cluster.put(0, 0).await.unwrap();
    cluster.until_whole().await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn history_gives_way_on_small_disks_so_that_no_overwrite_is_refused_and_all_nodes_say_so() {
    let mut cluster = Cluster::new(2, &[20, 22, LARGE_MIB]).await;
    for number in 0..250 {
        cluster.put(0, number % 5).await.unwrap();
    }
    assert!(cluster.compactions() > 0);
    cluster.until_whole().await;
    for number in 0..3 {
        assert!(warnings(&cluster.db(number)).contains("the history is shorter than configured"));
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn another_file_costs_no_history_on_a_minority_or_in_an_idle_cluster() {
    let mut cluster = Cluster::new(3, &[LARGE_MIB; 3]).await;
    for number in 0..40 {
        cluster.put(0, number % 2).await.unwrap();
    }
    for number in 0..3 {
        cluster.add_other_file(number, 0);
    }
    sleep(SECOND * 5).await;
    cluster.remove_other_file(0);
    cluster.remove_other_file(1);
    replica(&cluster.db(0))
        .transfer_leadership(Some(replica(&cluster.db(0)).status().node_id))
        .await
        .unwrap();
    for number in 0..60 {
        cluster.put(0, number % 2).await.unwrap();
    }
    sleep(SECOND * 5).await;
    let unready = replica(&cluster.db(2)).status().unready.unwrap();
    assert!(unready.contains("the disk is full"), "{unready}");
    cluster.remove_other_file(2);
    cluster.until_whole().await;
    assert_eq!(cluster.compactions(), 0);
    cluster.end().await;
}

/// I13: the member keeps its files while the state does not fit, and while the others alone are no majority.
#[tokio::test(start_paused = true)]
async fn a_member_that_is_too_small_waits_and_returns_when_the_state_fits() {
    let mut cluster = Cluster::new(4, &[LARGE_MIB, LARGE_MIB, 14]).await;
    let store_id = |cluster: &Cluster| replica(&cluster.db(2)).status().store_id;
    let first = store_id(&cluster);
    cluster.write(0, "small".to_owned(), vec![1]).await.unwrap();
    cluster.stop(2).await;
    for key in 0..60 {
        cluster.put(0, key).await.unwrap();
    }
    cluster.start(2).await;
    for key in 60..200 {
        cluster.put(0, key).await.unwrap();
    }
    sleep(SECOND * 20).await;
    cluster.stop(2).await;
    cluster.delete_all(0).await.unwrap();
    cluster.stop(1).await;
    cluster.start(2).await;
    sleep(SECOND * 30).await;
    assert_eq!(store_id(&cluster), first);

    cluster.start(1).await;
    cluster.until_whole().await;
    assert_ne!(store_id(&cluster), first);
    assert!(cluster.db(2).get("small").await.unwrap().is_some());
    assert_eq!(cluster.compactions(), 0);
    cluster.end().await;
}

/// Runs one random history, and returns how often the history was shortened.
async fn run(seed: u64) -> usize {
    let mut random = Random::new(seed);
    let members = if seed % 4 == 3 { 5 } else { 3 };
    let disks_mib = Vec::from_iter((0..members).map(|_| *random.pick(&[14, 18, 24, LARGE_MIB])));
    println!("seed {seed}: disks of {disks_mib:?} MiB");
    let mut cluster = Cluster::new(seed, &disks_mib).await;
    let mut acknowledged = Vec::new();
    for round in 0..12 {
        let number = random.index(members);
        match random.index(8) {
            0 => cluster.add_other_file(number, random.within(0..3) << 20),
            1 => cluster.remove_other_file(number),
            2 => sleep(SECOND * 12).await,
            kind => {
                for count in 0..40 {
                    let key = if kind == 3 { round * 40 + count } else { count % 4 };
                    if cluster.put(number, key).await.is_err() {
                        break;
                    }
                }
            }
        }
        let key = format!("small/{round}");
        let written = cluster.write(random.index(members), key.clone(), vec![1]).await;
        acknowledged.extend(written.ok().map(|()| key));
    }
    (0..members).for_each(|number| cluster.remove_other_file(number));
    sleep(SECOND * 5).await;
    let mut attempts = (0..members).cycle().take(4 * members);
    while let Err(error) = cluster
        .delete_all(attempts.next().expect("a delete succeeds"))
        .await
    {
        println!("delete: {error}");
    }
    cluster.until_whole().await;
    for number in 0..members {
        cluster.put(number, 0).await.unwrap();
        for key in &acknowledged {
            assert!(cluster.db(number).get(key).await.unwrap().is_some(), "I5: {key}");
        }
    }
    let compactions = cluster.compactions();
    cluster.end().await;
    compactions
}

#[test]
fn random_disks_lose_history_only_by_a_majority_and_all_members_recover() {
    let seeds = std::env::var("CONCORD_SIM_DISK_SEEDS").map_or(4, |count| count.parse().unwrap());
    let of_seed = |seed| crate::world::new_runtime(seed).block_on(run(seed));
    let compactions: usize = (0..seeds).map(of_seed).sum();
    assert!(compactions > 0, "no run has tested the rule");
}
