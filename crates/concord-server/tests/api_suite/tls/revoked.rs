//! Revoked certificates on the open connections of clients and peers.

use super::*;
use crate::api_suite::certificates::INTERMEDIATE;

const SERIAL: u64 = 7;

#[tokio::test]
async fn a_revocation_ends_the_watches_of_http_and_etcd() {
    let root = Authority::new();
    let authority = root.intermediate();
    let list = root.path("list.der");
    let holder = Holder {
        serial: Some(SERIAL),
        ..Holder::default()
    };
    let alice = authority.write("alice", &holder);
    let bob = root.write("bob", &Holder::default());
    for (issuer, serial) in [(&authority, SERIAL), (&root, INTERMEDIATE)] {
        root.revoke(&[], &list);
        let mut http = HttpConfig::new("127.0.0.1:0").tls(server(&root).ca(authority.path("ca.pem")));
        http.tls_rules.revocations = Some(list.clone());
        let mut etcd = EtcdConfig::new("127.0.0.1:0");
        etcd.http = http.clone();
        let mut config = Config::temporary();
        config.tls_reload_interval = Duration::from_millis(100);
        let config = concord_server::Config::from(config)
            .http_config(http)
            .etcd_config(etcd);
        let concord = Concord::open(config).await.unwrap();
        concord.wait_until_ready(PATIENCE).await.unwrap();
        let http = format!(
            "https://localhost:{}/api/v1/watch",
            concord.http_address().unwrap().port()
        );
        let etcd = format!(
            "https://localhost:{}/v3/watch",
            concord.etcd_address().unwrap().port()
        );
        let watches = |holder: &TlsSettings| {
            let client = client(&root, Some(holder));
            let body = r#"{"create_request":{"key":"aw=="}}"#;
            [client.get(&http).send(), client.post(&etcd).body(body).send()]
        };
        let revoked = futures::future::try_join_all(watches(&alice)).await.unwrap();
        let others = futures::future::try_join_all(watches(&bob)).await.unwrap();

        issuer.revoke(&[serial], &list);
        for watch in revoked {
            assert_eq!(watch.status(), StatusCode::OK);
            let ended = tokio::time::timeout(PATIENCE, watch.text()).await;
            assert!(ended.expect("the connection is closed").is_err());
        }
        for again in watches(&alice) {
            assert!(again.await.is_err());
        }
        concord.put("k", "v").await.unwrap();
        for mut watch in others {
            let mut text = String::new();
            while !text.contains("mod_revision") {
                text += &String::from_utf8_lossy(&watch.chunk().await.unwrap().unwrap());
            }
        }
        concord.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoked_leader_gets_no_new_data_and_cannot_write() {
    let authority = Authority::new();
    let list = authority.path("list.der");
    authority.revoke(&[], &list);
    let mut nodes: Vec<Concord> = Vec::new();
    for id in 1..=3 {
        let holder = Holder {
            serial: Some(id),
            ..Holder::node(id)
        };
        let mut peers = PeerConfig::new("127.0.0.1:0", secret());
        peers.tls = Some(authority.write(&format!("node-{id}"), &holder));
        if let Some(first) = nodes.first() {
            peers = peers.join(first.peer_address().unwrap());
            peers.tls_rules.revocations = Some(list.clone());
        }
        let mut config = Config::at(authority.path(&format!("data-{id}")))
            .node_id(id)
            .peers(peers);
        config.tls_reload_interval = Duration::from_millis(100);
        nodes.push(Concord::open(config).await.unwrap());
    }
    eventually("all three vote", async || {
        let voters = |node: &Concord| {
            node.status()
                .unwrap()
                .members
                .iter()
                .filter(|member| member.voter)
                .count()
        };
        nodes.iter().all(|node| voters(node) == 3).then_some(())
    })
    .await;

    authority.revoke(&[1], &list);
    eventually("the others have a new leader", async || {
        let leader = nodes[1].status().unwrap().leader?;
        (leader.get() != 1).then_some(())
    })
    .await;
    nodes[1].put("k", "new").await.unwrap();
    let refused = nodes[0].put("k", "revoked").timeout(Duration::from_secs(1)).await;
    assert!(refused.is_err(), "{refused:?}");
    assert!(nodes[0].get("k").eventual().await.unwrap().is_none());
    assert_eq!(
        nodes[2].get("k").await.unwrap().as_ref().unwrap().text(),
        Some("new")
    );
    futures::future::join_all(nodes.iter().map(Concord::shutdown)).await;
}

#[tokio::test]
async fn an_oversized_list_stops_the_start_with_the_name_of_its_setting() {
    let authority = Authority::new();
    let list = authority.path("list.der");
    std::fs::File::create(&list)
        .unwrap()
        .set_len((16 << 20) + 1)
        .unwrap();
    let files = authority.write("node", &Holder::node(1));
    let mut http = HttpConfig::new("127.0.0.1:0").tls(files.clone());
    http.tls_rules.revocations = Some(list.clone());
    let mut peers = PeerConfig::new("127.0.0.1:0", secret());
    peers.tls = Some(files);
    peers.tls_rules.revocations = Some(list);
    let config = || Config::at(authority.path("data")).node_id(1);
    for (config, setting) in [
        (
            concord_server::Config::from(config()).http_config(http),
            "http.tls.revocations",
        ),
        (config().peers(peers).into(), "peers.tls.revocations"),
    ] {
        let error = Concord::open(config).await.unwrap_err().to_string();
        assert!(error.contains(setting) && error.contains("16 MiB"), "{error}");
    }
}
