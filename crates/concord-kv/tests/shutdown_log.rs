//! An orderly stop logs no error. The test has a process of its own, because it installs the subscriber.

mod alarms;

use std::time::{Duration, Instant};

use concord_kv::ErrorKind;
use concord_kv::config::AuditConfig;
use concord_kv::testing::Cluster;

use alarms::Alarms;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_during_the_stop_and_a_write_after_it_log_no_error() {
    let alarms = Alarms::install();
    let cluster = Cluster::start_with(3, |mut config| {
        config.backup.interval = Some(Duration::from_secs(1));
        config.audit(AuditConfig::new())
    });
    let cluster = cluster.await.unwrap();
    let leader = cluster.leader().await.unwrap();
    for follower in (0..3).filter(|number| *number != leader) {
        cluster.node(follower).shutdown().await.unwrap();
    }
    // The next backup becomes due while this read waits for a quorum.
    let db = cluster.node(leader).clone();
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(2) {
        db.get("key").await.unwrap_err();
    }
    cluster.stop().await.unwrap();
    assert_eq!(
        db.put("late", 1).await.unwrap_err().kind(),
        ErrorKind::ShuttingDown
    );
    assert_eq!(db.audit().status().unwrap().lost, 0);
    let lines = alarms.lines();
    assert!(!lines.iter().any(|line| line.starts_with("ERROR")), "{lines:#?}");
}
