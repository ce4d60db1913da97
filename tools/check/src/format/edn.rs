//! A reader for EDN (extensible data notation).
//!
//! Existing EDN readers report positions only for syntax errors, and read from a string. This reader
//! keeps the position of each value, so that semantic errors can point to it. It also streams its
//! input, one top-level value (form) at a time. Numbers that are not 64-bit integers are kept as text.
//! Some Clojure syntax outside EDN is read as tagged values: namespaced maps (`#:a{…}`), regexes
//! (`#"…"`) and vars (`#'…`). Metadata is rejected.
//!
//! JSON differs little from EDN, and needs positions too, so the same reader handles it. The keys of its objects
//! become keywords.

use std::io::{self, BufRead};

use quorate_types::input::text::lookalike;

use super::{Malformed, ROW_BYTES_MAX, ReadError};

/// A value with its position.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub line: usize,
    pub column: usize,
    pub edn: Edn,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Edn {
    Nil,
    Bool(bool),
    Int(i64),
    /// Any other number, as written.
    Number(String),
    Text(String),
    /// The name, without its colon.
    Keyword(String),
    Symbol(String),
    Char(String),
    /// A vector, a list or a set.
    Seq(Vec<Node>),
    Map(Vec<(Node, Node)>),
    Tagged(String, Box<Node>),
}

impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        self.edn == other.edn
    }
}

impl Node {
    /// Creates an error at the position of this value.
    pub fn error(&self, what: impl Into<String>) -> Malformed {
        Malformed::new(self.line, self.column, what)
    }

    /// Looks up a keyword in a map. Returns `None` if it is missing, or if this node is not a map.
    pub fn get(&self, key: &str) -> Option<&Node> {
        let Edn::Map(pairs) = &self.edn else { return None };
        let is = |(name, _): &&(Node, Node)| matches!(&name.edn, Edn::Keyword(name) if name == key);
        pairs.iter().find(is).map(|(_, value)| value)
    }

    /// Creates another value at the position of this one.
    pub fn with(&self, edn: Edn) -> Node {
        Node { line: self.line, column: self.column, edn }
    }

    /// Returns the name of a keyword. JSON has it as a string, with or without the colon.
    pub fn word(&self) -> Option<&str> {
        match &self.edn {
            Edn::Keyword(name) | Edn::Text(name) => Some(name.strip_prefix(':').unwrap_or(name)),
            _ => None,
        }
    }

    /// Returns the name of a value that must be a keyword.
    pub fn name(&self) -> Result<&str, Malformed> {
        self.word().ok_or_else(|| self.error("expected a keyword"))
    }

    /// Returns the elements of a vector, a list or a set.
    pub fn seq(&self) -> Option<&[Node]> {
        match &self.edn {
            Edn::Seq(elements) => Some(elements),
            _ => None,
        }
    }
}

const DEPTH_MAX: usize = 64;

/// Reads EDN forms from a stream.
pub(super) struct Reader<R> {
    input: R,
    line: usize,
    column: usize,
    /// Size of the current form so far.
    bytes: usize,
    /// Whether the leading `#` of the next value has already been consumed.
    hash: bool,
    is_json: bool,
}

impl<R: BufRead> Reader<R> {
    pub fn new(input: R) -> Reader<R> {
        Reader { input, line: 1, column: 1, bytes: 0, hash: false, is_json: false }
    }

    pub fn json(input: R) -> Reader<R> {
        Reader { is_json: true, ..Reader::new(input) }
    }

    /// Reads a part of a file that begins at the position of `start`.
    pub fn at(input: R, start: &Node) -> Reader<R> {
        Reader { line: start.line, column: start.column, ..Reader::new(input) }
    }

    /// Returns the input that has not been read.
    pub fn rest(&self) -> &R {
        &self.input
    }

    /// Reads the next form; `None` at the end of the input.
    pub fn form(&mut self) -> Result<Option<Node>, ReadError> {
        self.bytes = 0;
        self.space(0)?;
        match self.peek()? {
            None => Ok(None),
            Some(_) => self.value(0).map(Some),
        }
    }

