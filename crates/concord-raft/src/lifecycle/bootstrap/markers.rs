//! Findings of the life cycle that must outlast a restart. The layout is in `docs/internals/log-format.md`.
//!
//! Each file has the id of its directory, so it no longer applies after a recovery.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use concord_core::ids::Revision;
use concord_core::machine::Machine;

use super::Formation;
use super::choice_marks::{parse_attempt, parse_finished};
use super::last_write::WriteTracker;
use crate::consensus::message::choice::FinishedChoice;
use crate::consensus::message::inventory::{Beginning, RecordedHold};
use crate::consensus::message::profile::RecoveredFrom;
use crate::error::StartError;
use crate::lifecycle::decision::epoch::Awaited;
use crate::limits;
use crate::phase::next_start::{Choice, ChoiceAttempt};
use crate::ports::Disk;
use crate::storage::identity::{self, DAMAGED, DataDirectory, EARLIER_EPOCH, GIVEN_UP, LOG};
use crate::storage::small_file::{self, Kind};
use crate::storage_error::StorageError;
use crate::types::LogPosition;

const KIND: Kind = Kind {
    magic: *b"CNCRDmrk",
    version: 1,
    bytes_max: limits::SMALL_FILE_BYTES,
};

/// The directory was refused as a copy. The text is the reason.
pub(crate) const COPIED: &str = "copied";
/// The node has stopped serving because of another cluster. The text has addresses of that cluster, one in a line.
pub(crate) const OTHER_CLUSTER: &str = "other-cluster";
/// The node has seen a cluster under its seed name, and has not joined it yet. The text is an address of that cluster.
pub(crate) const SEEN_CLUSTER: &str = "seen-cluster";
/// A recovery on running nodes has replaced the cluster of this directory. The text is the id of the new cluster.
pub(crate) const REPLACED: &str = "replaced";
/// The cluster of this directory has stopped serving, and another one has continued. The text has the id and the revision of
/// that one.
pub(crate) const HELD: &str = "held";
/// The cluster of this directory was restored or recovered. The text has its id and its first revision. After a choice, the
/// highest revision before it follows, then the id of the kept cluster, and those of the others.
pub(crate) const BEGINNING: &str = "beginning";
/// The node is frozen until a choice finishes. The text has the attempt.
pub(crate) const CHOICE_BEGUN: &str = "choice-begun";
/// A choice has made the cluster of this directory. The text has its id, the end of the log that it continues, and the attempt.
pub(crate) const CHOICE_FINISHED: &str = "choice-finished";
/// An operator has given up the former cluster of this node, so it asks for no vote. The file applies with every store id.
pub(crate) const NO_VOTE: &str = "no-vote";
/// The history no longer shows the last client write. The text has its revision, the revision up to which keys have only
/// expired, and its time if that is known.
pub(crate) const LAST_WRITE: &str = "last-write";
/// This directory was recovered. The text has the id of the former cluster, and the term and index of its last entry.
pub(crate) const RECOVERED_FROM: &str = "recovered-from";
/// The directory serves only when the cluster record names it. The text is `closed`, `earlier`, or `claim` and an id.
pub(crate) const AWAITS_RECORD: &str = "awaits-record";
/// The node has seen the cluster record. The text is the archive location.
pub(crate) const RECORD_LOCATION: &str = "record-place";

/// The marks of a directory.
#[derive(Debug)]
pub(crate) struct Marks {
    other_cluster: String,
    pub(super) seen_cluster: Option<String>,
    pub(crate) replaced_by: Option<String>,
    pub(super) hold: Option<RecordedHold>,
    pub(super) beginning: Option<Beginning>,
    pub(super) choice_begun: Option<ChoiceAttempt>,
    pub(super) choice_finished: Option<FinishedChoice>,
    pub(super) was_given_up: bool,
    pub(super) writes: WriteTracker,
    pub(super) recovered_from: Option<RecoveredFrom>,
    /// The subdirectory `damaged`, if it has a log.
    pub(super) damaged: Option<PathBuf>,
    awaits_record: Option<Awaited>,
    record_location: Option<String>,
    /// The subdirectories with files from before a takeover or a choice, which may have writes that the cluster lacks.
    pub(super) kept_files: Vec<PathBuf>,
}

