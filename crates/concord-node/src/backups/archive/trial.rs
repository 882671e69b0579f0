//! Checks between two proofs that the files of the last one are still there, and can be read.

use concord_raft::archive::{Archive, Point};

use super::Past;
use crate::error::{Error, ErrorKind};

impl Past {
    /// Lists the archive and opens its newest base, if this node has a proof. A failure ends the proof.
    pub(crate) async fn confirm_proof(&self) {
        let Some(end) = self.read(|progress| progress.proof.and(progress.end)) else {
            return;
        };
        let past = self.clone();
        let look = move |archive: &Archive| {
            let catalog = past.own_catalog(archive)?;
            let start = catalog.start_for(Point::End).ok();
            let whole = |(series, base): &(&concord_raft::archive::Series, _)| {
                series.end.index >= end.index && series.holes_after(base).is_empty()
            };
            let Some((_, base)) = start.filter(whole) else {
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
