//! Members and maintenance in a cluster, with the client of another project.

use std::time::Duration;

use concord_etcd::Etcd;
use concord_kv::testing::Cluster;
use concord_kv::{Concord, Config, PeerConfig, Secret};
use etcd_client::{Client, MemberAddOptions};

/// How long a state may take that no event announces.
const PATIENCE: Duration = Duration::from_secs(30);

fn url(node: &Concord) -> String {
    let address = node
        .running()
        .interface_address("etcd")
        .expect("the interface runs");
    format!("http://{address}")
}

async fn client(node: &Concord) -> Client {
    Client::connect([url(node)], None)
        .await
        .expect("the node accepts clients")
}

/// Returns the URLs for clients of all members, as this node lists them.
async fn endpoints(client: &mut Client) -> Vec<String> {
    let listed = client.member_list().await.unwrap();
    let mut urls: Vec<String> = listed
        .members()
        .iter()
        .flat_map(|member| member.client_urls().to_vec())
        .collect();
    urls.sort();
    urls
}

async fn wait_for_endpoints(client: &mut Client, mut expected: Vec<String>) {
    expected.sort();
    let wait = async {
        while endpoints(client).await != expected {
            // tidy-allow(sleep): polls, because members ask each other for their URLs from time to time.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(PATIENCE, wait).await;
    assert!(waited.is_ok(), "{:?}, not {expected:?}", endpoints(client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_find_all_members() {
    let shape = |config: Config| config.interface(Etcd::at("127.0.0.1:0"));
    let mut cluster = Cluster::start_with(3, shape).await.unwrap();
    let urls: Vec<String> = (0..3).map(|number| url(cluster.node(number))).collect();
    let mut client = client(cluster.node(0)).await;
    wait_for_endpoints(&mut client, urls.clone()).await;

    cluster.node(0).put("key", "value").await.unwrap();
    let revision = cluster.node(0).revision();
    let mut hashes = Vec::new();
    for number in 0..3 {
        let node = cluster.node(number);
        // A strong read has the write, and all before it.
        node.get("key").strong().await.unwrap();
        let mut client = Client::connect([url(node)], None).await.unwrap();
        let hash = client.hash_kv(revision.get().try_into().unwrap()).await.unwrap();
        hashes.push(hash.hash());
    }
    assert_eq!(hashes, [hashes[0]; 3]);

    cluster.kill(2).await.unwrap();
    wait_for_endpoints(&mut client, urls).await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_node_is_added_promoted_and_removed() {
    let shape = |config: Config| config.interface(Etcd::at("127.0.0.1:0"));
    let cluster = Cluster::start_with(1, shape).await.unwrap();
    let mut client = client(cluster.node(0)).await;
    let peers = PeerConfig::new("127.0.0.1:0", Secret::new("a secret of tests in one process")).wait();
    let waiting = Concord::open(shape(Config::temporary()).peers(peers))
        .await
        .unwrap();
    let id = waiting.node_id().get();
    let peer_url = format!("http://{}", waiting.peer_address().unwrap());

    let options = MemberAddOptions::new().with_is_learner();
    let added = client
        .member_add([peer_url.clone()], Some(options))
        .await
        .unwrap();
    let member = added.member().unwrap();
    assert_eq!((member.id(), member.is_learner()), (id, true));
    assert_eq!(member.peer_urls(), [peer_url.clone()]);
    let again = client.member_add([peer_url], None).await.unwrap_err().to_string();
    assert!(again.contains("etcdserver: Peer URLs already exists"), "{again}");

    let promote = async {
        // As kubeadm does, which repeats the request until the learner is in sync.
        while let Err(error) = client.member_promote(id).await {
            let text = error.to_string();
            assert!(text.contains("in sync with leader"), "{text}");
        }
    };
    tokio::time::timeout(PATIENCE, promote).await.unwrap();
    client.move_leader(id).await.unwrap();
    assert_eq!(client.status().await.unwrap().leader(), id);
    client.member_remove(id).await.unwrap();
    let left = client.member_list().await.unwrap();
    let left: Vec<u64> = left.members().iter().map(etcd_client::Member::id).collect();
    assert_eq!(left, [cluster.node(0).node_id().get()]);
    // It was removed, so its shutdown reports that.
    let _ = waiting.shutdown().await;
    cluster.stop().await.unwrap();
}
