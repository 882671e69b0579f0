//! Transactions.
//!
//! ```text
//!   request ── tree ──┬── no writes ───────────────────────────────▶ answered by one view
//!                     ├── the store evaluates each compare alike ──▶ one transaction of the store
//!                     └── otherwise: a view decides the branches ──▶ draft with guards ──┐
//!                                      ▲                                                 │
//!                                      └────── a guard does not hold any more ───────────┘
//! ```
//!
//! The store returns all records of a range, whatever its options. If they exceed its limits, it writes nothing. The
//! transaction is then performed without its ranges, which this node reads afterwards.

mod answer;
mod condition;
mod draft;
mod later;
mod tree;

use std::sync::Arc;
use std::time::Duration;

use concord_audit::with_branch;
use concord_auth::Read;
use concord_core::limits::TXN_REPLY_BYTES_MAX;
use concord_core::{Command, Keys, Operation, ReadView, Reply, Txn};
use concord_kv::interface::{AuthorizedView, ReadPlan, computing};
use concord_kv::read::ReadConsistency;
use concord_kv::{Concord, Error, ErrorKind};
use tokio::time::Instant;
use tonic::{Response, Status};

use self::answer::{Answer, around, header};
pub(super) use self::draft::Reader;
use self::draft::{Decided, Draft, operation, results};
use self::later::Around;
use self::tree::{Given, Step, Tree};
use super::large;
use super::range::{plan, read_within};
use super::select::Budget;
use super::write::{check_size, submit, time_until, unexpected};
use crate::error::{EtcdError, status};
use crate::node::{Node, TxnSteps, signed};
use crate::pb::etcdserverpb::response_op::Response as OpResponse;
use crate::pb::etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp, TxnRequest, TxnResponse};

pub(super) fn txn(
    node: &Node,
    concord: &Concord,
    request: TxnRequest,
) -> impl Future<Output = Result<Response<TxnResponse>, Status>> {
    txn_with(node, concord, request, Reader::Store)
}

/// Performs a transaction. If it writes, `reader` is the first to try its ranges.
pub(super) async fn txn_with(
    node: &Node,
    concord: &Concord,
    request: TxnRequest,
    mut reader: Reader,
) -> Result<Response<TxnResponse>, Status> {
    let size = check_size(node, &request);
    let tree = Tree::new(request, node.limits())?;
    let answer = if tree.is_read_only() {
        // Boxed like the rest, because these futures would enlarge that of the most frequent kind.
        Box::pin(read(node, concord, tree)).await?
    } else {
        size?;
        if has_put(&tree) {
            crate::node::alarms::check_space(node)?;
        }
        let mut done = None;
        if reader == Reader::Store && is_plain(&tree) {
            done = perform(node, concord, &tree).await?;
            reader = Reader::Node;
        }
        match done {
            Some(answer) => answer,
            None => Box::pin(decide(node, concord, Arc::new(tree), reader)).await?,
        }
    };
    count_steps(node.txn_steps(), &answer);
    large::response(answer).await
}

fn count_steps(steps: &TxnSteps, answer: &TxnResponse) {
    for response in answer.responses.iter().filter_map(|step| step.response.as_ref()) {
        match response {
            OpResponse::ResponseRange(_) => steps.ranges.add(1),
            OpResponse::ResponsePut(_) => steps.puts.add(1),
            OpResponse::ResponseDeleteRange(_) => steps.deletes.add(1),
            OpResponse::ResponseTxn(inner) => count_steps(steps, inner),
        }
    }
}

fn has_put(tree: &Tree) -> bool {
    tree.steps().any(|step| match step {
        Step::Put { .. } => true,
        Step::Range(_) | Step::Delete { .. } => false,
        Step::Txn(tree) => has_put(tree),
    })
}

/// Returns whether the store may have rejected a transaction for the records of its ranges.
fn reads_too_much(tree: &Tree, error: &Error) -> bool {
    error.kind() == ErrorKind::BatchTooLarge
        && tree.steps().any(|step| match step {
            Step::Range(query) => query.revision.is_none(),
            Step::Put { .. } | Step::Delete { .. } => false,
            Step::Txn(tree) => reads_too_much(tree, error),
        })
}

/// Returns whether a transaction of the store has the same steps and the same effect.
fn is_plain(tree: &Tree) -> bool {
    let is_value = |given: &Given| matches!(given, Given::Value { .. });
    !tree.conditions.iter().any(|condition| is_value(&condition.given))
        && tree.steps().all(|step| match step {
            Step::Range(query) => query.revision.is_none(),
            Step::Put { request, .. } => !request.ignore_value && !request.ignore_lease,
            Step::Delete { .. } => true,
            Step::Txn(_) => false,
        })
}

