//! Reads the files of a log: pages for queries, and all lines for exports and checks. All functions block.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use super::backward::Backward;
use super::chain::Keys;
use super::doubts::Doubts;
use super::files;
use super::filter::{Filter, Match};
use super::selection::Selection;
use super::verify::{AuditHead, AuditReport, HeadFile, Verifier};
use crate::limits::{AUDIT_EXPORT_CHUNK_BYTES, AUDIT_LINE_BYTES_MAX, AUDIT_SCAN_LINES_MAX};

/// A position between two lines of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The number of the file.
    pub file: u64,
    /// The offset in the file in bytes.
    pub offset: u64,
}

/// One page of matching lines.
#[derive(Debug, Default)]
pub struct Lines {
    /// The lines in their original text.
    pub lines: Vec<String>,
    /// Where the next page starts. `None`: there are no more lines.
    pub next: Option<Place>,
    /// For each line, where a page starts that has it as its first line.
    pub places: Vec<Place>,
    /// The time of the last line that was read, whether or not it matches. `None`: the log has ended, or that line is
    /// damaged.
    pub reached: Option<String>,
}

impl Lines {
    /// Returns the time in a line. All times have the same length, so their order is that of their texts.
    pub fn time_of(line: &str) -> Option<&str> {
        super::line::time_of(line)
    }
}

/// Returns a page, starting with the newest or the oldest line. The number of scanned lines is limited, so a
/// page can end early and state where to continue.
pub(super) fn page(
    dir: &Path,
    filter: &Filter,
    secrets: &[Keys],
    newest_first: bool,
    limit: usize,
    after: Option<Place>,
) -> io::Result<(Lines, Doubts)> {
    let mut page = Paging {
        selection: Selection::new(dir, filter, secrets)?,
        limit,
        visits: 0,
        found: Lines::default(),
    };
    let all = files::list(dir)?;
    let next = if newest_first {
        page.backward(&all, after)?
    } else {
        page.forward(&all, after)?
    };
    Ok((Lines { next, ..page.found }, page.selection.doubts))
}

struct Paging<'a> {
    selection: Selection<'a>,
    limit: usize,
    visits: usize,
    found: Lines,
}

impl Paging<'_> {
    /// Returns `true` when the page is complete. `place` is where the reading of this line began.
    fn visit(&mut self, line: &[u8], place: Place) -> bool {
        self.visits += 1;
        if self.selection.matches(line) == Match::Yes {
            self.found.lines.push(String::from_utf8_lossy(line).into_owned());
            self.found.places.push(place);
        }
        let is_complete = self.found.lines.len() >= self.limit || self.visits >= AUDIT_SCAN_LINES_MAX;
        if is_complete {
            self.found.reached = Lines::time_of(&String::from_utf8_lossy(line)).map(str::to_owned);
        }
        is_complete
    }

    fn forward(
        &mut self,
        all: &std::collections::BTreeMap<u64, std::path::PathBuf>,
        after: Option<Place>,
    ) -> io::Result<Option<Place>> {
        let begin = after.unwrap_or(Place { file: 0, offset: 0 });
        for (&number, path) in all.range(begin.file..) {
            let Some((mut file, start)) = self.selection.open(path)? else {
                continue;
            };
            let mut offset = match number == begin.file {
                true => begin.offset.min(file.metadata()?.len()).max(start),
                false => start,
            };
            if let Some((_, line)) = Backward::new(file.try_clone()?, offset).next()? {
                self.selection.continue_after(&line);
            }
            file.seek(SeekFrom::Start(offset))?;
            let mut reader = BufReader::with_capacity(1 << 18, file);
            let mut line = Vec::new();
            while let Some(whole) = next_line(&mut reader, &mut line)? {
                let place = Place { file: number, offset };
                offset += whole.len() as u64 + 1;
                if self.visit(whole, place) {
                    return Ok(Some(Place { file: number, offset }));
                }
            }
        }
        Ok(None)
    }

    fn backward(
        &mut self,
        all: &std::collections::BTreeMap<u64, std::path::PathBuf>,
        before: Option<Place>,
    ) -> io::Result<Option<Place>> {
        let last = before.map_or(u64::MAX, |place| place.file);
        for (&number, path) in all.range(..=last).rev() {
            let Some((mut file, start)) = self.selection.open(path)? else {
                continue;
            };
            let len = file.metadata()?.len();
            let end = match before.filter(|place| place.file == number) {
                Some(place) => place.offset.min(len),
                None => len,
            };
            if end < len {
                file.seek(SeekFrom::Start(end))?;
                if let Some(line) = next_line(&mut BufReader::new(file.try_clone()?), &mut Vec::new())? {
                    self.selection.continue_after(line);
                }
            }
            let mut lines = Backward::new(file, end);
            while let Some((offset, line)) = lines.next()?
                && offset >= start
            {
                let end = offset + line.len() as u64 + 1;
                if self.visit(
                    &line,
                    Place {
                        file: number,
                        offset: end,
                    },
                ) {
                    return Ok(Some(Place { file: number, offset }));
                }
            }
        }
        Ok(None)
    }
}

