//! `concord queue`, and the routes that the console uses for the same work.

use std::time::Duration;

use concord_kv::{Concord, RemoteConfig};
use concord_remote::http::Request;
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
    let words: Vec<_> = listed.split_whitespace().skip(9).collect();
    assert_eq!(words, ["mail/eu", "0", "0", "6", "0", "0", "0", "-"]);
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
    fails(node, &["queue", "retry", "mial/eu", "--all"], 3, "not_found");
    let misspelled = run(node, &["queue", "delete", "mial/eu", "--all"]);
    assert!(stderr(&misspelled).contains("queue list"), "{misspelled:?}");
    fails(node, &["queue", "retry", "mail/eu", "d"], 3, "not_found");
    assert_eq!(ok(node, &["queue", "retry", "mail/eu", "--all"]), "retried 2\n");
    let served: Value = client
        .send(&Request::get("/api/v1/queues"))
        .await
        .unwrap()
        .data()
        .unwrap();
    let expected = json!({"name": "mail/eu", "waiting": 4, "due": 4, "running": 0, "dead": 0, "workers": 0, "schedules": 0});
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(&served["queues"][0][field], value, "{field}");
    }
    let unconfirmed = run(node, &["queue", "clear", "mail/eu"]);
    assert!(
        stderr(&unconfirmed).contains("4 waiting and 0 dead jobs: add --yes"),
        "{unconfirmed:?}"
    );
    assert_eq!(
        ok(node, &["queue", "clear", "mail/eu", "--state", "dead", "--yes"]),
        "deleted 0\n"
    );
    assert_eq!(ok(node, &["queue", "clear", "mail/eu", "--yes"]), "deleted 4\n");
}

