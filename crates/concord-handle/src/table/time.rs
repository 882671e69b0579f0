//! The form of a point in time that indexes and queries can compare.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::concord::IndexValue;

/// A point in time in a row, stored as whole microseconds since 1970 in UTC.
///
/// Equal times are equal numbers, whatever their time zones are, and an earlier time is a smaller number. The forms that
/// serde gives the types of other libraries lack one or both of these properties.
///
/// ```
/// use std::time::{Duration, SystemTime};
/// use concord_kv::table::Time;
///
/// let start = SystemTime::UNIX_EPOCH + Duration::from_secs(2);
/// assert_eq!(Time::of(start).as_micros(), 2_000_000);
/// assert_eq!(SystemTime::from(Time::of(start)), start);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Time(i64);

impl Time {
    /// Converts a time of `std`, `chrono` or `time`, and rounds it down to a microsecond. For one of `jiff`, use
    /// `Time::from_micros(time.as_microsecond())`.
    pub fn of(time: impl Into<SystemTime>) -> Self {
        let micros = |micros: u128| i64::try_from(micros).unwrap_or(i64::MAX);
        Self(match time.into().duration_since(SystemTime::UNIX_EPOCH) {
            Ok(after) => micros(after.as_micros()),
            Err(before) => -micros(before.duration().as_nanos().div_ceil(1_000)),
        })
    }

    /// Creates a time from the microseconds since 1970.
    pub const fn from_micros(micros: i64) -> Self {
        Self(micros)
    }

    /// Returns the microseconds since 1970.
    pub const fn as_micros(self) -> i64 {
        self.0
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Self {
        Self::of(time)
    }
}

/// The libraries convert a `SystemTime` to their own types. A time that the system cannot represent becomes the start of
/// 1970: on Windows, one before 1601 or after 30827.
impl From<Time> for SystemTime {
    fn from(Time(micros): Time) -> Self {
        let distance = Duration::from_micros(micros.unsigned_abs());
        let time = match micros {
            0.. => Self::UNIX_EPOCH.checked_add(distance),
            _ => Self::UNIX_EPOCH.checked_sub(distance),
        };
        time.unwrap_or(Self::UNIX_EPOCH)
    }
}

impl From<Time> for IndexValue {
    fn from(time: Time) -> Self {
        Self::of_time(time.0)
    }
}
