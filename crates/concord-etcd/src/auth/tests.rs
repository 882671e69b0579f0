//! Tests of users, roles and permissions. The answers are those of etcd 3.5 to the same requests.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, HeaderValue};
use concord_kv::interface::Caller;
use concord_kv::testing::Cluster;
use concord_kv::txn::between;
use concord_kv::{Concord, Config, ErrorKind};
use prost::Message as _;
use tonic::{Code, Extensions};
use tower::ServiceExt as _;

use super::*;
use crate::authenticate::admit;
use crate::pb::authpb::permission::Type;
use crate::pb::authpb::{Permission, UserAddOptions};

const ROOT_PASSWORD: &str = "root password";

/// A client of one node, with the token that it sends.
#[derive(Clone)]
struct Client {
    node: Node,
    token: Option<String>,
}

impl Client {
    fn of(concord: &Concord) -> Self {
        let node = Node::new(concord.clone());
        Self { node, token: None }
    }

    fn with(&self, token: &str) -> Self {
        let token = Some(token.to_owned());
        Self {
            token,
            ..self.clone()
        }
    }

    async fn caller(&self, method: &str) -> Result<Caller, Status> {
        let mut headers = HeaderMap::new();
        if let Some(token) = &self.token {
            headers.insert("token", HeaderValue::try_from(token).unwrap());
        }
        admit(&self.node, method, &headers, &Extensions::default()).await
    }

    /// Returns a request as it arrives at a service, after authentication.
    async fn request<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        request
            .extensions_mut()
            .insert(self.caller("/etcdserverpb.Auth/UserAdd").await?);
        Ok(request)
    }

    fn service(&self) -> Service {
        let node = self.node.clone();
        Service { node }
    }

    async fn log_in(&self, name: &str, password: &str) -> Result<Self, Status> {
        let (name, password) = (name.to_owned(), password.to_owned());
        let request = Request::new(pb::AuthenticateRequest { name, password });
        let answer = self.service().authenticate(request).await?;
        Ok(self.with(&answer.into_inner().token))
    }

    /// Returns a handle with the rights of the client, as the services use it.
    async fn handle(&self) -> Concord {
        let caller = self.caller("/etcdserverpb.KV/Range").await.unwrap();
        self.node.unauthenticated().on_behalf_of(caller)
    }
}

/// Calls a method, and returns its answer without the header, or its error.
macro_rules! call {
    ($client:expr, $method:ident, $message:expr) => {
        match $client.request($message).await {
            Ok(request) => $client.service().$method(request).await.map(Response::into_inner),
            Err(refused) => Err(refused),
        }
    };
}

mod names;

fn user_named(name: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest {
        name: name.into(),
        password: format!("{name} password"),
        ..Default::default()
    }
}

fn get_user(name: &str) -> pb::AuthUserGetRequest {
    pb::AuthUserGetRequest { name: name.into() }
}

fn grant_role(user: &str, role: &str) -> pb::AuthUserGrantRoleRequest {
    let (user, role) = (user.into(), role.into());
    pb::AuthUserGrantRoleRequest { user, role }
}

fn revoke_role(name: &str, role: &str) -> pb::AuthUserRevokeRoleRequest {
    let (name, role) = (name.into(), role.into());
    pb::AuthUserRevokeRoleRequest { name, role }
}

fn grant(
    role: &str,
    perm_type: Type,
    key: &'static str,
    end: &'static str,
) -> pb::AuthRoleGrantPermissionRequest {
    pb::AuthRoleGrantPermissionRequest {
        name: role.into(),
        perm: Some(Permission {
            perm_type: perm_type.into(),
            key: key.into(),
            range_end: end.into(),
        }),
    }
}

fn revoke(role: &str, key: &'static str, range_end: &'static str) -> pb::AuthRoleRevokePermissionRequest {
    pb::AuthRoleRevokePermissionRequest {
        role: role.into(),
        key: key.into(),
        range_end: range_end.into(),
    }
}

fn add_role_named(name: &str) -> pb::AuthRoleAddRequest {
    pb::AuthRoleAddRequest { name: name.into() }
}

fn error<T: std::fmt::Debug>(answer: Result<T, Status>) -> (Code, String) {
    let refused = answer.unwrap_err();
    (refused.code(), refused.message().to_owned())
}

