//! Checks the index of a table against the type of its rows.
//!
//! An index that cannot do what it says is an error. One that works in part gets a warning, because programs rely on it.

use std::pin::pin;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use concord_core::document::Document;
use concord_core::expr::{Expr, Literal, Variable};
use concord_core::index::{Extractor, IndexDefinition, PathStep};
use concord_core::key::Key;
use concord_core::record::Record;
use concord_value::ToDoc as _;
use futures::TryStreamExt as _;

use crate::concord::index_guard::{self, Guard, Unproven};
use crate::concord::index_samples::Check;
use crate::concord::{Concord, Scan};
use crate::error::{Error, ErrorKind};
use crate::shape::{Form, Found, RowType, has_ignored_value, values_at};

/// The number of stored rows, at each end of the table, that are read where the type leaves a question open.
const ROWS_READ: usize = 500;

type Path = Vec<PathStep>;

/// The paths of one field of an index.
#[derive(Default)]
struct Paths {
    read: Vec<Path>,
    /// The paths whose values the index gets as they are.
    indexed: Vec<Path>,
    /// Whether the field has a value although some paths are missing, as `has(value.a) ? value.a : value.b` does.
    has_choice: bool,
}

/// Returns the checks that only a write can make.
pub(super) async fn check(concord: &Concord, index: &IndexDefinition, row: &RowType) -> Result<Guard, Error> {
    let mut guard = Guard {
        prefix: Bytes::copy_from_slice(index.prefix()),
        tenant_rows: index.tenant_rows().cloned(),
        type_name: row.name,
        ..Guard::default()
    };
    for paths in index.extractors().map(Paths::of) {
        let is_missing = |path: &&Path| matches!(row.at(path).form, Form::Missing(_));
        let missing: Vec<&Path> = paths.read.iter().filter(is_missing).collect();
        if !paths.has_choice || missing.len() == paths.read.len() {
            check_written(concord, index, row, &missing, paths.has_choice).await?;
        }
        for path in &paths.indexed {
            let found = row.at(path);
            if !check_form(index, path, &found)? {
                guard.samples.add(path.clone(), Check::Text);
            }
            if index.is_unique() && matches!(found.form, Form::Unknown | Form::Missing(_)) {
                guard.opaque.push(path.clone());
            }
        }
        for path in paths.read.iter().filter(|_| !paths.has_choice) {
            let found = row.at(path);
            if found.is_required && found.form == Form::Scalar {
                guard.samples.add(path.clone(), Check::Omission);
            }
        }
        guard.unproven.extend(unproven(index, row, &paths));
        guard.text_fields.push(paths.text_path(row));
        check_aliases(concord, index, row, &paths).await?;
    }
    check_stored(concord, index, &mut guard).await;
    Ok(guard)
}

/// Checks that no stored row has a field of the index under a name that the index does not read.
async fn check_aliases(
    concord: &Concord,
    index: &IndexDefinition,
    row: &RowType,
    paths: &Paths,
) -> Result<(), Error> {
    for path in &paths.read {
        for alias in row.aliases(path) {
            if paths.read.contains(&alias) {
                continue;
            }
            let problem = format!("it omits rows that store its field as `{}`", text(&alias));
            match find_row_with(concord, index, &alias).await {
                Ok(Some(key)) => {
                    let remedy =
                        "index both names, as in `has(value.a) ? value.a : value.b`, or add `unchecked()`";
                    return Err(rejection(index, &format!("{problem}, such as {key}: {remedy}")));
                }
                Err(error) if error.kind() != ErrorKind::Forbidden => return Err(error),
                // The caller may lack the right to read rows, and another version of the program may write such rows later.
                Ok(None) | Err(_) => warn(index, &format!("{problem}: index both names")),
            }
        }
    }
    Ok(())
}

/// Returns the first row that has a path. It reads all rows, a page at a time, because one is enough to break an index.
async fn find_row_with(
    concord: &Concord,
    index: &IndexDefinition,
    path: &Path,
) -> Result<Option<Key>, Error> {
    let mut records = pin!(rows_of(concord, index).records());
    while let Some(record) = records.try_next().await? {
        if document_of(&record).is_some_and(|row| !values_at(&row, path).is_empty()) {
            return Ok(Some(record.key));
        }
    }
    Ok(None)
}

/// Returns what written rows must show. A type can read a path that it never writes, such as any key of a map.
fn unproven(index: &IndexDefinition, row: &RowType, paths: &Paths) -> Vec<Unproven> {
    let groups = paths.read.chunks(if paths.has_choice { usize::MAX } else { 1 });
    let unproven = groups.filter_map(|group| {
        let found: Vec<Found> = group.iter().map(|path| row.at(path)).collect();
        let is_unknown = found.iter().all(|found| found.form == Form::Unknown);
        let is_optional = !is_unknown && found.iter().any(|found| found.is_in_variant);
        let is_reported = found.iter().all(|found| matches!(found.form, Form::Missing(_)));
        (!is_optional && !is_reported).then(|| Unproven {
            paths: group.to_vec(),
            is_strict: index.is_unique() && is_unknown && !paths.has_choice,
            is_settled: AtomicBool::new(false),
        })
    });
    unproven.collect()
}

