//! A cluster without a quorum is recovered behind the handles of its nodes.

use std::time::Duration;

use concord_kv::testing::Cluster;
use concord_kv::{Concord, Config, ErrorKind};

const LONG: Duration = Duration::from_secs(30);

#[tokio::test]
async fn handles_and_mirrors_continue_after_a_recovery_and_no_token_repeats() {
    let mut cluster = Cluster::start(5).await.unwrap();
    let (first, second) = (cluster.node(3).clone(), cluster.node(4).clone());
    let refused = first.recover_cluster().confirm().await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidRequest, "{refused}");

    let mirror = second.mirror::<u64>("price:").await.unwrap();
    let prices = first.table::<u64>("price:");
    let written = prices.put("tea", &3).await.unwrap();
    mirror.reached(written.revision).await.unwrap();
    let old_token = first.lock("job").acquire().await.unwrap().token();
    for number in 0..3 {
        cluster.kill(number).await.unwrap();
    }

    // The last leader counts as alive for a moment.
    let plan = tokio::time::timeout(LONG, async {
        loop {
            if let Ok(plan) = second.recover_cluster().await {
                return plan;
            }
        }
    });
    let plan = plan.await.unwrap();
    assert!(!plan.done && plan.nodes.len() == 2, "{plan:?}");
    assert!(!plan.missing_voters.is_empty());
    let (one, other) = tokio::join!(
        first.recover_cluster().confirm(),
        second.recover_cluster().confirm()
    );
    assert!(one.is_ok() != other.is_ok(), "{one:?} {other:?}");

    for node in [&first, &second] {
        node.wait_until_ready(LONG).await.unwrap();
    }
    let later = prices.put("coffee", &4).await.unwrap();
    assert!(later.revision.get() > written.revision.get() + 1_000);
    let seen = tokio::time::timeout(LONG, mirror.reached(later.revision)).await;
    let seen = seen.unwrap().unwrap();
    assert_eq!(
        (seen.get("tea").unwrap(), seen.get("coffee").unwrap()),
        (Some(&3), Some(&4))
    );
    assert!(second.lock("other job").acquire().await.unwrap().token() > old_token);
    assert_eq!(
        first.status().unwrap().cluster_id,
        second.status().unwrap().cluster_id
    );
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_node_without_peers_that_may_form_no_cluster_opens_only_its_data() {
    let directory = tempfile::tempdir().unwrap();
    let open = |may_form| {
        let mut config = Config::at(directory.path());
        config.allow_new_cluster = Some(may_form);
        Concord::open(config)
    };
    let refusal = open(false).await.unwrap_err().to_string();
    assert!(refusal.contains("cluster.allow_new"), "{refusal}");
    for may_form in [true, false] {
        let db = open(may_form).await.unwrap();
        db.put("k", "v").await.unwrap();
        db.shutdown().await.unwrap();
    }
}
