//! Tests of the checks: they accept correct histories, reject wrong ones, and agree with a brute-force search.

use concord_core::ids::{LeaseId, Millis};
use concord_core::{
    Command, Compare, Key, Keys, Lifetime, Operation as Step, PutItem, Reply, Revision, Test, Txn, Value,
};

use super::answers::{self, Counts};
use super::linearizability::{self, Verdict, step};
use super::revisions;
use super::{leases, locks};
use crate::history::{Acquired, Action, Answer, Call, EventualRead, Operation, Outcome, Request};
use crate::ledger::Ledger;
use crate::random::Random;
use crate::watches::Watches;

fn operation(called_at: u64, returned_at: u64, action: Action, outcome: Outcome) -> Operation {
    let returned_at = (outcome != Outcome::Unknown).then_some(returned_at);
    Operation {
        node: 0,
        key: 0,
        action,
        called_at,
        returned_at,
        outcome,
        revision: None,
    }
}

fn put(called_at: u64, returned_at: u64, value: i64) -> Operation {
    operation(called_at, returned_at, Action::Put { value }, Outcome::Stored)
}

fn unknown_put(called_at: u64, value: i64) -> Operation {
    operation(called_at, 0, Action::Put { value }, Outcome::Unknown)
}

fn get(called_at: u64, returned_at: u64, value: Option<i64>) -> Operation {
    operation(called_at, returned_at, Action::Get, Outcome::Value(value))
}

fn add(called_at: u64, returned_at: u64, delta: i64, sum: i64) -> Operation {
    operation(
        called_at,
        returned_at,
        Action::Increment { delta },
        Outcome::Number(sum),
    )
}

#[track_caller]
fn accepted(history: &[Operation]) {
    assert_eq!(linearizability::check(history), Ok(()));
}

#[track_caller]
fn refused(history: &[Operation]) {
    let verdict = linearizability::check(history);
    assert!(
        matches!(verdict, Err(Verdict::NotLinearizable { .. })),
        "{verdict:?}"
    );
}

#[test]
fn a_sequence_must_be_explained_in_its_order() {
    accepted(&[]);
    accepted(&[put(1, 2, 7), get(3, 4, Some(7))]);
    refused(&[put(1, 2, 7), get(3, 4, None)]);
    refused(&[put(1, 2, 7), put(3, 4, 8), get(5, 6, Some(7))]);
}

#[test]
fn concurrent_operations_may_come_in_any_order() {
    accepted(&[put(1, 4, 7), get(2, 3, None)]);
    accepted(&[put(1, 4, 7), get(2, 3, Some(7))]);
    accepted(&[put(1, 10, 7), put(2, 9, 8), get(11, 12, Some(7))]);
    // After a read has seen the put, no read may see the state before.
    refused(&[put(1, 20, 7), get(2, 3, Some(7)), get(4, 5, None)]);
}

#[test]
fn an_unknown_outcome_may_be_late_or_never() {
    accepted(&[unknown_put(1, 7), get(2, 3, None), get(4, 5, None)]);
    accepted(&[unknown_put(1, 7), get(2, 3, None), get(4, 5, Some(7))]);
    // It cannot take effect before its request, or twice.
    refused(&[get(1, 2, Some(7)), unknown_put(3, 7)]);
    refused(&[
        unknown_put(1, 7),
        get(2, 3, Some(7)),
        put(4, 5, 8),
        get(6, 7, Some(7)),
    ]);
}

#[test]
fn an_increment_applied_twice_is_seen() {
    accepted(&[add(1, 2, 5, 5), add(3, 4, 5, 10), get(5, 6, Some(10))]);
    refused(&[add(1, 2, 5, 5), get(3, 4, Some(10))]);
    let lost = operation(1, 0, Action::Increment { delta: 5 }, Outcome::Unknown);
    accepted(&[lost, get(2, 3, Some(5))]);
    refused(&[lost, get(2, 3, Some(10))]);
}

#[test]
fn an_operation_that_was_not_applied_must_not_be_seen() {
    let unapplied = operation(1, 2, Action::Put { value: 7 }, Outcome::Never);
    accepted(&[unapplied, get(3, 4, None)]);
    refused(&[unapplied, get(3, 4, Some(7))]);
}

#[test]
fn a_delete_reports_whether_the_key_existed() {
    let delete = |called_at, returned_at, existed| {
        operation(
            called_at,
            returned_at,
            Action::Delete,
            Outcome::Deleted { existed },
        )
    };
    accepted(&[put(1, 2, 7), delete(3, 4, true), delete(5, 6, false)]);
    refused(&[put(1, 2, 7), delete(3, 4, false)]);
}

