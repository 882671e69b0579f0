//! Decides from the disks of the voters whether new data is rejected, and whether less history would change that.

use concord_core::ids::NodeId;

/// The room of a full disk that gets space by its next snapshot alone.
pub(super) const ANY_STATE_BYTES: u64 = u64::MAX;
/// History gives way only if the data leaves this part of the room. Otherwise the data is the cause.
const SPARE_PART: u64 = 8;

/// What a node knows about the disk of a voter.
#[derive(Clone, Copy, Debug)]
pub(super) struct VoterDisk {
    pub(super) node: NodeId,
    /// The counted size of data and history with which a full disk would have space again. `None`: it has space.
    pub(super) room_bytes: Option<u64>,
    pub(super) answers: bool,
}

/// Voters with space that are no majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Shortage {
    full: Vec<NodeId>,
    /// The other voters that do not answer.
    silent: Vec<NodeId>,
    /// The size of data and history with which a majority would have space again.
    room_bytes: u64,
    /// Whether the full disks alone leave no majority. The failure of a minority must not destroy history.
    is_of_majority: bool,
}

impl Shortage {
    pub(super) fn of(voters: &[VoterDisk]) -> Option<Self> {
        let majority = voters.len() / 2 + 1;
        let ids = |is_meant: fn(&&VoterDisk) -> bool| {
            Vec::from_iter(voters.iter().filter(is_meant).map(|voter| voter.node))
        };
        let full = ids(|voter| voter.room_bytes.is_some());
        let silent = ids(|voter| voter.room_bytes.is_none() && !voter.answers);
        let with_space = voters.len() - full.len() - silent.len();
        if full.is_empty() || with_space >= majority {
            return None;
        }
        let answering = voters.iter().filter(|voter| voter.answers);
        let mut rooms: Vec<u64> = answering.filter_map(|voter| voter.room_bytes).collect();
        rooms.sort_unstable();
        let room_bytes = rooms.into_iter().rev().nth(majority - with_space - 1);
        let is_of_majority = voters.len() - full.len() < majority;
        if room_bytes.is_none() && !is_of_majority {
            // The cluster has no quorum, whatever its disks have.
            return None;
        }
        Some(Self {
            full,
            silent,
            room_bytes: room_bytes.unwrap_or(0),
            is_of_majority,
        })
    }

    /// Returns the size to which the history must shrink, if that gives a majority space and nothing else does.
    pub(super) fn history_bytes_max(&self, data_bytes: u64, history_bytes: u64) -> Option<u64> {
        if !self.is_of_majority || self.ends_by_itself(data_bytes, history_bytes) {
            return None;
        }
        if data_bytes >= self.room_bytes - self.room_bytes / SPARE_PART {
            return None;
        }
        // The other half is for the next writes.
        Some((self.room_bytes - data_bytes) / 2)
    }

    /// Returns whether the next snapshots give a majority space.
    pub(super) const fn ends_by_itself(&self, data_bytes: u64, history_bytes: u64) -> bool {
        self.room_bytes > 0 && data_bytes.saturating_add(history_bytes) <= self.room_bytes
    }

    /// Names the voters that lack space, as the node `own` sees them.
    pub(super) fn describe(&self, own: NodeId) -> String {
        let list = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ");
        let full = match self.full.as_slice() {
            [node] if *node == own => "the disk of this node is full".to_owned(),
            [node] => format!("the disk of node {node} is full"),
            nodes => format!("the disks of the nodes {} are full", list(nodes)),
        };
        match self.silent.as_slice() {
            [] => full,
            [node] => format!("{full}, and node {node} does not answer"),
            nodes => format!("{full}, and the nodes {} do not answer", list(nodes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPACE: (Option<u64>, bool) = (None, true);
    const SILENT: (Option<u64>, bool) = (None, false);

    const fn full(room_bytes: u64) -> (Option<u64>, bool) {
        (Some(room_bytes), true)
    }

    fn shortage(disks: &[(Option<u64>, bool)]) -> Option<Shortage> {
        let voter = |(id, &(room_bytes, answers))| VoterDisk {
            node: NodeId::new(id),
            room_bytes,
            answers,
        };
        Shortage::of(&Vec::from_iter((1..).zip(disks).map(voter)))
    }

    #[test]
    fn new_data_is_rejected_only_if_the_voters_with_space_are_no_majority() {
        let named = |disks: &[_]| shortage(disks).map(|found| found.describe(NodeId::new(1)));
        for disks in [
            &[][..],
            &[SPACE],
            &[full(0), SPACE, SPACE],
            &[full(0), full(0), SPACE, SPACE, SPACE],
            &[full(0), SILENT, SILENT],
        ] {
            assert_eq!(named(disks), None, "{disks:?}");
        }
        for (disks, text) in [
            (&[full(0)][..], "the disk of this node is full"),
            (&[SPACE, full(0)], "the disk of node 2 is full"),
            (&[SPACE, full(0), full(0)], "the disks of the nodes 2, 3 are full"),
            (
                &[SPACE, full(0), SILENT],
                "the disk of node 2 is full, and node 3 does not answer",
            ),
        ] {
            assert_eq!(named(disks).as_deref(), Some(text));
        }
    }

    #[test]
    fn history_gives_way_only_as_far_as_a_majority_needs_and_only_if_that_helps() {
        let kept = |disks: &[_], data_bytes| shortage(disks).unwrap().history_bytes_max(data_bytes, 100);
        assert_eq!(kept(&[SPACE, full(10), full(80)], 20), Some(30));
        assert_eq!(kept(&[full(10), full(60), full(80)], 20), Some(20));
        assert_eq!(kept(&[SPACE, full(40), (Some(80), false)], 20), Some(10));
        for (disks, data_bytes, why) in [
            ([SPACE, full(10), full(80)], 70, "the data is the cause"),
            ([SPACE, full(0), full(0)], 0, "no snapshot fits"),
            (
                [SPACE, full(10), full(ANY_STATE_BYTES)],
                0,
                "a snapshot is enough",
            ),
            ([SPACE, full(80), SILENT], 0, "only a minority is full"),
        ] {
            assert_eq!(kept(&disks, data_bytes), None, "{why}");
        }
    }
}
