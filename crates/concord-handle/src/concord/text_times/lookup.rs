//! Checks the fields of an index that a lookup compares with a `Time`.
//!
//! A lookup only names its index, and the caller may not be allowed to list indexes. But whoever may read a key gets the
//! rules of an index that covers it, as for a transaction. They name the field.

use std::ops::Bound;

use concord_core::document::Document;
use concord_core::expr::{Literal, Scope};
use concord_core::ids::Timestamp;
use concord_core::index::{Extractor, IndexName, fields_of, tuple};
use concord_core::key::KeyRange;
use concord_core::limits::INDEX_FIELDS_MAX;
use concord_core::options::ReadPlan;
use concord_core::record::Record;
use concord_core::view::IndexRequest;

use super::{Declared, Subject, cannot_tell, probe_once, refusal, verdict};
use crate::concord::ensure_index::{document_of, path_of};
use crate::concord::index_value::Content;
use crate::concord::{Concord, call};
use crate::error::{Error, ErrorKind};
use crate::shape::{RowType, values_at};

/// The entries on one page of a probe. Some can belong to other tables.
const PROBE_ENTRIES: usize = 32;
/// The most pages of a probe. Each one passes at least one distinct text, however many rows have it.
const PROBE_PAGES_MAX: usize = 16;

/// The fields of an index that a lookup compares with a `Time`.
#[derive(Debug)]
pub(crate) struct TimeFields {
    index: IndexName,
    /// The values of the lookup, from the first field on.
    values: Vec<Literal>,
    content: Content,
}

impl TimeFields {
    /// Returns `None` for a lookup without a `Time`. `leading` has the values before the bounds of the request.
    pub(in crate::concord) fn of(
        request: &IndexRequest,
        leading: [&Option<Literal>; 2],
        content: Content,
    ) -> Option<Self> {
        if !content.has_time() {
            return None;
        }
        let mut values: Vec<Literal> = leading.into_iter().flatten().cloned().collect();
        let bound = [&request.from, &request.to]
            .into_iter()
            .find_map(|bound| match bound {
                Bound::Included(value) | Bound::Excluded(value) => Some(value.clone()),
                Bound::Unbounded => None,
            });
        values.extend(bound);
        Some(Self {
            index: request.name.clone(),
            values: fields_of(&tuple(&values), INDEX_FIELDS_MAX)?,
            content,
        })
    }

    /// Fails if the type has text in one of the fields, or if a row below `prefix` has a time as text there.
    pub(crate) async fn check(
        self,
        concord: &Concord,
        plan: ReadPlan,
        prefix: &str,
        row: Option<RowType>,
    ) -> Result<(), Error> {
        let probes = async {
            for (bit, position) in (0_u32..).zip(0..self.values.len()) {
                if !self.content.is_time(bit) {
                    continue;
                }
                let probe = Probe {
                    concord,
                    plan,
                    index: &self.index,
                    leading: self.values.get(..position).unwrap_or_default(),
                    prefix,
                    row,
                };
                let subject = Subject::Index(self.index.clone(), prefix.to_owned(), probe.leading.to_vec());
                probe_once(concord, subject, probe.run()).await?;
            }
            Ok(())
        };
        verdict(plan, probes).await
    }
}

/// Reads the entries of one field: the first numbers, and then its distinct texts.
struct Probe<'a> {
    concord: &'a Concord,
    plan: ReadPlan,
    index: &'a IndexName,
    /// The values of the fields before this one.
    leading: &'a [Literal],
    prefix: &'a str,
    row: Option<RowType>,
}

