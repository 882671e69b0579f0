//! Tells whether a record has a time as text in a field of an index. `view/index/texts.rs` finds such records by their entries.

use super::extract::{Detail, STRING, is_cut};
use super::{Extractor, IndexDefinition};
use crate::expr::{Scope, TextTime, is_time_text, keeps_text};
use crate::ids::Timestamp;
use crate::record::Record;

impl IndexDefinition {
    /// Returns the fields that a lookup compares with a time, with their numbers. `times` has one bit for each field, from
    /// the lowest.
    #[doc(hidden)]
    pub fn time_fields(&self, times: u32) -> impl Iterator<Item = (usize, &Extractor)> {
        let fields = self.extractors().enumerate();
        fields.filter(move |(number, _)| (times >> *number) & 1 == 1)
    }

    /// Returns the first of [these fields](Self::time_fields) in which a record has a time as text.
    #[doc(hidden)]
    #[must_use]
    pub fn text_time(&self, times: u32, record: &Record) -> Option<TextTime> {
        let scope = Scope::of_record(record, Timestamp::new(0));
        let mut fields = self.time_fields(times);
        let (_, field) = fields.find(|(_, field)| field.has_time_text(&scope))?;
        Some(TextTime::of_extractor(field, record.key.clone()))
    }
}

impl Extractor {
    /// Returns whether a record has an entry for a text in the fields that this extractor returns.
    pub(crate) fn keeps_text(&self) -> bool {
        match self {
            Self::Path(_) | Self::JsonPath(_) => true,
            Self::Expression(expression) => keeps_text(expression.root()),
        }
    }

    /// Returns whether one of the whole values of a record is a time in text. The encoding of a text adds no digit.
    pub(crate) fn has_time_text(&self, scope: &Scope<'_>) -> bool {
        let is_whole_time = |cut: &[u8]| {
            let whole = self.find_exactly(scope, false, Detail::WholeOf(cut)).values;
            whole.iter().any(|text| is_time_text(text))
        };
        let values = self.find_exactly(scope, false, Detail::Entries).values;
        let mut texts = values.iter().filter(|value| value.first() == Some(&STRING));
        texts.any(|text| is_time_text(text) || is_cut(text) && is_whole_time(text))
    }
}
