//! The bytes of the questions, which the members of two releases exchange during an upgrade.

use super::*;

/// Released bytes, each with its question. Add rows, and never change one.
const RELEASED: &[(&[u8], &str)] = &[
    // 0.8.0
    (b"\x00", "Vitals"),
    (b"\x08", "StartComparison"),
    (b"\x09\xac\x02", "Checksum(300)"),
    (b"\x10", "Recovery"),
    (b"\x11", "OtherClusters"),
    (b"\x12", "Choice"),
    (b"\x19\x00", "Trials(Request)"),
    (b"\x19\x01", "Trials(Routine)"),
    (b"\x28", "Clocks"),
    // 0.9.0
    (b"\x38", "SlowSyncs"),
    // 0.10.0
    (b"\x40", "RequiresTokens"),
    (b"\x41", "Compaction"),
    (
        b"\x42\x03\x01\x02\x80\x20",
        "Release(SmallMember { node_id: NodeId(3), store_id: (1, 2), disk_bytes: 4096 })",
    ),
    // 0.13.0
    (b"\x48", "SkippedBackup"),
];

#[test]
fn released_questions_keep_their_bytes() {
    for (bytes, meaning) in RELEASED {
        let question: Question = read(&Bytes::from_static(bytes)).unwrap();
        assert_eq!(format!("{question:?}"), *meaning);
        assert_eq!(question.to_wire(), bytes);
    }
}

#[test]
fn a_later_release_can_add_fields_to_a_question() {
    for (bytes, meaning) in RELEASED {
        let question: Question = read(&[bytes, &b"more"[..]].concat().into()).unwrap();
        assert_eq!(format!("{question:?}"), *meaning);
    }
}