fn known(error: EtcdError) -> (Code, String) {
    (error.code(), error.message().to_owned())
}

async fn open() -> (Concord, Client) {
    let concord = Concord::open(Config::temporary()).await.unwrap();
    let client = Client::of(&concord);
    (concord, client)
}

/// Creates root, turns authentication on, and returns root after its login.
async fn enable(client: &Client) -> Client {
    let root = pb::AuthUserAddRequest {
        password: ROOT_PASSWORD.into(),
        ..user_named("root")
    };
    call!(client, user_add, root).unwrap();
    call!(client, user_grant_role, grant_role("root", "root")).unwrap();
    call!(client, auth_enable, pb::AuthEnableRequest {}).unwrap();
    client.log_in("root", ROOT_PASSWORD).await.unwrap()
}

#[tokio::test]
async fn users_have_the_answers_of_etcd() {
    use EtcdError::{RoleNotFound, RoleNotGranted, UserEmpty, UserExists, UserNotFound};
    let (_db, client) = open().await;
    assert_eq!(error(call!(client, user_add, user_named(""))), known(UserEmpty));
    for name in ["joe", "ann"] {
        call!(client, user_add, user_named(name)).unwrap();
    }
    assert_eq!(
        error(call!(client, user_add, user_named("joe"))),
        known(UserExists)
    );
    let (code, text) = error(call!(client, user_add, user_named(&"a".repeat(129))));
    assert_eq!(code, Code::InvalidArgument);
    assert!(text.contains("limit is 128"), "{text}");
    let list = call!(client, user_list, pb::AuthUserListRequest {}).unwrap();
    assert_eq!(list.users, ["ann", "joe"]);
    for name in ["", "unknown", "a b"] {
        let name = || name.to_owned();
        assert_eq!(
            error(call!(client, user_get, get_user(&name()))),
            known(UserNotFound)
        );
        let delete = pb::AuthUserDeleteRequest { name: name() };
        assert_eq!(error(call!(client, user_delete, delete)), known(UserNotFound));
        let change = pb::AuthUserChangePasswordRequest {
            name: name(),
            ..Default::default()
        };
        assert_eq!(
            error(call!(client, user_change_password, change)),
            known(UserNotFound)
        );
        assert_eq!(
            error(call!(client, user_grant_role, grant_role(&name(), "r"))),
            known(UserNotFound)
        );
        assert_eq!(
            error(call!(client, user_revoke_role, revoke_role(&name(), "r"))),
            known(UserNotFound)
        );
    }
    assert_eq!(
        error(call!(client, user_grant_role, grant_role("joe", "r"))),
        known(RoleNotFound)
    );
    call!(client, role_add, add_role_named("r")).unwrap();
    for _ in 0..2 {
        call!(client, user_grant_role, grant_role("joe", "r")).unwrap();
    }
    call!(client, user_grant_role, grant_role("joe", "root")).unwrap();
    assert_eq!(
        call!(client, user_get, get_user("joe")).unwrap().roles,
        ["r", "root"]
    );
    call!(client, user_revoke_role, revoke_role("joe", "r")).unwrap();
    assert_eq!(
        error(call!(client, user_revoke_role, revoke_role("joe", "r"))),
        known(RoleNotGranted)
    );
    call!(
        client,
        user_delete,
        pb::AuthUserDeleteRequest { name: "joe".into() }
    )
    .unwrap();
    assert_eq!(
        error(call!(client, user_get, get_user("joe"))),
        known(UserNotFound)
    );
}