/// Performs a plain transaction. `None`: it reads too much for the store, and nothing was written.
async fn perform(node: &Node, concord: &Concord, tree: &Tree) -> Result<Option<TxnResponse>, Status> {
    let operations = |steps: &[Step]| steps.iter().filter_map(operation).collect();
    let txn = Txn {
        compares: tree
            .conditions
            .iter()
            .filter_map(|condition| condition.translate())
            .collect(),
        success: operations(&tree.success),
        failure: operations(&tree.failure),
        extension: None,
    };
    let reply = submit(concord, Command::Txn(txn), concord.request_timeout()).await;
    if reply.as_ref().is_err_and(|error| reads_too_much(tree, error)) {
        return Ok(None);
    }
    let Reply::Txn { revision, outcome } = reply.map_err(|error| status(&error))? else {
        return Err(unexpected());
    };
    let decided = Decided::new(Reader::Store, [outcome.succeeded].into());
    let answer = Answer::new(decided, outcome.results, revision).txn(tree)?;
    let header = Some(node.header(revision));
    Ok(Some(TxnResponse { header, ..answer }))
}

/// Performs a transaction whose branches a view decides. The view may be outdated: the guards of the draft then fail, and
/// a newer view decides.
async fn decide(
    node: &Node,
    concord: &Concord,
    tree: Arc<Tree>,
    mut reader: Reader,
) -> Result<TxnResponse, Status> {
    let deadline = Instant::now() + concord.request_timeout();
    let mut keys = Vec::new();
    tree.reads(&mut keys);
    let mut success = Vec::new();
    writes(&tree, &mut success);
    // The store authorizes only the branches that it gets, but a caller needs the permissions for all of them.
    let all = Command::Txn(Txn {
        success,
        ..Txn::default()
    });
    let mut plan = plan(true, Duration::ZERO);
    loop {
        plan.timeout = time_until(deadline)?;
        // Reserved first, because a transaction that was applied must be answered.
        let memory = if reader == Reader::Node {
            TXN_REPLY_BYTES_MAX
        } else {
            0
        };
        let _seat = large::reserve(memory, memory, plan.timeout).await?;
        let seen = view_of(concord, &keys, &plan).await?;
        if let Err(denied) = seen.permits(&all) {
            if plan.consistency == ReadConsistency::Eventual {
                // Another node may already have a policy that permits the transaction.
                plan.consistency = ReadConsistency::Leader;
                continue;
            }
            return Err(status(&concord.service().refuse(concord.caller(), &all, denied)));
        }
        let draft = match draft(&tree, seen, reader).await {
            Err(_) if plan.consistency == ReadConsistency::Eventual => {
                // Only a current view can reject the transaction.
                plan.consistency = ReadConsistency::Leader;
                continue;
            }
            draft => draft?,
        };
        let (txn, mut decided) = draft.into_parts();
        let succeeded = decided.path.front() == Some(&true);
        let reply = with_branch(succeeded, submit(concord, Command::Txn(txn), plan.timeout)).await;
        if reader == Reader::Store && reply.as_ref().is_err_and(|error| reads_too_much(&tree, error)) {
            reader = Reader::Node;
            continue;
        }
        let Reply::Txn { revision, outcome } = reply.map_err(|error| status(&error))? else {
            return Err(unexpected());
        };
        plan.consistency = ReadConsistency::Eventual;
        plan.min_revision = Some(revision);
        if let Some(results) = results(outcome) {
            if reader == Reader::Node {
                let read = read_pending(concord, &keys, &plan, decided, around(&results, revision));
                // Clients treat this error as an unknown outcome.
                decided = read.await.ok_or(EtcdError::Timeout)?;
            }
            let answer = Answer::new(decided, results, revision).txn(&tree)?;
            let header = Some(node.header(revision));
            return Ok(TxnResponse { header, ..answer });
        }
    }
}

/// Reads the ranges of a transaction that was applied.
async fn read_pending(
    concord: &Concord,
    keys: &Vec<Keys>,
    plan: &ReadPlan,
    decided: Decided,
    around: Around,
) -> Option<Decided> {
    let seen = view_of(concord, keys, plan).await.ok()?;
    computing(move || decided.read_pending(seen.view(), around))
        .await
        .ok()?
}

