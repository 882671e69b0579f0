//! Checks written rows against an index whose paths the type of the table has not shown.
//!
//! A refusal must not hit a program whose index works, and a hand-written `Serialize` can omit a field without naming it.
//! So a missing field is an error only if the row is a struct with a field of almost the same name.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use concord_core::index::{Extractor, PathStep};
use concord_core::key::Key;
use concord_core::tenant_rows::TenantRows;
use concord_core::value::Value;
use concord_input::value::distance;
use concord_value::row::Presence;
use tracing::subscriber::NoSubscriber;

use super::index_samples::Samples;
use super::index_value::Content;
use super::text_times;
use crate::error::{Error, ErrorKind};
use crate::shape::has_ignored_value;

/// The most fields that a message lists. A map can have any number.
const FIELDS_SHOWN: usize = 32;
/// Shorter names differ in one letter without a mistake, as `x` and `y` do.
const TYPO_NAME_BYTES_MIN: usize = 4;

/// The checks of one index.
#[derive(Default)]
pub(super) struct Guard {
    pub(super) prefix: Bytes,
    /// The rows of an index of all tenants, whose prefix is empty.
    pub(super) tenant_rows: Option<TenantRows>,
    /// The type of the table. Rows of other types may lack its fields.
    pub(super) type_name: &'static str,
    /// The paths at which a unique index would ignore an object.
    pub(super) opaque: Vec<Vec<PathStep>>,
    pub(super) unproven: Vec<Unproven>,
    pub(super) samples: Samples,
    /// For each field of the index: its path, if the type stores it as text.
    pub(super) text_fields: Vec<Option<String>>,
}

/// A field that no stored row has shown.
pub(super) struct Unproven {
    /// The index needs one of these paths.
    pub(super) paths: Vec<Vec<PathStep>>,
    /// Whether a misspelling is an error: the index is unique, and the type has not shown the path.
    pub(super) is_strict: bool,
    /// Whether a written row has shown the field, or has caused the warning.
    pub(super) is_settled: AtomicBool,
}

/// A row that is about to be written.
pub(super) struct Written<'a> {
    pub(super) key: &'a Key,
    pub(super) value: &'a Value,
    pub(super) type_name: &'static str,
    pub(super) presence: &'a dyn Fn(&[PathStep]) -> Presence,
}

impl Guard {
    pub(super) fn is_empty(&self) -> bool {
        self.opaque.is_empty()
            && self.unproven.is_empty()
            && self.samples.is_empty()
            && self.text_fields.iter().all(Option::is_none)
    }

    /// Rejects a lookup that compares text with a [`Time`](crate::table::Time), and so would find all rows or none.
    pub(super) fn check_times(&self, index: &str, values: Content) -> Result<(), Error> {
        let mut fields = (0_u32..).zip(&self.text_fields);
        let compared = fields.find(|(position, path)| path.is_some() && values.is_time(*position));
        let Some((_, Some(path))) = compared else {
            return Ok(());
        };
        Err(text_times::refusal_in(index, &format!("`{path}`")))
    }

    /// Rejects a row with a value that the index would ignore, if it is unique.
    pub(super) fn check(&self, index: &str, row: &Written<'_>) -> Result<(), Error> {
        let key = row.key.as_bytes();
        if !key.starts_with(&self.prefix) || self.tenant_rows.as_ref().is_some_and(|rows| !rows.contains(key))
        {
            return Ok(());
        }
        if row.type_name == self.type_name {
            self.samples.check(index, row);
        }
        let checked = self.check_names(index, row).and_then(|()| self.check_forms(row));
        checked.map_err(|problem| {
            let message = format!(
                "{}: the unique index `{index}` would ignore this row: {problem}",
                row.key
            );
            Error::new(ErrorKind::InvalidValue, message).with("index", index.to_owned())
        })
    }

    fn check_names(&self, index: &str, row: &Written<'_>) -> Result<(), String> {
        for field in &self.unproven {
            if field.is_settled.load(Relaxed) || row.type_name != self.type_name {
                continue;
            }
            let found = field.paths.iter().map(|path| ((row.presence)(path), path));
            match found.min_by(|(one, _), (other, _)| one.cmp(other)) {
                Some((Presence::Present, _)) => field.is_settled.store(true, Relaxed),
                Some((
                    Presence::Absent {
                        fields, is_struct, ..
                    },
                    path,
                )) => {
                    let found = match fields.get(..FIELDS_SHOWN).unwrap_or(&fields) {
                        [] => "another form of value. Only the items of a list take `[*]`".to_owned(),
                        shown => format!("the fields {shown:?}"),
                    };
                    let problem = format!("it has no `{}`, but {found}", Extractor::Path(path.clone()));
                    if let Some(meant) = corrected(path, &fields).filter(|_| field.is_strict && is_struct) {
                        return Err(format!(
                            "{problem}. Drop the index and ensure it with `{meant}`, or add `unchecked()`"
                        ));
                    }
                    if !field.is_settled.swap(true, Relaxed) {
                        warn(
                            index,
                            &format!(
                                "it ignores a written row: {problem}. Check the path, unless it is optional"
                            ),
                        );
                    }
                }
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    fn check_forms(&self, row: &Written<'_>) -> Result<(), String> {
        let document = self.opaque.first().and_then(|_| row.value.to_document());
        match document.and_then(|row| self.opaque.iter().find(|path| has_ignored_value(&row, path))) {
            Some(path) => Err(format!(
                "`{}` is an object or a list of them. Index its fields, or store a time as `table::Time`",
                Extractor::Path(path.clone())
            )),
            None => Ok(()),
        }
    }
}

/// Returns the path that was meant, if its first step misspells one of these fields.
fn corrected(path: &[PathStep], fields: &[String]) -> Option<Extractor> {
    let [PathStep::Field(name), rest @ ..] = path else {
        return None;
    };
    let meant = fields.iter().find(|field| is_typo(name, field))?;
    Some(Extractor::Path(
        [&[PathStep::Field(meant.clone())], rest].concat(),
    ))
}

/// Returns whether two names differ only in their style, in one letter, or in the order of two letters.
fn is_typo(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|name| name.to_lowercase().replace(['_', '-'], ""));
    let is_swap = |at: usize| {
        let mut swapped = one.as_bytes().to_vec();
        swapped.swap(at - 1, at);
        swapped == other.as_bytes()
    };
    one == other
        || one.len().max(other.len()) >= TYPO_NAME_BYTES_MIN
            && one.matches(char::is_numeric).eq(other.matches(char::is_numeric))
            && (distance(&one, &other) == 1 || (1..one.len()).any(is_swap))
}

/// Warns of an index that may not do what it says. A program without a log gets the warning on standard error.
pub(super) fn warn(index: &str, problem: &str) {
    tracing::warn!("index {index:?}: {problem}");
    if tracing::dispatcher::get_default(tracing::Dispatch::is::<NoSubscriber>) {
        // A closed standard error must not fail the request.
        let _ = writeln!(std::io::stderr(), "concord: warning: index {index:?}: {problem}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slip_is_a_typo() {
        for (name, field) in [
            ("emial", "email"),
            ("mail", "email"),
            ("user_name", "userName"),
            ("ID", "id"),
        ] {
            assert!(is_typo(name, field), "{name}");
        }
        for (name, field) in [
            ("x", "y"),
            ("uid", "gid"),
            ("phone2", "phone"),
            ("ipv4", "ipv6"),
            ("login", "email"),
        ] {
            assert!(!is_typo(name, field), "{name}");
        }
    }
}
