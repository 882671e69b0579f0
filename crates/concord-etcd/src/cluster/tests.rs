//! The answers of the cluster service. The client of another project tests it in
//! `system-tests/clients/rust/tests/members.rs`.

use std::time::Duration;

use axum::body::Body;
use concord_kv::interface::Caller;
use concord_kv::{Concord, Config, PeerConfig, Secret};
use concord_raft::StartMode;
use prost::Message as _;
use tokio::net::{TcpListener, TcpStream};
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::urls::{Host, note_host};
use super::{Cluster as _, Members};
use crate::node::Node;
use crate::pb::etcdserverpb as pb;
use crate::testing::{by, by_anyone};
use crate::{Etcd, EtcdConfig};

const PATIENCE: Duration = Duration::from_secs(30);

fn members(db: &Concord) -> Members {
    Members {
        node: Node::new(db.clone()),
    }
}

fn answer<T>(answered: Result<T, Status>) -> (Code, String) {
    match answered {
        Ok(_) => (Code::Ok, String::new()),
        Err(status) => (status.code(), status.message().to_owned()),
    }
}

/// The answers of etcd 3.5 to the same requests, in a cluster with one member.
#[tokio::test]
async fn changes_that_etcd_rejects_are_rejected_with_its_errors() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    let service = members(&db);
    let own = db.node_id().get();
    let not_found = (Code::NotFound, "etcdserver: member not found".to_owned());
    let bad_urls = (
        Code::InvalidArgument,
        "etcdserver: given member URLs are invalid".to_owned(),
    );

    for urls in [
        &[][..],
        &["x"],
        &["http://127.0.0.1"],
        &["http://127.0.0.1:1/path"],
    ] {
        let request = pb::MemberAddRequest {
            peer_ur_ls: urls.iter().map(|url| (*url).to_owned()).collect(),
            is_learner: false,
        };
        let added = service.member_add(by_anyone(request)).await;
        assert_eq!(answer(added), bad_urls, "{urls:?}");
    }
    let request = pb::MemberAddRequest {
        peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()],
        is_learner: true,
    };
    let (code, message) = answer(service.member_add(by_anyone(request)).await);
    assert_eq!(code, Code::FailedPrecondition);
    assert!(message.contains("peers.listen"), "{message}");
    let remove = |id| service.member_remove(by_anyone(pb::MemberRemoveRequest { id }));
    assert_eq!(answer(remove(5).await), not_found);
    let last = "etcdserver: re-configuration failed due to not enough started members".to_owned();
    assert_eq!(answer(remove(own).await), (Code::FailedPrecondition, last));
    let promote = |id| service.member_promote(by_anyone(pb::MemberPromoteRequest { id }));
    assert_eq!(answer(promote(5).await), not_found);
    let voter = "etcdserver: can only promote a learner member".to_owned();
    assert_eq!(answer(promote(own).await), (Code::FailedPrecondition, voter));
    let update = pb::MemberUpdateRequest {
        id: 5,
        peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()],
    };
    let updated = service.member_update(by_anyone(update)).await;
    assert_eq!(answer(updated), not_found);
    db.shutdown().await.unwrap();
}

/// Clients take their endpoints from the list, some before they log in. An empty list would end them.
#[tokio::test]
async fn a_caller_without_rights_sees_only_the_node_that_it_has_reached() {
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    let service = members(&db);
    let request = axum::extract::Request::builder()
        .header("host", "etcd:2379")
        .body(Body::empty())
        .unwrap();
    for (caller, revision) in [(Caller::Nobody, false), (Caller::Embedder, true)] {
        let mut list = by(caller.clone(), pb::MemberListRequest { linearizable: true });
        list.extensions_mut().insert(Host::of(&request, false).unwrap());
        let listed = service.member_list(list).await.unwrap().into_inner();
        let [member] = listed.members.as_slice() else {
            panic!("{listed:?}")
        };
        assert_eq!((member.id, member.is_learner), (db.node_id().get(), false));
        assert_eq!(member.client_ur_ls, ["http://etcd:2379"]);
        assert_eq!(
            member.peer_ur_ls, member.client_ur_ls,
            "this node has no peer listener"
        );
        assert!(!member.name.is_empty());
        assert_eq!(listed.header.unwrap().revision > 0, revision);

        let request = pb::MemberRemoveRequest { id: 5 };
        let removed = service.member_remove(by(caller, request)).await.unwrap_err();
        assert_eq!(removed.code() == Code::NotFound, revision, "{removed:?}");
    }
    db.shutdown().await.unwrap();
}