#[tokio::test]
async fn roles_have_the_answers_of_etcd() {
    use EtcdError::{RoleEmpty, RoleExists, RoleNotFound};
    let (_db, client) = open().await;
    assert_eq!(
        error(call!(client, role_add, add_role_named(""))),
        known(RoleEmpty)
    );
    for name in ["r", "root"] {
        call!(client, role_add, add_role_named(name)).unwrap();
    }
    for name in ["r", "root"] {
        assert_eq!(
            error(call!(client, role_add, add_role_named(name))),
            known(RoleExists),
            "{name}"
        );
    }
    let list = call!(client, role_list, pb::AuthRoleListRequest {}).unwrap();
    assert_eq!(list.roles, ["r", "root"]);
    for name in ["", "q"] {
        let role = || name.to_owned();
        assert_eq!(
            error(call!(client, role_get, pb::AuthRoleGetRequest { role: role() })),
            known(RoleNotFound)
        );
        let delete = pb::AuthRoleDeleteRequest { role: role() };
        assert_eq!(error(call!(client, role_delete, delete)), known(RoleNotFound));
        let granted = call!(client, role_grant_permission, grant(&role(), Type::Read, "a", ""));
        assert_eq!(error(granted), known(RoleNotFound));
        let revoked = call!(client, role_revoke_permission, revoke(&role(), "a", ""));
        assert_eq!(error(revoked), known(RoleNotFound));
    }
    call!(
        client,
        role_delete,
        pb::AuthRoleDeleteRequest { role: "r".into() }
    )
    .unwrap();
    let list = call!(client, role_list, pb::AuthRoleListRequest {}).unwrap();
    assert_eq!(list.roles, ["root"]);
}

#[tokio::test]
async fn permissions_have_the_answers_of_etcd() {
    use EtcdError::{PermissionNotGiven, PermissionNotGranted};
    let (_db, client) = open().await;
    call!(client, role_add, add_role_named("r")).unwrap();
    let nothing = pb::AuthRoleGrantPermissionRequest {
        name: "q".into(),
        perm: None,
    };
    assert_eq!(
        error(call!(client, role_grant_permission, nothing)),
        known(PermissionNotGiven)
    );
    for (perm_type, key, end) in [
        (Type::Read, "a", ""),
        (Type::Write, "a", ""),
        (Type::Readwrite, "a", "b\0"),
        (Type::Readwrite, "c", "\0"),
    ] {
        call!(client, role_grant_permission, grant("r", perm_type, key, end)).unwrap();
    }
    let empty = call!(client, role_grant_permission, grant("r", Type::Read, "b", "a"));
    assert_eq!(error(empty).0, Code::InvalidArgument);
    let get = || pb::AuthRoleGetRequest { role: "r".into() };
    let shown = call!(client, role_get, get()).unwrap().perm;
    let shown: Vec<_> = shown
        .iter()
        .map(|perm| (perm.perm_type(), &perm.key[..], &perm.range_end[..]))
        .collect();
    assert_eq!(
        shown,
        [
            (Type::Write, &b"a"[..], &b""[..]),
            (Type::Readwrite, b"a", b"b\0"),
            (Type::Readwrite, b"c", b"\0"),
        ]
    );
    for (key, end) in [("zzz", ""), ("a", "b"), ("", "")] {
        let revoked = call!(client, role_revoke_permission, revoke("r", key, end));
        assert_eq!(error(revoked), known(PermissionNotGranted), "{key} {end}");
    }
    for (key, end) in [("a", ""), ("a", "b\0"), ("c", "\0")] {
        call!(client, role_revoke_permission, revoke("r", key, end)).unwrap();
    }
    assert_eq!(call!(client, role_get, get()).unwrap().perm, []);
}

