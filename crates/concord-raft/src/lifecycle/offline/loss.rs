//! Lists what a damaged data directory has lost.
//!
//! ```text
//!   snapshot │ entries │ damage │ entries │ damage │ entries
//!   └──── intact ──────┘└───────────────── lost ────────────┘
//! ```
//!
//! An entry after a damaged one may be readable, but it is lost too. Its effect depends on the entries before it.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use concord_core::ids::{LogIndex, NodeId, Revision, Timestamp};
use concord_core::machine::Machine;
use concord_core::plural::counted;

use super::OfflineError;
use super::readonly::ReadOnly;
use super::rebuilt::{self, Rebuilt};
use crate::ports::{Disk, PeerIdentity};
use crate::storage::identity::{self, LOG};
use crate::storage::log::{self, Inventory};
use crate::storage_error::StorageError;

/// The number of ranges of entries that the text of a loss names.
const RANGES_IN_TEXT: usize = 10;

/// What a data directory still has, and what it has lost. Its text is one line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loss {
    /// The last state that can be rebuilt. `None`: there is none, so all data is lost.
    pub intact: Option<Intact>,
    /// The later entries that cannot be read, in order.
    pub unreadable: Vec<RangeInclusive<LogIndex>>,
    /// The number of later entries that can be read, but cannot be applied without the unreadable ones.
    pub stranded_entries: u64,
    /// The number of requests in these entries.
    pub stranded_requests: u64,
    /// The last entry that the directory names.
    pub last: Option<LogIndex>,
    /// When the last stranded request was proposed.
    pub last_at: Option<Timestamp>,
    /// Whether the end of the log is damaged, so that entries after `last` may be lost too.
    pub is_end_lost: bool,
}

/// The last state that a damaged directory has completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Intact {
    /// Its last entry.
    pub entry: LogIndex,
    /// Its revision. All later revisions are lost.
    pub revision: Revision,
    /// Its time.
    pub at: Timestamp,
}

impl Loss {
    /// Returns whether the directory still has every entry.
    pub const fn is_empty(&self) -> bool {
        self.intact.is_some() && self.unreadable.is_empty() && !self.is_end_lost
    }

    fn write_unreadable(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("unreadable entries:")?;
        for (number, range) in self.unreadable.iter().take(RANGES_IN_TEXT).enumerate() {
            let comma = if number == 0 { "" } else { "," };
            write!(f, "{comma} {}", range.start())?;
            if range.end() > range.start() {
                write!(f, " to {}", range.end())?;
            }
        }
        match self.unreadable.len().saturating_sub(RANGES_IN_TEXT) {
            0 => Ok(()),
            more => write!(f, ", and {}", counted(more, "more range")),
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Intact { entry, revision, .. }) = self.intact else {
            return f.write_str(
                "all data is lost: there is no intact snapshot, and the log lacks its first entry",
            );
        };
        if self.is_empty() {
            return write!(f, "all entries are intact, up to revision {revision}");
        }
        let lost = if self.unreadable.is_empty() {
            "may be"
        } else {
            "are"
        };
        write!(
            f,
            "the writes after revision {revision} (entry {entry}) {lost} lost"
        )?;
        if !self.unreadable.is_empty() {
            f.write_str("; ")?;
            self.write_unreadable(f)?;
        }
        let last = self.last.unwrap_or(entry);
        if self.stranded_entries > 0 {
            let (entries, requests) = (self.stranded_entries, counted(self.stranded_requests, "request"));
            write!(
                f,
                "; readable entries that depend on them: {entries} up to entry {last}, with {requests}"
            )?;
        }
        if self.is_end_lost {
            write!(
                f,
                "; the end of the log is damaged, so it may have had entries after {last}"
            )?;
        }
        Ok(())
    }
}

/// Reads a data directory, and lists what its damage has cost. It takes no lock and changes nothing. It needs as much
/// memory as a node with this data.
///
/// # Errors
///
/// [`OfflineError::NoMember`] if neither the identity nor a segment of the log names the owner of the directory, or the
/// storage error if a file cannot be read or has a newer version.
pub fn loss<M: Machine>(root: &Path, disk: Arc<dyn Disk>) -> Result<Loss, OfflineError> {
    let root = &super::node_files(root, &*disk);
    Remains::<M>::read(root, disk).map(|remains| remains.loss)
}

