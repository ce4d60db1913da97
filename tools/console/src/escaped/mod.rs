//! Bytes as text that a person can read and type, and that stands for exactly one sequence of bytes.
//!
//! Visible characters stand for themselves. The escapes are `\\`, `\n`, `\r`, `\t`, `\xff` for one byte, and
//! `\u{202e}` for a character that is invisible or changes the direction of the text. A space at either end is
//! written as `\x20`.

use std::{
    fmt::{self, Write},
    str::FromStr,
};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// A key, value or name that is written and read in the escaped form, in JSON too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Escaped(pub Bytes);

impl fmt::Display for Escaped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut start = 0;
        for chunk in self.0.utf8_chunks() {
            for (index, character) in chunk.valid().char_indices() {
                let is_at_end = start + index == 0 || start + index + 1 == self.0.len();
                write_character(f, character, is_at_end)?;
            }
            chunk.invalid().iter().try_for_each(|byte| write!(f, "\\x{byte:02x}"))?;
            start += chunk.valid().len() + chunk.invalid().len();
        }
        Ok(())
    }
}

fn write_character(f: &mut fmt::Formatter<'_>, character: char, is_at_end: bool) -> fmt::Result {
    match character {
        '\\' | '\n' | '\r' | '\t' => write!(f, "{}", character.escape_default()),
        ' ' if is_at_end => f.write_str("\\x20"),
        ' '..='~' => f.write_char(character),
        '\0'..='\x7f' => write!(f, "\\x{:02x}", u32::from(character)),
        _ if is_visible(character) => f.write_char(character),
        _ => write!(f, "{}", character.escape_unicode()),
    }
}

fn is_visible(character: char) -> bool {
    // Unicode counts fillers and variation selectors as letters and marks, although they draw nothing.
    let is_blank = matches!(character,
        '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}' | '\u{2800}'
        | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{ffa0}' | '\u{e0100}'..='\u{e01ef}');
    let group = character.general_category_group();
    !is_blank && !matches!(group, GeneralCategoryGroup::Separator | GeneralCategoryGroup::Other)
}

impl FromStr for Escaped {
    type Err = String;

    fn from_str(mut text: &str) -> Result<Escaped, String> {
        let mut bytes = Vec::with_capacity(text.len());
        while let Some((plain, escape)) = text.split_once('\\') {
            bytes.extend(plain.as_bytes());
            text = read_escape(escape, &mut bytes).ok_or_else(|| {
                let start: String = escape.chars().take(3).collect();
                format!(r"\{start} is not an escape: write \\ for a backslash, or use \n, \r, \t, \xff or \u{{202e}}")
            })?;
        }
        bytes.extend(text.as_bytes());
        Ok(Escaped(bytes.into()))
    }
}

/// Reads what follows a backslash into `bytes`, and returns the rest of the text.
fn read_escape<'a>(text: &'a str, bytes: &mut Vec<u8>) -> Option<&'a str> {
    let (kind, rest) = text.split_at_checked(1)?;
    let (byte, rest) = match kind {
        "\\" => (b'\\', rest),
        "n" => (b'\n', rest),
        "r" => (b'\r', rest),
        "t" => (b'\t', rest),
        "x" => (u8::try_from(hexadecimal(rest.get(..2)?)?).ok()?, &rest[2..]),
        "u" => {
            let (digits, rest) = rest.strip_prefix('{')?.split_once('}')?;
            bytes.extend(char::from_u32(hexadecimal(digits)?)?.encode_utf8(&mut [0; 4]).as_bytes());
            return Some(rest);
        }
        _ => return None,
    };
    bytes.push(byte);
    Some(rest)
}

fn hexadecimal(digits: &str) -> Option<u32> {
    u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
}

impl Serialize for Escaped {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for Escaped {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Escaped, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests;
