//! Cron expressions with the meaning that they have in crontab. `croner` and `jiff` calculate the ticks.

use concord_core::ids::Timestamp;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::rule::Tick;
use crate::limits::SCHEDULE_TEXT_BYTES_MAX;

/// The last value of each field but the day of the week, from the month back to the second.
const LAST_VALUES: [u8; 5] = [12, 31, 23, 59, 59];

/// Returns a new expression as it is stored. The form must not change, because `ensure` compares it with a stored one.
pub(super) fn accepted(expression: &str) -> Result<String, String> {
    let mut fields: Vec<String> = expression.split_whitespace().map(str::to_owned).collect();
    let (5 | 6, Some((weekdays, others))) = (fields.len(), fields.split_last_mut()) else {
        return Ok(expression.to_owned());
    };
    // These forms come from Quartz, which counts the days of the week from Sunday as 1.
    let is_ambiguous = |item: &str| {
        let day = item.split(['L', 'l', '#']).next().unwrap_or_default();
        day.len() < item.len() && day.contains(|letter: char| letter.is_ascii_digit())
    };
    if weekdays.split(',').any(is_ambiguous) {
        return Err(format!(
            "ambiguous cron expression {expression:?}: with `L` or `#`, name the day of the week, as in `FRIL` or `FRI#2`"
        ));
    }
    let mut is_changed = false;
    for (field, last) in others.iter_mut().rev().zip(LAST_VALUES) {
        let ranged = field.split(',').map(|item| match item.split_once('/') {
            Some((first, step)) if !first.is_empty() && !first.contains(['*', '?', '-']) => {
                is_changed = true;
                format!("{first}-{last}/{step}")
            }
            Some(_) | None => item.to_owned(),
        });
        *field = Vec::from_iter(ranged).join(",");
    }
    Ok(if is_changed {
        fields.join(" ")
    } else {
        expression.to_owned()
    })
}

/// Returns the first tick after a time.
pub(super) fn after(expression: &str, zone: &str, time: Timestamp) -> Result<Tick, String> {
    if expression.len().max(zone.len()) > SCHEDULE_TEXT_BYTES_MAX {
        return Err(format!(
            "a cron expression or a time zone has at most {SCHEDULE_TEXT_BYTES_MAX} bytes"
        ));
    }
    let zone = zone_in(jiff::tz::db(), zone);
    let zone = zone.ok_or("unknown time zone: give a name such as `Europe/Berlin` or `UTC`")?;
    let fields: Vec<&str> = expression.split_whitespace().collect();
    // In crontab, a day must match both day fields if one of them begins with `*`, and otherwise either.
    let (is_fixed, needs_both) = match fields.as_slice() {
        [times @ .., days, _, weekdays] => (
            !times.iter().any(|field| field.contains(['*', '/'])),
            days.starts_with('*') || weekdays.starts_with('*'),
        ),
        _ => (!expression.trim().eq_ignore_ascii_case("@hourly"), false),
    };
    let parser = CronParser::builder()
        .year(Year::Disallowed)
        .dom_and_dow(needs_both)
        .fixed_time_rule(FixedTimeRule::NoWildcard);
    let cron = parser
        .build()
        .parse(expression)
        .map_err(|error| format!("invalid cron expression {expression:?}: {error}"))?;
    let start = jiff::Timestamp::from_second((time.get() / 1_000).cast_signed())
        .map_err(|error| error.to_string())?;
    let next = cron.find_next_occurrence(&start.to_zoned_datetime(zone), false);
    let next = next.map_err(|_| format!("the cron expression {expression:?} matches no date"))?;
    let at = next.timestamp().as_millisecond().cast_unsigned();
    let local = at.saturating_add_signed(i64::from(next.offset().seconds()) * 1_000);
    Ok(Tick {
        at: Timestamp::new(at),
        local: is_fixed.then_some(Timestamp::new(local)),
    })
}

/// Returns a zone of the system, or else of the copy in the program. Some systems omit old names.
fn zone_in(system: &TimeZoneDatabase, name: &str) -> Option<TimeZone> {
    let zone = system
        .get(name)
        .or_else(|_| TimeZoneDatabase::bundled().get(name));
    zone.ok().filter(|zone| !zone.is_unknown())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_that_the_system_lacks_comes_from_the_copy() {
        let zone = zone_in(&TimeZoneDatabase::none(), "Asia/Calcutta").unwrap();
        assert_eq!(zone.to_offset(jiff::Timestamp::UNIX_EPOCH).seconds(), 19_800);
    }
}
