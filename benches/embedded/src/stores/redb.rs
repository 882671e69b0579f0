//! redb with its default settings, which sync each commit.

use std::path::Path;

use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};

use crate::workload::{Outcome, Row, Store, User};

const USERS: TableDefinition<&str, &[u8]> = TableDefinition::new("users");

pub(crate) struct Users(Database);

impl Users {
    pub(crate) fn open(directory: &Path) -> Outcome<Self> {
        Ok(Self(Database::create(directory.join("redb"))?))
    }
}

impl Store for Users {
    const BLOCKS: bool = true;
    type Listed = Row;

    async fn get(&self, id: &str) -> Outcome<Option<User>> {
        let table = self.0.begin_read()?.open_table(USERS)?;
        let found = table.get(id)?;
        Ok(found
            .map(|json| serde_json::from_slice(json.value()))
            .transpose()?)
    }

    async fn list(&self) -> Outcome<Vec<Row>> {
        let mut rows = Vec::new();
        for found in self.0.begin_read()?.open_table(USERS)?.iter()? {
            let (id, json) = found?;
            rows.push((id.value().to_owned(), serde_json::from_slice(json.value())?));
        }
        Ok(rows)
    }

    async fn put(&self, row: &Row) -> Outcome<()> {
        self.put_many(std::slice::from_ref(row)).await
    }

    async fn put_many(&self, rows: &[Row]) -> Outcome<()> {
        let transaction = self.0.begin_write()?;
        let mut table = transaction.open_table(USERS)?;
        for (id, user) in rows {
            table.insert(id.as_str(), serde_json::to_vec(user)?.as_slice())?;
        }
        drop(table);
        Ok(transaction.commit()?)
    }

    async fn update(&self, id: &str) -> Outcome<u64> {
        let transaction = self.0.begin_write()?;
        let mut table = transaction.open_table(USERS)?;
        let mut user: User = serde_json::from_slice(table.get(id)?.ok_or("the row is missing")?.value())?;
        user.visits += 1;
        table.insert(id, serde_json::to_vec(&user)?.as_slice())?;
        drop(table);
        transaction.commit()?;
        Ok(user.visits)
    }
}
