//! Parses a point in the past: `now`, `10m`, `10m ago`, or a timestamp such as `2026-11-22T05:49:09Z`.
//!
//! All interfaces read times here. Text with more than one meaning is rejected, because an undo acts on it.

mod stamp;
mod zone;

use std::str::FromStr;
use std::time::{Duration, SystemTime};

use concord_core::calendar::{Moment, text_ms};
use concord_core::error::Error;
use concord_core::ids::{Millis, Timestamp};

use self::stamp::{is_number, split};
use crate::duration;

/// The length of a time in milliseconds, from 2001 to 2286. Revisions are shorter, or longer after a restore.
const MILLIS_DIGITS: usize = 13;
/// The length of a time in seconds, in the same years.
const SECONDS_DIGITS: usize = 10;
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
        match ago(text) {
            Some(length) => Ok(Self::Ago(length)),
            None => Ok(Self::At(Timestamp::new(moment(text)?.first / 1_000))),
        }
    }
}

/// Parses a bound of a search, if it is `now` at present. It can be all that a [`When`] can be, and also a day in UTC
/// or a number of milliseconds since 1970, unless that number looks like seconds.
///
/// # Errors
///
/// `invalid_request`, with the reason and an example.
pub fn period(text: &str, now: SystemTime) -> Result<Moment, Error> {
    if let Some(length) = ago(text) {
        let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let first = millis(now.saturating_sub(length)).saturating_mul(1_000);
        return Ok(Moment {
            first,
            last: first.saturating_add(999),
        });
    }
    if text.len() == SECONDS_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(Error::invalid_request(format!(
            "`{text}` looks like seconds since 1970, but a number means milliseconds: write @{text} or {text}000"
        )));
    }
    Moment::parse(text).map_or_else(|| moment(text), Ok)
}

/// Parses a length with units, such as `1h30m`, `10min` or `2 days 3 hours ago`.
fn ago(text: &str) -> Option<Duration> {
    let text = text.trim();
    if text == "now" {
        return Some(Duration::ZERO);
    }
    let (mut rest, mut short) = (text.strip_suffix(" ago").unwrap_or(text), String::new());
    while !rest.is_empty() {
        let (number, tail) = split(rest, |c| c.is_ascii_digit());
        let (unit, tail) = split(tail.trim_start(), |c| c.is_ascii_alphabetic());
        short += Some(number).filter(|number| !number.is_empty())?;
        short += match unit {
            "w" | "week" | "weeks" => "w",
            "d" | "day" | "days" => "d",
            "h" | "hr" | "hrs" | "hour" | "hours" => "h",
            "m" | "min" | "mins" | "minute" | "minutes" => "m",
            "s" | "sec" | "secs" | "second" | "seconds" => "s",
            "ms" => "ms",
            _ => return None,
        };
        rest = tail.trim_start();
    }
    duration::parse(&short)
}

/// Parses a time that does not depend on the present.
fn moment(text: &str) -> Result<Moment, Error> {
    let text = text.trim();
    let found = if let Some(moment) = since_1970(text) {
        Ok(moment)
    } else if is_number(text.strip_suffix(" ago").unwrap_or(text)) {
        Err(
            "is ambiguous: it has no unit, and could be a revision (seconds since 1970 begin with @)"
                .to_owned(),
        )
    } else {
        stamp::parse(text)
    };
    found.map_err(|problem| {
        Error::invalid_request(format!(
            "`{text:.60}` {problem}; write 10m for ten minutes ago, or a timestamp such as \
             2026-11-22T05:49:09Z or 2026-11-22T07:49:09+02:00"
        ))
    })
}

/// Parses `@SECONDS` with an optional fraction, or the milliseconds that JSON answers have.
fn since_1970(text: &str) -> Option<Moment> {
    let (digits, fraction) = split(text.strip_prefix('@').unwrap_or(text), |c| c.is_ascii_digit());
    if digits.len() == MILLIS_DIGITS && fraction.is_empty() {
        return Moment::parse(digits);
    }
    let seconds: u32 = digits.parse().ok().filter(|_| text.starts_with('@'))?;
    let whole = text_ms(Timestamp::new(u64::from(seconds) * 1_000));
    Moment::parse(&format!("{}{fraction}Z", whole.strip_suffix(".000Z")?))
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
            ("now", "2026-11-22T05:49:09.123Z"),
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
    fn the_times_of_concord_of_logs_and_of_date_are_read() {
        for text in [
            "2026-11-22T06:40:00.000+0100",
            "2026-11-22T06:40:00 01:00",
            "2026-11-22T06:40+01:00",
            "2026-11-22T06:40:00,000000001+01:00",
            "2026-11-22 05:40:00 UTC",
            "2026-11-22 00:40:00 -05:00",
            "2026-11-22 06:40:00.0+01",
            "2026-11-22 13:40:00.0001 +0800 CST m=+0.25",
            "2026/11/22 05:40:00z",
            "20261122T054000Z",
            "Sun Nov 22 05:40:00 UTC 2026",
            "Sun Nov 22 02:40:00 -03 2026",
            "Sun Nov 22 12:40:00 AM EST 2026",
            "Sun 22 Nov 2026 02:40:00 PM JST",
            "Sun, 22 Nov 2026 11:10:00 +0530",
            "Sun 2026-11-22 06:40:00 CET",
            "Sun Nov 22 2026 06:40:00 GMT+0100 (Central European Standard Time)",
            "[22/Nov/2026:05:40:00 +0000]",
            "@1795326000",
            "@1795326000.0004",
            "1795326000000",
            "9 minutes 9 seconds 123 ms ago",
            "9min9s123ms",
        ] {
            assert_eq!(
                resolved(text).as_deref(),
                Ok("2026-11-22T05:40:00.000Z"),
                "{text}"
            );
            let now = SystemTime::UNIX_EPOCH + Duration::from_millis(NOW.get());
            assert_eq!(
                period(text, now).unwrap().first / 1_000,
                1_795_326_000_000,
                "{text}"
            );
        }
    }

    #[test]
    fn a_bound_that_looks_like_seconds_is_refused() {
        let bound = |text| period(text, SystemTime::UNIX_EPOCH).map(|moment| moment.first);
        assert!(
            bound("1795326000")
                .unwrap_err()
                .to_string()
                .contains("@1795326000")
        );
        assert_eq!(bound("0").unwrap(), 0);
        assert_eq!(bound("1795326000000").unwrap(), bound("@1795326000").unwrap());
    }

    #[test]
    fn an_ambiguous_time_is_refused_with_an_example() {
        for (text, problem) in [
            ("114", "could be a revision"),
            ("10 ago", "no unit"),
            ("2026-11-22", "no time of day"),
            ("2026-11-22 05:49", "no time zone"),
            ("2026-11-22T05:49:09", "no time zone"),
            ("1795326549", "begin with @"),
            ("Sun Nov 22 05:49:09 CST 2026", "+08:00 for China"),
            ("2026-11-22 05:49:09 IST", "+05:30 for India"),
            ("2026-11-22 05:49:09 XYZ", "unknown time zone"),
            ("2026-11-22 05:49 UTC+1", "is not a time"),
            ("2026-11-22 05:49 06:00", "is not a time"),
            ("2026-11-22 13:49 PM UTC", "is not a time"),
            ("2026-02-30 05:49 UTC", "is not a time"),
            ("03/04/2026 05:49 UTC", "is not a time"),
            ("Nov 22 05:49:09 UTC", "is not a time"),
            ("1M", "is not a time"),
            ("1m s", "is not a time"),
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
