//! Finds the part of a search's period in which the allowed reads that it can select got no line.
//!
//! Every start begins a new file, so one setting holds from a header to the next.

use std::io::{self, Read as _};
use std::path::Path;

use super::files::{self, HeaderLine};
use super::filter::Filter;
use super::operation::is_read;
use super::read_scope::ReadScope;
use super::time::{self, Moment};

/// How much of a file is searched for an allowed read, if its header does not say that reads are recorded.
const SAMPLE_BYTES: u64 = 64 << 10;

/// Also marks a gap, for clients that know no other kind of warning.
const SELECTED_READS: &str = "the reads that this search selects are missing";
/// The same from a member of release 0.12.0.
const READS_ARE_OFF: &str = "because audit.log_reads is off";

/// Returns whether a warning says that the search asks for allowed reads, and these were not recorded.
///
/// As for a gap, only the text travels, so these words must stay.
pub fn is_read_warning(warning: &str) -> bool {
    warning.contains(SELECTED_READS) || warning.contains(READS_ARE_OFF)
}

/// Returns the allowed reads that a file records.
///
/// Before release 0.13.0, no header stated that. A file then had all reads or none, so one allowed read proves it.
pub(super) fn scope_of(path: &Path, header: &HeaderLine) -> io::Result<ReadScope> {
    if let Some(field) = &header.log_reads {
        return Ok(ReadScope::of_header(field));
    }
    let mut sample = Vec::new();
    if let Some(file) = files::open(path)? {
        file.take(SAMPLE_BYTES).read_to_end(&mut sample)?;
    }
    if String::from_utf8_lossy(&sample).lines().any(is_allowed_read) {
        return Ok(ReadScope::All);
    }
    Ok(ReadScope::Nothing)
}

/// A caller cannot forge these fields, because quotes in strings are escaped.
fn is_allowed_read(line: &str) -> bool {
    let Some((_, rest)) = line.split_once(",\"operation\":\"") else {
        return false;
    };
    rest.split_once('"')
        .is_some_and(|(operation, rest)| is_read(operation) && rest.contains(",\"result\":\"ok\""))
}

/// Returns a warning if reads that the filter can select were not recorded in its period.
pub(super) fn warning(dir: &Path, filter: &Filter) -> io::Result<Option<String>> {
    if !filter.may_select_allowed_reads() {
        return Ok(None);
    }
    // When the next file begins. `None`: there is none.
    let mut ended = None::<u64>;
    for path in files::list(dir)?.values().rev() {
        let Some(file) = files::open(path)? else { continue };
        let Some(header) = files::header_of(&file)? else {
            continue;
        };
        let Some(began) = Moment::parse(&header.time).map(|moment| moment.first) else {
            continue;
        };
        let last = ended.map_or(u64::MAX, |ended| ended.saturating_sub(1));
        if filter.overlaps(began, last) && !covers(&scope_of(path, &header)?, filter) {
            return Ok(Some(text(filter, ended)));
        }
        ended = Some(began);
    }
    Ok(None)
}

fn covers(scope: &ReadScope, filter: &Filter) -> bool {
    match (&filter.prefix, &filter.key) {
        (Some(prefix), _) => scope.covers_prefix(prefix),
        (None, Some(key)) => scope.covers_key(key),
        (None, None) => matches!(scope, ReadScope::All),
    }
}

fn text(filter: &Filter, ended: Option<u64>) -> String {
    let cause = match ended.map(time::text) {
        Some(time) => format!(
            "allowed reads were not recorded before {time}: audit.log_reads did not cover this search"
        ),
        None => "allowed reads are not recorded: audit.log_reads does not cover this search".to_owned(),
    };
    marked(filter, cause)
}

/// Returns the warning for a period that starts before the first log of a cluster, which `began` later than the cluster.
#[doc(hidden)]
pub fn late_log_warning(filter: &Filter, began: u64) -> Option<String> {
    let cause = format!(
        "allowed reads were not recorded before {}, when the audit log of the cluster begins",
        time::text(began)
    );
    filter.may_select_allowed_reads().then(|| marked(filter, cause))
}

/// Makes a search fail if it selects only such reads.
fn marked(filter: &Filter, cause: String) -> String {
    if filter.is_about_reads() {
        return format!("{SELECTED_READS}: {cause}");
    }
    cause
}
