//! A place in the queue for a name, as clients of etcd keep it: the key `NAME/LEASE`, with the lease in hexadecimal.
//!
//! The key that was created first has its turn. Each other one waits for the key that was created before it, so the end
//! of a holder wakes one client. Clients that follow these rules themselves, without this service, have the same queue.

use bytes::Bytes;
use concord_audit::carried;
use concord_auth::Read;
use concord_core::ids::{LeaseId, Revision};
use concord_core::view::Direction;
use concord_core::{
    Command, Key, KeyRange, Keys, Lifetime, Operation, PutItem, ReadView, Record, Txn, Value,
};
use concord_kv::interface::recipes::{Standing, detached, wait_for_turn};
use concord_kv::interface::{AuthorizedView, Caller, ReadPlan, computing};
use concord_kv::read::ReadConsistency;
use concord_kv::txn::{Transaction, key as one, prefix};
use concord_kv::{Concord, Error};
use tokio::runtime::Handle;
use tonic::{Code, Status};

use crate::error::status;
use crate::lease::{grant, lease_id, shown};

/// The time to live of the lease for a client that brings none, in seconds.
const LEASE_TTL: i64 = 60;

/// A key in the queue for a name. If this value is dropped before [`Turn::keep`], the key is deleted.
#[derive(Debug)]
pub(crate) struct Turn {
    concord: Concord,
    keys: KeyRange,
    pub(crate) key: Key,
    pub(crate) lease: LeaseId,
    /// The revision at which the key was created.
    pub(crate) created: Revision,
    /// The record, if the key existed before this request.
    pub(crate) existing: Option<Record>,
    /// The revision at which this key had its turn, if that is known.
    has_turn: Option<Revision>,
    is_kept: bool,
}

impl Turn {
    /// Adds a key with this value to the queue for `name`, or finds the one that the lease already has there.
    ///
    /// This happens in a task of its own, so that the key is deleted even if the client no longer waits for the answer.
    pub(crate) async fn take(
        concord: Concord,
        name: Bytes,
        lease: i64,
        value: Value,
    ) -> Result<Self, Status> {
        let entered = detached(async move { enter(concord, &name, lease, value).await });
        entered.await.map_err(|error| status(&error))?
    }

    /// Waits until this key has its turn. Returns a revision at which it has, or `None` if the key was lost.
    pub(crate) async fn wait(&self) -> Result<Option<Revision>, Status> {
        if self.has_turn.is_some() {
            return Ok(self.has_turn);
        }
        let stand = |_| async move {
            let seen = look(&self.concord, &self.keys).await?;
            let (keys, key, created) = (self.keys.clone(), self.key.clone(), self.created);
            computing(move || {
                (
                    standing(seen.view(), &keys, &key, created),
                    seen.view().revision(),
                )
            })
            .await
        };
        let turn = wait_for_turn(&self.concord, &self.key, self.created, stand).await;
        turn.map_err(|error| status(&error))
    }

    /// Leaves the key in the queue. The client is responsible for it from now on.
    pub(crate) fn keep(&mut self) {
        self.is_kept = true;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // A key that existed before belongs to another request of the same client.
        if self.is_kept || self.existing.is_some() {
            return;
        }
        // Without a runtime, the node has ended, and the key ends with its lease.
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        // The node removes the key, because the client may have lost its rights while it waited.
        let (concord, key, created) = (
            self.concord.on_behalf_of(Caller::Embedder),
            self.key.clone(),
            self.created,
        );
        runtime.spawn(carried(async move {
            if let Err(error) = remove(&concord, &key, created).await {
                tracing::debug!(%error, "cannot leave the queue: the key will end with its lease");
            }
        }));
    }
}

/// Returns the place of `key`, which was created at `created`.
fn standing(view: &ReadView, keys: &KeyRange, key: &Key, created: Revision) -> Standing {
    if view
        .get(key.as_bytes())
        .is_none_or(|own| own.create_revision() != created)
    {
        return Standing::Lost;
    }
    let earlier = view.records(keys, Direction::Ascending);
    let earlier = earlier.filter(|record| record.create_revision() < created);
    let last = earlier.max_by_key(|record| record.create_revision());
    let last = last.and_then(|last| Key::long_copy_of(last.key()).ok());
    last.map_or(Standing::First, Standing::Behind)
}

