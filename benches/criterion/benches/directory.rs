//! One `get` of a command in a directory with 100,000 keys and no owner, from its start to its end.

use std::path::Path;
use std::time::SystemTime;

use concord_criterion::fixture::VALUE_BYTES;
use concord_criterion::random::key_of;
use concord_kv::interface::directory::Opener;
use concord_kv::{Concord, Config};
use criterion::{Criterion, criterion_group, criterion_main};

const KEYS: usize = 100_000;
const KEYS_PER_REQUEST: usize = 500;

async fn load(dir: &Path) {
    let db = Concord::open(Config::at(dir)).await.expect("the node starts");
    for first in (0..KEYS).step_by(KEYS_PER_REQUEST) {
        let items = (first..first + KEYS_PER_REQUEST).map(|number| (key_of(number), vec![1_u8; VALUE_BYTES]));
        db.put_many(items).await.expect("the store has room");
    }
    db.shutdown().await.expect("the node stops");
}

async fn get_once(dir: &Path, opener: Opener) {
    let opened = Concord::open_as(Config::at(dir), opener).await;
    let db = opened.expect("the directory has a store").db;
    assert!(
        db.get(key_of(KEYS - 1))
            .await
            .expect("the node runs")
            .data
            .is_some()
    );
    db.shutdown().await.expect("the node stops");
}

/// Returns the time of the last change of a folder, or of anything in it.
fn changed_at(path: &Path) -> Option<SystemTime> {
    let inside = path.read_dir().into_iter().flatten().flatten();
    let own = path.metadata().and_then(|found| found.modified()).ok();
    inside
        .map(|entry| changed_at(&entry.path()))
        .fold(own, Option::max)
}

/// `reader` is what `concord --dir DIR get` does. `owner` runs the node on the files, as a command that writes does.
fn get(c: &mut Criterion) {
    let runtime = tokio::runtime::Runtime::new().expect("the system has threads");
    let root = tempfile::tempdir().expect("the system has a temporary directory");
    let dir = root.path();
    runtime.block_on(load(dir));
    let mut group = c.benchmark_group("directory/get");
    group.sample_size(10);
    let before = changed_at(dir);
    group.bench_function("reader", |b| {
        b.iter(|| runtime.block_on(get_once(dir, Opener::Read { accepts_old: false })));
    });
    assert_eq!(changed_at(dir), before, "a reader changes no file");
    group.bench_function("owner", |b| {
        b.iter(|| runtime.block_on(get_once(dir, Opener::Command)))
    });
    group.finish();
}

criterion_group!(benches, get);
criterion_main!(benches);
