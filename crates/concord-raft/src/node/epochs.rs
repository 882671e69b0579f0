//! The methods of a node for the cluster record, and its part of the status.

use std::sync::Arc;

use concord_core::ids::{LogIndex, Revision, Timestamp};
use concord_core::machine::Machine;
use futures::future::{BoxFuture, FutureExt as _};

use super::{Inner, Node};
use crate::backups::backup::BackupRepository;
use crate::lifecycle::bootstrap::epoch::record::End;
use crate::lifecycle::bootstrap::epoch::{self, Attempts, RecordStore};
use crate::phase::Phase;
use crate::status::{EpochStatus, TakeoverStatus};
use crate::tasks::spawn_alone;

type Uploaded<'a> = Result<((End, Attempts), tokio::sync::MutexGuard<'a, ()>), String>;

impl<M: Machine> Node<M> {
    /// Gives a node with [`StartRules::from_archive`](crate::config::StartRules::from_archive) the archive location. Call
    /// it before [`Node::begin`]. Only the first call has an effect.
    ///
    /// The last voter calls `upload` when it stops. That must wait until the archive can restore the state after an entry,
    /// and return the number of the history that has it.
    pub fn start_from_archive(
        &self,
        backups: BackupRepository,
        upload: impl Fn(LogIndex) -> BoxFuture<'static, Result<u64, String>> + Send + Sync + 'static,
    ) {
        let (formation, driver) = (&self.inner.formation, &self.inner.server.driver);
        if formation.use_store(RecordStore::new(backups), Box::new(upload)) {
            let driver = Arc::clone(driver);
            spawn_alone(epoch::keep(Arc::clone(formation), move || {
                driver.request_round();
            }));
            spawn_alone(super::record_lease::hand_over(Arc::clone(&self.inner)));
        }
    }

    /// Returns whether the node has stopped in order to begin an epoch. Its owner must then run [`Node::keep_claim`].
    #[doc(hidden)]
    pub fn has_claim(&self) -> bool {
        self.inner.formation.restarts_for_claim().is_some()
    }

    /// Renews that claim through the archive location of this node. Never ends: drop it when the next node has started.
    #[doc(hidden)]
    pub fn keep_claim(&self) -> BoxFuture<'_, ()> {
        self.inner.formation.keep_claim().boxed()
    }

    /// Returns whether the entries of this node may go to the archive. They may not while the cluster record does not name
    /// its log, or while the location may have lost that record.
    pub fn may_archive(&self) -> bool {
        self.inner.may_archive()
    }

    /// Returns whether the node has no cluster, or serves no client, for a reason that may last.
    pub fn is_waiting(&self) -> bool {
        let formation = &self.inner.formation;
        formation.waits_for().is_some() && !formation.epochs.is_loading()
    }

    /// Returns why [`Node::shutdown`] has left the cluster record open, although the cluster cannot continue without this
    /// node.
    pub fn unclosed_record(&self) -> Option<String> {
        self.inner.formation.epochs.unclosed.lock().clone()
    }
}

impl<M: Machine> Inner<M> {
    pub(super) fn epoch_status(&self) -> Option<EpochStatus> {
        let (formation, epochs) = (&self.formation, &self.formation.epochs);
        let record = formation
            .rules
            .from_archive
            .then(|| epochs.record())?
            .unwrap_or_default();
        let takeover = record.takeover.map(|takeover| TakeoverStatus {
            epoch: takeover.epoch,
            at: Timestamp::new(takeover.at_ms),
            revision: Revision::new(takeover.revision),
            state_at: Timestamp::new(takeover.state_at_ms),
            from_log: takeover.is_from_log,
        });
        Some(EpochStatus {
            epoch: record.epoch,
            takeover_after: record.takeover_after,
            is_beginning: record.claim.is_some(),
            takeover,
            error: epochs.error(),
        })
    }

    pub(super) fn may_archive(&self) -> bool {
        let (formation, lifecycle) = (&self.formation, &self.engine.lifecycle);
        let may_be_elsewhere = formation.rules.from_archive && formation.epochs.may_be_elsewhere();
        !may_be_elsewhere && !lifecycle.read(|state| matches!(state.phase, Phase::AwaitsRecord { .. }))
    }

    /// Uploads the rest of the log. No member joins, and none gets a vote, while the result exists.
    pub(super) fn upload_rest(&self) -> BoxFuture<'_, Uploaded<'_>> {
        let uploading = async {
            let permit = tokio::time::timeout(super::STOP_TIMEOUT, self.members.hold()).await;
            let permit = permit.map_err(|_| "a change of the members has not ended".to_owned())?;
            Ok((self.formation.upload_rest().await?, permit))
        };
        uploading.boxed()
    }

    pub(super) fn close_record<'a>(&'a self, uploaded: Uploaded<'a>) -> BoxFuture<'a, ()> {
        let closing = async move {
            let closed = match uploaded {
                Ok(((end, attempts), _permit)) => self.formation.close_record(end, attempts).await,
                Err(cause) => Err(cause),
            };
            if let Err(cause) = closed {
                self.leave_record_open(&cause);
            }
        };
        closing.boxed()
    }

    /// Records that the cluster record stays open.
    pub(super) fn leave_record_open(&self, cause: &str) {
        let reason = format!(
            "this node could not close the cluster record: {cause}. Its data directory may have writes that the archive \
             lacks: keep it, and start this node again"
        );
        tracing::error!("{reason}");
        *self.formation.epochs.unclosed.lock() = Some(reason);
    }
}
