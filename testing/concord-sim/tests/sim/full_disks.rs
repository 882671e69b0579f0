//! Clusters with unequal disks, on which other files come and go. Two rules are checked:
//!
//! - The history is shortened only if a majority was full or long absent, and a write waited.
//! - All members recover once the data is deleted, and have every acknowledged write (I5, I13).
//!
//! `CONCORD_SIM_DISK_SEEDS=n` runs `n` random histories.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod cluster;

use std::time::Duration;

use concord_checks::random::Random;
use concord_kv::{Concord, Error};
use tokio::time::sleep;

use self::cluster::{Cluster, RESTART_TIME, SECOND};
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

/// Finds the planted bug `history-gives-way-for-one-full-disk`.
pub(crate) fn overwrite_beside_one_small_disk(seed: u64) {
    crate::world::new_runtime(seed).block_on(async {
        let mut cluster = Cluster::new(seed, &[LARGE_MIB, LARGE_MIB, 20]).await;
        for number in 0..150 {
            cluster.put(0, number % 5).await.unwrap();
            sleep(SECOND / 10).await;
        }
        assert!(!replica(&cluster.db(2)).status().is_ready());
        assert_eq!(cluster.compactions(), 0);
        cluster.end().await;
    });
}

#[test]
fn one_full_disk_of_three_is_not_ready_and_costs_no_history() {
    overwrite_beside_one_small_disk(5);
}

/// Finds the planted bug `history-stays-with-a-voter-away`.
pub(crate) fn overwrite_with_a_voter_away(seed: u64) {
    crate::world::new_runtime(seed).block_on(async {
        let mut cluster = Cluster::new(seed, &[LARGE_MIB, 20, LARGE_MIB]).await;
        // A leader with a full disk hands over. Its successor must know how long the voter has been away.
        cluster.stop(2).await;
        sleep(SECOND * 3).await;
        let small = replica(&cluster.db(1)).clone();
        small
            .transfer_leadership(Some(small.status().node_id))
            .await
            .unwrap();
        sleep(RESTART_TIME + SECOND * 5).await;
        for number in 0..250 {
            cluster.put(0, number % 5).await.unwrap();
        }
        assert!(cluster.compactions() > 0);
        cluster.start(2).await;
        cluster.until_whole().await;
        cluster.end().await;
    });
}

#[test]
fn history_gives_way_while_a_voter_is_away() {
    overwrite_with_a_voter_away(6);
}

/// Finds the planted bug `full-voter-spends-its-reserve`. With an odd seed, the writes go through the small node.
pub(crate) fn overwrite_fast_as_a_voter_stops(seed: u64) {
    crate::world::new_runtime(seed).block_on(async {
        let through = usize::from(seed % 2 == 1);
        let mut cluster = Cluster::new(seed, &[LARGE_MIB, 20, LARGE_MIB]).await;
        cluster.stop(2).await;
        // Enough to fill the disk twice before the stop counts as silence.
        for number in 0..400 {
            if cluster.put(through, number % 5).await.is_err() {
                break;
            }
            sleep(SECOND / 250).await;
        }
        sleep(RESTART_TIME + SECOND * 5).await;
        for number in 0..20 {
            cluster.put(through, number % 5).await.unwrap();
        }
        assert!(cluster.compactions() > 0);
        cluster.start(2).await;
        cluster.until_whole().await;
        cluster.end().await;
    });
}

#[test]
fn fast_writes_just_after_the_stop_of_a_voter_leave_a_small_disk_its_reserve() {
    overwrite_fast_as_a_voter_stops(10);
    overwrite_fast_as_a_voter_stops(11);
}

#[tokio::test(start_paused = true)]
async fn a_quick_restart_beside_a_full_disk_costs_no_history() {
    let mut cluster = Cluster::new(7, &[LARGE_MIB, 20, LARGE_MIB]).await;
    while !replica(&cluster.db(1)).is_disk_full() {
        cluster.put(0, 0).await.unwrap();
        sleep(SECOND).await;
        if replica(&cluster.db(1)).is_disk_full() {
            sleep(SECOND * 5).await;
        }
    }
    cluster.stop(2).await;
    sleep(SECOND * 8).await;
    let refused = cluster.put(0, 0).await.unwrap_err();
    assert!(refused.message().contains("does not answer"), "{refused}");
    assert!(replica(&cluster.db(1)).status().is_ready());
    cluster.start(2).await;
    sleep(SECOND * 10).await;
    cluster.put(0, 0).await.unwrap();
    assert!(!replica(&cluster.db(1)).status().is_ready());
    assert_eq!(cluster.compactions(), 0);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_writes_only_to_ready_nodes_always_finds_one() {
    for disks_mib in [&[20][..], &[20, 20, 20]] {
        let mut cluster = Cluster::new(8, disks_mib).await;
        for number in 0..150 {
            let is_ready = |node: &usize| replica(&cluster.db(*node)).status().is_ready();
            let ready = (0..disks_mib.len()).find(is_ready).expect("a node is ready");
            cluster.put(ready, number % 5).await.unwrap();
            sleep(SECOND / 2).await;
        }
        assert!(cluster.compactions() > 0);
        cluster.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_just_after_space_has_returned_succeeds_and_costs_no_history() {
    for (members, left_bytes) in [(1, 4 << 20), (3, 4 << 20), (1, 0), (3, 0)] {
        let mut cluster = Cluster::new(9, &vec![LARGE_MIB; members]).await;
        for number in 0..70 {
            cluster.put(0, number % 2).await.unwrap();
        }
        (0..members).for_each(|number| cluster.add_other_file(number, left_bytes));
        while !replica(&cluster.db(0)).is_disk_full() {
            cluster.put(0, 0).await.unwrap();
        }
        sleep(SECOND * 5 + SECOND / 3).await;
        (0..members).for_each(|number| cluster.remove_other_file(number));
        cluster.put(0, 0).await.unwrap();
        cluster.until_whole().await;
        assert_eq!(cluster.compactions(), 0, "{members} members, {left_bytes} bytes");
        cluster.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_was_lost_with_a_full_disk_delays_no_write_once_the_others_have_space() {
    let mut cluster = Cluster::new(12, &[LARGE_MIB; 3]).await;
    let fill_disk = async |cluster: &mut Cluster, number: usize| {
        cluster.add_other_file(number, 4 << 20);
        while !replica(&cluster.db(number)).is_disk_full() {
            drop(cluster.put(0, 0).await);
        }
    };
    fill_disk(&mut cluster, 2).await;
    sleep(SECOND * 5).await;
    cluster.switch_off(2).await;
    sleep(RESTART_TIME + SECOND * 5).await;
    for turn in 0..6 {
        fill_disk(&mut cluster, 1).await;
        sleep(SECOND + SECOND * turn / 3).await;
        cluster.remove_other_file(1);
        while replica(&cluster.db(1)).is_disk_full() {
            sleep(SECOND / 50).await;
        }
        let began = tokio::time::Instant::now();
        cluster.put(0, 0).await.unwrap();
        assert!(began.elapsed() < SECOND / 2, "{turn}: {:?}", began.elapsed());
    }
    cluster.switch_on(2).await;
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
