//! Committed bytes of the envelope of a request, and of the other requests that machine version 4 added.

use std::collections::BTreeMap;

use bytes::Bytes;
use concord_core::expr::{Expr, Variable};
use concord_core::index::{Extractor, IndexDefinition, IndexName, PathStep};
use concord_core::request::Request;
use concord_core::trace::TraceContext;
use concord_core::*;

use crate::codec::golden;

fn put(condition: Option<Condition>) -> Command {
    Command::Put {
        key: Key::try_from("k").unwrap(),
        value: Value::text("v").into(),
        lifetime: Lifetime::Forever,
        condition,
        return_previous: false,
    }
}

fn guard() -> Guard {
    Guard {
        policy_revision: 0,
        expires_at: None,
        principal: PrincipalId::new(b"p").unwrap(),
        is_confined: false,
        tenant: None,
    }
}

fn requests() -> [(&'static str, Request); 3] {
    let mut whole = Request::from(put(None));
    (whole.trace, whole.guard, whole.keeps_lifetime) = (TraceContext::new(7, 9), Some(guard()), true);
    whole.idempotency = Some(Idempotency::Id(WriteId {
        position: LogIndex::new(2),
        random: [0xab; 16],
    }));
    let json = Expression::new(Expr::Variable(Variable::Json)).unwrap();
    let path = Extractor::JsonPath(vec![PathStep::Each]);
    let definition = IndexDefinition::new(IndexName::new("i").unwrap(), "", path, true)
        .unwrap()
        .into();
    [
        ("all parts", whole),
        ("condition on json", put(Some(Condition::Predicate(json))).into()),
        (
            "index of json",
            Command::CreateIndex {
                definition,
                fill: true,
            }
            .into(),
        ),
    ]
}

fn store() -> Store {
    let mut store = golden::store_after(Vec::<Request>::new());
    let mut requests = requests().map(|(_, request)| request.to_bytes()).to_vec();
    requests.insert(0, ClusterVersion::known(MachineVersion::FOURTH).unwrap().raise());
    let group = Group {
        session: SessionId::new(7),
        opens: false,
        acked_below: 1,
        first_sequence: 1,
        requests,
    };
    let meta = Meta {
        index: LogIndex::new(3),
        term: Term::new(1),
    };
    let replies = store.apply(
        meta,
        &Batch {
            proposed_at: Timestamp::new(1_800_000_000_003),
            groups: vec![group],
        },
    );
    assert!(matches!(replies[1], Reply::Written { .. }), "{replies:?}");
    store
}

const NO_REQUESTS: [(&str, Request); 0] = [];

fn written() -> BTreeMap<String, Vec<u8>> {
    let mut all = golden::messages(
        NO_REQUESTS,
        [("forgotten", Reply::Rejected(Rejection::WriteForgotten))],
    );
    all.extend(requests().map(|(name, request)| (format!("request {name}"), request.to_bytes().to_vec())));
    golden::add_snapshot("snapshot chunk", &store(), &mut all);
    all
}

#[test]
fn golden_bytes_of_requests_are_written_and_read_as_ever() {
    let title =
        "# Write ids, kept lifetimes and the variable json of machine version 4, and a snapshot with them.";
    let committed = golden::committed("request-v4.hex", title, written);
    assert_eq!(written(), committed);
    for (name, request) in requests() {
        assert_eq!(
            Request::decode(&Bytes::from(committed[&format!("request {name}")].clone())),
            Ok(request)
        );
    }
    golden::assert_read(
        &committed,
        NO_REQUESTS,
        [("forgotten", Reply::Rejected(Rejection::WriteForgotten))],
    );
    let restored = golden::restored(&committed, "snapshot chunk 0");
    assert!(Store::snapshot(&restored.view()).eq(Store::snapshot(&store().view())));
}

#[test]
fn golden_bytes_of_an_undo_are_written_and_read_as_ever() {
    use concord_core::undo::{Counts, Earlier, Target, Undo, UndoWrite};
    let write = |key, ends: Option<(_, _)>| UndoWrite {
        key: Key::try_from(key).unwrap(),
        earlier: ends.map(|(expires_at, lease)| Earlier {
            value: Value::text("v").into(),
            expires_at,
            lease,
        }),
    };
    let undo = |target, range, includes_later| {
        let writes = vec![
            write("a1", None),
            write("a2", Some((None, None))),
            write("a3", Some((Some(Timestamp::new(300)), None))),
            write("a4", Some((None, Some(LeaseId::new(7))))),
        ];
        let planned_at = Revision::new(9);
        Command::Undo(Box::new(Undo {
            target,
            range,
            planned_at,
            includes_later,
            writes,
        }))
    };
    let commands = || {
        [
            (
                "rollback",
                undo(Target::Rollback(Revision::new(5)), KeyRange::prefix("a"), true),
            ),
            (
                "revert",
                undo(Target::Revert(Revision::new(5)), KeyRange::all(), false),
            ),
        ]
    };
    let counts = Counts {
        created: 1,
        changed: 2,
        deleted: 3,
    };
    let replies = || {
        [(
            "undone",
            Reply::Undone {
                revision: Revision::new(10),
                counts,
            },
        )]
    };
    let written = || golden::messages(commands(), replies());
    let committed = golden::committed(
        "undo-v4.hex",
        "# Rollback and revert of machine version 4.",
        written,
    );
    assert_eq!(written(), committed);
    golden::assert_read(&committed, commands(), replies());
}

#[test]
fn a_guard_and_an_idempotency_key_are_heads_before_the_command() {
    let key = Idempotency::Key(IdempotencyKey::new("k").unwrap());
    for (guard, guard_head) in [(None, &[][..]), (Some(guard()), &[1, 57, 0, 0, 1, b'p'][..])] {
        for (idempotency, key_head) in [(None, &[][..]), (Some(key.clone()), &[1, 14, 0, 1, b'k'][..])] {
            let mut request = Request::from(put(None));
            request.guard.clone_from(&guard);
            request.idempotency = idempotency;
            let bytes = Bytes::from([guard_head, key_head, &put(None).to_bytes()[..]].concat());
            assert_eq!(request.to_bytes(), bytes);
            assert_eq!(Request::decode(&bytes), Ok(request));
        }
    }
}
