//! A small model of etcd: a map for each revision, and transactions as etcd describes them. It shares no code with the
//! service.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::pb::etcdserverpb::compare::TargetUnion;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::response_op::Response as Answer;
use crate::pb::etcdserverpb::*;
use crate::pb::mvccpb::KeyValue;

type Keys = BTreeMap<Vec<u8>, KeyValue>;

/// The text of an error.
pub(super) type Refusal = &'static str;

const EMPTY_KEY: Refusal = "etcdserver: key is not provided";
const KEY_NOT_FOUND: Refusal = "etcdserver: key not found";
const LEASE_NOT_FOUND: Refusal = "etcdserver: requested lease not found";
const DUPLICATE: Refusal = "etcdserver: duplicate key given in txn request";
const COMPACTED: Refusal = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: Refusal = "etcdserver: mvcc: required revision is a future revision";

#[derive(Debug)]
pub(super) struct Model {
    /// The keys at each revision. Revisions 0 and 1 have none.
    past: Vec<Keys>,
    compacted: i64,
    leases: BTreeSet<i64>,
}

/// A transaction that is performed: its own state, and whether it has changed any key.
struct Run {
    keys: Keys,
    has_changed: bool,
}

impl Model {
    pub(super) fn new(leases: &[i64]) -> Self {
        Self {
            past: vec![Keys::new(), Keys::new()],
            compacted: 0,
            leases: leases.iter().copied().collect(),
        }
    }

    pub(super) fn revision(&self) -> i64 {
        self.past.len() as i64 - 1
    }

