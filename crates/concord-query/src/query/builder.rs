//! Builds a query from its parts. Each part is validated when it is added.

use bytes::Bytes;
use concord_core::expr::{Expr, Expression, Literal};
use concord_core::filter::{Filter, KeyTest};
use concord_core::glob::Glob;
use concord_core::index::Extractor;
use concord_core::key::KeyRange;
use concord_core::options::SCAN_PAGE_DEFAULT;
use concord_core::view::Direction;

use super::project::Field;
use crate::cursor::Fingerprint;
use crate::expression::Parameters;
use crate::limits::{
    QUERY_FIELDS_MAX, QUERY_LIMIT_MAX, QUERY_OFFSET_MAX, QUERY_SCANNED_DEFAULT, QUERY_SCANNED_MAX,
};
use crate::{extractor, pattern};

/// A query. All parts of its filter must match.
#[derive(Clone, Debug)]
pub struct Query {
    pub(super) range: KeyRange,
    pub(super) tests: Vec<KeyTest>,
    /// The key tests as the caller wrote them.
    pub(super) shown: Vec<String>,
    pub(super) predicates: Vec<Expression>,
    pub(super) order: OrderBy,
    pub(super) direction: Direction,
    pub(super) offset: u64,
    pub(super) limit: usize,
    /// Whether the caller has chosen the limit, so that no page may exceed it.
    pub(super) has_limit: bool,
    pub(super) fields: Vec<Field>,
    pub(super) max_scanned: u64,
    pub(super) parameters: Parameters,
    /// The constants of the predicates that are times.
    pub(super) times: Vec<Literal>,
}

/// The order of the results. Records with equal values are ordered by key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrderBy {
    /// By key.
    Key,
    /// By the smallest value that the extractor finds, in the order of an index. Records without a value come
    /// first.
    Value(Extractor),
}

/// The error for an invalid part of a query. Nothing was read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
// In a message of several lines, a caret points to a place in the line above.
#[error("{part} is invalid:{}{message}", if .message.contains('\n') { '\n' } else { ' ' })]
pub struct InvalidQuery {
    part: &'static str,
    message: String,
    offset: Option<usize>,
}

impl InvalidQuery {
    pub(super) fn new(part: &'static str, message: impl ToString) -> Self {
        Self {
            part,
            message: message.to_string(),
            offset: None,
        }
    }

    const fn at(mut self, offset: usize) -> Self {
        self.offset = Some(offset);
        self
    }

    /// Returns the name of the invalid part, as in the HTTP interface.
    #[must_use]
    pub const fn part(&self) -> &'static str {
        self.part
    }

    /// Returns the byte offset of the error in the part's text, if the error has a position.
    #[must_use]
    pub const fn offset(&self) -> Option<usize> {
        self.offset
    }
}

impl Query {
    /// Returns a query for all records in the order of their keys, with pages of `limit` records.
    #[must_use]
    pub const fn all(limit: usize) -> Self {
        Self {
            range: KeyRange::all(),
            tests: Vec::new(),
            shown: Vec::new(),
            predicates: Vec::new(),
            order: OrderBy::Key,
            direction: Direction::Ascending,
            offset: 0,
            limit,
            has_limit: true,
            fields: Vec::new(),
            max_scanned: QUERY_SCANNED_DEFAULT,
            parameters: Parameters::new(),
            times: Vec::new(),
        }
    }

    /// Returns a query for all records whose caller sets no limit. Its pages have 1,000 records. If the records must be
    /// sorted, the pages after the first one grow to 8 MiB, because each of them reads all records.
    #[doc(hidden)]
    #[must_use]
    pub fn without_limit() -> Self {
        Self {
            has_limit: false,
            ..Self::all(SCAN_PAGE_DEFAULT)
        }
    }

    /// Returns the parameters that the expressions added from now on can use.
    pub const fn parameters(&mut self) -> &mut Parameters {
        &mut self.parameters
    }

    /// Keeps only keys that start with this prefix.
    pub fn prefix(&mut self, prefix: &[u8]) {
        self.within(&KeyRange::prefix(Bytes::copy_from_slice(prefix)));
    }

    /// Keeps only keys in this range.
    pub fn within(&mut self, range: &KeyRange) {
        self.range = self.range.intersection(range);
    }