/// Returns the range of the keys for a name.
pub(crate) fn keys_of(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

/// Returns a current view of all keys for a name. Fails if the client may not read one of them, because it would then
/// not see every holder.
pub(crate) async fn look(concord: &Concord, keys: &KeyRange) -> Result<AuthorizedView, Error> {
    let plan = ReadPlan {
        consistency: ReadConsistency::Leader,
        min_revision: None,
        max_staleness: None,
        timeout: concord.request_timeout(),
    };
    concord.view(keys, |keys| Read::WatchAll(keys), &plan).await
}

/// Deletes a key if it still is the one that was created at this revision. Returns the revision of the answer.
pub(crate) async fn remove(concord: &Concord, key: &Key, created: Revision) -> Result<Revision, Error> {
    let txn = concord.txn().when(one(key).create_revision().is(created));
    txn.then(one(key).delete()).await.map(|done| done.revision)
}

/// Returns the lease with this id, or with the id 0 a new one.
pub(crate) async fn lease_of(concord: &Concord, id: i64) -> Result<LeaseId, Status> {
    match id {
        0 => Ok(grant(concord, 0, LEASE_TTL).await?.0),
        _ => lease_id(id).ok_or_else(|| crate::error::EtcdError::LeaseNotFound.into()),
    }
}

/// Returns the answer of a lock or an election to an error. Etcd serves them through a client of its own, which loses
/// the codes of errors.
pub(crate) fn unknown(error: &Status) -> Status {
    Status::new(Code::Unknown, error.message())
}

/// Checks that the client may read, write and delete its key, so that a refused request leaves no lease, and a holder
/// can give up its turn.
pub(crate) async fn permit(concord: &Concord, key: &Key) -> Result<(), Error> {
    if !concord.caller().is_restricted() {
        return Ok(());
    }
    let item = PutItem {
        key: key.clone(),
        value: Value::text("").into(),
        lifetime: Lifetime::Forever,
    };
    let (keys, return_previous) = (Keys::One(key.clone()), false);
    let all = Command::Txn(Txn {
        success: vec![
            Operation::Put {
                item,
                return_previous,
            },
            Operation::Delete {
                keys,
                return_previous,
            },
        ],
        ..Txn::default()
    });
    let plan = ReadPlan {
        consistency: ReadConsistency::Leader,
        min_revision: None,
        max_staleness: None,
        timeout: concord.request_timeout(),
    };
    let seen = concord.view(key, |key| Read::Get(key.as_bytes()), &plan).await?;
    seen.permits(&all)
        .map_err(|denied| concord.service().refuse(concord.caller(), &all, denied))
}

async fn enter(concord: Concord, name: &[u8], lease: i64, value: Value) -> Result<Turn, Status> {
    let keys = keys_of(name);
    let key_for = |lease: i64| {
        let sign = if lease < 0 { "-" } else { "" };
        let key = [
            keys.start(),
            format!("{sign}{:x}", lease.unsigned_abs()).as_bytes(),
        ]
        .concat();
        Key::new(key).map_err(|invalid| status(&invalid.into()))
    };
    // A new lease has no id yet. The longest one stands for it.
    let expected = key_for(if lease == 0 { i64::MAX } else { lease })?;
    permit(&concord, &expected)
        .await
        .map_err(|error| status(&error))?;
    let lease = lease_of(&concord, lease).await?;
    let key = key_for(shown(lease))?;
    let put = || one(&key).put(value.clone()).lease(lease);
    // If there is no other key, one request is enough.
    let joined = Transaction::new()
        .when(one(&key).is_absent())
        .then(put())
        .otherwise(one(&key).get());
    let alone = concord.txn().when(prefix(keys.start()).is_absent());
    let done = alone.then(put()).otherwise(joined).await;
    let done = done.map_err(|error| status(&error))?;
    let existing = match done.results.first() {
        Some(concord_kv::txn::StepResult::Transacted(joined)) => joined.records(0).first().cloned(),
        Some(_) | None => None,
    };
    Ok(Turn {
        concord,
        keys,
        key,
        lease,
        created: existing
            .as_ref()
            .map_or(done.revision, |record| record.create_revision),
        existing,
        has_turn: done.succeeded.then_some(done.revision),
        is_kept: false,
    })
}