/// The intact part of a damaged directory.
pub(super) struct Remains<M> {
    pub(super) rebuilt: Rebuilt<M>,
    pub(super) log: Inventory,
    pub(super) loss: Loss,
    /// `None`: the identity is damaged, and the intact state does not name this node.
    pub(super) identity: Option<PeerIdentity>,
}

impl<M: Machine> Remains<M> {
    pub(super) fn read(root: &Path, disk: Arc<dyn Disk>) -> Result<Self, OfflineError> {
        let disk: Arc<dyn Disk> = Arc::new(ReadOnly(disk));
        let identity = unless_damaged(identity::read_identity(&*disk, root))?.flatten();
        let store_id = identity.map(|identity| identity.store_id);
        let Some(store_id) = store_id.or_else(|| log::owner(&root.join(LOG), &*disk)) else {
            let directory = root.to_path_buf();
            return Err(OfflineError::NoMember { directory });
        };
        let log = Inventory::take(&root.join(LOG), store_id, &*disk)?;
        let cluster_id = identity.and_then(|identity| identity.cluster_id);
        let from_snapshot = unless_damaged(Rebuilt::from_snapshot(root, &disk, cluster_id))?;
        let mut rebuilt = from_snapshot.unwrap_or_else(Rebuilt::empty);
        let at_snapshot = rebuilt.snapshot.and_then(|snapshot| log.log_id(snapshot.index));
        let loss = if at_snapshot.is_some_and(|in_log| rebuilt.is_replaced(in_log)) {
            loss_after(root, &rebuilt, &Inventory::default())?
        } else {
            while let Some(entry) = log.entry(rebuilt.next_index())? {
                rebuilt.apply(root, entry, log.committed)?;
            }
            loss_after(root, &rebuilt, &log)?
        };
        let identity = identity.or_else(|| {
            let mut members = rebuilt.membership.nodes();
            let (node_id, _) =
                members.find(|(_, peer)| crate::generation::is_of_directory(peer.store_id, store_id))?;
            Some(PeerIdentity {
                node_id: NodeId::new(*node_id),
                store_id,
                cluster_id: rebuilt.cluster_id,
            })
        });
        Ok(Self {
            rebuilt,
            log,
            loss,
            identity,
        })
    }
}

fn unless_damaged<T>(read: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(StorageError::Corrupt { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Lists the entries after a rebuilt state.
fn loss_after<M: Machine>(root: &Path, rebuilt: &Rebuilt<M>, log: &Inventory) -> Result<Loss, StorageError> {
    let view = rebuilt.machine.view();
    let applied = rebuilt.applied.map(|applied| applied.index);
    let mut loss = Loss {
        intact: applied.map(|applied| Intact {
            entry: LogIndex::new(applied),
            revision: M::revision_of(&view),
            at: M::clock_of(&view),
        }),
        unreadable: Vec::new(),
        stranded_entries: 0,
        stranded_requests: 0,
        last: log.last.max(applied).map(LogIndex::new),
        last_at: None,
        is_end_lost: log.is_end_lost,
    };
    let range = |first, last| LogIndex::new(first)..=LogIndex::new(last);
    let mut expected = rebuilt.next_index();
    for index in log.indexes(expected) {
        loss.unreadable
            .extend((index > expected).then(|| range(expected, index - 1)));
        expected = index.saturating_add(1);
        loss.stranded_entries += 1;
        let batch = log.entry(index)?.map(|entry| rebuilt::batch_of(root, &entry));
        if let Some(batch) = batch.transpose()?.flatten() {
            loss.stranded_requests += rebuilt::requests(&batch);
            loss.last_at = Some(batch.proposed_at);
        }
    }
    let rest = log.last.filter(|last| *last >= expected);
    loss.unreadable.extend(rest.map(|last| range(expected, last)));
    Ok(loss)
}
