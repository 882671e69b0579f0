//! Checks that this node can use the archive location: once before it is first ready, and for each health check.

use std::time::Duration;

use concord_core::error::Error;
use concord_core::machine::Machine;

use super::RecordStore;
use super::steps::find_archive;
use crate::lifecycle::bootstrap::Formation;
use crate::mutants::mutant;
use crate::storage_error::StorageError;

/// The time before a failed check is repeated, in longest election timeouts.
const RETRY: u32 = 2;

fn lacks_key(error: &Error) -> bool {
    error.details().any(|(name, _)| name == StorageError::MISSING_KEY)
}

impl<M: Machine> Formation<M> {
    /// Opens the newest base as soon as this node is a member, until that succeeds. Never returns.
    pub(super) async fn check_access(&self) {
        let (epochs, unit) = (&self.epochs, self.timing.election_max);
        while !matches!(epochs.known.lock().access, Some(Ok(()))) {
            self.formed().await;
            let has_read = epochs.known.lock().outcome == Some(Ok(()));
            let mut pause: Duration = unit / 20;
            if let Some((store, _)) = epochs.store.get().filter(|_| has_read) {
                let (store, record) = (store.clone(), epochs.record().unwrap_or_default());
                let opened = self
                    .blocking
                    .run(move || find_archive(&store, &record).map(drop))
                    .await;
                (epochs.known.lock().access, pause) = (Some(opened), unit * RETRY);
            }
            tokio::time::sleep(pause).await;
        }
        std::future::pending().await
    }

    /// I28: returns why a deploy must not replace a node by this one, which could not keep the data when it stops.
    ///
    /// A node that has its data from an earlier start also serves without the location, and repairs a damaged archive.
    pub(crate) fn missing_access(&self) -> Option<String> {
        if !self.rules.from_archive || mutant!("ready-without-the-key") {
            return None;
        }
        let (was_new, error) = (
            self.engine.lifecycle.read(|state| state.was_new),
            self.epochs.error(),
        );
        let known = self.epochs.known.lock();
        let cause = match (&known.access, error) {
            (Some(Err(error)), _) if was_new || lacks_key(error) => error.to_string(),
            (None, Some(error)) if was_new => error,
            (None, None) if was_new || known.outcome.is_some() => {
                return Some("this node checks that it can read the archive".to_owned());
            }
            (Some(_), _) | (None, _) => return None,
        };
        Some(format!(
            "this node could not keep the data when it stops, because it cannot use the archive: {cause}"
        ))
    }

    /// I28: returns whether this node may get a vote. As the last voter, it would acknowledge writes that it cannot archive.
    /// An outage of the location keeps no node from voting, because that can end before the node does.
    pub(crate) fn may_have_keys(&self) -> bool {
        let known = self.epochs.known.lock();
        match &known.access {
            _ if !self.rules.from_archive || mutant!("ready-without-the-key") => true,
            Some(opened) => !opened.as_ref().is_err_and(lacks_key),
            None => matches!(known.outcome, Some(Err(_))),
        }
    }

    /// Returns why the record cannot be read, or is older than the last one that this node has seen. It notes a lost record,
    /// and leaves all else to the keeper.
    pub(crate) async fn try_record(&self) -> Result<(), String> {
        if self.epochs.store.get().is_none() {
            return Ok(());
        }
        let seen = self.epochs.record().map_or(0, |record| record.number);
        let found = self.ask_store(RecordStore::read).await;
        let checked = found.and_then(|found| self.check_not_lost(found, seen));
        if checked.is_err() || self.epochs.error().is_some() {
            self.epochs.wake.notify_one();
        }
        checked.map(drop)
    }
}
