//! Feature flags: each process keeps them in a mirror, where changes arrive within milliseconds.
//! Run it: `cargo run --example feature_flags`.

use concord_kv::{Concord, Config, Error, Mirror};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Flag {
    /// The percentage of users for whom the feature is on.
    percent: u64,
}

/// Returns whether a feature is on for a user. The result stays the same until the percentage changes.
fn is_on(flags: &Mirror<Flag>, name: &str, user: u64) -> Result<bool, Error> {
    Ok(flags.get(name)?.is_some_and(|flag| user % 100 < flag.percent))
}

#[expect(clippy::print_stdout, reason = "an example shows what it did")]
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let db = Concord::open(Config::temporary()).await?;
    let mut flags = db.mirror::<Flag>("flag:").await?;

    let written = db.put_doc("flag:checkout", &Flag { percent: 25 }).await?;
    flags.reached(written.revision).await?;
    let mut count = 0;
    for user in 0..1_000 {
        count += u64::from(is_on(&flags, "checkout", user)?);
    }
    println!("the new checkout is on for {count} of 1000 users");
    assert_eq!(count, 250);

    // Deleting the flag turns the feature off.
    db.delete("flag:checkout").await?;
    while is_on(&flags, "checkout", 0)? {
        flags.changed().await?;
    }
    println!("and now it is off");

    db.shutdown().await?;
    Ok(())
}
