//! A table of all tenants beside an ordinary table: 1,000 tenants with ten rows each, and as many rows in one table.
//!
//! In a crowded store, each tenant has a hundred times as many other keys, before and after its rows.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use concord_kv::{Concord, Config, Doc};
use criterion::{Criterion, SamplingMode};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::nodes::BULK;

const TENANTS: usize = 1_000;
const ROWS_OF_TENANT: usize = 10;
const ROWS: usize = TENANTS * ROWS_OF_TENANT;

/// The table of the tenant that looks up. Its entries lie in the middle of those of each value.
const OWN_TABLE: &str = "t0500:route:";

/// All tenants have the same ports, which is the worst case for their index.
#[derive(serde::Serialize, serde::Deserialize)]
struct Route {
    host: String,
    port: usize,
}

async fn load(db: &Concord, keys: impl Iterator<Item = String>) {
    let route = |number: usize| Route {
        host: format!("host-{number}.example"),
        port: number % ROWS_OF_TENANT,
    };
    let mut items = keys.zip((0..).map(route).map(Doc)).peekable();
    while items.peek().is_some() {
        let bulk: Vec<_> = items.by_ref().take(BULK).collect();
        db.put_many(bulk).await.expect("the store has room");
    }
}

fn keys_of_tenants(table: &str, count: usize) -> impl Iterator<Item = String> {
    (0..TENANTS).flat_map(move |tenant| (0..count).map(move |id| format!("t{tenant:04}:{table}:{id}")))
}

async fn start(other_keys_of_tenant: usize) -> (Concord, TempDir) {
    let root = std::env::var_os("CONCORD_BENCH_DIR").unwrap_or_else(|| env!("CARGO_TARGET_TMPDIR").into());
    let directory = tempfile::tempdir_in(root).expect("a directory");
    let db = Concord::open(Config::at(directory.path()))
        .await
        .expect("the node starts");
    load(&db, (0..ROWS).map(|id| format!("_one:route:{id}"))).await;
    load(&db, keys_of_tenants("route", ROWS_OF_TENANT)).await;
    for table in ["agent", "user"] {
        load(&db, keys_of_tenants(table, other_keys_of_tenant / 2)).await;
    }
    (db, directory)
}

async fn create_indexes(db: &Concord) {
    let routes = db
        .tenant_table::<Route>("route:")
        .expect("no recipe has this name");
    routes
        .ensure_typed_index("shared", "$.port")
        .await
        .expect("the index is built");
    let own = db.table::<Route>(OWN_TABLE);
    own.ensure_typed_index("own", "$.port")
        .await
        .expect("the index is built");
}

async fn list_one_table(db: &Concord) {
    let rows = db.table::<Route>("_one:route:").list().await;
    assert_eq!(rows.expect("the list succeeds").len(), ROWS);
}

async fn list_all_tenants(db: &Concord) {
    let routes = db
        .tenant_table::<Route>("route:")
        .expect("no recipe has this name");
    let rows = routes.list().await.expect("the list succeeds");
    assert_eq!(rows.iter().flatten().count(), ROWS);
}

async fn look_up_value(db: &Concord, index: &str) {
    let rows = db.table::<Route>(OWN_TABLE).lookup(index).equal(3).await;
    assert_eq!(rows.expect("the lookup succeeds").len(), 1);
}

async fn look_up_range(db: &Concord, index: &str) {
    let rows = db.table::<Route>(OWN_TABLE).lookup(index).from(2).before(7).await;
    assert_eq!(rows.expect("the lookup succeeds").len(), 5);
}

fn time(runtime: &Runtime, iterations: u64, operation: impl AsyncFn()) -> Duration {
    runtime.block_on(async {
        let began = Instant::now();
        for _ in 0..iterations {
            operation().await;
        }
        began.elapsed()
    })
}

pub(crate) fn tenants(criterion: &mut Criterion) {
    let runtime = Runtime::new().expect("the system has threads");
    for (name, other_keys) in [("tenants", 0), ("tenants_crowded", 100 * ROWS_OF_TENANT)] {
        // The node starts with the first benchmark that runs, so a filter does not wait for it.
        let node = LazyLock::new(|| {
            let node = runtime.block_on(start(other_keys));
            if other_keys == 0 {
                runtime.block_on(create_indexes(&node.0));
            }
            node
        });
        let mut group = criterion.benchmark_group(name);
        group.sampling_mode(SamplingMode::Flat);
        group.bench_function("list/one_table", |bencher| {
            let db = &node.0;
            bencher.iter_custom(|count| time(&runtime, count, async || list_one_table(db).await));
        });
        group.bench_function("list/all_tenants", |bencher| {
            let db = &node.0;
            bencher.iter_custom(|count| time(&runtime, count, async || list_all_tenants(db).await));
        });
        // Other keys have no entries, so they do not matter for a lookup.
        let indexes: &[&str] = if other_keys == 0 { &["own", "shared"] } else { &[] };
        for index in indexes {
            group.bench_function(format!("lookup_value/{index}_index"), |bencher| {
                let db = &node.0;
                bencher.iter_custom(|count| time(&runtime, count, async || look_up_value(db, index).await));
            });
            group.bench_function(format!("lookup_range/{index}_index"), |bencher| {
                let db = &node.0;
                bencher.iter_custom(|count| time(&runtime, count, async || look_up_range(db, index).await));
            });
        }
        group.finish();
        if let Some((db, _)) = LazyLock::get(&node) {
            runtime.block_on(db.shutdown()).expect("the node stops");
        }
    }
}
