//! Waits until the archive can restore a state: for a caller, and for the last voter before it closes the cluster record.

use std::sync::Arc;
use std::time::Duration;

use concord_core::error::COMPACT_REVISION;
use concord_core::ids::{LogIndex, Revision};
use concord_raft::archive::Archive;
use futures::future::{BoxFuture, FutureExt as _};

use super::Past;
use super::trial::complete_base;
use crate::error::{Error, ErrorKind};

/// The pause between two listings while a base is written.
const BASE_PAUSE: Duration = Duration::from_millis(100);
/// How long the last voter waits for the index. The next epoch completes it.
const INDEX_TIMEOUT: Duration = Duration::from_millis(500);

impl Past {
    /// Waits until a restore from the archive has this revision, and all that this node has applied before it. The node must
    /// have applied the revision. There is no time limit.
    ///
    /// # Errors
    ///
    /// `backup_failed` if the archive cannot be written; `compacted` for a revision from before the archive.
    pub async fn secure(&self, revision: Revision) -> Result<(), Error> {
        let applied = self.0.node.published().applied;
        let needed = self.read(|progress| progress.end.filter(|end| end.revision > revision));
        let index = needed.map_or(applied, |end| end.index);
        self.written(index).await?;
        let known = self.read(|progress| progress.restores_from.filter(|_| progress.damage.is_none()));
        let oldest = match known {
            Some(oldest) => oldest,
            None => self.restorable(index).await?.1,
        };
        // I27: the upload may have arrived after a takeover has read the archive. The node then answers no read.
        let (node, now) = (&self.0.node, tokio::time::Instant::now());
        node.read(concord_raft::ReadConsistency::Eventual, now).await?;
        if revision < oldest {
            let message = format!(
                "the archive begins with revision {oldest}. Revision {revision} is older, or a takeover has lost it"
            );
            return Err(Error::new(ErrorKind::Compacted, message).with(COMPACT_REVISION, oldest.get()));
        }
        Ok(())
    }

    /// Returns the function by which the last voter uploads the rest of its log. It does not keep the archive running.
    pub(crate) fn last_upload(
        &self,
    ) -> impl Fn(LogIndex) -> BoxFuture<'static, Result<u64, String>> + Send + Sync + use<> {
        let weak = Arc::downgrade(&self.0);
        move |index| {
            let past = weak.upgrade().map(Past);
            async move {
                let past = past.ok_or("the archive has stopped")?;
                let uploaded = async {
                    past.written(index).await?;
                    past.restorable(index).await
                };
                let (history, _) = uploaded.await.map_err(|error| error.to_string())?;
                drop(tokio::time::timeout(INDEX_TIMEOUT, past.flush_index()).await);
                Ok(history)
            }
            .boxed()
        }
    }

    /// Waits until the archive has this entry.
    async fn written(&self, index: LogIndex) -> Result<(), Error> {
        self.reach(|end| end.index >= index).await;
        if self.read(|progress| progress.end.is_some_and(|end| end.index >= index)) {
            return Ok(());
        }
        // The next call finds the result of another attempt.
        self.0.hurry.notify_one();
        Err(self.unwritten())
    }

    fn unwritten(&self) -> Error {
        let cause = self.error().unwrap_or_default();
        Error::new(
            ErrorKind::BackupFailed,
            format!("the archive cannot be written: {cause}"),
        )
    }

    /// Waits until the listing has a base, and all parts from it up to this entry. Returns the history and its oldest revision.
    async fn restorable(&self, index: LogIndex) -> Result<(u64, Revision), Error> {
        loop {
            let past = self.clone();
            let list = move |archive: &Archive| {
                let catalog = past.own_catalog(archive)?;
                let is_whole = complete_base(&catalog, index).is_some();
                let oldest = catalog.oldest().filter(|_| is_whole && !past.is_damaged());
                Ok(oldest.map(|oldest| (catalog.history(), oldest.revision)))
            };
            if let Some((history, oldest)) = self.work(list).await? {
                self.update(|progress| progress.restores_from = Some(oldest));
                return Ok((history, oldest));
            }
            if self.error().is_some() {
                return Err(self.unwritten());
            }
            // The writer repairs what is missing, or starts the base.
            self.0.index.wish_to_look();
            self.0.hurry.notify_one();
            tokio::time::sleep(BASE_PAUSE).await;
        }
    }
}