    fn header(revision: i64) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            revision,
            ..Default::default()
        })
    }

    fn run(&self) -> Run {
        Run {
            keys: self.past.last().unwrap().clone(),
            has_changed: false,
        }
    }

    fn commit(&mut self, run: Run) -> Option<ResponseHeader> {
        if run.has_changed {
            self.past.push(run.keys);
        }
        Self::header(self.revision())
    }

    pub(super) fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Refusal> {
        self.range_in(&self.run(), request)
    }

    fn range_in(&self, run: &Run, request: &RangeRequest) -> Result<RangeResponse, Refusal> {
        if request.key.is_empty() {
            return Err(EMPTY_KEY);
        }
        let keys = match request.revision {
            0 => &run.keys,
            revision if revision > self.revision() => return Err(FUTURE),
            revision if revision < self.compacted => return Err(COMPACTED),
            revision => &self.past[size(revision)],
        };
        let found = within(keys, &request.key, request.range_end());
        let count = found.len() as i64;
        let mut kvs: Vec<KeyValue> = if request.count_only { vec![] } else { found };
        kvs.retain(|kv| {
            let fits = |min: i64, max: i64, at: i64| (min == 0 || at >= min) && (max == 0 || at <= max);
            fits(
                request.min_mod_revision,
                request.max_mod_revision,
                kv.mod_revision,
            ) && fits(
                request.min_create_revision,
                request.max_create_revision,
                kv.create_revision,
            )
        });
        let rank = |kv: &KeyValue| match request.sort_target {
            0 => (0, kv.key.clone()),
            1 => (kv.version, "".into()),
            2 => (kv.create_revision, "".into()),
            3 => (kv.mod_revision, "".into()),
            _ => (0, kv.value.clone()),
        };
        match request.sort_order {
            2 => kvs.sort_by_key(|kv| Reverse(rank(kv))),
            _ => kvs.sort_by_key(rank),
        }
        let more = request.limit > 0 && kvs.len() as i64 > request.limit;
        if more {
            kvs.truncate(size(request.limit));
        }
        if request.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value = "".into());
        }
        Ok(RangeResponse {
            header: Self::header(self.revision() + i64::from(run.has_changed)),
            kvs,
            more,
            count,
        })
    }

    pub(super) fn put(&mut self, request: &PutRequest) -> Result<PutResponse, Refusal> {
        check_put(request)?;
        self.check_put_state(request)?;
        let mut run = self.run();
        let answer = self.put_in(&mut run, request);
        self.commit(run);
        Ok(answer)
    }

    fn check_put_state(&self, request: &PutRequest) -> Result<(), Refusal> {
        if request.lease != 0 && !self.leases.contains(&request.lease) {
            return Err(LEASE_NOT_FOUND);
        }
        let exists = self.past.last().unwrap().contains_key(&request.key[..]);
        if (request.ignore_value || request.ignore_lease) && !exists {
            return Err(KEY_NOT_FOUND);
        }
        Ok(())
    }

    fn put_in(&self, run: &mut Run, request: &PutRequest) -> PutResponse {
        let revision = self.revision() + 1;
        run.has_changed = true;
        let old = run.keys.get(&request.key[..]).cloned();
        let mut new = old.clone().unwrap_or_else(|| KeyValue {
            key: request.key.clone(),
            create_revision: revision,
            ..Default::default()
        });
        new.mod_revision = revision;
        new.version += 1;
        if !request.ignore_value {
            new.value = request.value.clone();
        }
        if !request.ignore_lease {
            new.lease = request.lease;
        }
        run.keys.insert(request.key.to_vec(), new);
        PutResponse {
            header: Self::header(revision),
            prev_kv: old.filter(|_| request.prev_kv),
        }
    }

    pub(super) fn delete(&mut self, request: &DeleteRangeRequest) -> Result<DeleteRangeResponse, Refusal> {
        if request.key.is_empty() {
            return Err(EMPTY_KEY);
        }
        let mut run = self.run();
        let answer = self.delete_in(&mut run, request);
        self.commit(run);
        Ok(answer)
    }

    fn delete_in(&self, run: &mut Run, request: &DeleteRangeRequest) -> DeleteRangeResponse {
        let found = within(&run.keys, &request.key, &request.range_end);
        for kv in &found {
            run.keys.remove(&kv.key[..]);
            run.has_changed = true;
        }
        DeleteRangeResponse {
            header: Self::header(self.revision() + i64::from(run.has_changed)),
            deleted: found.len() as i64,
            prev_kvs: if request.prev_kv { found } else { vec![] },
        }
    }

    pub(super) fn compact(&mut self, request: &CompactionRequest) -> Result<CompactionResponse, Refusal> {
        if request.revision <= self.compacted {
            return Err(COMPACTED);
        }
        if request.revision > self.revision() {
            return Err(FUTURE);
        }
        self.compacted = request.revision;
        let header = Self::header(self.revision());
        Ok(CompactionResponse { header })
    }

    pub(super) fn txn(&mut self, request: &TxnRequest) -> Result<TxnResponse, Refusal> {
        check_txn(request)?;
        // No way through the transaction may change a key twice.
        for way in ways(request) {
            let puts: Vec<_> = way
                .iter()
                .filter_map(|op| {
                    if let Op::RequestPut(put) = op {
                        Some(&put.key)
                    } else {
                        None
                    }
                })
                .collect();
            let is_repeated = puts.iter().collect::<BTreeSet<_>>().len() < puts.len();
            let is_deleted = way.iter().any(|op| match op {
                Op::RequestDeleteRange(delete) => puts
                    .iter()
                    .any(|key| selects(&delete.key, &delete.range_end, key)),
                Op::RequestRange(_) | Op::RequestPut(_) | Op::RequestTxn(_) => false,
            });
            if is_repeated || is_deleted {
                return Err(DUPLICATE);
            }
        }
        // Compares and checks see the state before the transaction.
        let mut performed = vec![];
        self.chosen(request, &mut performed);
        for op in &performed {
            if let Op::RequestPut(put) = op {
                self.check_put_state(put)?;
            }
        }
        for op in &performed {
            if let Op::RequestRange(range) = op {
                self.range(range)?;
            }
        }
        let mut run = self.run();
        let answer = self.txn_in(&mut run, request);
        let header = self.commit(run);
        Ok(TxnResponse { header, ..answer })
    }

    fn holds(&self, request: &TxnRequest) -> bool {
        let keys = self.past.last().unwrap();
        request.compare.iter().all(|compare| {
            let found = within(keys, &compare.key, &compare.range_end);
            if found.is_empty() {
                return compare.target != 3 && compare_holds(compare, &KeyValue::default());
            }
            found.iter().all(|kv| compare_holds(compare, kv))
        })
    }

    fn chosen<'a>(&self, request: &'a TxnRequest, all: &mut Vec<&'a Op>) {
        let branch = if self.holds(request) {
            &request.success
        } else {
            &request.failure
        };
        for op in branch.iter().filter_map(|op| op.request.as_ref()) {
            match op {
                Op::RequestTxn(nested) => self.chosen(nested, all),
                Op::RequestRange(_) | Op::RequestPut(_) | Op::RequestDeleteRange(_) => all.push(op),
            }
        }
    }

    fn txn_in(&self, run: &mut Run, request: &TxnRequest) -> TxnResponse {
        let succeeded = self.holds(request);
        let branch = if succeeded {
            &request.success
        } else {
            &request.failure
        };
        let responses = branch.iter().filter_map(|op| op.request.as_ref()).map(|op| {
            let answer = match op {
                Op::RequestRange(range) => Answer::ResponseRange(self.range_in(run, range).unwrap()),
                Op::RequestPut(put) => Answer::ResponsePut(self.put_in(run, put)),
                Op::RequestDeleteRange(delete) => Answer::ResponseDeleteRange(self.delete_in(run, delete)),
                Op::RequestTxn(nested) => Answer::ResponseTxn(TxnResponse {
                    header: Some(ResponseHeader::default()),
                    ..self.txn_in(run, nested)
                }),
            };
            ResponseOp {
                response: Some(answer),
            }
        });
        TxnResponse {
            header: None,
            succeeded,
            responses: responses.collect(),
        }
    }
}