#[test]
fn keys_are_checked_separately() {
    let other = Operation {
        key: 1,
        ..get(3, 4, None)
    };
    accepted(&[put(1, 2, 7), other]);
}

/// Tries all orders, which is slow but obviously correct.
fn brute_force(operations: &[Operation]) -> bool {
    fn search(left: &[Operation], state: Option<i64>) -> bool {
        if left.iter().all(|operation| operation.outcome == Outcome::Unknown) {
            return true;
        }
        left.iter().enumerate().any(|(number, candidate)| {
            let first_return = left.iter().filter_map(|operation| operation.returned_at).min();
            if first_return.is_some_and(|returned_at| returned_at < candidate.called_at) {
                return false;
            }
            let Some(next) = step(state, candidate) else {
                return false;
            };
            let mut rest = left.to_vec();
            rest.remove(number);
            search(&rest, next)
        })
    }
    search(operations, None)
}

/// Returns a small random history with overlapping operations. Most answers are correct.
fn random_history(random: &mut Random) -> Vec<Operation> {
    let len = random.within(1..8);
    let mut state = None;
    let mut history: Vec<Operation> = Vec::new();
    for number in 0..len {
        let action = match random.within(0..4) {
            0 => Action::Put {
                value: i64::try_from(number).unwrap() * 10,
            },
            1 => Action::Delete,
            2 => Action::Increment { delta: 1 },
            _ => Action::Get,
        };
        // The operation takes effect at `number * 10`, between its call and its return.
        let called_at = (number * 10 + 20).saturating_sub(random.within(0..30));
        let returned_at = number * 10 + 21 + random.within(0..30);
        let candidates = [
            Outcome::Stored,
            Outcome::Deleted { existed: true },
            Outcome::Deleted { existed: false },
            Outcome::Number(state.unwrap_or(0) + 1),
            Outcome::Number(1),
            Outcome::Value(state),
            Outcome::Value(None),
            Outcome::Value(Some(10)),
        ];
        let fitting = |outcome: &&Outcome| {
            matches!(
                (action, outcome),
                (Action::Put { .. }, Outcome::Stored)
                    | (Action::Delete, Outcome::Deleted { .. })
                    | (Action::Increment { .. }, Outcome::Number(_))
                    | (Action::Get, Outcome::Value(_))
            )
        };
        let candidates: Vec<_> = candidates.iter().filter(fitting).copied().collect();
        let outcome = if action.is_write() && random.chance(20) {
            Outcome::Unknown
        } else {
            *random.pick(&candidates)
        };
        let made = operation(
            called_at * 100 + number,
            returned_at * 100 + number,
            action,
            outcome,
        );
        if let Some(next) = step(state, &made) {
            state = next;
        }
        history.push(made);
    }
    history
}

#[test]
fn the_search_agrees_with_brute_force() {
    let mut random = Random::new(1);
    let (mut good, mut bad) = (0, 0);
    for _ in 0..20_000 {
        let history = random_history(&mut random);
        let expected = brute_force(&history);
        let found = linearizability::check(&history).is_ok();
        assert_eq!(found, expected, "{history:#?}");
        if expected { good += 1 } else { bad += 1 }
    }
    assert!(good > 1_000 && bad > 1_000, "{good} accepted, {bad} refused");
}

#[test]
fn revisions_must_follow_time() {
    let at = |operation: Operation, revision| Operation {
        revision: Some(revision),
        ..operation
    };
    let check = |history: &[Operation]| revisions::check(history).is_ok();
    assert!(check(&[
        at(put(1, 2, 7), 2),
        at(get(3, 4, Some(7)), 2),
        at(put(5, 6, 8), 3)
    ]));
    assert!(check(&[at(put(1, 4, 7), 3), at(put(2, 3, 8), 2)]), "concurrent");
    assert!(
        !check(&[at(put(1, 2, 7), 2), at(get(3, 4, None), 1)]),
        "a stale read"
    );
    assert!(
        !check(&[at(put(1, 2, 7), 2), at(put(3, 4, 8), 2)]),
        "a lost write"
    );
    assert!(
        !check(&[at(put(1, 5, 7), 2), at(put(2, 4, 8), 2)]),
        "a shared revision"
    );
}

