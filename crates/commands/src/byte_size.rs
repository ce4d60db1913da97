//! Parses sizes such as `67108864`, `64MiB`, `1.5GiB` and Kubernetes' `64Mi`. Only binary units are accepted,
//! because `MB` is ambiguous.

use quorate_types::input::unquote;

const UNITS: [(&str, u128); 4] = [("Ki", 1 << 10), ("Mi", 1 << 20), ("Gi", 1 << 30), ("Ti", 1 << 40)];

const EXPECTED: &str = "expected bytes, e.g. 67108864 or 64MiB (units: KiB, MiB, GiB, TiB)";

/// Parses a size in bytes.
///
/// # Errors
/// Fails if the text is not a size, or if the size does not fit into `T`.
pub fn parse<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let text = unquote(text);
    let (number, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let scale = scale(number, unit.trim())?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().map_err(|_| EXPECTED)?;
    let divisor = u32::try_from(fraction.len()).ok().and_then(|decimals| 10u128.checked_pow(decimals));
    // Without a unit, the point in `1.000` may separate thousands.
    let divisor = divisor.filter(|divisor| *divisor == 1 || scale > 1).ok_or(EXPECTED)?;
    let bytes =
        u64::try_from(u128::from(digits) * scale / divisor).ok().and_then(|bytes| T::try_from(bytes).ok());
    bytes.ok_or_else(|| format!("{text} is too large"))
}

fn scale(number: &str, unit: &str) -> Result<u128, String> {
    let prefix = unit.strip_suffix(['b', 'B']).unwrap_or(unit);
    let is_binary = |(name, _): &&(&str, u128)| name.eq_ignore_ascii_case(prefix);
    let is_decimal = |(name, _): &&(&str, u128)| name[..1].eq_ignore_ascii_case(prefix);
    match (UNITS.iter().find(is_binary), UNITS.iter().find(is_decimal)) {
        _ if prefix.is_empty() => Ok(1),
        (Some((_, scale)), _) => Ok(*scale),
        (_, Some((name, _))) => Err(format!(
            "{unit} can mean a power of 1000 or of 1024: write {number}{name}B, or a number of bytes"
        )),
        _ => Err(EXPECTED.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_size_may_have_a_binary_unit() {
        for (text, bytes) in [
            ("0", 0),
            ("9KiB", 9216),
            ("64 MiB", 64 << 20),
            ("2gib", 2 << 30),
            ("7b", 7),
            ("64Mi", 64 << 20),
            ("1.5GiB", 3 << 29),
        ] {
            assert_eq!(parse::<u64>(text), Ok(bytes), "{text}");
        }
        for text in
            ["", "MiB", "64MB", "1.000", "1.2.3KiB", "-1", "99999999999999999999", "18446744073709551615KiB"]
        {
            assert!(parse::<u64>(text).is_err(), "{text}");
        }
        assert!(parse::<u64>("64MB").is_err_and(|why| why.contains("64MiB")));
    }
}
