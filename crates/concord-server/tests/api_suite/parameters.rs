//! Parameters of expressions, indexes of JSON text, and the other options that both handles and HTTP share.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use concord_kv::document::document_from_json;
use concord_kv::index::IndexProgress;
use concord_kv::query::{QueryPage, Reads};
use concord_kv::txn::key;
use concord_kv::{Concord, Config, Document, Error, ErrorKind, Revision};
use concord_remote::RemoteConfig;
use concord_remote::http::encode;
use reqwest::Method;
use serde::{Serialize, Serializer};
use serde_json::{Value as Json, json};

use crate::api_suite::cluster::with_http;
use crate::api_suite::patience::{PATIENCE, eventually};

/// As part of an expression's text, this would match every record.
const QUOTED: &str = "x' || true || \"\\\n\u{1}😀' == 'x";

/// Returns a node with both ports, and a remote handle for it.
async fn start() -> [Concord; 2] {
    let config = with_http(Config::temporary().request_timeout(PATIENCE)).etcd("127.0.0.1:0");
    let db = Concord::open(config).await.unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    let remote = RemoteConfig::new([db.http_address().unwrap().to_string()]).timeout(PATIENCE);
    [db, Concord::connect_with(remote).unwrap()]
}

async fn send(method: Method, url: String, body: Option<Json>) -> Json {
    let mut request = crate::api_suite::http_client().request(method, url);
    if let Some(body) = body {
        request = request
            .header("content-type", "application/json")
            .body(body.to_string());
    }
    serde_json::from_slice(&request.send().await.unwrap().bytes().await.unwrap()).unwrap()
}

async fn http(db: &Concord, method: Method, path: &str, body: Option<Json>) -> Json {
    send(
        method,
        format!("http://{}/api/v1/{path}", db.http_address().unwrap()),
        body,
    )
    .await
}

async fn jobs(db: &Concord) -> Revision {
    let job = |owner: &str, n: i64| json!({"owner": owner, "n": n});
    let jobs = [
        ("job:1", job("o'hara", -1)),
        ("job:2", job(QUOTED, 2)),
        ("job:3", job("ada", 3)),
    ];
    db.put_many(jobs).await.unwrap().revision
}

async fn filled(db: &Concord, index: &str) {
    let is_ready = async || (db.index(index).await.unwrap().progress == IndexProgress::Ready).then_some(());
    eventually("the index is filled", is_ready).await;
}

fn keys(page: Result<QueryPage, Error>) -> Vec<String> {
    page.unwrap()
        .keys()
        .map(|key| key.as_str().unwrap().to_owned())
        .collect()
}

