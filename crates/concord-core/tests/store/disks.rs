//! The reports of full disks.

use concord_core::settings::DiskReport;
use concord_core::*;

use crate::store::support::{Log, at, restored, rev, snapshot};

fn of_version(version: MachineVersion) -> Log {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(version).unwrap()]);
    log
}

fn voter(node: u64, room_bytes: Option<u64>) -> DiskReport {
    let node = NodeId::new(node);
    DiskReport::Voter { node, room_bytes }
}

fn is_accepted(log: &mut Log, report: DiskReport) -> bool {
    matches!(log.bytes(vec![report.to_bytes()])[..], [Reply::Configured { .. }])
}

#[test]
fn reports_have_their_committed_bytes_and_need_machine_version_10() {
    assert_eq!(voter(2, None).to_bytes(), &b"\x0a\x52\x02\x00"[..]);
    assert_eq!(DiskReport::Compaction(rev(7)).to_bytes(), &b"\x0a\x53\x07"[..]);
    for report in [voter(2, Some(5)), DiskReport::Compaction(rev(1))] {
        assert_eq!(Store::needs(&report.to_bytes()), MachineVersion::TENTH);
        assert!(!is_accepted(&mut of_version(MachineVersion::NINTH), report));
        assert!(is_accepted(&mut of_version(MachineVersion::TENTH), report));
    }
}

#[test]
fn reports_are_bounded_create_no_revision_and_survive_a_snapshot() {
    let mut log = of_version(MachineVersion::TENTH);
    let accepted = (1..100).filter(|node| is_accepted(&mut log, voter(*node, Some(u64::MAX))));
    assert_eq!(accepted.count(), 64);
    assert!(is_accepted(&mut log, voter(1, Some(9))));
    assert!(is_accepted(&mut log, voter(2, None)));
    assert!(is_accepted(&mut log, DiskReport::Compaction(rev(1))));
    let copy = restored(&log.view()).view();
    let first: Vec<_> = copy.full_disks().take(2).collect();
    assert_eq!(first, [(NodeId::new(1), 9), (NodeId::new(3), u64::MAX)]);
    assert_eq!(copy.revision(), rev(1));
    assert_eq!(snapshot(&copy), snapshot(&log.view()));
}

#[test]
fn a_compaction_for_disks_is_shown_until_a_later_one() {
    let mut log = of_version(MachineVersion::TENTH);
    for _ in 0..10 {
        log.put("k", &"v".repeat(1_000));
    }
    assert_eq!(log.view().compaction_to(0), Some(log.view().revision()));
    assert_eq!(log.view().compaction_to(20_000), None);
    let revision = log.view().compaction_to(6_000).unwrap();
    is_accepted(&mut log, DiskReport::Compaction(revision));
    assert_eq!(log.view().compacted_for_disks_at(), None);
    log.run(Command::Compact { revision });
    assert!((4_000..7_000).contains(&log.view().size().history_bytes));
    assert_eq!(log.view().compacted_for_disks_at(), Some(at(1_000)));
    let revision = revision.next();
    log.run(Command::Compact { revision });
    assert_eq!(log.view().compacted_for_disks_at(), None);
}
