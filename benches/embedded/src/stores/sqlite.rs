//! SQLite with a write-ahead log that it syncs at each commit. All callers share one connection and its prepared
//! statements. [`Users`] blocks the thread of its caller, and [`AsyncUsers`] is behind `spawn_blocking`.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rusqlite::{Connection, TransactionBehavior};

use crate::workload::{Outcome, Row, Store, User};

pub(crate) struct Users(Mutex<Connection>);

impl Users {
    pub(crate) fn open(directory: &Path) -> Outcome<Self> {
        let connection = Connection::open(directory.join("sqlite"))?;
        connection.busy_timeout(std::time::Duration::from_secs(60))?;
        connection.pragma_update(None, "journal_mode", "WAL")?;
        connection.pragma_update(None, "synchronous", "FULL")?;
        connection.execute_batch(
            "CREATE TABLE IF NOT EXISTS users (id TEXT PRIMARY KEY, json TEXT) WITHOUT ROWID",
        )?;
        Ok(Self(Mutex::new(connection)))
    }

    fn connection(&self) -> MutexGuard<'_, Connection> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read(connection: &Connection, id: &str) -> Outcome<Option<User>> {
    let mut statement = connection.prepare_cached("SELECT json FROM users WHERE id = ?")?;
    match statement.query([id])?.next()? {
        Some(row) => Ok(serde_json::from_str(row.get_ref(0)?.as_str()?)?),
        None => Ok(None),
    }
}

fn write(connection: &Connection, rows: &[Row]) -> Outcome<()> {
    let sql = "INSERT INTO users VALUES (?, ?) ON CONFLICT (id) DO UPDATE SET json = excluded.json";
    let mut statement = connection.prepare_cached(sql)?;
    for (id, user) in rows {
        if statement.execute((id, serde_json::to_string(user)?))? != 1 {
            return Err(format!("the row {id} was not written").into());
        }
    }
    Ok(())
}

fn list(connection: &Connection) -> Outcome<Vec<Row>> {
    let mut statement = connection.prepare_cached("SELECT id, json FROM users ORDER BY id")?;
    let (mut found, mut rows) = (statement.query([])?, Vec::new());
    while let Some(row) = found.next()? {
        rows.push((row.get(0)?, serde_json::from_str(row.get_ref(1)?.as_str()?)?));
    }
    Ok(rows)
}

fn write_atomically(connection: &mut Connection, rows: &[Row]) -> Outcome<()> {
    let transaction = connection.transaction()?;
    write(&transaction, rows)?;
    Ok(transaction.commit()?)
}

fn update(connection: &mut Connection, id: &str) -> Outcome<u64> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let mut user = read(&transaction, id)?.ok_or("the row is missing")?;
    user.visits += 1;
    let visits = user.visits;
    write(&transaction, &[(id.to_owned(), user)])?;
    transaction.commit()?;
    Ok(visits)
}

impl Store for Users {
    const BLOCKS: bool = true;
    type Listed = Row;

    async fn get(&self, id: &str) -> Outcome<Option<User>> {
        read(&self.connection(), id)
    }

    async fn list(&self) -> Outcome<Vec<Row>> {
        list(&self.connection())
    }

    async fn put(&self, row: &Row) -> Outcome<()> {
        write(&self.connection(), std::slice::from_ref(row))
    }

    async fn put_many(&self, rows: &[Row]) -> Outcome<()> {
        write_atomically(&mut self.connection(), rows)
    }

    async fn update(&self, id: &str) -> Outcome<u64> {
        update(&mut self.connection(), id)
    }
}

/// The table as tasks use it: each operation is one call of `spawn_blocking`.
pub(crate) struct AsyncUsers(Arc<Users>);

impl AsyncUsers {
    pub(crate) fn open(directory: &Path) -> Outcome<Self> {
        Ok(Self(Arc::new(Users::open(directory)?)))
    }

    async fn call<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&mut Connection) -> Outcome<T> + Send + 'static,
    ) -> Outcome<T> {
        let users = Arc::clone(&self.0);
        tokio::task::spawn_blocking(move || operation(&mut users.connection())).await?
    }
}

impl Store for AsyncUsers {
    const BLOCKS: bool = false;
    type Listed = Row;

    async fn get(&self, id: &str) -> Outcome<Option<User>> {
        let id = id.to_owned();
        self.call(move |connection| read(connection, &id)).await
    }

    async fn list(&self) -> Outcome<Vec<Row>> {
        self.call(|connection| list(connection)).await
    }

    async fn put(&self, row: &Row) -> Outcome<()> {
        let rows = [row.clone()];
        self.call(move |connection| write(connection, &rows)).await
    }

    async fn put_many(&self, rows: &[Row]) -> Outcome<()> {
        let rows = rows.to_vec();
        self.call(move |connection| write_atomically(connection, &rows))
            .await
    }

    async fn update(&self, id: &str) -> Outcome<u64> {
        let id = id.to_owned();
        self.call(move |connection| update(connection, &id)).await
    }
}
