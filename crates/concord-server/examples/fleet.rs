//! The program of `docs/guide/start-rust.md`: a proxy follows a setting, and the instances of a service.
//! Run `cargo run --example fleet -- proxy`, and the other roles beside it. They share the directory `./data`.

#![expect(clippy::print_stdout, reason = "an example shows what it did")]

use concord_kv::{Concord, Config, Mirror};

type Failure = Box<dyn std::error::Error>;

/// Prints the setting, and each new value of it.
async fn follow_settings(mut settings: Mirror<u32>) -> Result<(), Failure> {
    loop {
        println!("timeout: {} s", settings.get("timeout")?.unwrap_or(30));
        settings.changed().await?;
    }
}

/// Prints the instances of the service `web`, and each new list of them.
async fn follow_instances(db: &Concord) -> Result<(), Failure> {
    let mut lists = db.registry().watch("web")?;
    while let Some(list) = lists.next().await {
        let addresses: Vec<_> = list?.iter().map(|found| found.value.to_string()).collect();
        println!("instances: {addresses:?}");
    }
    Ok(())
}

async fn proxy(db: &Concord) -> Result<(), Failure> {
    let settings = db.mirror("setting:").await?;
    tokio::try_join!(follow_settings(settings), follow_instances(db))?;
    Ok(())
}

/// Keeps an instance of `web` registered for as long as this process lives.
async fn web(db: &Concord, name: &str, address: &str) -> Result<(), Failure> {
    let registration = db.registry().register("web", name, address).await?;
    registration.ended().await; // A real instance would serve its requests here.
    Ok(registration.check()?)
}

async fn set(db: &Concord, seconds: u32) -> Result<(), Failure> {
    db.put("setting:timeout", seconds).await?;
    Ok(())
}

pub(crate) async fn run(arguments: &[&str]) -> Result<(), Failure> {
    let db = Concord::open(Config::at("./data").shared()).await?;
    match arguments {
        ["proxy"] => proxy(&db).await?,
        ["web", name, address] => web(&db, name, address).await?,
        ["set", seconds] => set(&db, seconds.parse()?).await?,
        _ => return Err("usage: proxy | web NAME ADDRESS | set SECONDS".into()),
    }
    Ok(db.shutdown().await?)
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    run(&Vec::from_iter(arguments.iter().map(String::as_str))).await
}
