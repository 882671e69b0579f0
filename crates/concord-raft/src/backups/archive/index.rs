//! The files of the archive's index: the changes between two positions, sorted by key.
//!
//! No restore needs them. This module does not decide which files are written or trusted. All calls block. The format
//! is in `docs/internals/archive-index.md`.

mod file;

use std::fmt;
use std::ops::Range;

use concord_core::ids::{Revision, Timestamp};
use concord_core::key::KeyRange;
use concord_core::view::rewind::{Position, Row};

pub use self::file::Opened;
use super::{Archive, Catalog, is_gone};
use crate::storage::small_file::TEMPORARY;
use crate::storage_error::StorageError;

/// The name of a file. It sorts before all bases and parts, so that a listing of the newest ones omits it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct IndexFile {
    /// The history of its changes.
    pub history: u64,
    /// The position of its first change.
    pub from: Position,
    /// The position after its last change.
    pub to: Position,
    /// The time of its first change, if that is known.
    pub time: Option<Timestamp>,
}

/// The rows that a reader wants.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Wanted<'a> {
    /// Their keys. The ranges are in order, and do not overlap.
    pub ranges: &'a [KeyRange],
    /// Their positions.
    pub positions: Range<Position>,
}

impl<'a> Wanted<'a> {
    /// Selects the rows of these keys at these positions.
    pub const fn new(ranges: &'a [KeyRange], positions: Range<Position>) -> Self {
        Self { ranges, positions }
    }

    /// Returns whether a row is wanted.
    pub fn contains(&self, key: &[u8], at: Position) -> bool {
        self.positions.contains(&at) && self.range_from(key).is_some_and(|range| range.start() <= key)
    }

    /// Returns the first range that has this key or a later one.
    fn range_from(&self, key: &[u8]) -> Option<&KeyRange> {
        let passed = self
            .ranges
            .partition_point(|range| range.end().is_some_and(|end| end <= key));
        self.ranges.get(passed)
    }

    /// Calls `visit` for the wanted rows among these, until it returns `false`. Returns whether it never did.
    ///
    /// # Errors
    ///
    /// Says why the bytes are not rows.
    pub fn visit(
        &self,
        mut rows: &[u8],
        visit: &mut dyn FnMut(&Row<'_>) -> bool,
    ) -> Result<bool, &'static str> {
        while !rows.is_empty() {
            let row =
                Row::take(&mut rows, &mut |key, at| self.contains(key, at)).map_err(|error| error.what)?;
            if row.is_some_and(|row| !visit(&row)) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl fmt::Display for IndexFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0000-h{}", self.history)?;
        for Position { revision, order, .. } in [self.from, self.to] {
            write!(f, "-r{revision}-o{order}")?;
        }
        write!(f, "-t{}.index", self.time.map_or(0, Timestamp::get))
    }
}

impl IndexFile {
    /// Parses a name. Accepts only the spelling that this module writes.
    fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_suffix(".index")?.split('-').skip(1);
        let mut number = || fields.next()?.get(1..)?.parse::<u64>().ok();
        let history = number()?;
        let mut position = || {
            let mut position = Position::first(Revision::new(number()?));
            position.order = number()?.try_into().ok()?;
            Some(position)
        };
        let (from, to) = (position()?, position()?);
        let time = Some(number()?).filter(|ms| *ms > 0).map(Timestamp::new);
        Some(Self {
            history,
            from,
            to,
            time,
        })
        .filter(|file| from < to && file.to_string() == name)
    }
}

impl Catalog {
    /// Returns the files of the index, of all histories.
    pub fn index_files(&self) -> impl Iterator<Item = IndexFile> {
        self.index.iter().filter_map(|name| IndexFile::parse(name))
    }
}

impl Archive {
    /// Returns how many files a reader should open at once.
    pub fn opened_at_once(&self) -> usize {
        self.target.opened_at_once()
    }