    /// Enters a vector or list, if that is the next form. Its elements are then read as forms,
    /// until [`Reader::close`] returns true.
    pub fn open(&mut self) -> Result<bool, ReadError> {
        self.space(0)?;
        let is_vector = matches!(self.peek()?, Some(b'[' | b'('));
        if is_vector {
            self.next()?;
        }
        Ok(is_vector)
    }

    /// Leaves the vector or list, if it ends here.
    pub fn close(&mut self) -> Result<bool, ReadError> {
        self.bytes = 0;
        self.space(0)?;
        let is_end = matches!(self.peek()?, Some(b']' | b')'));
        if is_end {
            self.next()?;
        }
        Ok(is_end)
    }

    pub fn error(&self, what: impl Into<String>) -> ReadError {
        Malformed::new(self.line, self.column, what).into()
    }

    fn peek(&mut self) -> io::Result<Option<u8>> {
        if self.hash { Ok(Some(b'#')) } else { Ok(self.input.fill_buf()?.first().copied()) }
    }

    fn next(&mut self) -> Result<Option<u8>, ReadError> {
        let Some(byte) = self.peek()? else { return Ok(None) };
        if self.hash {
            self.hash = false;
        } else {
            self.input.consume(1);
        }

        if byte == b'\n' {
            self.line += 1;
            self.column = 1;
        } else {
            self.column += 1;
        }

        self.bytes += 1;
        if self.bytes > ROW_BYTES_MAX {
            return Err(self.error(format!("expected a form of at most {ROW_BYTES_MAX} bytes")));
        }
        Ok(Some(byte))
    }

    /// Skips whitespace, commas, comments and discarded forms.
    fn space(&mut self, depth: usize) -> Result<(), ReadError> {
        loop {
            match self.peek()? {
                Some(byte) if byte.is_ascii_whitespace() || byte == b',' => drop(self.next()?),
                Some(b':') if self.is_json => drop(self.next()?),
                Some(b'#') if self.is_json => self.skip_line()?,
                Some(b'/') if self.is_json => {
                    self.next()?;
                    if self.peek()? != Some(b'/') {
                        return Err(self.error("expected a comment that begins with \"//\""));
                    }
                    self.skip_line()?;
                }
                Some(b';') if !self.is_json => self.skip_line()?,
                Some(b'#') => {
                    self.next()?;
                    if self.peek()? != Some(b'_') {
                        // This `#` begins a value. The input cannot take a byte back, so the reader remembers it.
                        self.hash = true;
                        self.column -= 1;
                        return Ok(());
                    }

                    self.next()?;
                    self.discard(depth + 1)?;
                }
                _ => return Ok(()),
            }
        }
    }

    fn skip_line(&mut self) -> Result<(), ReadError> {
        while !matches!(self.next()?, None | Some(b'\n')) {}
        Ok(())
    }

    fn discard(&mut self, depth: usize) -> Result<(), ReadError> {
        if depth > DEPTH_MAX {
            return Err(self.error(format!("expected at most {DEPTH_MAX} levels of nesting")));
        }
        self.space(depth)?;
        self.value(depth).map(drop)
    }

    fn value(&mut self, depth: usize) -> Result<Node, ReadError> {
        if depth > DEPTH_MAX {
            return Err(self.error(format!("expected at most {DEPTH_MAX} levels of nesting")));
        }

        let (line, column) = (self.line, self.column);
        let edn = match self.peek()? {
            None => return Err(self.error("expected a value, found the end of the input")),
            Some(b'[') => Edn::Seq(self.seq(b']', depth)?),
            Some(b'(') => Edn::Seq(self.seq(b')', depth)?),
            Some(b'{') => self.map(depth)?,
            Some(b'"') => Edn::Text(self.text()?),
            Some(b'#') => self.dispatch(depth)?,
            Some(b'\\') => self.character()?,
            Some(other @ (b']' | b')' | b'}' | b'^' | b'@' | b'`' | b'~')) => {
                return Err(self.error(format!("expected a value, found \"{}\"", other as char)));
            }
            Some(_) if self.is_json => self.json_atom()?,
            Some(_) => self.atom()?,
        };
        Ok(Node { line, column, edn })
    }