/// Returns the next complete line without its line feed. At the end, returns `None` and leaves the bytes
/// after the last line feed in `line`.
fn next_line<'a>(reader: &mut BufReader<File>, line: &'a mut Vec<u8>) -> io::Result<Option<&'a [u8]>> {
    line.clear();
    // Longer than any valid line. It is truncated, so that it is reported as damage and does not fill the
    // memory.
    reader
        .by_ref()
        .take(AUDIT_LINE_BYTES_MAX)
        .read_until(b'\n', line)?;
    if line.last() == Some(&b'\n') || line.len() as u64 == AUDIT_LINE_BYTES_MAX {
        return Ok(Some(line.strip_suffix(b"\n").unwrap_or(line)));
    }
    Ok(None)
}

/// Passes all matching lines to `take`, the oldest first, in chunks of whole lines. `take` returns whether to
/// continue. Not every caller can show warnings, so an export also has the lines that may match.
pub(super) fn export(
    dir: &Path,
    filter: &Filter,
    secrets: &[Keys],
    mut take: impl FnMut(Vec<u8>) -> bool,
) -> io::Result<Doubts> {
    let mut selection = Selection::new(dir, filter, secrets)?;
    let mut chunk = Vec::with_capacity(AUDIT_EXPORT_CHUNK_BYTES);
    for path in files::list(dir)?.values() {
        let Some((file, _)) = selection.open(path)? else {
            continue;
        };
        let mut reader = BufReader::with_capacity(1 << 18, file);
        let mut line = Vec::new();
        while let Some(whole) = next_line(&mut reader, &mut line)? {
            if selection.matches(whole) != Match::No {
                chunk.extend_from_slice(whole);
                chunk.push(b'\n');
            }
            if chunk.len() >= AUDIT_EXPORT_CHUNK_BYTES
                && !take(std::mem::replace(
                    &mut chunk,
                    Vec::with_capacity(AUDIT_EXPORT_CHUNK_BYTES),
                ))
            {
                return Ok(selection.doubts);
            }
        }
    }
    if !chunk.is_empty() {
        take(chunk);
    }
    Ok(selection.doubts)
}

/// Verifies every line of a log. A copy (`is_copy`) has no `head.json` to compare with.
pub(super) fn verify(
    dir: &Path,
    keys: Vec<Keys>,
    mut expected: Vec<AuditHead>,
    is_copy: bool,
) -> io::Result<AuditReport> {
    // Read before the other files, because a log that is being written only grows.
    let head = match (is_copy, files::read_head(dir)?) {
        (true, _) => HeadFile::Unasked,
        (false, None) => HeadFile::Missing,
        (false, Some((log, head))) => {
            expected.push(AuditHead {
                seq: head.seq,
                hash: head.hash.to_string(),
            });
            HeadFile::Of(log)
        }
    };
    let mut verifier = Verifier::new(keys, expected);
    for (number, path) in files::list(dir)? {
        verifier.begin_file(number);
        let mut reader = BufReader::with_capacity(1 << 20, File::open(path)?);
        let mut line = Vec::new();
        while let Some(whole) = next_line(&mut reader, &mut line)? {
            verifier.line(whole);
        }
        verifier.end_file(line.len() as u64);
    }
    Ok(verifier.finish(head))
}
