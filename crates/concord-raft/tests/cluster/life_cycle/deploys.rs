//! Deploys of instances under one name: second clusters, readiness, the handover, and the recovery (I14).

use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::Revision;
use concord_core::machine::Machine as _;
use concord_core::store::Store;
use concord_raft::{MembershipError, NodeStatus, ProposeError, Role, StartMode};
use tokio::time::Instant;

use super::site::{Mode, Site};
use super::{SECOND, SECOND_CLUSTER, votes};
use crate::cluster::harness::put;
use crate::cluster::network::pass;

fn add(site: &mut Site, count: usize) -> Vec<usize> {
    (0..count).map(|_| site.add_node()).collect()
}

fn addresses(site: &Site, nodes: &[usize]) -> Vec<String> {
    nodes
        .iter()
        .map(|n| site.cluster.nodes[*n].address.clone())
        .collect()
}

/// Starts instances that find only each other in DNS, and that the others do not find.
async fn start_hidden(site: &mut Site, count: usize) -> Vec<usize> {
    let (old, new) = (site.running.clone(), add(site, count));
    for group in [&old, &new] {
        let group = addresses(site, group);
        site.cluster.network.cache_answer(&group, &group);
    }
    for n in &new {
        site.start(*n).await;
    }
    new
}

async fn says(site: &Site, n: usize, reason: &str) {
    let has_reason = |status: &NodeStatus| status.unready.as_ref().is_some_and(|why| why.contains(reason));
    site.cluster.until(n, reason, has_reason).await;
}

#[tokio::test(start_paused = true)]
async fn a_second_cluster_with_fewer_writes_stops_within_seconds_and_keeps_its_data() {
    let mut site = Site::formed(Mode::Dns, 3).await;
    site.cluster.put(0, "further", "v").await;
    let new = start_hidden(&mut site, 4).await;
    site.until("two clusters", NodeStatus::is_ready).await;
    site.cluster.put(new[0], "young", "v").await;
    // Only one standby of the younger cluster sees the older one.
    let (all, began) = (site.cluster.addresses(), Instant::now());
    site.cluster
        .network
        .cache_answer(&addresses(&site, &new[3..]), &all);
    site.ends("held", &new, SECOND_CLUSTER).await;
    assert!(began.elapsed() < 8 * SECOND, "{:?}", began.elapsed());
    assert!(matches!(
        site.cluster.try_put(new[0], "young", "w").await,
        Err(ProposeError::NotServing { .. })
    ));
    assert!(site.cluster.node(new[1]).published().view.contains_key(b"young"));
    let (old, young) = (site.status(0), site.status(new[3]));
    assert_eq!(Some(young.other_clusters[0].cluster_id), old.cluster_id);
    assert!(young.yields_to_other_cluster && young.other_clusters[0].serves);

    let further = site.add_node();
    site.start(further).await;
    site.ends("a deploy goes on", &new, SECOND_CLUSTER).await;
}

/// Leaves only the leader of an empty cluster, with a request that is in its log and not applied. Then shows it a cluster
/// with data. Returns its number, and the id of its cluster.
async fn leave_with_unapplied(site: &mut Site, request: Bytes, restarts: bool) -> (usize, Option<u128>) {
    let new = start_hidden(site, 3).await;
    site.until("two clusters", NodeStatus::is_ready).await;
    pass(5 * SECOND).await;
    let leader = *new
        .iter()
        .find(|n| site.status(**n).role == Role::Leader)
        .unwrap();
    for n in new.iter().filter(|n| **n != leader) {
        site.crash(*n).await;
    }
    let proposed = site
        .cluster
        .node(leader)
        .propose(request, Instant::now() + SECOND);
    proposed.await.unwrap_err();
    let status = site.status(leader);
    assert!(status.last_index > status.applied_index, "{status:?}");
    if restarts {
        site.crash(leader).await;
        site.start(leader).await;
    }
    let all = addresses(site, &site.running);
    site.cluster.network.cache_answer(&all, &all);
    (leader, status.cluster_id)
}

#[tokio::test(start_paused = true)]
async fn a_leftover_member_joins_if_its_unapplied_entries_have_no_client_write() {
    for restarts in [false, true] {
        let mut site = Site::formed(Mode::Dns, 3).await;
        let request = Store::set_membership_record(&[]).unwrap();
        leave_with_unapplied(&mut site, request, restarts).await;
        site.until_recovered().await;
        site.ends("joined", &[], "").await;
    }
}

