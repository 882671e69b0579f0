//! Audit lines of reads, backups and rejected requests.

use concord_kv::Secret;
use concord_kv::config::RootToken;

use super::*;
use crate::api_suite::cluster::ROOT;
use crate::api_suite::wire::send;

async fn open_with_auth(dir: &TempDir, audit: AuditConfig) -> Concord {
    let config = Config::at(dir.path())
        .audit(audit)
        .with_auth()
        .root_token(RootToken::Given(Secret::new(ROOT)));
    let db = Concord::open(with_http(config)).await.unwrap();
    assert!(db.root_token().await.is_none());
    db
}

fn events<'a>(lines: &'a [Value], operation: &str) -> Vec<&'a Value> {
    let is_wanted = |line: &&Value| line["kind"] == "event" && line["operation"] == operation;
    lines.iter().filter(is_wanted).collect()
}

/// D-AUD-2: every interface logs rejected requests with their source. No line contains a secret.
#[tokio::test]
async fn refused_reads_and_strangers_leave_lines_without_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_with_auth(&dir, AuditConfig::new()).await;
    let url = format!("http://{}", db.http_address().unwrap());
    db.put("k", "CANARY-VALUE").await.unwrap();
    let token = db.create_token().name("ada").await.unwrap();
    let shown = |token: &str| {
        format!(
            "authorization: Bearer {token}\r\nx-request-id: req-7\r\n\
             traceparent: 00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01"
        )
    };
    let canary = "sk_concord_CANARYCANARYCANARYCANARYCANARYCANARYCANARY0";
    for (headers, status) in [
        (shown(token.secret.expose()), 403),
        (shown(canary), 401),
        (format!("x-request-id: {canary}"), 401),
        (String::new(), 401),
        (shown(ROOT), 200),
    ] {
        let reply = send(&url, "GET", "/api/v1/kv/k?consistency=eventual", &headers, b"").await;
        assert_eq!(reply.status, status);
    }
    let query = format!("/api/v1/kv/k?token={canary}");
    assert_eq!(send(&url, "GET", &query, "", b"").await.status, 401);
    db.as_principal(token.secret.expose()).get("k").await.unwrap_err();
    db.as_principal(canary).get("k").eventual().await.unwrap_err();

    let lines = lines(&db).await;
    let gets = events(&lines, "get");
    let results: Vec<_> = gets.iter().map(|line| line["result"].as_str().unwrap()).collect();
    assert_eq!(
        results,
        ["forbidden", "forbidden", "unauthorized"],
        "reads that succeed are not logged"
    );
    assert_eq!(gets[0]["principal"]["name"], "ada");
    assert_eq!(gets[0]["key"], "k");
    assert_eq!(gets[0]["source"], "127.0.0.1");
    assert_eq!(gets[0]["request_id"], "req-7");
    assert_eq!(gets[0]["trace_id"], "0af7651916cd43dd8448eb211c80319c");
    assert!(
        gets[1].get("source").is_none(),
        "the embedded handle has no source address"
    );
    assert_eq!(gets[2]["principal"]["kind"], "unknown");
    let strangers = events(&lines, "authenticate");
    assert_eq!(strangers.len(), 4);
    assert!(
        strangers
            .iter()
            .all(|line| line["result"] == "unauthorized" && line["source"] == "127.0.0.1")
    );
    let denied = db.audit().query().result("denied").limit(100).await.unwrap();
    assert_eq!(denied.lines.len(), 7);
    let text = serde_json::to_string(&lines).unwrap();
    for secret in ["CANARY", ROOT, token.secret.expose()] {
        assert!(!text.contains(secret), "{secret}");
    }
    db.shutdown().await.unwrap();
}