/// A node that listens on all addresses, without an address for peers, cannot know where clients reach it.
#[tokio::test]
async fn a_node_without_a_known_address_has_the_one_that_the_client_uses() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    let services = super::add(Routes::default(), &Node::new(db.clone()));
    let router = note_host(services.into_axum_router(), false);

    // An empty message, with its gRPC frame: not compressed, 0 bytes.
    let request = axum::extract::Request::post("http://etcd.example:5/etcdserverpb.Cluster/MemberList")
        .header("content-type", "application/grpc")
        .body(Body::from([0; 5].as_slice()))
        .unwrap();
    let answer = router.oneshot(request).await.unwrap();
    let answer = axum::body::to_bytes(answer.into_body(), 4096).await.unwrap();
    let listed = pb::MemberListResponse::decode(answer.slice(5..)).unwrap();
    assert_eq!(listed.members[0].client_ur_ls, ["http://etcd.example:5"]);
    db.shutdown().await.unwrap();
}

/// Waits until the list of members has a property.
async fn until(service: &Members, holds: impl Fn(&[pb::Member]) -> bool) -> Vec<pb::Member> {
    let began = tokio::time::Instant::now();
    loop {
        let listed = service
            .member_list(by_anyone(pb::MemberListRequest::default()))
            .await;
        let listed = listed.unwrap().into_inner().members;
        if holds(&listed) {
            return listed;
        }
        assert!(began.elapsed() < PATIENCE, "{listed:?}");
        // tidy-allow(sleep): polls, because a node that has joined writes its record by itself.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn peers() -> PeerConfig {
    PeerConfig::new("127.0.0.1:0", Secret::new("a secret of tests in one process"))
}

/// Starts a node that other nodes reach through `front`. Its peer address is therefore known before it starts.
async fn join(first: &Concord, front: TcpListener, name: &str) -> Concord {
    let mut peers = peers().wait();
    let reserved = front.local_addr().unwrap();
    peers.advertise = Some(reserved.to_string());
    let mut config = EtcdConfig::new("127.0.0.1:0");
    config.name = Some(name.to_owned());
    config.client_urls = vec![format!("http://{name}:2379")];
    let node = Concord::open(Config::temporary().peers(peers).interface(Etcd::new(config)))
        .await
        .unwrap();
    let bound = node.running().peers_listen_on().unwrap();
    tokio::spawn(async move {
        while let Ok((mut from, _)) = front.accept().await {
            tokio::spawn(async move {
                let mut to = TcpStream::connect(bound).await?;
                tokio::io::copy_bidirectional(&mut from, &mut to).await
            });
        }
    });
    node.service().node().stay_learner();
    let mode = StartMode::Join(first.peer_address().unwrap());
    node.service().node().form(mode).await.unwrap();
    node
}

/// The steps of `kubeadm join`, and those of an operator.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_added_before_its_node_starts() {
    let db = Concord::open(Config::temporary().peers(peers())).await.unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    db.service().node().stay_learner();
    let service = members(&db);
    let add = async |url: &str, is_learner| {
        let peer_ur_ls = vec![url.to_owned()];
        let added = service
            .member_add(by_anyone(pb::MemberAddRequest {
                peer_ur_ls,
                is_learner,
            }))
            .await;
        added.map(|added| added.into_inner().member.unwrap())
    };
    let promote = |id| service.member_promote(by_anyone(pb::MemberPromoteRequest { id }));
    let remove = |id| service.member_remove(by_anyone(pb::MemberRemoveRequest { id }));
    let voters = || db.status().unwrap().voters().count();
    let (front, other) = (TcpListener::bind("127.0.0.1:0"), TcpListener::bind("127.0.0.1:0"));
    let (front, other) = (front.await.unwrap(), other.await.unwrap());
    let [url, other_url] = [&front, &other].map(|front| format!("http://{}", front.local_addr().unwrap()));

    let never = add(&url, false).await.unwrap();
    assert_eq!(
        (never.name.as_str(), never.client_ur_ls.len(), voters()),
        ("", 0, 1)
    );
    assert!(
        answer(add(&url, true).await)
            .1
            .contains("Peer URLs already exists")
    );
    assert_eq!(remove(never.id).await.unwrap().get_ref().members.len(), 1);

    let id = add(&other_url, true).await.unwrap().id;
    let update = pb::MemberUpdateRequest {
        id,
        peer_ur_ls: vec![url.clone()],
    };
    service.member_update(by_anyone(update)).await.unwrap();
    assert!(answer(promote(id).await).1.contains("in sync with leader"));
    let second = join(&db, front, "second").await;
    let listed = until(&service, |all| all.iter().any(|member| member.name == "second")).await;
    let expected = pb::Member {
        id,
        name: "second".to_owned(),
        peer_ur_ls: vec![url],
        client_ur_ls: vec!["http://second:2379".to_owned()],
        is_learner: true,
    };
    assert!(
        listed.len() == 2 && listed.contains(&expected) && voters() == 1,
        "{listed:?}"
    );
    while let Err(error) = promote(id).await {
        assert!(error.message().contains("in sync with leader"), "{error:?}");
    }

    let id = add(&other_url, false).await.unwrap().id;
    let third = join(&db, other, "third").await;
    until(&service, |_| voters() == 3).await;
    third.shutdown().await.unwrap();
    let is_kept = |member: &pb::Member| member.id == id && member.client_ur_ls == ["http://third:2379"];
    until(&service, |all| all.iter().any(is_kept)).await;
    assert_eq!(remove(id).await.unwrap().get_ref().members.len(), 2);
    second.shutdown().await.unwrap();
    db.shutdown().await.unwrap();
}

