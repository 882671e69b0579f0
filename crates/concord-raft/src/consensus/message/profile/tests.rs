//! The bytes of a profile, as the releases send them.

use bytes::Bytes;
use concord_core::ids::{Revision, Timestamp};

use super::super::admin::Acquaintance;
use super::super::{decode_answer, encode_answer};
use super::*;
use crate::phase::next_start::Choice;
use crate::types::Peer;

fn member(id: u64) -> Seat {
    Seat {
        node_id: NodeId::new(id),
        peer: Peer {
            address: "a:1".to_owned(),
            store_id: 3,
        },
    }
}

/// Returns a profile in which each field differs from its neighbours on the wire.
fn profile() -> Profile {
    let mut contents = Contents::upto(Revision::new(27));
    contents.written_at = Some(Timestamp::new(28));
    contents.keys = 29;
    contents.bytes = 30;
    Profile {
        description: Description {
            node: member(1),
            cluster_id: Some(2),
            acquaintance: Acquaintance::Member,
        },
        at_address: Some(member(4)),
        asker_votes: true,
        seeks_asker: false,
        seeds: vec!["a:1".to_owned()],
        cluster_name: Some("n".to_owned()),
        founders: 7,
        token: Some(9),
        promised: Some(8),
        has_seen_cluster: false,
        is_returning: true,
        has_damaged: true,
        has_served: false,
        members: 5,
        voters: vec![vec![member(16)]],
        term: 11,
        has_leader: true,
        leads_in: Some(10),
        without_quorum: Duration::from_secs(17),
        last: Some(LogPosition { term: 12, index: 13 }),
        committed: 14,
        applied: 6,
        revision: 15,
        has_writes: true,
        contents,
        requires_tokens: true,
        others: vec![(38, "a:1".to_owned())],
        is_held: true,
        yields_to: Some(22),
        hold: Some(RecordedHold {
            other: 36,
            revision: Revision::new(37),
        }),
        choice: ChoiceFacts {
            may_join: true,
            definitions: 39,
            ..ChoiceFacts::default()
        },
        is_recovering: false,
        newest_log: Some((LogPosition { term: 24, index: 25 }, NodeId::new(26))),
        recovered_from: Some(RecoveredFrom {
            cluster_id: 18,
            last: LogPosition { term: 19, index: 20 },
        }),
        recorded_beginning: Some(Beginning {
            cluster_id: 31,
            revision: Revision::new(32),
            choice: Some(Choice {
                kept: 33,
                given_up: vec![34],
                issued: Revision::new(35),
            }),
        }),
        claim: None,
        record: Some(23),
        lease_left: Duration::from_millis(21),
    }
}

/// Returns the answer of release 0.4.0 for [`profile`], and what 0.5.0, 0.6.0, 0.7.0 and 0.8.0 have added to it.
fn parts() -> [Vec<u8>; 5] {
    let count = |value: u32| value.to_le_bytes().to_vec();
    let number = |value: u64| value.to_le_bytes().to_vec();
    let id = |value: u128| value.to_le_bytes().to_vec();
    let some = |value: Vec<u8>| [vec![1], value].concat();
    let address = || b"\x03\0\0\0a:1".to_vec();
    let member = |node: u64| [number(node), address(), id(3)].concat();
    let fourth = [
        [vec![1, 0], member(1), some(id(2)), vec![1]].concat(),
        [some(member(4)), vec![1, 0], count(5), vec![1], number(6)].concat(),
        [vec![1, 0, 1], count(7), some(id(8)), some(number(9))].concat(),
    ];
    let fifth = [
        [
            count(1),
            address(),
            some(count(1)),
            b"n".to_vec(),
            vec![0, 1, 0, 1],
        ]
        .concat(),
        [some(number(10)), number(11), some(number(12)), number(13)].concat(),
        [number(14), number(15), count(1), count(1), member(16), count(17)].concat(),
        [some(id(18)), number(19), number(20), count(21)].concat(),
    ];
    let sixth = [
        [some(id(22)), vec![0], some(id(23))].concat(),
        [some(number(24)), number(25), number(26)].concat(),
    ];
    let seventh = [
        [number(27), some(number(28)), number(29), number(30)].concat(),
        [
            some(id(31)),
            number(32),
            some(id(33)),
            count(1),
            id(34),
            number(35),
        ]
        .concat(),
        [some(id(36)), number(37), count(1), id(38), address(), vec![1]].concat(),
    ];
    let eighth = [vec![0, 0, 1, 0], count(0), count(0), number(39)];
    [
        fourth.concat(),
        fifth.concat(),
        sixth.concat(),
        seventh.concat(),
        eighth.concat(),
    ]
}

#[test]
fn a_profile_keeps_the_bytes_of_the_releases_0_8_and_0_9() {
    let released = parts().concat();
    assert_eq!(encode_answer(&Ok(profile())), released);
    let later = [&released[..], b"later"].concat();
    for bytes in [released, later].map(Bytes::from) {
        assert_eq!(decode_answer(&bytes), Ok(Ok(profile())));
        let current = Surveyed::Current(Box::new(profile()));
        assert_eq!(decode_answer(&bytes), Ok(Ok(current)));
    }
}

#[test]
fn the_answer_of_an_earlier_release_names_an_old_peer_and_its_cluster() {
    let parts = parts();
    for count in 1..parts.len() {
        let bytes = Bytes::from(parts[..count].concat());
        let old = Surveyed::Old(Box::new(profile().description));
        assert_eq!(decode_answer(&bytes), Ok(Ok(old)), "{count} parts");
        assert!(decode_answer::<Profile>(&bytes).is_err());
    }
}

#[test]
fn an_answer_that_ends_within_a_field_is_invalid() {
    let mut bytes = parts().concat();
    bytes.pop();
    assert!(decode_answer::<Surveyed>(&bytes.into()).is_err());
}
