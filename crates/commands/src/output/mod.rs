//! Output formats: raw bytes for pipes, JSON for programs, tables for people.

mod json;
mod lease;
mod lock;
mod shell;
mod table;
mod terminal;
mod watch;

use std::io::{self, Write};

use serde::Serialize;

pub(crate) use self::{
    json::{
        AnswerObject, BytesField, DeleteObject, HashObject, MemberObject, PairObject, PutObject, RangeObject,
        ScanEndObject, StatusObject, TxnObject, Unreachable, list_object, role,
    },
    lease::{LeaseObject, LeaseRevokeObject, LeaseSummaryObject, LeaseTtlObject, OwnerFields},
    lock::{HeldObject, LeaderObject, LockEntryObject, LockQueueObject},
    terminal::Escaping,
    watch::{EventObject, ProgressObject},
};
pub use self::{
    json::{ErrorObject, FailureObject},
    shell::shell_word,
    table::{bytes, duration, keys, ranked_table, size, table},
    terminal::{comment, is_terminal, width},
};
use quorate_types::KeyValue;

/// Prints a value as one line of JSON. Integers that JSON parsers would round are written as strings.
pub fn json(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    quorate_types::json::write(&mut *out, value)?;
    out.write_all(b"\n")
}

/// Ignores that the reader has closed the output, so that a verdict keeps its exit code.
pub fn unless_closed(printed: io::Result<()>) -> io::Result<()> {
    printed.or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })
}

/// Prints pairs as lines of raw bytes: `key<TAB>value`.
pub(super) fn pairs(out: &mut dyn Write, kvs: &[KeyValue], keys_only: bool) -> io::Result<()> {
    for kv in kvs {
        out.write_all(&kv.key)?;
        if !keys_only {
            out.write_all(b"\t")?;
            out.write_all(&kv.value)?;
        }
        out.write_all(b"\n")?;
    }
    Ok(())
}

/// Formats pairs as a table.
pub(super) fn pair_table(kvs: &[KeyValue]) -> String {
    let row = |kv: &KeyValue| {
        let lease = if kv.lease == 0 { "-".to_owned() } else { kv.lease.to_string() };
        let numbers = [kv.create_revision, kv.mod_revision, kv.version].map(|number| number.to_string());
        let [create, modified, version] = numbers;
        vec![bytes(&kv.key), bytes(&kv.value), create, modified, version, lease]
    };
    table(&["KEY", "VALUE", "CREATED", "MODIFIED", "VERSION", "LEASE"], kvs.iter().map(row))
}

#[cfg(test)]
mod tests;