fn size(number: i64) -> usize {
    usize::try_from(number).unwrap()
}

fn selects(key: &[u8], end: &[u8], candidate: &[u8]) -> bool {
    match end {
        [] => candidate == key,
        [0] => candidate >= key,
        end => candidate >= key && candidate < end,
    }
}

fn within(keys: &Keys, key: &[u8], end: &[u8]) -> Vec<KeyValue> {
    let found = keys.iter().filter(|(candidate, _)| selects(key, end, candidate));
    found.map(|(_, kv)| kv.clone()).collect()
}

fn compare_holds(compare: &Compare, kv: &KeyValue) -> bool {
    let order = match compare.target_union.as_ref().unwrap() {
        TargetUnion::Version(given) => kv.version.cmp(given),
        TargetUnion::CreateRevision(given) => kv.create_revision.cmp(given),
        TargetUnion::ModRevision(given) => kv.mod_revision.cmp(given),
        TargetUnion::Value(given) => kv.value.cmp(given),
        TargetUnion::Lease(given) => kv.lease.cmp(given),
    };
    match compare.result {
        0 => order.is_eq(),
        1 => order.is_gt(),
        2 => order.is_lt(),
        _ => order.is_ne(),
    }
}

fn check_put(request: &PutRequest) -> Result<(), Refusal> {
    match request {
        put if put.key.is_empty() => Err(EMPTY_KEY),
        put if put.ignore_value && !put.value.is_empty() => Err("etcdserver: value is provided"),
        put if put.ignore_lease && put.lease != 0 => Err("etcdserver: lease is provided"),
        _ => Ok(()),
    }
}

fn check_txn(request: &TxnRequest) -> Result<(), Refusal> {
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(EMPTY_KEY);
    }
    for op in request.success.iter().chain(&request.failure) {
        match op.request.as_ref().unwrap() {
            Op::RequestRange(range) if range.key.is_empty() => return Err(EMPTY_KEY),
            Op::RequestDeleteRange(delete) if delete.key.is_empty() => return Err(EMPTY_KEY),
            Op::RequestRange(_) | Op::RequestDeleteRange(_) => {}
            Op::RequestPut(put) => check_put(put)?,
            Op::RequestTxn(nested) => check_txn(nested)?,
        }
    }
    Ok(())
}

/// Returns the operations of every way through a transaction, whatever its compares say.
fn ways(request: &TxnRequest) -> Vec<Vec<&Op>> {
    let mut all = vec![];
    for branch in [&request.success, &request.failure] {
        let mut ways_of_branch: Vec<Vec<&Op>> = vec![vec![]];
        for op in branch.iter().filter_map(|op| op.request.as_ref()) {
            let next = match op {
                Op::RequestTxn(nested) => ways(nested),
                Op::RequestRange(_) | Op::RequestPut(_) | Op::RequestDeleteRange(_) => vec![vec![op]],
            };
            ways_of_branch = ways_of_branch
                .iter()
                .flat_map(|way| next.iter().map(move |rest| [&way[..], &rest[..]].concat()))
                .collect();
        }
        all.extend(ways_of_branch);
    }
    all
}