/// Answers from the stored rows what the type has left open.
async fn check_stored(concord: &Concord, index: &IndexDefinition, guard: &mut Guard) {
    if !guard.unproven.is_empty() && has_entries(concord, index).await {
        guard.unproven.clear();
    }
    if guard.opaque.is_empty() && !guard.unproven.iter().any(|field| field.is_strict) {
        return;
    }
    // The caller may lack the right to read rows.
    let rows = stored_rows(concord, index).await.unwrap_or_default();
    let is_stored = |path: &Path| rows.iter().any(|row| !values_at(row, path).is_empty());
    guard.unproven.retain(|field| !field.paths.iter().any(is_stored));
    for path in &guard.opaque {
        if rows.iter().any(|row| has_ignored_value(row, path)) {
            warn(
                index,
                &format!(
                    "it ignores the stored rows in which `{}` is an object",
                    text(path)
                ),
            );
        }
    }
}

/// Returns whether the index shows that rows have its field. They can be too few to be among those that are read.
async fn has_entries(concord: &Concord, index: &IndexDefinition) -> bool {
    concord.index(index.name().as_str()).await.is_ok_and(|found| {
        let is_same = found.definition.extractor_text() == index.extractor_text();
        is_same
            && found.definition.prefix() == index.prefix()
            && found.definition.tenant_rows() == index.tenant_rows()
            && found.entries > 0
            && index.extractors().count() == 1
    })
}

/// Checks that rows have the paths that the type does not read: because it writes them, or another program has.
async fn check_written(
    concord: &Concord,
    index: &IndexDefinition,
    row: &RowType,
    missing: &[&Path],
    needs_one: bool,
) -> Result<(), Error> {
    if missing.is_empty() {
        return Ok(());
    }
    let has = |document: &Document, path: &Path| !values_at(document, path).is_empty();
    let sample = (row.sample)();
    let unwritten = |path: &&Path| !sample.as_ref().is_some_and(|sample| has(sample, path));
    let unwritten: Vec<&Path> = missing.iter().copied().filter(unwritten).collect();
    if unwritten.is_empty() || needs_one && unwritten.len() < missing.len() {
        return Ok(());
    }
    let rows = match stored_rows(concord, index).await {
        // An administrator need not have the right to read the rows.
        Err(error) if error.kind() == ErrorKind::Forbidden => Vec::new(),
        rows => rows?,
    };
    let has_entries = has_entries(concord, index).await;
    for path in unwritten {
        if !has_entries && !rows.iter().any(|stored| has(stored, path)) {
            return Err(no_such_path(index, row, path));
        }
        let path = text(path);
        warn(
            index,
            &format!(
                "stored rows have `{path}`, but rows that `{}` writes do not",
                row.name
            ),
        );
    }
    Ok(())
}

fn no_such_path(index: &IndexDefinition, row: &RowType, path: &Path) -> Error {
    let found = row.at(path);
    let parent = match found.form {
        Form::Missing(at) => text(path.get(..at).unwrap_or_default()),
        Form::Unknown | Form::Scalar | Form::Bytes | Form::Tuple | Form::Object | Form::Variants => text(&[]),
    };
    let fields = match found.names {
        [] => {
            format!("`{parent}` has no such part. For the items of a list, and only for those, write `[*]`")
        }
        names => format!("the fields of `{parent}` are `{}`", names.join("`, `")),
    };
    rejection(
        index,
        &format!("`{}` has no `{}`: {fields}", row.name, text(path)),
    )
}

/// Returns whether it has warned.
fn check_form(index: &IndexDefinition, path: &Path, found: &Found) -> Result<bool, Error> {
    let is = |crates: &[&str]| crates.iter().any(|name| found.type_name.contains(name));
    let (is_fatal, problem) = match found.form {
        Form::Object | Form::Tuple if is(&["::SystemTime", "DateTime", "time::date::Date"]) => (
            true,
            "is a time in parts, which the index cannot compare: store it as `table::Time`",
        ),
        Form::Scalar if is(&["chrono::datetime::", "jiff::timestamp::", "jiff::zoned"]) => (
            false,
            "is a time as text, which is not in the order of time: store it as `table::Time`",
        ),
        Form::Object => (
            true,
            "is an object or a list of them, which the index ignores: index its fields, as in `$.a.b` or `$.a[*].b`",
        ),
        Form::Variants => (
            true,
            "has variants with data, which the index ignores: give the enum `#[serde(tag = \"kind\", content = \"data\")]`, and index `kind` in it",
        ),
        Form::Bytes if !found.type_name.contains("(u8,") => (
            true,
            "is a list of bytes, each of which the index takes alone: store it as text, such as a UUID",
        ),
        Form::Tuple | Form::Bytes => (
            false,
            "is a list, each item of which the index takes alone: index a struct by its fields",
        ),
        Form::Unknown | Form::Scalar | Form::Missing(_) => return Ok(false),
    };
    let problem = format!("`{}` {problem}", text(path));
    if is_fatal {
        return Err(rejection(
            index,
            &format!("{problem}. To accept that, add `unchecked()`"),
        ));
    }
    warn(index, &problem);
    Ok(true)
}

