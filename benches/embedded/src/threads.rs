//! Gets of one thread and of two, for each kind of caller. The threads share a token, as those of a service do.

use std::path::Path;
use std::time::{Duration, Instant};

use concord_kv::{Concord, Config};
use tokio::runtime::Handle;

use crate::median;
use crate::options::Options;
use crate::workload::Outcome;

const KEYS: usize = 10_000;
const BATCH_KEYS: usize = 500;
/// The number of gets between two looks at the clock.
const GETS_IN_A_STEP: usize = 100;

struct Caller {
    name: &'static str,
    db: Concord,
    /// The token from which each get makes a handle of its own.
    token_of_each: Option<String>,
}

impl Caller {
    fn new(name: &'static str, db: Concord) -> Self {
        Self {
            name,
            db,
            token_of_each: None,
        }
    }

    /// Returns the gets per second of this thread. The value of each key is the key.
    async fn gets(&self, keys: &[String], length: Duration) -> Outcome<f64> {
        let start = Instant::now();
        let mut count = 0;
        for step in keys.chunks(GETS_IN_A_STEP).cycle() {
            for key in step {
                let key = key.as_str();
                let found = match &self.token_of_each {
                    Some(token) => self.db.as_principal(token).get(key).await?,
                    None => self.db.get(key).await?,
                };
                if found.as_ref().and_then(|entry| entry.text()) != Some(key) {
                    return Err(format!("{}: the key {key} is wrong or missing", self.name).into());
                }
            }
            count += step.len();
            if start.elapsed() >= length {
                break;
            }
        }
        Ok(count as f64 / start.elapsed().as_secs_f64())
    }

    /// Returns the gets per second of all threads. Each has its own keys.
    fn rate(&self, keys: &[String], threads: usize, length: Duration) -> Outcome<f64> {
        let runtime = Handle::current();
        std::thread::scope(|scope| {
            let mut running = Vec::new();
            for own in keys.chunks(KEYS / 2).take(threads) {
                let runtime = &runtime;
                running.push(scope.spawn(move || runtime.block_on(self.gets(own, length))));
            }
            let mut total = 0.0;
            for thread in running {
                total += thread.join().map_err(|_| "a thread has panicked")??;
            }
            Ok(total)
        })
    }
}

async fn open(directory: &Path, keys: &[String]) -> Outcome<Concord> {
    let db = Concord::open(Config::at(directory)).await?;
    // The rate is checked, but never reached.
    db.tenants().create("acme").max_ops_per_sec(100_000_000).await?;
    for batch in keys.chunks(BATCH_KEYS) {
        db.put_many(batch.iter().map(|key| (key.as_str(), key.as_str())))
            .await?;
    }
    Ok(db)
}

pub(crate) async fn compare(options: &Options) -> Outcome<()> {
    // A prime step visits each number once, in an order that the processor cannot predict.
    let key = |number: usize| format!("acme:{:08}", number * 7919 % KEYS);
    let keys: Vec<String> = (0..KEYS).map(key).collect();
    let directory = tempfile::tempdir_in(&options.directory)?;
    let db = open(&directory.path().join("plain"), &keys).await?;
    let expiring = open(&directory.path().join("expiring"), &keys).await?;
    let day = Duration::from_secs(86_400);
    expiring.put("session", "alice").ttl(day).await?;
    let viewer = db.create_token().role("viewer").await?;
    let tenant = db.create_token().role("tenant_acme").await?;
    let callers = [
        Caller::new("own handle", db.clone()),
        Caller::new("token", db.as_principal(viewer.secret.expose())),
        Caller::new("tenant", db.as_principal(tenant.secret.expose())),
        Caller {
            token_of_each: Some(tenant.secret.expose().to_owned()),
            ..Caller::new("tenant, a new handle for each get", db.clone())
        },
        Caller::new("own handle, a distant TTL", expiring.clone()),
    ];
    print_table(&callers, &keys, options)?;
    db.shutdown().await?;
    Ok(expiring.shutdown().await?)
}

/// Measures the callers in rounds, and prints the medians. The first caller is the base of the last column.
fn print_table(callers: &[Caller], keys: &[String], options: &Options) -> Outcome<()> {
    let mut rates: Vec<Vec<(f64, f64)>> = vec![Vec::new(); callers.len()];
    for _ in 0..options.rounds.get() {
        for (caller, rounds) in callers.iter().zip(&mut rates) {
            let one = caller.rate(keys, 1, options.length)?;
            let two = caller.rate(keys, 2, options.length)?;
            rounds.push((one, two));
        }
    }
    println!("| gets per second | one thread | two threads | two to one | one thread, to the own handle |");
    println!("|{}", " --- |".repeat(5));
    let own = median(rates[0].iter().map(|round| round.0).collect());
    for (caller, rounds) in callers.iter().zip(&rates) {
        let one = median(rounds.iter().map(|round| round.0).collect());
        let two = median(rounds.iter().map(|round| round.1).collect());
        let name = caller.name;
        println!(
            "| {name} | {one:.0} | {two:.0} | {:.2} | {:.2} |",
            two / one,
            one / own
        );
    }
    Ok(())
}