    fn seq(&mut self, end: u8, depth: usize) -> Result<Vec<Node>, ReadError> {
        self.next()?;

        let mut found = vec![];
        loop {
            self.space(depth)?;
            match self.peek()? {
                Some(byte) if byte == end => {
                    self.next()?;
                    return Ok(found);
                }
                None => {
                    let what = format!("expected \"{}\", found the end of the input", end as char);
                    return Err(self.error(what));
                }
                Some(_) => found.push(self.value(depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Edn, ReadError> {
        let mut nodes = self.seq(b'}', depth)?.into_iter();
        let mut pairs: Vec<(Node, Node)> = Vec::with_capacity(nodes.len() / 2);
        while let Some(mut key) = nodes.next() {
            let value = nodes.next().ok_or_else(|| key.error("expected a value for this key, found none"))?;
            if self.is_json {
                let name = key.word().ok_or_else(|| key.error("expected a key in quotes"))?;
                key.edn = Edn::Keyword(name.into());
            }
            pairs.push((key, value));
        }

        // A lookup would silently take the first of two equal keys. The sort is stable, so the error
        // points to the second.
        let keywords = pairs.iter().map(|(key, _)| key).filter(|key| matches!(key.edn, Edn::Keyword(_)));
        let mut keywords: Vec<_> = keywords.map(|key| (key.word(), key)).collect();
        keywords.sort_by_key(|(name, _)| *name);
        match keywords.windows(2).find(|pair| pair[0].1 == pair[1].1) {
            Some(pair) => Err(pair[1].1.error("duplicate key in a map").into()),
            None => Ok(Edn::Map(pairs)),
        }
    }

    fn dispatch(&mut self, depth: usize) -> Result<Edn, ReadError> {
        self.next()?;
        match self.peek()? {
            Some(b'{') => Ok(Edn::Seq(self.seq(b'}', depth)?)),
            // The numbers ##NaN, ##Inf and ##-Inf.
            Some(b'#') => {
                self.next()?;
                Ok(Edn::Number(self.word()?))
            }
            Some(b'"' | b'\'') => Ok(Edn::Tagged(String::new(), Box::new(self.value(depth + 1)?))),
            Some(byte) if byte.is_ascii_alphabetic() || byte == b':' => {
                let tag = self.word()?;
                self.space(depth)?;
                Ok(Edn::Tagged(tag, Box::new(self.value(depth + 1)?)))
            }
            _ => Err(self.error("expected a set or a tag after \"#\"")),
        }
    }

    fn text(&mut self) -> Result<String, ReadError> {
        self.next()?;

        let mut bytes = vec![];
        loop {
            match self.next()? {
                None => return Err(self.error("expected the end of a string, found the end of the input")),
                Some(b'"') => break,
                Some(b'\\') => match self.next()? {
                    Some(b'n') => bytes.push(b'\n'),
                    Some(b't') => bytes.push(b'\t'),
                    Some(b'r') => bytes.push(b'\r'),
                    Some(b'b') => bytes.push(0x08),
                    Some(b'f') => bytes.push(0x0c),
                    Some(escaped @ (b'"' | b'\\' | b'/')) => bytes.push(escaped),
                    Some(b'u') => bytes.extend(self.unicode()?.to_string().bytes()),
                    _ => {
                        let what = "expected one of n, t, r, b, f, u, \" or \\ after a backslash";
                        return Err(self.error(what));
                    }
                },
                Some(byte) => bytes.push(byte),
            }
        }
        self.utf8(bytes)
    }

    /// Reads the digits after `\u`, and the second half of a surrogate pair.
    fn unicode(&mut self) -> Result<char, ReadError> {
        let mut units = vec![self.code_unit()?];
        if (0xd800..0xdc00).contains(&units[0]) && (self.next()?, self.next()?) == (Some(b'\\'), Some(b'u')) {
            units.push(self.code_unit()?);
        }
        let decoded = char::decode_utf16(units).next().and_then(Result::ok);
        decoded.ok_or_else(|| self.error("expected a valid Unicode code point"))
    }

    fn code_unit(&mut self) -> Result<u16, ReadError> {
        let mut code = 0;
        for _ in 0..4 {
            let digit = self.next()?.and_then(|byte| (byte as char).to_digit(16));
            code = code * 16 + digit.ok_or_else(|| self.error("expected four hexadecimal digits"))?;
        }
        Ok(code as u16)
    }

    fn character(&mut self) -> Result<Edn, ReadError> {
        self.next()?;
        let mut bytes: Vec<u8> = self.next()?.into_iter().collect();
        bytes.extend(self.word()?.bytes());
        if bytes.is_empty() {
            return Err(self.error("expected a character after a backslash"));
        }
        self.utf8(bytes).map(Edn::Char)
    }

    /// Reads up to the next whitespace, bracket or quote.
    fn word(&mut self) -> Result<String, ReadError> {
        let mut bytes = vec![];
        while let Some(byte) = self.peek()? {
            let is_delimiter = matches!(byte, b',' | b';' | b'"' | b'[' | b']' | b'(' | b')' | b'{' | b'}');
            if byte.is_ascii_whitespace() || is_delimiter {
                break;
            }

            self.next()?;
            bytes.push(byte);
        }
        self.utf8(bytes)
    }

    fn utf8(&self, bytes: Vec<u8>) -> Result<String, ReadError> {
        String::from_utf8(bytes).map_err(|_| self.error("expected UTF-8 text"))
    }

    fn json_atom(&mut self) -> Result<Edn, ReadError> {
        let (line, column) = (self.line, self.column);
        let word = self.word()?;

        match word.as_str() {
            "null" => Ok(Edn::Nil),
            "true" | "false" => Ok(Edn::Bool(word == "true")),
            // JSON has one type of number, so 3.0 is 3.
            _ if word.parse::<f64>().is_ok() => Ok(number(word.strip_suffix(".0").unwrap_or(&word))),
            _ => {
                let cause = lookalike(&word).map(|cause| format!("; {cause}")).unwrap_or_default();
                let what = format!("expected a JSON value, found {word:?}{cause}");
                Err(Malformed::new(line, column, what).into())
            }
        }
    }

    fn atom(&mut self) -> Result<Edn, ReadError> {
        let (line, column) = (self.line, self.column);
        let word = self.word()?;
        if let Some(cause) = lookalike(&word) {
            return Err(Malformed::new(line, column, format!("cannot read {word:?}; {cause}")).into());
        }

        match word.as_str() {
            "nil" => return Ok(Edn::Nil),
            "true" => return Ok(Edn::Bool(true)),
            "false" => return Ok(Edn::Bool(false)),
            _ => {}
        }

        if let Some(name) = word.strip_prefix(':') {
            if name.is_empty() {
                return Err(Malformed::new(line, column, "expected a keyword name after \":\"").into());
            }
            return Ok(Edn::Keyword(name.to_owned()));
        }

        let unsigned = word.strip_prefix(['+', '-']).unwrap_or(&word);
        let is_number = unsigned.bytes().next().is_some_and(|byte| byte.is_ascii_digit());
        Ok(if is_number { number(&word) } else { Edn::Symbol(word) })
    }
}

/// Converts a number. The suffix `N` marks an arbitrary-precision integer.
fn number(word: &str) -> Edn {
    let digits = word.strip_suffix('N').unwrap_or(word);
    // A double has many spellings, such as 1.5 and 1.50.
    let other = |_| match digits.parse::<f64>() {
        Ok(double) if digits.contains(['.', 'e', 'E']) => format!("{double:?}"),
        _ => digits.to_owned(),
    };
    digits.parse().map_err(other).map_or_else(Edn::Number, Edn::Int)
}
