//! Gets on one thread and on two, for each kind of caller. The threads share their token and their keys.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use concord_kv::Concord;
use concord_kv::read::ReadConsistency;
use criterion::{Criterion, SamplingMode, Throughput};
use tokio::runtime::Runtime;

use crate::nodes::Nodes;
use crate::operations::{get, put_with_ttl};

/// Longer than the time for which the clock of a store counts as recent.
const QUIET: Duration = Duration::from_millis(300);

#[derive(Clone, Copy)]
enum Caller {
    Own,
    Token,
    Tenant,
    DistantTtl,
}

/// The last one leaves a key that can expire.
const CALLERS: [(&str, Caller); 4] = [
    ("own", Caller::Own),
    ("token", Caller::Token),
    ("tenant", Caller::Tenant),
    ("distant_ttl", Caller::DistantTtl),
];

async fn handle_of(nodes: &Nodes, caller: Caller) -> Concord {
    let db = nodes.leader();
    match caller {
        Caller::Own => db.clone(),
        Caller::Token => {
            let token = db.create_token().role("viewer").await;
            db.as_principal(token.expect("the role exists").secret.expose())
        }
        Caller::Tenant => nodes.tenant.clone(),
        Caller::DistantTtl => {
            put_with_ttl(db, 0).await;
            // tidy-allow(sleep): the measured case is a store without a recent write
            tokio::time::sleep(QUIET).await;
            db.clone()
        }
    }
}

/// Returns how long the threads need for so many gets each.
fn time(runtime: &Runtime, db: &Concord, threads: usize, gets: usize) -> Duration {
    let began = Instant::now();
    std::thread::scope(|scope| {
        for thread in 0..threads {
            scope.spawn(move || {
                runtime.block_on(async {
                    for number in (thread * gets..).take(gets) {
                        get(db, number, ReadConsistency::Leader).await;
                    }
                });
            });
        }
    });
    began.elapsed()
}

pub(crate) fn threads(criterion: &mut Criterion) {
    let runtime = Runtime::new().expect("the system has threads");
    // The node starts with the first benchmark that runs, so a filter does not wait for it.
    let nodes = LazyLock::new(|| runtime.block_on(Nodes::start(1)));
    let mut group = criterion.benchmark_group("threads");
    group.sampling_mode(SamplingMode::Flat);
    for (name, caller) in CALLERS {
        let handle = LazyLock::new(|| {
            let nodes: &Nodes = &nodes;
            runtime.block_on(handle_of(nodes, caller))
        });
        for threads in [1_usize, 2] {
            group.throughput(Throughput::Elements(threads as u64));
            group.bench_function(format!("get/{name}/{threads}"), |bencher| {
                let db: &Concord = &handle;
                bencher.iter_custom(|gets| {
                    time(&runtime, db, threads, usize::try_from(gets).unwrap_or(usize::MAX))
                });
            });
        }
    }
    group.finish();
    if let Some(nodes) = LazyLock::get(&nodes) {
        runtime
            .block_on(nodes.leader().shutdown())
            .expect("the node stops");
    }
}
