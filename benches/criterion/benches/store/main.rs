//! The operations that an application calls on `concord-kv`, on one node and on three. Every write is synced.
//!
//! The throughput counts keys, or else queries. The disk is that of `CONCORD_BENCH_DIR`, by default of the target directory.

mod nodes;
mod operations;
mod tenants;
mod threads;

use std::time::{Duration, Instant};

use concord_kv::Concord;
use concord_kv::read::ReadConsistency;
use criterion::measurement::WallTime;
use criterion::{BenchmarkGroup, Criterion, SamplingMode, Throughput, criterion_group, criterion_main};
use tokio::runtime::Runtime;

use crate::nodes::{BULK, Nodes};
use crate::operations::{CALLERS, PUTS_PER_CALLER, get, put, put_concurrently};

const LEVELS: [(&str, ReadConsistency); 3] = [
    ("strong", ReadConsistency::Strong),
    ("leader", ReadConsistency::Leader),
    ("eventual", ReadConsistency::Eventual),
];

/// The benchmarks of one cluster. It starts with the first one that runs, so a filter or `--list` does not wait for it.
struct Suite<'a> {
    group: BenchmarkGroup<'a, WallTime>,
    runtime: Runtime,
    node_count: u64,
    nodes: Option<Nodes>,
}

impl<'a> Suite<'a> {
    fn new(criterion: &'a mut Criterion, name: &str, node_count: u64) -> Self {
        let mut group = criterion.benchmark_group(name);
        group.sampling_mode(SamplingMode::Flat);
        let runtime = Runtime::new().expect("the system has threads");
        Self {
            group,
            runtime,
            node_count,
            nodes: None,
        }
    }

    /// Measures an operation that counts as so many `elements`, on the handle that `choose` returns.
    fn measure(
        &mut self,
        name: &str,
        elements: usize,
        choose: fn(&Nodes) -> &Concord,
        operation: impl AsyncFn(&Concord, usize),
    ) {
        let mut number = 0;
        self.group.throughput(Throughput::Elements(elements as u64));
        self.group.bench_function(name, |bencher| {
            let nodes = self
                .nodes
                .get_or_insert_with(|| self.runtime.block_on(Nodes::start(self.node_count)));
            let db = choose(nodes);
            bencher.iter_custom(|iterations| {
                self.runtime.block_on(async {
                    let began = Instant::now();
                    for _ in 0..iterations {
                        operation(db, number).await;
                        number += 1;
                    }
                    began.elapsed()
                })
            });
        });
    }

    fn puts_and_gets(&mut self, prefix: &str, choose: fn(&Nodes) -> &Concord) {
        for (name, level) in LEVELS {
            self.measure(&format!("{prefix}get/{name}"), 1, choose, async |db, number| {
                get(db, number, level).await
            });
        }
        self.measure(&format!("{prefix}put/alone"), 1, choose, put);
        let puts = CALLERS * PUTS_PER_CALLER;
        self.measure(&format!("{prefix}put/64_callers"), puts, choose, put_concurrently);
    }

    fn finish(self) {
        self.group.finish();
        if let Some(nodes) = self.nodes {
            self.runtime.block_on(nodes.stop());
        }
    }
}

fn one_node(criterion: &mut Criterion) {
    let mut suite = Suite::new(criterion, "one_node", 1);
    suite.puts_and_gets("", Nodes::leader);
    suite.puts_and_gets("token/", |nodes| &nodes.tenant);
    suite.measure("get_many/500", BULK, Nodes::leader, operations::get_many);
    suite.measure("put_many/500", BULK, Nodes::leader, operations::put_many);
    suite.measure("query/10_of_1000", 1, Nodes::leader, operations::query);
    suite.measure("lookup/1_of_1000", 1, Nodes::leader, operations::lookup);
    suite.measure("put/if_value", 1, Nodes::leader, operations::put_if_value);
    // These come last, because they leave keys that can expire.
    suite.measure("put/ttl", 1, Nodes::leader, operations::put_with_ttl);
    suite.measure("touch", 1, Nodes::leader, operations::touch);
    suite.finish();
}

fn three_nodes(criterion: &mut Criterion) {
    let mut suite = Suite::new(criterion, "three_nodes", 3);
    suite.puts_and_gets("at_leader/", Nodes::leader);
    suite.puts_and_gets("at_follower/", Nodes::follower);
    suite.finish();
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(20)
        .warm_up_time(Duration::from_secs(1))
        .measurement_time(Duration::from_secs(3));
    targets = one_node, three_nodes, tenants::tenants, threads::threads
}
criterion_main!(benches);
