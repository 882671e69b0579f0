//! Reads the files of a log, either next to the node that writes them or from a copy. All functions block.

pub(crate) mod authors;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_auth::HiddenText as Secret;

use super::chain::Keys;
use super::filter::Filter;
use super::read::{self, Lines, Place};
use super::status::Shared;
use super::verify::{AuditHead, AuditReport};

/// The files of one audit log.
#[derive(Clone)]
pub struct LogFiles {
    dir: PathBuf,
    keys: Vec<Keys>,
    /// The writer of the log, if it runs in this process.
    writer: Option<Arc<Shared>>,
}

impl LogFiles {
    /// Opens the log in `dir`. `secrets` are those with which its lines may be sealed.
    pub fn new(dir: impl AsRef<Path>, secrets: &[Secret]) -> Self {
        let keys = secrets
            .iter()
            .map(|secret| Keys::derive(secret.expose().as_bytes()));
        Self {
            dir: dir.as_ref().to_owned(),
            keys: keys.collect(),
            writer: None,
        }
    }

    pub(super) fn written_by(writer: Arc<Shared>, dir: PathBuf, keys: Option<Keys>) -> Self {
        Self {
            dir,
            keys: keys.into_iter().collect(),
            writer: Some(writer),
        }
    }

    /// Verifies every line. `noted` contains lines that were recorded elsewhere and must exist. With
    /// `is_copy`, the file `head.json`, which states the end of the log, may be missing.
    ///
    /// # Errors
    ///
    /// If a file cannot be read. Damage of the log is not an error, but part of the report.
    pub fn verify(&self, noted: Vec<AuditHead>, is_copy: bool) -> io::Result<AuditReport> {
        // The writer removes no file during the check.
        let _reading = self.writer.as_ref().map(|writer| writer.begin_reading());
        read::verify(&self.dir, self.keys.clone(), noted, is_copy)
    }

    /// Returns one page of matching lines, and the place where the next page starts.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn page(
        &self,
        filter: &Filter,
        oldest_first: bool,
        limit: usize,
        after: Option<Place>,
    ) -> io::Result<Lines> {
        if !filter.revisions.is_empty() {
            let mut lines = authors::lines(&self.dir, &filter.revisions)?;
            lines.truncate(limit);
            // Such a query has one page, so its places lead nowhere.
            let places = vec![Place { file: 0, offset: 0 }; lines.len()];
            return Ok(Lines {
                lines,
                places,
                ..Lines::default()
            });
        }
        read::page(&self.dir, filter, self.keys.first(), !oldest_first, limit, after)
    }

    /// Passes all matching lines to `take`, in chunks of whole lines, until `take` returns `false`.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn export(&self, filter: &Filter, take: impl FnMut(Vec<u8>) -> bool) -> io::Result<()> {
        read::export(&self.dir, filter, self.keys.first(), take)
    }
}

impl fmt::Debug for LogFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogFiles")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}
