//! Each start mode against each accident, and single rules of the life cycle (I13, I14).

mod deploys;
mod site;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_core::Store;
use concord_core::ids::{NodeId, Timestamp};
use concord_raft::offline::Survivor;
use concord_raft::os::OsEntropy;
use concord_raft::ports::Disk as _;
use concord_raft::{NodeStatus, ProposeError, ReadConsistency, ReadError, StartError, StartMode, StopReason};
use tokio::time::Instant;

use self::site::{Mode, Site};
use crate::cluster::network::pass;

const SECOND: Duration = Duration::from_secs(1);
const SECOND_CLUSTER: &str = "belongs to another cluster";

#[derive(Clone, Copy, Debug)]
enum Accident {
    /// Of each node in turn, as soon as the one before is ready.
    NewDisk,
    NewAddress,
    NewDiskAndAddress,
    Clone,
    /// Each node has run alone before. The first one has a write.
    EarlierStartAlone,
    RestoreOnEachNode,
    AllStopped,
    /// Two of three nodes are lost for good, and an operator recovers the cluster on the third one.
    QuorumLost,
    /// Three more nodes start while DNS shows them only each other, and then shows all.
    HiddenMembers,
}

/// Returns the nodes that are not ready after an accident, and why. All others are one healthy cluster.
const fn outcome(mode: Mode, accident: Accident) -> (&'static [usize], &'static str) {
    match (mode, accident) {
        (Mode::SeedsWithIds, Accident::NewDiskAndAddress) => (&[2], "when it has been silent for 60 s"),
        (Mode::Etcd, Accident::NewDiskAndAddress) => (&[2], "etcdctl member add"),
        // The first node has the highest revision, and in some modes its settings name no other node.
        (_, Accident::RestoreOnEachNode) => (&[1, 2], SECOND_CLUSTER),
        _ => (&[], ""),
    }
}

fn votes(status: &NodeStatus) -> bool {
    status.voters().any(|voter| voter.store_id == status.store_id)
}

async fn suffer(site: &mut Site, mode: Mode, accident: Accident) {
    match accident {
        Accident::NewDisk => {
            for n in 0..3 {
                site.lose_disk(n).await;
                let began = Instant::now();
                site.start(n).await;
                site.until("back", NodeStatus::is_ready).await;
                let status = site.status(n);
                assert!(votes(&status) && status.voters().count() == 3, "{status:?}");
                assert!(began.elapsed() < 10 * SECOND, "{:?}", began.elapsed());
            }
        }
        Accident::NewAddress => {
            site.crash(1).await;
            site.set_address(1, "elsewhere:1");
            site.start(1).await;
        }
        Accident::NewDiskAndAddress => {
            site.lose_disk(2).await;
            site.set_address(2, "far-away:1");
            site.start(2).await;
        }
        Accident::Clone => clone(site).await,
        Accident::QuorumLost => lose_quorum(site, mode).await,
        Accident::HiddenMembers => hide_members(site, mode).await,
        Accident::EarlierStartAlone => {
            *site = Site::new(mode, 3);
            for n in 0..3 {
                run_alone(site, n, n == 0).await;
            }
            for n in (0..3).rev() {
                site.start(n).await;
            }
            site.until("three voters", |status| status.voters().count() == 3)
                .await;
        }
        Accident::RestoreOnEachNode | Accident::AllStopped => {
            for n in 0..3 {
                site.crash(n).await;
            }
            for n in 0..3 {
                if matches!(accident, Accident::RestoreOnEachNode) {
                    restore(site, n);
                }
                site.start(n).await;
            }
        }
    }
}

async fn lose_quorum(site: &mut Site, mode: Mode) {
    site.crash(1).await;
    site.lose_disk(2).await;
    pass(3 * SECOND).await;
    let recovered = site.recover(0).await;
    assert_eq!(recovered.is_err(), mode == Mode::Etcd, "{recovered:?}");
    if recovered.is_ok() {
        site.until_recovered().await;
    }
    // One returns with its data, which has nothing that the recovered cluster lacks.
    site.start(1).await;
    site.start(2).await;
    site.until("three voters", |status| {
        status.is_ready() && status.voters().count() == 3
    })
    .await;
}

async fn hide_members(site: &mut Site, mode: Mode) {
    let (old, new) = (site.cluster.addresses(), [(); 3].map(|()| site.add_node()));
    let hidden = new.map(|n| site.cluster.nodes[n].address.clone());
    site.cluster.network.cache_answer(&old, &old);
    site.cluster.network.cache_answer(&hidden, &hidden);
    for n in new {
        site.start(n).await;
    }
    pass(3 * SECOND).await;
    assert_eq!(
        site.status(new[0])
            .cluster_id
            .is_some_and(|id| Some(id) != site.status(0).cluster_id),
        mode == Mode::Dns
    );
    site.cluster.network.heal();
    // Under etcd's rules, no operator has announced them.
    if mode != Mode::Etcd {
        site.until("one cluster", |status| {
            status.is_ready() && status.members.len() == 6
        })
        .await;
    }
    for n in new {
        if mode != Mode::Etcd {
            site.cluster.node(0).remove(site.status(n).node_id).await.unwrap();
        }
        site.crash(n).await;
    }
}