impl Probe<'_> {
    /// Returns whether the field is settled: the type or a row has a number there, or the probe has reached its limit.
    async fn run(&self) -> Result<bool, Error> {
        let numbers = self.request(Bound::Included(Literal::Integer(i64::MIN.into())));
        let first = call::lookup(self.concord, self.plan, numbers, None, false).await?;
        let Some(field) = self.field(first.records.first()).await? else {
            return Ok(false);
        };
        let mut is_settled = self.check_type(&field)?;
        is_settled |= self.check_rows(&field, &first.records)?;
        if first.cursor.is_none() {
            return Ok(is_settled);
        }
        let mut passed = String::new();
        let mut cursor = None;
        for _ in 1..PROBE_PAGES_MAX {
            let texts = self.request(Bound::Excluded(Literal::String(passed.clone())));
            let page = call::lookup(self.concord, self.plan, texts, cursor, false).await?;
            self.check_rows(&field, &page.records)?;
            if page.cursor.is_none() {
                // The next probe would have to pass all of these entries again.
                return Ok(true);
            }
            cursor = page.cursor;
            let last = page.records.last().map(|record| values_of(&field, record));
            let texts = last.iter().flatten().filter_map(text_of);
            if let Some(next) = texts.filter(|text| *text > passed.as_str()).min() {
                next.clone_into(&mut passed);
                cursor = None;
            }
        }
        Ok(true)
    }

    fn request(&self, from: Bound<Literal>) -> IndexRequest {
        let request = IndexRequest {
            limit: PROBE_ENTRIES,
            ..IndexRequest::range(self.index.clone(), from, Bound::Unbounded)
        };
        match self.leading {
            [] => request,
            leading => request.within(&tuple(leading)),
        }
    }

    /// Returns the extractor of the field, by the right to read a record of the index, or else the whole table.
    async fn field(&self, record: Option<&Record>) -> Result<Option<Extractor>, Error> {
        if let Some(record) = record {
            let key = record.key.as_bytes();
            let only = KeyRange::between(key.to_vec(), [key, b"\0"].concat());
            return self.field_by(only).await;
        }
        if self.row.is_none() {
            return Ok(None);
        }
        match self.field_by(KeyRange::prefix(self.prefix.to_owned())).await {
            // A later probe can ask by a record. The lookup itself reports the index of another table.
            Err(error) if cannot_tell(&error) || error.kind() == ErrorKind::NotFound => Ok(None),
            found => found,
        }
    }

    async fn field_by(&self, keys: KeyRange) -> Result<Option<Extractor>, Error> {
        let request = IndexRequest {
            limit: 1,
            ..self.request(Bound::Unbounded)
        };
        let (rules, _) = call::lookup_rows(self.concord, self.plan, request, keys, None).await?;
        let field = rules.definition().extractors().nth(self.leading.len());
        Ok(field.cloned())
    }

    /// Returns whether the type rules text out.
    fn check_type(&self, field: &Extractor) -> Result<bool, Error> {
        let path = match field {
            Extractor::Path(path) | Extractor::JsonPath(path) => Some(path.clone()),
            Extractor::Expression(expression) => path_of(expression.root()),
        };
        match Declared::at(self.row.as_ref(), path.as_deref()) {
            Declared::Text => Err(self.refusal(&format!("`{field}`"))),
            Declared::NoText => Ok(true),
            Declared::Unknown => Ok(false),
        }
    }

    /// Returns whether a row of the table has a number in the field.
    fn check_rows(&self, field: &Extractor, records: &[Record]) -> Result<bool, Error> {
        let mut has_number = false;
        for record in records {
            if !record.key.as_bytes().starts_with(self.prefix.as_bytes()) {
                continue;
            }
            let values = values_of(field, record);
            if values.iter().filter_map(text_of).any(has_digit) {
                return Err(self.refusal(&format!("`{field}` of {}", record.key)));
            }
            has_number |= values.iter().any(|value| matches!(value, Document::Integer(_)));
        }
        Ok(has_number)
    }

    fn refusal(&self, field: &str) -> Error {
        refusal(&format!("index {}: {field}", self.index)).with("index", self.index.to_string())
    }
}

/// Returns the values of a record in a field. A list stands for its items.
fn values_of(field: &Extractor, record: &Record) -> Vec<Document> {
    let (document, path) = match field {
        Extractor::Path(path) | Extractor::JsonPath(path) => (document_of(record), Some(path)),
        Extractor::Expression(expression) => {
            let packed = expression.evaluate_packed(&Scope::of_record(record, Timestamp::new(0)));
            (packed.and_then(|bytes| Document::decode(&bytes).ok()), None)
        }
    };
    let Some(document) = document else {
        return Vec::new();
    };
    let mut values = Vec::new();
    for value in values_at(&document, path.map(Vec::as_slice).unwrap_or_default()) {
        if let Document::Array(items) = value {
            values.extend(items.iter().cloned());
        } else {
            values.push(value.clone());
        }
    }
    values
}

fn text_of(value: &Document) -> Option<&str> {
    let Document::String(text) = value else {
        return None;
    };
    Some(text)
}

fn has_digit(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_digit())
}
