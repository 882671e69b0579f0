//! No node is open by accident: what `auth.mode` means alone, and beside the mode of another member.

use std::path::Path;

use concord_kv::backup::RestoreOptions;
use concord_kv::backup::RestoredPolicy;
use concord_kv::config::{AuthMode, ConfigErrorKind, RootToken, TlsSettings};
use concord_kv::{Concord, Config, PeerConfig, Secret};
use concord_server::{EtcdConfig, HttpConfig};

use crate::api_suite::cluster::{ROOT, secret, with_http};
use crate::api_suite::patience::{PATIENCE, eventually};
use crate::api_suite::wire::send;

const MODES: [AuthMode; 3] = [AuthMode::Unset, AuthMode::On, AuthMode::Off];

async fn start(dir: &Path, mode: AuthMode, member: Option<&Concord>) -> Concord {
    let mut peers = PeerConfig::new("127.0.0.1:0", secret());
    if let Some(member) = member {
        // The first node keeps its quorum alone, so both can return at new addresses.
        peers = peers.join(member.peer_address().unwrap());
        peers.replica = true;
    }
    let mut config = Config::at(dir).peers(peers).request_timeout(PATIENCE);
    config.auth = mode;
    if mode == AuthMode::On {
        config = config.root_token(RootToken::Given(Secret::new(ROOT)));
    }
    let node = Concord::open(with_http(config).etcd("127.0.0.1:0"))
        .await
        .unwrap();
    node.wait_until_ready(PATIENCE).await.unwrap();
    node
}

async fn etcd(node: &Concord, path: &str, token: Option<&str>, body: &str) -> u16 {
    let url = format!("http://{}", node.etcd_address().unwrap());
    let mut headers = "content-type: application/json".to_owned();
    headers.extend(token.map(|token| format!("\r\nauthorization: {token}")));
    send(&url, "POST", path, &headers, body.as_bytes()).await.status
}

