//! A finished span of a trace.

use std::borrow::Cow;

/// A finished piece of work. Contains no keys, values or secrets.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Span {
    /// The name of the work.
    pub name: Cow<'static, str>,
    /// Whether the span is internal or serves a request.
    pub kind: SpanKind,
    /// The id of the trace.
    pub trace_id: u128,
    /// The id of this span.
    pub span_id: u64,
    /// The id of the parent span.
    pub parent_id: Option<u64>,
    /// The start time, in nanoseconds since 1970.
    pub start_unix_nanos: u64,
    /// The end time, in nanoseconds since 1970.
    pub end_unix_nanos: u64,
    /// More facts, under the names of `docs/operations/tracing.md`.
    pub attributes: Vec<(&'static str, SpanValue)>,
    /// The stable name of the error, if the work failed.
    pub error: Option<String>,
}

/// The position of a span between processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SpanKind {
    /// Work inside a node.
    Internal,
    /// A request that a node serves.
    Server,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SpanValue {
    /// Text.
    Text(Cow<'static, str>),
    /// A number.
    Number(u64),
}

impl From<&'static str> for SpanValue {
    fn from(text: &'static str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for SpanValue {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl From<u64> for SpanValue {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl Span {
    pub(super) const fn new(name: Cow<'static, str>, kind: SpanKind, trace_id: u128, span_id: u64) -> Self {
        Self {
            name,
            kind,
            trace_id,
            span_id,
            parent_id: None,
            start_unix_nanos: 0,
            end_unix_nanos: 0,
            attributes: Vec::new(),
            error: None,
        }
    }

    #[must_use]
    pub(super) fn under(self, parent_id: Option<u64>) -> Self {
        Self { parent_id, ..self }
    }

    /// Returns the attribute of this name.
    pub fn attribute(&self, name: &str) -> Option<&SpanValue> {
        let found = self.attributes.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| value)
    }
}