#[test]
fn revisions_of_a_handle_must_not_decrease_and_nodes_must_agree() {
    let read = |node, key, value, revision| EventualRead {
        node,
        incarnation: 1,
        key,
        value,
        revision,
    };
    let check = |eventual: &[EventualRead]| revisions::check_views(&[], eventual).is_ok();
    assert!(check(&[
        read(1, 0, None, 1),
        read(1, 0, Some(2), 2),
        read(2, 0, None, 1)
    ]));
    assert!(
        !check(&[read(1, 0, None, 2), read(1, 0, None, 1)]),
        "it went back"
    );
    assert!(
        !check(&[read(1, 0, Some(1), 2), read(2, 0, Some(3), 2)]),
        "they differ"
    );
    let after_restart = EventualRead {
        incarnation: 2,
        ..read(1, 0, None, 1)
    };
    assert!(check(&[read(1, 0, None, 2), after_restart]));
}

pub(crate) fn put_of(key: &str, value: &str) -> Command {
    Command::Put {
        key: Key::try_from(key).unwrap(),
        value: Value::text(value).into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    }
}

/// Returns a view of a store with these keys, each written in its own revision.
fn store_with(keys: &[&str]) -> concord_core::ReadView {
    let commands: Vec<_> = keys.iter().map(|key| put_of(key, "x")).collect();
    store_after(&commands).0
}

/// Returns a view of a store after these commands, and their replies.
pub(crate) fn store_after(commands: &[Command]) -> (concord_core::ReadView, Vec<Reply>) {
    store_at(commands, 1)
}

/// Does the same, and then advances the clock to `now`.
fn store_at(commands: &[Command], now: u64) -> (concord_core::ReadView, Vec<Reply>) {
    use concord_core::machine::Machine as _;
    let session = concord_core::SessionId::new(1);
    let mut store = concord_core::Store::empty();
    let requests = commands.iter().map(Command::to_bytes).collect();
    let groups = [(true, Vec::new()), (false, requests)].map(|(opens, requests)| concord_core::Group {
        session,
        opens,
        acked_below: 1,
        first_sequence: 1,
        requests,
    });
    let mut replies = Vec::new();
    for (number, at, groups) in [(1, 1, groups.to_vec()), (2, now, Vec::new())] {
        let batch = concord_core::Batch {
            proposed_at: concord_core::Timestamp::new(at),
            groups,
        };
        let meta = concord_core::Meta {
            index: concord_core::LogIndex::new(number),
            term: concord_core::Term::new(1),
        };
        replies.extend(store.apply(meta, &batch));
    }
    (store.view(), replies)
}

/// D-EVT-2: the check finds a replica with another change at the same position.
#[test]
fn watchers_of_different_nodes_must_see_the_same() {
    let watches = Watches::default();
    watches.look(0, &store_with(&["a", "b"])).unwrap();
    watches.look(1, &store_with(&["a", "b", "c"])).unwrap();
    watches.look(0, &store_with(&["a", "b", "c"])).unwrap();
    assert_eq!(
        watches.with(|observed| observed.compared),
        6,
        "three watchers, three changes, each new to one of them"
    );
    let error = watches.look(2, &store_with(&["a", "x", "c"])).unwrap_err();
    assert!(error.starts_with("D-EVT-2"), "{error}");
}

/// Returns a correct history without overlaps, and the ledger of its store.
fn correct_history() -> (Vec<Request>, Ledger) {
    let put_item = |key: &str, value: &str| Step::Put {
        item: PutItem {
            key: Key::try_from(key).unwrap(),
            value: Value::text(value).into(),
            lifetime: Lifetime::Lease(LeaseId::new(7)),
        },
        return_previous: false,
    };
    let key = |key: &str| Key::try_from(key).unwrap();
    let commands = [
        Command::LeaseGrant {
            lease: LeaseId::new(7),
            ttl: Millis::new(1_000),
        },
        put_of("a", "1"),
        Command::Txn(Txn {
            compares: vec![Compare {
                keys: Keys::One(key("a")),
                test: Test::Exists(true),
            }],
            success: vec![put_item("b", "2"), put_item("c", "3")],
            failure: Vec::new(),
            extension: None,
        }),
        Command::Delete {
            key: key("a"),
            condition: None,
            return_previous: false,
        },
        Command::Put {
            key: key("b"),
            value: Value::text("4").into(),
            lifetime: Lifetime::Forever,
            condition: Some(concord_core::Condition::Absent),
            return_previous: false,
        },
        Command::LeaseRevoke {
            lease: LeaseId::new(7),
        },
    ];
    let (view, replies) = store_after(&commands);
    // The opening group has no requests, so there is one reply for each.
    let requests = (1..).step_by(2).zip(commands.into_iter().zip(replies));
    let requests = requests.map(|(called_at, (command, reply))| Request {
        call: Call::Command(command),
        called_at,
        called_ms: 0,
        returned_at: Some(called_at + 1),
        answer: Answer::Reply(reply),
    });
    (requests.collect(), ledger_of(&view))
}

