//! The measured operations. Each takes a running number, which selects its keys, and panics if the answer is wrong.

use std::time::Duration;

use concord_criterion::fixture::VALUE_BYTES;
use concord_kv::Concord;
use concord_kv::read::{Entry, ReadConsistency};
use futures::future::join_all;

use crate::nodes::{BULK, TEAM_SIZE, USERS, key, value_of};

/// The number of concurrent tasks.
pub(crate) const CALLERS: usize = 64;
/// How many puts each of them makes in one iteration, one after another.
pub(crate) const PUTS_PER_CALLER: usize = 16;

/// No key expires during a run.
const TTL: Duration = Duration::from_secs(86_400);

fn check(key: &[u8; 32], entry: Option<&Entry>) {
    let value = entry.expect("the key exists").bytes();
    assert!(value.len() == VALUE_BYTES && value.starts_with(key));
}

fn bulk_keys(number: usize) -> impl Iterator<Item = [u8; 32]> {
    (number * BULK..).take(BULK).map(key)
}

pub(crate) async fn put(db: &Concord, number: usize) {
    let key = key(number);
    let before = db.revision();
    let written = db.put(key, value_of(&key)).await.expect("the put succeeds");
    assert!(written.revision > before);
}

pub(crate) async fn put_concurrently(db: &Concord, number: usize) {
    let tasks = (number * CALLERS..).take(CALLERS).map(|caller| {
        let db = db.clone();
        tokio::spawn(async move {
            for number in (caller * PUTS_PER_CALLER..).take(PUTS_PER_CALLER) {
                put(&db, number).await;
            }
        })
    });
    for done in join_all(tasks).await {
        done.expect("each put succeeds");
    }
}

pub(crate) async fn put_if_value(db: &Concord, number: usize) {
    let key = key(number);
    let put = db.put(key, value_of(&key)).if_value(value_of(&key));
    put.await.expect("the condition holds");
}

pub(crate) async fn put_with_ttl(db: &Concord, number: usize) {
    let key = key(number);
    db.put(key, value_of(&key))
        .ttl(TTL)
        .await
        .expect("the put succeeds");
}

pub(crate) async fn touch(db: &Concord, number: usize) {
    let touched = db.touch(key(number), TTL).await.expect("the key exists");
    assert!(touched.expires_at.is_some());
}

pub(crate) async fn put_many(db: &Concord, number: usize) {
    let items = bulk_keys(number).map(|key| (key, value_of(&key)));
    db.put_many(items).await.expect("the puts succeed");
}

pub(crate) async fn get(db: &Concord, number: usize, level: ReadConsistency) {
    let key = key(number);
    let found = db.get(key).consistency(level).await.expect("the get succeeds");
    check(&key, found.data.as_ref());
}

pub(crate) async fn get_many(db: &Concord, number: usize) {
    let keys: Vec<_> = bulk_keys(number).collect();
    let found = db.get_many(&keys).await.expect("the gets succeed");
    assert_eq!(found.data.len(), BULK);
    for (key, entry) in keys.iter().zip(&found.data) {
        check(key, entry.as_ref());
    }
}

/// No index covers the team, so the query reads all users.
pub(crate) async fn query(db: &Concord, number: usize) {
    let team = number % (USERS / TEAM_SIZE);
    let query = db
        .query()
        .prefix("user:")
        .filter("value.team == team")
        .bind("team", team);
    assert_eq!(query.await.expect("the query succeeds").records.len(), TEAM_SIZE);
}

pub(crate) async fn lookup(db: &Concord, number: usize) {
    let id = i64::try_from(number % USERS).expect("there are few users");
    let found = db
        .lookup("user-by-id")
        .equal(id)
        .await
        .expect("the lookup succeeds");
    let expected = format!("user:{id}");
    assert!(matches!(&found.records[..], [user] if user.key.as_bytes() == expected.as_bytes()));
}
