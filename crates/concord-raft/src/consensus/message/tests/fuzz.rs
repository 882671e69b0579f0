//! Generated messages from other nodes, for every kind of message.

use std::collections::BTreeMap;

use bytes::Bytes;
use concord_checks::fuzz::Fuzz;
use concord_core::ids::NodeId;

use super::super::admin::{
    Describe, Description, Join, Joined, MembershipAnswer, MembershipChange, PromiseRequest, Seat,
    VersionsKnown,
};
use super::super::raft::{
    AppendAnswer, AppendRequest, SnapshotAnswer, SnapshotBegin, SnapshotChunk, TransferAnswer,
    TransferRequest, VoteAnswer, VoteRequest,
};
use super::super::{Body, Kind, Refusal, decode, decode_answer, encode};
use crate::types::{EncodedBatch, Entry, Membership, Payload, Peer, Vote, log_id};

/// Messages share the memory of their input.
const MEMORY_MAX: u64 = 4 << 20;

fn peer(id: u64) -> Peer {
    Peer {
        address: format!("10.0.0.{id}:4100"),
        store_id: u128::from(id),
    }
}

/// Returns a request for the first kinds of messages. The others arise from changes of them.
fn samples() -> [Bytes; 2] {
    let members = Membership::new(vec![[1, 2].into()], BTreeMap::from([(1, peer(1)), (2, peer(2))])).unwrap();
    let payloads = [
        Payload::Blank,
        Payload::Normal(EncodedBatch::new(Bytes::from_static(b"batch"))),
        Payload::Membership(members),
    ];
    let entry = |(index, payload)| Entry {
        log_id: log_id(1, index),
        payload,
    };
    let append = AppendRequest {
        session: 7,
        vote: Vote::new_committed(2, 1),
        prev: Some(log_id(1, 0)),
        commit: None,
        entries: (1..).zip(payloads).map(entry).collect(),
    };
    let node_id = NodeId::new(1);
    let asker = Seat {
        node_id,
        peer: peer(1),
    };
    [
        encode(Kind::Append, &append),
        encode(Kind::Describe, &Describe { asker }),
    ]
}

/// Whether the bytes are a request or an answer with this body.
fn is_body<T: Body>(message: &Bytes) -> bool {
    decode::<T>(message).is_ok() | decode_answer::<T>(message).is_ok()
}

#[test]
fn any_message_is_read_or_refused() {
    let readers: [fn(&Bytes) -> bool; 21] = [
        is_body::<super::super::profile::Surveyed>,
        is_body::<super::super::recovery::Notice>,
        is_body::<super::super::recovery::RecoveryRequest>,
        is_body::<AppendRequest>,
        is_body::<AppendAnswer>,
        is_body::<VoteRequest>,
        is_body::<VoteAnswer>,
        is_body::<TransferRequest>,
        is_body::<TransferAnswer>,
        is_body::<SnapshotBegin>,
        is_body::<SnapshotChunk>,
        is_body::<SnapshotAnswer>,
        is_body::<VersionsKnown>,
        is_body::<Describe>,
        is_body::<Description>,
        is_body::<PromiseRequest>,
        is_body::<Join>,
        is_body::<Joined>,
        is_body::<MembershipChange>,
        is_body::<MembershipAnswer>,
        is_body::<Refusal>,
    ];
    Fuzz::new("peer messages", samples())
        .memory(MEMORY_MAX, |attempt| {
            allocation_counter::measure(attempt).bytes_max
        })
        .run(|input| {
            let message = Bytes::copy_from_slice(input);
            let read = readers.iter().filter(|is_read| is_read(&message));
            read.count() > 0
        });
}