pub(crate) fn ledger_of(view: &concord_core::ReadView) -> Ledger {
    let watches = Watches::default();
    watches.look(0, view).unwrap();
    watches.with(|observed| Ledger::new(observed)).unwrap()
}

#[track_caller]
fn rejected_answers(requests: &[Request], ledger: &Ledger, kind: &str) {
    let error = answers::check(requests, ledger).unwrap_err();
    assert!(error.starts_with(kind), "{error}");
}

#[test]
fn correct_answers_about_many_keys_are_explained() {
    let (mut requests, ledger) = correct_history();
    let all = Counts {
        explained: 6,
        ..Counts::default()
    };
    assert_eq!(answers::check(&requests, &ledger), Ok(all));
    // A request with an unknown outcome explains its changes.
    requests[2].answer = Answer::Unknown;
    requests[2].returned_at = None;
    let counts = answers::check(&requests, &ledger).unwrap();
    assert_eq!((counts.explained, counts.unknown_but_applied), (5, 1));
}

#[test]
fn wrong_answers_about_many_keys_are_found() {
    let (requests, ledger) = correct_history();
    let change = |number: usize, change: &dyn Fn(&mut Request)| {
        let mut requests = requests.clone();
        change(&mut requests[number]);
        requests
    };
    let denied = change(2, &|request| request.answer = Answer::Never);
    rejected_answers(&denied, &ledger, "I7");

    let refused_compare = change(2, &|request| {
        if let Answer::Reply(Reply::Txn { outcome, .. }) = &mut request.answer {
            outcome.succeeded = false;
            outcome.results.clear();
        }
    });
    rejected_answers(&refused_compare, &ledger, "I6");

    let late = change(3, &|request| {
        if let Answer::Reply(Reply::Deleted { revision, .. }) = &mut request.answer {
            *revision = revision.next();
        }
    });
    rejected_answers(&late, &ledger, "I6");

    let other_reason = change(4, &|request| {
        if let Answer::Reply(Reply::Rejected(concord_core::Rejection::ConditionFailed { current })) =
            &mut request.answer
        {
            *current = None;
        }
    });
    rejected_answers(&other_reason, &ledger, "I6");

    let half = change(5, &|request| {
        if let Answer::Reply(Reply::LeaseRevoked { keys, .. }) = &mut request.answer {
            *keys = 1;
        }
    });
    rejected_answers(&half, &ledger, "I6");

    let mut twice = requests.clone();
    twice.push(Request {
        called_at: 100,
        returned_at: Some(101),
        ..requests[1].clone()
    });
    rejected_answers(&twice, &ledger, "I");

    // A request that was sent after the answer to the revocation cannot precede it.
    let mut stale = requests.clone();
    stale.push(Request {
        call: Call::Read(vec![Key::try_from("b").unwrap()]),
        called_at: 100,
        called_ms: 0,
        returned_at: Some(101),
        answer: Answer::Records(2, vec![None]),
    });
    rejected_answers(&stale, &ledger, "I6");
}

/// A transaction that puts and deletes a key gives the same answer whether the key existed or not.
#[test]
fn an_answer_that_fits_two_revisions_leaves_one_for_another_request() {
    let key = || Key::try_from("a").unwrap();
    let put = Step::Put {
        item: PutItem {
            key: key(),
            value: Value::text("2").into(),
            lifetime: Lifetime::Forever,
        },
        return_previous: false,
    };
    let delete = Step::Delete {
        keys: Keys::One(key()),
        return_previous: false,
    };
    let commands = [
        put_of("a", "1"),
        Command::DeleteMany { keys: vec![key()] },
        Command::Txn(Txn {
            compares: Vec::new(),
            success: vec![put, delete],
            failure: Vec::new(),
            extension: None,
        }),
    ];
    let (view, replies) = store_after(&commands);
    // All requests overlap, and the last one is answered before the second.
    let returns = [7, 9, 8];
    let requests = commands.into_iter().zip(replies).zip(returns);
    let requests: Vec<_> = requests
        .map(|((command, reply), returned_at)| Request {
            call: Call::Command(command),
            called_at: returned_at - 6,
            called_ms: 0,
            returned_at: Some(returned_at),
            answer: Answer::Reply(reply),
        })
        .collect();
    assert_eq!(answers::check(&requests, &ledger_of(&view)).unwrap().explained, 3);
}

