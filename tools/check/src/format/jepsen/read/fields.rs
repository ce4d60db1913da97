//! Decides which unknown fields can be skipped.

use std::collections::{BTreeMap, BTreeSet};

use super::row::{EndType, Row};
use crate::format::{
    Hints, Malformed,
    edn::{Edn, Node},
    jepsen::value::text_of,
};

/// The fields that the reader uses.
const USED: [&str; 8] = ["process", "type", "f", "key", "value", "time", "index", "error"];

/// Fields that say only where or how an operation ran.
const REMARKS: [&str; 15] = [
    "node",
    "host",
    "client",
    "thread",
    "op-index",
    "txn-info",
    "latency",
    "duration",
    "final?",
    "exception",
    "message",
    "debug",
    "trace",
    "comment",
    "note",
];

/// A field whose name begins with one of these words may say which data a call concerns, unless it never varies.
const PLACES: &str = "account bucket collection column counter database db doc document entity item k key keys \
    keyspace lock name namespace obj object partition path queue reg register resource row shard table topic var";

/// These fields may hold a call's argument, condition or result.
const OPERANDS: &str = "amount consistency delta expect expected from isolation new new-value old old-value output \
    result return stale to ttl v val values";

/// The unknown fields of a file, by name.
#[derive(Default)]
pub(super) struct Fields(BTreeMap<String, Field>);

struct Field {
    first: Node,
    /// The number of rows that have the first value, or `None` if any has another.
    equal: Option<usize>,
}

impl Fields {
    /// An `:info` row claims nothing, so it may have any field.
    pub fn add(&mut self, row: &Row, hints: &Hints) {
        let Edn::Map(fields) = &row.form.edn else { return };
        let is_used = |field: &Node| matches!(&field.edn, Edn::Keyword(name) if USED.contains(&&**name));

        for (field, value) in
            fields.iter().filter(|(field, _)| row.end != Some(EndType::Info) && !is_used(field))
        {
            let name = text_of(&field.edn).trim_start_matches(':').to_owned();
            if value.edn == Edn::Nil || hints.ignores(&name) || REMARKS.contains(&&*name.replace('_', "-")) {
                continue;
            }

            let known = self.0.entry(name).or_insert_with(|| Field { first: value.clone(), equal: Some(0) });
            known.equal = known.equal.filter(|_| known.first == *value).map(|rows| rows + 1);
        }
    }

    /// Returns the names of the fields, unless one could change what the `calls` mean.
    pub fn skip(self, calls: usize) -> Result<BTreeSet<String>, Malformed> {
        let matters = |(name, field): &(&String, &Field)| {
            let name = name.trim_end_matches('?').replace('_', "-").to_lowercase();
            let is_place = PLACES.split(' ').any(|word| name.split('-').next() == Some(word));
            is_place && field.equal < Some(calls)
                || OPERANDS.split(' ').chain(USED).any(|known| known == name)
        };

        // The error names all such fields, so that one more run with the flag is enough.
        let relevant = self.0.iter().filter(matters);
        let (names, fields): (Vec<_>, Vec<_>) =
            relevant.map(|(name, field)| (name.escape_debug().to_string(), field)).unzip();
        match fields.first() {
            Some(field) => Err(field.first.error(format!(
                "the field :{} is unknown, and could change what the row means; if it does not, pass --ignore-field {}",
                names[0],
                names.join(",")
            ))),
            None => Ok(self.0.into_keys().collect()),
        }
    }
}