async fn run_alone(site: &mut Site, n: usize, writes: bool) {
    site.start_as(n, Some(StartMode::Alone)).await;
    site.cluster.until(n, "ready", NodeStatus::is_ready).await;
    if writes {
        site.cluster.put(n, "k", "v").await;
    }
    site.stop(n).await;
}

/// Makes the data of a node a new cluster. A recovery writes the same directory as a restore, and needs no backup.
fn restore(site: &Site, n: usize) {
    let disk = Arc::new(site.cluster.nodes[n].disk.clone());
    let recover = move || {
        let mut survivor = Survivor::<Store>::open(Path::new("/data"), disk).unwrap();
        survivor.skip_revisions(1_000 * (5 - n as u64));
        survivor
            .force_new_cluster(Timestamp::new(1_700_000_000_000), &OsEntropy)
            .unwrap();
    };
    std::thread::spawn(recover).join().unwrap();
}

/// A copy stops, and stays refused while its original restarts.
async fn clone(site: &mut Site) {
    let copy = site.add_node();
    let nodes = &mut site.cluster.nodes;
    (nodes[copy].disk, nodes[copy].config.node_id) = (nodes[2].disk.fork(5), None);
    nodes[copy].disk.kill();
    site.start(copy).await;
    let is_refused = |status: &NodeStatus| matches!(status.stopped, Some(StopReason::Copied { .. }));
    site.cluster.until(copy, "refused", is_refused).await;
    site.crash(copy).await;
    site.crash(2).await;
    let again = site.cluster.start(copy).await;
    assert!(
        matches!(&again, Err(StartError::Refused { reason }) if reason.contains("is a copy")),
        "{again:?}"
    );
    site.start(2).await;
}

/// Each accident hits the cluster that the one before has left, if that is healthy.
async fn survives_each_accident(mode: Mode) {
    let mut site = Site::formed(mode, 3).await;
    for accident in [
        Accident::AllStopped,
        Accident::NewDisk,
        Accident::HiddenMembers,
        Accident::QuorumLost,
        Accident::Clone,
        Accident::RestoreOnEachNode,
        Accident::EarlierStartAlone,
        Accident::NewAddress,
        Accident::NewDiskAndAddress,
    ] {
        suffer(&mut site, mode, accident).await;
        let (waiting, reason) = outcome(mode, accident);
        site.ends(&format!("{accident:?}"), waiting, reason).await;
        for n in site.running.clone().into_iter().filter(|_| !waiting.is_empty()) {
            site.crash(n).await;
        }
    }
}

macro_rules! modes {
    ($($name:ident: $mode:ident,)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            survives_each_accident(Mode::$mode).await;
        }
    )*};
}

modes! {
    seeds_with_ids_survive_each_accident: SeedsWithIds,
    seeds_survive_each_accident: Seeds,
    joined_nodes_survive_each_accident: Join,
    nodes_with_one_name_survive_each_accident: Dns,
    nodes_with_multicast_survive_each_accident: Multicast,
    nodes_with_gossip_survive_each_accident: Gossip,
    members_of_etcd_survive_each_accident: Etcd,
}

