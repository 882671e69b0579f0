//! Sorts any number of records by key. Of several with the same key the last one counts, as in an import, or on request the first.
//!
//! Records are sorted in memory up to a size. Each further run of that size goes to a temporary file without a name.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::iter::Peekable;

use bytes::Bytes;
use concord_core::wire::Wire as _;
use futures::{StreamExt as _, stream};

use super::{Entries, Entry};
use crate::error::CliError;
use crate::input;

/// The size of a run in memory.
const RUN_BYTES: usize = 32 << 20;
/// What a record takes in memory besides its key and its value.
const ENTRY_BYTES: usize = 256;

type Run = Peekable<Box<dyn Iterator<Item = io::Result<Entry>>>>;

/// Records that are being collected.
#[derive(Default)]
pub(in crate::commands::data) struct Sorter {
    newest: BTreeMap<Bytes, Entry>,
    bytes: usize,
    /// The runs in files, the oldest first.
    runs: Vec<Run>,
    /// The lowest and the highest key.
    bounds: Option<(Bytes, Bytes)>,
    keeps_first: bool,
}

impl Sorter {
    /// Returns a sorter in which the first record of a key counts.
    pub(in crate::commands::data) fn keeping_first() -> Self {
        Self {
            keeps_first: true,
            ..Self::default()
        }
    }

    pub(in crate::commands::data) fn add(&mut self, entry: Entry) -> Result<(), CliError> {
        let key = || entry.key.clone();
        let (first, last) = self.bounds.take().unwrap_or_else(|| (key(), key()));
        self.bounds = Some((first.min(key()), last.max(key())));
        self.bytes += ENTRY_BYTES + entry.key.len() + entry.value.bytes().len();
        if !self.keeps_first || !self.newest.contains_key(&entry.key) {
            self.newest.insert(key(), entry);
        }
        if self.bytes >= RUN_BYTES {
            self.end_run().map_err(failed)?;
        }
        Ok(())
    }

    /// Returns the lowest and the highest key, or `None` if there is no record.
    pub(in crate::commands::data) fn bounds(&self) -> Option<(Bytes, Bytes)> {
        self.bounds.clone()
    }

    fn end_run(&mut self) -> io::Result<()> {
        let mut writer = BufWriter::new(input::temporary()?);
        for entry in std::mem::take(&mut self.newest).into_values() {
            let bytes = entry.to_wire();
            let written = writer
                .write_all(&bytes.len().to_le_bytes())
                .and_then(|()| writer.write_all(&bytes));
            written.map_err(input::in_temporary)?;
        }
        let mut file = writer
            .into_inner()
            .map_err(|error| input::in_temporary(error.into_error()))?;
        file.rewind()?;
        let mut reader = BufReader::new(file);
        let mut read = move || {
            if reader.fill_buf()?.is_empty() {
                return Ok(None);
            }
            let mut length = [0; size_of::<usize>()];
            reader.read_exact(&mut length)?;
            let mut bytes = vec![0; usize::from_le_bytes(length)];
            reader.read_exact(&mut bytes)?;
            Entry::from_wire(&bytes.into())
                .map(Some)
                .map_err(|error| io::Error::other(error.to_string()))
        };
        self.push(Box::new(std::iter::from_fn(move || read().transpose())));
        self.bytes = 0;
        Ok(())
    }

    fn push(&mut self, run: Box<dyn Iterator<Item = io::Result<Entry>>>) {
        self.runs.push(run.peekable());
    }

    /// Returns the records in the order of their keys.
    pub(in crate::commands::data) fn sorted(mut self) -> Entries<'static> {
        let newest = std::mem::take(&mut self.newest);
        self.push(Box::new(newest.into_values().map(Ok)));
        if self.keeps_first {
            self.runs.reverse();
        }
        // An error has no key, so it comes first.
        let key_of = |head: &io::Result<Entry>| head.as_ref().ok().map(|entry| entry.key.clone());
        let next = move || {
            let first = self
                .runs
                .iter_mut()
                .filter_map(|run| run.peek().map(key_of))
                .min()?;
            let heads = self
                .runs
                .iter_mut()
                .filter_map(|run| run.next_if(|head| key_of(head) == first));
            // Takes the record from each run that has it.
            heads.fold(None, |_, head| Some(head.map_err(failed)))
        };
        stream::iter(std::iter::from_fn(next)).boxed_local()
    }
}

fn failed(error: io::Error) -> CliError {
    CliError::io("cannot sort the records", error)
}

#[cfg(test)]
mod tests {
    use concord_kv::Value;
    use futures::{FutureExt as _, TryStreamExt as _};

    use super::*;

    #[test]
    fn runs_in_files_are_merged_and_the_last_record_of_a_key_counts() {
        assert_sorts(Sorter::default());
    }

    #[test]
    fn the_first_record_of_a_key_counts_on_request() {
        assert_sorts(Sorter::keeping_first());
    }

    fn assert_sorts(mut sorter: Sorter) {
        let mut model = BTreeMap::<Bytes, Entry>::new();
        for step in 0..200_u64 {
            let entry = Entry {
                key: format!("k{}", step * step % 61).into(),
                value: Value::text(step.to_string()),
                expires: step % 2 == 0,
                lease: (step % 3 == 0).then_some(step),
                revision: step,
                ttl: None,
                expires_at_ms: None,
            };
            if !sorter.keeps_first || !model.contains_key(&entry.key) {
                model.insert(entry.key.clone(), entry.clone());
            }
            sorter.add(entry).unwrap();
            if step % 23 == 0 {
                sorter.end_run().unwrap();
            }
        }
        let ends = model
            .keys()
            .next()
            .cloned()
            .zip(model.keys().next_back().cloned());
        assert_eq!(sorter.bounds(), ends);
        let sorted: Vec<Entry> = sorter.sorted().try_collect().now_or_never().unwrap().unwrap();
        assert_eq!(sorted, Vec::from_iter(model.into_values()));
    }
}
