//! Huge pages, which a node uses only with much data.

use std::fs::{self, File};

use crate::process::{Cluster, Node, ready};

/// Returns whether the system may give huge pages to a node. `None`: it has none.
fn has_huge_pages(node: &Node) -> Option<bool> {
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid().as_raw_nonzero())).unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("THP_enabled:"))?;
    Some(line.trim() == "1")
}

#[tokio::test]
async fn a_node_that_has_much_data_starts_with_huge_pages_unless_the_environment_forbids_them() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    if has_huge_pages(node).is_none() {
        return;
    }
    assert_eq!(has_huge_pages(node), Some(false), "the node is empty");
    node.kill();
    // Snapshots are recognized by their names, and this is none. Only its size matters here.
    let large = File::create(node.data_dir().join("snapshots/large")).unwrap();
    large.set_len(200 << 20).unwrap();
    node.start();
    ready(node).await;
    assert_eq!(
        has_huge_pages(node),
        Some(false),
        "it had none before its restart"
    );

    node.kill();
    large.set_len(1 << 30).unwrap();
    node.start();
    ready(node).await;
    assert_eq!(has_huge_pages(node), Some(true));

    node.kill();
    let mut command = node.command();
    command.env("MIMALLOC_ALLOW_THP", "0");
    node.start_as(command);
    ready(node).await;
    assert_eq!(has_huge_pages(node), Some(false));
}
