//! Reads the value of a constant from its source file, because most limits are private.

use std::time::Duration;

use super::quantity::Quantity;

/// Returns the value of the constant `name` in `source`, or what is wrong.
pub fn value(source: &str, name: &str) -> Result<Quantity, String> {
    let expression = expression(source, name).ok_or_else(|| format!("it has no constant {name}"))?;
    evaluate(expression).ok_or_else(|| format!("{} cannot evaluate `{expression}`: extend it", file!()))
}

fn expression<'a>(source: &'a str, name: &str) -> Option<&'a str> {
    let (_, declaration) = source.split_once(&format!("const {name}:"))?;
    Some(declaration.split_once('=')?.1.split_once(';')?.0.trim())
}

fn evaluate(expression: &str) -> Option<Quantity> {
    let number = || integer(expression).map(|number| Quantity::Number(number as f64));
    number().or_else(|| time(expression)).or_else(|| first_field(expression))
}

/// Evaluates literals, products and shifts.
fn integer(expression: &str) -> Option<u64> {
    match expression.split_once("<<") {
        Some((number, bits)) => Some(integer(number)? << integer(bits)?),
        None => {
            expression.split('*').map(|factor| factor.trim().replace('_', "").parse::<u64>().ok()).product()
        }
    }
}

fn time(expression: &str) -> Option<Quantity> {
    let (unit, count) = expression.strip_prefix("Duration::from_")?.strip_suffix(')')?.split_once('(')?;
    let units = [("millis", 1), ("secs", 1000), ("mins", 60_000), ("hours", 3_600_000)];
    let (_, millis) = units.into_iter().find(|(name, _)| *name == unit)?;
    Some(Quantity::Time(Duration::from_millis(integer(count)? * millis)))
}

/// Evaluates the first field of a struct that is a number or a time.
fn first_field(expression: &str) -> Option<Quantity> {
    let fields = expression.split_once('{')?.1.strip_suffix('}')?;
    fields.split(',').find_map(|field| evaluate(field.split_once(": ")?.1.trim()))
}

#[test_tag::tag(slow)]
#[test]
fn simple_expressions_are_evaluated() {
    let source = "const KEYS_MAX: u64 = 10_000;\npub const BYTES: usize =\n    3 * 2 << 10;\n\
                  const DAY: Duration = Duration::from_secs(24 * 3600);\n\
                  const PAIR: Pair = Pair { name: Name::Key, bytes: 4 << 20 };\nconst SUM: u8 = 1 + A;";
    for (name, expected) in [("KEYS_MAX", "10,000"), ("BYTES", "6 KiB"), ("DAY", "24 h"), ("PAIR", "4 MiB")] {
        assert_eq!(value(source, name), Ok(Quantity::parse(expected)), "{name}");
    }
    assert_eq!(value(source, "MAX"), Err("it has no constant MAX".to_owned()));
    assert!(value(source, "SUM").is_err_and(|why| why.contains("cannot evaluate `1 + A`")));
}
