//! One program with a table, a mirror and a lock. Its variables decide where the data is:
//! `CONCORD_DATA_DIR=./data cargo run -p concord-server --example billing` embeds a node, `CONCORD_PEERS_*` make that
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
    if accounts.get("ada").await?.is_none() {
        accounts.insert("ada", &Account { balance: 100 }).await?;
    }
    let fee = config.get("fee")?.unwrap_or(10);
    if let Some(ada) = accounts.update("ada", |ada| ada.balance -= fee).await? {
        println!("ada has paid {fee}, and has {} left", ada.balance);
    }
    lock.release().await?;
    Ok(db.shutdown().await?)
}