/// Checks which nodes give a key to a client without a token, on both ports.
async fn assert_open(nodes: &[Concord; 2], are_open: [bool; 2], case: &str) {
    for (node, is_open) in nodes.iter().zip(are_open) {
        // The node has then applied all that was acknowledged.
        assert!(node.get("k").await.unwrap().is_some());
        let url = format!("http://{}", node.http_address().unwrap());
        let status = send(&url, "GET", "/api/v1/kv/k", "", b"").await.status;
        assert_eq!(status, if is_open { 200 } else { 401 }, "{case}");
        let status = etcd(node, "/v3/kv/range", None, r#"{"key":"aw=="}"#).await;
        assert_eq!(status == 200, is_open, "{case}: {status}");
    }
}

pub(super) fn is_protected(node: &Concord) -> bool {
    let latest = node.service().node().published();
    latest
        .view
        .policy_get(concord_core::policy::PROTECTED_KEY)
        .is_some()
}

/// Returns the file of a backup that has an administrator, but requires no tokens.
async fn open_backup(dir: &Path) -> std::path::PathBuf {
    let db = Concord::open(Config::at(dir)).await.unwrap();
    db.put("k", "restored").await.unwrap();
    db.create_token().name("root").role("admin").await.unwrap();
    let name = db.backups().create().await.unwrap().name;
    db.shutdown().await.unwrap();
    dir.join("backups").join(name)
}

async fn cross(modes: [AuthMode; 2], backup: &Path) {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let both = async |modes: [AuthMode; 2]| {
        let first = start(dirs[0].path(), modes[0], None).await;
        let second = start(dirs[1].path(), modes[1], Some(&first)).await;
        [first, second]
    };
    let restart = async |nodes: [Concord; 2], modes| {
        for node in nodes.iter().rev() {
            node.shutdown().await.unwrap();
        }
        both(modes).await
    };
    let restore = async |node: &Concord| {
        let options = RestoreOptions {
            policy: RestoredPolicy::Backup,
            other_cluster: true,
        };
        node.backups().restore_file(backup, options).await.unwrap();
    };
    let has_on = modes.contains(&AuthMode::On);
    let by_mode = modes.map(|mode| mode == AuthMode::Off || !has_on);
    let case = |step: &str| format!("{modes:?} after {step}");

    let nodes = both(modes).await;
    nodes[0].put("k", "v").await.unwrap();
    eventually("the record", async || {
        (is_protected(&nodes[0]) == has_on).then_some(())
    })
    .await;
    assert_open(&nodes, by_mode, &case("the join")).await;
    restore(&nodes[0]).await;
    assert_open(&nodes, by_mode, &case("a restore")).await;

    let nodes = restart(nodes, [AuthMode::Unset; 2]).await;
    assert_open(&nodes, [!has_on; 2], &case("a restart without modes")).await;
    let token = nodes[0].create_token().role("admin").await.unwrap().secret;
    let disabled = etcd(&nodes[0], "/v3/auth/disable", Some(token.expose()), "{}").await;
    assert_eq!(disabled == 200, !has_on, "{}", case("auth disable"));
    let nodes = restart(nodes, [AuthMode::Off; 2]).await;
    assert_open(&nodes, [true; 2], &case("a restart with off")).await;

    let nodes = restart(nodes, modes).await;
    assert_open(&nodes, by_mode, &case("a restart")).await;
    assert_eq!(
        etcd(&nodes[0], "/v3/auth/enable", Some(token.expose()), "{}").await,
        200
    );
    assert_open(&nodes, [false; 2], &case("auth enable")).await;
    restore(&nodes[0]).await;
    assert_open(&nodes, [false; 2], &case("auth enable and a restore")).await;
    for node in nodes.iter().rev() {
        node.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_stated_off_opens_a_protected_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let backup = open_backup(dir.path()).await;
    for first in MODES {
        futures::future::join_all(MODES.map(|second| cross([first, second], &backup))).await;
    }
}

fn refusal(config: Config) -> Option<String> {
    let error = config.validate().err()?;
    assert_eq!(error.kind(), ConfigErrorKind::Missing, "{error}");
    Some(error.to_string())
}

#[test]
fn a_listener_for_other_machines_needs_a_choice() {
    let server = || concord_server::Config::at("data");
    let with_ca = |ca: Option<&str>| {
        let (certificate, key, ca) = ("node.pem".into(), "node.key".into(), ca.map(Into::into));
        server().http_config(HttpConfig::new("0.0.0.0:0").tls(TlsSettings { certificate, key, ca }))
    };
    let mut by_url = EtcdConfig::new("127.0.0.1:0");
    by_url.listen_urls = vec!["http://127.0.0.1:0".to_owned(), "http://0.0.0.0:0".to_owned()];
    for config in [
        server().http("0.0.0.0:0"),
        server().http("[::]:0"),
        with_ca(None),
        server().etcd("0.0.0.0:0"),
        server().etcd_config(by_url),
    ] {
        let config = Config::from(config);
        let text = refusal(config.clone()).unwrap();
        for choice in ["\"on\"", "\"prod\"", "http.tls.client_ca", "\"off\""] {
            assert!(text.contains(choice), "{text}");
        }
        assert_eq!(refusal(config.clone().with_auth()), None);
        assert_eq!(refusal(config.without_auth()), None);
    }
    let metrics = server().http("localhost:0").metrics("0.0.0.0:0");
    assert_eq!(refusal(metrics.into()), None);
    assert_eq!(refusal(with_ca(Some("ca.pem")).into()), None);
}

#[test]
fn a_root_token_needs_a_mode() {
    for token in [
        RootToken::Given(Secret::new(ROOT)),
        RootToken::File("root.token".into()),
    ] {
        let mut config = Config::at("data").root_token(token);
        assert!(refusal(config.clone()).unwrap().contains("auth.mode"));
        assert_eq!(refusal(config.clone().with_auth()), None);
        assert_eq!(refusal(config.clone().without_auth()), None);
        config.recover_root = true;
        assert_eq!(refusal(config), None);
    }
}

#[test]
fn peers_of_a_protected_node_need_a_secret() {
    let mut peers = PeerConfig::new("127.0.0.1:0", secret());
    peers.secret = None;
    let config = Config::at("data").peers(peers.clone());
    assert_eq!(refusal(config.clone()), None);
    assert!(
        refusal(config.with_auth())
            .unwrap()
            .contains("peers.secret_required")
    );
    peers.secret_required = false;
    assert_eq!(refusal(Config::at("data").peers(peers).with_auth()), None);
}
