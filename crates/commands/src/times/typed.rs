//! Reads the value of `--time`.

use std::time::Duration;

use jiff::{
    Timestamp,
    civil::{Date, DateTime, Time},
    tz::{AmbiguousOffset, Offset, TimeZone},
};
use quorate_client::zone::local_zone;
use quorate_types::input::unquote;

use crate::args::parsers::duration;

const FORMS: &str = "write a time such as \"10m ago\", \"14:05 UTC\", 2026-05-31T14:05:00Z, @1780236300, \
                     \"2026-05-31 16:05+02:00\" or \"2026-05-31 16:05 Europe/Berlin\"";

/// The host's zone, or why it cannot be loaded. That is an error only for a time that needs the zone.
type HostZone = Result<TimeZone, String>;

/// A time as it was typed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TypedTime {
    /// Milliseconds since the Unix epoch.
    At(u64),
    /// This long before the present.
    Ago(Duration),
    /// The text has several meanings, or none in its zone. This holds the cause and the remedy, which the command
    /// reports with the times that it can offer.
    Ambiguous(String),
}

impl TypedTime {
    /// Parses a time.
    ///
    /// # Errors
    /// Fails with the cause, and the forms that are understood.
    pub fn parse(text: &str) -> Result<TypedTime, String> {
        TypedTime::parse_at(unquote(text), Timestamp::now(), &local_zone())
    }

    /// Parses a time that was typed at `now`, on a host in the zone `local`.
    pub(super) fn parse_at(text: &str, now: Timestamp, local: &HostZone) -> Result<TypedTime, String> {
        let lower = text.to_ascii_lowercase();
        if lower == "now" {
            return Ok(TypedTime::Ago(Duration::ZERO));
        }
        if lower.ends_with("ago") {
            return duration(&text[..text.len() - "ago".len()]).map(TypedTime::Ago);
        }
        if let Some(seconds) = text.strip_prefix('@').and_then(|digits| digits.parse().ok()) {
            return Timestamp::from_second(seconds).map(at).map_err(|_| FORMS.to_owned());
        }

        let Some(typed) = WallTime::split(text) else {
            let is_duration = text.ends_with(char::is_alphabetic) && duration(text).is_ok();
            return Err(if is_duration { format!("write \"{text} ago\"") } else { FORMS.to_owned() });
        };
        typed.resolve(now, local)
    }
}

/// The parts of a time as a clock on the wall shows it.
struct WallTime<'a> {
    day: Day,
    clock: Option<Time>,
    zone: &'a str,
}

#[derive(Clone, Copy)]
enum Day {
    Date(Date),
    Today,
    Yesterday,
}

