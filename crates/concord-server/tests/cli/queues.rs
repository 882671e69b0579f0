//! `concord queue`, and the routes that the console uses for the same work.

use std::time::Duration;

use concord_kv::{Concord, RemoteConfig};
use concord_server::client::Request;
use serde_json::{Value, json};

use crate::cli::{fails, ok, stderr};
use crate::process::{Cluster, run};

#[tokio::test]
async fn dead_jobs_are_listed_retried_and_deleted() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let config = RemoteConfig::new([node.http.to_string()]).timeout(Duration::from_secs(60));
    let db = Concord::connect_with(config).unwrap();
    let queue = db.queue::<u32>("mail/eu");
    let mut deaths = db.watch().prefix("@queue:mail/eu#dead#").await.unwrap();
    for (number, id) in (0..).zip(["a/1", "b", "c", "d", "e", "f"]) {
        queue.enqueue(&number).id(id).await.unwrap();
    }
    let all_dead = async {
        for _ in 0..6 {
            deaths.next().await.unwrap().unwrap();
        }
    };
    let worker = queue.worker().attempts(1).ttl(Duration::from_secs(600));
    let failing = worker.run_until(all_dead, async |_| Err("no\nroute\u{1b}[2J".into()));
    failing.await.unwrap();

    let listed = ok(node, &["queue", "list"]);
    let words: Vec<_> = listed.split_whitespace().skip(6).collect();
    assert_eq!(words, ["mail/eu", "0", "0", "6", "0", "0"]);
    let dead = ok(node, &["queue", "dead", "mail/eu"]);
    assert!(dead.lines().count() == 7 && !dead.contains('\u{1b}'), "{dead}");
    let page: Value = serde_json::from_str(&ok(node, &["queue", "dead", "mail/eu", "-o", "json"])).unwrap();
    assert_eq!(
        (&page["jobs"][1]["value"], &page["jobs"][1]["attempts"]),
        (&json!(1), &json!(1))
    );

    let (client, dead) = (node.client(), "/api/v1/queues/mail%2Feu/dead");
    let served: Value = client.send(&Request::get(dead)).await.unwrap().data().unwrap();
    assert_eq!(served, page);
    client
        .send(&Request::post(format!("{dead}/a%2F1/retry")))
        .await
        .unwrap();
    client.send(&Request::delete(format!("{dead}/b"))).await.unwrap();
    assert_eq!(ok(node, &["queue", "retry", "mail/eu", "c"]), "retried 1\n");
    assert_eq!(ok(node, &["queue", "delete", "mail/eu", "d"]), "deleted 1\n");
    let misspelled = run(node, &["queue", "retry", "mial/eu", "--all"]);
    assert!(stderr(&misspelled).contains("queue list"), "{misspelled:?}");
    fails(node, &["queue", "retry", "mail/eu", "d"], 3, "not_found");
    assert_eq!(ok(node, &["queue", "retry", "mail/eu", "--all"]), "retried 2\n");
    let served: Value = client
        .send(&Request::get("/api/v1/queues"))
        .await
        .unwrap()
        .data()
        .unwrap();
    let expected =
        json!({"name": "mail/eu", "waiting": 4, "running": 0, "dead": 0, "workers": 0, "schedules": 0});
    assert_eq!(served, json!({"queues": [expected]}));
}
