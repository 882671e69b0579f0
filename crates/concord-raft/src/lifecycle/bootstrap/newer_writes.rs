//! Searches the log and the archive of this node for client writes that the survivor of a recovery lacks (I28).
//!
//! A later entry alone proves no write, because nodes also append entries by themselves. So the entries are read. Those that
//! are no longer there count as writes.

use std::time::Duration;

use bytes::Bytes;
use concord_core::batch::Batch;
use concord_core::ids::LogIndex;
use concord_core::machine::Machine;
use tokio::time::timeout;

use super::Formation;
use crate::backups::archive::{Archive, Logged};
use crate::consensus::message::Refusal;
use crate::consensus::message::newer_writes::{ArchiveComparison, NewerWrites, SurvivorLog};
use crate::storage::log::LogHandle;
use crate::storage_error::StorageError;
use crate::types::Payload;

/// How long a node searches. A recovery must also work while the archive does not answer.
pub(crate) const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

impl<M: Machine> Formation<M> {
    pub(crate) async fn find_newer_writes(&self, survivor: SurvivorLog) -> Result<NewerWrites, Refusal> {
        if self.identity().cluster_id != Some(survivor.cluster_id) {
            return Err(Refusal::for_good("this node no longer belongs to that cluster"));
        }
        let log = self.engine.log.clone();
        let in_log = self.blocking.run(move || log_is_newer::<M>(&log, survivor));
        let (in_log, archive) =
            futures::join!(timeout(SEARCH_TIMEOUT, in_log), self.compare_archive(survivor));
        Ok(NewerWrites {
            is_in_log: in_log.unwrap_or(true),
            archive,
        })
    }

    async fn compare_archive(&self, survivor: SurvivorLog) -> ArchiveComparison {
        let Some(backups) = self.archive.get() else {
            return ArchiveComparison::NotNewer;
        };
        let archive = Archive::of(backups, survivor.cluster_id);
        let searched = archive.clone();
        let search = self.blocking.run(move || compare::<M>(&searched, survivor));
        let found = timeout(SEARCH_TIMEOUT, search).await;
        // A search that has timed out ends at its next part.
        archive.close();
        match found {
            Ok(Ok(comparison)) => comparison,
            Ok(Err(error)) => unread(&archive, &error.with_cause()),
            Err(_) => unread(
                &archive,
                &format!("it was not read within {} s", SEARCH_TIMEOUT.as_secs()),
            ),
        }
    }
}

fn unread(archive: &Archive, cause: &str) -> ArchiveComparison {
    ArchiveComparison::Unread(format!(
        "cannot compare with the archive {}: {cause}",
        archive.location().display()
    ))
}

/// Returns whether an entry has a client write, and the survivor lacks it. A log that ends in an earlier term has other entries
/// at the same log index.
fn is_lacking_write<M: Machine>(survivor: SurvivorLog, term: u64, index: u64, batch: &Bytes) -> bool {
    if index <= survivor.last.index && term <= survivor.last.term {
        return false;
    }
    let Ok(batch) = Batch::decode(batch) else {
        return true;
    };
    let mut requests = batch.groups.iter().flat_map(|group| &group.requests);
    requests.any(M::is_client_write)
}

/// Only a read replica can have a newer log than the survivor. Blocks.
fn log_is_newer<M: Machine>(log: &LogHandle, survivor: SurvivorLog) -> bool {
    let Some(last) = log.last().filter(|last| *last > survivor.last) else {
        return false;
    };
    let mut unseen = survivor.applied.saturating_add(1)..last.index.saturating_add(1);
    for piece in log.pieces_blocking(unseen.clone()) {
        let Ok(entries) = piece else { return true };
        for entry in entries {
            let (term, index) = (entry.log_id.leader_id.term, entry.log_id.index);
            if unseen.next() != Some(index) {
                return true;
            }
            if let Payload::Normal(batch) = &entry.payload
                && is_lacking_write::<M>(survivor, term, index, batch.bytes())
            {
                return true;
            }
        }
    }
    !unseen.is_empty()
}

/// Blocks.
fn compare<M: Machine>(archive: &Archive, survivor: SurvivorLog) -> Result<ArchiveComparison, StorageError> {
    let is_lacking = |logged: Logged<'_>| match logged {
        Logged::Entry(entry) => {
            is_lacking_write::<M>(survivor, entry.term.get(), entry.index.get(), &entry.batch)
        }
        Logged::MissingUpto(last) => last.get() > survivor.last.index,
    };
    Ok(
        match archive.search_after(LogIndex::new(survivor.applied), is_lacking)? {
            None => unread(archive, "it has no base. Check that it is mounted"),
            Some((_, false)) => ArchiveComparison::NotNewer,
            Some((end, true)) => ArchiveComparison::Newer {
                location: archive.location().display().to_string(),
                index: end.index.get(),
                revision: end.revision,
            },
        },
    )
}
