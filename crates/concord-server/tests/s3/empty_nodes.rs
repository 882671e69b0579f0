//! A node without data starts beside the backups in a folder or a bucket, and serves no empty store in their place.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_kv::{Concord, Config, PeerConfig, Secret};
use tempfile::TempDir;

use crate::process::{PATIENCE, eventually, free_address};
use crate::s3::server::{Fault, Server};
use crate::s3::{URL, bucket, keys};

/// What a location has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    Nothing,
    BackupOfEmptyStore,
    Backup,
    Archive,
}

/// Each content, and whether nodes may form a cluster beside it by default.
const CASES: [(Content, bool); 4] = [
    (Content::Nothing, true),
    (Content::BackupOfEmptyStore, true),
    (Content::Backup, false),
    (Content::Archive, false),
];

enum Location {
    Folder(TempDir),
    Bucket(Server),
}

impl Location {
    async fn both() -> [Self; 2] {
        let server = Server::start().await;
        [Self::Folder(TempDir::new().unwrap()), Self::Bucket(server)]
    }

    /// Returns the settings of a node with an empty data directory.
    fn config(&self, content: Content) -> Config {
        let mut config = Config::temporary();
        config.log.segment_bytes = 1 << 20;
        config.backup.continuous = content == Content::Archive;
        match self {
            Self::Folder(parent) => config.backup.dir = Some(parent.path().join("backups")),
            Self::Bucket(server) => config.backup.s3 = Some(bucket(server, URL, keys())),
        }
        config
    }

    /// Returns the same for one of the nodes at these addresses.
    fn config_of(&self, content: Content, seeds: &[String], number: usize) -> Config {
        let peers = PeerConfig::new(seeds.get(number).unwrap(), Secret::new("a secret of this test"));
        let mut config = self.config(content).peers(peers.seeds(seeds.to_vec()));
        config.node_id = Some(NodeId::new(number as u64 + 1));
        config
    }

    async fn start_three(&self, content: Content, seeds: &[String]) -> Vec<Concord> {
        let mut nodes = Vec::new();
        for number in 0..3 {
            nodes.push(
                Concord::open(self.config_of(content, seeds, number))
                    .await
                    .unwrap(),
            );
        }
        nodes
    }

    /// Leaves the content of a store whose data directory is then lost.
    async fn fill(&self, content: Content) {
        let db = Concord::open(self.config(content)).await.unwrap();
        write(&db, content).await;
        db.shutdown().await.unwrap();
    }
}

async fn write(db: &Concord, content: Content) {
    db.wait_until_ready(PATIENCE).await.unwrap();
    if content == Content::BackupOfEmptyStore {
        db.backups().create().await.unwrap();
    }
    let revision = db.put("k", "v").await.unwrap().revision;
    if content == Content::Backup {
        db.backups().create().await.unwrap();
    }
    if content == Content::Archive {
        db.archived(revision).await.unwrap();
    }
}

fn three_addresses() -> [String; 3] {
    [(); 3].map(|()| free_address().to_string())
}

async fn stop(nodes: Vec<Concord>) {
    for node in nodes {
        node.shutdown().await.unwrap();
    }
}

#[track_caller]
fn assert_names(reason: &str, cause: &str) {
    for part in [
        cause,
        "concord backup restore",
        "another backup location",
        "cluster.allow_new",
    ] {
        assert!(reason.contains(part), "{reason}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_alone_begins_empty_beside_data_only_if_it_is_told_to() {
    for (content, may_form) in CASES {
        for location in Location::both().await {
            location.fill(content).await;
            let mut config = location.config(content);
            if !may_form {
                let refused = Concord::open(location.config(content)).await.unwrap_err();
                assert_names(&refused.to_string(), "has data up to revision 2");
                config.allow_new_cluster = Some(true);
            }
            let db = Concord::open(config).await.unwrap();
            assert!(db.get("k").await.unwrap().data.is_none(), "{content:?}");
            db.shutdown().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_node_does_not_blame_the_token() {
    let location = Location::Folder(TempDir::new().unwrap());
    location.fill(Content::Backup).await;
    let config = location.config_of(Content::Backup, &three_addresses(), 0);
    let node = Concord::open(config.with_auth()).await.unwrap();
    let client = node.as_principal("sk_concord_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA");
    let checked = node
        .service()
        .authenticate(client.caller(), Duration::from_millis(50));
    let error = checked.await.unwrap_err();
    assert!(error.message().contains("belongs to no cluster yet"), "{error}");
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_form_no_cluster_beside_data() {
    for (content, may_form) in CASES {
        for location in Location::both().await {
            location.fill(content).await;
            let nodes = location.start_three(content, &three_addresses()).await;
            if may_form {
                write(&nodes[0], Content::Nothing).await;
            } else {
                let names_data = async || {
                    let mut reasons = nodes.iter().filter_map(|node| node.readiness().reason());
                    reasons.find(|reason| reason.contains("has data up to"))
                };
                assert_names(
                    &eventually("a node says why it waits", names_data).await,
                    "revision 2",
                );
                assert!(
                    nodes
                        .iter()
                        .all(|node| node.status().unwrap().cluster_id.is_none())
                );
            }
            stop(nodes).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_replaces_a_member_beside_the_data_of_its_cluster() {
    for content in [Content::Nothing, Content::Backup, Content::Archive] {
        for location in Location::both().await {
            let seeds = three_addresses();
            let mut nodes = location.start_three(content, &seeds).await;
            write(&nodes[0], content).await;
            nodes.pop().unwrap().shutdown().await.unwrap();
            let new = Concord::open(location.config_of(content, &seeds, 2))
                .await
                .unwrap();
            eventually("it has the data", async || new.get("k").await.ok()?.data).await;
            nodes.push(new);
            stop(nodes).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_location_that_gives_an_error_is_not_empty() {
    for location in Location::both().await {
        match &location {
            Location::Folder(parent) => std::fs::write(parent.path().join("backups"), "a file").unwrap(),
            Location::Bucket(server) => server.fail(Fault::Deny("list-type")),
        }
        let refused = Concord::open(location.config(Content::Nothing))
            .await
            .unwrap_err();
        assert_names(&refused.to_string(), "cannot check");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_location_without_a_cluster_record_is_not_empty_if_it_has_backups() {
    for location in Location::both().await {
        location.fill(Content::Backup).await;
        let mut config = location.config(Content::Backup);
        config.from_archive = true;
        let db = Concord::open(config).await.unwrap();
        let names_data = async || {
            db.readiness()
                .reason()
                .filter(|reason| reason.contains("has data up to"))
        };
        assert_names(
            &eventually("the node says why it waits", names_data).await,
            "revision 2",
        );
        assert_eq!(db.status().unwrap().cluster_id, None);
        db.shutdown().await.unwrap();
    }
}
