//! Leader election: one of several workers leads, and another one takes over when its lease ends. Fencing tokens reject the
//! writes of a former leader that has not noticed the change yet.
//! Run it: `cargo run --example leader_election`.

use concord_kv::recipes::Leadership;
use concord_kv::{Concord, Config, Error};
use futures::TryStreamExt as _;

/// The work of a leader: a write that succeeds only while it leads.
async fn schedule(leadership: &Leadership, job: &str) -> Result<(), Error> {
    leadership.put("schedule:next", job).await.map(|_| ())
}

#[expect(clippy::print_stdout, reason = "an example shows what it did")]
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::temp_dir().join(format!("concord-election-{}", std::process::id()));
    let db = Concord::open(Config::at(&directory)).await?;
    let election = db.election("scheduler");

    let first = election.campaign("worker-1").await?;
    println!("worker-1 leads with token {}", first.token());
    schedule(&first, "reports").await?;

    // The second worker waits until the first one does not lead any more.
    let waiting = tokio::spawn({
        let election = election.clone();
        async move { election.campaign("worker-2").await }
    });
    let mut leaders = std::pin::pin!(election.observe()?);
    let seen = leaders.try_next().await?.flatten();
    println!(
        "the current leader is {:?}",
        seen.as_ref().and_then(|leader| leader.text())
    );

    // The lease of the first worker ends, which it has not noticed yet.
    db.lease_revoke(first.lease()).await?;
    let second = waiting.await??;
    println!("worker-2 leads with token {}", second.token());
    assert!(second.token() > first.token());

    let late = schedule(&first, "twice").await;
    println!("the write of worker-1 was rejected: {}", late.is_err());
    assert!(late.is_err() && !first.is_held());
    schedule(&second, "invoices").await?;
    let next = db.get("schedule:next").await?;
    assert_eq!(next.as_ref().and_then(|entry| entry.text()), Some("invoices"));

    second.resign().await?;
    drop(first);
    db.shutdown().await?;
    std::fs::remove_dir_all(directory)?;
    Ok(())
}