    /// Removes the files of the index that meet a condition, also incomplete ones.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn remove_index(
        &self,
        catalog: &Catalog,
        is_unused: &dyn Fn(&IndexFile) -> bool,
    ) -> Result<(), StorageError> {
        for name in &catalog.index {
            let draft = name
                .strip_suffix(TEMPORARY)
                .and_then(|name| name.rsplit_once('.'));
            if IndexFile::parse(draft.map_or(name.as_str(), |(name, _)| name))
                .is_some_and(|file| is_unused(&file))
            {
                match self.target.remove(&self.file(name)) {
                    Err(error) if is_gone(&error) => {}
                    removed => removed?,
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use concord_core::ids::NodeId;

    use super::*;
    use crate::backups::backup::BackupRepository;
    use crate::os::OsDisk;

    fn archive(root: &Path) -> Archive {
        Archive::of(&BackupRepository::directory(root, Arc::new(OsDisk)), 9)
    }

    fn committed() -> (Archive, IndexFile) {
        let archive = archive(&Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/archive-index"));
        let name = archive.catalog().unwrap().index_files().next().unwrap();
        (archive, name)
    }

    fn read(archive: &Archive, name: &IndexFile, range: KeyRange) -> Result<Vec<String>, StorageError> {
        let (ranges, mut found) = ([range], Vec::new());
        let wanted = Wanted {
            ranges: &ranges,
            positions: name.from..name.to,
        };
        archive.open_index(name, &wanted)?.visit(&wanted, &mut |row| {
            let before = row
                .previous()
                .map(|record| record.stored().bytes())
                .unwrap_or_default();
            let (at, time) = (row.at, row.time.unwrap().get());
            found.push(format!(
                "{}.{} {} {time} {}",
                at.revision,
                at.order,
                row.kind.name(),
                before.escape_ascii()
            ));
            true
        })?;
        Ok(found)
    }

    #[test]
    fn an_index_of_the_first_format_is_read() {
        let (archive, name) = committed();
        let rows = read(&archive, &name, KeyRange::from("a")).unwrap();
        assert_eq!(rows, ["7.0 put 3000 ", "8.0 delete 3000 old", "7.1 put 3000 "]);
    }

    #[test]
    fn each_changed_byte_each_cut_and_another_name_are_damage() {
        let ((original, name), root) = (committed(), tempfile::tempdir().unwrap());
        let (bytes, copy) = (
            std::fs::read(original.location().join(name.to_string())).unwrap(),
            archive(root.path()),
        );
        std::fs::create_dir(copy.location()).unwrap();
        let is_damage = |name: IndexFile, bytes: &[u8]| {
            std::fs::write(copy.location().join(name.to_string()), bytes).unwrap();
            matches!(
                read(&copy, &name, KeyRange::all()),
                Err(StorageError::Corrupt { .. })
            )
        };
        assert!(!is_damage(name, &bytes) && is_damage(IndexFile { history: 2, ..name }, &bytes));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(
                is_damage(name, &changed) && is_damage(name, &bytes[..at]),
                "byte {at}"
            );
        }
    }

    #[test]
    fn keys_that_differ_only_beyond_the_directory_are_found() {
        let (name, root) = (committed().1, tempfile::tempdir().unwrap());
        let key = |number: u8| [vec![b'k'; (1 << 14) - 1], vec![number]].concat();
        let row = |number: u8| {
            [
                vec![0x80, 0x80, 1],
                key(9 - number),
                vec![7, number, 1, 5],
                vec![0; 8],
            ]
            .concat()
        };
        let (archive, rows) = (archive(root.path()), (0..10).flat_map(row).collect::<Vec<u8>>());
        archive.write_index(NodeId::new(1), &name, &rows).unwrap();
        for number in 0..10 {
            let rows = read(&archive, &name, KeyRange::prefix(key(9 - number))).unwrap();
            assert_eq!(rows, [format!("7.{number} put 5 ")]);
        }
    }
}