#[tokio::test]
async fn authentication_goes_on_and_off_as_in_etcd() {
    use EtcdError::{
        AuthFailed, AuthNotEnabled, InvalidAuthManagement, InvalidAuthToken, RootRoleNotGranted,
        RootUserNotFound, UserEmpty,
    };
    let (db, client) = open().await;
    let service = client.service();
    let status = || service.auth_status(Request::new(pb::AuthStatusRequest {}));
    assert!(!status().await.unwrap().into_inner().enabled);
    assert_eq!(
        error(client.log_in("root", "x").await.map(drop)),
        known(AuthNotEnabled)
    );
    let enabled = |client: &Client| {
        let client = client.clone();
        async move { call!(client, auth_enable, pb::AuthEnableRequest {}) }
    };
    assert_eq!(error(enabled(&client).await), known(RootUserNotFound));
    let root = pb::AuthUserAddRequest {
        password: ROOT_PASSWORD.into(),
        ..user_named("root")
    };
    call!(client, user_add, root).unwrap();
    assert_eq!(error(enabled(&client).await), known(RootRoleNotGranted));
    // This is what `etcdctl auth enable` does after this error.
    call!(client, role_add, add_role_named("root")).unwrap();
    call!(client, user_grant_role, grant_role("root", "root")).unwrap();
    enabled(&client).await.unwrap();
    let found = status().await.unwrap().into_inner();
    assert!(found.enabled && found.auth_revision > 1);

    assert_eq!(error(enabled(&client).await), known(UserEmpty));
    assert_eq!(error(enabled(&client.with("x")).await), known(InvalidAuthToken));
    for (name, password) in [("root", "bad"), ("unknown", "bad"), ("", ""), ("a b", "x")] {
        assert_eq!(
            error(client.log_in(name, password).await.map(drop)),
            known(AuthFailed),
            "{name}"
        );
    }
    let root = client.log_in("root", ROOT_PASSWORD).await.unwrap();
    enabled(&root).await.unwrap();
    let delete = pb::AuthUserDeleteRequest { name: "root".into() };
    assert_eq!(
        error(call!(root, user_delete, delete)),
        known(InvalidAuthManagement)
    );
    let revoked = call!(root, user_revoke_role, revoke_role("root", "root"));
    assert_eq!(error(revoked), known(InvalidAuthManagement));
    let delete = pb::AuthRoleDeleteRequest { role: "root".into() };
    assert_eq!(
        error(call!(root, role_delete, delete)),
        known(InvalidAuthManagement)
    );

    call!(root, auth_disable, pb::AuthDisableRequest {}).unwrap();
    assert!(!status().await.unwrap().into_inner().enabled);
    client.handle().await.put("k", "v").await.unwrap();
    root.handle().await.put("k", "v").await.unwrap();
    db.shutdown().await.unwrap();
}

/// Only root may manage users and roles. Every user may read itself and its roles.
#[tokio::test]
async fn a_user_manages_nothing() {
    let (_db, client) = open().await;
    let root = enable(&client).await;
    call!(root, user_add, user_named("joe")).unwrap();
    for role in ["r", "other"] {
        call!(root, role_add, add_role_named(role)).unwrap();
    }
    call!(root, user_grant_role, grant_role("joe", "r")).unwrap();
    let joe = client.log_in("joe", "joe password").await.unwrap();
    assert_eq!(call!(joe, user_get, get_user("joe")).unwrap().roles, ["r"]);
    call!(joe, role_get, pb::AuthRoleGetRequest { role: "r".into() }).unwrap();
    let name = || "joe".to_owned();
    let change = pb::AuthUserChangePasswordRequest {
        name: name(),
        password: "new".into(),
        ..Default::default()
    };
    let refused = [
        error(call!(joe, auth_enable, pb::AuthEnableRequest {})),
        error(call!(joe, auth_disable, pb::AuthDisableRequest {})),
        error(call!(joe, user_add, user_named(""))),
        error(call!(joe, user_get, get_user("root"))),
        error(call!(joe, user_get, get_user("unknown"))),
        error(call!(joe, user_get, get_user("a b"))),
        error(call!(joe, user_list, pb::AuthUserListRequest {})),
        error(call!(
            joe,
            user_delete,
            pb::AuthUserDeleteRequest { name: name() }
        )),
        error(call!(joe, user_change_password, change)),
        error(call!(joe, user_grant_role, grant_role("joe", "root"))),
        error(call!(joe, user_revoke_role, revoke_role("joe", "r"))),
        error(call!(joe, role_add, add_role_named("mine"))),
        error(call!(
            joe,
            role_get,
            pb::AuthRoleGetRequest { role: "other".into() }
        )),
        error(call!(
            joe,
            role_get,
            pb::AuthRoleGetRequest { role: "none".into() }
        )),
        error(call!(
            joe,
            role_get,
            pb::AuthRoleGetRequest { role: "a b".into() }
        )),
        error(call!(joe, role_list, pb::AuthRoleListRequest {})),
        error(call!(
            joe,
            role_delete,
            pb::AuthRoleDeleteRequest { role: "r".into() }
        )),
        error(call!(
            joe,
            role_grant_permission,
            grant("r", Type::Readwrite, "a", "")
        )),
        error(call!(joe, role_revoke_permission, revoke("r", "a", ""))),
    ];
    for (place, refused) in refused.into_iter().enumerate() {
        assert_eq!(refused, known(EtcdError::PermissionDenied), "{place}");
    }
}

