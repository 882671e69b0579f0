//! Answers from the rows of a chain: states, times, versions of a key, and revisions of a range.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use concord_core::ids::{Revision, Timestamp};
use concord_core::key::KeyRange;
use concord_core::limits::SCAN_PAGE_BYTES;
use concord_core::record::{RecordRef, StoredRecord};
use concord_core::view::Direction::{Ascending, Descending};
use concord_core::view::rewind::{Excerpt, Position, Summaries};
use concord_core::view::{ChangeKind, HistoryRequest, RevisionsPage, Version};
use concord_raft::archive::index::Wanted;
use parking_lot::Mutex;

use super::chain::{Chain, Failure, Step};
use super::{Earlier, Scope};
use crate::backups::archive::past::Dated;
use crate::error::Error;
use crate::memory::budget::Reserved;

/// The name of this work in errors of the budget.
pub(super) const WORK: &str = "the read of the past";
/// A reservation grows in steps of this size.
const STEP_BYTES: u64 = 64 << 10;

fn only(key: &[u8]) -> KeyRange {
    KeyRange::between(key.to_vec(), [key, &[0]].concat())
}

/// Returns the rows of these keys after one revision, up to another.
fn between(ranges: &[KeyRange], after: Revision, upto: Revision) -> Wanted<'_> {
    Wanted::new(ranges, Position::after(after)..Position::after(upto))
}

fn grow(memory: &mut Reserved, bytes: u64) -> Result<(), Error> {
    if bytes > memory.bytes() {
        memory.resize(bytes + STEP_BYTES)
    } else {
        Ok(())
    }
}

impl Chain<'_> {
    /// Returns the keys of a scope at `newest`, with the changes after `oldest`.
    pub(super) fn state(
        &self,
        scope: &Scope,
        oldest: Revision,
        newest: Revision,
    ) -> Result<Earlier, Failure> {
        if oldest < self.oldest() || newest > self.ends {
            return Err(Failure::Incomplete);
        }
        let mut excerpt = Excerpt::new(self.present, oldest, newest);
        let mut memory = self.past.0.budget.try_reserve(WORK, 0)?;
        let time = match scope {
            Scope::Keys(keys) => {
                let keys = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
                self.add_keys(&mut excerpt, &mut memory, keys, newest)?;
                None
            }
            Scope::Ranges(ranges) => {
                excerpt.add_ranges(self.present, ranges, &mut |bytes| grow(&mut memory, bytes))?;
                self.read(&between(ranges, newest, self.ends), Ascending, &mut |step| {
                    if let Step::Row(row) = step {
                        excerpt.rewind(row);
                    }
                    grow(&mut memory, excerpt.bytes()).map(|()| true)
                })?;
                self.time_of(oldest)?
            }
            Scope::Changed(range, _) => {
                let mut written = BTreeSet::new();
                self.read(
                    &between(std::slice::from_ref(range), oldest, newest),
                    Ascending,
                    &mut |step| {
                        if let Step::Row(row) = step
                            && !row.key.is_empty()
                        {
                            excerpt.add_change(row);
                            match row.kind.is_removal() {
                                true => written.remove(row.key),
                                false => written.insert(row.key.to_vec()),
                            };
                        }
                        grow(&mut memory, excerpt.bytes()).map(|()| true)
                    },
                )?;
                self.add_keys(&mut excerpt, &mut memory, written, newest)?;
                self.time_of(oldest)?
            }
        };
        Ok(Earlier::new(excerpt.finish(time), Arc::new(Mutex::new(memory))))
    }

    /// Reads no further than to the next change of each key.
    fn add_keys(
        &self,
        excerpt: &mut Excerpt,
        memory: &mut Reserved,
        mut keys: BTreeSet<Vec<u8>>,
        revision: Revision,
    ) -> Result<(), Failure> {
        keys.retain(|key| !excerpt.add_key(self.present, key));
        grow(memory, excerpt.bytes())?;
        let ranges: Vec<KeyRange> = keys.iter().map(|key| only(key)).collect();
        self.read(&between(&ranges, revision, self.ends), Ascending, &mut |step| {
            if let Step::Row(row) = step
                && keys.remove(row.key)
            {
                excerpt.rewind(row);
            }
            grow(memory, excerpt.bytes()).map(|()| !keys.is_empty())
        })
    }

    fn time_of(&self, revision: Revision) -> Result<Option<Timestamp>, Failure> {
        let (ranges, mut time) = ([only(&[])], None);
        self.read(
            &between(&ranges, Revision::EMPTY, revision),
            Descending,
            &mut |step| {
                let Step::Row(row) = step else { return Ok(false) };
                time = row.time;
                Ok(true)
            },
        )?;
        Ok(time)
    }

    /// Returns the revision that was current at a time before the first change in the store.
    pub(super) fn revision_at(&self, at: Timestamp) -> Result<Revision, Failure> {
        let link = self
            .links
            .iter()
            .rfind(|link| link.time.is_some_and(|time| time <= at));
        let positions = link.ok_or(Failure::Incomplete)?.positions.clone();
        let (ranges, mut revision) = ([only(&[])], positions.end.begun_revision());
        self.read(&Wanted::new(&ranges, positions), Ascending, &mut |step| {
            if let Step::Row(row) = step
                && row.time > Some(at)
            {
                revision = row.at.complete_revision();
                return Ok(false);
            }
            Ok(true)
        })?;
        Some(revision)
            .filter(|revision| *revision >= self.oldest())
            .ok_or(Failure::Incomplete)
    }

    pub(super) fn revisions(
        &self,
        ranges: &[KeyRange],
        shows: &dyn Fn(&[u8]) -> bool,
        (after, upto): (Revision, Revision),
        limit: usize,
    ) -> Result<RevisionsPage, Failure> {
        let (after, mut page) = (after.max(self.oldest()), Summaries::new(limit));
        if upto <= after {
            return Err(Failure::Incomplete);
        }
        self.read(
            &between(ranges, after, upto),
            Descending,
            &mut |step| match step {
                Step::Row(row) => {
                    if !row.key.is_empty() && shows(row.key) {
                        page.add(row);
                    }
                    Ok(true)
                }
                Step::End(from) => Ok(!page.is_complete(from)),
            },
        )?;
        Ok(page.finish(after))
    }

    /// Returns a page of versions. If the chain ends before the page is full, also the revision up to which a replay
    /// must continue it.
    pub(super) fn versions(
        &self,
        request: &HistoryRequest,
    ) -> Result<(Vec<Dated>, Option<Revision>), Failure> {
        let (key, cursor) = (request.key.as_bytes(), request.after);
        let (after, mut upto) = match request.direction {
            Ascending => (cursor.unwrap_or_default(), self.ends),
            Descending => (
                Revision::new(0),
                cursor.map_or(self.ends, |it| {
                    Position::first(it).complete_revision().min(self.ends)
                }),
            ),
        };
        let is_whole = after >= self.begins || self.is_whole();
        if !is_whole && (request.direction == Ascending || upto <= self.begins) {
            return Err(Failure::Incomplete);
        }
        let mut page = Versions {
            request,
            after: if is_whole { after } else { self.begins },
            upto,
            found: BTreeMap::new(),
            bytes: 0,
        };
        // No row up to a revision has the record that is in force then.
        upto = upto.max(self.begins);
        let (mut last, mut memory) = (
            Excerpt::new(self.present, upto, upto),
            self.past.0.budget.try_reserve(WORK, 0)?,
        );
        self.add_keys(&mut last, &mut memory, BTreeSet::from([key.to_vec()]), upto)?;
        let last = last.finish(None);
        if let Some(record) = last.get(key) {
            upto = record.mod_revision();
            page.add_record(record);
        }
        let ranges = [only(key)];
        self.read(
            &between(&ranges, after.max(self.begins), upto),
            request.direction,
            &mut |step| {
                let Step::Row(row) = step else {
                    return Ok(!page.is_complete());
                };
                row.previous()
                    .into_iter()
                    .for_each(|record| page.add_record(record));
                page.update(row.at.revision, &mut |version| {
                    version.change = Some((row.kind, row.time))
                });
                grow(&mut memory, 2 * page.bytes as u64).map(|()| true)
            },
        )?;
        let unread = (!is_whole && !page.is_full()).then_some(self.begins);
        Ok((page.finish()?, unread))
    }
}

