//! Service discovery: instances register themselves, and clients receive every change of the list.
//! Run it: `cargo run --example service_discovery`.

use std::time::Duration;

use concord_kv::recipes::{Instance, Observation};
use concord_kv::{Concord, Config, Error};

/// Waits for the next change, and returns the addresses of the registered instances.
async fn next_addresses(instances: &mut Observation<Vec<Instance>>) -> Result<Vec<String>, Error> {
    let registered = instances.next().await.transpose()?.unwrap_or_default();
    let addresses = registered.iter().filter_map(|instance| instance.value.as_text());
    Ok(addresses.map(str::to_owned).collect())
}

#[expect(clippy::print_stdout, reason = "an example shows what it did")]
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::temp_dir().join(format!("concord-discovery-{}", std::process::id()));
    let db = Concord::open(Config::at(&directory)).await?;

    // If the process of an instance ends without deregistering, its entry expires after this time.
    let registry = db.registry().ttl(Duration::from_secs(1));
    let first = registry.register("web", "host-1", "10.0.0.1:80").await?;
    let mut web = registry.watch("web")?;
    println!("one instance: {:?}", next_addresses(&mut web).await?);

    let second = registry.register("web", "host-2", "10.0.0.2:80").await?;
    println!("two instances: {:?}", next_addresses(&mut web).await?);
    println!("services: {:?}", registry.services().await?);

    // This removes the entry at once.
    first.deregister().await?;
    println!("after deregistration: {:?}", next_addresses(&mut web).await?);

    // Without deregistration, the entry is removed when its lease ends.
    drop(second);
    println!("no instance left: {:?}", next_addresses(&mut web).await?);

    db.shutdown().await?;
    std::fs::remove_dir_all(directory)?;
    Ok(())
}