#[test]
fn two_unknown_requests_are_not_one_change() {
    let (view, _) = store_after(&[put_of("a", "1"), put_of("a", "1")]);
    let ledger = ledger_of(&view);
    let unknown = Request {
        call: Call::Command(put_of("a", "1")),
        called_at: 1,
        called_ms: 0,
        returned_at: None,
        answer: Answer::Unknown,
    };
    rejected_answers(std::slice::from_ref(&unknown), &ledger, "I7");
    let counts = answers::check(&[unknown.clone(), unknown], &ledger).unwrap();
    assert_eq!(counts.unknown_but_applied, 2);
}

#[test]
fn a_revoked_lease_cannot_be_renewed() {
    let (mut requests, ledger) = correct_history();
    let clock = std::collections::BTreeMap::new();
    assert_eq!(leases::check(&requests, &ledger, &clock), Ok(0));
    requests.push(Request {
        call: Call::Command(Command::LeaseKeepAlive {
            lease: LeaseId::new(7),
        }),
        called_at: 100,
        called_ms: 0,
        returned_at: Some(101),
        answer: Answer::Reply(Reply::LeaseKept {
            revision: Revision::new(5),
            lease: LeaseId::new(7),
            ttl: Millis::new(1_000),
            expires_at: concord_core::Timestamp::new(1_001),
        }),
    });
    let error = leases::check(&requests, &ledger, &clock).unwrap_err();
    assert!(error.starts_with("I19"), "{error}");
}

/// Returns the observations of a store in which a lease with two keys, and a key with a TTL, have expired.
fn after_expiry() -> Watches {
    let put = |name: &str, lifetime| Command::Put {
        key: Key::try_from(name).unwrap(),
        value: Value::text("x").into(),
        lifetime,
        condition: None,
        return_previous: false,
    };
    let (lease, ttl) = (LeaseId::new(7), Millis::new(1_000));
    let commands = [
        Command::LeaseGrant { lease, ttl },
        put("a", Lifetime::Lease(lease)),
        put("b", Lifetime::Lease(lease)),
        put("c", Lifetime::Ttl(Millis::new(500))),
    ];
    let watches = Watches::default();
    watches.look(0, &store_at(&commands, 5_000).0).unwrap();
    watches
}

#[test]
fn a_request_that_finds_an_expired_record_is_found() {
    let expiring = Command::Put {
        key: Key::try_from("a").unwrap(),
        value: Value::text("x").into(),
        lifetime: Lifetime::Ttl(Millis::new(500)),
        condition: None,
        return_previous: false,
    };
    // As if the requests and the later time were one batch.
    let look =
        |commands: &[Command], now| leases::look_at_batch(&store_at(commands, now).0, Revision::new(1));
    let commands = [expiring, put_of("a", "y")];
    assert_eq!(look(&commands, 400), Ok(()));
    assert_eq!(look(&commands[..1], 5_000), Ok(()));
    assert!(look(&commands, 5_000).unwrap_err().starts_with("I17"));
}

#[test]
fn an_early_expiry_is_found() {
    let watches = after_expiry();
    let ledger = watches.with(|observed| Ledger::new(observed)).unwrap();
    let seen_at = |now| leases::check(&[], &ledger, &[(ledger.last(), now)].into());
    assert_eq!(seen_at(5_000), Ok(1));
    let error = seen_at(400).unwrap_err();
    assert!(error.starts_with("I17"), "{error}");
}

/// I25: by the replicated clock the lease has expired, but its TTL has not passed.
#[test]
fn a_lease_that_expires_by_a_wrong_clock_is_found() {
    let watches = after_expiry();
    let ledger = watches.with(|observed| Ledger::new(observed)).unwrap();
    let granted = Request {
        call: Call::Read(Vec::new()),
        called_at: 1,
        called_ms: 100,
        returned_at: Some(2),
        answer: Answer::Reply(Reply::LeaseGranted {
            revision: Revision::new(1),
            lease: LeaseId::new(7),
            ttl: Millis::new(1_000),
            expires_at: concord_core::Timestamp::new(5_000),
        }),
    };
    let ended_at = |ms| {
        leases::check_in_time(
            std::slice::from_ref(&granted),
            &ledger,
            &[(ledger.last(), ms)].into(),
        )
    };
    assert_eq!(ended_at(1_090), Ok(2), "its two keys");
    let error = ended_at(1_089).unwrap_err();
    assert!(error.starts_with("I25"), "{error}");
}

