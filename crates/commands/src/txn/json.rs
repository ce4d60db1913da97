//! Parses the JSON form of transactions, which covers the whole API, including nested transactions.
//!
//! ```json
//! {"if":   [{"key": "k", "version": {"=": 0}}],
//!  "then": [{"put": {"key": "k", "value": "v"}}, {"get": {"prefix": "k/"}}],
//!  "else": [{"del": {"key": "k"}}, {"txn": {"then": []}}]}
//! ```
//!
//! Keys are selected by `key`, by `prefix`, or by `start` and `end`; without `end` there is no
//! upper bound. Bytes that are not UTF-8 are written as `{"base64": "…"}`. A number may be a string
//! of digits. Unknown fields are errors.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use quorate_types::{
    Compare, CompareTarget, Delete, KeyRange, Op, Operator, Put, Range, Txn,
    json::{Number, number},
};
use serde::{Deserialize, Deserializer, de::Error as _};

use super::ParseError;

/// Parses a transaction.
///
/// # Errors
/// Returns the position and the reason of the first error.
pub fn parse(text: &str) -> Result<Txn, ParseError> {
    serde_json::from_str(text).map(TxnJson::into_txn).map_err(|error| {
        let (line, column) = (error.line().max(1), error.column().max(1));
        let why = error.to_string();
        let why = why.rsplit_once(" at line ").map_or(why.as_str(), |(why, _)| why);
        // serde_json says "expected value" even if there is a value, but of the wrong type.
        let is_type_error = why.starts_with("invalid ") || why == "expected value";
        let why = match why {
            "expected value" => "a value of the wrong type",
            "expected ident" => "expected JSON, with strings in double quotes",
            "key must be a string" => "expected a name in double quotes; JSON has no comments",
            cut if cut.starts_with("EOF while") => {
                "the JSON ends too early: a quote or a bracket is not closed"
            }
            other => other,
        };
        let why = match is_type_error.then(|| field_before(text, line, column)).flatten() {
            Some(field) => format!("{field}: {why}"),
            None => why.to_owned(),
        };
        ParseError { line, column, why, lacks_keyword: false }
    })
}

/// Returns the name of the field whose value starts or ends at the position, or `None` if no name
/// is found.
fn field_before(text: &str, line: usize, column: usize) -> Option<&str> {
    let start: usize = text.split_inclusive('\n').take(line - 1).map(str::len).sum();
    let before = text.get(..start + column)?;
    let named = before[..before.rfind("\":")? + 1].strip_suffix('"')?;
    let name = &named[named.rfind('"')? + 1..];
    Some(name).filter(|name| !name.is_empty())
}

/// Bytes, given as a string or as `{"base64": …}`.
struct Text(Bytes);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a string or {\"base64\": \"…\"}")]
        enum Form {
            Plain(String),
            Encoded { base64: String },
        }
        match Form::deserialize(deserializer)? {
            Form::Plain(text) => Ok(Text(text.into())),
            Form::Encoded { base64 } => match STANDARD.decode(&base64) {
                Ok(bytes) => Ok(Text(bytes.into())),
                Err(error) => Err(D::Error::custom(format!("{base64:?} is not base64: {error}"))),
            },
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "an object with if, then and else")]
struct TxnJson {
    #[serde(rename = "if")]
    compares: Vec<CompareJson>,
    #[serde(rename = "then")]
    then_ops: Vec<OpJson>,
    #[serde(rename = "else")]
    else_ops: Vec<OpJson>,
}

/// Converts the fields `key`, `prefix`, `start` and `end`, which select keys. serde's `flatten` would
/// lose error positions and accept unknown fields, so each object repeats these fields.
fn key_range(fields: [Option<Text>; 4]) -> Result<KeyRange, &'static str> {
    match fields {
        [Some(key), None, None, None] => Ok(KeyRange::key(key.0)),
        [None, Some(prefix), None, None] => Ok(KeyRange::prefix(prefix.0)),
        [None, None, Some(start), end] => Ok(KeyRange::interval(start.0, end.map(|end| end.0))),
        _ => Err("expected one of key, prefix, or start (with end)"),
    }
}

/// An operator and its operand, such as `{"=": 1}`.
#[derive(Deserialize)]
#[serde(expecting = "a comparison such as {\"=\": 1}")]
enum Operand<T> {
    #[serde(rename = "=")]
    Equal(T),
    #[serde(rename = "!=")]
    NotEqual(T),
    #[serde(rename = ">")]
    Greater(T),
    #[serde(rename = "<")]
    Less(T),
}