/// I28: the node cannot know whether another leader has committed the write, and has acknowledged a retry of it.
#[tokio::test(start_paused = true)]
async fn a_leftover_member_keeps_a_client_write_that_it_has_not_applied() {
    for restarts in [false, true] {
        let mut site = Site::formed(Mode::Dns, 3).await;
        let (leftover, cluster_id) = leave_with_unapplied(&mut site, put("first", "v"), restarts).await;
        pass(30 * SECOND).await;
        let status = site.status(leftover);
        assert!(status.stopped.is_none() && !status.is_ready(), "{status:?}");
        assert_eq!((status.cluster_id, status.other_clusters.len()), (cluster_id, 1));
        site.cluster.put(0, "later", "v").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_answer_of_eight_addresses_founds_nothing_for_half_a_minute() {
    let mut site = Site::new(Mode::Dns, 0);
    let new = start_hidden(&mut site, 8).await;
    pass(25 * SECOND).await;
    says(&site, new[0], "exactly eight").await;
    site.until("a first start of eight", NodeStatus::is_ready).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_seen_a_cluster_founds_none_after_its_restart() {
    let mut site = Site::formed(Mode::Dns, 3).await;
    let new = add(&mut site, 3);
    site.crash(0).await;
    site.crash(1).await;
    site.start(new[2]).await;
    pass(SECOND).await;
    site.crash(2).await;
    site.crash(new[2]).await;
    for n in &new {
        site.start(*n).await;
    }
    site.ends("no cluster", &new, "has seen a cluster").await;
}

#[tokio::test(start_paused = true)]
async fn nodes_that_may_form_no_cluster_wait_and_still_join() {
    let mut site = Site::formed(Mode::Dns, 3).await;
    site.rules = |rules| rules.forms_no_cluster = true;
    let new = start_hidden(&mut site, 3).await;
    site.ends("waiting", &new, "cluster.allow_new").await;
    site.cluster.network.heal();
    site.ends("joined", &[], "").await;
}

#[tokio::test(start_paused = true)]
async fn a_node_follows_no_caller_with_another_seed_name() {
    let mut site = Site::formed(Mode::Dns, 3).await;
    site.lose_disk(2).await;
    site.start_as(2, Some(StartMode::Seeds(vec!["staging:1".to_owned()])))
        .await;
    pass(5 * SECOND).await;
    site.ends("apart", &[2], "needs 3 nodes").await;
}

#[tokio::test(start_paused = true)]
async fn a_named_cluster_admits_only_nodes_with_its_name() {
    let mut site = Site::formed(Mode::Dns, 3).await;
    // A rolling deploy introduces the name.
    site.rules = |rules| rules.cluster_name = Some("billing".to_owned());
    for old in 0..3 {
        let new = site.add_node();
        site.start(new).await;
        site.ends("joined", &[], "").await;
        site.stop(old).await;
    }
    site.rules = |rules| rules.cluster_name = Some("staging".to_owned());
    let mut others = add(&mut site, 3);
    site.rules = |_| ();
    others.push(site.add_node());
    for n in &others {
        site.start(*n).await;
    }
    site.ends("outside", &others, "cluster.name").await;
}

#[tokio::test(start_paused = true)]
async fn a_new_instance_is_not_ready_while_a_dead_voter_awaits_its_replacement() {
    let mut site = Site::formed(Mode::Dns, 3).await;
    for old in 0..3 {
        let new = site.add_node();
        site.start(new).await;
        site.cluster.until(new, "ready", NodeStatus::is_ready).await;
        let runs = |store_id| {
            site.cluster
                .statuses()
                .iter()
                .any(|node| node.store_id == store_id)
        };
        assert!(site.status(new).voters().all(|voter| runs(voter.store_id)));
        // The machine is off, so nothing refuses connections.
        let (address, all) = (
            site.cluster.nodes[old].address.clone(),
            (0..9).map(|n| format!("node-{n}:1")),
        );
        site.cluster.network.isolate(&address, &all.collect::<Vec<_>>());
        site.crash(old).await;
    }
    site.cluster.put(5, "k", "v").await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_whose_port_refuses_connections_is_replaced_at_once() {
    let site = Site::formed(Mode::Dns, 4).await;
    let follower = (0..3).find(|n| site.status(*n).role == Role::Follower).unwrap();
    let began = Instant::now();
    site.cluster
        .network
        .disconnect(&site.cluster.nodes[follower].address);
    site.cluster.until(3, "a voter", votes).await;
    assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_new_instance_that_is_too_small_for_a_vote_is_not_ready() {
    let mut site = Site::formed(Mode::Dns, 3).await;
    let new = site.add_node();
    site.start(new).await;
    site.cluster.node(new).announce_capacity(Some(1));
    says(&site, new, "gets no vote").await;
    site.cluster.node(new).announce_capacity(None);
    site.ends("large enough", &[], "").await;
    site.cluster.node(new).announce_capacity(Some(1));
    site.ends("a running instance stays ready", &[], "").await;
}

#[tokio::test(start_paused = true)]
async fn stopping_voters_wait_for_successors_that_were_silent_for_a_moment() {
    let mut site = Site::formed(Mode::Dns, 6).await;
    let all = site.cluster.addresses();
    for new in &all[3..] {
        site.cluster.network.isolate(new, &all);
    }
    let stopping = (0..3).map(|n| site.cluster.node(n).shutdown());
    let healing = async {
        pass(3 * SECOND).await;
        site.cluster.network.heal();
    };
    futures::join!(futures::future::join_all(stopping), healing);
    for n in 0..3 {
        site.lose_disk(n).await;
    }
    site.ends("the successors vote", &[], "").await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_most_members_cannot_reach_hands_over() {
    let mut site = Site::formed(Mode::Dns, 6).await;
    let (leader, all) = (site.cluster.leader().await, site.cluster.addresses());
    for from in &all {
        site.cluster.network.refuse(from, &all[leader]);
    }
    let new = site.cluster.leader_other_than(leader).await;
    site.crash(leader).await;
    site.ends("served", &[], "").await;
    assert_ne!(new, leader);
}

#[tokio::test(start_paused = true)]
async fn after_a_minute_without_a_quorum_every_instance_names_the_recovery() {
    let mut site = Site::formed(Mode::Dns, 4).await;
    let leader = site.cluster.leader().await;
    // The standby keeps hearing the leader.
    for n in (0..3).filter(|n| *n != leader) {
        site.cluster
            .network
            .isolate(&format!("node-{n}:1"), &site.cluster.addresses());
    }
    for n in (0..3).filter(|n| *n != leader) {
        site.lose_disk(n).await;
    }
    pass(50 * SECOND).await;
    assert!(site.cluster.statuses().iter().all(|status| !status.quorum_lost));
    pass(15 * SECOND).await;
    let (new, began) = (site.add_node(), Instant::now());
    site.start(new).await;
    for n in [leader, 3, new] {
        says(&site, n, "`concord cluster recover`").await;
    }
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());

    site.recover(new).await.unwrap();
    site.ends("recovered", &[], "").await;
    assert!(site.cluster.statuses().iter().all(|status| !status.quorum_lost));
}

/// I26.
#[tokio::test(start_paused = true)]
async fn old_voters_that_return_after_a_recovery_keep_their_files_and_never_serve() {
    let mut site = Site::formed(Mode::Dns, 4).await;
    let refused = site.recover(3).await.unwrap_err();
    assert!(
        refused.to_string().contains("a quorum of the voters answers"),
        "{refused}"
    );
    let all = site.cluster.addresses();
    for cut_off in &all[2..] {
        site.cluster.network.isolate(cut_off, &all[..2]);
    }
    let lost: Revision = site.cluster.put(0, "lost", "v").await;
    site.crash(0).await;
    site.crash(1).await;
    site.cluster.network.heal();
    pass(3 * SECOND).await;

    let (first, second) = futures::join!(site.recover(2), site.recover(3));
    assert!(first.is_ok() != second.is_ok(), "{first:?} {second:?}");
    assert_eq!(first.or(second).unwrap().missing_voters.len(), 2);
    site.until_recovered().await;
    assert!(site.cluster.put(3, "later", "v").await > lost);
    assert!(matches!(
        site.recover(2).await,
        Err(MembershipError::Invalid { .. })
    ));

    site.start(0).await;
    site.start(1).await;
    site.ends("held", &[0, 1], "a recovery has replaced").await;
    for n in 0..4 {
        site.crash(n).await;
    }
    site.start(0).await;
    site.start(1).await;
    site.ends("still held", &[0, 1], "a recovery has replaced").await;
    assert!(site.cluster.node(0).published().view.contains_key(b"lost"));
}

#[tokio::test(start_paused = true)]
async fn a_recovered_copy_of_a_directory_does_not_stop_the_cluster_that_works() {
    let mut site = Site::formed(Mode::Dns, 3).await;
    let copy = site.add_node();
    site.cluster.nodes[copy].disk = site.cluster.nodes[2].disk.fork(5);
    site.cluster.nodes[copy].disk.kill();
    super::restore(&site, copy);
    site.start(copy).await;
    pass(5 * SECOND).await;
    site.ends("a stray", &[copy], SECOND_CLUSTER).await;
}
