//! Finds out that the key of a holder is gone.
//!
//! An embedded node has the key in its view, so nothing runs until the holder asks. A remote handle has no view. A task
//! therefore watches the key for as long as the guard exists.
//!
//! Not here: the end of the lease by the holder's own clock (`HeldLease`), which also covers the time without a server.

use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::key::Key;
use tokio::sync::watch;

use super::wait_queue::{ends, shared_end};
use crate::concord::background::is_history_lost;
use crate::concord::{Concord, spans};
use crate::error::Error;
use crate::limits::{RECIPE_LOOK_PAUSE, WATCH_PROGRESS_MIN};

/// The key of a holder or a waiting client.
#[derive(Clone, Debug)]
pub(super) struct OwnKey {
    pub(super) concord: Concord,
    pub(super) key: Key,
    /// The revision at which the key was created.
    pub(super) token: Revision,
    /// A revision at which the key existed.
    pub(super) seen: Revision,
    /// Tells the cluster to which these revisions belong.
    pub(super) cluster_changes: u64,
    /// The time to live of its lease.
    pub(super) ttl: Duration,
}

/// What a holder knows about its key.
#[derive(Debug)]
pub(super) enum Lookout {
    Local(OwnKey),
    /// The task closes the channel when the key is gone, and ends when the receiver is dropped.
    Remote(watch::Receiver<()>),
}

impl Lookout {
    pub(super) fn new(own: OwnKey) -> Self {
        if !own.concord.is_remote() {
            return Self::Local(own);
        }
        let (sender, receiver) = watch::channel(());
        tokio::spawn(spans::untraced(async move {
            tokio::select! {
                biased;
                // Without a guard, the key is of no interest.
                () = sender.closed() => {}
                () = own.gone() => {}
            }
        }));
        Self::Remote(receiver)
    }

    /// Returns whether this process knows that the key is gone.
    pub(super) fn is_gone(&self) -> bool {
        match self {
            Self::Local(own) => own.in_view().is_some_and(|(is_there, _)| !is_there),
            Self::Remote(task) => task.has_changed().is_err(),
        }
    }

    /// Waits until the key is gone, or until this handle can no longer find out.
    pub(super) async fn gone(&self) {
        match self {
            Self::Local(own) => own.gone().await,
            Self::Remote(task) => while task.clone().changed().await.is_ok() {},
        }
    }
}

impl OwnKey {
    /// Returns whether the key exists, and the revision that shows it. Returns `None` if no node of this process has
    /// applied the revision at which the key was created.
    fn in_view(&self) -> Option<(bool, Revision)> {
        let (created, revision) = self.concord.own_key(self.key.as_bytes());
        (revision >= self.token).then_some((created == Some(self.token), revision))
    }

    async fn gone(&self) {
        let mut known = self.in_view().unwrap_or((true, self.seen));
        // Another cluster has no event for a key that it never had.
        while let (true, seen) = known
            && self.concord.cluster_changes() == self.cluster_changes
        {
            let watched = match self.has_ended(seen).await {
                Ok(true) => return,
                Ok(false) => Ok(()),
                Err(error) if is_history_lost(&error) => Ok(()),
                Err(error) => Err(error),
            };
            let looked = self.look().await.map(|now| known = now);
            let pause = RECIPE_LOOK_PAUSE.min(self.ttl / 3);
            if let (true, Err(error)) = (known.0, looked.and(watched))
                && let Err(error) = self
                    .concord
                    .retry_after("the watch of a guard", error, pause)
                    .await
            {
                return self.concord.log_end("a guard", &self.key, &error);
            }
        }
    }

    /// Waits for the end of the key after a revision. Returns `false` if the server of the watch is silent for a third
    /// of the time to live: another server may renew the lease meanwhile, so the lease would not show the loss.
    async fn has_ended(&self, seen: Revision) -> Result<bool, Error> {
        let watch = self.concord.watch().key(&self.key);
        if !self.concord.is_remote() {
            return Ok(ends(watch, seen).await?.next().await.transpose()?.is_some());
        }
        let Some(_permit) = self.concord.own_watch_permit() else {
            return shared_end(&self.concord, &self.key, seen).await.map(|_| true);
        };
        let interval = WATCH_PROGRESS_MIN.max(self.ttl / 6);
        let mut watcher = ends(watch.progress(interval), seen).await?;
        while let Ok(Some(batch)) = tokio::time::timeout(interval * 2, watcher.next()).await {
            if !batch?.is_progress() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the key exists, and the revision that shows it.
    async fn look(&self) -> Result<(bool, Revision), Error> {
        if let Some(known) = self.in_view() {
            return Ok(known);
        }
        let found = self.concord.get(&self.key).await?;
        let is_there = found
            .as_ref()
            .is_some_and(|entry| entry.create_revision() == self.token);
        Ok((is_there, found.revision))
    }
}
