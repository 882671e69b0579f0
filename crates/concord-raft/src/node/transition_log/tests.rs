//! The log lines about leaders and members, event by event.

use concord_core::ids::{LogIndex, Revision};
use concord_core::version::{ClusterVersion, MachineVersion};

use super::*;

/// Returns the status of a three-member cluster as one member sees it.
fn status(role: Role, leader: Option<u64>, silent_ms: [Option<u64>; 3]) -> NodeStatus {
    let seat = |(id, silent_ms): (u64, Option<u64>)| MemberStatus {
        answers: silent_ms.map(|silent| silent < 2_000),
        address: format!("10.0.0.{id}:4100"),
        ..MemberStatus::seat(NodeId::new(id), true, silent_ms)
    };
    NodeStatus {
        node_id: NodeId::new(1),
        store_id: 1,
        cluster_id: Some(1),
        role,
        term: Term::new(7),
        leader: leader.map(NodeId::new),
        last_index: LogIndex::new(9),
        commit_index: LogIndex::new(9),
        applied_index: LogIndex::new(9),
        snapshot_index: LogIndex::new(0),
        purged_index: LogIndex::new(0),
        revision: Revision::new(5),
        members: (1..).zip(silent_ms).map(seat).collect(),
        voters_wanted: None,
        changing_members: false,
        quorum_silent_ms: None,
        withholds_votes: false,
        receiving_snapshot: None,
        disk_full: false,
        disk_stalled_ms: None,
        unready: leader.is_none().then(|| "this node knows no leader".to_owned()),
        quorum_lost: false,
        yields_to_other_cluster: false,
        other_clusters: Vec::new(),
        clusters: Vec::new(),
        awaits_choice: false,
        given_up_files: Vec::new(),
        epoch: None,
        warnings: Vec::new(),
        machine: ClusterVersion::BASE,
        machine_known: MachineVersion::NEWEST,
        held_back_by: Vec::new(),
        stopped: None,
    }
}

/// Returns the log lines for a sequence of statuses, each with its time in seconds after the start.
fn lines(looks: &[(u64, NodeStatus)]) -> Vec<String> {
    let start = Instant::now();
    let mut log = TransitionLog::new(start);
    let mut logged = Vec::new();
    for (at_s, status) in looks {
        let lines = log.go_on(status, start + Duration::from_secs(*at_s));
        logged.extend(lines.iter().map(|line| format!("{at_s}: {line}")));
    }
    logged
}

#[tokio::test(start_paused = true)]
async fn a_lost_majority_and_its_return_are_one_line_each() {
    let leads = |silent| status(Role::Leader, Some(1), [None, Some(10), Some(silent)]);
    let alone = |silent| status(Role::Leader, None, [None, Some(silent), Some(silent)]);
    let logged = lines(&[
        (1, leads(10)),
        (2, leads(10)),
        (10, leads(5_000)),
        (11, leads(6_000)),
        (20, alone(4_000)),
        (22, alone(4_500)),
        (23, alone(4_900)),
        (30, leads(20)),
        (31, leads(20)),
    ]);
    assert_eq!(
        logged,
        [
            "1: this node leads the cluster, in term 7",
            "1: this node is ready",
            "10: node 3 at 10.0.0.3:4100 has not answered for 5 s",
            "20: node 3 answers again, after 15 s",
            "22: this node leads, but reaches no majority: writes wait. Voters that do not answer: 2, 3",
            "30: this node leads the cluster, in term 7, after 10 s without a leader",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_follower_logs_the_leader_and_its_loss() {
    let follows = |leader| status(Role::Follower, leader, [None; 3]);
    let logged = lines(&[
        (5, follows(None)),
        (10, follows(None)),
        (60, follows(None)),
        (61, follows(Some(2))),
        // An election that takes less than a second.
        (70, follows(None)),
        (70, follows(Some(3))),
        (80, follows(None)),
        (82, follows(None)),
        (95, follows(Some(3))),
    ]);
    assert_eq!(
        logged,
        [
            "10: found no leader since the start: writes wait until a majority of the voters reach each other, and their disks have synced the votes",
            "61: node 2 leads the cluster, in term 7, after 61 s without a leader",
            "61: this node is ready",
            "70: node 3 leads the cluster, in term 7",
            "82: lost the leader, node 3, and no other was elected: writes wait until a majority of the voters reach each other, and their disks have synced the votes",
            "95: node 3 leads the cluster, in term 7, after 15 s without a leader",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_cluster_logs_nothing_about_leaders() {
    let outside = NodeStatus {
        cluster_id: None,
        ..status(Role::Outside, None, [None; 3])
    };
    assert_eq!(lines(&[(1, outside.clone()), (60, outside)]), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn every_node_logs_changes_of_the_membership() {
    let of = |seats: &[(u64, bool)]| {
        let all = status(Role::Follower, Some(2), [None; 3]);
        let seat = |(id, voter): &(u64, bool)| MemberStatus {
            address: format!("10.0.0.{id}:4100"),
            ..MemberStatus::seat(NodeId::new(*id), *voter, None)
        };
        NodeStatus {
            members: seats.iter().map(seat).collect(),
            ..all
        }
    };
    let logged = lines(&[
        (1, of(&[])),
        (2, of(&[(1, true), (2, true), (3, true)])),
        (3, of(&[(1, true), (2, true), (3, true), (4, false)])),
        (4, of(&[(1, true), (2, true), (3, true), (4, false)])),
        (5, of(&[(1, true), (2, true), (4, true)])),
    ]);
    assert_eq!(
        logged,
        [
            "1: node 2 leads the cluster, in term 7",
            "1: this node is ready",
            "3: node 4 at 10.0.0.4:4100 joined the cluster as a learner",
            "5: node 4 is now a voter",
            "5: node 3 was removed from the cluster",
        ]
    );
}

#[test]
fn a_leader_with_a_stalled_disk_blames_no_other_node() {
    let leading = status(Role::Leader, Some(1), [None, Some(0), Some(0)]);
    let stalled = |stalled_ms| NodeStatus {
        disk_stalled_ms: Some(stalled_ms),
        ..status(Role::Leader, None, [None, Some(stalled_ms), Some(stalled_ms)])
    };
    let following = status(Role::Follower, Some(2), [None; 3]);
    let logged = lines(&[
        (0, leading),
        (3, stalled(2_000)),
        (9, stalled(8_000)),
        (10, following),
    ]);
    assert_eq!(
        logged[2..],
        [
            "3: this node is not ready: the disk of this node has not completed a write to the log for 2 s: check the \
             device of the data directory",
            "10: the disk completes writes again, after 9 s",
            "10: node 2 leads the cluster, in term 7",
            "10: this node is ready",
        ]
    );
}
