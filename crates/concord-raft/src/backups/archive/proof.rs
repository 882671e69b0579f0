//! Checks an archive: reads its files, and compares a replay with checksums that the live store recorded (ADR 80).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use concord_core::error::{Error, ErrorKind};
use concord_core::ids::{LogIndex, NodeId};
use concord_core::machine::Machine;

use super::chain::UNLINKED;
use super::name::{Fact, Note};
use super::{ATTEMPTS, Archive, Base, Catalog, Link, Mark, Part, Replay, Series, SeriesId, is_gone};
use crate::consensus::checksum::{Checksum, checksum};
use crate::storage::old_views::OldChunks;
use crate::storage_error::StorageError;

/// The result of reading all files of an archive.
#[derive(Debug)]
pub struct Verified {
    /// The files that were read.
    pub catalog: Catalog,
    /// The damage, one error for each file.
    pub damaged: Vec<StorageError>,
}

/// The checksum of a live state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Witness {
    /// The position of the state.
    pub mark: Mark,
    /// The checksum that members also compare with each other.
    pub checksum: u64,
    /// Whether a node has replayed the archive to this state.
    pub is_proven: bool,
}

impl Witness {
    /// Reads a whole state, and computes its checksum.
    pub fn of<M: Machine>(mark: Mark, view: &M::View) -> Self {
        Self {
            mark,
            checksum: checksum(M::snapshot(view)),
            is_proven: false,
        }
    }
}

/// The chunks of a live state. One pass gives both a base and a witness, so it can free what it has read.
#[derive(Debug)]
pub struct LiveState {
    chunks: OldChunks,
    read: Checksum,
}

impl LiveState {
    /// Takes chunks of which none was read.
    pub fn new(chunks: OldChunks) -> Self {
        let read = Checksum::default();
        Self { chunks, read }
    }

    /// Reads the remaining chunks, and returns the checksum of all.
    ///
    /// # Errors
    ///
    /// `overloaded`: see [`OldChunks`].
    pub fn witness(mut self, mark: Mark) -> Result<Witness, Error> {
        self.try_for_each(|chunk| chunk.map(drop))?;
        Ok(Witness {
            mark,
            checksum: self.read.value(),
            is_proven: false,
        })
    }
}

impl Iterator for LiveState {
    type Item = Result<Bytes, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(
            self.chunks
                .next()?
                .inspect(|chunk| self.read = self.read.with(chunk)),
        )
    }
}

impl<M: Machine> Replay<'_, M> {
    /// Applies the entries up to a recorded state, and compares the result with it.
    ///
    /// # Errors
    ///
    /// Those of [`Replay::run`]; `corrupt` if the states differ.
    pub fn prove(&mut self, catalog: &Catalog, witness: &Witness) -> Result<(), Error> {
        self.run_upto(catalog, witness.mark.index)?;
        let (reached, live) = (self.reached().0, witness.mark);
        if Witness::of::<M>(reached, &self.view()).checksum == witness.checksum {
            return Ok(());
        }
        let message = format!(
            "a replay of the archive gives {reached}, which differs from the state of the cluster at {live}"
        );
        Err(Error::new(ErrorKind::Corrupt, message))
    }
}

impl Archive {
    /// Stores the checksum of a live state. It replaces the earlier ones since the same base.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`] or [`StorageError::Io`].
    pub fn record(
        &self,
        writer: NodeId,
        catalog: &Catalog,
        base: &Base,
        witness: &Witness,
    ) -> Result<(), StorageError> {
        let Witness {
            mark,
            checksum,
            is_proven,
        } = *witness;
        let new = Note {
            series: base.series,
            mark,
            fact: Fact::State { checksum, is_proven },
        };
        if !catalog.notes.contains(&new) {
            self.write_note(writer, &new)?;
        }
        let mut replaced = catalog.notes.iter().filter(|note| {
            let index = note.mark.index;
            let is_since = index == mark.index || (base.mark.index < index && index < mark.index);
            **note != new && note.series == new.series && note.witness().is_some() && is_since
        });
        replaced.try_for_each(|note| self.remove(note))
    }

