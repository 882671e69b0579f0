//! Finds out when and why the key of a listed instance has ended, and when its drain mark has changed.
//!
//! The history tells an expiry from a removal. Without history, the store decides: a key whose lease is alive did not expire.
//!
//! Each watch of a remote handle costs a connection, so one watch follows both keys. If it cannot tell what has happened, each
//! key gets its own watch until the next step.

use concord_core::ids::Revision;
use concord_core::view::ChangeKind;
use concord_query::service;

use super::Entry;
use super::registrar::{Listing, SeenMark};
use crate::concord::background::is_history_lost;
use crate::error::{Error, ErrorKind};
use crate::limits::{RECIPE_LOOK_PAUSE, WATCH_PROGRESS_MIN};
use crate::recipes::name::root_of;
use crate::recipes::waiter::OwnLease;
use crate::watch::WatchEvent;

/// Why a listing has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Expired,
    /// The store has neither the lease nor a record of its end, as after a restore.
    Forgotten,
    /// Another client has removed or replaced the instance.
    Removed,
}

/// What a registration has waited for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    End(End),
    /// The mark may have been written or removed.
    Mark,
}

impl Entry {
    /// Waits on one watch for the end of a listing, or for its mark. Returns `None` if [`Entry::end_of`] and
    /// [`Entry::change_of_mark`] must take over.
    pub(super) async fn change_of_either(
        &self,
        listing: &Listing,
        seen: &SeenMark,
    ) -> Result<Option<Change>, Error> {
        let Some(_permit) = self.concord.own_watch_permit() else {
            return Ok(None);
        };
        let watched = tokio::select! {
            biased;
            // An event also tells the kind of the end.
            watched = self.watch_either(listing, seen) => watched,
            () = until_lease_ends(&listing.lease) => return Ok(None),
        };
        match watched {
            Ok(change) => Ok(Some(change)),
            // The caller tries again. Two watches would succeed after the outage too, and keep their two connections.
            Err(error) if self.concord.is_passing(&error) && error.kind() != ErrorKind::Overloaded => {
                Err(error)
            }
            // The history is lost, no watch is free, the token has lost one of its rights, or the node has release 0.12.0.
            Err(_) => Ok(None),
        }
    }

    async fn watch_either(&self, listing: &Listing, seen: &SeenMark) -> Result<Change, Error> {
        let watch = self
            .concord
            .watch()
            .pair([self.key.clone(), seen.keys.mark.clone()]);
        // The step that has made the listing has found no mark at the same revision.
        let opened = watch.from_revision(listing.since.next()).await;
        let mut watcher = self.concord.check_cluster(seen.cluster_changes).and(opened)?;
        loop {
            let events = watcher.next().await.ok_or_else(stopped)??.events;
            let mut of_listing = events.iter().filter(|event| event.key == self.key);
            if let Some(end) = of_listing.find_map(|event| end_by(event, listing)) {
                return Ok(Change::End(end));
            }
            if events.iter().any(|event| event.key == seen.keys.mark) {
                return Ok(Change::Mark);
            }
        }
    }

    /// Waits until the key no longer exists, or belongs to another process.
    pub(super) async fn end_of(&self, listing: &Listing) -> Result<End, Error> {
        let permit = self.concord.own_watch_permit();
        let mut since = listing.since;
        let mut cluster_changes = listing.lease.cluster_changes;
        loop {
            let watched = match permit {
                Some(_) => self.end_on_own_watch(listing, since, cluster_changes).await,
                None => self.end_on_shared_watch(listing).await,
            };
            let has_no_watch = match watched {
                Err(error) if is_history_lost(&error) => false,
                // The node or the tenant has too many watches.
                Err(error) if matches!(error.kind(), ErrorKind::Overloaded | ErrorKind::QuotaExceeded) => {
                    true
                }
                end => return end,
            };
            cluster_changes = self.concord.cluster_changes();
            let found = self.concord.get(&self.key).await?;
            if found
                .as_ref()
                .is_none_or(|entry| entry.lease() != Some(listing.lease.id()))
            {
                return self.end_without_history(listing).await;
            }
            since = found.revision;
            if has_no_watch {
                tokio::time::sleep(RECIPE_LOOK_PAUSE).await;
            }
        }
    }

    async fn end_on_own_watch(
        &self,
        listing: &Listing,
        since: Revision,
        cluster_changes: u64,
    ) -> Result<End, Error> {
        // A store that has started from an older copy can lack the key, and report no change of it.
        let absent_at = tokio::select! {
            biased;
            // An event also tells the kind of the end.
            end = self.watch_for_end(listing, since, cluster_changes, None) => return end,
            revision = self.absence_after_lease(listing) => revision?,
        };
        self.watch_for_end(listing, since, cluster_changes, Some(absent_at))
            .await
    }

