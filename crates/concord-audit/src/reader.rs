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
use super::writer::now_micros;
use super::{coverage, gaps};

/// The files of one audit log.
#[derive(Clone)]
pub struct LogFiles {
    dir: PathBuf,
    keys: Vec<Keys>,
    /// The writer of the log, if it runs in this process.
    writer: Option<Arc<Shared>>,
    /// For how many days the writer keeps files. 0: without limit, or unknown.
    retention_days: u64,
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
            retention_days: 0,
        }
    }

    pub(super) fn written_by(
        writer: Arc<Shared>,
        dir: PathBuf,
        keys: Option<Keys>,
        retention_days: u64,
    ) -> Self {
        Self {
            dir,
            keys: keys.into_iter().collect(),
            writer: Some(writer),
            retention_days,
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

    /// Returns one page of matching lines, the place where the next page starts, and a warning for each reason why
    /// matching requests may be missing. Only the first page has the warnings that concern the whole log.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn search(
        &self,
        filter: &Filter,
        oldest_first: bool,
        limit: usize,
        after: Option<Place>,
    ) -> io::Result<(Lines, Vec<String>)> {
        if !filter.revisions.is_empty() {
            let mut lines = authors::lines(&self.dir, &filter.revisions)?;
            lines.truncate(limit);
            // Such a query has one page, so its places lead nowhere.
            let places = vec![Place { file: 0, offset: 0 }; lines.len()];
            let page = Lines {
                lines,
                places,
                ..Lines::default()
            };
            return Ok((page, Vec::new()));
        }
        let mut warnings = Vec::new();
        if after.is_none() {
            warnings = self.warnings(filter)?;
            let is_failing = self.writer.as_ref().is_some_and(|writer| writer.is_failing());
            if is_failing && gaps::may_lack_waiting_lines(&self.dir, filter, now_micros())? {
                warnings.push(
                    "the log cannot be written at the moment, so its newest lines are missing".to_owned(),
                );
            }
        }
        let (page, doubts) = read::page(&self.dir, filter, &self.keys, !oldest_first, limit, after)?;
        warnings.extend(doubts.warnings());
        Ok((page, warnings))
    }

    /// Passes all matching lines to `take`, in chunks of whole lines, until `take` returns `false`. This includes
    /// the lines that may match. Returns warnings, as [`Self::search`] does.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn export(&self, filter: &Filter, take: impl FnMut(Vec<u8>) -> bool) -> io::Result<Vec<String>> {
        let mut warnings = self.warnings(filter)?;
        warnings.extend(read::export(&self.dir, filter, &self.keys, take)?.warnings());
        Ok(warnings)
    }

    /// Returns what the files as a whole lack for a search.
    fn warnings(&self, filter: &Filter) -> io::Result<Vec<String>> {
        let now = now_micros();
        let covered = filter.covered(self.retention_days, now);
        let mut warnings = gaps::warnings(&self.dir, &covered, now)?;
        warnings.extend(coverage::warning(&self.dir, &covered)?);
        Ok(warnings)
    }
}

impl fmt::Debug for LogFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogFiles")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}