/// With `log_reads`, each read is logged once, through every interface.
#[tokio::test]
async fn every_read_leaves_a_line_where_reads_are_logged() {
    let dir = tempfile::tempdir().unwrap();
    let mut audit = AuditConfig::new();
    audit.log_reads = true;
    let db = open_with_auth(&dir, audit).await;
    let root = db.as_principal(ROOT);
    root.create_index("by-n", "$.n").await.unwrap();
    root.get("a").await.unwrap();
    root.get("a").eventual().await.unwrap();
    root.get("a").strong().await.unwrap();
    root.exists("a").await.unwrap();
    root.ttl("a").await.unwrap();
    root.history("a").await.unwrap();
    root.get_many(["a", "b"]).await.unwrap();
    root.scan().await.unwrap();
    root.scan().count().await.unwrap();
    root.txn().then(concord_kv::txn::prefix("a").get()).await.unwrap();
    root.query().prefix("a").pairs().await.unwrap();
    root.query().prefix("a").explain().await.unwrap();
    root.leases().await.unwrap();
    root.settings().await.unwrap();
    root.indexes().await.unwrap();
    root.whoami().await.unwrap();
    root.tokens(None).await.unwrap();
    root.status().unwrap();
    drop(root.watch().await.unwrap());
    let url = format!("http://{}", db.http_address().unwrap());
    let bearer = format!("authorization: Bearer {ROOT}");
    assert_eq!(send(&url, "GET", "/api/v1/kv/a", &bearer, b"").await.status, 404);
    let lines = lines(&db).await;
    let of_root = |line: &&Value| line["kind"] == "event" && line["principal"]["name"] == "root";
    let operations: Vec<_> = lines
        .iter()
        .filter(of_root)
        .filter(|line| line["metadata"]["watch"] != "closed")
        .map(|line| line["operation"].as_str().unwrap())
        .collect();
    assert_eq!(
        operations,
        [
            "create_index",
            "get",
            "get",
            "get",
            "get",
            "get",
            "history",
            "get",
            "scan",
            "scan",
            "scan",
            "query",
            "explain",
            "lease",
            "settings",
            "list_indexes",
            "whoami",
            "policy",
            "status",
            "watch",
            "get",
        ]
    );
    let many = &events(&lines, "get")[5];
    assert_eq!(many["keys"]["count"], 2, "{many}");
    db.shutdown().await.unwrap();
}

/// A backup contains all data, so every operation on backups is logged once.
#[tokio::test]
async fn every_access_to_backups_is_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_with_auth(&dir, AuditConfig::new()).await;
    let viewer = db.create_token().name("v").role("viewer").await.unwrap();
    let made = db.backups().create().await.unwrap();
    db.backups().list().await.unwrap();
    db.backups().verify(&made.name).await.unwrap();
    assert_eq!(db.backups().restore_progress().await.unwrap(), None);
    let asks = db.as_principal(viewer.secret.expose());
    asks.backups().restore_progress().await.unwrap_err();
    let url = format!("http://{}", db.http_address().unwrap());
    let path = format!("/api/v1/backups/{}", made.name);
    for (token, status) in [(ROOT, 200), (viewer.secret.expose(), 403)] {
        let bearer = format!("authorization: Bearer {token}");
        assert_eq!(send(&url, "GET", &path, &bearer, b"").await.status, status);
    }
    db.backups().remove(&made.name).await.unwrap();
    db.backups().remove("no name of a backup\n").await.unwrap_err();
    let lines = lines(&db).await;
    let told: Vec<_> = events(&lines, "backup")
        .iter()
        .map(|line| {
            let change = line["metadata"]["change"].as_str().unwrap();
            (
                change,
                line["result"].as_str().unwrap(),
                line["metadata"]["name"].is_string(),
            )
        })
        .collect();
    assert_eq!(
        told,
        [
            ("create", "ok", false),
            ("list", "ok", false),
            ("verify", "ok", true),
            ("restore_progress", "ok", false),
            ("restore_progress", "forbidden", false),
            ("download", "ok", true),
            ("download", "forbidden", true),
            ("remove", "ok", true),
            ("remove", "invalid_request", false),
        ]
    );
    db.shutdown().await.unwrap();
}

