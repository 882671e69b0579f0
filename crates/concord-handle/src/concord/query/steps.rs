//! A query as the caller has written it. The node that answers it parses the texts.

use bytes::Bytes;
use concord_core::key::KeyRange;
use concord_query::query::Query;

use crate::error::Error;

/// One call of a method of the builder.
#[derive(Clone, Debug)]
pub(in crate::concord) enum Step {
    Prefix(Bytes),
    Suffix(Bytes),
    Contains(Bytes),
    Glob(String),
    Pattern(String),
    Range(Bytes, Bytes),
    Within(KeyRange),
    Filter(String),
    OrderBy(String),
    Descending,
    Offset(u64),
    Limit(usize),
    Select(String, String),
    MaxScanned(u64),
    /// A name and the text of its constant.
    Bind(String, String),
    /// The query of a table, with whether a row can be plain text: see [`Query::read_json`].
    ReadJson(bool),
}

concord_core::wire_enums! {
    Step {
        0 Prefix(prefix),
        1 Suffix(suffix),
        2 Contains(part),
        3 Glob(glob),
        4 Pattern(pattern),
        5 Range(first, last),
        6 Within(range),
        7 Filter(expression),
        8 OrderBy(extractor),
        9 Descending,
        10 Offset(offset),
        11 Limit(limit),
        12 Select(name, expression),
        13 MaxScanned(limit),
        14 Bind(name, constant),
        15 ReadJson(keeps_strings),
    }
}

/// Returns the query, or the error of the first invalid step.
pub(in crate::concord) fn compile(steps: &[Step]) -> Result<Query, Error> {
    let mut query = Query::without_limit();
    for step in steps {
        if let Step::Bind(name, constant) = step {
            query.parameters().bind(name, constant)?;
        }
    }
    let mut reads_json = None;
    for step in steps {
        match step {
            Step::Prefix(prefix) => query.prefix(prefix),
            Step::Suffix(suffix) => query.suffix(suffix),
            Step::Contains(part) => query.contains(part),
            Step::Glob(glob) => query.glob(glob)?,
            Step::Pattern(pattern) => query.pattern(pattern)?,
            Step::Range(first, last) => query.range(first, last),
            Step::Within(range) => query.within(range),
            Step::Filter(expression) => query.filter(expression)?,
            Step::OrderBy(extractor) => query.order_by(extractor)?,
            Step::Descending => query.descending(),
            Step::Offset(offset) => query.offset(*offset),
            Step::Limit(limit) => query.limit(*limit),
            Step::Select(name, expression) => query.select(name, expression)?,
            Step::MaxScanned(limit) => query.max_scanned(*limit),
            Step::Bind(..) => {}
            Step::ReadJson(keeps_strings) => reads_json = Some(*keeps_strings),
        }
    }
    if let Some(keeps_strings) = reads_json {
        query.read_json(keeps_strings);
    }
    std::mem::take(query.parameters()).finish()?;
    Ok(query)
}

/// Returns the query of a table as one that looks only into documents; `None` for any other query.
#[cfg(feature = "embedded")]
pub(in crate::concord) fn without_json(steps: &[Step]) -> Option<Vec<Step>> {
    let is_other = |step: &Step| !matches!(step, Step::ReadJson(_));
    (!steps.iter().all(is_other)).then(|| steps.iter().filter(|step| is_other(step)).cloned().collect())
}
