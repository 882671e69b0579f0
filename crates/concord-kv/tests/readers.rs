//! Readers keep state of their own for speed. It changes no answer, no limit and no count.

use concord_kv::{Concord, Config, Error, ErrorKind};
use tokio::runtime::Handle;

const THREADS: usize = 3;

/// Returns a node with the key `acme:mode`, and the secret of the token `app` of its tenant `acme`.
async fn start(rate: u64) -> Result<(Concord, String), Error> {
    let db = Concord::open(Config::temporary()).await.expect("the node starts");
    db.tenants().create("acme").max_ops_per_sec(rate).await?;
    let token = db.create_token().name("app").role("tenant_acme").await?;
    db.put("acme:mode", "0").await?;
    Ok((db, token.secret.expose().to_owned()))
}

/// Reads on several threads, with a new handle for each get. Returns the outcome of each get.
fn read_together(db: &Concord, token: &str, gets: usize) -> Vec<Result<String, ErrorKind>> {
    let runtime = Handle::current();
    let read = || {
        runtime.block_on(async {
            let mut outcomes = Vec::new();
            for _ in 0..gets {
                let found = db.as_principal(token).get("acme:mode").await;
                let text = found.map(|found| {
                    found
                        .as_ref()
                        .and_then(|entry| entry.text())
                        .unwrap_or("")
                        .to_owned()
                });
                outcomes.push(text.map_err(|error| error.kind()));
            }
            outcomes
        })
    };
    std::thread::scope(|scope| {
        let threads = [(); THREADS].map(|()| scope.spawn(read));
        let joined = threads
            .into_iter()
            .map(|thread| thread.join().expect("no get panics"));
        joined.flatten().collect()
    })
}

async fn metric(db: &Concord, series: &str) -> Option<f64> {
    let text = db.metrics().await.ok()?;
    text.lines()
        .find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn all_threads_see_a_write_and_a_revocation_at_once() {
    let (db, token) = start(1_000_000).await.unwrap();
    for value in ["1", "2"] {
        db.put("acme:mode", value).await.unwrap();
        assert_eq!(
            read_together(&db, &token, 2),
            vec![Ok(value.to_owned()); 2 * THREADS]
        );
    }
    db.revoke_token("app").await.unwrap();
    assert_eq!(
        read_together(&db, &token, 1),
        vec![Err(ErrorKind::Unauthorized); THREADS]
    );
    db.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_rate_counts_at_once_and_each_read_is_counted_once() {
    const GETS: usize = 1_500;
    let (db, token) = start(1_000_000).await.unwrap();
    assert!(read_together(&db, &token, GETS).iter().all(Result::is_ok));
    db.tenants().update("acme").max_ops_per_sec(0).await.unwrap();
    assert_eq!(
        read_together(&db, &token, 1),
        vec![Err(ErrorKind::RateLimited); THREADS]
    );
    for (result, count) in [("ok", GETS * THREADS), ("rate_limited", THREADS)] {
        let series = format!("concord_tenant_requests_total{{tenant=\"acme\",result=\"{result}\"}}");
        assert_eq!(metric(&db, &series).await, Some(count as f64), "{series}");
    }
    db.shutdown().await.unwrap();
}

/// A row that is read in place, one that is not, a missing one and an unfit one.
#[tokio::test]
async fn each_get_of_a_table_is_one_read() {
    let (db, token) = start(1_000_000).await.unwrap();
    let own = db.table::<Vec<u32>>("acme:list:");
    let written = own.put("small", &vec![1]).await.unwrap();
    own.put("large", &vec![7; 100_000]).await.unwrap();
    db.put_many([("acme:list:text", "[2]"), ("acme:list:unfit", "no")])
        .await
        .unwrap();
    let lists = db.as_principal(&token).table::<Vec<u32>>("acme:list:");
    let small = lists.get("small").await.unwrap().unwrap();
    assert_eq!(
        (small.id.as_str(), small.mod_revision),
        ("small", written.revision)
    );
    assert_eq!(small.value, [1]);
    assert_eq!(lists.get("large").await.unwrap().unwrap().value.len(), 100_000);
    assert_eq!(lists.get("text").await.unwrap().unwrap().value, [2]);
    assert!(lists.get("missing").await.unwrap().is_none());
    assert_eq!(
        lists.get("unfit").await.unwrap_err().kind(),
        ErrorKind::InvalidValue
    );
    let series = r#"concord_tenant_requests_total{tenant="acme",result="ok"}"#;
    assert_eq!(metric(&db, series).await, Some(5.0));
    db.shutdown().await.unwrap();
}