/// D-AUD-2: reads of many keys are logged with their range or index, allowed or not, and never with values.
#[tokio::test]
async fn lines_contain_the_range_or_index_of_a_read() {
    let dir = tempfile::tempdir().unwrap();
    let mut audit = AuditConfig::new();
    audit.log_reads = true;
    let db = open_with_auth(&dir, audit).await;
    let root = db.as_principal(ROOT);
    root.create_index("by-mail", "$.mail").await.unwrap();
    let nobody = db.create_token().name("ada").await.unwrap();
    for asks in [&root, &db.as_principal(nobody.secret.expose())] {
        let _ = asks.scan().prefix("user:").await;
        let _ = asks.scan().between("a", "c").count().await;
        let filter = "value.mail == 'CANARY'";
        let _ = asks.query().pattern("^user:7").filter(filter).keys().await;
        let _ = asks.query().range("a", "b").explain().await;
        let _ = asks.lookup("by-mail").equal("CANARY").await;
        let _ = asks.watch().key("user:7").await;
        let _ = asks.watch().glob("user:*:mail").await;
    }
    let url = format!("http://{}", db.http_address().unwrap());
    let bearer = format!("authorization: Bearer {}", nobody.secret.expose());
    let reply = send(&url, "GET", "/api/v1/kv?prefix=a%2F", &bearer, b"").await;
    assert_eq!(reply.status, 403);
    let lines = lines(&db).await;
    let range = |start: &str, end: &str| serde_json::json!({"range": {"start": start, "end": end}});
    let key = serde_json::json!({"key": "user:7"});
    let index = serde_json::json!({"metadata": {"index": "by-mail"}});
    let users = range("user:", "user;");
    let expected = [
        ("scan", users.clone()),
        ("scan", range("a", "c")),
        ("query", range("user:7", "user:8")),
        ("explain", range("a", "b\0")),
        ("lookup", index),
        ("watch", key),
        ("watch", users),
    ];
    let places = ["key", "range", "keys", "metadata"];
    for (who, result, more) in [
        ("root", "ok", None),
        ("ada", "forbidden", Some(range("a/", "a0"))),
    ] {
        let told: Vec<_> = lines
            .iter()
            .filter(|line| line["principal"]["name"] == who && line["operation"] != "create_index")
            .filter(|line| line["metadata"]["watch"] != "closed")
            .map(|line| {
                assert_eq!(line["result"], result, "{line}");
                let about = places
                    .iter()
                    .filter_map(|place| Some((*place, line.get(place)?.clone())));
                let about: serde_json::Map<_, _> = about.map(|(name, of)| (name.to_owned(), of)).collect();
                (line["operation"].as_str().unwrap(), Value::from(about))
            })
            .collect();
        let wanted: Vec<_> = expected
            .iter()
            .cloned()
            .chain(more.map(|more| ("scan", more)))
            .collect();
        assert_eq!(told, wanted, "{who}");
    }
    assert!(!serde_json::to_string(&lines).unwrap().contains("CANARY"));
    let of_seven = root.audit().query().key("user:7").operation("scan").limit(100);
    assert_eq!(
        of_seven.await.unwrap().lines.len(),
        2,
        "one scan of each token covers the key"
    );
    db.shutdown().await.unwrap();
}

