//! The metrics of an embedded node, without an HTTP listener.

use concord_kv::interface::prometheus::families;
use concord_kv::{Concord, Config};

/// The dashboard and the alerts are tested against the same table of families.
#[tokio::test]
async fn an_embedded_node_reports_every_family_under_the_name_of_the_server() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    db.put_many([("a", 1), ("b", 2)]).await.unwrap();
    let text = db.metrics().await.unwrap();
    for family in families() {
        let description = format!("# TYPE {} ", family.full_name());
        assert!(text.contains(&description), "{description}");
    }
    let value = |name| {
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok())
    };
    assert_eq!(value("concord_keys "), Some(2.0));
    assert_eq!(value("concord_raft_has_leader "), Some(1.0));
    assert_eq!(value("concord_http_connections "), None);
    db.shutdown().await.unwrap();
}