    /// Waits until a renewal has not found the lease. Returns a revision at which the key no longer has that lease.
    async fn absence_after_lease(&self, listing: &Listing) -> Result<Revision, Error> {
        until_lease_ends(&listing.lease).await;
        let found = self.concord.get(&self.key).await?;
        // The lease is only hidden from a new token, and the watch will report its expiry.
        if found
            .as_ref()
            .is_some_and(|entry| entry.lease() == Some(listing.lease.id()))
        {
            return std::future::pending().await;
        }
        Ok(found.revision)
    }

    /// Follows the changes after `since`. If none up to `absent_at` ends the key, the store has lost it.
    async fn watch_for_end(
        &self,
        listing: &Listing,
        since: Revision,
        cluster_changes: u64,
        absent_at: Option<Revision>,
    ) -> Result<End, Error> {
        let mut watch = self.concord.watch().key(&self.key).from_revision(since.next());
        if absent_at.is_some() {
            watch = watch.progress(WATCH_PROGRESS_MIN);
        }
        let opened = watch.await;
        let mut watcher = self.concord.check_cluster(cluster_changes).and(opened)?;
        loop {
            let batch = watcher.next().await.ok_or_else(stopped)??;
            if let Some(end) = batch.events.iter().find_map(|event| end_by(event, listing)) {
                return Ok(end);
            }
            if absent_at.is_some_and(|revision| batch.position.revision() >= revision) {
                return Ok(End::Forgotten);
            }
        }
    }

    async fn end_on_shared_watch(&self, listing: &Listing) -> Result<End, Error> {
        let end = self
            .concord
            .shared_end_of(root_of(&self.key), &self.key, listing.since, |entry| {
                entry.lease() == Some(listing.lease.id())
            });
        match end.await?.1 {
            Some(ChangeKind::Expire) => Ok(End::Expired),
            Some(ChangeKind::Delete | ChangeKind::Put) => Ok(End::Removed),
            None => self.end_without_history(listing).await,
        }
    }

    /// The clock of this process cannot tell: a store that has lost the lease may have done so a moment ago.
    async fn end_without_history(&self, listing: &Listing) -> Result<End, Error> {
        match self.concord.lease_info(listing.lease.id()).limit(1).await {
            Ok(_) => Ok(End::Removed),
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => Ok(End::Forgotten),
            Err(error) => Err(error),
        }
    }
}

impl Entry {
    /// Waits until the mark may have been written or removed. The caller reads it then.
    pub(super) async fn change_of_mark(&self, seen: &SeenMark) -> Result<(), Error> {
        let error = match self.watch_mark(seen).await {
            Err(error) if !is_history_lost(&error) => error,
            Ok(()) | Err(_) => return Ok(()),
        };
        let kind = error.kind();
        // The node or the tenant has too many watches, or the token has lost its right to the mark.
        if matches!(
            kind,
            ErrorKind::Overloaded | ErrorKind::QuotaExceeded | ErrorKind::Forbidden
        ) {
            tokio::time::sleep(RECIPE_LOOK_PAUSE).await;
            return Ok(());
        }
        Err(error)
    }

    async fn watch_mark(&self, seen: &SeenMark) -> Result<(), Error> {
        let concord = &self.concord;
        let mark = &seen.keys.mark;
        let Some(_permit) = concord.own_watch_permit() else {
            let tenant = self.service.split_once('#').map(|(tenant, _)| tenant);
            let root = service::root(tenant, service::STATE_ROOT);
            let existed = seen.mark.is_some();
            return concord
                .shared_change_of(root.as_bytes(), mark, seen.revision, existed)
                .await;
        };
        let opened = concord
            .watch()
            .key(mark)
            .from_revision(seen.revision.next())
            .await;
        let mut watcher = concord.check_cluster(seen.cluster_changes).and(opened)?;
        while watcher.next().await.ok_or_else(stopped)??.events.is_empty() {}
        Ok(())
    }
}

/// Waits until a renewal has not found the lease.
pub(super) async fn until_lease_ends(lease: &OwnLease) {
    let has_ended = |error: Error| matches!(error.kind(), ErrorKind::LeaseNotFound | ErrorKind::ShuttingDown);
    while !lease.held().renewed().await.is_err_and(has_ended) {}
}

fn stopped() -> Error {
    Error::new(ErrorKind::ShuttingDown, "the watch of the instance has stopped")
}

fn end_by(event: &WatchEvent, listing: &Listing) -> Option<End> {
    match event.kind {
        ChangeKind::Expire => Some(End::Expired),
        ChangeKind::Delete => Some(End::Removed),
        ChangeKind::Put => {
            let is_own = event.record.as_ref()?.lease == Some(listing.lease.id());
            (!is_own).then_some(End::Removed)
        }
    }
}