impl Marks {
    /// Returns the addresses that the node asks at its start, whatever its settings are.
    pub(super) fn addresses(&self) -> BTreeSet<String> {
        // The survivor of a choice may have been away while the others have repeated it.
        let survived = self
            .choice_finished
            .as_ref()
            .filter(|_| self.recovered_from.is_some());
        let attempts = self
            .choice_begun
            .iter()
            .chain(survived.map(|finished| &finished.attempt));
        let chosen = attempts
            .flat_map(|attempt| &attempt.addresses)
            .map(String::as_str);
        self.other_cluster
            .lines()
            .chain(chosen)
            .map(str::to_owned)
            .collect()
    }

    /// Returns the claim for which the directory was made, until it has served.
    pub(super) const fn claim(&self) -> Option<u128> {
        match self.awaits_record {
            Some(Awaited::Claim(claim)) => Some(claim),
            Some(Awaited::Closed | Awaited::Fenced) | None => None,
        }
    }
}

/// Rejects a directory that was refused as a copy. Returns its other marks. Blocks.
pub(crate) fn check(directory: &DataDirectory) -> Result<Marks, StartError> {
    if let Some(reason) = read(directory, COPIED)? {
        let reason = format!(
            "an earlier start has refused this data directory: {reason}. If the other directory is lost and this one is \
             its latest copy, delete {}",
            directory.root().join(COPIED).display()
        );
        return Err(StartError::Refused { reason });
    }
    let root = directory.root();
    let mut names = directory
        .disk()
        .list(root)
        .map_err(|e| StorageError::io("list", root, 0, e))?;
    // I28: from now on, the record says nothing about the writes in this directory.
    let is_outdated = |name: &mut String| {
        !directory.rules().from_archive && [AWAITS_RECORD, RECORD_LOCATION].contains(&name.as_str())
    };
    for path in names.extract_if(.., is_outdated).map(|name| root.join(name)) {
        let removed = directory
            .disk()
            .remove(&path)
            .and_then(|()| directory.disk().sync_dir(root));
        removed.map_err(|e| StorageError::io("remove", &path, 0, e))?;
    }
    Ok(Marks {
        // The mark of another directory is from an interrupted start of an epoch, and has replaced that of this one.
        awaits_record: match read(directory, AWAITS_RECORD)? {
            Some(text) => Some(parse_awaited(&text)),
            None => names
                .iter()
                .any(|name| name == AWAITS_RECORD)
                .then_some(Awaited::Fenced),
        },
        kept_files: names
            .iter()
            .filter(|name| name.starts_with(EARLIER_EPOCH) || name.starts_with(GIVEN_UP))
            .map(|name| root.join(name))
            .collect(),
        record_location: read(directory, RECORD_LOCATION)?,
        other_cluster: read(directory, OTHER_CLUSTER)?.unwrap_or_default(),
        seen_cluster: read(directory, SEEN_CLUSTER)?,
        replaced_by: read(directory, REPLACED)?,
        hold: read(directory, HELD)?.map(|text| parse_hold(&text)),
        beginning: read(directory, BEGINNING)?.and_then(|text| parse_beginning(&text)),
        choice_begun: read(directory, CHOICE_BEGUN)?.map(|text| parse_attempt(&text)),
        choice_finished: read(directory, CHOICE_FINISHED)?.and_then(|text| parse_finished(&text)),
        was_given_up: names.iter().any(|name| name == NO_VOTE),
        writes: WriteTracker::of_mark(read(directory, LAST_WRITE)?.as_deref()),
        // An unreadable folder must not keep the node from starting.
        damaged: identity::has_files(directory.disk(), &root.join(DAMAGED).join(LOG))
            .unwrap_or(true)
            .then(|| root.join(DAMAGED)),
        recovered_from: read(directory, RECOVERED_FROM)?.and_then(|text| parse_recovered_from(&text)),
    })
}

/// A damaged mark keeps its directory from serving too.
fn parse_awaited(text: &str) -> Awaited {
    let claim = text
        .strip_prefix("claim ")
        .and_then(|id| u128::from_str_radix(id, 16).ok());
    match claim {
        Some(claim) => Awaited::Claim(claim),
        None if text == "closed" => Awaited::Closed,
        None => Awaited::Fenced,
    }
}

pub(crate) fn awaited_text(awaited: Awaited) -> String {
    match awaited {
        Awaited::Closed => "closed".to_owned(),
        Awaited::Claim(claim) => format!("claim {claim:032x}"),
        Awaited::Fenced => "earlier".to_owned(),
    }
}

