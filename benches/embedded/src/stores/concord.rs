//! Concord with its default settings: one node, or three in this process.

use std::path::Path;
use std::time::{Duration, Instant};

use concord_kv::table::{self, Table};
use concord_kv::{Concord, Config, Doc, PeerConfig, Secret};

use crate::workload::{Listed, Outcome, Row, Store, User, free_addresses};

const START_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Users {
    pub(crate) db: Concord,
    table: Table<User>,
}

/// Starts the nodes.
pub(crate) async fn start(directory: &Path, count: usize) -> Outcome<Vec<Concord>> {
    if count == 1 {
        return Ok(vec![Concord::open(Config::at(directory)).await?]);
    }
    let addresses = free_addresses(count)?;
    let open = |(id, address): (u64, &String)| {
        let secret = Secret::new("a benchmark has no secrets to keep");
        let peers = PeerConfig::new(address.clone(), secret).seeds(addresses.clone());
        let config = Config::at(directory.join(id.to_string()));
        tokio::spawn(Concord::open(config.node_id(id).peers(peers)))
    };
    let mut nodes = Vec::new();
    for opening in (1..).zip(&addresses).map(open).collect::<Vec<_>>() {
        nodes.push(opening.await??);
    }
    Ok(nodes)
}

impl Users {
    /// Returns the table of the owner of a shared directory, or of a guest.
    pub(crate) async fn shared(directory: &Path) -> Outcome<Self> {
        let db = Concord::open(Config::at(directory).shared()).await?;
        let table = db.table("user:");
        Ok(Self { db, table })
    }

    /// Returns the table at the leader, as soon as all nodes vote.
    pub(crate) async fn at_leader(nodes: &[Concord]) -> Outcome<Self> {
        let end = Instant::now() + START_TIMEOUT;
        while Instant::now() < end {
            for db in nodes {
                db.wait_until_ready(START_TIMEOUT).await?;
                let (id, members) = (db.node_id(), db.members().await?);
                let voters = members.iter().filter(|member| member.voter).count();
                let leads = members.iter().any(|member| member.leader && member.node_id == id);
                if leads && voters == nodes.len() {
                    let (db, table) = (db.clone(), db.table("user:"));
                    return Ok(Self { db, table });
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err("the nodes have not formed a cluster".into())
    }
}

impl Listed for table::Row<User> {
    fn parts(&self) -> (&str, &User) {
        (&self.id, &self.value)
    }
}

impl Store for Users {
    const BLOCKS: bool = false;
    type Listed = table::Row<User>;

    async fn get(&self, id: &str) -> Outcome<Option<User>> {
        Ok(self.table.get(id).await?.map(|row| row.value))
    }

    async fn list(&self) -> Outcome<Vec<Self::Listed>> {
        Ok(self.table.list().await?)
    }

    async fn put(&self, (id, user): &Row) -> Outcome<()> {
        self.table.put(id, user).await?;
        Ok(())
    }

    async fn put_many(&self, rows: &[Row]) -> Outcome<()> {
        let write = self
            .db
            .put_many(rows.iter().map(|(id, user)| (self.table.key(id), Doc(user))));
        write.await?;
        Ok(())
    }

    async fn update(&self, id: &str) -> Outcome<u64> {
        let row = self.table.update(id, |user| user.visits += 1).await?;
        Ok(row.ok_or("the row is missing")?.visits)
    }
}