#[test]
fn a_key_that_outlives_its_lease_is_found() {
    let watches = after_expiry();
    watches.with(|observed| {
        let (place, event) = observed.events.last_key_value().unwrap();
        assert_eq!(event.key, b"b", "the lease goes after the key");
        let place = *place;
        observed.events.remove(&place);
    });
    let ledger = watches.with(|observed| Ledger::new(observed)).unwrap();
    let error = leases::check(&[], &ledger, &[(ledger.last(), 5_000)].into()).unwrap_err();
    assert!(error.starts_with("I19"), "{error}");
}

#[test]
fn wrong_records_in_the_change_log_are_found() {
    for damage in [
        |event: &mut super::watches::Event| event.previous = None,
        |event: &mut super::watches::Event| event.record = event.previous.clone(),
    ] {
        let watches = Watches::default();
        let (view, _) = store_after(&[put_of("a", "1"), put_of("a", "2")]);
        watches.look(0, &view).unwrap();
        watches.with(|observed| damage(observed.events.get_mut(&(3, 0)).unwrap()));
        let error = watches.with(|observed| Ledger::new(observed)).unwrap_err();
        assert!(error.starts_with("I3"), "{error}");
    }
}

/// D-REC-1, D-REC-3: each holder has its own, greater token, and no write with an older token follows.
#[test]
fn locks_that_are_held_twice_or_written_under_old_tokens_are_found() {
    let delete = |key: &str| Command::Delete {
        key: Key::copy_of(key.as_bytes()).unwrap(),
        condition: None,
        return_previous: false,
    };
    let after =
        |leaves| ledger_of(&store_after(&[put_of("lock:1", ""), put_of("lock:2", ""), delete(leaves)]).0);
    let [first, second] = [("lock:1", 2), ("lock:2", 3)].map(|(key, token)| Acquired {
        lock: b"lock:".to_vec(),
        key: key.into(),
        token,
    });
    let holders = [first.clone(), first.clone(), second, first];
    assert_eq!(locks::check(&holders[..3], true, &after("lock:1")), Ok(1));
    let error = locks::check(&holders, true, &after("lock:1")).unwrap_err();
    assert!(error.contains("is certain of its lock after"), "{error}");
    let error = locks::check(&holders[..3], true, &after("lock:2")).unwrap_err();
    assert!(error.contains("never the holder"), "{error}");

    let fenced = [put_of("fenced:0", "5"), put_of("fenced:0", "4")];
    let error = locks::check(&[], true, &ledger_of(&store_after(&fenced).0)).unwrap_err();
    assert!(error.contains("after token 5"), "{error}");
}

/// A watcher may only receive `compacted` after a compaction that a client requested.
#[test]
fn a_compaction_without_a_request_is_found() {
    let compact = Command::Compact {
        revision: Revision::new(3),
    };
    let (view, _) = store_after(&[put_of("a", "1"), put_of("a", "2"), put_of("a", "3"), compact]);
    assert!(Watches::default().look(0, &view).is_err());
    let watches = Watches::default();
    watches.compaction_requested(3);
    watches.look(0, &view).unwrap();
    watches.with(|observed| {
        assert_eq!((observed.jumps, observed.events.len()), (2, 1));
        assert!(observed.states.contains_key(&4));
    });
}

/// Only the views before a revision limit its age, because a replica can apply hours of entries at once.
#[test]
fn a_compaction_of_a_young_revision_is_found() {
    const HOUR: u64 = 3_600_000;
    let compact = Command::Compact {
        revision: Revision::new(3),
    };
    let commands = [put_of("a", "1"), put_of("a", "2"), compact];
    for (before, after, is_due) in [(1, HOUR + 1, true), (1, HOUR, false), (HOUR, HOUR + 1, false)] {
        let watches = Watches::default();
        watches.look(0, &store_at(&commands[..1], 1).0).unwrap();
        watches.look(0, &store_at(&commands[..1], before).0).unwrap();
        let looked = watches.look(0, &store_at(&commands, after).0);
        assert_eq!(looked.is_ok(), is_due, "{before}, {after}: {looked:?}");
    }
}