#[tokio::test]
async fn jobs_and_pauses_are_steered_and_measured() {
    let cluster = Cluster::start(1).await;
    let (node, name) = (&cluster.nodes[0], "a\"b");
    let queue = |words: &[&str]| ok(node, &[&["queue", words[0], name], &words[1..]].concat());
    let answer =
        |words: &[&str]| serde_json::from_str::<Value>(&queue(&[words, &["-o", "json"]].concat())).unwrap();
    for command in ["pause", "resume", "jobs", "schedules"] {
        fails(node, &["queue", command, name], 3, "not_found");
    }
    assert_eq!(queue(&["add", r#"{"to":"\u001b[2J"}"#, "--id", "x"]), "added x\n");
    assert!(queue(&["add", "1", "--id", "x"]).starts_with("unchanged"));
    assert!(!queue(&["show", "x"]).contains('\u{1b}'));
    assert_eq!(
        queue(&["add", "2", "--id", "x", "--after", "1h", "--replace"]),
        "replaced x\n"
    );
    assert!(!run(node, &["queue", "add", name, "{"]).status.success());

    let (client, path) = (node.client(), "/api/v1/queues/a%22b");
    let send = async |request: Request| {
        client
            .send(&request)
            .await
            .map(|answer| answer.data::<Value>().unwrap())
    };
    let add = || Request::post(format!("{path}/jobs"));
    let added = send(add().json(&json!({"value": u64::MAX, "id": "y/1"}))).await;
    assert_eq!(
        added.unwrap(),
        json!({"id": "y/1", "is_new": true, "is_replaced": false})
    );
    let shown = send(Request::get(format!("{path}/jobs/y%2F1"))).await.unwrap();
    assert_eq!(
        (&shown["value"], &shown["state"]),
        (&json!(u64::MAX), &json!("waiting"))
    );
    assert_eq!(answer(&["show", "y/1"]), shown);
    let listed = send(Request::get(format!("{path}/jobs"))).await.unwrap();
    assert_eq!(
        (&listed["jobs"][1]["value"], answer(&["jobs"])),
        (&json!(2), listed.clone())
    );

    assert_eq!(queue(&["pause"]), "paused\n");
    assert!(ok(node, &["queue", "list"]).contains("paused"));
    let metrics = client.send(&Request::get("/metrics")).await.unwrap();
    let metrics = String::from_utf8_lossy(&metrics.body);
    for series in [
        r#"jobs{queue="a\"b",state="due"} 1"#,
        r#"jobs{queue="a\"b",state="delayed"} 1"#,
        r#"paused{queue="a\"b"} 1"#,
    ] {
        assert!(metrics.contains(&format!("concord_queue_{series}")), "{series}");
    }
    let resumed = send(Request::post(format!("{path}/resume"))).await.unwrap();
    assert_eq!(resumed, json!({"is_paused": false, "has_changed": true}));

    assert_eq!(queue(&["cancel", "x"]), "cancelled a waiting job\n");
    let cancel = || send(Request::delete(format!("{path}/jobs/y%2F1")));
    cancel().await.unwrap();
    assert_eq!(cancel().await.unwrap_err().code(), "not_found");
    for command in ["cancel", "show"] {
        fails(node, &["queue", command, name, "x"], 3, "not_found");
    }
}

#[tokio::test]
async fn a_task_of_celery_is_shown_with_its_name_and_id() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let foreign = json!({"format": 1, "message": "[1"}).to_string();
    ok(node, &["queue", "add", "q", &foreign, "--id", "a"]);
    assert!(!ok(node, &["queue", "jobs", "q"]).contains("TASK"));

    let message = json!({"body": "[]", "headers": {"task": "shop.mail\u{1b}", "id": "t-17", "eta": null}});
    let task = json!({"format": 1, "redelivered": false, "lost_starts": 0, "message": message.to_string()});
    ok(node, &["queue", "add", "q", &task.to_string(), "--id", "b"]);
    for words in [&["queue", "jobs", "q"][..], &["queue", "show", "q", "b"][..]] {
        let text = ok(node, words);
        let mut lines = text.lines().filter(|line| !line.starts_with("value"));
        assert!(lines.any(|line| line.contains("t-17")), "{text}");
        assert!(text.contains("shop.mail") && !text.contains('\u{1b}'), "{text}");
    }
    let page: Value = serde_json::from_str(&ok(node, &["queue", "jobs", "q", "-o", "json"])).unwrap();
    assert_eq!(page["jobs"][0].get("task"), None);
    assert_eq!(
        page["jobs"][1]["task"],
        json!({"name": "shop.mail\u{1b}", "id": "t-17"})
    );
}

#[tokio::test]
async fn health_warns_while_results_of_celery_expire_early() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let warns = || String::from_utf8_lossy(&run(node, &["health"]).stdout).contains("expired early");
    assert!(!warns());
    for key in ["@celery:evicted", "@celery:evicted#0000000000000007"] {
        ok(node, &["put", key, "1"]);
        assert!(warns(), "{key}");
        let delete = Request::delete(format!("/api/v1/kv/{}", key.replace('#', "%23")));
        node.client().send(&delete).await.unwrap();
        assert!(!warns(), "{key}");
    }
}

#[tokio::test]
async fn schedules_are_listed_and_deleted() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let config = RemoteConfig::new([node.http.to_string()]).timeout(Duration::from_secs(60));
    let db = Concord::connect_with(config).unwrap();
    for name in ["s", "t"] {
        let nightly = concord_kv::Schedule::cron("30 2 * * *", "Europe/Berlin").unwrap();
        db.queue("q").ensure_schedule(name, nightly, &1).await.unwrap();
    }
    assert!(ok(node, &["queue", "schedules", "q"]).contains("30 2 * * * in Europe/Berlin"));
    let listed: Value = serde_json::from_str(&ok(node, &["queue", "schedules", "q", "-o", "json"])).unwrap();
    let (client, path) = (node.client(), "/api/v1/queues/q/schedules");
    let served: Value = client.send(&Request::get(path)).await.unwrap().data().unwrap();
    assert_eq!(served, listed);

    assert_eq!(ok(node, &["queue", "unschedule", "q", "s"]), "deleted\n");
    fails(node, &["queue", "unschedule", "q", "s"], 3, "not_found");
    let delete = Request::delete(format!("{path}/t"));
    client.send(&delete).await.unwrap();
    assert_eq!(client.send(&delete).await.unwrap_err().code(), "not_found");
    assert_eq!(db.scan().count().await.unwrap().count, 0);
}