/// The requests and answers of etcd for a user with WRITE on [b, d) and READWRITE on [d, f).
#[tokio::test]
async fn rights_end_exactly_at_the_edges_of_a_range() {
    let (_db, client) = open().await;
    let root = enable(&client).await;
    call!(root, user_add, user_named("joe")).unwrap();
    call!(root, role_add, add_role_named("r")).unwrap();
    call!(root, role_grant_permission, grant("r", Type::Write, "b", "d")).unwrap();
    call!(root, role_grant_permission, grant("r", Type::Readwrite, "d", "f")).unwrap();
    call!(root, user_grant_role, grant_role("joe", "r")).unwrap();
    let joe = client.log_in("joe", "joe password").await.unwrap().handle().await;
    for (key, may_write, may_read) in [
        ("a\u{7f}", false, false),
        ("b", true, false),
        ("c~", true, false),
        ("d", true, true),
        ("e~", true, true),
        ("f", false, false),
    ] {
        let written = joe.put(key, "v").await.map(drop);
        assert_eq!(written.is_ok(), may_write, "{key}");
        let read = joe.get(key).await.map(drop);
        assert_eq!(read.is_ok(), may_read, "{key}");
        for refused in [written.err(), read.err()].into_iter().flatten() {
            assert_eq!(refused.kind(), ErrorKind::Forbidden);
        }
    }
    let delete = |end: &'static str| joe.txn().then(between("b", end).delete());
    assert_eq!(
        delete("f\0").await.map(drop).unwrap_err().kind(),
        ErrorKind::Forbidden
    );
    delete("f").await.unwrap();
    assert!(root.handle().await.get("d").await.unwrap().data.is_none());
}

#[tokio::test]
async fn a_login_ends_with_its_user_and_its_password() {
    let (_db, client) = open().await;
    let root = enable(&client).await;
    for name in ["joe", "ann"] {
        call!(root, user_add, user_named(name)).unwrap();
    }
    let cert = pb::AuthUserAddRequest {
        options: Some(UserAddOptions { no_password: true }),
        ..user_named("cert")
    };
    call!(root, user_add, cert).unwrap();
    assert_eq!(
        error(client.log_in("cert", "cert password").await.map(drop)),
        known(EtcdError::AuthFailed)
    );
    let joe = client.log_in("joe", "joe password").await.unwrap();
    let ann = client.log_in("ann", "ann password").await.unwrap();
    let (open, of_ann) = (joe.handle().await, ann.handle().await);
    assert!(open.whoami().await.unwrap().principal.contains("joe"));
    call!(
        root,
        user_delete,
        pb::AuthUserDeleteRequest { name: "joe".into() }
    )
    .unwrap();
    assert_eq!(
        error(joe.caller("/etcdserverpb.KV/Range").await),
        known(EtcdError::InvalidAuthToken)
    );
    assert_eq!(
        open.whoami().await.unwrap_err().kind(),
        ErrorKind::Unauthorized,
        "an open stream ends, too"
    );
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "new".into(),
        ..Default::default()
    };
    call!(root, user_change_password, change).unwrap();
    assert_eq!(
        error(ann.caller("/etcdserverpb.KV/Range").await),
        known(EtcdError::InvalidAuthToken)
    );
    assert_eq!(of_ann.whoami().await.unwrap_err().kind(), ErrorKind::Unauthorized);
    assert_eq!(
        error(client.log_in("ann", "ann password").await.map(drop)),
        known(EtcdError::AuthFailed)
    );
    client.log_in("ann", "new").await.unwrap();
}