/// A version. Its change is in one row, and its record in the next one.
#[derive(Default)]
struct Found {
    change: Option<(ChangeKind, Option<Timestamp>)>,
    record: Option<StoredRecord>,
}

impl Found {
    fn bytes(&self) -> usize {
        self.record.as_ref().map_or(0, |record| record.value.raw_len())
    }
}

/// The first versions in the direction of a request, among those after `after` and up to `upto`.
struct Versions<'a> {
    request: &'a HistoryRequest,
    after: Revision,
    upto: Revision,
    found: BTreeMap<Revision, Found>,
    bytes: usize,
}

impl Versions<'_> {
    fn add_record(&mut self, record: RecordRef<'_>) {
        let key = &self.request.key;
        self.update(record.mod_revision(), &mut |version| {
            version.record = Some(StoredRecord {
                key: key.clone(),
                ..record.to_stored_record()
            });
        });
    }

    fn update(&mut self, revision: Revision, change: &mut dyn FnMut(&mut Found)) {
        if revision <= self.after || revision > self.upto {
            return;
        }
        let version = self.found.entry(revision).or_default();
        self.bytes -= version.bytes();
        change(version);
        self.bytes += version.bytes();
        while let Some((revision, bytes)) = self.last().map(|(revision, last)| (*revision, last.bytes()))
            && (self.found.len() > self.request.limit || self.bytes - bytes >= SCAN_PAGE_BYTES)
        {
            self.found.remove(&revision);
            self.bytes -= bytes;
        }
    }

    fn last(&self) -> Option<(&Revision, &Found)> {
        match self.request.direction {
            Ascending => self.found.last_key_value(),
            Descending => self.found.first_key_value(),
        }
    }

    fn is_full(&self) -> bool {
        self.found.len() >= self.request.limit || self.bytes >= SCAN_PAGE_BYTES
    }

    /// Returns whether the page is full, and both rows of its last version were read.
    fn is_complete(&self) -> bool {
        let is_known = |last: &Found| {
            last.change
                .is_some_and(|(kind, _)| kind.is_removal() || last.record.is_some())
        };
        self.is_full() && self.last().is_some_and(|(_, last)| is_known(last))
    }

    fn finish(self) -> Result<Vec<Dated>, Failure> {
        let mut page = Vec::new();
        for (revision, Found { change, record }) in self.found {
            let version = match (record, change) {
                (Some(record), _) => Version::Record(record.unpack().map_err(Error::from)?),
                (None, Some((kind, _))) if kind.is_removal() => Version::Removed { revision, kind },
                (None, _) => return Err(Failure::Incomplete),
            };
            page.push((version, change.and_then(|(_, time)| time)));
        }
        if self.request.direction == Descending {
            page.reverse();
        }
        Ok(page)
    }
}
