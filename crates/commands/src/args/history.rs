//! The arguments of the commands that read the history.

use std::ffi::OsString;

use clap::Args;
use quorate_types::Revision;

use super::KeyArgs;
use crate::{revisions::Revisions, times::TypedTime};

#[derive(Debug, Args)]
pub struct HistoryArgs {
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Show at most this many changes; 0 shows all.
    #[arg(long, default_value_t = 50, value_name = "CHANGES")]
    pub limit: usize,
}

#[derive(Debug, Args)]
pub struct UndoArgs {
    /// A revision, a range such as 57..60 (with both ends), or a list such as 57..60,63. `-` reads standard input.
    #[arg(value_name = "REVISIONS", value_parser = RevisionsArg::parse)]
    pub revisions: RevisionsArg,
    /// The key; with --prefix or --range-end, the start of the range. Needed if the revisions changed several keys.
    #[arg(value_name = "KEY")]
    pub key: Option<OsString>,
    /// Select all keys that start with KEY.
    #[arg(long, requires = "key", conflicts_with = "range_end")]
    pub prefix: bool,
    /// Select all keys from KEY up to END (exclusive). An empty END means no upper bound.
    #[arg(long, requires = "key", value_name = "END")]
    pub range_end: Option<OsString>,
    /// List the keys with their current and old values, and check the permissions, but write nothing.
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Export only the keys that start with PREFIX.
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Export the keys as they were at this revision; 0 means the latest.
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    pub revision: Revision,
    /// Export the keys as they were at this time, such as "10m ago" or "14:05 UTC".
    #[arg(long, value_name = "TIME", value_parser = TypedTime::parse, conflicts_with = "revision")]
    pub time: Option<TypedTime>,
}

impl UndoArgs {
    /// Returns the selected keys, if there is a selection.
    pub fn keys(&self) -> Option<KeyArgs> {
        Some(KeyArgs { key: self.key.clone()?, prefix: self.prefix, range_end: self.range_end.clone() })
    }
}

/// The revisions to undo.
#[derive(Clone, Debug)]
pub enum RevisionsArg {
    Listed(Revisions),
    /// The list is on standard input, because it may be too long for an argument.
    Stdin,
}

impl RevisionsArg {
    fn parse(text: &str) -> Result<RevisionsArg, String> {
        if text == "-" { Ok(RevisionsArg::Stdin) } else { text.parse().map(RevisionsArg::Listed) }
    }
}
