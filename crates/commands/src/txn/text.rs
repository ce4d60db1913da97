//! Parses the language of `quorate txn`. Statements are separated by line breaks or `;`.
//!
//! ```text
//! if value(KEYS) = TEXT          conditions; all must hold
//! if version(KEYS) > NUMBER      also create(KEYS), mod(KEYS), lease(KEYS), with = != < >
//! if exists(KEYS)
//! if not exists(KEYS)
//! then put KEY VALUE [lease ID] [prev]
//! then get KEYS [keys-only | count-only] [limit N]
//! then del KEYS [prev]
//! else …                         the same operations, applied if a condition fails
//!
//! KEYS: KEY, prefix KEY, or range KEY END
//! ```
//!
//! Keys and values are words or quoted strings; `lexer` defines both. A quoted string is never a
//! keyword. Nested transactions exist only in the JSON form.

use quorate_types::{Compare, CompareTarget, Delete, KeyRange, Op, Operator, Put, Range, Txn};

use super::{
    ParseError,
    lexer::{Kind, Token, tokens},
};
use crate::{args::parsers::lease_id, note};

/// Parses a transaction.
///
/// # Errors
/// Returns the position of the first error and what was expected there.
pub fn parse(text: &str) -> Result<Txn, ParseError> {
    let mut parser = Parser { text, tokens: tokens(text)?, at: 0 };
    let mut txn = Txn::default();
    while parser.at < parser.tokens.len() {
        if parser.accept(&Kind::End) {
            continue;
        }
        parser.statement(&mut txn)?;
        parser.expect(&Kind::End, "the end of the statement")?;
    }
    Ok(txn)
}

struct Parser<'a> {
    text: &'a str,
    /// The tokens of the text. The last one is always an `End`.
    tokens: Vec<Token>,
    at: usize,
}

