//! The hash of all keys at a revision.
//!
//! It is computed from the records that exist at that revision, with their metadata. So it is the same on every member,
//! before and after a compaction at that revision. It differs from the hash that etcd has for the same data.

use std::sync::{Arc, Weak};

use concord_core::ids::Revision;
use concord_core::key::KeyRange;
use concord_core::record::Record;
use concord_core::view::{ReadView, ScanRequest};
use concord_kv::interface::{Search, searching};
use concord_kv::limits::REQUEST_TIMEOUT_MAX;
use concord_kv::{Concord, Error, ErrorKind};
use concord_raft::ReadConsistency;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Only one hash is computed at a time, because it reads all data.
static TURN: Semaphore = Semaphore::const_new(1);

/// The hash of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hashed {
    pub(super) hash: u32,
    /// The revision of the state.
    pub(super) revision: Revision,
    pub(super) compact_revision: Revision,
}

/// Returns the hash at `revision`, or at the latest one that this node has applied. Reads all data on another thread.
pub(super) async fn at(concord: &Concord, revision: Option<Revision>) -> Result<Hashed, Error> {
    let backups = concord.backups().consistency(ReadConsistency::Eventual);
    // This authorizes the request. A view that waits for its turn would keep old data in memory.
    drop(backups.view("hash").await?);
    let turn = TURN.acquire().await.ok();
    concord_kv::interface::room::enter(concord_kv::limits::PAGE_ROOM_BYTES).await?;
    let view = concord.service().node().published().view.without_restore();
    // Dropped with this future, if the client does not wait for the answer.
    let waiting = Arc::new(());
    let is_needed = Arc::downgrade(&waiting);
    let search = Search::new(None, Instant::now() + concord.request_timeout());
    let hashed = searching(search, move || {
        let hashed = hash(&view, revision.unwrap_or(view.revision()), &is_needed);
        drop(turn);
        hashed
    });
    hashed.await?
}

fn hash(view: &ReadView, revision: Revision, is_needed: &Weak<()>) -> Result<Hashed, Error> {
    let deadline = Instant::now() + REQUEST_TIMEOUT_MAX;
    let mut digest = Sha256::new();
    let mut request = ScanRequest {
        revision: Some(revision),
        ..ScanRequest::new(KeyRange::all())
    };
    loop {
        let page = view.scan(&request)?;
        page.records.iter().for_each(|record| add(record, &mut digest));
        request.after = page.next;
        if request.after.is_none() {
            break;
        }
        if is_needed.strong_count() == 0 || Instant::now() >= deadline {
            return Err(Error::new(ErrorKind::Timeout, "hashing all keys took too long"));
        }
    }
    let [a, b, c, d, ..]: [u8; 32] = digest.finalize().into();
    Ok(Hashed {
        hash: u32::from_be_bytes([a, b, c, d]),
        revision,
        compact_revision: view.compact_revision(),
    })
}

fn add(record: &Record, digest: &mut Sha256) {
    let (key, value) = (record.key.as_bytes(), record.value.bytes());
    for number in [
        key.len() as u64,
        value.len() as u64,
        record.create_revision.get(),
        record.mod_revision.get(),
        record.version,
        record.lease.map_or(0, |lease| lease.get()),
    ] {
        digest.update(number.to_be_bytes());
    }
    digest.update(key);
    digest.update(value);
}

#[cfg(test)]
mod tests {
    use concord_kv::Config;
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_hash_that_waits_for_its_turn_reads_the_latest_state() {
        let db = Concord::open(Config::temporary()).await.unwrap();
        db.put("key", "before").await.unwrap();
        let turn = TURN.acquire().await.unwrap();
        let mut waiting = Box::pin(at(&db, None));
        for n in 0..10 {
            assert!((&mut waiting).now_or_never().is_none());
            db.put("key", format!("{n}")).await.unwrap();
        }
        drop(turn);
        assert_eq!(waiting.await.unwrap().revision, db.revision());
        db.shutdown().await.unwrap();
    }
}
