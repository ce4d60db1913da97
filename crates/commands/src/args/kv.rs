//! The arguments of the commands that read, write and watch keys.

use std::{
    ffi::OsString,
    num::{NonZeroU64, NonZeroUsize},
    os::unix::ffi::OsStringExt,
    time::Duration,
};

use clap::{
    Args,
    builder::{OsStringValueParser, TypedValueParser},
};
use quorate_types::{Guard, Revision, SortBy};

use super::parsers::{lease_id, one_of, positive_duration};

/// Guards: fencing tokens that a write depends on.
#[derive(Debug, Default, Args)]
pub struct GuardArgs {
    /// Reject the write (exit code 1) unless KEY was created at revision TOKEN. Pass the owner key
    /// and fencing token of a lock to reject writes from a former holder. Repeatable.
    #[arg(long = "guard", value_parser = OsStringValueParser::new().try_map(parse_guard), value_name = "KEY:TOKEN")]
    pub guards: Vec<Guard>,
}

/// Parses `KEY:TOKEN`. The key may be any bytes, colons included: the token follows the last colon.
pub(super) fn parse_guard(text: OsString) -> Result<Guard, String> {
    let mut key = text.into_vec();
    let colon = key.iter().rposition(|byte| *byte == b':').filter(|at| *at > 0);
    let token = colon.map(|at| key.split_off(at));
    let token = token.and_then(|token| str::from_utf8(&token[1..]).ok()?.parse().ok());
    let fencing_token = token.ok_or("expected KEY:TOKEN, where TOKEN is a number")?;
    Ok(Guard { owner_key: key.into(), fencing_token })
}

/// A single key or a range of keys.
#[derive(Debug, Args)]
pub struct KeyArgs {
    /// The key; with --prefix or --range-end, the start of the range, which may be empty.
    #[arg(value_name = "KEY")]
    pub key: OsString,
    /// Select all keys that start with KEY.
    #[arg(long, conflicts_with = "range_end")]
    pub prefix: bool,
    /// Select all keys from KEY up to END (exclusive). An empty END means no upper bound.
    #[arg(long, value_name = "END")]
    pub range_end: Option<OsString>,
}

#[derive(Debug, Args)]
pub struct GetArgs {
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Read at this revision; 0 means the latest.
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    pub revision: Revision,
    /// Maximum number of key-value pairs; 0 returns all of them, or fails above 256 MiB.
    #[arg(long, default_value_t = 0, value_name = "PAIRS")]
    pub limit: u64,
    /// Sort by key, version, create, mod or value.
    #[arg(long, default_value = "key", value_name = "FIELD", hide_possible_values = true)]
    #[arg(value_parser = one_of(SORT_FIELDS))]
    pub sort_by: SortBy,
    /// Sort in descending order.
    #[arg(long)]
    pub desc: bool,
    /// Omit the values.
    #[arg(long)]
    pub keys_only: bool,
    /// Print only the number of matching keys.
    #[arg(long, conflicts_with = "keys_only")]
    pub count_only: bool,
    /// With simple output: print exactly the value's bytes, without a trailing newline.
    #[arg(long, conflicts_with_all = ["prefix", "range_end", "keys_only", "count_only"])]
    pub raw: bool,
    /// Exit with 0 even if no key matches.
    #[arg(long)]
    pub missing_ok: bool,
    /// Only keys last modified at or after this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    pub min_mod_revision: Revision,
    /// Only keys last modified at or before this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    pub max_mod_revision: Revision,
    /// Only keys created at or after this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    pub min_create_revision: Revision,
    /// Only keys created at or before this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    pub max_create_revision: Revision,
}

const SORT_FIELDS: [(&str, SortBy); 5] = [
    ("key", SortBy::Key),
    ("version", SortBy::Version),
    ("create", SortBy::CreateRevision),
    ("mod", SortBy::ModRevision),
    ("value", SortBy::Value),
];

#[derive(Debug, Args)]
pub struct PutArgs {
    /// The key.
    pub key: OsString,
    /// The value, or `-` to read it from standard input.
    pub value: OsString,
    /// Attach the key to this lease: it is deleted when the lease expires or is revoked.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "ID", value_parser = lease_id)]
    pub lease: u64,
    /// Delete the key after this time, such as 30s or 12h, unless it is put again.
    #[arg(long, value_parser = super::parsers::duration, conflicts_with = "lease", value_name = "TIME")]
    pub ttl: Option<Duration>,
    /// Print the previous key-value pair.
    #[arg(long)]
    pub prev_kv: bool,
    #[command(flatten)]
    pub guards: GuardArgs,
}

#[derive(Debug, Args)]
pub struct DelArgs {
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Exit with 0 even if no key matches.
    #[arg(long)]
    pub missing_ok: bool,
    /// Print the deleted key-value pairs.
    #[arg(long)]
    pub prev_kv: bool,
    /// Delete a range without checking it for locks and elections. Their holders lose them.
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub guards: GuardArgs,
}

#[derive(Debug, Args)]
pub struct TxnArgs {
    /// The transaction. If `-` or omitted, it is read from standard input.
    #[arg(value_name = "TXN")]
    pub text: Option<String>,
    /// Parse the transaction as JSON.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub guards: GuardArgs,
}

#[derive(Debug, Args)]
pub struct ScanArgs {
    /// Select all keys that start with PREFIX. Defaults to all keys.
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Accepted for symmetry with `get`; PREFIX is a prefix with or without it.
    #[arg(long = "prefix", conflicts_with = "range_end", hide = true)]
    pub is_prefix: bool,
    /// Select all keys from PREFIX up to END (exclusive).
    #[arg(long, value_name = "END")]
    pub range_end: Option<OsString>,
    /// Stop after this many key-value pairs.
    #[arg(long, value_name = "PAIRS")]
    pub limit: Option<NonZeroU64>,
    /// Read at this revision; 0 means the latest when the scan starts.
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    pub revision: Revision,
    /// Omit the values.
    #[arg(long)]
    pub keys_only: bool,
}

#[derive(Debug, Args)]
pub struct WatchArgs {
    #[command(flatten)]
    pub keys: KeyArgs,
    /// First revision to report, at most the cluster's next one; 0 reports only new changes.
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    pub from_revision: Revision,
    /// Include the previous key-value pair, unless it has been compacted.
    #[arg(long)]
    pub prev_kv: bool,
    /// Exit after this many events.
    #[arg(long, value_name = "EVENTS")]
    pub count: Option<NonZeroUsize>,
    /// Omit puts.
    #[arg(long)]
    pub no_put: bool,
    /// Omit deletions.
    #[arg(long)]
    pub no_delete: bool,
    /// After this long without events, report the revision up to which the watch is complete.
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    pub progress: Option<Duration>,
    /// Run COMMAND without QUORATE_WATCH_KEY, so that it accepts any key.
    #[arg(long, requires = "command")]
    pub no_env_key: bool,
    /// Run COMMAND without QUORATE_WATCH_VALUE, so that it accepts any value. Standard input has the value.
    #[arg(long, requires = "command")]
    pub no_env_value: bool,
    /// Command to run for each event instead of printing it. Events are handled one at a time.
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}