#[tokio::test]
async fn every_node_accepts_a_login_until_it_expires() {
    let cluster = Cluster::start(3).await.unwrap();
    let clients: Vec<Client> = (0..3).map(|number| Client::of(cluster.node(number))).collect();
    enable(&clients[0]).await;
    for client in &clients {
        let root = client.log_in("root", ROOT_PASSWORD).await.unwrap();
        let token = root.token.unwrap();
        for other in &clients {
            other.with(&token).caller("/etcdserverpb.KV/Range").await.unwrap();
        }
        // The same token over HTTP.
        cluster.node(0).as_principal(&token).put("k", "v").await.unwrap();
        let open = client.with(&token).handle().await;
        cluster
            .advance(concord_kv::limits::ETCD_TOKEN_TTL + Duration::from_secs(1))
            .await
            .unwrap();
        for other in &clients {
            let refused = other.with(&token).caller("/etcdserverpb.KV/Range").await;
            assert_eq!(error(refused), known(EtcdError::InvalidAuthToken));
        }
        open.put("k", "a stream goes on").await.unwrap();
    }
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_login_that_is_used_stays_valid_on_every_node() {
    let cluster = Cluster::start(2).await.unwrap();
    let (used, other) = (Client::of(cluster.node(0)), Client::of(cluster.node(1)));
    let token = enable(&used).await.token.unwrap();
    let (used, ttl) = (used.with(&token), concord_kv::limits::ETCD_TOKEN_TTL);
    // This node caches the first end of the login.
    other.with(&token).handle().await;
    let login = Caller::showing(&token);
    for _ in 0..3 {
        cluster.advance(ttl * 2 / 3).await.unwrap();
        let mut views = cluster.node(0).service().node().views();
        let records = |views: &concord_raft::Views<_>| {
            let view: &concord_core::ReadView = &views.load().view;
            view.policy_list(b"l", None, 10)
        };
        let before = records(&views);
        used.handle().await;
        while records(&views) == before {
            assert!(tokio::time::timeout(ttl / 10, views.changed()).await.unwrap());
        }
    }
    cluster.node(1).on_behalf_of(login).put("k", "v").await.unwrap();
    cluster.advance(ttl + Duration::from_secs(1)).await.unwrap();
    let refused = used.caller("/etcdserverpb.KV/Range").await;
    assert_eq!(error(refused), known(EtcdError::InvalidAuthToken));
    cluster.stop().await.unwrap();
}

#[test]
fn a_rejected_login_can_be_repeated() {
    for kind in [ErrorKind::Overloaded, ErrorKind::RateLimited, ErrorKind::Timeout] {
        assert_eq!(
            login_refused(&Error::new(kind, "busy")).code(),
            Code::Unavailable,
            "{kind:?}"
        );
    }
}

#[tokio::test]
async fn a_secret_stands_for_its_user() {
    let (db, client) = open().await;
    let root = enable(&client).await;
    call!(root, user_add, user_named("joe")).unwrap();
    for (name, expected) in [
        ("joe", None),
        ("root", Some(known(EtcdError::InvalidAuthManagement))),
    ] {
        let name = db
            .rotate_token(name, Duration::ZERO)
            .await
            .unwrap()
            .secret
            .expose()
            .to_owned();
        let root = client.log_in("root", ROOT_PASSWORD).await.unwrap();
        let answer = call!(root, user_delete, pb::AuthUserDeleteRequest { name });
        assert_eq!(answer.is_err().then(|| error(answer)), expected);
    }
    assert_eq!(db.users().await.unwrap().len(), 1);
}

/// Without a token nothing is written after `auth enable`, through any node, and watches end.
#[tokio::test]
async fn no_node_serves_callers_without_a_token_after_auth_enable() {
    let cluster = Cluster::start(3).await.unwrap();
    let anonymous: Vec<Concord> = (0..3)
        .map(|number| cluster.node(number).on_behalf_of(Caller::Anonymous))
        .collect();
    anonymous[0].put("k", "v").await.unwrap();
    let mut watches = Vec::new();
    for handle in &anonymous {
        watches.push(handle.watch().key("k").await.unwrap());
    }
    let root = enable(&Client::of(cluster.node(0))).await;
    for handle in &anonymous {
        let refused = handle.put("k", "late").await.map(drop).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Unauthorized);
        assert_eq!(
            handle.get("k").strong().await.map(drop).unwrap_err().kind(),
            ErrorKind::Unauthorized
        );
    }
    for mut watch in watches {
        let refused = watch.next().await.unwrap().unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Unauthorized);
    }
    assert_eq!(
        cluster.node(0).get("k").await.unwrap().as_ref().unwrap().text(),
        Some("v")
    );
    call!(root, auth_disable, pb::AuthDisableRequest {}).unwrap();
    anonymous[0].put("k", "again").await.unwrap();
    cluster.stop().await.unwrap();
}

