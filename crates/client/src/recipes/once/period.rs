//! Divides the calendar into periods.

use std::time::Duration;

use jiff::{SignedDuration, tz::TimeZone};
use quorate_types::Error;

use super::time::LocalTime;

/// Periods are counted from the first Monday of 1970, so that a week begins on a Monday.
const FIRST_MONDAY_SECONDS: i64 = 4 * 24 * 3600;

/// Periods up to this length follow UTC, so that they go on during the hour that repeats in autumn. Longer ones follow
/// local time, so that a job at a fixed time of day stays in its period when the clocks change.
const UTC_SECONDS_MAX: i64 = 3600;

/// The period that stands, with its multiples, for months of the calendar. It is what `1month` parses to.
pub const MONTH: Duration = Duration::from_secs(2_630_016);

/// The period that stands, with its multiples, for years of the calendar. It is what `1year` parses to.
pub const YEAR: Duration = Duration::from_secs(31_557_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period {
    seconds: u32,
}

impl Period {
    pub fn new(length: Duration) -> Result<Period, Error> {
        match u32::try_from(length.as_secs()) {
            Ok(seconds @ 1..) if length.subsec_nanos() == 0 => Ok(Period { seconds }),
            _ => Err(Error::Invalid(format!(
                "the period is {}: it must be a whole number of seconds, from 1s to 100 years",
                humantime::format_duration(length)
            ))),
        }
    }

    pub fn duration(self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    /// Whether the periods begin by local time.
    pub fn is_local(self) -> bool {
        i64::from(self.seconds) > UTC_SECONDS_MAX
    }

    /// The length in months, if it is a sum of years and months.
    fn months(self) -> Option<i64> {
        let length = i64::from(self.seconds);
        let year = YEAR.as_secs() as i64;
        let month = MONTH.as_secs() as i64;

        let years = (0..=length / year).find(|years| (length - years * year) % month == 0)?;
        Some(years * 12 + (length - years * year) / month)
    }

    /// The number of the period that contains `time`.
    pub fn number_of(self, time: LocalTime) -> i64 {
        if let Some(months) = self.months() {
            let date = time.offset.to_datetime(time.instant);
            let month = i64::from(date.year() - 1970) * 12 + i64::from(date.month() - 1);
            return month.div_euclid(months);
        }

        let length = i64::from(self.seconds);
        let offset = if self.is_local() { time.offset.seconds() } else { 0 };
        (time.instant.as_second() + i64::from(offset) - FIRST_MONDAY_SECONDS).div_euclid(length)
    }

    /// The time from `time` until its period ends, rounded up to seconds. It is searched for, because months and
    /// local days differ in length.
    pub fn rest_after(self, time: LocalTime, zone: &TimeZone) -> Duration {
        let mut inside = 0_i64;
        let mut outside = 2 * i64::from(self.seconds);

        while outside - inside > 1 {
            let middle = inside.midpoint(outside);
            let later = LocalTime::new(time.instant + SignedDuration::from_secs(middle), zone);
            if self.number_of(later) > self.number_of(time) {
                outside = middle;
            } else {
                inside = middle;
            }
        }
        Duration::from_secs(outside.unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn periods_between(period: &str, first: &str, second: &str) -> i64 {
        let period = Period::new(humantime::parse_duration(period).unwrap()).unwrap();
        period.number_of(second.parse().unwrap()) - period.number_of(first.parse().unwrap())
    }

    #[test]
    fn a_day_begins_at_local_midnight_and_a_week_on_monday() {
        assert_eq!(periods_between("1d", "2027-01-04T00:00:00+09:00", "2027-01-04T23:59:59-08:00"), 0);
        assert_eq!(periods_between("1d", "2027-01-04T23:59:59+01:00", "2027-01-05T00:00:00+01:00"), 1);
        assert_eq!(periods_between("7d", "2027-01-04T00:00:00Z", "2027-01-10T23:59:59Z"), 0);
        assert_eq!(periods_between("7d", "2027-01-03T23:59:59Z", "2027-01-04T00:00:00Z"), 1);
    }

    #[test]
    fn daylight_saving_time_neither_skips_nor_repeats_a_run() {
        // Both of these midnights in London are on the same day in UTC.
        assert_eq!(periods_between("1d", "2027-03-28T00:00:00+00:00", "2027-03-29T00:00:00+01:00"), 1);
        assert_eq!(periods_between("1d", "2027-10-31T02:30:00+02:00", "2027-10-31T02:30:00+01:00"), 0);
        assert_eq!(periods_between("1h", "2027-10-31T02:30:00+02:00", "2027-10-31T02:30:00+01:00"), 1);
    }

    #[test]
    fn a_local_day_is_as_long_as_the_zone_makes_it() {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let day = Period::new(Duration::from_hours(24)).unwrap();
        for (midnight, hours) in [("2027-03-28T00:00:00+01:00", 23), ("2027-10-31T00:00:00+02:00", 25)] {
            assert_eq!(day.rest_after(midnight.parse().unwrap(), &berlin), Duration::from_hours(hours));
        }
    }

    #[test]
    fn months_and_years_are_those_of_the_calendar() {
        for (period, first, second, between) in [
            ("1month", "2027-02-07", "2027-03-07", 1),
            ("1month", "2027-01-01", "2027-01-31", 0),
            ("3months", "2027-01-01", "2027-03-31", 0),
            ("3months", "2027-03-31", "2027-04-01", 1),
            ("1y 6months", "2027-01-01", "2028-06-30", 0),
            ("1year", "2028-01-01", "2028-12-31", 0),
            ("1year", "2028-12-31", "2029-01-01", 1),
        ] {
            let [first, second] = [first, second].map(|day| format!("{day}T00:30:00+09:00"));
            assert_eq!(periods_between(period, &first, &second), between, "{period} from {first}");
        }
    }

    #[test]
    fn a_period_is_a_whole_number_of_seconds() {
        for millis in [0, 500, 1500, u64::MAX] {
            assert!(Period::new(Duration::from_millis(millis)).is_err(), "{millis}");
        }
    }
}
