//! Quorate's format: one JSON object per line.
//!
//! The first line is [`About`](crate::history::About), with `"quorate_history": 1`. The other lines are
//! rows in any order. A field named `fault`, `leader`, `final` or `watch` identifies the kind of a row.
//! A row without any of these fields is an operation. Times are in nanoseconds on the recorder's clock.
//! `docs/history-format.md` describes all fields. An unknown field is an error, because a typo must not
//! silently weaken a check.
//!
//! A recorder can write the file during a run ([`Writer`]): an operation is one row, written when
//! its outcome is known.

mod position;
mod read;
mod row;
mod write;

pub use self::{
    read::read,
    write::{Writer, operation_line, write},
};

/// The format version that this crate writes. It reads no other version.
pub const VERSION: u32 = 1;
