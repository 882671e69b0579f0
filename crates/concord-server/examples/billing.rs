//! One program with a table, a mirror and a lock. Its variables decide where the data is:
//! `CONCORD_DATA_DIR=./data cargo run --example billing` embeds a node, `CONCORD_PEERS_*` make that
//! node a member of a cluster, and `CONCORD_ENDPOINTS=127.0.0.1:4000` uses servers instead.

use concord_kv::Concord;

#[derive(serde::Serialize, serde::Deserialize)]
struct Account {
    balance: i64,
}

#[expect(clippy::print_stdout, reason = "an example shows what it did")]
#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let db = Concord::from_env().await?;
    let accounts = db.table::<Account>("account:");
    let config = db.mirror::<i64>("config:").await?;

    let lock = db.lock("billing").acquire().await?;
    let fee = config.get("fee")?.unwrap_or(10);
    // Commits only if this process still holds the lock, and no other client has changed the account.
    let charge = lock.transaction(async |tx| {
        let mut ada = tx
            .get(&accounts, "ada")
            .await?
            .unwrap_or(Account { balance: 100 });
        ada.balance -= fee;
        tx.put(&accounts, "ada", &ada)?;
        Ok::<_, concord_kv::Error>(ada.balance)
    });
    println!("ada has paid {fee}, and has {} left", charge.await?);
    lock.release().await?;
    Ok(db.shutdown().await?)
}
