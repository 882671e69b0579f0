//! `concord lock list`: the locks that are held, each with its holder and its queue.
//!
//! Each lock is read at a revision of its own.

use concord_kv::interface::report::NameBody;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::{cell, plain};
use crate::session::Session;

/// How many locks are read at the same time.
const READS_MAX: usize = 16;

pub(super) async fn list(
    Session { target, out, .. }: &mut Session,
    prefix: Option<&str>,
) -> Result<(), CliError> {
    let target = &*target;
    let mut after = None;
    loop {
        let page = target.locks(prefix, after.clone()).await?;
        let read = async |held: &NameBody| {
            let mut lock = target.lock(held.name.clone(), held.etcd).await?.data::<Value>();
            if let (Ok(Value::Object(lock)), true) = (&mut lock, held.etcd) {
                lock.insert("etcd".to_owned(), true.into());
            }
            lock
        };
        let mut locks: Vec<Value> = stream::iter(&page.names)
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
        after = page.next;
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