    /// Reads a base and the parts after it, without the memory for a state.
    ///
    /// # Errors
    ///
    /// `corrupt`, `unsupported` or `backup_failed`.
    pub fn read_back(&self, catalog: &Catalog, series: &Series, base: &Base) -> Result<(), Error> {
        if let Some((before, last)) = series.holes_after(base).first() {
            return Err(Error::new(ErrorKind::Corrupt, catalog.hole(*before, *last)));
        }
        self.open_base(base)?.verify(|_| {})?;
        let (mut reached, mut last) = (base.mark.index, None);
        for part in series.parts_after(reached) {
            self.check_open()?;
            let content = self.read_part(part)?;
            if Link::conflict(last, content.link_at(reached)) {
                return Err(self.unlinked(part).into());
            }
            (reached, last) = (part.end.index, content.link_at(part.end.index));
        }
        Ok(())
    }

    /// Loads each base of a history, and replays up to the next one. Returns the recorded states that it has
    /// reproduced, and the errors.
    pub fn replay_all<M: Machine>(&self, catalog: &Catalog) -> (Vec<Mark>, Vec<Error>) {
        let (mut proven, mut errors, witnesses) = (Vec::new(), Vec::new(), catalog.witnesses());
        for series in catalog.lineage() {
            let ends = series
                .bases
                .iter()
                .skip(1)
                .map(|base| base.mark)
                .chain([series.end]);
            for (base, end) in series.bases.iter().zip(ends) {
                let replayed = Replay::<M>::of(self, *base, u64::MAX).and_then(|mut replay| {
                    let span = base.mark.index..=end.index;
                    for witness in witnesses.iter().filter(|one| span.contains(&one.mark.index)) {
                        replay.prove(catalog, witness)?;
                        proven.push(witness.mark);
                    }
                    replay.run_upto(catalog, end.index)
                });
                errors.extend(replayed.err());
            }
        }
        (proven, errors)
    }

    /// Reads all files and checks every byte and every link, also while nodes write.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Version`] or [`StorageError::Io`].
    pub fn verify(&self) -> Result<Verified, StorageError> {
        let (mut read, mut damaged, mut attempts) = (BTreeSet::new(), Vec::new(), 0);
        let (mut starts, mut ends) = (Vec::new(), BTreeMap::<(SeriesId, LogIndex), Vec<_>>::new());
        let catalog = loop {
            let (catalog, mut gone) = (self.catalog()?, None);
            let mut check = |name: String, check: &mut dyn FnMut() -> Result<(), StorageError>| {
                if read.insert(name) {
                    match check() {
                        Err(error) if is_gone(&error) => gone = Some(error),
                        Err(error @ StorageError::Corrupt { .. }) => damaged.push(error),
                        checked => return checked,
                    }
                }
                Ok(())
            };
            for series in catalog.series() {
                for base in &series.bases {
                    check(base.to_string(), &mut || {
                        self.open_base(base)?.verify(|_| {}).map(drop)
                    })?;
                }
                for part in series.all_parts() {
                    check(part.to_string(), &mut || {
                        let (content, end) = (self.read_part(part)?, part.end.index);
                        starts.push((*part, content.previous));
                        ends.entry((part.series, end))
                            .or_default()
                            .push(content.link_at(end));
                        Ok(())
                    })?;
                }
            }
            match gone {
                None => break catalog,
                Some(error) if attempts == ATTEMPTS => return Err(error),
                Some(_) => attempts += 1,
            }
        };
        for (part, previous) in starts {
            // At a fork, it is enough that a part follows one side. That side may be within a merged part.
            let is_within = |other: &Part| {
                other.series == part.series && other.after < part.after && part.after < other.end.index
            };
            let before = ends.get(&(part.series, part.after));
            if before.is_some_and(|before| before.iter().all(|last| Link::conflict(*last, previous)))
                && !catalog
                    .series()
                    .iter()
                    .flat_map(|series| &series.parts)
                    .any(is_within)
            {
                damaged.push(self.unlinked(&part));
            }
        }
        Ok(Verified { catalog, damaged })
    }

    pub(super) fn unlinked(&self, part: &Part) -> StorageError {
        StorageError::corrupt(&self.location().join(part.to_string()), 0, UNLINKED)
    }
}
