//! The times in the record of a run.

use std::{
    fmt,
    str::FromStr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use jiff::{
    Timestamp,
    fmt::temporal::Pieces,
    tz::{Offset, TimeZone},
};

/// An instant, with the offset from UTC that the runner's clock had then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LocalTime {
    pub instant: Timestamp,
    pub offset: Offset,
}

impl LocalTime {
    pub fn new(instant: Timestamp, zone: &TimeZone) -> LocalTime {
        LocalTime { instant, offset: zone.to_offset(instant) }
    }

    /// The time since `earlier`, or zero if that is later.
    pub fn since(self, earlier: LocalTime) -> Duration {
        self.instant.duration_since(earlier.instant).try_into().unwrap_or_default()
    }

    pub fn system_time(self) -> SystemTime {
        self.instant.try_into().unwrap_or(UNIX_EPOCH)
    }
}

/// Formats the time as it is stored: RFC 3339, with milliseconds.
impl fmt::Display for LocalTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.offset == Offset::UTC {
            write!(f, "{:.3}", self.instant)
        } else {
            write!(f, "{:.3}", self.instant.display_with_offset(self.offset))
        }
    }
}

impl FromStr for LocalTime {
    type Err = jiff::Error;

    fn from_str(text: &str) -> Result<LocalTime, jiff::Error> {
        // Parsing the instant fails unless the text has an offset.
        let offset = Pieces::parse(text)?.to_numeric_offset().unwrap_or(Offset::UTC);
        Ok(LocalTime { instant: text.parse()?, offset })
    }
}
