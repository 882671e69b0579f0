//! Random requests have the answers of the model.

use prost::Message;

use super::model::{Model, Refusal};
use super::*;
use crate::pb::etcdserverpb::compare::TargetUnion;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{Compare, RequestOp};

const LEASES: [i64; 2] = [7, 9];

/// A generator of numbers for tests: xorshift.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) % end
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        let place = self.below(all.len() as u64);
        all[usize::try_from(place).unwrap()].clone()
    }

    fn key(&mut self) -> Bytes {
        if self.one_in(400) {
            return Bytes::new();
        }
        self.pick(&["a", "b", "c", "d", "e", "f"]).into()
    }

    fn end(&mut self) -> Bytes {
        self.pick(&["", "", "", "\0", "b", "d", "e", "g"]).into()
    }

    fn value(&mut self) -> Bytes {
        self.pick(&[&b""[..], b"1", b"2", b"{\"a\": 1}", b"\xff"]).into()
    }

    fn lease(&mut self) -> i64 {
        let unknown = if self.one_in(8) { 8 } else { 0 };
        self.pick(&[0, 0, 0, 0, 7, 9, unknown])
    }

    /// Returns a revision around the existing ones.
    fn revision(&mut self, model: &Model) -> i64 {
        self.below(model.revision().cast_unsigned() + 2).cast_signed()
    }

    fn range(&mut self, model: &Model) -> RangeRequest {
        let mut bound = || if self.one_in(6) { self.revision(model) } else { 0 };
        let bounds = [bound(), bound(), bound(), bound()];
        RangeRequest {
            key: self.key(),
            range_end: Some(self.end()).filter(|end| !end.is_empty()),
            limit: self.pick(&[0, 0, 0, 1, 2, -1]),
            revision: if self.one_in(6) { self.revision(model) } else { 0 },
            sort_order: self.pick(&[0, 0, 1, 2]),
            sort_target: self.pick(&[0, 0, 1, 2, 3, 4]),
            serializable: self.one_in(4),
            keys_only: self.one_in(6),
            count_only: self.one_in(6),
            min_mod_revision: bounds[0],
            max_mod_revision: bounds[1],
            min_create_revision: bounds[2],
            max_create_revision: bounds[3],
        }
    }

    fn put(&mut self) -> PutRequest {
        let (ignore_value, ignore_lease) = (self.one_in(6), self.one_in(6));
        let given = self.one_in(10);
        PutRequest {
            key: self.key(),
            value: if ignore_value && !given {
                Bytes::new()
            } else {
                self.value()
            },
            lease: if ignore_lease && !given { 0 } else { self.lease() },
            prev_kv: self.one_in(2),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        DeleteRangeRequest {
            key: self.key(),
            range_end: self.end(),
            prev_kv: self.one_in(2),
        }
    }

    fn compare(&mut self, model: &Model) -> Compare {
        let target = self.pick(&[0, 1, 2, 3, 4]);
        Compare {
            result: self.pick(&[0, 1, 2, 3]),
            target,
            key: self.key(),
            range_end: self.end(),
            target_union: Some(match target {
                0 => TargetUnion::Version(self.below(4).cast_signed() - 1),
                1 => TargetUnion::CreateRevision(self.revision(model)),
                2 => TargetUnion::ModRevision(self.revision(model)),
                3 => TargetUnion::Value(self.value()),
                _ => TargetUnion::Lease(self.lease()),
            }),
        }
    }

    fn txn(&mut self, model: &Model, depth: u64) -> TxnRequest {
        let is_read_only = self.one_in(4);
        let mut ops = |count: u64| -> Vec<RequestOp> {
            let one = |_| {
                let request = match self.below(8) {
                    0..=2 if !is_read_only => Op::RequestPut(self.put()),
                    3 if !is_read_only => Op::RequestDeleteRange(self.delete()),
                    4..=5 if depth > 0 => Op::RequestTxn(self.txn(model, depth - 1)),
                    _ => Op::RequestRange(self.range(model)),
                };
                RequestOp {
                    request: Some(request),
                }
            };
            (0..count).map(one).collect()
        };
        let (success, failure) = (ops(3), ops(2));
        let compares = self.below(3);
        TxnRequest {
            compare: (0..compares).map(|_| self.compare(model)).collect(),
            success,
            failure,
        }
    }
}

/// Checks an answer of the service. `header` finds its header, of which the model knows the revision.
fn check<T: Message + Default + PartialEq + std::fmt::Debug>(
    request: &impl std::fmt::Debug,
    answer: Result<Response<T>, Status>,
    expected: Result<T, Refusal>,
    header: fn(&mut T) -> &mut Option<crate::pb::etcdserverpb::ResponseHeader>,
) {
    let answer = answer.map(message_of).map(|mut answer| {
        let header = header(&mut answer).as_mut().expect("each answer has a header");
        assert!(header.cluster_id > 0 && header.member_id > 0 && header.raft_term > 0);
        (header.cluster_id, header.member_id, header.raft_term) = (0, 0, 0);
        answer
    });
    let answer = answer.as_ref().map_err(Status::message);
    assert_eq!(
        answer,
        expected.as_ref().map_err(|refusal| *refusal),
        "{request:#?}"
    );
}

#[tokio::test]
async fn random_requests_have_the_answers_of_the_model() {
    for seed in 1..=4_u64 {
        let (server, mut model) = (Server::start().await, Model::new(&LEASES));
        for lease in LEASES {
            server.grant(lease).await;
        }
        let (kv, mut random) = (&server.kv, Random(0x9e37_79b9_7f4a_7c15 ^ seed));
        for _ in 0..600 {
            match random.below(12) {
                0..=3 => {
                    let request = random.range(&model);
                    let answer = kv.range(by_anyone(request.clone())).await;
                    check(&request, answer, model.range(&request), |answer| {
                        &mut answer.header
                    });
                }
                4..=6 => {
                    let request = random.put();
                    let answer = kv.put(by_anyone(request.clone())).await;
                    check(&request, answer, model.put(&request), |answer| &mut answer.header);
                }
                7 => {
                    let request = random.delete();
                    let answer = kv.delete_range(by_anyone(request.clone())).await;
                    check(&request, answer, model.delete(&request), |answer| {
                        &mut answer.header
                    });
                }
                8..=10 => {
                    let request = random.txn(&model, 2);
                    let reader = if seed % 2 == 0 {
                        txn::Reader::Store
                    } else {
                        txn::Reader::Node
                    };
                    let answer = txn::txn_with(&kv.node, &server.db, request.clone(), reader).await;
                    check(&request, answer, model.txn(&request), |answer| &mut answer.header);
                }
                _ if random.one_in(4) => {
                    let revision = random.revision(&model) / 2 + 1;
                    let request = CompactionRequest {
                        revision,
                        physical: random.one_in(2),
                    };
                    let answer = kv.compact(by_anyone(request)).await;
                    check(&request, answer, model.compact(&request), |answer| {
                        &mut answer.header
                    });
                }
                _ => {}
            }
        }
        server.db.shutdown().await.unwrap();
    }
}