/// Clients such as Patroni list the members before they log in, and later with a token that may have expired.
#[tokio::test]
async fn without_a_valid_token_the_list_of_members_shows_one_node() {
    let cluster = Cluster::start(3).await.unwrap();
    let client = Client::of(cluster.node(0));
    let root = enable(&client).await;
    let own = cluster.node(0).node_id().get();
    let mut config = client.node.config().clone();
    config.members_public = true;
    let public = client.node.clone().with_config(&config);
    for (node, token, is_known) in [
        (&client.node, None, false),
        (&client.node, Some("x"), false),
        (&client.node, root.token.as_deref(), true),
        (&public, None, true),
    ] {
        let services = crate::cluster::add(Routes::default(), node);
        let services = crate::authenticate::add(services.into_axum_router(), node);
        let mut request = axum::http::Request::post("http://etcd/etcdserverpb.Cluster/MemberList")
            .header("content-type", "application/grpc");
        if let Some(token) = token {
            request = request.header("token", token);
        }
        // An empty message, with its gRPC frame: not compressed, 0 bytes.
        let request = request.body(Body::from([0; 5].as_slice())).unwrap();
        let answer = services.oneshot(request).await.unwrap();
        let answer = to_bytes(answer.into_body(), 4_096).await.unwrap();
        let listed = pb::MemberListResponse::decode(answer.slice(5..)).unwrap();
        let ids: Vec<u64> = listed.members.iter().map(|member| member.id).collect();
        assert!(ids.contains(&own));
        assert_eq!(ids.len(), if is_known { 3 } else { 1 }, "{token:?}");
    }
    let refused = client.caller("/etcdserverpb.Cluster/MemberAdd").await;
    assert_eq!(error(refused), known(EtcdError::UserEmpty));
    cluster.stop().await.unwrap();
}

/// Clients open their watches again with a token that may have expired. They log in again if the watch is canceled, and give
/// up if the stream fails.
#[tokio::test]
async fn without_a_valid_token_a_watch_is_canceled_with_the_reason() {
    let cluster = Cluster::start(1).await.unwrap();
    let client = Client::of(cluster.node(0));
    enable(&client).await;
    let services = crate::watch::add(Routes::default(), &client.node);
    let services = crate::authenticate::add(services.into_axum_router(), &client.node);
    let create = pb::WatchCreateRequest {
        key: "k".into(),
        ..pb::WatchCreateRequest::default()
    };
    let message = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    };
    let message = message.encode_to_vec();
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    let framed = [&[0][..], &length, &message].concat();
    for token in [None, Some("x")] {
        let mut request = axum::http::Request::post("http://etcd/etcdserverpb.Watch/Watch")
            .header("content-type", "application/grpc");
        if let Some(token) = token {
            request = request.header("token", token);
        }
        let request = request.body(Body::from(framed.clone())).unwrap();
        let answer = services.clone().oneshot(request).await.unwrap();
        let answer = to_bytes(answer.into_body(), 4_096).await.unwrap();
        let canceled = pb::WatchResponse::decode(answer.slice(5..)).unwrap();
        assert!(canceled.created && canceled.canceled, "{token:?}");
        assert!(
            canceled.cancel_reason.ends_with("etcdserver: invalid auth token"),
            "{canceled:?}"
        );
    }
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_node_that_requires_tokens_keeps_doing_so() {
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    let client = Client::of(&db);
    let secret = db.root_token().await.unwrap();
    assert_eq!(
        error(client.caller("/etcdserverpb.KV/Range").await),
        known(EtcdError::UserEmpty)
    );
    let root = client.with(secret.expose());
    call!(root, auth_enable, pb::AuthEnableRequest {}).unwrap();
    let (code, text) = error(call!(root, auth_disable, pb::AuthDisableRequest {}));
    assert_eq!(code, Code::FailedPrecondition);
    assert!(text.contains("auth.mode"), "{text}");
    let change = pb::AuthUserChangePasswordRequest {
        name: "root".into(),
        password: ROOT_PASSWORD.into(),
        ..Default::default()
    };
    call!(root, user_change_password, change).unwrap();
    client
        .log_in("root", ROOT_PASSWORD)
        .await
        .unwrap()
        .handle()
        .await
        .put("k", "v")
        .await
        .unwrap();
}
