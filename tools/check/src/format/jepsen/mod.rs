//! Jepsen's format: rows `{:index :time :process :type :f :key :value :error}` in EDN, in JSON or as a text
//! log. `docs/history-format.md` lists the workloads, and the operations that their calls become.
//!
//! An `:ok` read of `nil` means that nothing was found. (Knossos treats it as "any value".) A
//! `:fail` means only that the operation was not applied, even for a `:cas`. An `:info` or a call
//! that never completes has an unknown outcome, and its process must not make further calls. Line
//! order is taken to be chronological: timestamps are adjusted so that they strictly increase.
//!
//! EDN values are converted to strings in a way that keeps distinct values distinct. An integer becomes
//! its digits, and a keyword keeps its colon. A string is unchanged, but keeps its quotes if it could
//! be mistaken for another value.

mod read;
mod value;
mod write;

pub(super) use self::read::{Syntax, load};
pub use self::{
    read::read,
    write::{ExportError, write_lists, write_register},
};

/// The default register key and lock name, for files that do not specify one.
pub const REGISTER: &str = "r";

/// Key prefix for the elements of a set.
pub const SET: &str = "set/";

#[cfg(test)]
mod tests;