impl<T> Operand<T> {
    fn compare(self, target: impl FnOnce(T) -> CompareTarget) -> (Operator, CompareTarget) {
        match self {
            Operand::Equal(operand) => (Operator::Equal, target(operand)),
            Operand::NotEqual(operand) => (Operator::NotEqual, target(operand)),
            Operand::Greater(operand) => (Operator::Greater, target(operand)),
            Operand::Less(operand) => (Operator::Less, target(operand)),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a condition: an object with keys and what to compare")]
struct CompareFields {
    key: Option<Text>,
    prefix: Option<Text>,
    start: Option<Text>,
    end: Option<Text>,
    value: Option<Operand<Text>>,
    version: Option<Operand<Number>>,
    create_revision: Option<Operand<Number>>,
    mod_revision: Option<Operand<Number>>,
    lease: Option<Operand<Number>>,
}

#[derive(Deserialize)]
#[serde(try_from = "CompareFields")]
struct CompareJson(Compare);

impl TryFrom<CompareFields> for CompareJson {
    type Error = &'static str;

    fn try_from(fields: CompareFields) -> Result<Self, &'static str> {
        let CompareFields { key, prefix, start, end, value, version, create_revision, mod_revision, lease } =
            fields;
        let keys = key_range([key, prefix, start, end])?;
        let mut targets = [
            value.map(|operand| operand.compare(|text| CompareTarget::Value(text.0))),
            version.map(|operand| operand.compare(|number| CompareTarget::Version(number.0))),
            create_revision.map(|operand| operand.compare(|number| CompareTarget::CreateRevision(number.0))),
            mod_revision.map(|operand| operand.compare(|number| CompareTarget::ModRevision(number.0))),
            lease.map(|operand| operand.compare(|number| CompareTarget::Lease(number.0))),
        ]
        .into_iter()
        .flatten();
        match (targets.next(), targets.next()) {
            (Some((operator, target)), None) => Ok(CompareJson(Compare { keys, operator, target })),
            _ => Err("expected one of value, version, create_revision, mod_revision or lease"),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase", expecting = "an operation: an object with put, get, del or txn")]
enum OpJson {
    Put(PutJson),
    Get(GetJson),
    Del(DelJson),
    Txn(TxnJson),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with key and value")]
struct PutJson {
    key: Text,
    value: Text,
    #[serde(default, deserialize_with = "number")]
    lease: u64,
    #[serde(default)]
    prev_kv: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with key, prefix, or start (with end)")]
struct GetFields {
    key: Option<Text>,
    prefix: Option<Text>,
    start: Option<Text>,
    end: Option<Text>,
    #[serde(default, deserialize_with = "number")]
    limit: u64,
    #[serde(default)]
    keys_only: bool,
    #[serde(default)]
    count_only: bool,
}

#[derive(Deserialize)]
#[serde(try_from = "GetFields")]
struct GetJson(Range);

impl TryFrom<GetFields> for GetJson {
    type Error = &'static str;

    fn try_from(fields: GetFields) -> Result<Self, &'static str> {
        let GetFields { key, prefix, start, end, limit, keys_only, count_only } = fields;
        let keys = key_range([key, prefix, start, end])?;
        Ok(GetJson(Range { limit, keys_only, count_only, ..Range::new(keys) }))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with key, prefix, or start (with end)")]
struct DelFields {
    key: Option<Text>,
    prefix: Option<Text>,
    start: Option<Text>,
    end: Option<Text>,
    #[serde(default)]
    prev_kv: bool,
}

#[derive(Deserialize)]
#[serde(try_from = "DelFields")]
struct DelJson(Delete);

impl TryFrom<DelFields> for DelJson {
    type Error = &'static str;

    fn try_from(fields: DelFields) -> Result<Self, &'static str> {
        let DelFields { key, prefix, start, end, prev_kv } = fields;
        Ok(DelJson(Delete { keys: key_range([key, prefix, start, end])?, prev_kv }))
    }
}

impl TxnJson {
    fn into_txn(self) -> Txn {
        let ops = |ops: Vec<OpJson>| ops.into_iter().map(OpJson::into_op).collect();
        Txn {
            compares: self.compares.into_iter().map(|compare| compare.0).collect(),
            then_ops: ops(self.then_ops),
            else_ops: ops(self.else_ops),
        }
    }
}

impl OpJson {
    fn into_op(self) -> Op {
        match self {
            OpJson::Put(PutJson { key, value, lease, prev_kv }) => {
                Op::Put(Put { key: key.0, value: value.0, lease, prev_kv })
            }
            OpJson::Get(get) => Op::Range(get.0),
            OpJson::Del(del) => Op::Delete(del.0),
            OpJson::Txn(txn) => Op::Txn(txn.into_txn()),
        }
    }
}
