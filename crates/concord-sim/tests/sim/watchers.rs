//! The watchers of a node. They wait until a view is published, and read its changes in pages. Their positions are kept
//! when the node stops, so that they continue from there after its restart.

use concord_checks::random::Random;
use concord_checks::watches::Watches;
use concord_raft::node::Node;
use tokio::time::sleep;

use crate::workload::StoreLike;

/// How a watcher reads.
#[derive(Clone, Copy, Debug)]
struct WatcherKind {
    name: &'static str,
    prefix: &'static str,
    page_max: u64,
    /// The longest pause between two pages.
    pause_ms: u64,
}

const WATCHER_KINDS: [WatcherKind; 3] = [
    // Stops in the middle of revisions.
    WatcherKind {
        name: "change by change",
        prefix: "",
        page_max: 3,
        pause_ms: 1,
    },
    WatcherKind {
        name: "only data keys",
        prefix: "data:",
        page_max: 50,
        pause_ms: 20,
    },
    // So slow that compaction overtakes it.
    WatcherKind {
        name: "slow",
        prefix: "",
        page_max: 30,
        pause_ms: 700,
    },
];

/// Starts the watchers of a seat in the runtime of its node. They end with the node.
pub(crate) fn start<M: StoreLike>(watches: &Watches, seat: usize, node: &Node<M>, mut random: Random) {
    for kind in WATCHER_KINDS {
        tokio::spawn(watch(watches.clone(), seat, node.clone(), kind, random.fork()));
    }
}

async fn watch<M: StoreLike>(
    watches: Watches,
    seat: usize,
    node: Node<M>,
    kind: WatcherKind,
    mut random: Random,
) {
    let name = format!("of node {seat}, {}", kind.name);
    let mut views = node.views();
    drop(node);
    loop {
        loop {
            let without_pauses = watches.with(|observed| observed.without_pauses);
            let page = random.within(1..kind.page_max + 1);
            let view = views.load();
            if !watches.read(
                &name,
                kind.prefix.as_bytes(),
                &view.view,
                usize::try_from(page).unwrap_or(1),
            ) {
                break;
            }
            drop(view);
            if !without_pauses {
                sleep(random.millis(0..kind.pause_ms + 1)).await;
            }
        }
        if !views.changed().await {
            return;
        }
    }
}
