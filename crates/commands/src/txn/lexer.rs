//! Splits a transaction into words, quoted strings and symbols.
//!
//! A word is a run of characters other than white space, quotes and ``( ) = ! < > ; #``. Any other
//! text must be quoted. Escapes inside quotes are `\n`, `\t`, `\r`, `\\`, `\"` and `\xNN` (one
//! byte). `#` starts a comment that runs to the end of the line. It must not touch a word.

use super::ParseError;

const LINE_ENDS: [char; 2] = ['\n', '\r'];

/// The kinds of tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Unquoted text: a keyword, a number, a key or a value.
    Word(String),
    /// Quoted text, which is never a keyword.
    Quoted(Vec<u8>),
    /// `( ) = != < >`
    Symbol(&'static str),
    /// The end of a statement: a line break or `;`.
    End,
}

/// A token and the offset of its first byte.
pub(super) struct Token {
    pub kind: Kind,
    pub start: usize,
}

/// Returns the tokens of `text`. The last one is always an `End`.
pub(super) fn tokens(text: &str) -> Result<Vec<Token>, ParseError> {
    let mut tokens = Vec::new();
    let mut rest = skip_blanks(text);
    while let Some(first) = rest.chars().next() {
        let start = text.len() - rest.len();
        let error = |at, why: &str| ParseError::new(text, start + at, why);
        let (kind, length) = match first {
            '\n' | '\r' | ';' => (Kind::End, 1),
            '"' => quoted(rest).map_err(|(at, why)| error(at, why))?,
            '(' | ')' | '=' | '!' | '<' | '>' => {
                let symbol = symbol(rest).map_err(|why| error(0, &why))?;
                (Kind::Symbol(symbol), symbol.len())
            }
            _ => {
                let ends = |c: char| c.is_whitespace() || "\"()=!<>;#".contains(c);
                let length = rest.find(ends).unwrap_or(rest.len());
                (Kind::Word(rest[..length].to_owned()), length)
            }
        };
        if matches!(kind, Kind::Word(_) | Kind::Quoted(_)) && rest[length..].starts_with('#') {
            return Err(error(length, "quote text that contains #, or put a space before a comment"));
        }
        tokens.push(Token { kind, start });
        rest = skip_blanks(&rest[length..]);
    }
    tokens.push(Token { kind: Kind::End, start: text.len() });
    Ok(tokens)
}

/// Skips leading white space and any comment, but stops at a line break.
fn skip_blanks(text: &str) -> &str {
    // A byte order mark follows a line break if files were concatenated.
    let text =
        text.trim_start_matches(|c: char| !LINE_ENDS.contains(&c) && (c.is_whitespace() || c == '\u{feff}'));
    if text.starts_with('#') { &text[text.find(LINE_ENDS).unwrap_or(text.len())..] } else { text }
}

/// Returns the first word that is enclosed in single or typographic quotes, which do not quote.
pub(super) fn wrongly_quoted(text: &str) -> Option<String> {
    const QUOTES: [char; 6] = ['\'', '\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}', '\u{201e}'];
    tokens(text).ok()?.into_iter().find_map(|token| match token.kind {
        Kind::Word(word) if word.starts_with(QUOTES) && word.ends_with(QUOTES) => Some(word),
        _ => None,
    })
}

fn symbol(text: &str) -> Result<&'static str, String> {
    if text.starts_with("<=") || text.starts_with(">=") {
        return Err(format!("unsupported operator {}: use =, !=, < or >", &text[..2]));
    }
    let symbol = ["(", ")", "=", "!=", "<", ">"].into_iter().find(|symbol| text.starts_with(symbol));
    symbol.ok_or_else(|| "expected != here".to_owned())
}

/// Parses a quoted string. Returns the token and its length in `text`, or an error and its offset.
fn quoted(text: &str) -> Result<(Kind, usize), (usize, &'static str)> {
    let mut bytes = Vec::new();
    let mut chars = text.char_indices().skip(1);
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Ok((Kind::Quoted(bytes), at + 1)),
            '\\' => {
                let byte = escaped(chars.by_ref().map(|(_, c)| c));
                bytes.push(byte.ok_or((at, "unknown escape: use \\n, \\t, \\r, \\\\, \\\" or \\xNN"))?);
            }
            c => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Err((0, "unterminated quote"))
}

/// Parses an escape after its backslash.
fn escaped(mut chars: impl Iterator<Item = char>) -> Option<u8> {
    match chars.next()? {
        'n' => Some(b'\n'),
        't' => Some(b'\t'),
        'r' => Some(b'\r'),
        c @ ('\\' | '"') => u8::try_from(c).ok(),
        'x' => {
            let (high, low) = (chars.next()?.to_digit(16)?, chars.next()?.to_digit(16)?);
            u8::try_from(high * 16 + low).ok()
        }
        _ => None,
    }
}
