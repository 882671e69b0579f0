//! The queue of a name: its holders and waiting clients, in the order of their requests.

use concord_auth::{Permission, Permissions};
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::record::Record;
use concord_core::value::Value;
use concord_core::view::ChangeKind;

use super::name::{Place, root_of};
use crate::concord::background::is_history_lost;
use crate::concord::{Concord, Page, Watch};
use crate::error::{Error, ErrorKind};
use crate::watch::Watcher;

/// A client that holds something or waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The key of this client.
    pub key: Key,
    /// The lease to which the key is attached.
    pub lease: LeaseId,
    /// The fencing token: the revision at which the key was created.
    pub token: Revision,
    /// The value that the client has set to describe itself.
    pub value: Value,
}

impl Holder {
    /// Reads a holder from its record.
    pub fn new(record: Record) -> Self {
        Self {
            key: record.key,
            lease: record.lease.unwrap_or(LeaseId::new(0)),
            token: record.create_revision,
            value: record.value,
        }
    }

    /// Returns the kind of holder, for recipes that have several.
    pub(super) fn role(&self) -> Option<&str> {
        let key = std::str::from_utf8(self.key.as_bytes()).ok()?;
        let (_, holder) = key.rsplit_once('#')?;
        holder.rsplit_once('-').map(|(role, _)| role)
    }

    /// Returns the value that the client has set, if it is text.
    pub fn text(&self) -> Option<&str> {
        self.value.as_text()
    }
}

/// Rejects a caller that lacks some of these permissions for the keys of a name. They differ only in the lease, so `key`
/// stands for all of them.
pub(super) async fn check_rights(
    concord: &Concord,
    place: &Place,
    key: &str,
    needs: Permissions,
) -> Result<(), Error> {
    let key = Key::copy_of(key.as_bytes())?;
    concord.check_hold(&key, needs).await.map_err(|error| {
        if error.kind() != ErrorKind::Forbidden {
            return error;
        }
        let keys = format!("{}*", place.prefix());
        let message = format!("{} for the keys `{keys}`", error.message());
        error.with_message(message).with("keys", keys)
    })
}

/// Rejects a caller that may not read the keys of a name.
pub(super) async fn check_sight(concord: &Concord, place: &Place) -> Result<(), Error> {
    let key = place.key("", LeaseId::new(0));
    check_rights(concord, place, &key, Permissions::of(&[Permission::Read])).await
}

/// A queue at one revision.
#[derive(Clone, Debug)]
pub struct WaitQueue {
    /// The clients in the order of their tokens. The first one has waited longest.
    pub holders: Vec<Holder>,
    pub(crate) revision: Revision,
}

/// How current a read of the queue must be.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Freshness {
    /// The current state.
    Now,
    /// The state that a node has applied, at this revision or a later one.
    Since(Revision),
    /// The state at this revision.
    At(Revision),
    /// What the caller has asked for.
    Asked(ReadPlan),
}

/// Reads all keys of a name at one revision, in the order of the keys.
async fn read_keys(concord: &Concord, place: &Place, fresh: Freshness) -> Result<Page, Error> {
    let scan = concord.scan().prefix(place.prefix());
    let scan = match fresh {
        Freshness::Now => scan,
        Freshness::Since(revision) => scan.consistency(ReadConsistency::Eventual).min_revision(revision),
        Freshness::At(revision) => scan
            .consistency(ReadConsistency::Eventual)
            .revision(revision)
            .min_revision(revision),
        Freshness::Asked(plan) => scan.plan(plan),
    };
    scan.all().await
}

/// Reads the keys of a name for a caller that asks who is there. Reads leave out keys that the caller may not read,
/// so a held name could appear free.
pub(super) async fn seen_keys(concord: &Concord, place: &Place, plan: ReadPlan) -> Result<Page, Error> {
    let page = read_keys(concord, place, Freshness::Asked(plan)).await;
    let shows_nobody = match &page {
        Ok(page) => page.records.is_empty(),
        // The error of the check names the recipe and the right that it needs.
        Err(error) => error.kind() == ErrorKind::Forbidden,
    };
    if shows_nobody {
        check_sight(concord, place).await?;
    }
    page
}

impl WaitQueue {
    fn new(page: Page) -> Self {
        let mut holders: Vec<Holder> = page.records.into_iter().map(Holder::new).collect();
        holders.sort_by_key(|holder| holder.token);
        Self {
            holders,
            revision: page.revision,
        }
    }

    pub(crate) async fn read(concord: &Concord, place: &Place, fresh: Freshness) -> Result<Self, Error> {
        read_keys(concord, place, fresh).await.map(Self::new)
    }

    /// Reads the queue for a caller that asks who is there: see [`seen_keys`].
    pub(super) async fn seen(concord: &Concord, place: &Place, plan: ReadPlan) -> Result<Self, Error> {
        seen_keys(concord, place, plan).await.map(Self::new)
    }

    pub(crate) fn into_first(self) -> Option<Holder> {
        self.holders.into_iter().next()
    }
}

/// Watches for keys that are deleted or expire after a revision.
pub(super) async fn ends(watch: Watch<'_>, since: Revision) -> Result<Watcher, Error> {
    let watch = watch.kinds(&[ChangeKind::Delete, ChangeKind::Expire]);
    watch.from_revision(since.next()).await
}

/// Waits on a shared watch for the end of a key that existed at a revision. Returns a revision that shows the end.
pub(super) async fn shared_end(concord: &Concord, key: &Key, since: Revision) -> Result<Revision, Error> {
    // Boxed, because most callers never get here.
    Ok(
        Box::pin(concord.shared_end_of(root_of(key), key, since, |_| true))
            .await?
            .0,
    )
}

/// Waits until a key ends after a revision, or until it must be read again because the history is lost.
pub(super) async fn end_of(concord: &Concord, key: &[u8], since: Revision) -> Result<(), Error> {
    let ended = async {
        let Some(_permit) = concord.own_watch_permit() else {
            let key = Key::copy_of(key)?;
            return concord
                .patiently(|| shared_end(concord, &key, since))
                .await
                .map(|_| None);
        };
        let cluster_changes = concord.cluster_changes();
        let mut watcher = concord
            .patiently(|| ends(concord.watch().key(key), since))
            .await?;
        concord.check_cluster(cluster_changes)?;
        watcher.next().await.transpose()
    };
    match ended.await {
        Err(error) if !is_history_lost(&error) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
