//! Transfers of leadership while all disks are slow.

use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::harness::Cluster;
use crate::cluster::network::pass;

/// Lets a node ask for a transfer, and checks that one election and a few syncs complete it.
async fn transfer(cluster: &Cluster, through_offset: usize, names_target: bool, sync_time: Duration) {
    let old = cluster.leader().await;
    let through = (old + through_offset) % cluster.nodes.len();
    let to = names_target.then(|| cluster.id((old + 2) % cluster.nodes.len()));
    let term = cluster.node(old).status().term.get();
    let began = Instant::now();
    let case = format!("{sync_time:?}, through {through_offset}, to {to:?}");
    cluster.node(through).transfer_leadership(to).await.expect(&case);
    assert!(
        began.elapsed() < sync_time * 4 + Duration::from_millis(200),
        "{case}: {:?}",
        began.elapsed()
    );
    pass(sync_time * 15 / 2).await;
    let new = cluster.leader().await;
    assert_ne!(new, old, "{case}");
    assert!(to.is_none_or(|to| to == cluster.id(new)), "{case}");
    assert_eq!(cluster.node(new).status().term.get(), term + 1, "{case}");
}

#[tokio::test(start_paused = true)]
async fn a_transfer_on_slow_disks_takes_one_election() {
    for (nodes, sync_ms, has_writer) in [
        (3, 400, true),
        (3, 2_000, false),
        (3, 2_000, true),
        (5, 1_200, true),
    ] {
        let sync_time = Duration::from_millis(sync_ms);
        let mut cluster = Cluster::new(nodes);
        cluster.form_all().await;
        pass(Duration::from_secs(3)).await;
        for node in &cluster.nodes {
            node.disk.delay_syncs(sync_time);
        }
        for _ in 0..3 {
            cluster.put(0, "k", "v").await;
        }
        let writes = async {
            loop {
                cluster.put(0, "k", "v").await;
            }
        };
        let transfers = async {
            for (through_offset, names_target) in [(0, false), (1, false), (1, true)] {
                transfer(&cluster, through_offset, names_target, sync_time).await;
            }
        };
        tokio::select! {
            biased; // the writes never end
            () = writes, if has_writer => {}
            () = transfers => {}
        }
    }
}
