//! The rows, the operations and their checks. The program for hiqlite uses this file too.
//!
//! Every write changes its row, because SQLite neither writes nor syncs a row that stays the same. Every answer is
//! checked, and after each measurement the whole table is compared with what was written.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

const ROWS: usize = 10_000;
const BATCH_ROWS: usize = 500;
const CALLERS: usize = 64;
/// The number of gets between two looks at the clock, which would otherwise be a tenth of the time.
const GETS_IN_A_STEP: usize = 100;

pub(crate) type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct User {
    name: String,
    email: String,
    pub(crate) visits: u64,
    tags: Vec<String>,
}

/// An id with its row.
pub(crate) type Row = (String, User);

/// A row in the form that its store returns, so that no store pays for a conversion.
pub(crate) trait Listed {
    fn parts(&self) -> (&str, &User);
}

impl Listed for Row {
    fn parts(&self) -> (&str, &User) {
        (&self.0, &self.1)
    }
}

/// One table. A write returns when it is on the disk.
pub(crate) trait Store: Send + Sync + 'static {
    /// Whether its calls block. Concurrent callers are then threads, and otherwise tasks.
    const BLOCKS: bool;
    /// A row as a list returns it.
    type Listed: Listed;

    fn get(&self, id: &str) -> impl Future<Output = Outcome<Option<User>>> + Send;
    /// Returns all rows in the order of their ids.
    fn list(&self) -> impl Future<Output = Outcome<Vec<Self::Listed>>> + Send;
    fn put(&self, row: &Row) -> impl Future<Output = Outcome<()>> + Send;
    /// Stores all rows atomically.
    fn put_many(&self, rows: &[Row]) -> impl Future<Output = Outcome<()>> + Send;
    /// Adds one to the visits of a row atomically, and returns the sum.
    fn update(&self, id: &str) -> impl Future<Output = Outcome<u64>> + Send;
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Get,
    List,
    Put {
        callers: usize,
    },
    PutMany,
    Update {
        callers: usize,
    },
    /// One caller in a spawned task, as in a web handler.
    PutInTask,
    UpdateInTask,
}

/// The operations whose names contain `only`, in the order of the table.
pub(crate) fn operations(only: &str) -> impl Iterator<Item = (&'static str, Operation)> {
    [
        ("get, 1 caller", Operation::Get),
        ("list of all rows", Operation::List),
        ("put, 1 caller", Operation::Put { callers: 1 }),
        ("put, 1 caller in a task", Operation::PutInTask),
        ("put, 16 callers", Operation::Put { callers: 16 }),
        ("put, 64 callers", Operation::Put { callers: CALLERS }),
        ("put_many of 500", Operation::PutMany),
        ("update of one row, 1 caller", Operation::Update { callers: 1 }),
        ("update of one row, 1 caller in a task", Operation::UpdateInTask),
        (
            "update of one row, 64 callers",
            Operation::Update { callers: CALLERS },
        ),
    ]
    .into_iter()
    .filter(move |(name, _)| name.contains(only))
}

/// Fills an empty store, and returns the rows per second of each operation.
pub(crate) async fn measure<S: Store>(store: S, only: &str, length: Duration) -> Outcome<Vec<f64>> {
    let (store, mut rows) = (Arc::new(store), shuffled_rows());
    for batch in rows.chunks(BATCH_ROWS) {
        store.put_many(batch).await?;
    }
    let mut rates = Vec::new();
    for (name, operation) in operations(only) {
        let mut sorted = rows.clone();
        sorted.sort_by(|left, right| left.0.cmp(&right.0));
        let start = Instant::now();
        let end = start + length;
        let count = match operation {
            Operation::Get => gets(&*store, &rows, end).await,
            Operation::List => lists(&*store, &sorted, end).await,
            Operation::Put { callers } => puts(&store, &mut rows, callers, end).await,
            Operation::PutMany => batches(&*store, &mut rows, end).await,
            Operation::Update { callers } => updates(&store, &mut rows[0], callers, end).await,
            Operation::PutInTask | Operation::UpdateInTask => {
                in_task(&store, &mut rows, operation, end).await
            }
        };
        let seconds = start.elapsed().as_secs_f64();
        let count = count.map_err(|error| format!("{name}: {error}"))?;
        eprintln!("  {name}: {count} rows in {seconds:.2} s");
        rates.push(count as f64 / seconds);

        sorted.clone_from(&rows);
        sorted.sort_by(|left, right| left.0.cmp(&right.0));
        let found = store.list().await?;
        if !found
            .iter()
            .map(Listed::parts)
            .eq(sorted.iter().map(Listed::parts))
        {
            return Err(format!("{name}: the table differs from what was written").into());
        }
    }
    Ok(rates)
}

/// Returns the rows in a fixed random order. Each has another number of visits, so the number identifies it.
pub(crate) fn shuffled_rows() -> Vec<Row> {
    let row = |number: usize| {
        let user = User {
            name: format!("User number {number}"),
            email: format!("user{number}@example.com"),
            visits: number as u64 * 100_000,
            tags: vec!["customer".to_owned(), format!("group-{}", number % 100)],
        };
        (format!("{number:08}"), user)
    };
    let mut numbers: Vec<usize> = (0..ROWS).collect();
    let mut state = 1_u64;
    for last in (1..ROWS).rev() {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        numbers.swap(last, (state >> 33) as usize % (last + 1));
    }
    numbers.into_iter().map(row).collect()
}