fn warn(index: &IndexDefinition, problem: &str) {
    index_guard::warn(index.name().as_str(), problem);
}

fn rows_of<'a>(concord: &'a Concord, index: &'a IndexDefinition) -> Scan<'a> {
    match index.tenant_rows() {
        Some(rows) => concord.scan().of_tenants(rows),
        None => concord.scan().prefix(index.prefix()),
    }
}

/// Returns the first and the last rows of the table. A table of all tenants can only be read from its start.
async fn stored_rows(concord: &Concord, index: &IndexDefinition) -> Result<Vec<Document>, Error> {
    let scan = rows_of(concord, index).limit(ROWS_READ);
    if index.tenant_rows().is_some() {
        let first = scan.limit(2 * ROWS_READ).await?;
        return Ok(first.records.iter().filter_map(document_of).collect());
    }
    let (first, last) = (scan.clone().await?, scan.descending().await?);
    let records = first.records.iter().chain(&last.records);
    Ok(records.filter_map(document_of).collect())
}

fn document_of(record: &Record) -> Option<Document> {
    let from_text = || concord_value::document_from_value(&record.parse().ok()?).ok();
    record.value.to_document().or_else(from_text)
}

fn rejection(index: &IndexDefinition, problem: &str) -> Error {
    Error::invalid_request(format!("index {}: {problem}", index.name()))
        .with("index", index.name().to_string())
}

fn text(path: &[PathStep]) -> String {
    Extractor::Path(path.to_vec()).to_string()
}

impl Paths {
    fn of(extractor: &Extractor) -> Self {
        let mut paths = Self::default();
        match extractor {
            Extractor::Path(path) | Extractor::JsonPath(path) => paths.add(path.clone(), true),
            Extractor::Expression(expression) => paths.visit(expression.root(), true),
        }
        paths
    }

    /// Returns a path of this field if the type stores all of its values as text.
    fn text_path(&self, row: &RowType) -> Option<String> {
        let first = self.indexed.first()?;
        let mut found = self.indexed.iter().map(|path| row.at(path));
        found
            .all(|found| found.form == Form::Scalar && found.is_text)
            .then(|| text(first))
    }

    fn add(&mut self, path: Path, is_indexed: bool) {
        self.indexed.extend(is_indexed.then(|| path.clone()));
        if !self.read.contains(&path) {
            self.read.push(path);
        }
    }

    fn visit(&mut self, expression: &Expr, is_indexed: bool) {
        if let Some(path) = path_of(expression) {
            return self.add(path, is_indexed);
        }
        self.has_choice |= matches!(expression, Expr::Has(..) | Expr::Any(_) | Expr::Conditional(_));
        match expression {
            Expr::Literal(_) | Expr::Variable(_) => {}
            Expr::List(items) => items.iter().for_each(|item| self.visit(item, is_indexed)),
            Expr::All(parts) | Expr::Any(parts) => parts.iter().for_each(|part| self.visit(part, false)),
            Expr::Unary(_, operand) => self.visit(operand, false),
            Expr::Has(of, name) => self.visit(&Expr::Index(of.clone(), name.clone()), false),
            Expr::Index(left, right) | Expr::Binary(_, left, right) => {
                self.visit(left, false);
                self.visit(right, false);
            }
            Expr::Conditional(parts) => {
                let [condition, then, otherwise] = &**parts;
                self.visit(condition, false);
                self.visit(then, is_indexed);
                self.visit(otherwise, is_indexed);
            }
        }
    }
}

/// Returns the path of an expression such as `value.address.city`.
pub(in crate::concord) fn path_of(expression: &Expr) -> Option<Path> {
    if let Expr::Index(of, name) = expression
        && let Expr::Literal(Literal::String(name)) = &**name
    {
        return Some([path_of(of)?, vec![PathStep::Field(name.clone())]].concat());
    }
    matches!(expression, Expr::Variable(Variable::Value | Variable::Json)).then(Vec::new)
}
