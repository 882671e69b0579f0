//! The field `expires_at` of a record. A write takes only a TTL, so the clock of this machine converts it.

use std::collections::BTreeMap;
use std::time::Duration;

use concord_http::json::PutRecord;
use jiff::Timestamp;
use serde_json::value::{RawValue, to_raw_value};

/// A smaller number would be a time before March 1973. It counts seconds, or means "never".
const MILLIS_MIN: i64 = 100_000_000_000;

/// The time at which a record expires.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline(Timestamp);

impl Deadline {
    /// Reads milliseconds since 1970, or a time with its offset.
    pub(super) fn parse(field: &RawValue) -> Result<Self, String> {
        let text = field.get().trim_matches('"');
        // A table with empty cells in this column adds `.0` to the others.
        let time = match text.strip_suffix(".0").unwrap_or(text).parse() {
            Ok(millis @ MILLIS_MIN..) => Timestamp::from_millisecond(millis).ok(),
            Ok(_) => None,
            Err(_) => text.parse().ok(),
        };
        time.map(Self).ok_or_else(|| {
            format!(
                "`expires_at` must be milliseconds (not seconds) since 1970, a time such as 2030-01-31T12:00:00Z, or \
                 null, not {text:.40}"
            )
        })
    }

    /// Returns milliseconds since 1970.
    pub(super) fn millis(self) -> u64 {
        u64::try_from(self.0.as_millisecond()).unwrap_or_default()
    }

    pub(super) fn has_passed(self) -> bool {
        self.0 <= Timestamp::now()
    }

    /// Gives an item of a bulk put the TTL that ends at this deadline, unless it has a shorter one.
    pub(super) fn limit(self, record: &mut String) {
        let left = self.0.duration_since(Timestamp::now());
        let left = Duration::try_from(left)
            .unwrap_or_default()
            .max(Duration::from_millis(1));
        // An invalid record stays as it is, and gets its error from the node.
        let is_longer = PutRecord::parse(record).is_ok_and(|parsed| parsed.ttl.is_none_or(|ttl| ttl > left));
        if is_longer && let Ok(limited) = with_ttl(record, left) {
            *record = limited;
        }
    }
}

/// The other fields keep their text.
fn with_ttl(record: &str, ttl: Duration) -> serde_json::Result<String> {
    let ttl = to_raw_value(&format!("{}ms", ttl.as_millis()))?;
    let mut fields: BTreeMap<&str, &RawValue> = serde_json::from_str(record)?;
    fields.insert("ttl", &ttl);
    serde_json::to_string(&fields)
}