/// I14: each later node has a lower address, so it would choose other founders. A message takes 1 ms.
#[tokio::test(start_paused = true)]
async fn nodes_that_appear_one_by_one_under_a_name_form_one_cluster() {
    for pause_ms in [0, 2, 70] {
        let mut site = Site::new(Mode::Dns, 6);
        for n in (0..6).rev() {
            site.start(n).await;
            pass(Duration::from_millis(pause_ms)).await;
        }
        site.until("one cluster", |status| {
            status.is_ready() && status.members.len() == 6
        })
        .await;
        for n in 0..6 {
            site.crash(n).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn founders_from_a_name_replace_an_initiator_that_is_lost() {
    let mut site = Site::new(Mode::Dns, 3);
    for n in [2, 1] {
        site.start(n).await;
    }
    site.ends("too few", &[1, 2], "needs 3 nodes, and the seeds lead to 2")
        .await;
    site.start(0).await;
    pass(Duration::from_millis(50)).await;
    assert!(
        site.cluster.nodes[1]
            .disk
            .exists(Path::new("/data/promise"))
            .unwrap()
    );
    site.lose_disk(0).await;
    site.start(0).await;
    site.until("one cluster", |status| {
        status.is_ready() && status.members.len() == 3
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn two_of_five_voters_return_with_new_disks_at_once() {
    let mut site = Site::formed(Mode::Seeds, 5).await;
    for n in [3, 4] {
        site.lose_disk(n).await;
    }
    site.start(3).await;
    // A node that waits for an invitation learns its place from the call of the leader.
    site.start_as(4, None).await;
    site.until("back", NodeStatus::is_ready).await;
    assert!(site.cluster.statuses().iter().all(votes));
}

#[tokio::test(start_paused = true)]
async fn of_two_clusters_of_one_the_smaller_waits_until_an_operator_chooses() {
    let mut site = Site::new(Mode::Seeds, 3);
    for n in [1, 1, 0] {
        run_alone(&mut site, n, true).await;
    }
    for n in 0..3 {
        site.start(n).await;
    }
    site.ends("held", &[0, 2], "two-clusters.md").await;
    assert!(matches!(
        site.cluster.try_put(0, "k", "w").await,
        Err(ProposeError::NotServing { .. })
    ));
    site.lose_disk(1).await;
    site.ends("still held", &[0, 2], "until an operator chooses")
        .await;
    site.start(1).await;
    site.ends("held beside new nodes", &[0, 1, 2], "until an operator chooses")
        .await;
    let node = site.cluster.node(0);
    let own = node.cluster_id().unwrap();
    node.choose(node.plan_choice().await.unwrap(), own, None)
        .await
        .unwrap();
    site.ends("one cluster", &[], "").await;
}

/// The first node has formed a second cluster while it was cut off, and its settings name no other node.
#[tokio::test(start_paused = true)]
async fn a_sole_voter_with_writes_stops_serving_when_its_cluster_calls() {
    let mut site = Site::formed(Mode::Join, 3).await;
    site.lose_disk(0).await;
    site.cluster
        .network
        .isolate("node-0:1", &site.cluster.addresses());
    site.start(0).await;
    site.cluster.put(0, "k", "other").await;
    site.cluster.network.heal();
    site.ends("held", &[0], SECOND_CLUSTER).await;
    site.stop(0).await;
    site.start(0).await;
    assert!(
        site.status(0).unready.unwrap().contains(SECOND_CLUSTER),
        "at once after a restart"
    );
    assert!(site.cluster.node(0).published().view.contains_key(b"k"));
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_of_two_forms_no_second_cluster() {
    let mut site = Site::formed(Mode::Join, 2).await;
    site.lose_disk(0).await;
    site.start(0).await;
    assert_eq!(site.status(0).cluster_id, None);
    let names_cause = |status: &NodeStatus| {
        status
            .unready
            .as_ref()
            .is_some_and(|why| why.contains("no leader"))
    };
    site.until("waiting", names_cause).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_only_states_the_address_of_a_stopped_member_is_not_admitted() {
    let mut site = Site::formed(Mode::Etcd, 3).await;
    site.crash(2).await;
    let other = site.add_node();
    site.cluster.nodes[other].config.peer_address = Some("node-2:1".to_owned());
    site.start(other).await;
    site.ends("outside", &[other], "cannot reach the new node").await;
}

#[tokio::test(start_paused = true)]
async fn a_founder_with_another_token_never_joins() {
    let mut site = Site::formed(Mode::Etcd, 3).await;
    site.lose_disk(0).await;
    site.cluster.nodes[0].rules.founder_ids = vec![NodeId::new(8)];
    site.start(0).await;
    site.ends("outside", &[0], "--initial-cluster-token").await;
}

#[tokio::test(start_paused = true)]
async fn only_a_directory_that_has_caught_up_once_answers_reads_without_a_quorum() {
    let mut site = Site::formed(Mode::SeedsWithIds, 3).await;
    site.lose_disk(0).await;
    site.crash(1).await;
    site.stop(2).await;
    for n in [0, 2] {
        site.start(n).await;
    }
    let read = |n| {
        site.cluster
            .node(n)
            .read(ReadConsistency::Eventual, Instant::now() + SECOND)
    };
    assert!(matches!(read(0).await, Err(ReadError::NotServing { .. })));
    assert!(read(2).await.unwrap().view.contains_key(b"k"));
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_stops_and_joins_again_at_its_next_start() {
    let mut site = Site::formed(Mode::Dns, 4).await;
    let before = site.status(2);
    site.cluster.node(0).remove(before.node_id).await.unwrap();
    site.cluster
        .until(2, "stopped", |status| status.stopped == Some(StopReason::Removed))
        .await;
    site.stop(2).await;
    site.start(2).await;
    site.ends("back", &[], "").await;
    let after = site.status(2);
    assert_eq!((after.node_id, after.store_id), (before.node_id, before.store_id));
    site.crash(3).await;
    pass(20 * SECOND).await;
    assert!(!votes(&site.status(2)), "its machine may be about to be deleted");
    pass(40 * SECOND).await;
    site.until("a voter", |status| votes(status) && !status.changing_members)
        .await;
    // A new node gets the list of removed ids, and must accept this leader nevertheless.
    site.cluster
        .node(2)
        .transfer_leadership(Some(after.node_id))
        .await
        .unwrap();
    let new = site.add_node();
    site.start(new).await;
    site.ends("joined", &[], "").await;
}

#[tokio::test(start_paused = true)]
async fn the_return_of_a_replica_keeps_the_leader() {
    let mut site = Site::formed(Mode::SeedsWithIds, 3).await;
    let (replica, term) = (site.add_node(), site.status(0).term);
    site.cluster.nodes[replica].is_replica = true;
    for _ in 0..3 {
        site.start(replica).await;
        site.ends("back", &[], "").await;
        site.lose_disk(replica).await;
    }
    assert_eq!(site.status(0).term, term);
}
