//! Judges the fields of a typed index by what written rows contain.
//!
//! The name of a type does not show that it writes a time or a decimal as text, or that it omits a default value.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use concord_core::document::Document;
use concord_core::index::{Extractor, PathStep};
use concord_value::row::Presence;

use super::index_guard::{Written, warn};
use crate::shape::values_at;

/// The number of written rows that are all decoded for an index.
const FIRST_ROWS: usize = 1_000;
/// After those, one in this many is decoded. An optional field may get its first value late.
const SAMPLE_INTERVAL: usize = 101;

/// The fields of one index that its type has left without a warning.
#[derive(Default)]
pub(super) struct Samples {
    fields: Vec<Field>,
    rows_seen: AtomicUsize,
}

/// What is checked of a field.
#[derive(Clone, Copy)]
pub(super) enum Check {
    /// That its text is in the order of its values.
    Text,
    /// That it is written, because each value of the type has it.
    Omission,
}

struct Field {
    path: Vec<PathStep>,
    check: Check,
    was_written: AtomicBool,
    has_warned: AtomicBool,
}

impl Samples {
    pub(super) fn add(&mut self, path: Vec<PathStep>, check: Check) {
        self.fields.push(Field {
            path,
            check,
            was_written: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Warns once for each field that the index cannot compare.
    pub(super) fn check(&self, index: &str, written: &Written<'_>) {
        if self.is_empty() {
            return;
        }
        let seen = self.rows_seen.fetch_add(1, Relaxed);
        if seen >= FIRST_ROWS && !seen.is_multiple_of(SAMPLE_INTERVAL) {
            return;
        }
        let Some(row) = written.value.to_document() else {
            return;
        };
        for field in &self.fields {
            let problem = match field.check {
                Check::Text => values_at(&row, &field.path).into_iter().find_map(problem_of),
                Check::Omission => field.is_omitted(&row, written).then_some(
                    "is omitted from a written row, which the index then ignores: remove its `skip_serializing_if`",
                ),
            };
            if let Some(problem) = problem
                && !field.has_warned.swap(true, Relaxed)
            {
                warn(
                    index,
                    &format!("`{}` {problem}", Extractor::Path(field.path.clone())),
                );
            }
        }
    }
}

impl Field {
    fn is_omitted(&self, row: &Document, written: &Written<'_>) -> bool {
        let Some((_, parent)) = self.path.split_last() else {
            return false;
        };
        let count = values_at(row, &self.path).len();
        self.was_written.fetch_or(count > 0, Relaxed);
        let parents = values_at(row, parent).into_iter();
        // A field that is never written has its own warning.
        parents.filter(|it| matches!(it, Document::Object(_))).count() > count
            && (self.was_written.load(Relaxed) || (written.presence)(&self.path) == Presence::Present)
    }
}

fn problem_of(value: &Document) -> Option<&'static str> {
    if let Document::Array(items) = value {
        return items.iter().find_map(problem_of);
    }
    let Document::String(text) = value else {
        return None;
    };
    if is_time(text) {
        return Some("is a time as text, which is not in the order of time: store it as `table::Time`");
    }
    is_decimal(text).then_some(
        "looks like a decimal as text, in which 100.00 comes before 9.50: store an integer of the smallest unit",
    )
}

/// A date alone is in the order of time. With a time of day, offsets and fractions break that order.
fn is_time(text: &str) -> bool {
    const START: &[u8] = b"0000-00-00T00:00";
    let fits = |(byte, wanted): (u8, &u8)| match wanted {
        b'0' => byte.is_ascii_digit(),
        b'T' => matches!(byte, b'T' | b't' | b' '),
        _ => byte == *wanted,
    };
    text.len() >= START.len() && text.bytes().zip(START).all(fits)
}

fn is_decimal(text: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts = text.strip_prefix('-').unwrap_or(text).split_once('.');
    parts.is_some_and(|(whole, fraction)| is_digits(whole) && is_digits(fraction))
}