/// This node has no etcd port, so it never stores a record by itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_node_is_added_only_once() {
    let db = Concord::open(Config::temporary().peers(peers())).await.unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    let waiting = Concord::open(Config::temporary().peers(peers().wait()))
        .await
        .unwrap();
    let service = members(&db);
    let urls = vec![format!("http://{}", waiting.peer_address().unwrap())];
    let add = |is_learner| {
        service.member_add(by_anyone(pb::MemberAddRequest {
            peer_ur_ls: urls.clone(),
            is_learner,
        }))
    };

    let member = add(true).await.unwrap().into_inner().member.unwrap();
    assert_eq!(
        (member.id, member.is_learner, &member.peer_ur_ls),
        (waiting.node_id().get(), true, &urls)
    );
    for is_learner in [true, false] {
        assert_eq!(
            answer(add(is_learner).await).1,
            "etcdserver: Peer URLs already exists"
        );
    }
    db.remove_member(member.id).await.unwrap();
    until(&service, |all| all.len() == 1).await;
    // It was removed, so its shutdown may report that.
    let _ = waiting.shutdown().await;
    db.shutdown().await.unwrap();
}

/// The listener accepts a wildcard certificate from the hosts in this list.
#[tokio::test]
async fn a_node_knows_the_addresses_of_its_seeds_and_of_members_that_have_not_joined() {
    let etcd = Etcd::new(EtcdConfig::new("127.0.0.1:0"));
    let db = Concord::open(Config::temporary().peers(peers()).interface(etcd))
        .await
        .unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    db.service().node().stay_learner();
    let known = |db: &Concord| db.service().node().inbound().peer_addresses();
    assert!(known(&db).contains(&db.peer_address().unwrap()));

    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let (service, peer_ur_ls) = (members(&db), vec![format!("http://{address}")]);
    let add = pb::MemberAddRequest {
        peer_ur_ls,
        is_learner: true,
    };
    service.member_add(by_anyone(add)).await.unwrap();
    until(&service, |_| known(&db).contains(&address)).await;

    drop(silent);
    let joining = Concord::open(Config::temporary().peers(peers().join(&address)))
        .await
        .unwrap();
    assert_eq!(known(&joining), [address]);
    joining.shutdown().await.unwrap();
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_node_stores_its_name_again_if_its_record_was_overwritten() {
    let mut config = EtcdConfig::new("127.0.0.1:0");
    config.name = Some("first".to_owned());
    let config = Config::temporary().peers(peers()).interface(Etcd::new(config));
    let db = Concord::open(config).await.unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    let service = members(&db);
    let before = until(&service, |all| all[0].name == "first").await;

    let roll = super::Roll::of(&service.node);
    let mut record = roll.entries[0].record.clone();
    (record.name, record.client_urls) = (String::new(), Vec::new());
    roll.store(&db, &record).await.unwrap();
    assert_eq!(until(&service, |all| all[0].name == "first").await, before);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_audit_log_names_a_refused_removal_and_takes_a_list_for_no_refusal() {
    let config = Config::temporary()
        .with_auth()
        .audit(concord_audit::AuditConfig::new());
    let db = Concord::open(config).await.unwrap();
    let token = db.create_token().role("none").await.unwrap();
    let (service, caller) = (members(&db), Caller::showing(token.secret.expose()));
    let list = by(caller.clone(), pb::MemberListRequest::default());
    service.member_list(list).await.unwrap();
    let removed = service
        .member_remove(by(caller, pb::MemberRemoveRequest { id: 5 }))
        .await;
    assert_eq!(answer(removed).0, Code::PermissionDenied);
    let lines = db.audit().query().result("forbidden").await.unwrap().lines;
    let [line] = &lines[..] else { panic!("{lines:?}") };
    assert!(
        line.contains("change_members") && line.contains(r#"{"change":"remove","member":5}"#),
        "{line}"
    );
    db.shutdown().await.unwrap();
}
