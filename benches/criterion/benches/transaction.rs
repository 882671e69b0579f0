//! A transfer between two rows on one embedded node: as a closure, as a hand-written compare and swap, and with 64 tasks
//! on 10 rows. Budgets are in benches/README.md.
//!
//! The disk is that of `CONCORD_BENCH_DIR`, by default of the target directory.

use concord_kv::txn::key;
use concord_kv::{Concord, Config, Error, Table};
use criterion::{Criterion, criterion_group, criterion_main};
use futures::future::join_all;

#[global_allocator]
static ALLOCATOR: concord_allocator::MiMalloc = concord_allocator::MiMalloc;

const ROWS: usize = 10;

#[derive(serde::Serialize, serde::Deserialize)]
struct Account {
    owner: String,
    balance: i64,
}

async fn closure(db: &Concord, accounts: &Table<Account>, from: usize, to: usize) -> Result<(), Error> {
    db.transaction(async |tx| {
        for (id, amount) in [(from, -1), (to, 1)] {
            let mut account = tx.get(accounts, id).await?.expect("the account exists");
            account.balance += amount;
            tx.put(accounts, id, &account)?;
        }
        Ok(())
    })
    .await
}

async fn compare_and_swap(db: &Concord, accounts: &Table<Account>) -> Result<(), Error> {
    let mut txn = db.txn();
    for (id, amount) in [(0, -1), (1, 1)] {
        let mut account = accounts.get(id).await?.expect("the account exists");
        account.value.balance += amount;
        let row = key(accounts.key(id));
        txn = txn
            .when(row.clone().mod_revision().is(account.mod_revision))
            .then(row.put_doc(&account.value));
    }
    assert!(txn.await?.succeeded, "no other client writes");
    Ok(())
}

async fn contend(db: &Concord, accounts: &Table<Account>) {
    let tasks = (0..64).map(|task| {
        let (db, accounts) = (db.clone(), accounts.clone());
        tokio::spawn(
            async move { closure(&db, &accounts, task % ROWS, (task + 1 + task / ROWS) % ROWS).await },
        )
    });
    for done in join_all(tasks).await {
        done.expect("no task panics")
            .expect("each transfer commits within the default timeout");
    }
}

fn transfer(criterion: &mut Criterion) {
    let root = std::env::var_os("CONCORD_BENCH_DIR").unwrap_or_else(|| env!("CARGO_TARGET_TMPDIR").into());
    let directory = tempfile::tempdir_in(root).expect("a directory");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let db = runtime
        .block_on(Concord::open(Config::at(directory.path())))
        .expect("the node starts");
    let accounts = db.table("account:");
    for id in 0..ROWS {
        let account = Account {
            owner: format!("owner {id}"),
            balance: 0,
        };
        runtime
            .block_on(async { accounts.put(id, &account).await })
            .expect("the put succeeds");
    }
    let mut group = criterion.benchmark_group("transfer");
    group.bench_function("compare_and_swap", |bencher| {
        bencher.iter(|| {
            runtime
                .block_on(compare_and_swap(&db, &accounts))
                .expect("it commits")
        });
    });
    group.bench_function("closure", |bencher| {
        bencher.iter(|| {
            runtime
                .block_on(closure(&db, &accounts, 0, 1))
                .expect("it commits")
        });
    });
    group.bench_function("64_tasks_on_10_rows", |bencher| {
        bencher.iter(|| runtime.block_on(contend(&db, &accounts)))
    });
    group.finish();
    let rows = runtime
        .block_on(async { accounts.list().await })
        .expect("the list succeeds");
    assert_eq!(rows.iter().map(|account| account.balance).sum::<i64>(), 0);
    runtime.block_on(db.shutdown()).expect("the node stops");
}

criterion_group!(benches, transfer);
criterion_main!(benches);
