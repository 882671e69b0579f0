//! Configuration in the store: a mirror keeps the settings in memory, and reports each change.
//! Run it, and write to it from elsewhere:
//! `cargo run --example config_watch -- /tmp/concord-config 127.0.0.1:4000` and
//! `concord put config:colour blue`.

use std::collections::BTreeMap;

use concord_server::{Concord, Config};

#[expect(clippy::print_stdout, reason = "an example shows what it did")]
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let mut config = Config::at(arguments.next().unwrap_or("./data".to_owned()));
    if let Some(address) = arguments.next() {
        config = config.http(address);
    }
    let db = Concord::open(config).await?;
    let mut settings = db.mirror::<String>("config:").await?;
    db.put("config:greeting", "hello").await?;
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        let now = tokio::select! {
            biased;
            // The user's wish to stop comes first.
            _ = &mut interrupted => return Ok(db.shutdown().await?),
            now = settings.changed() => now?,
        };
        let values: BTreeMap<_, _> = now.iter().map(|row| (&row.id, &row.value)).collect();
        println!("settings are now {values:?}");
        now.errors().for_each(|error| println!("ignored: {error}"));
    }
}