/// Marks the directory of this store id before it has its identity. Blocks.
pub(crate) fn write_awaited(
    disk: &dyn Disk,
    root: &Path,
    store_id: u128,
    awaited: Awaited,
) -> Result<(), StorageError> {
    write(disk, &root.join(AWAITS_RECORD), store_id, &awaited_text(awaited))
}

/// A damaged mark still holds its directory.
fn parse_hold(text: &str) -> RecordedHold {
    let (other, revision) = text.split_once(' ').unwrap_or_default();
    RecordedHold {
        other: u128::from_str_radix(other, 16).unwrap_or(0),
        revision: Revision::new(revision.parse().unwrap_or(0)),
    }
}

pub(crate) fn hold_text(hold: RecordedHold) -> String {
    format!("{:032x} {}", hold.other, hold.revision)
}

fn parse_beginning(text: &str) -> Option<Beginning> {
    let id = |word: &str| u128::from_str_radix(word, 16).ok();
    let revision = |word: &str| word.parse().ok().map(Revision::new);
    let words: Vec<&str> = text.split(' ').collect();
    let (cluster_id, first, choice) = match words.as_slice() {
        [cluster_id, first] => (cluster_id, first, None),
        [cluster_id, first, issued, kept, given_up @ ..] => {
            let choice = Choice {
                kept: id(kept)?,
                given_up: given_up.iter().copied().map(id).collect::<Option<_>>()?,
                issued: revision(issued)?,
            };
            (cluster_id, first, Some(choice))
        }
        _ => return None,
    };
    Some(Beginning {
        cluster_id: id(cluster_id)?,
        revision: revision(first)?,
        choice,
    })
}

pub(crate) fn beginning_text(beginning: &Beginning) -> String {
    let mut words = vec![
        format!("{:032x}", beginning.cluster_id),
        beginning.revision.to_string(),
    ];
    if let Some(choice) = &beginning.choice {
        words.push(choice.issued.to_string());
        let ids = std::iter::once(&choice.kept).chain(&choice.given_up);
        words.extend(ids.map(|id| format!("{id:032x}")));
    }
    words.join(" ")
}

/// Records how the cluster in the directory of this store id begins. Blocks.
pub(crate) fn write_beginning(
    disk: &dyn Disk,
    root: &Path,
    store_id: u128,
    beginning: &Beginning,
) -> Result<(), StorageError> {
    write(disk, &root.join(BEGINNING), store_id, &beginning_text(beginning))
}

fn parse_recovered_from(text: &str) -> Option<RecoveredFrom> {
    let mut words = text.split(' ');
    Some(RecoveredFrom {
        cluster_id: u128::from_str_radix(words.next()?, 16).ok()?,
        last: LogPosition {
            term: words.next()?.parse().ok()?,
            index: words.next()?.parse().ok()?,
        },
    })
}

/// Records with which log the directory of this store id begins. Blocks.
pub(crate) fn write_recovered_from(
    disk: &dyn Disk,
    root: &Path,
    store_id: u128,
    RecoveredFrom { cluster_id, last }: RecoveredFrom,
) -> Result<(), StorageError> {
    let text = format!("{cluster_id:032x} {} {}", last.term, last.index);
    write(disk, &root.join(RECOVERED_FROM), store_id, &text)
}

/// Keeps the node of a directory from asking for a vote, also after it has got a new store id. Blocks.
pub(crate) fn write_no_vote(directory: &DataDirectory) -> Result<(), StorageError> {
    let store_id = directory.stored().identity.store_id;
    write(directory.disk(), &directory.root().join(NO_VOTE), store_id, "")
}

pub(super) fn write(disk: &dyn Disk, path: &Path, store_id: u128, text: &str) -> Result<(), StorageError> {
    small_file::write(
        disk,
        path,
        KIND,
        &[&store_id.to_le_bytes(), text.as_bytes()].concat(),
    )
}

/// Returns the text of a mark, if the directory has it. Blocks.
fn read(directory: &DataDirectory, name: &str) -> Result<Option<String>, StorageError> {
    let body = match small_file::read(directory.disk(), &directory.root().join(name), KIND) {
        // The file itself is the mark. A repair would let a copy take the place of its original.
        Err(StorageError::Corrupt { .. }) => return Ok(Some(String::new())),
        body => body?,
    };
    let owner = directory.stored().identity.store_id.to_le_bytes();
    let text = body.as_ref().and_then(|body| body.strip_prefix(&owner));
    Ok(text.map(|text| String::from_utf8_lossy(text).into_owned()))
}

