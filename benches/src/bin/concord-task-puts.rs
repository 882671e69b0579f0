//! A user's program for `concord-bench instructions`: an embedded node, the system's allocator, and a task that puts.
//!
//! Its argument is the data directory. Each line of its input is a number of puts. It prints a line whenever it waits for
//! the next one.

#![expect(clippy::print_stdout, reason = "its output is the point")]

use std::error::Error;
use std::ops::Range;
use std::time::Duration;

use concord_handle::{Concord, Config};

type Failure = Box<dyn Error + Send + Sync>;

const KEYS: u64 = 100_000;
/// A prime, which spreads consecutive numbers over the keys.
const STEP: u64 = 61_813;

fn main() -> Result<(), Failure> {
    let directory = std::env::args_os().nth(1).ok_or("name a data directory")?;
    let runtime = tokio::runtime::Runtime::new()?;
    // Valgrind is slow.
    let config = Config::at(directory).request_timeout(Duration::from_mins(1));
    let db = runtime.block_on(Concord::open(config))?;
    let mut done = 0;
    println!("{done}");
    for line in std::io::stdin().lines() {
        let end = done + line?.parse::<u64>()?;
        runtime.block_on(runtime.spawn(put(db.clone(), done..end)))??;
        done = end;
        println!("{done}");
    }
    Ok(runtime.block_on(db.shutdown())?)
}

async fn put(db: Concord, numbers: Range<u64>) -> Result<(), Failure> {
    for number in numbers {
        // Padding by `format!` would take thousands of instructions.
        let (mut key, mut value) = (
            (number * STEP % KEYS).to_string().into_bytes(),
            number.to_le_bytes().to_vec(),
        );
        key.resize(32, b'k');
        value.resize(100, b'v');
        db.put(key, value).await?;
    }
    Ok(())
}