    /// Returns the range that contains all keys of the query.
    #[must_use]
    pub const fn key_range(&self) -> &KeyRange {
        &self.range
    }

    /// Keeps only keys from `first` to `last`, both included.
    pub fn range(&mut self, first: &[u8], last: &[u8]) {
        let mut behind = last.to_vec();
        behind.push(0);
        self.within(&KeyRange::between(Bytes::copy_from_slice(first), behind));
    }

    /// Keeps only keys that end with this suffix.
    pub fn suffix(&mut self, suffix: &[u8]) {
        self.shown.push(format!("suffix {}", suffix.escape_ascii()));
        self.tests.push(KeyTest::Suffix(Bytes::copy_from_slice(suffix)));
    }

    /// Keeps only keys that contain these bytes.
    pub fn contains(&mut self, part: &[u8]) {
        self.shown.push(format!("contains {}", part.escape_ascii()));
        self.tests.push(KeyTest::Contains(Bytes::copy_from_slice(part)));
    }

    /// Keeps only keys that match a glob. `*` matches any run of characters and `?` one character. `\`
    /// escapes the next character.
    ///
    /// # Errors
    ///
    /// If the text is not a valid glob.
    pub fn glob(&mut self, text: &str) -> Result<(), InvalidQuery> {
        let glob = Glob::new(text.to_owned()).map_err(|error| InvalidQuery::new("glob", error))?;
        self.shown.push(format!("glob {text}"));
        self.tests.push(KeyTest::Glob(glob));
        Ok(())
    }

    /// Keeps only keys that match a regular expression: see [`pattern`].
    ///
    /// # Errors
    ///
    /// If the text is not a valid pattern, or its program is too long.
    pub fn pattern(&mut self, text: &str) -> Result<(), InvalidQuery> {
        let program =
            pattern::parse(text).map_err(|error| InvalidQuery::new("pattern", &error).at(error.offset()))?;
        self.prefix(&pattern::literal_prefix(text));
        self.shown.push(format!("pattern {text}"));
        self.tests.push(KeyTest::Pattern(program));
        Ok(())
    }

    /// Keeps only records for which an expression is true: see [`crate::expression`].
    ///
    /// # Errors
    ///
    /// If the text is not a valid expression.
    pub fn filter(&mut self, text: &str) -> Result<(), InvalidQuery> {
        let parsed = self
            .parameters
            .parse(text)
            .map_err(|error| InvalidQuery::new("where", error.explain(text)).at(error.offset()))?;
        self.predicates.push(parsed);
        Ok(())
    }

    /// Declares these integers of the filters to be times. The query then fails with
    /// [`QueryError::TextTime`](super::QueryError::TextTime) if it compares one with a time that is stored as text.
    #[doc(hidden)]
    pub fn check_times(&mut self, times: &[Literal]) {
        self.times = times.to_vec();
    }

    /// Orders the results by the values of a path or an expression, or by `key`.
    ///
    /// # Errors
    ///
    /// If the text is neither, or if its value can change without a write.
    pub fn order_by(&mut self, text: &str) -> Result<(), InvalidQuery> {
        if text == "key" {
            self.order = OrderBy::Key;
            return Ok(());
        }
        let parsed = extractor::parse_with(text, &mut self.parameters)
            .map_err(|error| InvalidQuery::new("order_by", error.explain(text)).at(error.offset()))?;
        parsed
            .check()
            .map_err(|error| InvalidQuery::new("order_by", error))?;
        self.order = OrderBy::Value(parsed);
        Ok(())
    }

    /// Returns the greatest results first.
    pub const fn descending(&mut self) {
        self.direction = Direction::Descending;
    }

    /// Skips this number of matching records at the start.
    pub const fn offset(&mut self, offset: u64) {
        self.offset = offset;
    }

    /// Sets the maximum number of records on a page.
    pub const fn limit(&mut self, limit: usize) {
        self.limit = limit;
        self.has_limit = true;
    }

    /// Sets the maximum number of records that one request scans.
    pub const fn max_scanned(&mut self, max_scanned: u64) {
        self.max_scanned = max_scanned;
    }

