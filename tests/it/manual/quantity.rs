//! Values that compare equal however they are spelled: `1.5 MiB`, `1536KiB` and `1572864`.

use std::{fmt, time::Duration};

const UNITS: [(&str, u32); 5] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("bytes", 1), ("", 1)];

#[derive(Clone, Debug, PartialEq)]
pub enum Quantity {
    /// A count, a fraction, or a size in bytes.
    Number(f64),
    Time(Duration),
    Text(String),
}

impl Quantity {
    pub fn parse(text: &str) -> Quantity {
        let compact = text.replace(['`', ',', ' '], "");
        let number = |(unit, factor): (&str, u32)| {
            let number: f64 = compact.strip_suffix(unit)?.parse().ok()?;
            Some(Quantity::Number(number * f64::from(factor)))
        };
        let time = || humantime::parse_duration(&compact).ok().map(Quantity::Time);
        UNITS
            .into_iter()
            .find_map(number)
            .or_else(time)
            .unwrap_or_else(|| Quantity::Text(text.replace('`', "")))
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Quantity::Number(number) => write!(out, "{number}"),
            Quantity::Time(time) => write!(out, "{time:?}"),
            Quantity::Text(text) => write!(out, "{text:?}"),
        }
    }
}

#[test_tag::tag(slow)]
#[test]
fn spellings_of_one_value_are_equal() {
    for text in ["1.5 MiB", "`1536KiB`", "1,572,864 bytes", "1572864"] {
        assert_eq!(Quantity::parse(text), Quantity::Number(1_572_864.0), "{text}");
    }
    for text in ["`1m`", "60 s", "60,000 ms"] {
        assert_eq!(Quantity::parse(text), Quantity::Time(Duration::from_secs(60)), "{text}");
    }
    assert_eq!(Quantity::parse("no TLS"), Quantity::Text("no TLS".to_owned()));
}
