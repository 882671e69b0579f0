//! Checks between two proofs that the files of the last one are still there, and can be read.

use std::time::Duration;

use concord_core::ids::{LogIndex, Revision};
use concord_raft::archive::{Archive, Base, Catalog, Point};

use super::Past;
use crate::error::{Error, ErrorKind};

/// Returns the base with which a restore begins, if the listing has all parts from it up to this entry.
pub(super) fn complete_base(catalog: &Catalog, upto: LogIndex) -> Option<Base> {
    let (series, base) = catalog.start_for(Point::End).ok()?;
    (series.end.index >= upto && series.holes_after(&base).is_empty()).then_some(base)
}

impl Past {
    /// Returns the time between two writes. The number of requests to the place follows from it.
    pub(crate) fn tick(&self) -> Duration {
        self.0.plan.tick
    }

    /// Lists the archive and opens its newest base, if this node has a proof. A failure ends the proof.
    pub(crate) async fn confirm_proof(&self) {
        let Some(end) = self.read(|progress| progress.proof.and(progress.end)) else {
            return;
        };
        let past = self.clone();
        let look = move |archive: &Archive| {
            let Some(base) = complete_base(&past.own_catalog(archive)?, end.index) else {
                let message = format!("{} lacks files for {end}", archive.location().display());
                return Err(Error::new(ErrorKind::BackupFailed, message));
            };
            Ok(archive.open_base(&base).map(drop)?)
        };
        // A listing during a merge can lack both the old files and the new one.
        let looked = self
            .work(move |archive| look(archive).or_else(|_| look(archive)))
            .await;
        if let Err(error) = &looked
            && self.end_proof(error)
        {
            self.note(Some(error), |progress| &mut progress.upkeep_error);
        }
    }

    /// Reads all files that a restore of the newest state needs, for a node that only reads. Returns their last revision.
    pub(crate) async fn read_newest(&self) -> Result<Revision, Error> {
        // The writer finds out which history is that of this node.
        self.reach(|_| true).await;
        let past = self.clone();
        let read = move |archive: &Archive| {
            let catalog = past.own_catalog(archive)?;
            past.update(|progress| progress.histories = catalog.tips().count());
            let (series, base) = catalog.start_for(Point::End)?;
            archive.read_back(&catalog, series, &base)?;
            Ok(series.end.revision)
        };
        self.work(read).await
    }

    /// Ends the proof after a failed read, and makes the next check due. Returns whether there was a proof.
    pub(super) fn end_proof(&self, error: &Error) -> bool {
        let is_of_the_place = !matches!(error.kind(), ErrorKind::ShuttingDown | ErrorKind::Overloaded);
        is_of_the_place
            && self.0.progress.send_if_modified(|progress| {
                let had_proof = progress.proof.take().is_some();
                progress.is_suspect |= had_proof;
                had_proof
            })
    }

    /// Returns whether the last attempt to write, maintain or read the archive has failed.
    pub(crate) fn has_error(&self) -> bool {
        self.error().is_some()
    }
}