/// Returns the draft that a view decides. Reads many keys on another thread.
async fn draft(tree: &Arc<Tree>, seen: AuthorizedView, reader: Reader) -> Result<Draft, Status> {
    if let Some(draft) = Draft::new(tree, seen.view(), reader, Budget::INLINE)? {
        return Ok(draft);
    }
    let tree = Arc::clone(tree);
    let budget = match reader {
        Reader::Store => Budget::DRAFT,
        Reader::Node => Budget::READ_TXN,
    };
    let done = computing(move || Draft::new(&tree, seen.view(), reader, budget));
    let draft = done.await.map_err(|error| status(&error))??;
    draft.ok_or_else(|| {
        Status::resource_exhausted("etcdserver: transaction with writes reads too many keys or bytes")
    })
}

/// Appends the operations that write, of both branches.
fn writes(tree: &Tree, all: &mut Vec<Operation>) {
    for step in tree.steps() {
        match step {
            Step::Put { .. } | Step::Delete { .. } => all.extend(operation(step)),
            Step::Txn(tree) => writes(tree, all),
            Step::Range(_) => {}
        }
    }
}

async fn view_of(concord: &Concord, keys: &Vec<Keys>, plan: &ReadPlan) -> Result<AuthorizedView, Status> {
    // A transaction that only writes needs no permission to read.
    let seen = match keys.is_empty() {
        true => concord.view((), |()| Read::Whoami, plan).await,
        false => concord.view(keys, |keys| Read::Whole(keys), plan).await,
    };
    seen.map_err(|error| status(&error))
}

/// Answers a transaction without writes by one view.
async fn read(node: &Node, concord: &Concord, tree: Tree) -> Result<TxnResponse, Status> {
    let timeout = concord.request_timeout();
    let mut keys = Vec::new();
    tree.reads(&mut keys);
    let plan = plan(is_serializable(&tree), timeout);
    let seen = concord.view(&keys, |keys| Read::Whole(keys), &plan).await;
    let seen = seen.map_err(|error| status(&error))?;
    let header = Some(node.header(seen.view().revision()));
    let mut budget = Budget::INLINE;
    let mut answer = answer_of(seen.view(), &tree, &mut budget);
    if budget.is_spent() {
        let _seat = large::reserve(TXN_REPLY_BYTES_MAX, TXN_REPLY_BYTES_MAX, timeout).await?;
        let done = computing(move || {
            let mut budget = Budget::READ_TXN;
            (answer_of(seen.view(), &tree, &mut budget), budget)
        });
        (answer, budget) = done.await.map_err(|error| status(&error))?;
        if budget.is_spent() {
            let message = "etcdserver: transaction reads too much: use separate requests at one revision";
            return Err(Status::resource_exhausted(message));
        }
    }
    let answer = answer.map_err(|error| status(&error))?;
    Ok(TxnResponse { header, ..answer })
}

/// Returns whether the state that this node has applied is fresh enough for all reads.
fn is_serializable(tree: &Tree) -> bool {
    let mut steps = tree.steps().peekable();
    steps.peek().is_some()
        && steps.all(|step| match step {
            Step::Range(query) => query.serializable,
            Step::Put { .. } | Step::Delete { .. } => false,
            Step::Txn(tree) => is_serializable(tree),
        })
}

/// Returns the answer without its header. It is void if the budget is spent.
fn answer_of(view: &ReadView, tree: &Tree, budget: &mut Budget) -> Result<TxnResponse, Error> {
    let mut conditions = tree.conditions.iter();
    let succeeded = conditions.all(|condition| condition.check(view, budget, &mut Vec::new()));
    let mut responses = Vec::new();
    for step in tree.branch(succeeded) {
        let response = match step {
            Step::Range(query) => OpResponse::ResponseRange(RangeResponse {
                header: header(signed(view.revision().get())),
                ..read_within(budget, view, query)?.unwrap_or_default()
            }),
            Step::Txn(tree) => OpResponse::ResponseTxn(TxnResponse {
                header: Some(ResponseHeader::default()),
                ..answer_of(view, tree, budget)?
            }),
            // Only transactions without writes are answered here.
            Step::Put { .. } | Step::Delete { .. } => continue,
        };
        let response = Some(response);
        responses.push(ResponseOp { response });
        if budget.is_spent() {
            break;
        }
    }
    Ok(TxnResponse {
        header: None,
        succeeded,
        responses,
    })
}