impl Parser<'_> {
    fn statement(&mut self, txn: &mut Txn) -> Result<(), ParseError> {
        let keyword = self.keyword(&["if", "then", "else"], "if, then or else");
        match keyword.map_err(|error| ParseError { lacks_keyword: true, ..error })? {
            "if" => txn.compares.push(self.condition()?),
            "then" => txn.then_ops.push(self.operation()?),
            _ => txn.else_ops.push(self.operation()?),
        }
        Ok(())
    }

    fn condition(&mut self) -> Result<Compare, ParseError> {
        let field = self.keyword(
            &["value", "version", "create", "mod", "lease", "exists", "not"],
            "a condition: value, version, create, mod, lease, exists or not exists",
        )?;
        if field == "not" {
            self.keyword(&["exists"], "exists(…) after not")?;
        }
        self.expect(&Kind::Symbol("("), "(")?;
        let keys = self.keys()?;
        self.expect(&Kind::Symbol(")"), ")")?;
        let (operator, target) = match field {
            "not" => (Operator::Equal, CompareTarget::Version(0)),
            "exists" => (Operator::Greater, CompareTarget::Version(0)),
            "value" => (self.operator()?, CompareTarget::Value(self.bytes("a value")?.into())),
            "version" => (self.operator()?, CompareTarget::Version(self.number()?)),
            "create" => (self.operator()?, CompareTarget::CreateRevision(self.number()?)),
            "mod" => (self.operator()?, CompareTarget::ModRevision(self.number()?)),
            _ => (self.operator()?, CompareTarget::Lease(self.lease()?)),
        };
        Ok(Compare { keys, operator, target })
    }

    fn operator(&mut self) -> Result<Operator, ParseError> {
        let operators = [
            ("=", Operator::Equal),
            ("!=", Operator::NotEqual),
            (">", Operator::Greater),
            ("<", Operator::Less),
        ];
        let found = operators.into_iter().find(|(symbol, _)| self.accept(&Kind::Symbol(symbol)));
        found.map(|(_, operator)| operator).ok_or_else(|| self.expected("=, !=, < or >"))
    }

    /// Parses KEY, `prefix KEY` or `range KEY END`. A key may be called `prefix` or `range`: these
    /// are keywords only if more text follows.
    fn keys(&mut self) -> Result<KeyRange, ParseError> {
        match self.word() {
            Some("prefix") if self.text_follows() => {
                self.at += 1;
                Ok(KeyRange::prefix(self.bytes("a prefix")?))
            }
            Some("range") if self.text_follows() => {
                self.at += 1;
                let (start, end) = (self.bytes("the first key")?, self.bytes("the end of the range")?);
                Ok(KeyRange::interval(start, Some(end.into())))
            }
            word => {
                if let Some(keyword @ ("prefix" | "range")) = word {
                    note(format_args!(
                        "nothing follows `{keyword}`, so it is taken as a key; quote it if that is meant"
                    ));
                }
                Ok(KeyRange::key(self.bytes("a key")?))
            }
        }
    }

    fn operation(&mut self) -> Result<Op, ParseError> {
        match self.keyword(&["put", "get", "del"], "put, get or del")? {
            "put" => self.put(),
            "get" => self.get(),
            _ => Ok(Op::Delete(Delete { keys: self.keys()?, prev_kv: self.accept_word("prev") })),
        }
    }

    fn put(&mut self) -> Result<Op, ParseError> {
        let (key, value) = (self.bytes("a key")?.into(), self.bytes("a value")?.into());
        let lease = if self.accept_word("lease") { self.lease()? } else { 0 };
        Ok(Op::Put(Put { key, value, lease, prev_kv: self.accept_word("prev") }))
    }

    fn get(&mut self) -> Result<Op, ParseError> {
        let mut range = Range::new(self.keys()?);
        range.keys_only = self.accept_word("keys-only");
        range.count_only = !range.keys_only && self.accept_word("count-only");
        if self.accept_word("limit") {
            range.limit = self.number()?;
        }
        Ok(Op::Range(range))
    }

    /// Consumes a word or a quoted string.
    fn bytes(&mut self, what: &str) -> Result<Vec<u8>, ParseError> {
        let bytes = match self.peek() {
            Some(Kind::Word(word)) => word.clone().into_bytes(),
            Some(Kind::Quoted(bytes)) => bytes.clone(),
            _ => return Err(self.expected(what)),
        };
        self.at += 1;
        Ok(bytes)
    }

    fn number(&mut self) -> Result<u64, ParseError> {
        let number = self.word().and_then(|word| word.parse().ok());
        let number = number.ok_or_else(|| self.expected("a number"))?;
        self.at += 1;
        Ok(number)
    }

    fn lease(&mut self) -> Result<u64, ParseError> {
        let id = self.word().and_then(|word| lease_id(word).ok()).ok_or_else(|| self.expected("a number"))?;
        self.at += 1;
        Ok(id)
    }

    /// Consumes one of the keywords.
    fn keyword(&mut self, keywords: &[&'static str], what: &str) -> Result<&'static str, ParseError> {
        let found = keywords.iter().find(|keyword| self.accept_word(keyword));
        found.copied().ok_or_else(|| self.expected(what))
    }

    fn accept_word(&mut self, word: &str) -> bool {
        let found = self.word() == Some(word);
        self.at += usize::from(found);
        found
    }

    fn accept(&mut self, kind: &Kind) -> bool {
        let found = self.peek() == Some(kind);
        self.at += usize::from(found);
        found
    }

    fn expect(&mut self, kind: &Kind, what: &str) -> Result<(), ParseError> {
        if self.accept(kind) { Ok(()) } else { Err(self.expected(what)) }
    }

    fn word(&self) -> Option<&str> {
        match self.peek() {
            Some(Kind::Word(word)) => Some(word),
            _ => None,
        }
    }

    fn text_follows(&self) -> bool {
        let next = self.tokens.get(self.at + 1);
        next.is_some_and(|token| matches!(token.kind, Kind::Word(_) | Kind::Quoted(_)))
    }

    fn peek(&self) -> Option<&Kind> {
        self.tokens.get(self.at).map(|token| &token.kind)
    }

    /// Creates an error at the next token.
    fn expected(&self, what: &str) -> ParseError {
        let found = match self.peek() {
            Some(Kind::Word(word)) => format!("{word:?}"),
            Some(Kind::Quoted(bytes)) => format!("the text {:?}", String::from_utf8_lossy(bytes)),
            Some(Kind::Symbol(symbol)) => (*symbol).to_owned(),
            Some(Kind::End) | None => "the end of the statement".to_owned(),
        };
        let start = self.tokens.get(self.at).map_or(self.text.len(), |token| token.start);
        ParseError::new(self.text, start, format!("expected {what}, found {found}"))
    }
}
