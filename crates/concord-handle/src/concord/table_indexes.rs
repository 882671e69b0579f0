//! What a handle remembers of the indexes of its tables, to check rows and lookups without a request.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use concord_core::document::Document;
use concord_core::index::{Extractor, IndexName, PathStep};
use concord_core::key::{Key, KeyRange};
use concord_core::options::ReadPlan;
use concord_core::value::Value;
use concord_core::view::IndexRequest;
use parking_lot::RwLock;

use super::{Concord, LookupPage, Operation};
use crate::error::{Error, ErrorKind};
use crate::shape::{fields_instead, has_ignored_value, values_at};

/// The most pairs of a table and an index that a handle remembers.
const COVERED_MAX: usize = 1_024;

type Paths = Vec<GuardedPath>;

/// A path of a unique index whose values only a write can show.
pub(super) struct GuardedPath {
    steps: Vec<PathStep>,
    /// Whether no row has shown yet if the path exists.
    is_unproven: AtomicBool,
}

impl GuardedPath {
    pub(super) const fn new(steps: Vec<PathStep>, is_unproven: bool) -> Self {
        Self {
            steps,
            is_unproven: AtomicBool::new(is_unproven),
        }
    }

    /// Warns if the first row that can show it lacks the path. This is no error: other rows may have an optional field.
    fn prove(&self, index: &str, row: &Document) {
        if !self.is_unproven.load(Ordering::Relaxed) {
            return;
        }
        if !values_at(row, &self.steps).is_empty() {
            self.is_unproven.store(false, Ordering::Relaxed);
        } else if let Some(fields) = fields_instead(row, &self.steps)
            && self.is_unproven.swap(false, Ordering::Relaxed)
        {
            tracing::warn!(
                index,
                ?fields,
                "a written row has no `{}`, so the unique index ignores it: check the spelling against its fields",
                Extractor::Path(self.steps.clone())
            );
        }
    }
}

#[derive(Default)]
pub(super) struct TableIndexes {
    /// Whether `unique` has an entry, so that most writes need no lock.
    has_unique: AtomicBool,
    /// For each unique index: its prefix, and the paths whose form the type of the rows does not show.
    unique: RwLock<BTreeMap<String, (Bytes, Paths)>>,
    /// The indexes and prefixes for which a lookup without rows is no mistake.
    covered: RwLock<BTreeSet<(IndexName, String)>>,
}

impl Concord {
    /// Sets the paths that [`Concord::check_row`] checks for an index.
    pub(super) fn guard_unique(&self, index: &str, prefix: &Bytes, paths: Paths) {
        let known = &self.background().table_indexes;
        let mut unique = known.unique.write();
        match paths.is_empty() {
            true => unique.remove(index),
            false => unique.insert(index.to_owned(), (prefix.clone(), paths)),
        };
        known.has_unique.store(!unique.is_empty(), Ordering::Release);
    }

    /// Rejects a row with a value that a unique index of its table would ignore.
    #[inline]
    pub(crate) fn check_row(&self, key: &Key, row: &Value) -> Result<(), Error> {
        let known = &self.background().table_indexes;
        match known.has_unique.load(Ordering::Acquire) {
            true => known.check_row(key, row),
            false => Ok(()),
        }
    }

    /// Returns the page of a table's lookup, unless it has no row because the index is that of another table.
    pub(super) fn if_index_covers<'a>(
        &'a self,
        prefix: &str,
        index: IndexName,
        plan: ReadPlan,
        page: LookupPage,
    ) -> Operation<'a, Result<LookupPage, Error>> {
        let mut keys = page.records.iter().map(|record| record.key.as_bytes());
        if keys.any(|key| key.starts_with(prefix.as_bytes())) {
            return Operation::ready(Ok(page));
        }
        let (covered, pair) = (
            &self.background().table_indexes.covered,
            (index, prefix.to_owned()),
        );
        if covered.read().contains(&pair) {
            return Operation::ready(Ok(page));
        }
        Operation::waiting(async move {
            let mut request = IndexRequest::range(pair.0.clone(), Bound::Unbounded, Bound::Unbounded);
            request.limit = 1;
            match self
                .lookup_rows(plan, request, KeyRange::prefix(pair.1.clone()), None)
                .await
            {
                Err(error) if error.kind() == ErrorKind::NotFound => return Err(error),
                Err(error) if self.is_passing(&error) => return Ok(page),
                // A caller that may not read the whole table cannot find out, and neither can that of an old server.
                Ok(_) | Err(_) => {}
            }
            let mut covered = covered.write();
            if covered.len() >= COVERED_MAX {
                covered.clear();
            }
            covered.insert(pair);
            Ok(page)
        })
    }
}

impl TableIndexes {
    fn check_row(&self, key: &Key, row: &Value) -> Result<(), Error> {
        let unique = self.unique.read();
        for (index, (_, paths)) in unique
            .iter()
            .filter(|(_, (prefix, _))| key.as_bytes().starts_with(prefix))
        {
            let Some(document) = row.to_document() else { break };
            paths.iter().for_each(|path| path.prove(index, &document));
            if let Some(path) = paths
                .iter()
                .find(|path| has_ignored_value(&document, &path.steps))
            {
                let message = format!(
                    "{key}: `{}` is an object, which the unique index `{index}` would ignore: index its fields",
                    Extractor::Path(path.steps.clone())
                );
                return Err(Error::new(ErrorKind::InvalidValue, message).with("index", index.clone()));
            }
        }
        Ok(())
    }
}