impl<M: Machine> Formation<M> {
    /// Writes a mark durably. A failure is only logged, because the node stops serving in any case.
    pub(crate) async fn mark(&self, name: &'static str, text: &str) {
        if let Err(error) = self.try_mark(name, text).await {
            tracing::error!(%error, "cannot write the file `{name}`: the next start will not know this finding");
        }
    }

    pub(crate) async fn try_mark(&self, name: &'static str, text: &str) -> Result<(), StorageError> {
        let directory = self.directory().ok_or(StorageError::Closed)?;
        let (store_id, text) = (directory.stored().identity.store_id, text.to_owned());
        match name {
            SEEN_CLUSTER => self.marks.lock().seen_cluster = Some(text.clone()),
            RECORD_LOCATION => self.marks.lock().record_location = Some(text.clone()),
            REPLACED => self.marks.lock().replaced_by = Some(text.clone()),
            HELD => self.marks.lock().hold = Some(parse_hold(&text)),
            BEGINNING => self.marks.lock().beginning = parse_beginning(&text),
            CHOICE_BEGUN => self.marks.lock().choice_begun = Some(parse_attempt(&text)),
            CHOICE_FINISHED => self.marks.lock().choice_finished = parse_finished(&text),
            AWAITS_RECORD => self.marks.lock().awaits_record = Some(parse_awaited(&text)),
            _ => {}
        }
        let write = move || write(directory.disk(), &directory.root().join(name), store_id, &text);
        self.blocking.run(write).await
    }

    pub(super) fn damaged(&self) -> Option<PathBuf> {
        self.marks.lock().damaged.clone()
    }

    pub(super) fn seen_cluster(&self) -> Option<String> {
        self.marks.lock().seen_cluster.clone()
    }

    pub(crate) fn awaited_record(&self) -> Option<Awaited> {
        self.marks.lock().awaits_record
    }

    pub(crate) fn has_seen_record_in(&self, location: &str) -> bool {
        self.marks.lock().record_location.as_deref() == Some(location)
    }

    /// Returns whether the directory was under a cluster record at its last start.
    pub(crate) fn has_followed_record(&self) -> bool {
        let marks = self.marks.lock();
        marks.record_location.is_some()
            || matches!(marks.awaits_record, Some(Awaited::Closed | Awaited::Claim(_)))
    }

    pub(crate) fn recovered_upto(&self) -> Option<LogPosition> {
        self.marks.lock().recovered_from.map(|from| from.last)
    }

    pub(crate) fn kept_files(&self) -> Vec<PathBuf> {
        self.marks.lock().kept_files.clone()
    }

    /// Removes a mark that a member no longer needs. If it stays, it loses no data.
    pub(crate) async fn unmark(&self, name: &'static str) {
        let was_marked = match name {
            AWAITS_RECORD => self.marks.lock().awaits_record.take().is_some(),
            CHOICE_BEGUN => self.marks.lock().choice_begun.take().is_some(),
            NO_VOTE => std::mem::take(&mut self.marks.lock().was_given_up),
            _ => self.marks.lock().seen_cluster.take().is_some(),
        };
        if let Some(directory) = self.directory().filter(|_| was_marked) {
            let remove = move || {
                let removed = directory.disk().remove(&directory.root().join(name));
                removed.and_then(|()| directory.disk().sync_dir(directory.root()))
            };
            drop(self.blocking.run(remove).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_text_of_a_recovery_is_read() {
        let from = parse_recovered_from("000000000000000000000000000000ff 3 41").unwrap();
        assert_eq!((from.cluster_id, from.last.term, from.last.index), (255, 3, 41));
        assert_eq!(parse_recovered_from(""), None);
    }

    #[test]
    fn the_committed_texts_of_a_hold_and_of_a_beginning_are_read_and_written() {
        let text = format!("{:032x} 41", 255);
        let hold = parse_hold(&text);
        assert_eq!((hold.other, hold.revision.get()), (255, 41));
        assert_eq!(hold_text(hold), text);
        assert_eq!(parse_hold("").other, 0);
        assert_eq!(beginning_text(&parse_beginning(&text).unwrap()), text);
        let text = format!("{text} 40 {:032x} {:032x}", 1, 2);
        let beginning = parse_beginning(&text).unwrap();
        assert_eq!(beginning_text(&beginning), text);
        let choice = beginning.choice.unwrap();
        assert_eq!(
            (choice.issued.get(), choice.kept, choice.given_up),
            (40, 1, vec![2])
        );
        assert_eq!(parse_beginning(""), None);
    }
}
