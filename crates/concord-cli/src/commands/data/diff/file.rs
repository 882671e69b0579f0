//! Prints the changed lines of a value that is a whole file, in the unified format.

use std::ops::Range;
use std::time::{Duration, Instant};

use similar::{Algorithm, ChangeTag, DiffOp, capture_diff_slices_deadline, group_diff_ops};

use crate::commands::data::compare::Entry;
use crate::error::CliError;
use crate::escape::{shown, shown_in_lines};
use crate::output::Out;
use crate::output::records::bytes_text;

/// The unchanged lines around a change.
const CONTEXT_LINES: usize = 3;
/// The most lines of a file that are compared. Each takes memory, however short it is.
const LINES_MAX: usize = 500_000;
/// A long line is escaped in pieces, because escapes can multiply its size.
const PIECE_BYTES: usize = 64 << 10;
/// After this time, the result may show unchanged lines as changed too.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(5);

/// Prints a key that differs. At least one side has it.
pub(super) fn print(out: &mut Out, old: Option<&Entry>, new: Option<&Entry>) -> Result<(), CliError> {
    out.line(format!("--- {}", heading(old)))?;
    out.line(format!("+++ {}", heading(new)))?;
    let (Some(old_lines), Some(new_lines)) = (lines_of(old), lines_of(new)) else {
        return out.line(format!(
            "the lines are not shown, because a side is not text or has more than {LINES_MAX} lines"
        ));
    };
    let deadline = Instant::now() + COMPARISON_TIME_MAX;
    let steps = capture_diff_slices_deadline(Algorithm::Myers, &old_lines, &new_lines, Some(deadline));
    for group in group_diff_ops(steps, CONTEXT_LINES) {
        let old_span = span(&group, DiffOp::old_range);
        let new_span = span(&group, DiffOp::new_range);
        out.line(format!("@@ -{old_span} +{new_span} @@"))?;
        for change in group
            .iter()
            .flat_map(|step| step.iter_changes(&old_lines, &new_lines))
        {
            print_line(out, change.tag(), change.value())?;
        }
    }
    Ok(())
}

/// Returns the key with all that is compared besides the content.
fn heading(entry: Option<&Entry>) -> String {
    let Some(entry) = entry else {
        return "(absent)".to_owned();
    };
    format!(
        "{}\t{} bytes, {}",
        shown(&bytes_text(&entry.key)),
        entry.value.bytes().len(),
        super::format_and_lifetime(entry)
    )
}

/// Returns the lines with their line feeds, or `None` if they cannot be shown.
fn lines_of(entry: Option<&Entry>) -> Option<Vec<&str>> {
    let Some(entry) = entry else {
        return Some(Vec::new());
    };
    let lines = entry.value.as_text()?.split_inclusive('\n');
    let lines: Vec<&str> = lines.take(LINES_MAX + 1).collect();
    (lines.len() <= LINES_MAX).then_some(lines)
}

/// Returns the first line and the number of lines. An empty span has the number of the line before it.
fn span(group: &[DiffOp], range_of: fn(&DiffOp) -> Range<usize>) -> String {
    let start = group.first().map_or(0, |step| range_of(step).start);
    let count: usize = group.iter().map(|step| range_of(step).len()).sum();
    format!("{},{count}", start + usize::from(count > 0))
}

/// A review often goes through a pipe into a log, so control characters are escaped there too.
fn print_line(out: &mut Out, tag: ChangeTag, line: &str) -> Result<(), CliError> {
    out.bytes(tag.to_string().as_bytes())?;
    let mut rest = line;
    while !rest.is_empty() {
        let (piece, after) = rest.split_at(rest.floor_char_boundary(PIECE_BYTES));
        out.bytes(shown_in_lines(piece).as_bytes())?;
        rest = after;
    }
    if !line.ends_with('\n') {
        out.line("\n\\ No newline at end of file")?;
    }
    Ok(())
}
