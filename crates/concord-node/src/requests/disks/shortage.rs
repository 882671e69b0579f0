//! Decides from the disks of the voters whether new data is rejected, and whether less history would change that.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::mutant;
use concord_raft::node::Room;

/// History gives way only if the data leaves this part of the room. Otherwise the data is the cause.
const SPARE_PART: u64 = 8;
/// A voter that has been silent for less time may only be restarting, which must cost no history.
const RESTART_TIME: Duration = Duration::from_secs(15);

/// What a node knows about the disk of a voter.
#[derive(Clone, Copy, Debug)]
pub(super) struct VoterDisk {
    pub(super) node: NodeId,
    pub(super) room: Room,
    /// `None`: the voter answers.
    pub(super) silence: Option<Duration>,
}

/// Voters with space that are no majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Shortage {
    /// Names the voters that lack space.
    pub(super) cause: String,
    /// The room that a majority has, of the voters that answer.
    room: Room,
    /// The same, if the voters that may be restarting return.
    room_after_restarts: Room,
}

/// What can give a write the space that it waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// The next snapshots, or the return of a voter.
    Wait,
    /// A compaction that leaves this much history.
    Compact { history_bytes: u64 },
    /// Only an operator.
    Reject,
}

/// Returns the room that a majority of all voters has, among those that count. `None`: these are no majority.
fn room_of_majority(voters: &[VoterDisk], counts: fn(&&VoterDisk) -> bool) -> Option<Room> {
    let mut rooms: Vec<Room> = voters.iter().filter(counts).map(|voter| voter.room).collect();
    rooms.sort_unstable();
    if mutant!("history-gives-way-for-one-full-disk") {
        return rooms.first().copied();
    }
    rooms.into_iter().rev().nth(voters.len() / 2)
}

impl Shortage {
    pub(super) fn of(voters: &[VoterDisk], own: NodeId) -> Option<Self> {
        let room = room_of_majority(voters, |voter| voter.silence.is_none());
        // Without a quorum, the disks are the cause only if they would also stop the complete cluster.
        if room.or(room_of_majority(voters, |_| true))? == Room::Free {
            return None;
        }
        let room_after_restarts = room_of_majority(voters, |voter| {
            if mutant!("history-stays-with-a-voter-away") {
                return true;
            }
            voter.silence < Some(RESTART_TIME)
        });
        Some(Self {
            cause: describe(voters, own),
            room: room.unwrap_or(Room::Nothing),
            room_after_restarts: room_after_restarts.unwrap_or(Room::Nothing),
        })
    }

    /// Returns what gives a majority space, for a state of this size.
    pub(super) fn remedy(&self, data_bytes: u64, history_bytes: u64) -> Remedy {
        if self.room_after_restarts >= Room::Upto(data_bytes.saturating_add(history_bytes)) {
            return Remedy::Wait;
        }
        let Room::Upto(room_bytes) = self.room else {
            return Remedy::Reject;
        };
        if data_bytes >= room_bytes - room_bytes / SPARE_PART {
            return Remedy::Reject;
        }
        // The other half is for the next writes.
        let history_bytes = (room_bytes - data_bytes) / 2;
        Remedy::Compact { history_bytes }
    }
}

/// Names the voters that lack space, as the node `own` sees them.
fn describe(voters: &[VoterDisk], own: NodeId) -> String {
    let ids = |is_meant: fn(&&VoterDisk) -> bool| {
        Vec::from_iter(voters.iter().filter(is_meant).map(|voter| voter.node))
    };
    let list = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ");
    let full = match ids(|voter| voter.room != Room::Free).as_slice() {
        [node] if *node == own => "the disk of this node is full".to_owned(),
        [node] => format!("the disk of node {node} is full"),
        nodes => format!("the disks of the nodes {} are full", list(nodes)),
    };
    match ids(|voter| voter.room == Room::Free && voter.silence.is_some()).as_slice() {
        [] => full,
        [node] => format!("{full}, and node {node} does not answer"),
        nodes => format!("{full}, and the nodes {} do not answer", list(nodes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The room of a voter, and for how many seconds it has been silent.
    type Disk = (Room, Option<u64>);

    const SPACE: Disk = (Room::Free, None);
    const BLOCKED: Disk = (Room::Nothing, None);
    const SOON_FREE: Disk = (Room::AfterSnapshot, None);
    const RESTARTING: Disk = (Room::Free, Some(14));
    const SILENT: Disk = (Room::Free, Some(15));

    const fn full(room_bytes: u64) -> Disk {
        (Room::Upto(room_bytes), None)
    }

    fn shortage(disks: &[Disk]) -> Option<Shortage> {
        let voter = |(id, &(room, silent_s)): (u64, &Disk)| VoterDisk {
            node: NodeId::new(id),
            room,
            silence: silent_s.map(Duration::from_secs),
        };
        Shortage::of(&Vec::from_iter((1..).zip(disks).map(voter)), NodeId::new(1))
    }

    #[test]
    fn new_data_is_rejected_only_if_the_voters_with_space_are_no_majority() {
        let named = |disks: &[_]| shortage(disks).map(|found| found.cause);
        for disks in [
            &[][..],
            &[SPACE],
            &[BLOCKED, SPACE, SPACE],
            &[BLOCKED, BLOCKED, SPACE, SPACE, SPACE],
            &[BLOCKED, SILENT, SILENT],
        ] {
            assert_eq!(named(disks), None, "{disks:?}");
        }
        for (disks, text) in [
            (&[BLOCKED][..], "the disk of this node is full"),
            (&[SPACE, BLOCKED], "the disk of node 2 is full"),
            (&[SPACE, BLOCKED, BLOCKED], "the disks of the nodes 2, 3 are full"),
            (
                &[SPACE, BLOCKED, SILENT],
                "the disk of node 2 is full, and node 3 does not answer",
            ),
        ] {
            assert_eq!(named(disks).as_deref(), Some(text));
        }
    }

    #[test]
    fn history_gives_way_only_as_far_as_a_majority_needs_and_only_if_that_helps() {
        let remedy = |disks: [Disk; 3], data_bytes| shortage(&disks).unwrap().remedy(data_bytes, 100);
        for (disks, history_bytes) in [
            ([SPACE, full(10), full(80)], 30),
            ([full(10), full(60), full(80)], 20),
            ([SPACE, full(40), (Room::Upto(80), Some(1))], 10),
            ([SPACE, full(80), SILENT], 30),
            ([SOON_FREE, full(80), SILENT], 30),
            ([full(60), full(80), RESTARTING], 20),
        ] {
            assert_eq!(remedy(disks, 20), Remedy::Compact { history_bytes }, "{disks:?}");
        }
        for (disks, data_bytes, expected) in [
            ([SPACE, full(10), full(80)], 70, Remedy::Reject),
            ([SPACE, full(80), SILENT], 70, Remedy::Reject),
            ([SPACE, BLOCKED, BLOCKED], 0, Remedy::Reject),
            ([SPACE, BLOCKED, SILENT], 0, Remedy::Reject),
            ([full(80), full(80), SILENT], 70, Remedy::Reject),
            ([SPACE, full(10), SOON_FREE], 0, Remedy::Wait),
            ([SPACE, full(10), full(120)], 20, Remedy::Wait),
            ([SPACE, full(80), RESTARTING], 20, Remedy::Wait),
            ([SOON_FREE, full(80), RESTARTING], 20, Remedy::Wait),
        ] {
            assert_eq!(remedy(disks, data_bytes), expected, "{disks:?} {data_bytes}");
        }
    }
}
