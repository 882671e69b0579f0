//! Reads the cluster record for a health check. It notes a lost record, and leaves all else to the keeper.

use concord_core::machine::Machine;

use super::Place;
use crate::lifecycle::bootstrap::Formation;

impl<M: Machine> Formation<M> {
    /// Returns why the record cannot be read, or is older than the last one that this node has seen.
    pub(crate) async fn try_record(&self) -> Result<(), String> {
        if self.epochs.place.get().is_none() {
            return Ok(());
        }
        let seen = self.epochs.record().map_or(0, |record| record.number);
        let found = self.ask_place(Place::read).await;
        let checked = found.and_then(|found| self.check_not_lost(found, seen));
        if checked.is_err() || self.epochs.error().is_some() {
            self.epochs.wake.notify_one();
        }
        checked.map(drop)
    }
}