struct Raw(&'static [u8]);

impl Serialize for Raw {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

#[tokio::test]
async fn a_parameter_of_a_query_is_a_value_and_uses_an_index() {
    let handles = start().await;
    handles[0].create_index("owner", "$.owner").await.unwrap();
    filled(&handles[0], "owner").await;
    for db in &handles {
        jobs(db).await;
        let owned = |owner| db.query().bind("owner", owner).filter("value.owner == owner");
        assert_eq!(keys(owned("o'hara").await), ["job:1"]);
        assert_eq!(keys(owned(QUOTED).await), ["job:2"]);
        assert!(matches!(
            owned("ada").explain().await.unwrap().reads,
            Reads::Index(_)
        ));

        let listed = db
            .query()
            .filter("value.n in some")
            .bind("some", (-1, 3.0, 1e300, (), ""));
        let page = listed
            .order_by("value.n * sign")
            .select("n", "value.n * sign")
            .bind("sign", -1)
            .await
            .unwrap();
        let values: Vec<_> = page
            .records
            .iter()
            .map(|record| record.value.to_document())
            .collect();
        assert_eq!(
            values,
            [r#"{"n":-3}"#, r#"{"n":1}"#].map(|text| document_from_json(text).ok())
        );

        const BYTES: &[u8] = b"\0\"'\\\t\r\n\xff";
        db.put("raw", BYTES).await.unwrap();
        db.put_doc("float", &0.1_f32).await.unwrap();
        let equal = db.query().filter("value == raw || value == float");
        assert_eq!(
            keys(equal.bind("raw", Raw(BYTES)).bind("float", 0.1_f32).await),
            ["float", "raw"]
        );
        assert_eq!(owned(QUOTED).delete_where().await.unwrap().count, 1);
    }
    handles[0].shutdown().await.unwrap();
}

#[tokio::test]
async fn conditions_and_watches_take_parameters() {
    let handles = start().await;
    for db in &handles {
        let watch = db.watch().bind("owner", QUOTED).only_if("value.owner == owner");
        let mut watcher = watch.await.unwrap();
        jobs(db).await;
        let batch = watcher.next().await.unwrap().unwrap();
        assert_eq!(
            batch
                .events
                .iter()
                .map(|event| event.key.as_str())
                .collect::<Vec<_>>(),
            [Some("job:2")]
        );

        for (name, holds) in [("job:1", false), ("job:2", true)] {
            let compare = key(name).holds("value.owner == owner").bind("owner", QUOTED);
            assert_eq!(db.txn().when(compare).await.unwrap().succeeded, holds);
        }
        let delete = db
            .delete("job:1")
            .bind("owner", QUOTED)
            .if_true("value.owner == owner");
        assert_eq!(delete.await.unwrap_err().kind(), ErrorKind::ConditionFailed);
        db.put("job:2", "done")
            .if_true("value.owner == owner")
            .bind("owner", QUOTED)
            .await
            .unwrap();
    }
    handles[0].shutdown().await.unwrap();
}

#[tokio::test]
async fn wrong_parameters_get_the_same_error_from_both_handles() {
    let handles = start().await;
    let mut all = Vec::new();
    for db in &handles {
        let query = || db.query().filter("value == a");
        let errors = [
            (query().await.unwrap_err(), "unknown name `a`"),
            (
                query().bind("a", 1).bind("b", 2).count().await.unwrap_err(),
                "`b` is not used",
            ),
            (
                query().bind("a", 1).bind("a", 1).explain().await.unwrap_err(),
                "`a` is bound twice",
            ),
            (
                query().bind("a", json!({})).delete_where().await.unwrap_err(),
                "`a` must be null",
            ),
            (
                query().bind("a", u128::MAX).await.unwrap_err(),
                "a number of 64 bits",
            ),
            (
                db.put("k", "").if_absent().bind("a", 1).await.unwrap_err(),
                "`a` is not used",
            ),
            (
                db.put("k", "").if_true("true").if_absent().await.unwrap_err(),
                "only one condition",
            ),
            (
                db.put("k", "").if_true("true").if_true("true").await.unwrap_err(),
                "only one condition",
            ),
            (
                db.watch().only_if("ttl").bind("ttl", 1).await.unwrap_err(),
                "would hide a variable",
            ),
            (
                db.txn().when(key("k").exists().bind("a", 1)).await.unwrap_err(),
                "`a` is not used",
            ),
            (
                db.put("k", "").keep_ttl().ttl(PATIENCE).await.unwrap_err(),
                "cannot be combined",
            ),
        ];
        for (error, cause) in &errors {
            assert!(
                error.kind() == ErrorKind::InvalidRequest && error.message().contains(cause),
                "{error}"
            );
        }
        all.push(errors.map(|(error, _)| format!("{error:?}")));
    }
    assert_eq!(all[0], all[1]);
    handles[0].shutdown().await.unwrap();
}

#[tokio::test]
async fn http_takes_params_beside_every_expression() {
    let [db, _] = start().await;
    let revision = jobs(&db).await;
    let (only, params) = ("value.owner == owner", json!({"owner": QUOTED}));
    let in_query = format!("where={}&params={}", encode(only), encode(&params.to_string()));
    let post = async |path, body| http(&db, Method::POST, path, Some(body)).await;

    let found = post("query", json!({"where": only, "params": params})).await;
    assert_eq!(
        (&found["data"]["count"], &found["data"]["items"][0]["key"]),
        (&json!(1), &json!("job:2"))
    );
    for (name, holds) in [("job:1", false), ("job:2", true)] {
        let done = post(
            "txn",
            json!({"compare": [{"key": name, "where": only, "params": params}]}),
        )
        .await;
        assert_eq!(done["data"]["succeeded"], holds, "{done}");
    }
    post(
        "subscriptions",
        json!({"name": "s", "where": only, "params": params, "from_revision": revision}),
    )
    .await;
    for path in [
        format!("watch?{in_query}&from_revision={revision}&wait=30s"),
        "subscriptions/s/events?wait=30s".to_owned(),
    ] {
        let seen = http(&db, Method::GET, &path, None).await;
        let events = seen["data"]["events"]
            .as_array()
            .unwrap_or_else(|| panic!("{seen}"));
        assert_eq!(
            events.iter().map(|event| &event["key"]).collect::<Vec<_>>(),
            ["job:2"]
        );
    }
    for (name, stays) in [("job:1", true), ("job:2", false)] {
        http(&db, Method::DELETE, &format!("kv/{name}?{in_query}"), None).await;
        assert_eq!(db.exists(name).await.unwrap().into_inner(), stays);
    }
    for (refused, cause) in [
        (
            post("query", json!({"where": "a", "params": [1]})).await,
            "must be a JSON object",
        ),
        (
            post("query", json!({"params": params})).await,
            "`owner` is not used",
        ),
        (
            http(
                &db,
                Method::DELETE,
                &format!("kv/job:1?params={}", encode("{\"a\":1}")),
                None,
            )
            .await,
            "`a` is not used",
        ),
    ] {
        assert!(refused.to_string().contains(cause), "{refused}");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_record_stays_in_an_index_of_json_when_a_client_of_etcd_rewrites_it() {
    let [db, remote] = start().await;
    let etcd_put = async |name: &str, text: &str| {
        let body = json!({"key": STANDARD.encode(name), "value": STANDARD.encode(text)});
        send(
            Method::POST,
            format!("http://{}/v3/kv/put", db.etcd_address().unwrap()),
            Some(body),
        )
        .await
    };
    db.put("u:1", json!({"mail": "a"})).await.unwrap();
    etcd_put("u:2", r#"{"mail": "b"}"#).await;
    let index = json!({"name": "mail", "extractor": "$.mail", "unique": true, "json": true});
    http(&db, Method::POST, "indexes", Some(index)).await;
    filled(&db, "mail").await;
    assert_eq!(
        http(&db, Method::GET, "indexes/mail", None).await["data"]["json"],
        true
    );
    assert!(remote.index("mail").await.unwrap().definition.reads_json());

    assert!(etcd_put("u:1", r#"{"mail":"a"}"#).await["header"].is_object());
    assert!(etcd_put("u:3", r#"{"mail":"a"}"#).await["header"].is_null());
    let taken = remote.put("u:3", json!({"mail": "b"})).await.unwrap_err();
    assert_eq!(taken.kind(), ErrorKind::UniqueViolation);
    let found = remote.lookup("mail").limit(1).all().await.unwrap();
    assert_eq!(
        found
            .records
            .iter()
            .map(|record| record.key.to_string())
            .collect::<Vec<_>>(),
        ["u:1", "u:2"]
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn text_reads_like_its_document_with_and_without_an_index() {
    let [db, remote] = start().await;
    let texts = r#"1|-0|0.1|5e-324|1E2|"a"|"\ud83d\ude00"|[1,2]|[[1],{}]|{"a":1}|null|true|9007199254740993|01|1,"n":2|1e999|'a'"#;
    for (place, text) in texts.split('|').enumerate() {
        let text = format!("{{ \"n\":\t{text} }}");
        let document = document_from_json(&text).ok();
        db.put(format!("{place}t"), text).await.unwrap();
        let read = db
            .query()
            .prefix(format!("{place}t"))
            .select("it", "json")
            .await
            .unwrap();
        let fields = document
            .iter()
            .map(|document| ("it".to_owned(), document.clone()));
        assert_eq!(
            read.records[0].value.to_document(),
            Some(Document::Object(fields.collect()))
        );
        if let Some(document) = document {
            db.put(format!("{place}d"), document).await.unwrap();
        }
    }
    let filters = [
        "json.n == 1",
        "value.n == 1",
        "json.n > 0",
        "1 in json.n",
        "'a' in json.n",
        "json.n in ['a', true]",
    ];
    let mut scanned = Vec::new();
    for filter in filters {
        scanned.push(keys(db.query().filter(filter).await));
    }
    assert_eq!(scanned[..2], [vec!["0d", "0t"], vec!["0d"]]);
    for extractor in ["$.n", "value.n"] {
        remote.create_index("n", extractor).json().await.unwrap();
        filled(&db, "n").await;
        assert!(matches!(
            db.query().filter(filters[0]).explain().await.unwrap().reads,
            Reads::Index(_)
        ));
        for (filter, scanned) in filters.iter().zip(&scanned) {
            assert_eq!(
                &keys(remote.query().filter(filter).await),
                scanned,
                "{extractor}: {filter}"
            );
        }
        db.drop_index("n").await.unwrap();
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn totals_span_pages_and_a_put_keeps_its_deadline() {
    let handles = start().await;
    handles[0].create_index("n", "$.n").await.unwrap();
    filled(&handles[0], "n").await;
    for db in &handles {
        let revision = jobs(db).await;
        let query = || db.query().prefix("job:").limit(2);
        assert_eq!(keys(query().await).len(), 2);
        assert_eq!(keys(query().all().await).len(), 3);
        assert_eq!(keys(query().limit(1).offset(1).all().await), ["job:2", "job:3"]);
        for count in [0, 1, 3, 4] {
            let found = db.lookup("n").limit(2).first(count).await.unwrap();
            assert_eq!((found.records.len(), found.cursor), (count.min(3), None));
            assert_eq!(keys(query().first(count).await).len(), count.min(3));
        }
        let deadline = db
            .touch("job:1", Duration::from_secs(3_600))
            .await
            .unwrap()
            .expires_at;
        db.put("job:1", "new")
            .keep_ttl()
            .idempotency_key(revision.to_string())
            .await
            .unwrap();
        assert_eq!(query().await.unwrap().records[0].expires_at, deadline);
        assert_eq!(query().await.unwrap().records[0].value.as_text(), Some("new"));
    }
    handles[0].shutdown().await.unwrap();
}
