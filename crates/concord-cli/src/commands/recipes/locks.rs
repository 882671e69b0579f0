//! `concord lock list`: the locks that are held, each with its holder and its queue.
//!
//! It uses the HTTP routes, because the handle has no list of locks. Each lock is read at a revision of its own.

use concord_remote::http::{Request, encode};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::{cell, plain};
use crate::session::Session;

const LOCKS: &str = "/api/v1/locks";
/// How many locks are read at the same time.
const READS_MAX: usize = 16;

pub(super) async fn list(
    Session { client, out, .. }: &mut Session,
    prefix: Option<&str>,
) -> Result<(), CliError> {
    let (client, mut after) = (&*client, None);
    loop {
        let request = Request::get(LOCKS)
            .query("prefix", prefix)
            .query("after", after.as_ref());
        let page: Value = client.send(&request.query("all", Some(true))).await?.data()?;
        let read = async |name: &Value| {
            let path = format!("{LOCKS}/{}", encode(&plain(name.get("name"))));
            let etcd = name.get("etcd").and_then(Value::as_bool);
            let mut lock = client
                .send(&Request::get(path).query("etcd", etcd))
                .await?
                .data::<Value>();
            if let (Ok(Value::Object(lock)), Some(etcd)) = (&mut lock, etcd) {
                lock.insert("etcd".to_owned(), etcd.into());
            }
            lock
        };
        let names = items(&page, "names");
        let mut locks: Vec<Value> = stream::iter(names)
            .map(read)
            .buffered(READS_MAX)
            .try_collect()
            .await?;
        // A lock may have been released since it was listed.
        locks.retain(|lock| lock.get("holder").is_some_and(Value::is_object));
        let head = ["LOCK", "STATE", "TOKEN", "LEASE", "OWNER"];
        match (out.is_json(), &after) {
            (true, _) => out.json(&json!({ "locks": locks }))?,
            (false, None) => out.table(&head, locks.iter().flat_map(rows))?,
            (false, Some(_)) => out.table(&[], locks.iter().flat_map(rows))?,
        }
        after = page.get("next").and_then(Value::as_str).map(str::to_owned);
        if after.is_none() {
            return Ok(());
        }
    }
}

fn items<'a>(object: &'a Value, name: &str) -> &'a [Value] {
    object
        .get(name)
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        .unwrap_or_default()
}

/// Returns a row for the holder, and one for each waiter in the order of the queue.
fn rows(lock: &Value) -> impl Iterator<Item = Vec<String>> {
    let holder = lock.get("holder").map(|holder| ("holds", holder));
    let waiters = items(lock, "waiting").iter().map(|waiter| ("waits", waiter));
    holder.into_iter().chain(waiters).map(|(state, client)| {
        let column = |name| cell(&plain(client.get(name)));
        let name = cell(&plain(lock.get("name")));
        vec![
            name,
            state.to_owned(),
            column("token"),
            column("lease"),
            lock.get("etcd")
                .map_or_else(|| column("value"), |_| "(a client of etcd)".to_owned()),
        ]
    })
}