    /// Adds a field to the projection. The value of each result is then a document of the selected fields. A
    /// field is omitted if it is missing or if a document cannot contain it.
    ///
    /// # Errors
    ///
    /// If the text is not a valid expression.
    pub fn select(&mut self, name: &str, text: &str) -> Result<(), InvalidQuery> {
        let parsed = self
            .parameters
            .parse(text)
            .map_err(|error| InvalidQuery::new("select", error.explain(text)).at(error.offset()))?;
        self.fields.push(Field {
            name: name.to_owned(),
            expression: parsed,
        });
        Ok(())
    }

    /// Lets the filters, the order and the fields so far read text values as JSON: `value` becomes `json`. With
    /// `keeps_strings`, an expression that uses `value` as a whole stays as it is, and so still finds plain text.
    pub fn read_json(&mut self, keeps_strings: bool) {
        let order = match &mut self.order {
            OrderBy::Value(Extractor::Path(steps)) => {
                self.order = OrderBy::Value(Extractor::JsonPath(std::mem::take(steps)));
                None
            }
            OrderBy::Value(Extractor::Expression(expression)) => Some(expression),
            OrderBy::Value(Extractor::JsonPath(_)) | OrderBy::Key => None,
        };
        let fields = self.fields.iter_mut().map(|field| &mut field.expression);
        for expression in self.predicates.iter_mut().chain(fields).chain(order) {
            if !(keeps_strings && expression.reads_whole_value()) {
                *expression = expression.clone().reading_json();
            }
        }
    }

    /// Returns whether the query consists of a filter only.
    #[must_use]
    pub fn is_filter_only(&self) -> bool {
        self.order == OrderBy::Key
            && self.direction == Direction::Ascending
            && self.offset == 0
            && self.fields.is_empty()
    }

    /// Validates the query as a whole.
    ///
    /// # Errors
    ///
    /// If a number is out of range, or the filter has too many parts.
    pub fn check(&self) -> Result<(), InvalidQuery> {
        let refuse = |part, message: String| Err(InvalidQuery::new(part, message));
        if !(1..=QUERY_LIMIT_MAX).contains(&self.limit) {
            return refuse("limit", format!("must be 1 to {QUERY_LIMIT_MAX}"));
        }
        if self.offset > QUERY_OFFSET_MAX {
            return refuse("offset", format!("must be at most {QUERY_OFFSET_MAX}"));
        }
        if !(1..=QUERY_SCANNED_MAX).contains(&self.max_scanned) {
            return refuse("max_scanned", format!("must be 1 to {QUERY_SCANNED_MAX}"));
        }
        if self.fields.len() > QUERY_FIELDS_MAX {
            return refuse("select", format!("has more than {QUERY_FIELDS_MAX} fields"));
        }
        self.to_filter().map(|_| ())
    }

    /// Returns the filter in the form that `concord-core` evaluates.
    ///
    /// # Errors
    ///
    /// If the filter has too many parts, or they are too long.
    pub fn to_filter(&self) -> Result<Filter, InvalidQuery> {
        self.filter_within(&KeyRange::all())
    }

    /// Returns the filter for the keys in a range.
    pub(super) fn filter_within(&self, range: &KeyRange) -> Result<Filter, InvalidQuery> {
        let predicate = match self.predicates.as_slice() {
            [] => None,
            [only] => Some(only.clone()),
            several => {
                let parts = several.iter().map(|part| part.root().clone()).collect();
                let all = Expression::new(Expr::All(parts));
                Some(all.map_err(|error| InvalidQuery::new("where", error))?)
            }
        };
        Filter::new(self.range.intersection(range), self.tests.clone(), predicate)
            .map_err(|error| InvalidQuery::new("filter", error))
    }

    /// Returns a hash of everything that the pages of one query have in common.
    pub(super) fn fingerprint(&self) -> [u8; 8] {
        let mut hash = Fingerprint::new(self.direction);
        hash.bytes(self.range.start());
        hash.byte(u8::from(self.range.end().is_some()));
        hash.bytes(self.range.end().unwrap_or_default());
        for shown in &self.shown {
            hash.byte(1);
            hash.bytes(shown.as_bytes());
        }
        for predicate in &self.predicates {
            hash.byte(2);
            hash.bytes(&predicate.to_bytes());
        }
        if let OrderBy::Value(extractor) = &self.order {
            // Both kinds of path have the same text.
            hash.byte(if matches!(extractor, Extractor::JsonPath(_)) {
                4
            } else {
                3
            });
            hash.bytes(extractor.to_string().as_bytes());
        }
        hash.finish()
    }
}
