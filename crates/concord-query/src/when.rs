//! Parses a point in the past: `10m`, `10m ago`, or a timestamp such as `2026-11-22T05:49:09Z`.
//!
//! Text with more than one meaning is rejected, because an undo acts on it.

use std::str::FromStr;
use std::time::{Duration, SystemTime};

use concord_core::calendar::{Moment, text_ms};
use concord_core::error::Error;
use concord_core::ids::{Millis, Timestamp};

use crate::duration;

/// A timestamp may be this far ahead of the cluster's clock, because the caller has another clock.
const AHEAD_MAX: Millis = Millis::new(5_000);

/// A point in the past. A [`Duration`], a [`SystemTime`] and a [`Timestamp`] convert to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// This long before now, by the cluster's clock.
    Ago(Duration),
    /// At this time, including what was written in its millisecond.
    At(Timestamp),
}

impl When {
    /// Returns the time, if it is `now` at present.
    ///
    /// # Errors
    ///
    /// `invalid_request` for a time in the future.
    pub fn resolve(self, now: Timestamp) -> Result<Timestamp, Error> {
        match self {
            Self::Ago(length) => Ok(Timestamp::new(now.get().saturating_sub(millis(length)))),
            Self::At(time) if time <= now.plus(AHEAD_MAX) => Ok(time),
            Self::At(time) => Err(Error::invalid_request(format!(
                "{} is in the future: it is {} now",
                text_ms(time),
                text_ms(now)
            ))),
        }
    }
}

fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

impl FromStr for When {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let length = text.strip_suffix(" ago").unwrap_or(text);
        let parses = |ending: &str| Moment::parse(&format!("{text}{ending}")).is_some();
        let problem = if !length.is_empty() && length.bytes().all(|byte| byte.is_ascii_digit()) {
            "is ambiguous: it has no unit, and could be a revision"
        } else if let Some(length) = duration::parse(length) {
            return Ok(Self::Ago(length));
        } else if parses("T00:00:00Z") {
            "is ambiguous: it has no time of day and no time zone"
        } else if let Some(moment) = Moment::parse(text) {
            return Ok(Self::At(Timestamp::new(moment.first / 1_000)));
        } else if parses("Z") || parses(":00Z") {
            "is ambiguous: it has no time zone"
        } else {
            "is not a time"
        };
        Err(Error::invalid_request(format!(
            "`{text:.40}` {problem}; write 10m for ten minutes ago, or a timestamp such as \
             2026-11-22T05:49:09Z or 2026-11-22T07:49:09+02:00"
        )))
    }
}

impl From<Duration> for When {
    fn from(length: Duration) -> Self {
        Self::Ago(length)
    }
}

impl From<Timestamp> for When {
    fn from(time: Timestamp) -> Self {
        Self::At(time)
    }
}

impl From<SystemTime> for When {
    fn from(time: SystemTime) -> Self {
        let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Self::At(Timestamp::new(millis(since)))
    }
}

concord_core::wire_enums! {
    When { 0 Ago(length), 1 At(time) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::new(1_795_326_549_123);

    fn resolved(text: &str) -> Result<String, String> {
        let time = text.parse::<When>().and_then(|when| when.resolve(NOW));
        time.map(text_ms).map_err(|error| error.to_string())
    }

    #[test]
    fn lengths_count_back_from_now_and_timestamps_keep_their_zone() {
        for (text, time) in [
            ("10m", "2026-11-22T05:39:09.123Z"),
            ("3d1h ago", "2026-11-19T04:49:09.123Z"),
            ("2026-11-22T07:40:00+02:00", "2026-11-22T05:40:00.000Z"),
            ("2026-11-22T05:49:09.123Z", "2026-11-22T05:49:09.123Z"),
        ] {
            assert_eq!(resolved(text).as_deref(), Ok(time));
        }
        assert!(
            resolved("2026-11-22T07:40:00Z")
                .unwrap_err()
                .contains("in the future")
        );
    }

    #[test]
    fn an_ambiguous_time_is_refused_with_an_example() {
        for (text, problem) in [
            ("114", "could be a revision"),
            ("10 ago", "no unit"),
            ("2026-11-22", "no time of day"),
            ("2026-11-22 05:49", "no time zone"),
            ("2026-11-22T05:49:09", "no time zone"),
            ("05:49", "is not a time"),
            ("", "is not a time"),
        ] {
            let message = resolved(text).unwrap_err();
            assert!(
                message.contains(problem) && message.contains("2026-11-22T05:49:09Z"),
                "{message}"
            );
        }
    }
}
