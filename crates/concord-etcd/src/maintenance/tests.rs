//! The answers of the maintenance service.

use concord_kv::interface::Caller;
use concord_kv::{Concord, Config, ErrorKind, Revision};
use futures::TryStreamExt as _;
use tonic::{Code, Request};

use super::{Maintenance as _, Upkeep, problems};
use crate::node::Node;
use crate::pb::etcdserverpb as pb;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::downgrade_request::DowngradeAction;
use crate::snapshot::SnapshotFile;
use crate::testing::{by, by_anyone};

async fn open() -> (Concord, Upkeep) {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let node = Node::new(db.clone());
    (db, Upkeep { node })
}

#[tokio::test]
async fn the_status_has_the_facts_of_the_node() {
    let (db, service) = open().await;
    db.put("key", "value").await.unwrap();
    let status = service
        .status(by_anyone(pb::StatusRequest {}))
        .await
        .unwrap()
        .into_inner();
    let known = db.status().unwrap();
    assert_eq!(status.version, "3.6.5");
    assert_eq!(status.leader, db.node_id().get());
    assert_eq!(status.raft_term, known.term.get());
    assert_eq!(status.raft_applied_index, known.applied_index.get());
    assert!(status.raft_index >= status.raft_applied_index);
    assert!(status.db_size >= 8 && status.db_size == status.db_size_in_use);
    assert_eq!((status.errors.len(), status.is_learner), (0, false));
    assert_eq!(status.header.unwrap().revision, 2);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn problems_have_the_words_of_etcd() {
    let (db, service) = open().await;
    let mut known = db.status().unwrap();
    known.disk_full = true;
    known.leader = None;
    let id = db.node_id();
    let expected = [
        "etcdserver: no leader".to_owned(),
        format!("memberID:{id} alarm:NOSPACE "),
    ];
    assert_eq!(problems(&service.node, &known, false), expected);
    known.disk_full = false;
    assert_eq!(problems(&service.node, &known, true), expected);
    db.shutdown().await.unwrap();
}

/// `etcdctl endpoint health` reads the alarms after its login, with any user.
#[tokio::test]
async fn alarms_and_the_status_need_no_permission() {
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    let service = Upkeep {
        node: Node::new(db.clone()),
    };
    let token = db.create_token().await.unwrap();
    let user = db.as_principal(token.secret.expose());
    let mut request = Request::new(pb::AlarmRequest::default());
    request.extensions_mut().insert(user.caller().clone());
    let answer = service.alarm(request).await.unwrap().into_inner();
    assert!(answer.alarms.is_empty());
    let status = service
        .status(by(user.caller().clone(), pb::StatusRequest {}))
        .await;
    assert_eq!(status.unwrap().get_ref().leader, db.node_id().get());
    assert_eq!(user.status().unwrap_err().kind(), ErrorKind::Forbidden);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_compaction_does_not_change_the_hash_at_its_revision() {
    let (db, service) = open().await;
    for n in 0..30 {
        db.put(format!("key:{}", n % 10), format!("{n}")).await.unwrap();
    }
    db.delete("key:3").await.unwrap();
    let hash = async |revision| {
        let answer = service.hash_kv(by_anyone(pb::HashKvRequest { revision })).await?;
        let answer = answer.into_inner();
        assert_eq!(answer.hash_revision, if revision == 0 { 32 } else { revision });
        Ok::<_, tonic::Status>((answer.hash, answer.compact_revision))
    };
    let (at_20, compacted) = hash(20).await.unwrap();
    let (latest, _) = hash(0).await.unwrap();
    assert_eq!(compacted, -1);
    assert_ne!(at_20, latest);
    assert_eq!(hash(32).await.unwrap().0, latest);
    db.compact(Revision::new(20)).await.unwrap();
    assert_eq!(hash(20).await.unwrap(), (at_20, 20));
    assert_eq!(hash(0).await.unwrap(), (latest, 20));
    let message = |error: tonic::Status| error.message().to_owned();
    let early = hash(19).await.map_err(message);
    assert_eq!(
        early.unwrap_err(),
        "etcdserver: mvcc: required revision has been compacted"
    );
    let late = hash(33).await.map_err(message);
    assert_eq!(
        late.unwrap_err(),
        "etcdserver: mvcc: required revision is a future revision"
    );
    let whole = service.hash(by_anyone(pb::HashRequest {})).await.unwrap();
    assert_eq!(whole.get_ref().hash, latest);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_snapshot_is_a_file_that_reads_back() {
    let (db, service) = open().await;
    db.put("key", "x".repeat(300_000)).await.unwrap();
    let stream = service.snapshot(by_anyone(pb::SnapshotRequest {})).await.unwrap();
    let pieces: Vec<pb::SnapshotResponse> = stream.into_inner().try_collect().await.unwrap();
    assert!(pieces.len() > 3);
    let file: Vec<u8> = pieces.iter().flat_map(|piece| piece.blob.to_vec()).collect();
    let sent = pieces[0].blob.len() as u64;
    assert_eq!(sent + pieces[0].remaining_bytes + 32, file.len() as u64);
    let mut snapshot = SnapshotFile::open(std::io::Cursor::new(file)).unwrap();
    let keys: Vec<_> = snapshot.live_keys().unwrap().map(Result::unwrap).collect();
    assert_eq!((keys.len(), keys[0].value.len()), (1, 300_000));
    db.shutdown().await.unwrap();
}

/// The answers of etcd, except that it accepts `ENABLE`.
#[tokio::test]
async fn a_downgrade_is_validated_but_not_made() {
    let (db, service) = open().await;
    let wrong = "etcdserver: wrong downgrade target version format";
    let invalid = "etcdserver: invalid downgrade target version";
    for (action, version, answer) in [
        (DowngradeAction::Validate, "", wrong),
        (DowngradeAction::Validate, "x", wrong),
        (DowngradeAction::Validate, "3.5", ""),
        (DowngradeAction::Validate, "3.5.0", ""),
        (DowngradeAction::Validate, "3.6.0", invalid),
        (DowngradeAction::Validate, "3.3.0", invalid),
        (DowngradeAction::Enable, "x", wrong),
        (DowngradeAction::Enable, "3.3.0", invalid),
        (DowngradeAction::Enable, "3.5.0", "etcdserver: not capable"),
        (
            DowngradeAction::Cancel,
            "",
            "etcdserver: no inflight downgrade job",
        ),
    ] {
        let request = pb::DowngradeRequest {
            action: action.into(),
            version: version.to_owned(),
        };
        match service.downgrade(by_anyone(request)).await {
            Ok(found) => assert_eq!((answer, found.get_ref().version.as_str()), ("", "3.6.0")),
            Err(status) => assert_eq!(status.message(), answer, "{action:?} {version}"),
        }
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn maintenance_needs_the_rights_of_an_administrator() {
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    let service = Upkeep {
        node: Node::new(db.clone()),
    };
    fn unknown<T>(message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(Caller::Nobody);
        request
    }
    let deactivate = pb::AlarmRequest {
        action: AlarmAction::Deactivate.into(),
        ..pb::AlarmRequest::default()
    };
    let denied = [
        service.alarm(unknown(deactivate)).await.err(),
        service.alarm(unknown(pb::AlarmRequest::default())).await.err(),
        service.status(unknown(pb::StatusRequest {})).await.err(),
        service.defragment(unknown(pb::DefragmentRequest {})).await.err(),
        service.hash(unknown(pb::HashRequest {})).await.err(),
        service
            .hash_kv(unknown(pb::HashKvRequest { revision: 0 }))
            .await
            .err(),
        service.snapshot(unknown(pb::SnapshotRequest {})).await.err(),
        service
            .move_leader(unknown(pb::MoveLeaderRequest { target_id: 1 }))
            .await
            .err(),
        service
            .downgrade(unknown(pb::DowngradeRequest::default()))
            .await
            .err(),
    ];
    for status in denied {
        assert_eq!(status.unwrap().code(), Code::Unauthenticated);
    }
    db.shutdown().await.unwrap();
}

/// Returns the store that a restore of the node's snapshot gives.
async fn restored(db: &Concord) -> concord_core::ReadView {
    let pieces: Vec<_> = super::snapshots::stream(db, None)
        .await
        .unwrap()
        .try_collect()
        .await
        .unwrap();
    let file: Vec<u8> = pieces.into_iter().flat_map(|piece| piece.blob).collect();
    let converted = crate::adopt::Converted::of_snapshot(std::io::Cursor::new(file), "s.db".as_ref());
    converted.unwrap().view()
}

#[tokio::test]
async fn a_snapshot_keeps_passwords_and_authentication() {
    use concord_auth::{HiddenText, Name, Policy};

    let mut config = Config::temporary();
    config.bcrypt_cost = 5;
    let db = Concord::open(config).await.unwrap();
    let long = "x".repeat(73);
    let users = [
        ("root", long.as_str(), "$argon2id$v=19$m=19456,t=2,p=1$"),
        ("ada", "ada-password", "$2a$05$"),
    ];
    for (name, password, _) in users {
        db.create_user(name, Some(HiddenText::new(password)))
            .await
            .unwrap();
    }
    db.grant_role("root", "admin").await.unwrap();
    assert!(!Policy::of(&restored(&db).await).requires_tokens());
    db.require_tokens(true).await.unwrap();
    let view = restored(&db).await;
    let policy = Policy::of(&view);
    assert!(policy.requires_tokens() && policy.has_administrator(view.now()).unwrap());
    for (name, password, form) in users {
        let (_, hash) = policy
            .password(&Name::new(name).unwrap(), view.now())
            .unwrap()
            .unwrap();
        assert!(hash.verify(password) && !hash.verify(&password[1..]) && hash.to_text().starts_with(form));
    }
    assert!(crate::auth::Exported::of(&view).warnings()[0].contains("`root` and 0 other"));
    db.shutdown().await.unwrap();

    // Only the setting of this node requires tokens, and no user has a password.
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    assert!(Policy::of(&restored(&db).await).requires_tokens());
    db.shutdown().await.unwrap();
}
