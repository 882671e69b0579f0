//! The state of this node's own disk, and its report in the log.

use concord_core::MachineVersion;
use concord_core::ids::NodeId;
use concord_core::settings::DiskReport;
use concord_core::view::ReadView;
use concord_raft::NodeStatus;
use concord_raft::node::Room;

/// With less free space, a node with a full disk could not store the outcome of a write that it forwards.
const FORWARD_FREE_BYTES: u64 = 2 << 20;
/// A voter reports its room again if that has changed by this part.
const REPORT_PART: u64 = 8;

/// What a node does with new data, if a majority has space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DiskState {
    #[default]
    HasSpace,
    Waits,
    Forwards,
    Rejects,
}

/// Whether the other nodes know that this disk is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reported {
    /// They do, or need not know.
    Yes,
    NotYet,
    /// The machine version of the cluster has no reports.
    Never,
}

impl Reported {
    pub(super) fn of(view: &ReadView, status: &NodeStatus) -> Self {
        if !has_reports(view) {
            return Self::Never;
        }
        if is_reporter(status, status.node_id) && reported_room(view, status.node_id) == Room::Free {
            return Self::NotYet;
        }
        Self::Yes
    }
}

impl DiskState {
    /// `free_bytes` is the space for further entries: 0 for a stalled log, and `None` before the first measurement.
    pub(super) fn of(room: Room, free_bytes: Option<u64>, reported: Reported) -> Self {
        if room == Room::Free {
            return Self::HasSpace;
        }
        let can_store = free_bytes.is_none_or(|bytes| bytes >= FORWARD_FREE_BYTES);
        match reported {
            Reported::Yes if can_store => Self::Forwards,
            // Other voters may be about to report their disks too.
            Reported::NotYet if can_store => Self::Waits,
            Reported::Yes | Reported::NotYet | Reported::Never if room == Room::AfterSnapshot => Self::Waits,
            Reported::Yes | Reported::NotYet | Reported::Never => Self::Rejects,
        }
    }
}

pub(super) fn has_reports(view: &ReadView) -> bool {
    view.version().version >= MachineVersion::TENTH
}

/// Each voter among others reports its own disk.
fn is_reporter(status: &NodeStatus, node: NodeId) -> bool {
    status.members.len() > 1 && status.voters().any(|voter| voter.node_id == node)
}

/// Returns the room that a voter has reported.
pub(super) fn reported_room(view: &ReadView, node: NodeId) -> Room {
    let report = view.full_disks().find(|(id, _)| *id == node);
    Room::from_report(report.map(|(_, room_bytes)| room_bytes))
}

fn report(node: NodeId, room: Room) -> DiskReport {
    let room_bytes = room.to_report();
    DiskReport::Voter { node, room_bytes }
}

/// Returns what this node must correct in the reports. The leader also removes those of nodes that no longer vote.
pub(super) fn correction(view: &ReadView, status: &NodeStatus, room: Room) -> Option<DiskReport> {
    if !has_reports(view) {
        return None;
    }
    let node = status.node_id;
    let is_current = match (reported_room(view, node), room) {
        (Room::Upto(old), Room::Upto(new)) => old.abs_diff(new) <= old.min(new) / REPORT_PART,
        (old, new) => old == new,
    };
    if is_reporter(status, node) && !is_current {
        return Some(report(node, room));
    }
    if status.leader != Some(node) {
        return None;
    }
    let (node, _) = view.full_disks().find(|(id, _)| !is_reporter(status, *id))?;
    Some(report(node, Room::Free))
}

#[cfg(test)]
mod tests {
    use super::DiskState::{Forwards, HasSpace, Rejects, Waits};
    use super::*;

    #[test]
    fn a_full_disk_forwards_new_data_once_it_is_reported_and_while_it_can_store_the_outcome() {
        let (enough, little) = (Some(FORWARD_FREE_BYTES), Some(FORWARD_FREE_BYTES - 1));
        // The states for: reported, not yet reported, never reported.
        for (room, free_bytes, states) in [
            (Room::Free, None, [HasSpace, HasSpace, HasSpace]),
            (Room::Free, Some(0), [HasSpace, HasSpace, HasSpace]),
            (Room::AfterSnapshot, None, [Forwards, Waits, Waits]),
            (Room::AfterSnapshot, enough, [Forwards, Waits, Waits]),
            (Room::AfterSnapshot, little, [Waits, Waits, Waits]),
            (Room::Upto(1), enough, [Forwards, Waits, Rejects]),
            (Room::Upto(1), little, [Rejects, Rejects, Rejects]),
            (Room::Nothing, enough, [Forwards, Waits, Rejects]),
            (Room::Nothing, Some(0), [Rejects, Rejects, Rejects]),
        ] {
            let found = [Reported::Yes, Reported::NotYet, Reported::Never]
                .map(|reported| DiskState::of(room, free_bytes, reported));
            assert_eq!(found, states, "{room:?} {free_bytes:?}");
        }
    }
}
