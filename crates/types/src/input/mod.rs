//! Input as people type and save it: addresses, durations, levels and text files.
//!
//! Every option, variable, configuration key and call reads these through this module, so a form that works
//! in one place works in all. Errors name the cause and the remedy, and can be shown as they are.

mod address;
pub mod duration;
pub mod duration_field;
pub mod level;
pub mod text;

pub use self::address::Address;

/// Removes the white space and the quotes around a value. Some programs pass on the quotes of a line in an
/// environment file, and the CR at its end.
pub fn unquote(text: &str) -> &str {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote).filter(|rest| !rest.contains(quote));
    inside('"').or_else(|| inside('\'')).map_or(text, str::trim)
}

#[cfg(test)]
mod tests;