pub(crate) async fn gets(store: &impl Store, rows: &[Row], end: Instant) -> Outcome<usize> {
    let mut count = 0;
    for step in rows.chunks(GETS_IN_A_STEP).cycle() {
        for (id, user) in step {
            if store.get(id).await?.map(|found| found.visits) != Some(user.visits) {
                return Err(format!("the row {id} is wrong or missing").into());
            }
        }
        count += step.len();
        if Instant::now() >= end {
            break;
        }
    }
    Ok(count)
}

async fn lists(store: &impl Store, sorted: &[Row], end: Instant) -> Outcome<usize> {
    let mut count = 0;
    while count == 0 || Instant::now() < end {
        let found = store.list().await?;
        let visits = found.iter().map(|row| row.parts().1.visits);
        if !visits.eq(sorted.iter().map(|row| row.1.visits)) {
            return Err("rows are wrong or missing".into());
        }
        count += found.len();
    }
    Ok(count)
}

/// Each caller has its own rows, so their last values are known.
pub(crate) async fn puts<S: Store>(
    store: &Arc<S>,
    rows: &mut Vec<Row>,
    callers: usize,
    end: Instant,
) -> Outcome<usize> {
    let caller = |left: usize| {
        let (store, mut own) = (Arc::clone(store), rows.split_off(rows.len() - rows.len() / left));
        async move {
            let mut count = 0;
            while count == 0 || Instant::now() < end {
                let place = count % own.len();
                own[place].1.visits += 1;
                store.put(&own[place]).await?;
                count += 1;
            }
            Ok((own, count))
        }
    };
    let callers = (1..=callers).rev().map(caller).collect();
    let mut total = 0;
    for (own, count) in together::<S, _>(callers).await? {
        rows.extend(own);
        total += count;
    }
    Ok(total)
}

async fn batches(store: &impl Store, rows: &mut [Row], end: Instant) -> Outcome<usize> {
    let mut count = 0;
    while count == 0 || Instant::now() < end {
        let batch = &mut rows[count % ROWS..][..BATCH_ROWS];
        batch.iter_mut().for_each(|(_, user)| user.visits += 1);
        store.put_many(batch).await?;
        count += BATCH_ROWS;
    }
    Ok(count)
}

async fn updates<S: Store>(store: &Arc<S>, row: &mut Row, callers: usize, end: Instant) -> Outcome<usize> {
    let caller = |_| {
        let (store, id) = (Arc::clone(store), row.0.clone());
        async move {
            let mut sums = Vec::new();
            while sums.is_empty() || Instant::now() < end {
                sums.push(store.update(&id).await?);
            }
            Ok(sums)
        }
    };
    let mut sums = together::<S, _>((0..callers).map(caller).collect())
        .await?
        .concat();
    sums.sort_unstable();
    for &sum in &sums {
        row.1.visits += 1;
        if sum != row.1.visits {
            return Err(format!("an update returned {sum} instead of {}", row.1.visits).into());
        }
    }
    Ok(sums.len())
}

async fn in_task<S: Store>(
    store: &Arc<S>,
    rows: &mut Vec<Row>,
    operation: Operation,
    end: Instant,
) -> Outcome<usize> {
    let (store, mut own) = (Arc::clone(store), std::mem::take(rows));
    let caller = start::<S, _>(async move {
        let count = match operation {
            Operation::PutInTask => puts(&store, &mut own, 1, end).await,
            _ => updates(&store, &mut own[0], 1, end).await,
        };
        (own, count)
    });
    let (own, count) = caller.await?;
    *rows = own;
    count
}

fn start<S: Store, T: Send + 'static>(caller: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    if S::BLOCKS {
        tokio::task::spawn_blocking(|| tokio::runtime::Handle::current().block_on(caller))
    } else {
        tokio::spawn(caller)
    }
}

/// Runs the callers at once. A single one runs in `main`, as in the README's program.
pub(crate) async fn together<S: Store, T: Send + 'static>(
    mut callers: Vec<impl Future<Output = Outcome<T>> + Send + 'static>,
) -> Outcome<Vec<T>> {
    if callers.len() == 1 {
        return Ok(vec![callers.remove(0).await?]);
    }
    let mut results = Vec::new();
    for running in callers.into_iter().map(start::<S, _>).collect::<Vec<_>>() {
        results.push(running.await??);
    }
    Ok(results)
}

/// Returns addresses on the loopback interface that were free a moment ago.
pub(crate) fn free_addresses(count: usize) -> Outcome<Vec<String>> {
    let listeners = (0..count).map(|_| std::net::TcpListener::bind("127.0.0.1:0"));
    let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
    listeners
        .iter()
        .map(|listener| Ok(listener.local_addr()?.to_string()))
        .collect()
}