/// A line lists only the first keys of a long request, so it names the rejected key separately.
#[tokio::test]
async fn a_refused_list_tells_the_key_that_was_not_allowed() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_with_auth(&dir, AuditConfig::new()).await;
    let asks = crate::api_suite::access::confined(&db, "a", &["a:*"]).await;
    let mut keys: Vec<String> = (0..40).map(|number| format!("a:{number}")).collect();
    asks.delete_many(&keys).await.unwrap();
    keys[33] = "b:33".to_owned();
    let refused = asks.delete_many(&keys).await.unwrap_err();
    assert!(refused.message().contains("item 33"), "{refused}");
    let lines = lines(&db).await;
    let told: Vec<_> = events(&lines, "delete_many")
        .iter()
        .map(|line| line["refused"]["key"].as_str())
        .collect();
    assert_eq!(told, [None, Some("b:33")]);
    let found = db.audit().query().key("b:33").await.unwrap();
    assert_eq!(found.lines.len(), 1);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn what_is_done_for_a_request_has_its_id() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_with_auth(&dir, AuditConfig::new()).await;
    let viewer = db.create_token().role("viewer").await.unwrap();
    let url = format!("http://{}", db.http_address().unwrap());
    for (token, id, status) in [(ROOT, "held", 200), (viewer.secret.expose(), "refused", 403)] {
        let headers =
            format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\nx-request-id: {id}");
        let reply = send(&url, "POST", &format!("/api/v1/locks/{id}"), &headers, b"{}").await;
        assert_eq!(reply.status, status);
    }
    let lines = lines(&db).await;
    assert_eq!(events(&lines, "txn")[0]["request_id"], "held");
    let refused = events(&lines, "hold");
    assert_eq!(refused[0]["request_id"], "refused");
    assert_eq!(refused[0]["result"], "forbidden");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_line_names_each_changed_permission() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_with_auth(&dir, AuditConfig::new()).await;
    let root = db.as_principal(ROOT);
    root.create_token().name("joe").await.unwrap();
    root.grant_role("joe", "admin").await.unwrap();
    root.take_role("joe", "admin").await.unwrap();
    let lines = lines(&db).await;
    let told: Vec<_> = events(&lines, "edit_policy")
        .iter()
        .map(|line| line["metadata"]["changes"].as_str().unwrap())
        .collect();
    let ends = [
        "role admin granted",
        "created",
        "role admin granted",
        "role admin taken",
    ];
    assert_eq!(told.len(), ends.len(), "{told:?}");
    for (told, end) in told.iter().zip(ends) {
        let told = told.trim_start_matches("authentication: the cluster is protected; ");
        assert!(told.starts_with("token ") && told.ends_with(end), "{told}");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_restore_that_is_refused_leaves_a_line() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_with_auth(&dir, AuditConfig::new()).await;
    let viewer = db.create_token().role("viewer").await.unwrap();
    let url = format!("http://{}", db.http_address().unwrap());
    for token in [viewer.secret.expose(), ROOT] {
        let headers = format!("authorization: Bearer {token}\r\ncontent-type: application/octet-stream");
        let reply = send(&url, "POST", "/api/v1/backups/restore", &headers, b"no backup").await;
        assert_ne!(reply.status, 200);
    }
    let lines = lines(&db).await;
    let restores = events(&lines, "restore");
    let results: Vec<_> = restores.iter().map(|line| &line["result"]).collect();
    assert_eq!(results, ["forbidden", "corrupt"]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_search_lists_the_readers_of_a_secret_and_marks_the_possible_ones() {
    let dir = tempfile::tempdir().unwrap();
    let mut audit = AuditConfig::new();
    audit.log_reads_of = vec!["secrets/*".to_owned()];
    let db = open_with_auth(&dir, audit).await;
    let root = db.as_principal(ROOT);
    let watcher = root.watch().key("secrets/db").await.unwrap();
    // This waits for the line of the watch, which is therefore before the period.
    assert_eq!(events(&lines(&db).await, "watch").len(), 1);
    let from = std::time::SystemTime::now();
    root.get("secrets/db").await.unwrap();
    root.get("app/name").await.unwrap();
    root.scan().await.unwrap();
    root.backups().create().await.unwrap();
    drop(root.backups().stream().await.unwrap());

    let search = db.audit().query().key("secrets/db").from(from).oldest_first();
    let page = search.await.unwrap();
    let operation = |line: &String| serde_json::from_str::<Value>(line).unwrap()["operation"].clone();
    let operations: Vec<Value> = page.lines.iter().map(operation).collect();
    assert_eq!(operations, ["watch", "get", "scan", "backup"]);
    assert_eq!(page.possible_readers, [0, 2, 3]);
    assert!(page.warnings.is_empty(), "{:?}", page.warnings);
    let other = db.audit().query().key("app/name").operation("get").await.unwrap();
    assert!(other.lines.is_empty() && other.warnings[0].contains("audit.log_reads"));
    drop(watcher);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_search_names_the_times_in_which_the_audit_log_was_off() {
    let dir = tempfile::tempdir().unwrap();
    let mut audit = AuditConfig::new();
    audit.log_reads = true;
    let off = || Concord::open(Config::at(dir.path()).declared());
    let on = || Concord::open(Config::at(dir.path()).declared().audit(audit.clone()));
    let warnings = async |db: &Concord| {
        db.audit()
            .query()
            .operation("get")
            .await
            .unwrap()
            .warnings
            .join("; ")
    };
    let await_entries = async |db: &Concord, count: usize| {
        let entries = || {
            db.service()
                .node()
                .published()
                .view
                .policy_list(b"Al", None, 9)
                .len()
        };
        let has_them = async || (entries() == count).then_some(());
        crate::api_suite::patience::eventually("the list of logs", has_them).await;
    };

    let db = off().await.unwrap();
    db.put("k", "v").await.unwrap();
    // The id of a cluster has its time in tenths of a second.
    let formed = std::time::Instant::now();
    let is_later = async || (formed.elapsed().as_millis() > 200).then_some(());
    crate::api_suite::patience::eventually("a later time", is_later).await;
    db.shutdown().await.unwrap();
    let db = on().await.unwrap();
    await_entries(&db, 1).await;
    let found = warnings(&db).await;
    assert!(
        found.contains("when the audit log of the cluster begins"),
        "{found}"
    );
    db.shutdown().await.unwrap();

    let db = off().await.unwrap();
    await_entries(&db, 2).await;
    db.shutdown().await.unwrap();
    let db = on().await.unwrap();
    let found = warnings(&db).await;
    assert!(found.contains("had it turned off"), "{found}");
    db.shutdown().await.unwrap();
}