impl<'a> WallTime<'a> {
    fn split(text: &'a str) -> Option<WallTime<'a>> {
        let date = text.split_at_checked("2026-05-31".len()).and_then(|(date, rest)| {
            let rest = rest.strip_prefix(['T', 't', ' ']).or(rest.is_empty().then_some(rest))?;
            Some((Day::Date(Date::strptime("%Y-%m-%d", date).ok()?), rest))
        });
        let word = || {
            let yesterday = after(text, "yesterday").map(|rest| (Day::Yesterday, rest));
            yesterday.or_else(|| after(text, "today").map(|rest| (Day::Today, rest)))
        };
        let (day, rest) = date.or_else(word).unwrap_or((Day::Today, text));

        let rest = rest.trim_start();
        if rest.is_empty() && !text.is_empty() {
            return Some(WallTime { day, clock: None, zone: "" });
        }

        let is_clock = |c: char| c.is_ascii_digit() || matches!(c, ':' | '.' | ',');
        let (clock, zone) = rest.split_at(rest.find(|c| !is_clock(c)).unwrap_or(rest.len()));
        let padding = if clock.find(':')? == 1 { "0" } else { "" };
        Some(WallTime { day, clock: Some(format!("{padding}{clock}").parse().ok()?), zone: zone.trim() })
    }

    fn resolve(&self, now: Timestamp, local: &HostZone) -> Result<TypedTime, String> {
        let Some(clock) = self.clock else {
            return Ok(TypedTime::Ambiguous("a day has many moments: add the time of day".to_owned()));
        };
        let on_its_day = |zone: &TimeZone| {
            let today = zone.to_datetime(now).date();
            let date = match self.day {
                Day::Date(date) => date,
                Day::Today => today,
                Day::Yesterday => today.yesterday().unwrap_or(today),
            };
            date.to_datetime(clock)
        };

        if self.zone.is_empty() {
            let in_utc = instant(on_its_day(&TimeZone::UTC), Offset::UTC)?;
            let offset = local.clone()?.to_offset(in_utc);
            if offset == Offset::UTC {
                return Ok(at(in_utc));
            }

            let why = format!("the time has no zone, and this host's is {offset}: add \"UTC\" or \"local\"");
            return Ok(TypedTime::Ambiguous(why));
        }

        match zone_of(self.zone, local)? {
            Some(zone) => in_zone(on_its_day(&zone), &zone),
            None => {
                let local = local.clone()?;
                by_abbreviation(on_its_day(&local), self.zone, &local)
            }
        }
    }
}

/// Returns the zone that a text names, or `None` for an abbreviation such as `CST`.
fn zone_of(text: &str, local: &HostZone) -> Result<Option<TimeZone>, String> {
    // An offset may be followed by a name, as in `+0200 CEST` or `+02:00[Europe/Berlin]`. It is exact without it.
    let after_utc = ["UTC", "GMT", "Z"].into_iter().find_map(|name| after(text, name));
    let offset = after_utc.unwrap_or(text).trim_start();
    if offset.starts_with(['+', '-']) {
        let (offset, name) = offset.split_at(offset.find([' ', '[', 'Z']).unwrap_or(offset.len()));
        let offset = parse_offset(offset).filter(|_| !is_half_day(name.trim())).ok_or(FORMS)?;
        return Ok(Some(TimeZone::fixed(offset)));
    }

    let name = text.trim_start_matches('[').trim_end_matches(']');
    if after_utc == Some("") {
        Ok(Some(TimeZone::UTC))
    } else if name.eq_ignore_ascii_case("local") {
        local.clone().map(Some)
    } else if name.contains('/') {
        let unknown =
            |_| format!("this host does not know the zone {name}: write its offset, such as +02:00");
        TimeZone::get(name).map(Some).map_err(unknown)
    } else if name.split(' ').any(is_half_day) {
        Err("write the time of day with 24 hours, such as 14:05".to_owned())
    } else if name.chars().all(|c| c.is_ascii_alphabetic()) {
        Ok(None)
    } else {
        Err(FORMS.to_owned())
    }
}

fn is_half_day(word: &str) -> bool {
    word.eq_ignore_ascii_case("am") || word.eq_ignore_ascii_case("pm")
}

/// Parses `+2`, `+02`, `+0200` or `+02:00`.
fn parse_offset(text: &str) -> Option<Offset> {
    let (sign, digits) = text.split_at_checked(1)?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "00"),
    };

    let number =
        |digits: &str| digits.parse::<i32>().ok().filter(|_| digits.bytes().all(|b| b.is_ascii_digit()));
    let hours = number(hours).filter(|hours| *hours < 24)?;
    let minutes = number(minutes).filter(|number| *number < 60 && minutes.len() == 2)?;
    let seconds = hours * 3600 + minutes * 60;
    Offset::from_seconds(if sign == "-" { -seconds } else { seconds }).ok()
}

fn in_zone(wall: DateTime, zone: &TimeZone) -> Result<TypedTime, String> {
    let (what, before, after) = match zone.to_ambiguous_timestamp(wall).offset() {
        AmbiguousOffset::Unambiguous { offset } => return instant(wall, offset).map(at),
        AmbiguousOffset::Fold { before, after } => ("showed twice", before, after),
        AmbiguousOffset::Gap { before, after } => ("skipped", before, after),
    };

    let wall = wall.strftime("%F %T");
    Ok(TypedTime::Ambiguous(format!(
        "the clocks of that zone {what} {wall}: write {before} or {after} instead of the zone"
    )))
}

/// Reads a time with an abbreviation. Several zones share one, so it counts only if it is the host's at that time.
fn by_abbreviation(wall: DateTime, abbreviation: &str, local: &TimeZone) -> Result<TypedTime, String> {
    let offsets = match local.to_ambiguous_timestamp(wall).offset() {
        AmbiguousOffset::Unambiguous { offset } => [offset, offset],
        AmbiguousOffset::Fold { before, after } | AmbiguousOffset::Gap { before, after } => [before, after],
    };
    for offset in offsets {
        let time = instant(wall, offset)?;
        let actual = local.to_offset_info(time);
        if actual.offset() == offset && actual.abbreviation().eq_ignore_ascii_case(abbreviation) {
            return Ok(at(time));
        }
    }

    Ok(TypedTime::Ambiguous(format!(
        "{abbreviation} is not this host's zone at that time, and abbreviations are not unique: write an offset such \
         as +02:00, or a name such as Europe/Berlin"
    )))
}

/// Returns the text after a word, in any case.
fn after<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    text.split_at_checked(word.len())
        .filter(|(start, _)| start.eq_ignore_ascii_case(word))
        .map(|(_, rest)| rest)
}

fn instant(wall: DateTime, offset: Offset) -> Result<Timestamp, String> {
    offset.to_timestamp(wall).map_err(|_| FORMS.to_owned())
}

fn at(time: Timestamp) -> TypedTime {
    TypedTime::At(u64::try_from(time.as_millisecond()).unwrap_or(0))
}
