//! One turn of hiqlite: three nodes in this process, which sync their logs before they acknowledge a write.
//!
//! The arguments are a directory, the filter for operations, and seconds. It prints the rates as a JSON list.

#[path = "../../src/workload.rs"]
mod workload;

use std::time::Duration;

use hiqlite::{Client, LogSync, Node, NodeConfig, Params};

use crate::workload::{Outcome, Row, Store, User, free_addresses, measure};

const NODES: usize = 3;
const START_TIMEOUT: Duration = Duration::from_secs(120);
const PUT: &str = "INSERT INTO users VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET json = excluded.json";

#[tokio::main]
async fn main() -> Outcome<()> {
    let words: Vec<_> = std::env::args().skip(1).collect();
    let [directory, only, seconds] = words.as_slice() else {
        return Err("expected a directory, a filter and seconds".into());
    };
    let length = Duration::try_from_secs_f64(seconds.parse()?)?;
    let nodes = tokio::time::timeout(START_TIMEOUT, start(directory)).await??;
    let leader = tokio::time::timeout(START_TIMEOUT, leader(&nodes)).await??;
    let create = "CREATE TABLE users (id TEXT PRIMARY KEY, json TEXT) WITHOUT ROWID";
    leader.execute(create, Vec::new()).await?;
    let rates = measure(Users(leader), only, length).await?;
    println!("{}", serde_json::to_string(&rates)?);
    // A shutdown waits for ten seconds, and the data is not needed again.
    std::process::exit(0)
}

async fn start(directory: &str) -> Outcome<Vec<Client>> {
    let addresses = free_addresses(2 * NODES)?;
    let member = |(id, pair): (u64, &[String])| Node {
        id,
        addr_raft: pair[0].clone(),
        addr_api: pair[1].clone(),
    };
    let members: Vec<_> = (1..).zip(addresses.chunks(2)).map(member).collect();
    let start = |member: &Node| {
        tokio::spawn(hiqlite::start_node(NodeConfig {
            node_id: member.id,
            nodes: members.clone(),
            listen_addr_api: "127.0.0.1".into(),
            listen_addr_raft: "127.0.0.1".into(),
            data_dir: format!("{directory}/{}", member.id).into(),
            wal_sync: LogSync::Immediate,
            secret_raft: "a benchmark has no secrets to keep".to_owned(),
            secret_api: "a benchmark has no secrets to keep".to_owned(),
            ..NodeConfig::default()
        }))
    };
    let mut nodes = Vec::new();
    for starting in members.iter().map(start).collect::<Vec<_>>() {
        nodes.push(starting.await??);
    }
    Ok(nodes)
}

/// Returns the leader, as soon as all nodes vote.
async fn leader(nodes: &[Client]) -> Outcome<Client> {
    loop {
        for node in nodes {
            let voters = node.metrics_db().await?.membership_config.voter_ids().count();
            if voters == NODES && node.is_leader_db().await {
                node.wait_until_healthy_db().await;
                return Ok(node.clone());
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

struct Users(Client);

fn parameters((id, user): &Row) -> Outcome<Params> {
    Ok(vec![id.into(), serde_json::to_string(user)?.into()])
}

fn user(row: &mut hiqlite::Row<'_>) -> Outcome<User> {
    Ok(serde_json::from_str(&row.try_get::<String>("json")?)?)
}

/// Its reads are linearizable, as those of Concord are.
impl Store for Users {
    const BLOCKS: bool = false;
    type Listed = Row;

    async fn get(&self, id: &str) -> Outcome<Option<User>> {
        let sql = "SELECT json FROM users WHERE id = $1";
        let mut rows = self.0.query_consistent(sql, vec![id.into()]).await?;
        rows.first_mut().map(user).transpose()
    }

    async fn list(&self) -> Outcome<Vec<Row>> {
        let sql = "SELECT id, json FROM users ORDER BY id";
        let rows = self.0.query_consistent(sql, Vec::new()).await?;
        rows.into_iter()
            .map(|mut row| Ok((row.try_get("id")?, user(&mut row)?)))
            .collect()
    }

    async fn put(&self, row: &Row) -> Outcome<()> {
        written(self.0.execute(PUT, parameters(row)?).await)
    }

    async fn put_many(&self, rows: &[Row]) -> Outcome<()> {
        let statements = rows.iter().map(|row| Ok((PUT, parameters(row)?)));
        let statements = statements.collect::<Outcome<Vec<_>>>()?;
        self.0.txn(statements).await?.into_iter().try_for_each(written)
    }

    /// A transaction of hiqlite cannot run code of the program, so SQL changes the row.
    async fn update(&self, id: &str) -> Outcome<u64> {
        let sql = "UPDATE users SET json = json_set(json, '$.visits', json_extract(json, '$.visits') + 1) \
                   WHERE id = $1 RETURNING json";
        let mut row = self.0.execute_returning_one(sql, vec![id.into()]).await?;
        Ok(user(&mut row)?.visits)
    }
}

fn written(rows: Result<usize, hiqlite::Error>) -> Outcome<()> {
    match rows? {
        1 => Ok(()),
        rows => Err(format!("a put has changed {rows} rows").into()),
    }
}
